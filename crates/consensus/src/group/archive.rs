//! Lets the caller copy the committed commands elsewhere before the log is purged.

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use openraft::{EntryPayload, RaftLogReader};

use super::Group;
use crate::storage::log::LogStore;

impl Group {
    /// The last entry that this member has applied.
    pub fn applied_index(&self) -> u64 {
        self.inner.applier.applied_index().unwrap_or_default()
    }

    /// Keeps the entries from `first` on, as long as the log stays within its limits. `None` keeps none.
    pub fn hold_log(&self, first: Option<u64>) {
        self.inner.guardian.shared.held_from.store(first.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the commands of the first few of these applied entries, by entry. Returns no entries if the first
    /// one has been purged.
    pub async fn read_log(&self, indexes: Range<u64>) -> Result<Vec<Vec<Bytes>>, String> {
        let mut log = LogStore { log: self.inner.log.clone(), progress: None };
        let entries = log
            .limited_get_log_entries(indexes.start, indexes.end)
            .await
            .map_err(|error| error.to_string())?;
        let in_order =
            entries.into_iter().zip(indexes).take_while(|(entry, index)| entry.log_id.index == *index);
        let commands = in_order.map(|(entry, _)| match entry.payload {
            EntryPayload::Normal(batch) => batch.0,
            EntryPayload::Blank | EntryPayload::Membership(_) => Vec::new(),
        });
        Ok(commands.collect())
    }
}
