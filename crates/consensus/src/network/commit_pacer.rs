//! Decides when the leader tells a follower its commit index.
//!
//! openraft announces every commit, in a message of its own if no entries are waiting, and the follower then
//! applies one entry at a time. Followers serve no reads, so under concurrent writes the leader repeats an
//! earlier commit index instead, which is always safe. After the last write, a heartbeat carries the current one.

use std::time::Duration;

use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use crate::limits::COMMIT_ANNOUNCE_INTERVAL;
use crate::storage::types::{Entry, LogId, Types};

/// The state of one stream of requests, which has one follower and one term, and ends at its first failure.
///
/// Heartbeats and a read's leadership confirmation are never dropped, because each is a stream of its own.
#[derive(Debug, Default)]
pub(crate) struct CommitPacer {
    /// The newest commit index that was sent, and when, on the monotonic clock.
    announced: Option<LogId>,
    announced_at: Duration,
    /// Whether the last entries that were sent held several commands.
    is_busy: bool,
    /// The last entry of the previous call, if that call had entries.
    last_sent: Option<LogId>,
}

impl CommitPacer {
    /// Returns the request to send, or `None` if it would only announce a commit that can wait.
    pub(crate) fn pace(
        &mut self,
        request: AppendEntriesRequest<Types>,
        now: Duration,
    ) -> Option<AppendEntriesRequest<Types>> {
        let has_entries = !request.entries.is_empty();
        if has_entries {
            self.is_busy = request.entries.iter().map(command_count).sum::<usize>() > 1;
        }
        let may_wait = self.is_busy
            && self.last_sent.is_some()
            && self.last_sent == request.prev_log_id
            && now.saturating_sub(self.announced_at) < COMMIT_ANNOUNCE_INTERVAL;
        if may_wait && !has_entries {
            return None;
        }
        if !may_wait {
            (self.announced, self.announced_at) = (request.leader_commit, now);
        }
        self.last_sent = request.entries.last().map(|entry| entry.log_id);
        Some(AppendEntriesRequest { leader_commit: self.announced, ..request })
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

    use super::*;
    use crate::storage::types::{Batch, LeaderId, Vote};

    const START: Duration = Duration::from_secs(1);

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId::new(1, 1), index)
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

    /// The commit index that is sent for `request`, or `None` if the request is dropped.
    fn sent(pacer: &mut CommitPacer, request: AppendEntriesRequest<Types>, now: Duration) -> Option<u64> {
        pacer.pace(request, now).map(|request| request.leader_commit.unwrap().index)
    }

    /// A pacer whose follower has just acknowledged entry 2.
    fn after_entry(commands: usize) -> CommitPacer {
        let mut pacer = CommitPacer::default();
        assert_eq!(sent(&mut pacer, append(2, commands), START), Some(1));
        pacer
    }

    #[test]
    fn concurrent_writes_share_one_announcement_per_interval() {
        let mut pacer = after_entry(8);
        for index in 3..10 {
            assert_eq!(sent(&mut pacer, empty(index - 1, index - 1), START), None);
            assert_eq!(sent(&mut pacer, append(index, 8), START), Some(1));
        }
        assert_eq!(sent(&mut pacer, append(10, 8), START + COMMIT_ANNOUNCE_INTERVAL), Some(9));
    }

    #[test]
    fn lone_writer_is_not_delayed() {
        assert_eq!(sent(&mut after_entry(1), empty(2, 2), START), Some(2));
        assert_eq!(sent(&mut after_entry(8), append(3, 1), START), Some(2));
    }

    #[test]
    fn only_a_request_right_after_entries_is_dropped() {
        assert_eq!(sent(&mut CommitPacer::default(), empty(2, 2), Duration::ZERO), Some(2), "a heartbeat");
        assert_eq!(sent(&mut after_entry(8), empty(3, 3), START), Some(3), "another position");
        assert_eq!(
            sent(&mut after_entry(8), empty(2, 2), START + COMMIT_ANNOUNCE_INTERVAL),
            Some(2),
            "too old"
        );
    }
}
