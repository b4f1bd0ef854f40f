//! A replicated log of opaque commands that drives a state machine. A thin layer over openraft.
//!
//! The caller supplies a [`StateMachine`] and proposes commands. This crate stores the log, batches commands
//! so that they share a sync, applies them in order on one thread, takes snapshots and purges the log below
//! them. It does not interpret the commands.
//!
//! # Layers
//!
//! A module imports only from the layers before it, and from its own without a cycle.
//!
//! 1. `limits`, `machine`, `error`, `config`: what the caller supplies, and the errors that it gets.
//! 2. `storage`: a member's directory, with the log, the snapshots and the apply thread.
//! 3. [`transport`], `network`: messages between members, and snapshot transfers.
//! 4. `tasks`: bootstrap, elections, probes, group commit, reads, membership changes and scrubs.
//! 5. `group`: the handle that starts those tasks, and serves the caller and the other members.
//! 6. [`grpc`], [`memory_network`], `offline`, `followed`: the two transports, the tools for a stopped member, and
//!    the clients' check of a member's group.

#![expect(clippy::result_large_err, reason = "openraft's traits prescribe its error types")]

mod config;
mod error;
mod followed;
mod group;
pub mod grpc;
mod limits;
mod machine;
pub mod memory_network;
mod network;
mod offline;
mod storage;
mod tasks;
pub mod transport;

#[cfg(test)]
mod tests;

pub use config::{BootstrapCheck, GroupConfig, IntegrityConfig, RecoveryCopy, Verdict};
pub use error::{Leader, MembersError, ProposeError, ReadError, Rejection, ShutdownError, StartError};
pub use followed::{FollowedGroup, MemberCheck};
pub use group::Group;
pub use group::change_members::ChangeMembersError;
pub use group::newcomer::Newcomer;
pub use group::rejoin::DamagedMember;
pub use group::start::GroupDeps;
pub use group::status::{GroupCounters, GroupStatus};
pub use grpc::{GrpcTransport, RaftEndpoint};
pub use limits::RAFT_MEMBERS_MAX;
pub use machine::{CommandTime, Compactor, Position, StateError, StateMachine, Verifier};
pub use offline::check;
pub use offline::forced_recovery::{ForcedRecovery, Survivor, force_single_node};
pub use offline::from_state::create_from_state;
pub use offline::superseded::SupersededMember;
pub use storage::group_id::GroupId;
pub use storage::health::Integrity;
pub use storage::log::shrink_log;
pub use storage::quarantine::finish_quarantine;
pub use storage::snapshot::PinnedSnapshot;
pub use tasks::integrity::ScrubResult;
