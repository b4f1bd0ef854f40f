//! A filer's readiness and status.

use std::sync::atomic::Ordering;

use hay_common::limits::{HEARTBEAT_GONE, RAFT_PROMOTE_LAG_MAX};
use hay_consensus::GroupStatus;

use super::Filer;
use super::log::Log;

impl Filer {
    /// Succeeds if the filer is the leader, or a follower that could take over.
    ///
    /// # Errors
    /// Returns a human-readable reason why it is not ready.
    pub fn ready(&self) -> Result<(), String> {
        let status = self.group_status();
        if let Log::Postgres(postgres) = &self.core.group {
            return match postgres.standing().problem {
                Some(problem) => Err(problem),
                None if status.leader.is_none() => Err("no filer does the background's work yet".to_owned()),
                None => Ok(()),
            };
        }
        match part(&status) {
            Ok(Part::Leads) if !self.core.ticked.load(Ordering::Acquire) => {
                Err("the filer's log time has not been brought up to date yet".to_owned())
            }
            part => part.map(drop),
        }
    }

    /// Returns the status of the Raft group, or of the filers that share the database.
    pub fn group_status(&self) -> GroupStatus {
        self.core.group.status()
    }

    /// Returns the name of the metadata engine, as shown in the status.
    pub(crate) fn path_index(&self) -> &'static str {
        match &self.core.group {
            Log::Group(_) => self.config.path_index_mode.as_str(),
            Log::Postgres(_) => "postgres",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Part {
    Leads,
    Follows,
}

fn part(status: &GroupStatus) -> Result<Part, String> {
    if let Some(problem) = status.problem() {
        return Err(problem);
    }
    if status.leading {
        return Ok(Part::Leads);
    }
    if !status.is_led_by_another() {
        return Err(without_leader(status));
    }
    let votes = status.members.iter().any(|member| member.id == status.member && member.voter);
    if !votes {
        return Err("it follows without a vote: `hay cluster add-filer` gives it one".to_owned());
    }
    let applied = status.applied.map_or(0, |position| position.index);
    let lacks = status.last_log_index.unwrap_or(0).saturating_sub(applied);
    if lacks > RAFT_PROMOTE_LAG_MAX {
        return Err(format!("it has {lacks} entries of the log to apply before it could take over"));
    }
    Ok(Part::Follows)
}

/// Explains why there is no leader, from this filer's point of view.
fn without_leader(status: &GroupStatus) -> String {
    let (answering, all) = status.voters_heard(HEARTBEAT_GONE);
    if answering * 2 > all {
        return format!("no filer leads yet: {answering} of {all} filers answer");
    }
    format!(
        "no majority: {answering} of {all} filers answer. Nothing can be read or written until more filers are back"
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hay_common::ids::MemberId;
    use hay_consensus::{GroupCounters, GroupMember, Position};

    use super::*;

    /// The status of member 1 of three, which has just heard from `others_heard` others.
    fn status(leader: Option<u64>, others_heard: usize) -> GroupStatus {
        let member = |id: u64| GroupMember {
            id: MemberId(id),
            address: format!("filer-{id}:1"),
            voter: true,
            lag: None,
            heard_ago: (id as usize <= others_heard + 1).then_some(Duration::ZERO),
            problem: None,
        };
        let at = |index| Some(Position { index, term: 3 });
        GroupStatus {
            member: MemberId(1),
            leading: leader == Some(1),
            leader: leader.map(MemberId),
            leader_address: leader.map(|id| format!("filer-{id}:1")).unwrap_or_default(),
            formation: None,
            forming: None,
            full: false,
            term: 3,
            applied: at(9),
            last_log_index: Some(9),
            snapshot: None,
            members: (1..=3).map(member).collect(),
            stopped: None,
            counters: GroupCounters::default(),
        }
    }

    #[test]
    fn one_that_follows_is_ready_when_it_could_take_over() {
        assert_eq!(part(&status(Some(1), 2)), Ok(Part::Leads));
        assert_eq!(part(&status(Some(2), 1)), Ok(Part::Follows));
        let mut learner = status(Some(2), 1);
        learner.members[0].voter = false;
        assert!(part(&learner).unwrap_err().contains("hay cluster add-filer"));
        let far = GroupStatus { last_log_index: Some(10 + RAFT_PROMOTE_LAG_MAX), ..status(Some(2), 1) };
        assert!(part(&far).unwrap_err().starts_with("it has 1001 entries"));
        let stopped = GroupStatus { stopped: Some("a failed sync".to_owned()), ..status(Some(2), 1) };
        assert!(part(&stopped).unwrap_err().contains("a failed sync"));
    }

    #[test]
    fn without_a_leader_it_says_how_many_answer() {
        assert_eq!(part(&status(None, 1)), Err("no filer leads yet: 2 of 3 filers answer".to_owned()));
        assert!(part(&status(None, 0)).unwrap_err().starts_with("no majority: 1 of 3 filers answer"));
    }
}
