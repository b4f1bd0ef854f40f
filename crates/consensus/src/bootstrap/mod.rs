//! Group bootstrap. A *formation* is one bootstrap of a group, identified by a random id.
//!
//! A group is bootstrapped once, by the member of the peer list with the lowest id. First, **every** peer
//! must report that it is new and durably promise to join only that formation. Every message carries the
//! formation id and is rejected on a mismatch, so two formations can never share a vote. A new member that
//! finds an existing group joins it as a learner. A member that has a log never changes its formation.
//!
//! A member that has only voted may change it. The candidate that it voted for either has the formation's log
//! or lost it with its directory. In the first case the candidate refuses new promises, so no other group can
//! form. In the second case either nothing was acknowledged, or a third member also has the log and refuses
//! too.
//!
//! The formation is stored in the file `formation` in the group's directory. A restored directory, or one
//! created by a member that did not accept connections, has no such file. The file is written when the member
//! starts a group from its state, which it does only if no peer belongs to another group. If a peer does, the
//! file `hindrance` records this and also blocks later starts. It applies until a formation exists, which
//! [`Group::open`](crate::Group::open) creates if no other peer is configured.

mod check;
pub(crate) mod decide;
mod run;

pub use check::{BootstrapCheck, Verdict};
pub(crate) use run::Bootstrapper;
