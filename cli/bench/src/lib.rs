//! `hay bench`: benchmarks a running server. Each run alternates between the workload and baselines that show
//! what the machine can do without a store. The public modules also serve the benchmarks in `bench/components`.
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

pub mod alternate;
mod baseline;
mod baseline_child;
pub mod connection;
pub mod content;
pub mod counters;
mod directory;
pub mod flags;
mod grpc;
pub mod http;
pub mod interrupt;
mod large;
mod limits;
pub mod load;
pub mod metrics;
mod peer;
pub mod render;
pub mod report;
mod run;
pub mod schedule;
pub mod stats;
pub mod sync;
pub mod target;

pub use large::run as run_large;
pub use run::{run, run_baseline};
