//! Chooses a new member's next bootstrap step from its peers' replies. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::network::wire::PeerState;
use crate::storage::group_id::GroupId;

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
    Bootstrap(BTreeMap<u64, String>),
    /// Store the group's id and wait for its leader. This member is already in its membership.
    AwaitLeader(GroupId),
    /// Store the group's id, and send a join request to this address.
    Join(GroupId, String),
}

/// Why a member that has state but no group id, such as a restored member, must not start a group.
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

/// Tells the operator that another group was found at `peer_address`, now or on an earlier start, and how to
/// resolve the conflict.
pub(crate) fn conflict_message(peer_address: &str) -> String {
    format!(
        "found another group at {peer_address}, which does not have this member's data. To join that group, restart \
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
        .filter_map(|(peer_address, peer)| peer.as_ref().map(|peer| (peer_address.as_str(), peer)))
        .filter(|(_, peer)| peer.has_log)
        .collect();
    if let Some((peer_address, _)) = with_state.iter().find(|(_, peer)| peer.group_id.is_some()) {
        return Some(Conflict::GroupExists((*peer_address).to_owned()));
    }
    if let Some((peer_address, _)) = with_state.iter().find(|(peer_address, _)| *peer_address < address) {
        // That peer never starts a group by itself if it has found another group.
        return Some(Conflict::PeerHasPriority(format!(
            "{peer_address} also has existing state and takes precedence; if it does not start a group, see its \
             status"
        )));
    }
    let peer_with_higher_address = with_state.first().filter(|_| !has_waited);
    peer_with_higher_address.map(|(peer_address, _)| {
        Conflict::PeerMayBePolling(format!(
            "{peer_address} also has existing state and may be about to start a group"
        ))
    })
}

/// Chooses the next step. `peers` maps each other address in the peer list to its reply, or to `None` if it
/// did not answer.
pub(crate) fn decide(
    me: &LocalState,
    is_in_peer_list: bool,
    peers: &BTreeMap<String, Option<PeerState>>,
) -> Step {
    let replies: Vec<(&String, &PeerState)> =
        peers.iter().filter_map(|(address, peer)| peer.as_ref().map(|peer| (address, peer))).collect();
    let bootstrapped: Vec<_> = replies.iter().filter(|(_, peer)| peer.has_log).collect();
    let group_ids: BTreeSet<_> = bootstrapped.iter().filter_map(|(_, peer)| peer.group_id).collect();
    if group_ids.len() > 1 {
        let addresses: Vec<_> = bootstrapped.iter().map(|(address, _)| address.as_str()).collect();
        return Step::Wait(format!(
            "{} belong to different groups: one was bootstrapped separately or uses the wrong directory",
            addresses.join(" and ")
        ));
    }
    match (group_ids.first(), bootstrapped.first()) {
        (Some(group_id), Some((address, _))) => {
            return step_for_existing_group(
                me,
                *group_id,
                address,
                bootstrapped.iter().map(|(_, peer)| *peer),
            );
        }
        // A peer with a log but no group id is about to get one.
        (None, Some((address, _))) => return Step::Wait(format!("{address} is not ready yet")),
        (_, None) => {}
    }
    if let Some(duplicate) = find_duplicate_id(me, &replies) {
        return Step::Wait(duplicate);
    }
    if let Some((unresponsive, _)) = peers.iter().find(|(_, peer)| peer.is_none()) {
        return Step::Wait(format!("{unresponsive} does not respond; bootstrap needs every peer"));
    }
    if !is_in_peer_list {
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
            Step::Bootstrap(others.chain([(me.member, me.address.clone())]).collect())
        }
    }
}

fn step_for_existing_group<'a>(
    me: &LocalState,
    group_id: GroupId,
    fallback_address: &str,
    bootstrapped: impl Iterator<Item = &'a PeerState> + Clone,
) -> Step {
    if bootstrapped.clone().any(|peer| peer.members.contains_key(&me.member)) {
        return Step::AwaitLeader(group_id);
    }
    let leader =
        bootstrapped.filter_map(|peer| peer.leader.as_ref()).map(|(_, address)| address.clone()).next();
    Step::Join(
        group_id,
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
