//! Background task that triggers snapshots and log purges. It requests a snapshot once enough log bytes have
//! been written, regardless of the entry count, and purges entries below the snapshot that no member needs
//! (docs/design/metadata.md).
//!
//! A received snapshot is installed before the purge starts, so a crash cannot lose both. A member whose log starts
//! after its newest snapshot takes a new snapshot at startup, and refuses to start if its state does not cover the
//! gap.
//!
//! The leader retains the entries that a lagging member needs. Otherwise, under load, each snapshot sent to that
//! member would be obsolete on arrival. Retention ends at 4 GiB, a million entries or 30 s without an answer, so a
//! slow member cannot fill the leader's disk. Followers keep 1,000 entries below their snapshot.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::limits::SNAPSHOT_EVERY_ENTRIES;
use openraft::{BasicNode, RaftMetrics};

use super::integrity::Guardian;
use super::members::Members;
use crate::limits::{
    LOG_ENTRIES_PURGED_MIN, LOG_RETAINED_BYTES_MAX, LOG_RETAINED_ENTRIES_MAX, METRICS_POLL_INTERVAL,
    RAFT_SNAPSHOT_STALL_TIMEOUT,
};
use crate::storage::log::LogHandle;
use crate::storage::types::Raft;

/// The snapshot and purge task. It runs on every member, because a follower's log grows as fast as the
/// leader's.
pub(crate) struct LogCompactor {
    pub(crate) group: String,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) log: LogHandle,
    /// Holds back the entries that the recovery copy needs.
    pub(crate) guardian: Arc<Guardian>,
    /// Log bytes between two snapshots.
    pub(crate) snapshot_every_bytes: u64,
    /// Number of entries retained below a snapshot.
    pub(crate) retained: u64,
    /// Minimum number of entries in one purge.
    pub(crate) purge_entries_min: u64,
}

impl LogCompactor {
    /// Watches the log until the group stops.
    pub(crate) async fn watch(self) {
        let mut metrics = self.raft.metrics();
        let (mut last_snapshot, mut bytes_at_snapshot) = (metrics.borrow().snapshot, self.log_bytes());
        let mut purged = None;
        loop {
            let (snapshot, last_index, upto) = {
                let current = metrics.borrow_and_update();
                (current.snapshot, current.last_log_index.unwrap_or(0), self.purgeable(&current))
            };
            // The entry count or an operator can also trigger a snapshot, which restarts the byte count.
            let bytes = self.log_bytes();
            if snapshot != last_snapshot {
                (last_snapshot, bytes_at_snapshot) = (snapshot, bytes);
                self.guardian.shared.new_snapshot.notify_one();
            } else if bytes - bytes_at_snapshot >= self.snapshot_every_bytes {
                bytes_at_snapshot = bytes;
                if let Err(error) = self.raft.trigger().snapshot().await {
                    tracing::warn!(group = self.group, %error, "snapshot request failed");
                }
            }
            // Request each purge only once. openraft may defer it until the entries in flight have been sent.
            if let Some(upto) = upto.filter(|upto| purged < Some(*upto)) {
                purged = Some(upto);
                if let Err(error) = self.raft.trigger().purge_log(upto).await {
                    tracing::warn!(group = self.group, %error, "log purge failed");
                }
            }
            // Follow every change only after a snapshot, when a purge is likely to become possible.
            if last_index.saturating_sub(snapshot.map_or(0, |id| id.index)) > LOG_ENTRIES_PURGED_MIN {
                tokio::time::sleep(METRICS_POLL_INTERVAL).await;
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
    fn purgeable(&self, current: &RaftMetrics<u64, BasicNode>) -> Option<u64> {
        let first = current.purged.map_or(0, |purged| purged.index + 1);
        let is_worth_purging = |upto: u64, entries_min: u64| upto + 1 >= first + entries_min;
        let snapshot_bound = current.snapshot?.index.checked_sub(self.retained)?;
        let snapshot_bound =
            snapshot_bound.min(self.guardian.shared.keep_from.load(Ordering::Relaxed).checked_sub(1)?);
        let entries = current.last_log_index.map_or(0, |last| last.saturating_sub(first));
        let bytes = self.log.shared.index.lock().bytes();
        // The caller that archives the log is treated like a lagging member.
        let archived = self.guardian.shared.held_from.load(Ordering::Relaxed).saturating_sub(1);
        let snapshot_bound = purge_upto(snapshot_bound, Some(archived), entries, bytes);
        if !is_worth_purging(snapshot_bound, self.purge_entries_min) {
            return None;
        }
        // Only the leader knows the other members' progress. A member counts as responsive for as long as a
        // snapshot transfer may stall.
        let others = current.replication.iter().flatten();
        let responsive =
            others.filter(|(id, _)| self.members.responded_within(**id, RAFT_SNAPSHOT_STALL_TIMEOUT));
        let slowest_index = responsive.map(|(_, matched)| matched.map_or(0, |matched| matched.index)).min();
        let upto = purge_upto(snapshot_bound, slowest_index, entries, bytes);
        // Appends wait for each purge, so purge rarely while a member catches up.
        let batch_min = if upto < snapshot_bound { SNAPSHOT_EVERY_ENTRIES } else { self.purge_entries_min };
        is_worth_purging(upto, batch_min).then_some(upto)
    }
}

/// Returns the last index to purge. This is `snapshot_bound`, or `slowest_index` if a lagging member has only
/// the entries up to that index. Such a member needs the later entries, even if it first receives a snapshot.
/// It is ignored once the log exceeds the entry or byte limit.
fn purge_upto(snapshot_bound: u64, slowest_index: Option<u64>, entries: u64, bytes: u64) -> u64 {
    let is_too_long = entries > LOG_RETAINED_ENTRIES_MAX || bytes > LOG_RETAINED_BYTES_MAX;
    slowest_index
        .filter(|_| !is_too_long)
        .map_or(snapshot_bound, |slowest_index| slowest_index.min(snapshot_bound))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_member_delays_purge_up_to_limit() {
        let (entries, bytes) = (LOG_RETAINED_ENTRIES_MAX, LOG_RETAINED_BYTES_MAX);
        assert_eq!(purge_upto(5_000, None, entries, bytes), 5_000, "no responsive member");
        assert_eq!(purge_upto(5_000, Some(5_900), entries, bytes), 5_000, "no lagging member");
        assert_eq!(purge_upto(5_000, Some(70), entries, bytes), 70);
        assert_eq!(purge_upto(5_000, Some(70), entries + 1, 0), 5_000, "too many entries");
        assert_eq!(purge_upto(5_000, Some(70), 0, bytes + 1), 5_000, "too many bytes");
    }
}
