//! Decides when the leader tells a follower its commit index.
//!
//! openraft announces every commit, in a message of its own if no entries are waiting, and the follower then
//! applies one entry at a time. Under frequent writes the leader therefore repeats an earlier commit index instead,
//! which is always safe. After the last write, a heartbeat carries the current one. A follower with reads asks for it.

use std::time::Duration;

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use crate::limits::COMMIT_ANNOUNCE_INTERVAL;
use crate::storage::types::{Entry, LogId, Types};

/// What to do with an `AppendEntries` request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Send it with this commit index.
    Send(Option<LogId>),
    /// Report success without a call. The request has no entries, and the follower has just acknowledged the
    /// position that it names.
    Skip,
}

/// The state of one replication stream, which has one follower and one term.
///
/// A read's leadership confirmation is never skipped: openraft sends each through a new client, and a pacer
/// skips nothing until entries that it sent have been acknowledged.
#[derive(Debug, Default)]
pub(crate) struct CommitPacer {
    /// The commit index in openraft's previous request.
    offered: Option<LogId>,
    /// The newest commit index that was sent, and when, on the monotonic clock.
    announced: Option<LogId>,
    announced_at: Duration,
    /// Whether the last entries that were sent held several commands, or closely followed those before.
    is_busy: bool,
    /// When those entries were sent.
    appended_at: Option<Duration>,
    /// The last entry of the previous call, if that call had entries and succeeded.
    acknowledged: Option<LogId>,
}

impl CommitPacer {
    pub(crate) fn plan(&mut self, request: &AppendEntriesRequest<Types>, now: Duration) -> Plan {
        let committed = request.leader_commit;
        let has_advanced = committed > std::mem::replace(&mut self.offered, committed);
        let has_entries = !request.entries.is_empty();
        if has_entries {
            let follows_closely = self
                .appended_at
                .replace(now)
                .is_some_and(|at| now.saturating_sub(at) < COMMIT_ANNOUNCE_INTERVAL);
            self.is_busy = follows_closely || request.entries.iter().map(command_count).sum::<usize>() > 1;
        }
        let may_wait = self.is_busy
            && self.acknowledged.is_some()
            && self.acknowledged == request.prev_log_id
            && now.saturating_sub(self.announced_at) < COMMIT_ANNOUNCE_INTERVAL;
        if may_wait && has_advanced && !has_entries {
            return Plan::Skip;
        }
        if !(may_wait && has_entries) {
            (self.announced, self.announced_at) = (committed, now);
        }
        self.acknowledged = None;
        Plan::Send(self.announced)
    }

    /// Records that the follower has stored the entries of the last call, up to `last`.
    pub(crate) fn on_acknowledged(&mut self, last: Option<LogId>) {
        self.acknowledged = last;
    }
}

fn command_count(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::CommittedLeaderId;

    use super::*;
    use crate::storage::types::{Batch, Vote};

    const START: Duration = Duration::from_secs(1);

    fn id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1, 1), index)
    }

    fn empty(previous: u64, committed: u64) -> AppendEntriesRequest<Types> {
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            leader_commit: Some(id(committed)),
            entries: Vec::new(),
        }
    }

    /// The request for entry `index`, when all earlier ones are committed.
    fn append(index: u64, commands: usize) -> AppendEntriesRequest<Types> {
        let payload = EntryPayload::Normal(Batch::new(vec![Bytes::new(); commands]));
        AppendEntriesRequest {
            entries: vec![Entry { log_id: id(index), payload }],
            ..empty(index - 1, index - 1)
        }
    }

    fn send(index: u64) -> Plan {
        Plan::Send(Some(id(index)))
    }

    /// A pacer whose follower has just acknowledged entry 2.
    fn after_entry(commands: usize) -> CommitPacer {
        let mut pacer = CommitPacer::default();
        assert_eq!(pacer.plan(&append(2, commands), START), send(1));
        pacer.on_acknowledged(Some(id(2)));
        pacer
    }

    #[test]
    fn concurrent_writes_share_one_announcement_per_interval() {
        let mut pacer = after_entry(8);
        for index in 3..10 {
            assert_eq!(pacer.plan(&empty(index - 1, index - 1), START), Plan::Skip);
            assert_eq!(pacer.plan(&append(index, 8), START), send(1));
            pacer.on_acknowledged(Some(id(index)));
        }
        assert_eq!(pacer.plan(&append(10, 8), START + COMMIT_ANNOUNCE_INTERVAL), send(9));
    }

    #[test]
    fn occasional_write_is_announced_at_once_and_a_series_is_not() {
        assert_eq!(after_entry(1).plan(&empty(2, 2), START), send(2));
        for (at, expected) in [(START, Plan::Skip), (START + COMMIT_ANNOUNCE_INTERVAL, send(3))] {
            let mut pacer = after_entry(1);
            pacer.plan(&append(3, 1), at);
            pacer.on_acknowledged(Some(id(3)));
            assert_eq!(pacer.plan(&empty(3, 3), at), expected);
        }
    }

    #[test]
    fn heartbeat_carries_withheld_commit_index() {
        let mut pacer = after_entry(8);
        assert_eq!(pacer.plan(&empty(2, 2), START), Plan::Skip);
        assert_eq!(pacer.plan(&empty(2, 2), START), send(2));
    }

    #[test]
    fn only_a_recent_acknowledgement_replaces_a_call() {
        assert_eq!(CommitPacer::default().plan(&empty(2, 2), Duration::ZERO), send(2), "a read's client");
        assert_eq!(after_entry(8).plan(&empty(3, 3), START), send(3), "another position");
        assert_eq!(after_entry(8).plan(&empty(2, 2), START + COMMIT_ANNOUNCE_INTERVAL), send(2), "too old");
        let mut pacer = after_entry(8);
        assert_eq!(pacer.plan(&append(3, 8), START), send(1));
        assert_eq!(pacer.plan(&empty(2, 3), START), send(3), "the last call failed");
    }
}
