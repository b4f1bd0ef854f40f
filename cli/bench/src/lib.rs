//! `hay bench`: benchmarks a server or one of its components. Each run alternates between the workload and
//! baselines that show what the machine can do without a store.
//!
//! The store's terms, such as needle, copy and session, are in `docs/ARCHITECTURE.md`. This crate adds:
//!
//! - A *baseline* does the same work without Haystore, for comparison. The JSON says "floor".
//! - A *round* is one timed run (*time slice*) of the workload and one of each baseline. The flags and the
//!   output say "pair".
//! - A *load* is an operation that concurrent workers repeat.
//! - A *role* is another cluster process, named with `--role`, whose CPU time is included.
//! - The *peer* is another storage system, named with `--peer`, that is measured for comparison.
//! - *CPU steal* is time that the hypervisor gave to other virtual machines.
//! - A `Machine` is the filer's Raft state machine, used here without a log.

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
