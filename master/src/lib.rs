//! The master service: the volume map and server registry, replicated by Raft, and write leases.
//!
//! A master never connects to a volume server; it sends commands on the heartbeat streams.
//!
//! # Layers
//!
//! A module imports only from its own layer and those before it.
//!
//! 1. `format`, `info`, `limits`, `standalone_id`: constants and plain types.
//! 2. `state`, `live`, `machine`: the replicated state, the soft state that the leader builds from heartbeats, and
//!    the Raft state machine.
//! 3. `plan`: decisions, without I/O.
//! 4. `config`, `error`, `core`, `forced_recovery`: the running master, which connects the state to
//!    Raft.
//! 5. `operations`: what the leader does on request, or in a step of its planner.
//! 6. `grpc`, `planner`, `start`: the service, the background job and startup.
//!
//! # Terms
//!
//! These add to the terms in `docs/ARCHITECTURE.md`.
//!
//! - A *stream* is a server's heartbeat connection, and a *report* is one message on it. A server is
//!   *reporting* if it is alive and has sent a *full report*, which lists all its volumes.
//! - A *confirmation* tells a server a volume's epoch, state and members, or that the volume was dropped.
//! - A volume is *opened* when it first becomes writable. A seal *fences* it: the epoch rises, so appends
//!   under older leases fail.
//! - A volume is *avoided* if a writer recently failed to write to it, and a server is *suspected* if another
//!   recently reported that replication to it failed.
//! - A volume is *reduced* if it starts with fewer members than its replica count, because hosts are missing.
//! - A volume is *poorly spread* if its replicas share a zone or rack unnecessarily.
//! - The *survey* is the leader's incremental check of the health of all volumes.
//! - In a *backfill*, a server copies the needles that it is missing from a sealed volume's other replicas.
//!   It counts as a member meanwhile. Repairs and moves consist of backfills. A repair is *in place*, or a
//!   *catch-up*, if its target already holds a replica.
//! - A replica is *sound* if every acknowledged needle is readable from it, and *rolled back* if it is
//!   shorter than previously reported, as after a restore of an old disk image. Its *names digest* is a hash
//!   of its needles' keys and cookies.
//! - *Adoption* adds volumes that servers hold to a map that is missing them. *Skipped ids* are volume ids
//!   that earlier, lost masters may have assigned. An adopted volume is *mixed* if each member may hold
//!   needles that no other has, until the replicas are *reconciled*.
//! - *Forced recovery* restarts the group from one surviving master, whose map may be outdated.
//! - A process registers each tier *directory* as a volume server of its own. A *bucket server* is a
//!   directory of the cold tier. Its data is in an object store, and its volume files hold only *stubs* that
//!   point there.
//! - A directory is *pressured* if it is so full that it must *demote* volumes, that is, move them to a
//!   slower tier. A *draining* server is being emptied.
//! - A *move* replaces a volume's members one at a time, usually with servers of another tier. Its *goal* is
//!   its destination, and each replacement is a *transfer*. Two *cleanups* follow: a *release* deletes the
//!   replica on a former member, and a *purge* deletes the volume's objects from the bucket.

mod config;
mod core;
mod error;
mod forced_recovery;
mod format;
mod grpc;
mod info;
mod limits;
pub mod live;
mod machine;
mod operations;
pub mod plan;
mod planner;
mod standalone_id;
mod start;
pub mod state;

#[cfg(test)]
mod tests;

pub use config::{MasterConfig, MasterDeps, MasterNetwork};
pub use core::MasterCore;
pub use error::{ChangeError, HeartbeatError, LeaseError, MapError, RepairError, StartError};
pub use forced_recovery::{force_single_node, forced_recovery};
pub use info::{MapPage, MemberInfo, VolumeInfo, WriteLease};
pub use limits::REDUCED_REPLICAS_MIN;
pub use machine::SnapshotVerifier;
pub use operations::adopt::{AdoptError, Adopted};
pub use operations::losses::AbandonError;
pub use operations::maintenance::MaintenanceError;
pub use operations::moves::MoveError;
pub use operations::servers::ForgetError;
pub use operations::volumes::{CreateError, SealError};
pub use start::Master;
