//! The read interface to the metadata: an ordered key-value map.

mod batch;
mod entries;
pub(crate) mod entry_cache;
pub mod log_state;
pub mod meter;
pub(crate) mod origin;
mod overlay;
pub mod refusal;
pub(crate) mod renamed_target;
pub(crate) mod saved;
pub(crate) mod scan;

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use hay_common::ids::{PrincipalId, TenantId};

use crate::schema::credentials::CredentialId;
use crate::schema::hot_rows::HotRow;
use crate::schema::keys::{Family, Key};
use crate::schema::values::{DecodeRowError, Role, Row};

pub use self::batch::Batch;

pub use self::entries::add_path_keys;
pub(crate) use self::entries::{entry_at, file_or_parent, has_marker, last_entries};
pub(crate) use self::overlay::just_after;
pub use self::overlay::{RenameOverlay, TreeView};
pub use self::refusal::{OpResult, Refusal};
pub(crate) use self::refusal::{refuse, unless_refused};

/// Why rows could not be read.
#[derive(Debug, thiserror::Error)]
pub enum RowsError {
    /// The read would have to wait for the disk, but was required not to block.
    #[error("row is not cached")]
    NotCached,
    /// A row is corrupt, or its format is newer than this program.
    #[error(transparent)]
    Decode(#[from] DecodeRowError),
    /// Rows contradict each other.
    #[error("inconsistent metadata: {0}")]
    Contradiction(String),
    /// The active state-machine version is newer than this program supports.
    #[error(
        "the metadata uses state-machine version {active}, but this program supports only up \
         to {supported}; use a newer release"
    )]
    Newer {
        /// The active version.
        active: u8,
        /// The highest supported version.
        supported: u8,
    },
    /// The storage engine failed.
    #[error("the storage engine failed")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl RowsError {
    /// The error for a key that is too short for its family.
    pub(super) fn truncated_key(family: Family) -> Self {
        Self::Contradiction(format!("truncated key in the {family:?} family"))
    }
}

/// How a scan continues after a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Walk {
    /// Continue with the next row.
    Continue,
    /// Continue at this key, or the nearest one past it in scan order. Must not seek backwards.
    Seek(Key),
    /// End the scan.
    Stop,
}

/// The direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Ascending keys.
    Forward,
    /// Descending keys.
    Reverse,
}

/// The callback of a scan. Receives each key and value.
pub type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> Result<Walk, RowsError> + 'v;

/// A snapshot of an ordered key-value map.
pub trait Rows {
    /// Returns the value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError>;

    /// Calls `visit` for each row in `range`, and passes on its errors.
    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError>;

    /// A prefetch hint. An engine with a cost per query can fetch these keys together.
    fn prefetch(&self, _keys: Vec<Key>) -> Result<(), RowsError> {
        Ok(())
    }

    /// Returns a hot row from the cache of decoded rows.
    fn hot_row(&self, _key: &[u8]) -> Option<HotRow> {
        None
    }

    /// Offers a decoded hot row to the cache.
    fn cache_hot_row(&self, _key: &[u8], _row: HotRow) {}

    /// Looks up the decision cache: whether a principal may view a directory and all its contents. `None` is
    /// a miss.
    fn cached_decision(&self, _key: &DecisionKey) -> Option<bool> {
        None
    }

    /// Offers a decision to the decision cache.
    fn cache_decision(&self, _key: DecisionKey, _is_allowed: bool) {}

    /// The reader's wall clock, in ms since the Unix epoch, for expiry checks. With 0, only log time is used.
    fn clock_ms(&self) -> u64 {
        0
    }
}

/// Rows paired with the reader's wall clock. Log time can lag far behind after downtime, and expired keys and
/// grants must not become valid again.
pub struct ClockedRows<'r> {
    pub rows: &'r dyn Rows,
    /// See [`Rows::clock_ms`].
    pub clock_ms: u64,
}

impl Rows for ClockedRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.rows.get(key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.rows.walk(range, order, visit)
    }

    fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.rows.prefetch(keys)
    }

    fn cached_decision(&self, decision_key: &DecisionKey) -> Option<bool> {
        self.rows.cached_decision(decision_key)
    }

    fn cache_decision(&self, decision_key: DecisionKey, is_allowed: bool) {
        self.rows.cache_decision(decision_key, is_allowed);
    }

    fn clock_ms(&self) -> u64 {
        self.clock_ms
    }
}

