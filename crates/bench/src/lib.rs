//! `hay bench`: benchmarks a server or one of its components. Each run alternates between the workload and
//! baselines, called floors, that show what the machine can do without a store.

mod alternate;
mod auth;
mod connection;
mod content;
mod directory;
pub mod flags;
mod floor;
mod grpc;
mod http;
mod interrupt;
mod large;
mod limits;
mod load;
mod metrics;
mod pairs;
mod paths;
mod peer;
mod procfs;
mod report;
mod run;
mod sharing;
mod stats;
mod store;
mod sync;
pub mod tiers;

pub use auth::run as run_auth;
pub use large::run as run_large;
pub use paths::run as run_paths;
pub use run::{run, run_floor};
pub use sharing::run as run_sharing;
pub use store::run as run_store;
