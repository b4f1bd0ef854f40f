//! The readers' cache of rows that most queries read and few commands change: tokens, directories and
//! permissions.
//!
//! The cache always matches the reader's own snapshot. A reader notes the generation before it takes its
//! snapshot, and uses or adds rows only while that generation is current. Before a write that changes such a
//! row, the writer ends the generation and evicts the changed rows. It starts the next generation after the
//! write.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use hay_namespace::permissions::Sight;
use hay_namespace::schema::keys::{self, Key};
use parking_lot::RwLock;

use super::sights::KnownSights;
use super::tuples::{Few, KnownTuples};
use crate::limits::HOT_ROWS_MAX;

/// The row and decision caches that all readers share.
#[derive(Default)]
pub(super) struct KnownRows {
    /// Odd while a write is in progress. It changes only under all three locks, so holding any one keeps it
    /// stable.
    generation: AtomicU64,
    rows: RwLock<HashMap<Key, Vec<u8>>>,
    /// Lock order: after `rows`.
    tuples: RwLock<KnownTuples>,
    /// Lock order: last.
    sights: RwLock<KnownSights>,
}

/// The generation in which a reader started. A pass from an odd generation never matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pass(u64);

impl KnownRows {
    /// Returns the current generation. Call this before taking the snapshot.
    pub fn pass(&self) -> Pass {
        Pass(self.generation.load(Ordering::Acquire))
    }

    fn admits(&self, pass: Pass) -> bool {
        pass.0.is_multiple_of(2) && self.generation.load(Ordering::Acquire) == pass.0
    }

    /// Returns the cached row if `pass` is still current. The value equals that in any snapshot taken with
    /// `pass`.
    pub fn get(&self, pass: Pass, key: &[u8]) -> Option<Vec<u8>> {
        let rows = self.rows.read();
        if self.admits(pass) { rows.get(key).cloned() } else { None }
    }

    /// Caches a row read from a snapshot taken with `pass`, unless a write has begun since.
    pub fn keep(&self, pass: Pass, key: &[u8], value: &[u8]) {
        let mut rows = self.rows.write();
        if self.admits(pass) {
            if rows.len() >= HOT_ROWS_MAX {
                // The few hot rows return immediately, so there is no need to track recency.
                rows.clear();
            }
            rows.insert(key.to_vec(), value.to_vec());
        }
    }

    /// Looks up a tuple or a tenant name. `Some(None)` means that it is cached as absent.
    pub fn tuple(&self, pass: Pass, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let tuples = self.tuples.read();
        if self.admits(pass) { tuples.get(key) } else { None }
    }

    /// Like [`KnownRows::keep`], for a tuple or its absence.
    pub fn keep_tuple(&self, pass: Pass, key: &[u8], value: Option<&[u8]>) {
        let mut tuples = self.tuples.write();
        if self.admits(pass) {
            tuples.keep(key, value);
        }
    }

    /// Looks up a cached range of tuples.
    pub fn tuples(&self, pass: Pass, range: &Range<Key>) -> Option<Few> {
        let tuples = self.tuples.read();
        if self.admits(pass) { tuples.range(range) } else { None }
    }

    /// Like [`KnownRows::keep`], for a range of tuples.
    pub fn keep_tuples(&self, pass: Pass, range: &Range<Key>, rows: Few) {
        let mut tuples = self.tuples.write();
        if self.admits(pass) {
            tuples.keep_range(range, rows);
        }
    }

    /// Looks up the cached decision on whether a principal may view a directory.
    pub fn sees(&self, pass: Pass, sight: &Sight) -> Option<bool> {
        let sights = self.sights.read();
        if self.admits(pass) { sights.get(sight) } else { None }
    }

    /// Like [`KnownRows::keep`], for such a decision.
    pub fn keep_sight(&self, pass: Pass, sight: Sight, sees: bool) {
        let mut sights = self.sights.write();
        if self.admits(pass) {
            sights.keep(sight, sees);
        }
    }

    /// Invalidates the cache before a write of the `changed` keys. Returns true if any is of a cached kind,
    /// and the caller must then call [`KnownRows::open`] after the write. After a failed write the cache
    /// stays disabled, because the database's state is uncertain.
    pub fn shut<'k>(&self, changed: impl Iterator<Item = &'k Key>) -> bool {
        let is_at_hand = |key: &&Key| keys::is_known(key) || keys::is_often_missing(key);
        let mut changed = changed.filter(is_at_hand).peekable();
        if changed.peek().is_none() {
            return false;
        }
        let (mut rows, mut tuples, mut sights) =
            (self.rows.write(), self.tuples.write(), self.sights.write());
        self.end();
        for key in changed {
            sights.changed(key);
            match keys::is_often_missing(key) {
                true => tuples.changed(key),
                false => drop(rows.remove(key)),
            }
        }
        true
    }

    /// Empties and disables the cache before the database is replaced.
    pub fn shut_all(&self) {
        let (mut rows, mut tuples, mut sights) =
            (self.rows.write(), self.tuples.write(), self.sights.write());
        self.end();
        rows.clear();
        tuples.clear();
        sights.clear();
    }

    fn end(&self) {
        self.generation.fetch_or(1, Ordering::AcqRel);
    }

    /// Starts the next generation after a write. Snapshots taken from now on include that write.
    pub fn open(&self) {
        let _all = (self.rows.write(), self.tuples.write(), self.sights.write());
        let ended = self.generation.load(Ordering::Acquire) | 1;
        self.generation.store(ended.wrapping_add(1), Ordering::Release);
    }
}
