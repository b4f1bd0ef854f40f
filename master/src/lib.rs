//! The master service: the volume map and server registry, replicated by Raft, and write leases.
//!
//! [`state`] and [`plan`] do no I/O. [`live`] is the soft state that the leader builds from heartbeats and
//! discards when its term ends. The core connects them to Raft, and one background task plans and executes
//! changes. A master never connects to a volume server; it sends commands on the heartbeat streams.

mod adopt;
mod alone;
mod config;
mod core;
mod duties;
mod error;
mod grpc;
mod heartbeat;
mod holdings;
mod info;
mod limits;
pub mod live;
mod machine;
mod mixed;
mod moves;
pub mod plan;
mod servers;
pub mod state;
mod status;
mod suspicion;
mod terms;
mod volumes;

#[cfg(test)]
mod tests;

pub use adopt::{AdoptError, Adopted};
pub use alone::go_on_alone;
pub use config::{MasterConfig, MasterDeps, MasterNetwork};
pub use core::{Master, MasterCore};
pub use error::{ChangeError, HeartbeatError, LeaseError, MapError, RepairError, StartError};
pub use info::{ClusterStatus, MapPage, MemberInfo, NodeInfo, VolumeInfo, WriteLease};
pub use moves::MoveError;
pub use servers::ForgetError;
pub use volumes::{CreateError, SealError};
