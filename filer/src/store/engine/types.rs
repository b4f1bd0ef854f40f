//! The types that all engines have in common.

use std::collections::BTreeMap;
use std::ops::Range;

use hay_namespace::schema::keys::Key;

/// An engine-specific error.
pub type EngineError = Box<dyn std::error::Error + Send + Sync>;

/// Rows to write. `None` deletes the key.
pub(in crate::store) type Changes = BTreeMap<Key, Option<Vec<u8>>>;

/// Where a query may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum ReadMode {
    /// Only from memory, without blocking.
    Memory,
    /// From memory or disk.
    Disk,
}

/// Returns a range that contains every key.
pub(crate) fn all_keys() -> Range<Key> {
    vec![0]..vec![0xff]
}
