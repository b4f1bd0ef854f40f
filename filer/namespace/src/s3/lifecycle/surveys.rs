//! Remembers when each bucket next needs a scan, so that passes skip the buckets in which nothing can be due.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use crate::limits::LIFECYCLE_SKIPPED_DAYS_MAX;
use crate::schema::keys::Key;

/// What a scan found out about a bucket's objects and versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Survey {
    rules_hash: u64,
    /// The position of the tenant's change feed when the scan started.
    last_change: u64,
    /// The first midnight after that start.
    midnight_ms: u64,
    /// Nothing that the scan saw expires before this time.
    due_ms: u64,
}

impl Survey {
    /// The state before the first row. `rules` is the stored row.
    pub fn start(rules: &[u8], last_change: u64, now_ms: u64, day_ms: u64) -> Self {
        let mut hasher = DefaultHasher::new();
        rules.hash(&mut hasher);
        let midnight_ms = now_ms.saturating_add(1).checked_next_multiple_of(day_ms).unwrap_or(now_ms);
        let due_ms = now_ms.saturating_add(day_ms.saturating_mul(LIFECYCLE_SKIPPED_DAYS_MAX));
        Self { rules_hash: hasher.finish(), last_change, midnight_ms, due_ms }
    }

    /// Records a row that stays. If its time has come, something else keeps it, which is checked daily.
    pub fn add_kept(&mut self, earliest_ms: u64, now_ms: u64) {
        self.due_ms = self.due_ms.min(if earliest_ms > now_ms { earliest_ms } else { self.midnight_ms });
    }

    /// Records a row that has expired. Its removal may fail, or may make a delete marker expire.
    pub fn add_expired(&mut self) {
        self.due_ms = 0;
    }

    /// Whether a scan that would start as `next` is needless. Ages count in whole days, so changes wait for midnight.
    pub fn covers(&self, next: &Self, now_ms: u64) -> bool {
        let is_unchanged = self.last_change == next.last_change;
        self.rules_hash == next.rules_hash
            && now_ms < self.due_ms
            && (is_unchanged || now_ms < self.midnight_ms)
    }
}

/// What one step adds to the [`Surveys`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub(super) rules_key: Key,
    pub(super) survey: Survey,
    pub(super) is_complete: bool,
}

/// The results of the last pass and of the current one, by the key of each bucket's rules.
#[derive(Debug, Clone, Default)]
pub struct Surveys {
    previous: BTreeMap<Key, Survey>,
    current: BTreeMap<Key, Survey>,
    /// The bucket whose scan is under way, if that scan began at its first row.
    running: Option<(Key, Survey)>,
}

impl Surveys {
    /// Records a step. Every step of a pass must be recorded, in order.
    pub fn record(&mut self, finding: Option<Finding>) {
        self.running = None;
        match finding {
            Some(Finding { rules_key, survey, is_complete: true }) => {
                self.current.extend([(rules_key, survey)])
            }
            Some(Finding { rules_key, survey, .. }) => self.running = Some((rules_key, survey)),
            None => {}
        }
    }

    /// Ends a pass, and forgets the buckets that it did not visit.
    pub fn finish_pass(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    pub(super) fn previous(&self, rules_key: &Key) -> Option<Survey> {
        self.previous.get(rules_key).copied()
    }

    pub(super) fn running(&self, rules_key: &Key) -> Option<Survey> {
        self.running.as_ref().filter(|(key, _)| key == rules_key).map(|(_, survey)| *survey)
    }
}
