//! The volume server: needle storage, group commit, recovery and heartbeats.
//!
//! `store` manages the volumes of one directory and does no networking. `server` is the core that implements
//! the service trait. `heartbeat` reports to the masters, and `command_queue` executes their commands.
//! `maintenance` compacts and scrubs volumes, and `tiers` implements storage tiering. Wire types stay in
//! `grpc`.
//!
//! Terms used throughout:
//! - A *fill* copies a replica from other servers to this one, for a repair or a move (`replicate/fill.rs`).
//! - A *confirmation* is a master's message that states a volume's current epoch and members. A replica is
//!   *unconfirmed* from startup until one arrives.
//! - An *incomplete* replica may have lost needles whose names are unknown.
//! - A *mixed* volume is two volumes with the same id, whose needles a repair merges.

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
pub use limits::INDEX_CACHE_BYTES;
pub use maintenance::{Maintenance, TaskError, TaskKind, TaskState, TaskStatus};
pub use server::{Deps, StartError, VolumeServer};
pub use tiers::{Promoted, TierRole};
