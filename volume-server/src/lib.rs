//! The volume server: needle storage, group commit, recovery and heartbeats.
//!
//! `store` manages the volumes of one directory and does no networking. `server` is the core that implements
//! the service trait. `heartbeat` reports to the masters, and `command_queue` executes their commands.
//! `maintenance` compacts and scrubs volumes, and `tiers` has heat, promoted copies and the bucket. Wire types
//! stay in `grpc`.

mod command_queue;
mod config;
mod grpc;
mod heartbeat;
mod limits;
mod maintenance;
mod replicate;
mod server;
mod shutdown;
pub mod store;
mod store_jobs;
mod tiers;

pub use config::VolumeServerConfig;
pub use maintenance::{Maintenance, TaskError, TaskKind, TaskState, TaskStatus};
pub use server::{Deps, StartError, VolumeServer};
pub use tiers::{Promoted, TierRole};
