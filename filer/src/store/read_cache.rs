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

use hay_namespace::rows::DecisionKey;
use hay_namespace::schema::keys::{self, Key};
use parking_lot::RwLock;

use super::access_cache::AccessCache;
use super::tuple_cache::{CachedRange, TupleCache};
use crate::limits::HOT_ROWS_MAX;

/// The row and decision caches that all readers share.
#[derive(Default)]
pub(super) struct ReadCache {
    /// Odd while a write is in progress. It changes only under all three locks, so holding any one keeps it
    /// stable.
    generation: AtomicU64,
    rows: RwLock<HashMap<Key, Vec<u8>>>,
    /// Lock order: after `rows`.
    tuples: RwLock<TupleCache>,
    /// Lock order: last.
    decisions: RwLock<AccessCache>,
}

/// The generation in which a reader started. A token from an odd generation never matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CacheToken(u64);

impl ReadCache {
    /// Returns the current generation. Call this before taking the snapshot.
    pub fn cache_token(&self) -> CacheToken {
        CacheToken(self.generation.load(Ordering::Acquire))
    }

    fn is_current(&self, cache_token: CacheToken) -> bool {
        cache_token.0.is_multiple_of(2) && self.generation.load(Ordering::Acquire) == cache_token.0
    }

    /// Returns the cached row if `cache_token` is still current. The value equals that in any snapshot taken
    /// with `cache_token`.
    pub fn get(&self, cache_token: CacheToken, key: &[u8]) -> Option<Vec<u8>> {
        let rows = self.rows.read();
        if self.is_current(cache_token) { rows.get(key).cloned() } else { None }
    }

    /// Caches a row read from a snapshot taken with `cache_token`, unless a write has begun since.
    pub fn insert(&self, cache_token: CacheToken, key: &[u8], value: &[u8]) {
        let mut rows = self.rows.write();
        if self.is_current(cache_token) {
            if rows.len() >= HOT_ROWS_MAX {
                // The few hot rows are soon cached again, so there is no need to track recency.
                rows.clear();
            }
            rows.insert(key.to_vec(), value.to_vec());
        }
    }

    /// Looks up a tuple or a tenant name. `Some(None)` means that it is cached as absent.
    pub fn tuple(&self, cache_token: CacheToken, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let tuples = self.tuples.read();
        if self.is_current(cache_token) { tuples.get(key) } else { None }
    }

    /// Like [`ReadCache::insert`], for a tuple or its absence.
    pub fn insert_tuple(&self, cache_token: CacheToken, key: &[u8], value: Option<&[u8]>) {
        let mut tuples = self.tuples.write();
        if self.is_current(cache_token) {
            tuples.insert(key, value);
        }
    }

    /// Looks up a cached range of tuples.
    pub fn tuples(&self, cache_token: CacheToken, range: &Range<Key>) -> Option<CachedRange> {
        let tuples = self.tuples.read();
        if self.is_current(cache_token) { tuples.range(range) } else { None }
    }

    /// Like [`ReadCache::insert`], for a range of tuples.
    pub fn insert_tuples(&self, cache_token: CacheToken, range: &Range<Key>, rows: CachedRange) {
        let mut tuples = self.tuples.write();
        if self.is_current(cache_token) {
            tuples.insert_range(range, rows);
        }
    }

    /// Looks up the cached decision on whether a principal may view a directory.
    pub fn decision(&self, cache_token: CacheToken, decision_key: &DecisionKey) -> Option<bool> {
        let decisions = self.decisions.read();
        if self.is_current(cache_token) { decisions.get(decision_key) } else { None }
    }

    /// Like [`ReadCache::insert`], for an access decision.
    pub fn insert_decision(&self, cache_token: CacheToken, decision_key: DecisionKey, has_access: bool) {
        let mut decisions = self.decisions.write();
        if self.is_current(cache_token) {
            decisions.insert(decision_key, has_access);
        }
    }

    /// Invalidates the cache before a write of the `changed` keys. Returns true if any is of a cached kind,
    /// and the caller must then call [`ReadCache::enable`] after the write. After a failed write the cache
    /// stays disabled, because the database's state is uncertain.
    pub fn invalidate<'k>(&self, changed: impl Iterator<Item = &'k Key>) -> bool {
        let is_cacheable = |key: &&Key| keys::is_cached_for_readers(key) || keys::caches_absence(key);
        let mut changed = changed.filter(is_cacheable).peekable();
        if changed.peek().is_none() {
            return false;
        }
        let (mut rows, mut tuples, mut decisions) =
            (self.rows.write(), self.tuples.write(), self.decisions.write());
        self.end_generation();
        for key in changed {
            decisions.changed(key);
            match keys::caches_absence(key) {
                true => tuples.changed(key),
                false => drop(rows.remove(key)),
            }
        }
        true
    }

    /// Empties and disables the cache before the database is replaced.
    pub fn invalidate_all(&self) {
        let (mut rows, mut tuples, mut decisions) =
            (self.rows.write(), self.tuples.write(), self.decisions.write());
        self.end_generation();
        rows.clear();
        tuples.clear();
        decisions.clear();
    }

    fn end_generation(&self) {
        self.generation.fetch_or(1, Ordering::AcqRel);
    }

    /// Starts the next generation after a write. Snapshots taken from now on include that write.
    pub fn enable(&self) {
        let _all = (self.rows.write(), self.tuples.write(), self.decisions.write());
        let ended = self.generation.load(Ordering::Acquire) | 1;
        self.generation.store(ended.wrapping_add(1), Ordering::Release);
    }
}
