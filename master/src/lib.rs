//! The master service: the volume map and server registry, replicated by Raft, and write leases.
//!
//! [`state`] and [`plan`] do no I/O. [`live`] is the soft state that the leader builds from heartbeats and
//! discards when its term ends. The core connects them to Raft, and one background job plans and executes
//! changes. A master never connects to a volume server; it sends commands on the heartbeat streams.
//!
//! Terms used throughout this crate:
//!
//! - A *member* of a volume is a server that holds, or is receiving, one of its replicas.
//! - In a *backfill*, one server copies the needles that it is missing from a sealed volume's other replicas.
//!   Repairs and moves consist of backfills.
//! - A *move* replaces a volume's members one at a time, usually with servers of another tier.
//! - A volume is *mixed* if each member may hold needles that no other has, which can follow an adoption.
//! - A process with several tier directories registers each *directory* as a volume server of its own.

mod adopt;
mod balance;
mod config;
mod core;
mod drain;
mod error;
mod forced_recovery;
mod format;
mod gauges;
mod grpc;
mod heal;
mod heartbeat;
mod info;
mod limits;
pub mod live;
mod losses;
mod machine;
mod maintenance;
mod mixed;
mod moves;
pub mod plan;
mod planner;
mod replica_count;
mod servers;
mod standalone_id;
mod start;
pub mod state;
mod status;
mod volumes;

#[cfg(test)]
mod tests;

pub use adopt::{AdoptError, Adopted};
pub use config::{MasterConfig, MasterDeps, MasterNetwork};
pub use core::MasterCore;
pub use error::{ChangeError, HeartbeatError, LeaseError, MapError, RepairError, StartError};
pub use forced_recovery::{force_single_node, forced_recovery};
pub use info::{MapPage, MemberInfo, VolumeInfo, WriteLease};
pub use losses::AbandonError;
pub use machine::SnapshotVerifier;
pub use maintenance::MaintenanceError;
pub use moves::MoveError;
pub use servers::ForgetError;
pub use start::Master;
pub use volumes::{CreateError, SealError};
