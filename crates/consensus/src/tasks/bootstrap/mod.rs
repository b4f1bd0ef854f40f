//! Group bootstrap. Each bootstrap creates a group with a random *group id*.
//!
//! A group is bootstrapped once, by the *initiator*: the member of the peer list with the lowest id. First,
//! **every** peer must report that it is new and durably promise to join only the group with that id. Every
//! message carries the group id and is rejected on a mismatch, so two groups can never share a vote. A new
//! member that finds an existing group joins it as a learner. A member that has a log never changes its group
//! id, and one that is [rejoining](crate::group::rejoin) takes no part in a bootstrap.
//!
//! A member that has only voted may change it. The candidate that it voted for either has the group's log or
//! lost it with its directory. In the first case the candidate refuses new promises, so no other group can be
//! bootstrapped. In the second case either nothing was acknowledged, or a third member also has the log and
//! refuses too.
//!
//! A restored directory has state but no group id, as does one created by a member that did not accept
//! connections. Such a member generates an id and starts a group from its state, but only if no peer belongs
//! to another group. If a peer does, the member records the conflict on disk, which also blocks later starts.
//! The conflict applies until the member has a group id, which [`Group::open`](crate::Group::open) generates
//! if no other peer is configured.

pub(crate) mod decide;
mod run;

pub(crate) use run::Bootstrapper;
