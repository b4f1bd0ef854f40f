//! Backoff for copies that could not be merged, for example because a server is down, a copy is corrupt, or
//! their replica counts differ. Each attempt reads every replica, so retries become exponentially rarer.
//!
//! The state is only in the leader's memory. A new leader tries all copies once.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use hay_common::ids::ContentHash;
use hay_namespace::merge::Duplicates;

use crate::limits::{MERGE_AGAIN_MAX, MERGE_EVERY, MERGE_UNJOINED_MAX};

struct Tried {
    /// A hash of the copies' ids. A different set of copies is retried immediately.
    copies: u64,
    /// The current backoff, which ends at `due`.
    wait: Duration,
    due: Duration,
}

/// The backoff state by content. All times are from one monotonic clock.
#[derive(Default)]
pub(in crate::server) struct Unjoined(HashMap<ContentHash, Tried>);

fn which(found: &Duplicates) -> u64 {
    let mut hasher = DefaultHasher::new();
    found.copies.iter().for_each(|copy| copy.id.as_bytes().hash(&mut hasher));
    hasher.finish()
}

impl Unjoined {
    /// Returns true if the copies should be tried now.
    pub fn is_due(&self, found: &Duplicates, now: Duration) -> bool {
        let tried = self.0.get(&found.chunk.hash).filter(|tried| tried.copies == which(found));
        tried.is_none_or(|tried| tried.due <= now)
    }

    /// Records a failed attempt and doubles the backoff.
    pub fn note(&mut self, found: &Duplicates, now: Duration) {
        let copies = which(found);
        let before = self.0.get(&found.chunk.hash).filter(|tried| tried.copies == copies);
        let wait = before.map_or(MERGE_EVERY, |tried| tried.wait).saturating_mul(2).min(MERGE_AGAIN_MAX);
        if !self.is_full() || self.0.contains_key(&found.chunk.hash) {
            self.0.insert(found.chunk.hash, Tried { copies, wait, due: now + wait });
        }
    }

    /// Removes entries that have long been due, whose duplicates no longer exist.
    pub fn tidy(&mut self, now: Duration) {
        self.0.retain(|_, tried| now < tried.due + MERGE_AGAIN_MAX);
    }

    /// Returns true if the map is full. Further contents would then be reread in every scan.
    pub fn is_full(&self) -> bool {
        self.0.len() >= MERGE_UNJOINED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_namespace::model::{chunk, copy};

    #[test]
    fn copies_are_tried_ever_more_seldom_and_at_once_when_there_are_others() {
        let found = |copies: &[u128]| Duplicates {
            chunk: chunk(1),
            copies: copies.iter().map(|id| copy(*id)).collect(),
        };
        let (two, three) = (found(&[1, 2]), found(&[1, 2, 3]));
        let (mut unjoined, mut now, mut waits) = (Unjoined::default(), Duration::ZERO, Vec::new());
        for _ in 0..9 {
            assert!(unjoined.is_due(&two, now));
            unjoined.note(&two, now);
            let begun = now;
            while !unjoined.is_due(&two, now) {
                now += MERGE_EVERY;
            }
            waits.push((now - begun).as_secs() / 3600);
        }
        assert_eq!(waits, [2, 4, 8, 16, 32, 64, 128, 168, 168]);
        unjoined.note(&two, now);
        assert!(!unjoined.is_due(&two, now) && unjoined.is_due(&three, now));
        unjoined.tidy(now + MERGE_AGAIN_MAX);
        assert_eq!(unjoined.0.len(), 1);
        unjoined.tidy(now + MERGE_AGAIN_MAX * 2);
        assert_eq!(unjoined.0.len(), 0);
    }
}
