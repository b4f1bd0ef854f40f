//! `hay bench`: benchmarks a server or one of its components. Each run alternates between the workload and
//! baselines that show what the machine can do without a store.

mod alternate;
mod auth;
mod baseline;
mod baseline_child;
mod connection;
mod content;
mod counters;
mod directory;
pub mod flags;
mod grpc;
mod http;
mod interrupt;
mod large;
mod limits;
mod load;
mod metrics;
mod paths;
mod peer;
mod render;
mod report;
mod run;
mod schedule;
mod sharing;
mod stats;
mod store;
mod sync;
mod target;
pub mod tiers;

pub use auth::run as run_auth;
pub use large::run as run_large;
pub use paths::run as run_paths;
pub use run::{run, run_baseline};
pub use sharing::run as run_sharing;
pub use store::run as run_store;
