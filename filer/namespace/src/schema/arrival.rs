//! The stamp of an entry: see [`crate::tree::arrival`].

use serde::{Deserialize, Serialize};

use super::values::{Attribute, EntryRow};

/// First state-machine version that stamps entries.
pub const SINCE: u8 = 29;

/// When an entry came to its path. The default precedes every command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Arrival {
    /// In ms since the Unix epoch. The stamp of a write has 0, because the entry's own time counts.
    pub ms: u64,
    /// The number of the write, move or restore in the tree's change feed, which orders it exactly against other
    /// commands whatever the clocks show. It is 0 for an arrival before [`SINCE`].
    pub change: u64,
}

impl Arrival {
    /// Takes each field separately, because a clock can go back.
    pub fn latest(self, other: Self) -> Self {
        Self { ms: self.ms.max(other.ms), change: self.change.max(other.change) }
    }
}

impl EntryRow {
    /// The last write, move or restore of this entry itself, unless it precedes [`SINCE`].
    pub fn stamp(&self) -> Option<Arrival> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::Arrived(arrival) => Some(*arrival),
            _ => None,
        })
    }
}
