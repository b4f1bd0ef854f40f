//! Rows as the namespace sees them: an ordered map to read, and a batch of changes over it.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

pub use super::batch::Batch;
use super::permissions::Sight;
use crate::schema::keys::{Family, Key};
use crate::schema::often::Often;
use crate::schema::values::{DecodeRowError, Row};

/// Why rows could not be read.
#[derive(Debug, thiserror::Error)]
pub enum RowsError {
    /// It would have to wait for the disk, and was told not to.
    #[error("not in memory")]
    NotCached,
    /// What was read is not what was written, or newer than this program.
    #[error(transparent)]
    Decode(#[from] DecodeRowError),
    /// Rows contradict each other.
    #[error("the metadata contradicts itself: {0}")]
    Contradiction(String),
    /// All filers agreed to do what this program does not know.
    #[error(
        "it is used in version {in_use} of what commands do; this program knows versions up to {known}: use the newer program"
    )]
    Newer {
        /// The version that is in use.
        in_use: u8,
        /// The newest that is known.
        known: u8,
    },
    /// The engine below failed.
    #[error("the storage engine failed")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl RowsError {
    /// A key has less in it than those of its family have.
    pub(super) fn cut_short(family: Family) -> Self {
        Self::Contradiction(format!("a key of {family:?} is cut short"))
    }
}

/// What to do after a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Walk {
    /// Go on to the next.
    On,
    /// Go on at this key, or the next after it (in reverse: before it). Never backwards.
    Seek(Key),
    /// Enough.
    Stop,
}

/// In which order rows are walked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// By rising keys.
    Forward,
    /// By falling keys.
    Reverse,
}

/// Sees rows, one after the other.
pub type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> Result<Walk, RowsError> + 'v;

/// An ordered map from keys to values, at one moment.
pub trait Rows {
    /// The value of a key.
    ///
    /// # Errors
    /// See [`RowsError`].
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError>;

    /// Shows the rows of `range` to `visit`.
    ///
    /// # Errors
    /// See [`RowsError`]; also those of `visit`.
    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError>;

    /// These will be asked for. Whoever pays for each question asks for them together.
    ///
    /// # Errors
    /// See [`RowsError`].
    fn look_ahead(&self, _keys: Vec<Key>) -> Result<(), RowsError> {
        Ok(())
    }

    /// The row of a key, where it is at hand decoded.
    fn often(&self, _key: &[u8]) -> Option<Often> {
        None
    }

    /// This is the row of a key. It may be kept at hand, for whoever asks next.
    fn note(&self, _key: &[u8], _row: Often) {}

    /// Whether somebody sees a directory, and so all that is in it, until one of these rows changes. `None`: that was not found out yet.
    fn sees(&self, _sight: &Sight) -> Option<bool> {
        None
    }

    /// That was found out. It may be kept at hand, for whoever asks next.
    fn note_sight(&self, _sight: Sight, _sees: bool) {}

    /// The clock of whoever reads, in ms since 1970, where that matters; 0: the log time alone counts.
    fn clock_ms(&self) -> u64 {
        0
    }
}

/// Rows that are read at a moment. The log time may be far behind it after a standstill, and what has expired must not hold again.
pub struct At<'r> {
    /// The rows.
    pub rows: &'r dyn Rows,
    /// See [`Rows::clock_ms`].
    pub clock_ms: u64,
}

impl Rows for At<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.rows.get(key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.rows.walk(range, order, visit)
    }

    fn sees(&self, sight: &Sight) -> Option<bool> {
        self.rows.sees(sight)
    }

    fn note_sight(&self, sight: Sight, sees: bool) {
        self.rows.note_sight(sight, sees);
    }

    fn clock_ms(&self) -> u64 {
        self.clock_ms
    }
}

/// The row of a key, decoded.
///
/// # Errors
/// See [`RowsError`].
pub fn read<R: Row>(rows: &dyn Rows, key: &[u8]) -> Result<Option<R>, RowsError> {
    if R::IS_OFTEN
        && let Some(row) = rows.often(key).and_then(R::of_often)
    {
        return Ok(Some(row));
    }
    let row = rows.get(key)?.map(|bytes| R::decode(&bytes)).transpose()?;
    if let Some(often) = row.as_ref().and_then(R::to_often) {
        rows.note(key, often);
    }
    Ok(row)
}

/// The first row of `range` in `order`.
///
/// # Errors
/// See [`RowsError`].
pub fn first(rows: &dyn Rows, range: &Range<Key>, order: Order) -> Result<Option<(Key, Vec<u8>)>, RowsError> {
    let mut found = None;
    rows.walk(range, order, &mut |key, value| {
        found = Some((key.to_vec(), value.to_vec()));
        Ok(Walk::Stop)
    })?;
    Ok(found)
}

/// At most `max` keys of `range` in `order`.
///
/// # Errors
/// See [`RowsError`].
pub fn keys_of(rows: &dyn Rows, range: &Range<Key>, order: Order, max: usize) -> Result<Vec<Key>, RowsError> {
    let mut keys = Vec::new();
    if max > 0 {
        rows.walk(range, order, &mut |key, _| {
            keys.push(key.to_vec());
            Ok(if keys.len() == max { Walk::Stop } else { Walk::On })
        })?;
    }
    Ok(keys)
}

/// Rows in memory: the base of tests, and the shape of every other one.
pub type MemoryRows = BTreeMap<Key, Vec<u8>>;

impl Rows for MemoryRows {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut at = Position::of(range, order);
        while let Some((key, value)) = at.next_in(self) {
            let step = visit(key, value)?;
            if !at.step(key, step) {
                break;
            }
        }
        Ok(())
    }
}

/// Where a walk stands: the keys that are still before it.
pub(super) struct Position {
    left: (Bound<Key>, Bound<Key>),
    order: Order,
}

impl Position {
    pub(super) fn of(range: &Range<Key>, order: Order) -> Self {
        Self { left: (Bound::Included(range.start.clone()), Bound::Excluded(range.end.clone())), order }
    }

    fn is_empty(&self) -> bool {
        let (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) =
            &self.left
        else {
            return false;
        };
        // A BTreeMap panics on a range that begins after its end or excludes both of the same key.
        from > to || (from == to && !matches!(self.left, (Bound::Included(_), Bound::Included(_))))
    }

    pub(super) fn next_in<'m, V>(&self, map: &'m BTreeMap<Key, V>) -> Option<(&'m Key, &'m V)> {
        if self.is_empty() {
            return None;
        }
        let mut range = map.range::<Key, _>((self.left.0.as_ref(), self.left.1.as_ref()));
        match self.order {
            Order::Forward => range.next(),
            Order::Reverse => range.next_back(),
        }
    }

    /// Moves past `key` as `step` says; `false` when the walk is over.
    pub(super) fn step(&mut self, key: &[u8], step: Walk) -> bool {
        let next = match step {
            Walk::On => Bound::Excluded(key.to_vec()),
            Walk::Seek(to) => Bound::Included(to),
            Walk::Stop => return false,
        };
        match self.order {
            Order::Forward => self.left.0 = next,
            Order::Reverse => self.left.1 = next,
        }
        true
    }
}

pub(super) fn is_before(a: &[u8], b: &[u8], order: Order) -> bool {
    match order {
        Order::Forward => a < b,
        Order::Reverse => a > b,
    }
}
