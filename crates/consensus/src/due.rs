//! Asks for what is due: a snapshot, once enough bytes of log have come since the last one, however few entries they are; and that the log
//! goes below it, as far as nobody needs it any more (docs/design/consensus.md).

use std::sync::atomic::Ordering;

use hay_common::limits::SNAPSHOT_EVERY_ENTRIES;
use openraft::{BasicNode, RaftMetrics};

use crate::limits::{LOG_HELD_BYTES_MAX, LOG_HELD_ENTRIES_MAX, RAFT_SNAPSHOT_STALL};
use crate::log::LogHandle;
use crate::members::Members;
use crate::types::Raft;

/// Every member has one: the log of a follower grows as fast as that of its leader.
pub(crate) struct Due {
    pub(crate) group: String,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) log: LogHandle,
    /// Bytes of log between two snapshots.
    pub(crate) every_bytes: u64,
    /// Entries kept below a snapshot.
    pub(crate) kept: u64,
    /// No fewer are purged at once.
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
            // Something else asks for them too: a number of entries, or an operator.
            let bytes = self.log_bytes();
            if snapshot != newest {
                (newest, counted) = (snapshot, bytes);
            } else if bytes - counted >= self.every_bytes {
                counted = bytes;
                if let Err(error) = self.raft.trigger().snapshot().await {
                    tracing::warn!(group = self.group, %error, "no snapshot could be asked for");
                }
            }
            // Once: the library may put it off until it has sent what it is sending.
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

    /// The last entry that can go, where enough can.
    fn purgeable(&self, now: &RaftMetrics<u64, BasicNode>) -> Option<u64> {
        let first = now.purged.map_or(0, |purged| purged.index + 1);
        let is_enough = |upto: u64, least: u64| upto + 1 >= first + least;
        let below = now.snapshot?.index.checked_sub(self.kept)?;
        if !is_enough(below, self.purged_min) {
            return None;
        }
        // Only a leader knows what others have. A snapshot on its way of which nothing is heard for longer is given up.
        let others = now.replication.iter().flatten();
        let heard = others.filter(|(id, _)| self.members.has_heard(**id, RAFT_SNAPSHOT_STALL));
        let least = heard.map(|(_, has)| has.map_or(0, |has| has.index)).min();
        let entries = now.last_log_index.map_or(0, |last| last.saturating_sub(first));
        let bytes = self.log.shared.index.lock().bytes();
        let upto = purge_upto(below, least, (entries, bytes));
        // Appends wait for each purge: there are few of them while a member catches up.
        let enough = if upto < below { SNAPSHOT_EVERY_ENTRIES } else { self.purged_min };
        is_enough(upto, enough).then_some(upto)
    }
}

/// Of a log with so many entries and bytes goes what lies `below` the snapshot, but for what a member needs that has the entries up to `least`: it
/// is sent them, or a snapshot that ends before them. Beyond the bounds its need no longer counts.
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
