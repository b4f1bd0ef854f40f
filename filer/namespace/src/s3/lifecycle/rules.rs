//! Computes when lifecycle rules expire something. Times are in ms since the Unix epoch.

use std::time::Duration;

use hay_metadata::s3::{Expiration, LifecycleRule};

use crate::schema::values::{Content, EntryRow};

/// The unit of the rules' ages, except in tests.
pub const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns when the current version of an object expires, with the id of the rule that expires it first.
pub(crate) fn expiry_of(
    rules: &[LifecycleRule],
    key: &str,
    entry: &EntryRow,
    arrived_ms: u64,
) -> Option<(u64, String)> {
    let (ms, rule) = Schedule { rules, day_ms: DAY.as_millis() as u64 }.current(key, entry, arrived_ms)?;
    Some((ms, rule.id.clone()))
}

/// A bucket's rules with the length of their day.
#[derive(Clone, Copy)]
pub(super) struct Schedule<'r> {
    pub rules: &'r [LifecycleRule],
    pub day_ms: u64,
}

impl<'r> Schedule<'r> {
    /// Adds `days` and rounds up to midnight UTC, as S3 does.
    fn after_days(self, start_ms: u64, days: u32) -> u64 {
        let end_ms = start_ms.saturating_add(self.day_ms.saturating_mul(days.into()));
        end_ms.checked_next_multiple_of(self.day_ms).unwrap_or(u64::MAX)
    }

    fn for_key(self, key: &str) -> impl Iterator<Item = &'r LifecycleRule> {
        self.rules.iter().filter(move |rule| rule.is_enabled && key.starts_with(&rule.filter.prefix))
    }

    fn for_version(self, key: &str, version: &EntryRow) -> impl Iterator<Item = &'r LifecycleRule> {
        let (size, object) = (version.content.size(), version.object());
        self.for_key(key).filter(move |LifecycleRule { filter, .. }| {
            filter.size_greater_than.is_none_or(|bound| size > bound)
                && filter.size_less_than.is_none_or(|bound| size < bound)
                && filter.tags.iter().all(|tag| object.is_some_and(|object| object.tags.contains(tag)))
        })
    }

    /// When the latest version expires. A delete marker must also be the only version.
    pub fn current(self, key: &str, latest: &EntryRow, arrived_ms: u64) -> Option<(u64, &'r LifecycleRule)> {
        let can_expire = match latest.content {
            // Removing a folder marker would also end its directory's grants, shares and policies.
            Content::Directory | Content::Link | Content::Mount => false,
            Content::Empty | Content::Chunk(_) | Content::Manifest { .. } => true,
        };
        let expiry = |rule: &'r LifecycleRule| match rule.expiration.filter(|_| can_expire)? {
            Expiration::Days(days) => Some((self.after_days(arrived_ms, days), rule)),
            Expiration::Date(ms) => Some((ms, rule)),
            Expiration::ExpiredDeleteMarker(is_on) => (is_on && latest.delete_marker).then_some((0, rule)),
        };
        self.for_version(key, latest).filter_map(expiry).min_by_key(|(ms, _)| *ms)
    }

    /// Of the rules under which a version that was replaced at `replaced_ms` is old enough, returns the
    /// smallest number of newer noncurrent versions that one requires.
    pub fn newer_versions_needed(
        self,
        key: &str,
        version: &EntryRow,
        replaced_ms: u64,
        now_ms: u64,
    ) -> Option<u32> {
        self.for_version(key, version)
            .filter_map(|rule| rule.noncurrent)
            .filter(|expiration| self.after_days(replaced_ms, expiration.days) <= now_ms)
            .map(|expiration| expiration.newer_versions.unwrap_or_default())
            .min()
    }

    /// A time before which a version does not expire, whatever happens to its tags and to the key's other versions.
    /// Its arrival is never earlier than its write.
    pub fn earliest(self, key: &str, version: &EntryRow, is_history: bool) -> Option<u64> {
        let is_object = !matches!(version.content, Content::Directory | Content::Link | Content::Mount);
        let may_be_latest = is_object && (!is_history || version.delete_marker);
        let earliest = |rule: &LifecycleRule| {
            let as_latest = match rule.expiration.filter(|_| may_be_latest) {
                Some(Expiration::Days(days)) => Some(self.after_days(version.modified_ms, days)),
                Some(Expiration::Date(ms)) => Some(ms),
                Some(Expiration::ExpiredDeleteMarker(is_on)) => (is_on && version.delete_marker).then_some(0),
                None => None,
            };
            let noncurrent = rule.noncurrent.filter(|_| is_history);
            as_latest
                .into_iter()
                .chain(noncurrent.map(|rule| self.after_days(version.modified_ms, rule.days)))
                .min()
        };
        self.for_key(key).filter_map(earliest).min()
    }

    /// When an unfinished upload is aborted.
    pub fn upload(self, key: &str, created_ms: u64) -> Option<u64> {
        self.for_key(key).filter_map(|rule| Some(self.after_days(created_ms, rule.abort_upload_days?))).min()
    }
}
