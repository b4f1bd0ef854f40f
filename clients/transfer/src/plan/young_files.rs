//! Remembers which files a following mirror has created recently. No I/O.
//!
//! Deleting such a *young* file takes nothing from what the target had an hour ago, so it does not count against
//! the limit on deletions. Only the path itself is exempt: a creation never offsets the deletion of another file.
//!
//! Files that a full comparison has copied are not exempt. The exemption follows the file through renames, and ends
//! when another file is renamed onto it. If creations offset deletions, replacing every file by an encrypted one would
//! count as zero.

use std::collections::BTreeMap;
use std::time::Duration;

use super::backlog::within;
use crate::limits::{MIRROR_DELETE_WINDOW_MINUTES, MIRROR_YOUNG_FILES_MAX};

const WINDOW: Duration = Duration::from_mins(MIRROR_DELETE_WINDOW_MINUTES);
/// Expiry visits every entry, so it does not run in each round.
const EXPIRY_INTERVAL: Duration = Duration::from_mins(1);

/// The times are those of the monotonic clock.
#[derive(Debug, Default)]
pub struct YoungFiles {
    created_at: BTreeMap<String, Duration>,
    expired_at: Duration,
}

impl YoungFiles {
    /// Beyond the limit, a new file counts like an old one.
    pub fn insert(&mut self, path: &str, created_at: Duration) {
        if self.created_at.len() < MIRROR_YOUNG_FILES_MAX {
            self.created_at.insert(path.to_owned(), created_at);
        }
    }

    pub fn created_at(&self, path: &str) -> Option<Duration> {
        self.created_at.get(path).copied()
    }

    /// Returns whether the file was young.
    pub fn remove(&mut self, path: &str) -> bool {
        self.created_at.remove(path).is_some()
    }

    /// Follows a rename. The paths have no trailing slash.
    pub fn rename(&mut self, from: &str, to: &str) {
        self.take_within(to);
        for (path, created_at) in self.take_within(from) {
            self.insert(&path.replacen(from, to, 1), created_at);
        }
    }

    fn take_within(&mut self, path: &str) -> Vec<(String, Duration)> {
        let paths: Vec<String> = within(&self.created_at, path).map(|(path, _)| path.clone()).collect();
        paths.iter().filter_map(|path| self.created_at.remove_entry(path)).collect()
    }

    pub fn expire(&mut self, now: Duration) {
        if now.saturating_sub(self.expired_at) >= EXPIRY_INTERVAL {
            self.expired_at = now;
            self.created_at.retain(|_, created_at| now.saturating_sub(*created_at) < WINDOW);
        }
    }

    pub fn count(&self) -> usize {
        self.created_at.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_young_for_an_hour_under_its_current_name() {
        let mut young = YoungFiles::default();
        young.insert("d/a", Duration::ZERO);
        young.insert("d.txt", Duration::from_mins(30));
        young.insert("lock", Duration::ZERO);
        young.rename("d", "e");
        young.rename("old", "lock");
        assert_eq!(Vec::from_iter(young.created_at.keys()), ["d.txt", "e/a"]);
        young.expire(WINDOW);
        assert_eq!(Vec::from_iter(young.created_at.keys()), ["d.txt"]);
    }
}
