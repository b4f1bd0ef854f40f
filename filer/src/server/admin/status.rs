//! A filer's readiness and status.

use std::sync::atomic::Ordering;

use hay_common::limits::RAFT_PROMOTE_LAG_MAX;
use hay_consensus::GroupStatus;

use crate::server::backend::Backend;
use crate::server::filer::Filer;

impl Filer {
    /// Succeeds if the filer is the leader, or a follower that could take over.
    ///
    /// # Errors
    /// Returns a human-readable reason why it is not ready.
    pub fn ready(&self) -> Result<(), String> {
        self.check_backend()?;
        // Gateways do not ask a follower. A filer that cannot write might wait for ever, and can still serve reads.
        if self.awaits_administrator.load(Ordering::Acquire)
            && !self.core.backend.redirects_status()
            && self.storage_full().is_none()
        {
            return Err("the filer has not checked the administrator's token yet".to_owned());
        }
        Ok(())
    }

    /// While this is set, the filer is not ready. A client that has waited for a new cluster would otherwise be told
    /// that the first token is invalid.
    pub fn set_awaits_administrator(&self, awaits: bool) {
        self.awaits_administrator.store(awaits, Ordering::Release);
    }

    fn check_backend(&self) -> Result<(), String> {
        let status = self.group_status();
        if let Backend::Postgres(postgres) = &self.core.backend {
            let lease_status = postgres.lease_status();
            // The first tick activates the version. If it is known to be active, the filer need not wait.
            let is_raising = status.leader == Some(status.member)
                && !self.core.ticked.load(Ordering::Acquire)
                && !self.core.is_version_cached(lease_status.state_version);
            // No filer serves writes until the base version is active, whichever of them activates it.
            let is_activating = is_raising || !self.core.is_version_cached(self.core.base_version());
            return match lease_status.problem {
                // A load balancer would otherwise stop the reads too.
                Some(_) if lease_status.is_read_only => Ok(()),
                Some(problem) => Err(problem),
                None if is_activating => {
                    Err("the filer has not activated this release's features yet".to_owned())
                }
                None if status.leader.is_none() => {
                    Err("no filer holds the background-job lease yet".to_owned())
                }
                None => Ok(()),
            };
        }
        match role(&status) {
            Ok(Role::Leader) if !self.core.ticked.load(Ordering::Acquire) => {
                Err("the leader has not advanced the log time yet".to_owned())
            }
            role => role.map(drop),
        }
    }

    /// Returns why writes are refused for lack of space or by a read-only database, if they are.
    pub(crate) fn storage_full(&self) -> Option<String> {
        match &self.core.backend {
            Backend::Raft(_) => self.core.reserve.check().err().map(|failure| failure.message),
            Backend::Postgres(postgres) => postgres.storage_full().or_else(|| {
                let lease_status = postgres.lease_status();
                lease_status.problem.filter(|_| lease_status.is_read_only)
            }),
        }
    }

    /// Returns the status of the Raft group, or of the filers that share the database.
    pub fn group_status(&self) -> GroupStatus {
        self.core.backend.status()
    }

    /// Returns the name of the metadata engine, as shown in the status.
    pub(crate) fn path_index(&self) -> &'static str {
        match &self.core.backend {
            Backend::Raft(_) => self.config.path_index_mode.as_str(),
            Backend::Postgres(postgres) if postgres.is_distributed() => "distributed",
            Backend::Postgres(_) => "postgres",
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

fn role(status: &GroupStatus) -> Result<Role, String> {
    if let Some(problem) = status.problem() {
        return Err(problem);
    }
    if status.leading {
        return Ok(Role::Leader);
    }
    if !status.has_other_leader() {
        return Err(status.no_leader_reason("filer"));
    }
    let is_voter = status.members.iter().any(|member| member.id == status.member && member.voter);
    if !is_voter {
        return Err("this filer is a non-voting follower; promote it with `hay cluster add-filer`".to_owned());
    }
    let applied = status.applied.map_or(0, |position| position.index);
    let lag = status.last_log_index.unwrap_or(0).saturating_sub(applied);
    if lag > RAFT_PROMOTE_LAG_MAX {
        return Err(format!("this follower is {lag} log entries behind"));
    }
    Ok(Role::Follower)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hay_common::cluster::GroupMember;
    use hay_common::ids::MemberId;
    use hay_consensus::{GroupCounters, Position};

    use super::*;

    /// The status of member 1 of three, which has just heard from `responding_peers` others.
    fn status(leader: Option<u64>, responding_peers: usize) -> GroupStatus {
        let member = |id: u64| GroupMember {
            id: MemberId(id),
            address: format!("filer-{id}:1"),
            leader: leader == Some(id),
            voter: true,
            lag: None,
            since_last_contact: (id as usize <= responding_peers + 1).then_some(Duration::ZERO),
            problem: None,
        };
        let at = |index| Some(Position { index, term: 3 });
        GroupStatus {
            member: MemberId(1),
            leading: leader == Some(1),
            leader: leader.map(MemberId),
            leader_address: leader.map(|id| format!("filer-{id}:1")).unwrap_or_default(),
            group_id: None,
            bootstrap_wait: None,
            disk_full: false,
            term: 3,
            applied: at(9),
            last_log_index: Some(9),
            snapshot: None,
            members: (1..=3).map(member).collect(),
            stopped: None,
            integrity: hay_consensus::Integrity::default(),
            faults: Vec::new(),
            counters: GroupCounters::default(),
        }
    }

    #[test]
    fn follower_is_ready_if_it_could_take_over() {
        assert_eq!(role(&status(Some(1), 2)), Ok(Role::Leader));
        assert_eq!(role(&status(Some(2), 1)), Ok(Role::Follower));
        let mut learner = status(Some(2), 1);
        learner.members[0].voter = false;
        assert!(role(&learner).unwrap_err().contains("hay cluster add-filer"));
        let lagging = GroupStatus { last_log_index: Some(10 + RAFT_PROMOTE_LAG_MAX), ..status(Some(2), 1) };
        assert!(role(&lagging).unwrap_err().starts_with("this follower is 1001 log entries behind"));
        let stopped = GroupStatus { stopped: Some("a failed sync".to_owned()), ..status(Some(2), 1) };
        assert!(role(&stopped).unwrap_err().contains("a failed sync"));
    }

    #[test]
    fn missing_leader_reports_responding_voters() {
        assert_eq!(
            role(&status(None, 1)),
            Err("filer filer-1:1 hears no leader yet: 2 of 3 filers respond".to_owned())
        );
        let isolated = "filer filer-1:1 cannot reach a quorum: it gets no answer from filer-2:1, filer-3:1.";
        assert!(role(&status(None, 0)).unwrap_err().starts_with(isolated));
    }
}
