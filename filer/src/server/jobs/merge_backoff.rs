//! Backoff for copies that could not be merged, for example because a server is down, a copy is corrupt, or
//! their replica counts differ. Each attempt reads every replica, so retries become exponentially rarer.
//!
//! The state is only in memory. A filer that takes over tries all queued copies once.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use hay_common::ids::ContentHash;
use hay_namespace::merge::Duplicates;

use crate::limits::{MERGE_BACKOFF_ENTRIES_MAX, MERGE_BACKOFF_MAX, MERGE_INTERVAL};

struct Attempt {
    /// A hash of the copies' ids. A different set of copies is retried immediately.
    fingerprint: u64,
    /// The current backoff, which ends at `due`.
    wait: Duration,
    due: Duration,
}

/// The backoff state by content. All times are from one monotonic clock.
#[derive(Default)]
pub(in crate::server) struct MergeBackoff(HashMap<ContentHash, Attempt>);

fn fingerprint(duplicates: &Duplicates) -> u64 {
    let mut hasher = DefaultHasher::new();
    duplicates.copies.iter().for_each(|copy| copy.id.as_bytes().hash(&mut hasher));
    hasher.finish()
}

impl MergeBackoff {
    /// Returns true if the copies should be tried now.
    pub fn is_due(&self, duplicates: &Duplicates, now: Duration) -> bool {
        let attempt = self
            .0
            .get(&duplicates.chunk.hash)
            .filter(|attempt| attempt.fingerprint == fingerprint(duplicates));
        attempt.is_none_or(|attempt| attempt.due <= now)
    }

    /// Records a failed attempt and doubles the backoff.
    pub fn record_failure(&mut self, duplicates: &Duplicates, now: Duration) {
        let fingerprint = fingerprint(duplicates);
        let before = self.0.get(&duplicates.chunk.hash).filter(|attempt| attempt.fingerprint == fingerprint);
        let wait =
            before.map_or(MERGE_INTERVAL, |attempt| attempt.wait).saturating_mul(2).min(MERGE_BACKOFF_MAX);
        if !self.is_full() || self.0.contains_key(&duplicates.chunk.hash) {
            self.0.insert(duplicates.chunk.hash, Attempt { fingerprint, wait, due: now + wait });
        }
    }

    /// Removes entries that have long been due, whose duplicates no longer exist.
    pub fn prune(&mut self, now: Duration) {
        self.0.retain(|_, attempt| now < attempt.due + MERGE_BACKOFF_MAX);
    }

    /// Returns true if the map is full. Further contents would then be reread in every scan.
    pub fn is_full(&self) -> bool {
        self.0.len() >= MERGE_BACKOFF_ENTRIES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_namespace::model::{chunk, copy};

    #[test]
    fn backoff_doubles_and_resets_for_other_copies() {
        let duplicates = |copies: &[u128]| Duplicates {
            chunk: chunk(1),
            copies: copies.iter().map(|id| copy(*id)).collect(),
        };
        let (two, three) = (duplicates(&[1, 2]), duplicates(&[1, 2, 3]));
        let (mut backoff, mut now, mut waits) = (MergeBackoff::default(), Duration::ZERO, Vec::new());
        for _ in 0..9 {
            assert!(backoff.is_due(&two, now));
            backoff.record_failure(&two, now);
            let failed_at = now;
            while !backoff.is_due(&two, now) {
                now += MERGE_INTERVAL;
            }
            waits.push((now - failed_at).as_secs() / 3600);
        }
        assert_eq!(waits, [2, 4, 8, 16, 32, 64, 128, 168, 168]);
        backoff.record_failure(&two, now);
        assert!(!backoff.is_due(&two, now) && backoff.is_due(&three, now));
        backoff.prune(now + MERGE_BACKOFF_MAX);
        assert_eq!(backoff.0.len(), 1);
        backoff.prune(now + MERGE_BACKOFF_MAX * 2);
        assert_eq!(backoff.0.len(), 0);
    }
}
