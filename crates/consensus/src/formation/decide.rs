//! Chooses a new member's next bootstrap step from its peers' replies. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::{Description, FormationId};

/// The new member's own state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Me {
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
pub(crate) enum Hindrance {
    /// Another such member has a lower address and takes precedence. Poll again later.
    Earlier(String),
    /// Another such member has a higher address. It may have polled before this member started and still be
    /// waiting for an unresponsive third peer. Poll again after that wait has timed out.
    Asking(String),
    /// Another group exists at this address. This result is final and survives restarts, so that this member
    /// cannot replace the group during a brief outage.
    Begun(String),
}

/// Tells the operator that another group was found at `at`, now or on an earlier start, and how to resolve
/// the conflict.
pub(crate) fn other_group(at: &str) -> String {
    format!(
        "another group was met at {at}, which knows nothing of what this member has. Start this one with an empty directory, and it joins; or, if \
         what it has is to stay, stop the others for good, and start this one once with --peers that names it alone"
    )
}

/// Checks whether the member at `address` may start a group from its own state. `peers` is as for [`decide`].
/// `has_waited` means that all polls that began before this member started have ended. Unreachable peers are
/// ignored, because after a restore the others are not running yet.
pub(crate) fn hindrance(
    address: &str,
    peers: &BTreeMap<String, Option<Description>>,
    has_waited: bool,
) -> Option<Hindrance> {
    let with_state: Vec<_> = peers
        .iter()
        .filter_map(|(at, said)| said.as_ref().map(|said| (at.as_str(), said)))
        .filter(|(_, said)| said.initialised)
        .collect();
    if let Some((at, _)) = with_state.iter().find(|(_, said)| said.formation.is_some()) {
        return Some(Hindrance::Begun((*at).to_owned()));
    }
    if let Some((at, _)) = with_state.iter().find(|(at, _)| *at < address) {
        // That peer never starts a group by itself if it has found another group.
        return Some(Hindrance::Earlier(format!(
            "{at} has a state of its own, too, and goes first; if it begins no group, its status says why"
        )));
    }
    let later = with_state.first().filter(|_| !has_waited);
    later.map(|(at, _)| {
        Hindrance::Asking(format!("{at} has a state of its own, too, and may be about to begin"))
    })
}

/// Chooses the next step. `peers` maps each other address in the peer list to its reply, or to `None` if it
/// did not answer.
pub(crate) fn decide(me: &Me, listed: bool, peers: &BTreeMap<String, Option<Description>>) -> Step {
    let answers: Vec<(&String, &Description)> =
        peers.iter().filter_map(|(address, said)| said.as_ref().map(|said| (address, said))).collect();
    let formed: Vec<_> = answers.iter().filter(|(_, said)| said.initialised).collect();
    let formations: BTreeSet<_> = formed.iter().filter_map(|(_, said)| said.formation).collect();
    if formations.len() > 1 {
        let all: Vec<_> = formed.iter().map(|(address, _)| address.as_str()).collect();
        return Step::Wait(format!(
            "{} belong to different groups: one of them was started on its own or has another's directory",
            all.join(" and ")
        ));
    }
    match (formations.first(), formed.first()) {
        (Some(formation), Some((address, _))) => {
            return enter_or_join(me, *formation, address, formed.iter().map(|(_, said)| *said));
        }
        // A peer with a log but no formation id is about to get one.
        (None, Some((address, _))) => return Step::Wait(format!("{address} is not ready yet")),
        (_, None) => {}
    }
    if let Some(clash) = same_id(me, &answers) {
        return Step::Wait(clash);
    }
    if let Some((silent, _)) = peers.iter().find(|(_, said)| said.is_none()) {
        return Step::Wait(format!("{silent} does not answer; a group is formed only when every peer does"));
    }
    if !listed {
        return Step::Wait(format!(
            "no group is there yet, and {} is not in the list of peers: it can only join",
            me.address
        ));
    }
    let before = |said: &Description| !said.voted && (said.member < me.member || me.voted);
    match answers.iter().find(|(_, said)| before(said)) {
        Some((address, _)) => Step::Wait(format!("{address} forms the group")),
        None if me.voted => Step::Wait("all have voted in a formation that came to nothing".to_owned()),
        None => {
            let others = answers.iter().map(|(address, said)| (said.member, (*address).clone()));
            Step::Form(others.chain([(me.member, me.address.clone())]).collect())
        }
    }
}

fn enter_or_join<'a>(
    me: &Me,
    formation: FormationId,
    any: &str,
    formed: impl Iterator<Item = &'a Description> + Clone,
) -> Step {
    if formed.clone().any(|said| said.members.contains_key(&me.member)) {
        return Step::Enter(formation);
    }
    let leader = formed.filter_map(|said| said.leader.as_ref()).map(|(_, address)| address.clone()).next();
    Step::Join(formation, leader.filter(|address| !address.is_empty()).unwrap_or_else(|| any.to_owned()))
}

fn same_id(me: &Me, answers: &[(&String, &Description)]) -> Option<String> {
    let mut seen = BTreeMap::from([(me.member, me.address.as_str())]);
    answers.iter().find_map(|(address, said)| {
        seen.insert(said.member, address).map(|other| {
            format!(
                "{address} and {other} are both member {}: one has a copy of the other's directory",
                said.member
            )
        })
    })
}
