//! A replicated log of opaque commands that drives a state machine. A thin layer over openraft.
//!
//! The caller supplies a [`StateMachine`] and proposes commands. This crate stores the log, batches commands
//! so that they share a sync, applies them in order on one thread, takes snapshots and purges the log below
//! them. It does not interpret the commands.

mod alone;
mod apply;
mod barrier;
mod begin;
mod by_name;
mod candidacy;
mod config;
mod due;
mod envelope;
mod error;
mod formation;
mod group;
pub mod grpc;
mod identity;
mod leadership;
mod limits;
mod log;
mod machine;
mod members;
mod network;
mod open;
mod proposer;
mod receive;
mod room;
mod snapshot;
mod start;
mod status;
pub mod switchboard;
mod transfer;
pub mod transport;
mod types;
mod wire;

#[cfg(test)]
mod tests;

pub use alone::{GoingOn, Survivor, go_on_alone};
pub use begin::begin_with;
pub use by_name::{ChangeMembersError, MembersChange, MembersChanged};
pub use config::GroupConfig;
pub use error::{Leader, MembersError, ProposeError, ReadError, Refusal, ShutdownError, StartError};
pub use formation::{BootstrapCheck, FormationId, Verdict};
pub use group::Group;
pub use grpc::{GrpcTransport, RaftEndpoint};
pub use machine::{Position, StateError, StateMachine};
pub use snapshot::HeldSnapshot;
pub use start::GroupDeps;
pub use status::{GroupCounters, GroupMember, GroupStatus};
