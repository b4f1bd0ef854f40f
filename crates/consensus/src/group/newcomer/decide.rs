//! Decides from its peers' answers whether a newcomer may start. Does no I/O.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::storage::lineage::Lineage;

/// What a newcomer reports of itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub peers: BTreeSet<String>,
    pub has_state: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Answer {
    /// The peer did not answer, for this reason.
    Silent(String),
    /// Authentication failed, for this reason.
    OtherKey(String),
    Newcomer(Introduction),
    /// The peer has passed these checks. Without a log, it still waits for its group.
    Member {
        has_log: bool,
        lineage: Option<Lineage>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Start,
    Wait(String),
    Refuse(String),
}

/// `answers` has each of the newcomer's other peers, by address.
pub(super) fn decide(address: &str, own: &Introduction, answers: &[(&str, Answer)]) -> Decision {
    let has_group = answers.iter().any(|(_, answer)| matches!(answer, Answer::Member { has_log: true, .. }));
    if has_group && !own.has_state {
        return Decision::Start;
    }
    let is_listed = own.peers.contains(address);
    let conflict = answers.iter().find_map(|(peer, answer)| conflict(own, is_listed, peer, answer));
    if let Some(reason) = conflict.or_else(|| bad_count(own).filter(|_| is_listed)) {
        return Decision::Refuse(reason);
    }
    // A store with data starts at once, because its clients are waiting.
    if own.has_state {
        return Decision::Start;
    }
    if !is_listed {
        return Decision::Wait(format!(
            "none of the peers runs a cluster yet, and this machine, {address}, is not one of them; if it should \
             be, restart it with --advertise"
        ));
    }
    if answers.iter().any(|(_, answer)| matches!(answer, Answer::Member { .. })) {
        return Decision::Start;
    }
    let awaited = answers.iter().find_map(|(peer, answer)| match answer {
        Answer::Silent(cause) => Some(format!(
            "{peer} does not respond ({cause}); an empty machine needs a running cluster or all of its peers"
        )),
        Answer::Newcomer(other) if other.has_state => Some(format!("{peer} has data and starts first")),
        _ => None,
    });
    awaited.map_or(Decision::Start, Decision::Wait)
}

fn conflict(own: &Introduction, is_listed: bool, peer: &str, answer: &Answer) -> Option<String> {
    let list = |peers: &BTreeSet<String>| peers.iter().cloned().collect::<Vec<_>>().join(",");
    match answer {
        Answer::OtherKey(cause) => Some(format!(
            "{peer} has a different cluster key, or rejects this machine's certificate ({cause}); give all machines \
             the same key file. Two stores that both have data cannot be merged"
        )),
        Answer::Member { has_log: true, .. } | Answer::Newcomer(Introduction { has_state: true, .. })
            if own.has_state =>
        {
            Some(two_stores(peer))
        }
        Answer::Newcomer(other) if is_listed && other.peers != own.peers => Some(format!(
            "{peer} has --peers {}, but this machine has {}; give all machines the same list",
            list(&other.peers),
            list(&own.peers)
        )),
        _ => None,
    }
}

pub(super) fn two_stores(peer: &str) -> String {
    format!(
        "this machine and {peer} both have a store with data, and two stores cannot be merged; move the directory of \
         one of them away, and start that machine empty"
    )
}

fn bad_count(own: &Introduction) -> Option<String> {
    match own.peers.len() {
        count if count % 2 == 0 => Some(format!(
            "--peers lists {count} machines, and an even count tolerates no more failures than one machine fewer; \
             list 3 or 5. Further machines join without being listed"
        )),
        // A wiped machine would otherwise form a second cluster, because no peer could object.
        1 if !own.has_state => Some(
            "--peers lists only this machine; list 3 or 5, or omit --peers for a single server".to_owned(),
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn newcomer(peers: &str, has_state: bool) -> Introduction {
        Introduction { peers: peers.chars().map(String::from).collect(), has_state }
    }

    #[test]
    fn newcomer_starts_waits_or_refuses() {
        let silent = || Answer::Silent("down".to_owned());
        let other_key = || Answer::OtherKey("unknown CA".to_owned());
        let empty = |peers| Answer::Newcomer(newcomer(peers, false));
        let full = || Answer::Newcomer(newcomer("abc", true));
        let member = |has_log| Answer::Member { has_log, lineage: None };
        for (peers, has_state, [b, c], expected) in [
            ("abc", false, [empty("abc"), empty("abc")], "Start"),
            ("abc", false, [empty("abc"), silent()], "Wait(\"c does not respond"),
            ("abc", false, [member(false), silent()], "Start"),
            ("abc", false, [member(true), other_key()], "Start"),
            ("abc", false, [full(), empty("abc")], "Wait(\"b has data"),
            ("abc", false, [empty("abc"), other_key()], "Refuse(\"c has a different cluster key"),
            ("abc", false, [empty("abd"), silent()], "Refuse(\"b has --peers a,b,d"),
            ("abcd", false, [silent(), silent()], "Refuse(\"--peers lists 4"),
            ("abcd", false, [member(true), silent()], "Start"),
            ("a", false, [silent(), silent()], "Refuse(\"--peers lists only"),
            ("abc", true, [silent(), empty("abc")], "Start"),
            ("abc", true, [silent(), full()], "Refuse(\"this machine and c both"),
            ("abc", true, [member(true), silent()], "Refuse(\"this machine and b both"),
            ("abc", true, [other_key(), silent()], "Refuse(\"b has a different cluster key"),
            ("bc", false, [empty("bcd"), member(false)], "Wait(\"none of the peers"),
            ("bc", false, [member(true), silent()], "Start"),
        ] {
            let answers = [("b", b), ("c", c)];
            let decision = format!("{:?}", decide("a", &newcomer(peers, has_state), &answers));
            assert!(decision.starts_with(expected), "{peers} {has_state} {answers:?}: {decision}");
        }
    }
}