/// Reads and decodes a row.
pub fn read<R: Row>(rows: &dyn Rows, key: &[u8]) -> Result<Option<R>, RowsError> {
    if R::IS_HOT
        && let Some(row) = rows.hot_row(key).and_then(R::from_hot)
    {
        return Ok(Some(row));
    }
    let row = rows.get(key)?.map(|bytes| R::decode(&bytes)).transpose()?;
    if let Some(hot) = row.as_ref().and_then(R::to_hot) {
        rows.cache_hot_row(key, hot);
    }
    Ok(row)
}

/// Returns the first row of `range` in `order`.
pub fn first(rows: &dyn Rows, range: &Range<Key>, order: Order) -> Result<Option<(Key, Vec<u8>)>, RowsError> {
    let mut found = None;
    rows.walk(range, order, &mut |key, value| {
        found = Some((key.to_vec(), value.to_vec()));
        Ok(Walk::Stop)
    })?;
    Ok(found)
}

/// Returns up to `max` keys of `range` in `order`.
pub fn collect_keys(
    rows: &dyn Rows,
    range: &Range<Key>,
    order: Order,
    max: usize,
) -> Result<Vec<Key>, RowsError> {
    let mut keys = Vec::new();
    if max > 0 {
        rows.walk(range, order, &mut |key, _| {
            keys.push(key.to_vec());
            Ok(if keys.len() == max { Walk::Stop } else { Walk::Continue })
        })?;
    }
    Ok(keys)
}

/// In-memory rows: the engine of most tests, and the model for all other engines.
pub type MemoryRows = BTreeMap<Key, Vec<u8>>;

impl Rows for MemoryRows {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut position = Position::new(range, order);
        while let Some((key, value)) = position.next_in(self) {
            let step = visit(key, value)?;
            if !position.step(key, step) {
                break;
            }
        }
        Ok(())
    }
}

/// The position of a scan, as the range of keys still to visit.
pub(crate) struct Position {
    remaining: (Bound<Key>, Bound<Key>),
    order: Order,
}

impl Position {
    pub(super) fn new(range: &Range<Key>, order: Order) -> Self {
        Self { remaining: (Bound::Included(range.start.clone()), Bound::Excluded(range.end.clone())), order }
    }

    fn is_empty(&self) -> bool {
        let (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) =
            &self.remaining
        else {
            return false;
        };
        // A `BTreeMap` panics on a range that starts after its end, or that excludes the same key at both
        // ends.
        from > to || (from == to && !matches!(self.remaining, (Bound::Included(_), Bound::Included(_))))
    }

    pub(super) fn next_in<'m, V>(&self, map: &'m BTreeMap<Key, V>) -> Option<(&'m Key, &'m V)> {
        if self.is_empty() {
            return None;
        }
        let mut range = map.range::<Key, _>((self.remaining.0.as_ref(), self.remaining.1.as_ref()));
        match self.order {
            Order::Forward => range.next(),
            Order::Reverse => range.next_back(),
        }
    }

    /// Advances past `key` according to `step`. Returns `false` if the scan has ended.
    pub(super) fn step(&mut self, key: &[u8], step: Walk) -> bool {
        let next = match step {
            Walk::Continue => Bound::Excluded(key.to_vec()),
            Walk::Seek(to) => Bound::Included(to),
            Walk::Stop => return false,
        };
        match self.order {
            Order::Forward => self.remaining.0 = next,
            Order::Reverse => self.remaining.1 = next,
        }
        true
    }
}

pub(crate) fn is_before(a: &[u8], b: &[u8], order: Order) -> bool {
    match order {
        Order::Forward => a < b,
        Order::Reverse => a > b,
    }
}

/// A key of the decision cache: a principal and a directory that it may or may not view.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct DecisionKey {
    /// Set if the caller has the groups of its own token.
    pub credential: Option<CredentialId>,
    /// The principal's own tenant.
    pub(crate) home: TenantId,
    pub(crate) principal: PrincipalId,
    /// The principal's role, if it is a user.
    pub(crate) user: Option<Role>,
    /// The key of the directory's entry.
    pub directory: Key,
}
