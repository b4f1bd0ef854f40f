//! Masters: the volume map, write leases and the node registry, agreed on by Raft.
//!
//! [`state`] and [`plan`] are pure. [`live`] is what the leader knows from heartbeats and forgets with its leadership.
//! The core ties them to the consensus; one task decides and acts. A master dials nobody: commands go down the
//! heartbeat streams.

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
pub use servers::ForgetError;
pub use volumes::{CreateError, SealError};
