//! The stamp of a moved or restored entry: see [`crate::tree::arrival`].

use serde::{Deserialize, Serialize};

use super::values::{Attribute, EntryRow};

/// First state-machine version that stamps entries.
pub const SINCE: u8 = 29;

/// When an entry came to its path. The default precedes every command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Arrival {
    /// In ms since the Unix epoch.
    pub ms: u64,
    /// The number of the move or restore in the tree's change feed, which orders it exactly against other commands
    /// whatever the clocks show. A write has only a time, and 0 here.
    pub change: u64,
}

impl Arrival {
    /// Takes each field separately, because a clock can go back.
    pub fn latest(self, other: Self) -> Self {
        Self { ms: self.ms.max(other.ms), change: self.change.max(other.change) }
    }
}

impl EntryRow {
    /// The last move or restore of this entry itself, if any.
    pub fn stamp(&self) -> Option<Arrival> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::Arrived(arrival) => Some(*arrival),
            _ => None,
        })
    }
}
