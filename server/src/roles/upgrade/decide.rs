//! Decides from the masters' answers whether a process may open its data.

use std::collections::BTreeMap;

use hay_rpc::protocol::Protocol;

/// What a master's address has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Answer {
    /// It has this release's number, and is or follows a leader. Only a majority with that number can elect one.
    HasLeader,
    /// It has this release's number, and may be waiting too.
    SameProtocol,
    OtherProtocol(Protocol),
    /// It is down or refuses this process for another reason, which the text gives.
    Unknown(String),
}

/// The answers by address.
pub(super) type Answers = BTreeMap<String, Answer>;

/// Whether the process has data that an older release may still need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Data {
    Older,
    New,
}

/// The masters that a process knows.
#[derive(Debug, Clone, Default)]
pub(super) struct Masters {
    /// `--peers` or `--masters`, which may omit voters and name others.
    pub listed: Vec<String>,
    /// Only a master knows the voters. Other processes rely on [`Answer::HasLeader`].
    pub voters: Vec<String>,
}

/// Returns why the process must wait, if it must.
pub(super) fn wait_reason(data: Data, masters: &Masters, answers: &Answers) -> Option<String> {
    let has_other_protocol = answers.values().any(|answer| matches!(answer, Answer::OtherProtocol(_)));
    // A new cluster starts in any order.
    if data == Data::New && !has_other_protocol {
        return None;
    }
    if answers.values().any(|answer| *answer == Answer::HasLeader) {
        return None;
    }
    let upgraded = |addresses: &[String]| {
        addresses.iter().filter(|address| answers.get(*address) == Some(&Answer::SameProtocol)).count()
    };
    let quorum = masters.voters.len() / 2 + 1;
    if upgraded(&masters.voters) >= quorum {
        return None;
    }
    // If the machines have moved, only the list has their addresses. It may also name learners, so all of it counts.
    let is_list_upgraded = upgraded(&masters.listed) >= quorum.max(masters.listed.len() / 2 + 1);
    if !masters.voters.is_empty() && is_list_upgraded && !has_other_protocol {
        return None;
    }
    let obstacles = answers.iter().filter_map(|(address, answer)| match answer {
        Answer::OtherProtocol(protocol) => Some(format!("; {address} has {protocol}")),
        Answer::Unknown(cause) => Some(format!("; {address} reports no number ({cause})")),
        Answer::HasLeader | Answer::SameProtocol => None,
    });
    Some(format!(
        "this release has {}, and needs a majority of the masters to run with it{}",
        Protocol::OWN,
        obstacles.collect::<String>()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Addresses are letters. `answers` has one character for each of a, b, c and so on.
    fn waits(data: Data, listed: &str, voters: &str, answers: &str) -> bool {
        let addresses = |letters: &str| letters.chars().map(String::from).collect();
        let answer = |kind| match kind {
            'L' => Answer::HasLeader,
            'n' => Answer::SameProtocol,
            'o' => Answer::OtherProtocol(Protocol::Unnumbered),
            _ => Answer::Unknown("connection refused".to_owned()),
        };
        let answers = ('a'..).map(String::from).zip(answers.chars().map(answer)).collect();
        wait_reason(data, &Masters { listed: addresses(listed), voters: addresses(voters) }, &answers)
            .is_some()
    }

    #[test]
    fn master_needs_a_majority_of_the_voters() {
        assert!(waits(Data::Older, "abc", "abc", "noo"));
        assert!(waits(Data::Older, "abc", "abc", "n--"));
        assert!(!waits(Data::Older, "abc", "abc", "nno"), "a forgotten machine blocks nobody");
        assert!(!waits(Data::Older, "abc", "a", "noo"), "the only voter");
        assert!(waits(Data::Older, "a", "abc", "n--"), "--peers omits voters");
        assert!(waits(Data::Older, "abc", "c", "nno"), "learners do not count");
        assert!(!waits(Data::Older, "abc", "def", "nn----"), "all addresses have changed");
    }

    #[test]
    fn other_processes_need_a_leader() {
        assert!(waits(Data::Older, "a", "", "n"), "--masters may omit the old majority");
        assert!(!waits(Data::Older, "abc", "", "L-o"), "after a forced recovery, one master is all");
    }

    #[test]
    fn new_data_waits_only_beside_older_masters() {
        assert!(!waits(Data::New, "abc", "abc", "n--"));
        assert!(!waits(Data::New, "abc", "", "---"));
        assert!(waits(Data::New, "abc", "abc", "no-"));
        assert!(waits(Data::New, "abc", "", "ooo"));
    }
}
