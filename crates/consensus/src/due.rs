//! Background task that triggers snapshots and log purges. It requests a snapshot once enough log bytes have
//! been written, regardless of the entry count, and purges entries below the snapshot that no member needs
//! (docs/design/consensus.md).

use std::sync::atomic::Ordering;

use hay_common::limits::SNAPSHOT_EVERY_ENTRIES;
use openraft::{BasicNode, RaftMetrics};

use crate::limits::{LOG_HELD_BYTES_MAX, LOG_HELD_ENTRIES_MAX, RAFT_SNAPSHOT_STALL};
use crate::log::LogHandle;
use crate::members::Members;
use crate::types::Raft;

/// The snapshot and purge task. It runs on every member, because a follower's log grows as fast as the
/// leader's.
pub(crate) struct Due {
    pub(crate) group: String,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) log: LogHandle,
    /// Log bytes between two snapshots.
    pub(crate) every_bytes: u64,
    /// Number of entries retained below a snapshot.
    pub(crate) kept: u64,
    /// Minimum number of entries in one purge.
    pub(crate) purged_min: u64,
}

impl Due {
    /// Watches the log until the group stops.
    pub(crate) async fn watch(self) {
        let mut metrics = self.raft.metrics();
        let (mut newest, mut counted) = (metrics.borrow().snapshot, self.log_bytes());
        let mut purged = None;
        loop {
            let (snapshot, upto) = {
                let now = metrics.borrow_and_update();
                (now.snapshot, self.purgeable(&now))
            };
            // The entry count or an operator can also trigger a snapshot, which restarts the byte count.
            let bytes = self.log_bytes();
            if snapshot != newest {
                (newest, counted) = (snapshot, bytes);
            } else if bytes - counted >= self.every_bytes {
                counted = bytes;
                if let Err(error) = self.raft.trigger().snapshot().await {
                    tracing::warn!(group = self.group, %error, "no snapshot could be asked for");
                }
            }
            // Request each purge only once. openraft may defer it until the entries in flight have been sent.
            if let Some(upto) = upto.filter(|upto| purged < Some(*upto)) {
                purged = Some(upto);
                if let Err(error) = self.raft.trigger().purge_log(upto).await {
                    tracing::warn!(group = self.group, %error, "the log could not be purged");
                }
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    fn log_bytes(&self) -> u64 {
        self.log.shared.counters.bytes.load(Ordering::Relaxed)
    }

    /// The last index to purge, or `None` if too few entries can be purged.
    fn purgeable(&self, now: &RaftMetrics<u64, BasicNode>) -> Option<u64> {
        let first = now.purged.map_or(0, |purged| purged.index + 1);
        let is_enough = |upto: u64, least: u64| upto + 1 >= first + least;
        let below = now.snapshot?.index.checked_sub(self.kept)?;
        if !is_enough(below, self.purged_min) {
            return None;
        }
        // Only the leader knows the other members' progress. A snapshot transfer that is silent for longer
        // than this is abandoned.
        let others = now.replication.iter().flatten();
        let heard = others.filter(|(id, _)| self.members.has_heard(**id, RAFT_SNAPSHOT_STALL));
        let least = heard.map(|(_, has)| has.map_or(0, |has| has.index)).min();
        let entries = now.last_log_index.map_or(0, |last| last.saturating_sub(first));
        let bytes = self.log.shared.index.lock().bytes();
        let upto = purge_upto(below, least, (entries, bytes));
        // Appends wait for each purge, so purge rarely while a member catches up.
        let enough = if upto < below { SNAPSHOT_EVERY_ENTRIES } else { self.purged_min };
        is_enough(upto, enough).then_some(upto)
    }
}

/// Returns the last index to purge. This is `below`, or `least` if a lagging member has only the entries up
/// to that index. Such a member needs the later entries, even if it first receives a snapshot. It is ignored
/// once the log exceeds the entry or byte limit.
fn purge_upto(below: u64, least: Option<u64>, (entries, bytes): (u64, u64)) -> u64 {
    let is_too_long = entries > LOG_HELD_ENTRIES_MAX || bytes > LOG_HELD_BYTES_MAX;
    least.filter(|_| !is_too_long).map_or(below, |least| least.min(below))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_is_behind_holds_the_log_back_up_to_a_bound() {
        let most = (LOG_HELD_ENTRIES_MAX, LOG_HELD_BYTES_MAX);
        assert_eq!(purge_upto(5_000, None, most), 5_000, "nobody is heard");
        assert_eq!(purge_upto(5_000, Some(5_900), most), 5_000, "nobody is behind");
        assert_eq!(purge_upto(5_000, Some(70), most), 70);
        assert_eq!(purge_upto(5_000, Some(70), (most.0 + 1, 0)), 5_000, "too many entries");
        assert_eq!(purge_upto(5_000, Some(70), (0, most.1 + 1)), 5_000, "too many bytes");
    }
}
