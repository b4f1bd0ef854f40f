//! Chooses a new member's next bootstrap step from its peers' replies. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::formation::{FormationId, PeerState};

/// The new member's own state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalState {
    pub(crate) member: u64,
    pub(crate) address: String,
    /// Whether it voted in a bootstrap attempt that was never completed.
    pub(crate) voted: bool,
}

/// The next bootstrap step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    /// Poll again later. Holds a human-readable reason.
    Wait(String),
    /// Bootstrap the group with these members. All are new, and this one has the lowest id among those that
    /// have not voted.
    Form(BTreeMap<u64, String>),
    /// Start accepting the group's messages. This member is already in its membership.
    Enter(FormationId),
    /// Start accepting the group's messages, and send a join request to this address.
    Join(FormationId, String),
}

/// Why a member that has state but no formation id, such as a restored member, must not start a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// Another such member has a lower address and takes precedence. Poll again later.
    PeerHasPriority(String),
    /// Another such member has a higher address. It may have polled before this member started and still be
    /// waiting for an unresponsive third peer. Poll again after that wait has timed out.
    PeerMayBePolling(String),
    /// Another group exists at this address. This result is final and survives restarts, so that this member
    /// cannot replace the group during a brief outage.
    GroupExists(String),
}

/// Tells the operator that another group was found at `at`, now or on an earlier start, and how to resolve
/// the conflict.
pub(crate) fn conflict_message(at: &str) -> String {
    format!(
        "found another group at {at}, which does not have this member's data. To join that group, restart \
         this member with an empty directory. To keep this member's data instead, stop the others \
         permanently and start this member once with only itself in --peers"
    )
}

/// Checks whether the member at `address` may start a group from its own state. `peers` is as for [`decide`].
/// `has_waited` means that all polls that began before this member started have ended. Unreachable peers are
/// ignored, because after a restore the others are not running yet.
pub(crate) fn find_conflict(
    address: &str,
    peers: &BTreeMap<String, Option<PeerState>>,
    has_waited: bool,
) -> Option<Conflict> {
    let with_state: Vec<_> = peers
        .iter()
        .filter_map(|(at, peer)| peer.as_ref().map(|peer| (at.as_str(), peer)))
        .filter(|(_, peer)| peer.initialised)
        .collect();
    if let Some((at, _)) = with_state.iter().find(|(_, peer)| peer.formation.is_some()) {
        return Some(Conflict::GroupExists((*at).to_owned()));
    }
    if let Some((at, _)) = with_state.iter().find(|(at, _)| *at < address) {
        // That peer never starts a group by itself if it has found another group.
        return Some(Conflict::PeerHasPriority(format!(
            "{at} also has existing state and takes precedence; if it does not start a group, see its \
             status"
        )));
    }
    let later = with_state.first().filter(|_| !has_waited);
    later.map(|(at, _)| {
        Conflict::PeerMayBePolling(format!("{at} also has existing state and may be about to start a group"))
    })
}

/// Chooses the next step. `peers` maps each other address in the peer list to its reply, or to `None` if it
/// did not answer.
pub(crate) fn decide(me: &LocalState, listed: bool, peers: &BTreeMap<String, Option<PeerState>>) -> Step {
    let replies: Vec<(&String, &PeerState)> =
        peers.iter().filter_map(|(address, peer)| peer.as_ref().map(|peer| (address, peer))).collect();
    let bootstrapped: Vec<_> = replies.iter().filter(|(_, peer)| peer.initialised).collect();
    let formations: BTreeSet<_> = bootstrapped.iter().filter_map(|(_, peer)| peer.formation).collect();
    if formations.len() > 1 {
        let all: Vec<_> = bootstrapped.iter().map(|(address, _)| address.as_str()).collect();
        return Step::Wait(format!(
            "{} belong to different groups: one was bootstrapped separately or uses the wrong directory",
            all.join(" and ")
        ));
    }
    match (formations.first(), bootstrapped.first()) {
        (Some(formation), Some((address, _))) => {
            return enter_or_join(me, *formation, address, bootstrapped.iter().map(|(_, peer)| *peer));
        }
        // A peer with a log but no formation id is about to get one.
        (None, Some((address, _))) => return Step::Wait(format!("{address} is not ready yet")),
        (_, None) => {}
    }
    if let Some(duplicate) = find_duplicate_id(me, &replies) {
        return Step::Wait(duplicate);
    }
    if let Some((unresponsive, _)) = peers.iter().find(|(_, peer)| peer.is_none()) {
        return Step::Wait(format!("{unresponsive} does not respond; bootstrap needs every peer"));
    }
    if !listed {
        return Step::Wait(format!(
            "no group exists yet, and {} cannot bootstrap one because it is not in the peer list",
            me.address
        ));
    }
    let has_priority = |peer: &PeerState| !peer.voted && (peer.member < me.member || me.voted);
    match replies.iter().find(|(_, peer)| has_priority(peer)) {
        Some((address, _)) => Step::Wait(format!("waiting for {address} to bootstrap the group")),
        None if me.voted => Step::Wait("all peers have voted in a bootstrap that never completed".to_owned()),
        None => {
            let others = replies.iter().map(|(address, peer)| (peer.member, (*address).clone()));
            Step::Form(others.chain([(me.member, me.address.clone())]).collect())
        }
    }
}

fn enter_or_join<'a>(
    me: &LocalState,
    formation: FormationId,
    fallback_address: &str,
    bootstrapped: impl Iterator<Item = &'a PeerState> + Clone,
) -> Step {
    if bootstrapped.clone().any(|peer| peer.members.contains_key(&me.member)) {
        return Step::Enter(formation);
    }
    let leader =
        bootstrapped.filter_map(|peer| peer.leader.as_ref()).map(|(_, address)| address.clone()).next();
    Step::Join(
        formation,
        leader.filter(|address| !address.is_empty()).unwrap_or_else(|| fallback_address.to_owned()),
    )
}

fn find_duplicate_id(me: &LocalState, replies: &[(&String, &PeerState)]) -> Option<String> {
    let mut seen = BTreeMap::from([(me.member, me.address.as_str())]);
    replies.iter().find_map(|(address, peer)| {
        seen.insert(peer.member, address).map(|other| {
            format!(
                "{address} and {other} both have member id {}: one directory is a copy of the other",
                peer.member
            )
        })
    })
}
