//! The volume server: needle storage, group commit, recovery and heartbeats.
//!
//! `store` manages the volumes of one directory and does no networking. `server` is the core that implements
//! the service trait. `heartbeat` reports to the masters, and `orders` executes their commands. `chores` runs
//! background jobs, and `tiers` has heat, promoted copies and the bucket. Wire types stay in `grpc`.

mod chores;
mod grpc;
mod heartbeat;
mod limits;
mod orders;
mod replicate;
mod server;
pub mod store;
mod tiers;

pub use chores::{Chore, ChoreError, ChoreState, ChoreStatus, Chores};
pub use server::{Deps, StartError, VolumeServer, VolumeServerConfig};
pub use tiers::{Promoted, TierRole};
