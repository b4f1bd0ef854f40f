//! The `Rows` views for queries and commands, which put row caches in front of the engine.

use std::cell::{Cell, OnceCell, RefCell};
use std::ops::Range;

use hashbrown::HashMap;
use hay_namespace::rows::{DecisionKey, Order, Rows, RowsError, Visit, Walk};
use hay_namespace::schema::keys::{self, Family, Key};

use super::engine::{Database, EngineView, ReadMode, rows_corruption};
use super::inline_reads::InlineReads;
use super::key_filter::KeyFilter;
use super::shared::View;
use super::tuple_cache::{CachedRange, read_small_range, visit_cached};
use crate::limits::{HOT_ROWS_MAX, INLINE_MISSES_MAX};

/// Maximum number of entry ranges whose last row is tracked. Every written row is compared with each of them.
const RANGE_ENDS_MAX: usize = 16;

/// A query's view of one snapshot, with the shared row cache.
pub(super) struct SnapshotRows<'d> {
    view: &'d View<'d>,
    engine_view: EngineView<'d>,
    /// The first corruption that a read met. A query may return it for one item only, or not at all.
    damage: OnceCell<String>,
    inline_reads: Option<&'d InlineReads>,
    /// Lookups that have missed the block cache in [`ReadMode::Memory`].
    misses: Cell<u32>,
    fills_entry_cache: bool,
}

impl<'d> SnapshotRows<'d> {
    pub fn new(view: &'d View<'d>, read_mode: ReadMode) -> Self {
        Self::over(view, view.db.snapshot_view(read_mode))
    }

    /// Creates a view without a snapshot. The cache is used and filled as usual, because no cached kind of
    /// row changes while a cache token is valid.
    pub fn without_snapshot(view: &'d View<'d>, read_mode: ReadMode) -> Self {
        Self::over(view, view.db.live_view(read_mode))
    }

    fn over(view: &'d View<'d>, engine_view: EngineView<'d>) -> Self {
        Self {
            view,
            engine_view,
            damage: OnceCell::new(),
            inline_reads: None,
            misses: Cell::new(0),
            fills_entry_cache: true,
        }
    }

    /// Sets whether the entries that this view reads from the engine are cached.
    pub fn filling_entry_cache(self, fills_entry_cache: bool) -> Self {
        Self { fills_entry_cache, ..self }
    }

    /// Reports the misses of the block cache to `inline_reads`. In [`ReadMode::Memory`], a lookup then reads
    /// the missing block if `inline_reads` allows it.
    pub fn with_inline_reads(self, inline_reads: Option<&'d InlineReads>) -> Self {
        Self { inline_reads, ..self }
    }
}

impl SnapshotRows<'_> {
    pub fn has_damage(&self) -> bool {
        self.damage.get().is_some()
    }

    /// Returns the cause if a read met corruption.
    pub fn into_damage(self) -> Option<String> {
        self.damage.into_inner()
    }

    fn record_damage(&self, error: &RowsError) {
        if let Some(cause) = rows_corruption(error) {
            self.damage.get_or_init(|| cause);
        }
    }

    fn stored(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.look_up(key).inspect_err(|error| self.record_damage(error))
    }

    fn look_up(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let (Some(inline_reads), EngineView::RocksDb(rocks)) = (self.inline_reads, &self.engine_view) else {
            return self.engine_view.get(key);
        };
        let from_disk = || rocks.get_in(ReadMode::Disk, key);
        match rocks.read_mode() {
            // Try the block cache first, so that hits do not count as fast misses.
            ReadMode::Disk => match rocks.get_in(ReadMode::Memory, key) {
                Err(RowsError::NotCached) => inline_reads.measure(from_disk),
                cached => cached,
            },
            ReadMode::Memory => match self.engine_view.get(key) {
                Err(RowsError::NotCached) if self.misses.get() < INLINE_MISSES_MAX => {
                    self.misses.set(self.misses.get() + 1);
                    inline_reads.try_read(from_disk).unwrap_or(Err(RowsError::NotCached))
                }
                cached => cached,
            },
        }
    }

    /// Reads a row that the `ReadCache` does not hold. The entry cache ignores all but the entries of files.
    fn entry_or_stored(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let View { entries, write_count, .. } = self.view;
        if let Some(value) = entries.get(*write_count, key) {
            return Ok(Some(value));
        }
        let value = self.stored(key)?;
        if let Some(value) = value.as_ref().filter(|_| self.fills_entry_cache) {
            entries.insert(*write_count, key, value);
        }
        Ok(value)
    }

    /// Reads a permission tuple or a row keyed by tenant name. Absence is cached too, because most tuple
    /// lookups find nothing.
    fn tuple(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let View { cache, cache_token, .. } = self.view;
        if let Some(value) = cache.tuple(*cache_token, key) {
            return Ok(value);
        }
        let value = self.stored(key)?;
        cache.insert_tuple(*cache_token, key, value.as_deref());
        Ok(value)
    }

    /// Returns all tuples of one subject, if they are few enough to cache.
    fn tuples(&self, range: &Range<Key>) -> Result<CachedRange, RowsError> {
        let View { cache, cache_token, .. } = self.view;
        if let Some(rows) = cache.tuples(*cache_token, range) {
            return Ok(rows);
        }
        let rows =
            read_small_range(&self.engine_view, range).inspect_err(|error| self.record_damage(error))?;
        cache.insert_tuples(*cache_token, range, rows.clone());
        Ok(rows)
    }
}

impl Rows for SnapshotRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if keys::caches_absence(key) {
            return self.tuple(key);
        }
        if !keys::is_cached_for_readers(key) {
            return self.entry_or_stored(key);
        }
        let View { cache, cache_token, .. } = self.view;
        if let Some(value) = cache.get(*cache_token, key) {
            return Ok(Some(value));
        }
        let value = self.stored(key)?;
        if let Some(value) = &value {
            cache.insert(*cache_token, key, value);
        }
        Ok(value)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        if order == Order::Forward
            && keys::is_subject_range(range)
            && let Some(rows) = self.tuples(range)?
        {
            return visit_cached(&rows, visit);
        }
        self.engine_view.walk(range, order, visit).inspect_err(|error| self.record_damage(error))
    }

    fn cached_decision(&self, decision_key: &DecisionKey) -> Option<bool> {
        self.view.cache.decision(self.view.cache_token, decision_key)
    }

    fn cache_decision(&self, decision_key: DecisionKey, has_access: bool) {
        self.view.cache.insert_decision(self.view.cache_token, decision_key, has_access);
    }
}

/// The single writer's view of the latest rows, with a cache of those that most commands read.
pub(super) struct WriterRows<'d> {
    latest: EngineView<'d>,
    hot: &'d HotRows,
    /// Prefetched rows. They stay valid because nothing is written while this view exists.
    prefetched: RefCell<HashMap<Key, Option<Vec<u8>>>>,
}

impl<'d> WriterRows<'d> {
    pub fn new(latest: EngineView<'d>, hot: &'d HotRows) -> Self {
        Self { latest, hot, prefetched: RefCell::default() }
    }

    fn stored(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if self.hot.is_absent(key) {
            return Ok(None);
        }
        match self.prefetched.borrow().get(key) {
            Some(value) => Ok(value.clone()),
            None => self.latest.get(key),
        }
    }
}

impl Rows for WriterRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if !keys::is_hot(key) {
            return self.stored(key);
        }
        if let Some(cached) = self.hot.get(key) {
            return Ok(Some(cached));
        }
        let value = self.stored(key)?;
        if let Some(value) = &value {
            self.hot.insert(key, value);
        }
        Ok(value)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        match (order, keys::queue(&range.start)) {
            (Order::Forward, Some(queue)) => self.hot.queue_fronts.walk(queue, &self.latest, range, visit),
            (Order::Reverse, _) if range.start.first() == Some(&(Family::Entry as u8)) => {
                self.hot.range_ends.walk(&self.latest, range, visit)
            }
            _ => self.latest.walk(range, order, visit),
        }
    }

    fn prefetch(&self, mut keys: Vec<Key>) -> Result<(), RowsError> {
        keys.retain(|key| !self.hot.is_absent(key) && !self.hot.has(key));
        if keys.is_empty() {
            return Ok(());
        }
        keys.sort_unstable();
        keys.dedup();
        if let Some(values) = self.latest.get_all(&keys)? {
            self.prefetched.borrow_mut().extend(keys.into_iter().zip(values));
        }
        Ok(())
    }
}

/// The writer's private row cache. It always matches the database, because there is no other writer.
#[derive(Default)]
pub(super) struct HotRows {
    rows: RefCell<HashMap<Key, Vec<u8>>>,
    queue_fronts: QueueFronts,
    range_ends: RangeEnds,
    key_filter: RefCell<KeyFilter>,
}

impl HotRows {
    pub fn with_key_filter(bytes_max: usize) -> Self {
        Self { key_filter: RefCell::new(KeyFilter::new(bytes_max)), ..Self::default() }
    }

    /// Does one step of the key filter's work. Every written row must have been passed to
    /// [`HotRows::changed`].
    pub fn maintain_key_filter(&self, db: &Database) {
        let estimate = || match db.latest() {
            EngineView::RocksDb(rows) => rows.estimated_rows(),
            _ => 0,
        };
        self.key_filter.borrow_mut().maintain(estimate, |range, visit| match db.latest() {
            EngineView::RocksDb(rows) => rows.walk_uncached(range, visit),
            rows => rows.walk(range, Order::Forward, visit),
        });
    }

    fn is_absent(&self, key: &[u8]) -> bool {
        self.key_filter.borrow().is_absent(key)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.rows.borrow().get(key).cloned()
    }

    fn has(&self, key: &[u8]) -> bool {
        keys::is_hot(key) && self.rows.borrow().contains_key(key)
    }

    fn insert(&self, key: &[u8], value: &[u8]) {
        let mut rows = self.rows.borrow_mut();
        if rows.len() >= HOT_ROWS_MAX {
            // The few hot rows are soon cached again, so there is no need to track recency.
            rows.clear();
        }
        rows.insert(key.to_vec(), value.to_vec());
    }

    /// Updates the cache after a change was written.
    pub fn changed(&self, key: &[u8], value: Option<&[u8]>) {
        if value.is_some() {
            self.queue_fronts.on_write(key);
            self.range_ends.on_write(key);
            self.key_filter.borrow_mut().add(key);
        }
        if keys::is_hot(key) {
            match value {
                Some(value) => self.insert(key, value),
                None => {
                    self.rows.borrow_mut().remove(key);
                }
            }
        }
    }

    /// Empties the cache, after the database was replaced or its state became uncertain.
    pub fn clear(&self) {
        self.rows.borrow_mut().clear();
        self.queue_fronts.0.borrow_mut().clear();
        self.range_ends.0.borrow_mut().clear();
        self.key_filter.borrow_mut().clear();
    }
}

/// For each queue, a key before which the queue has no rows.
///
/// Rows are removed from the front of a queue, and the engine scans their tombstones until it compacts them.
/// After a day of many uploads, a poll that finds nothing would scan millions. The single writer knows that
/// those rows are gone and starts after them.
#[derive(Default)]
struct QueueFronts(RefCell<HashMap<u8, Key>>);

impl QueueFronts {
    /// Visits the rows of `range`, which starts in `queue`, and records the first row's key.
    fn walk(
        &self,
        queue: u8,
        rows: &dyn Rows,
        range: &Range<Key>,
        visit: &mut Visit<'_>,
    ) -> Result<(), RowsError> {
        let front = self.0.borrow().get(&queue).cloned().unwrap_or_else(|| vec![queue]);
        let extends_past_queue = range.end.as_slice() > [queue.saturating_add(1)].as_slice();
        if range.start > front || extends_past_queue {
            // The range starts after the known front or extends past the queue, so the hint does not apply.
            return rows.walk(range, Order::Forward, visit);
        }
        if front >= range.end {
            return Ok(());
        }
        let (remaining, mut first) = (front..range.end.clone(), None);
        let walked = rows.walk(&remaining, Order::Forward, &mut |key, value| {
            first.get_or_insert_with(|| key.to_vec());
            visit(key, value)
        });
        if let Some(front) = first.or(walked.is_ok().then_some(remaining.end)) {
            self.0.borrow_mut().insert(queue, front);
        }
        walked
    }

    /// Moves the front back if a row was written before it.
    fn on_write(&self, key: &[u8]) {
        if let Some(queue) = keys::queue(key)
            && let Some(front) = self.0.borrow_mut().get_mut(&queue)
            && key < front.as_slice()
        {
            *front = key.to_vec();
        }
    }
}

/// For each range of entries, identified by its end, a key from which the rest of the range has no rows.
///
/// A batched removal deletes entries from last to first. Without this hint, each batch would scan the
/// tombstones of all earlier batches, as at the front of a queue.
#[derive(Default)]
struct RangeEnds(RefCell<HashMap<Key, Key>>);

impl RangeEnds {
    /// Visits the rows of `range` in reverse and records the last row's position.
    fn walk(&self, rows: &dyn Rows, range: &Range<Key>, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let cached = self.0.borrow().get(&range.end).cloned();
        let has_hint = cached.is_some();
        let remaining = range.start.clone()..cached.unwrap_or_else(|| range.end.clone());
        if remaining.start >= remaining.end {
            return Ok(());
        }
        let (mut end_hint, mut stopped) = (None, false);
        let walked = rows.walk(&remaining, Order::Reverse, &mut |key, value| {
            end_hint.get_or_insert_with(|| [key, &[0]].concat());
            let step = visit(key, value)?;
            stopped = step == Walk::Stop;
            Ok(step)
        });
        // A scan that finished the range in one call will not be repeated, so it needs no hint.
        if (stopped || has_hint)
            && let Some(end_hint) = end_hint.or(walked.is_ok().then_some(remaining.start))
        {
            let mut range_ends = self.0.borrow_mut();
            if !has_hint && range_ends.len() >= RANGE_ENDS_MAX {
                // Each range that is still in use gets its hint back with its next scan.
                range_ends.clear();
            }
            range_ends.insert(range.end.clone(), end_hint);
        }
        walked
    }

    /// Moves a hint forward if a row was written in its empty part.
    fn on_write(&self, key: &[u8]) {
        for (end, end_hint) in self.0.borrow_mut().iter_mut() {
            if end_hint.as_slice() <= key && key < end.as_slice() {
                *end_hint = [key, &[0]].concat();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::random::SeededRandom;
    use hay_namespace::rows::MemoryRows;

    use super::super::engine::{BlockCache, Changes, PathIndexMode};
    use super::*;

    /// Prefetches cached, uncached and absent rows, out of order and with duplicates.
    #[test]
    fn prefetching_does_not_change_results() {
        let key = |n: u8| match n % 3 {
            0 => vec![Family::Usage as u8, n],
            1 => [&[Family::Entry as u8; 17][..], &[n, b'/']].concat(),
            _ => [&[Family::ContentRef as u8; 17][..], &[n]].concat(),
        };
        let value = |n: u8| n.is_multiple_of(2).then(|| vec![n; 40]);
        for mode in PathIndexMode::ALL {
            let dir = tempfile::tempdir().unwrap();
            let db = Database::open(mode, dir.path(), &BlockCache::new(1 << 20)).unwrap();
            let half = |from: u8| (from..from + 100).map(|n| (key(n), value(n))).collect::<Changes>();
            db.write(&half(0)).unwrap();
            db.flush().unwrap();
            db.write(&half(100)).unwrap();
            let hot = HotRows::default();
            hot.changed(&key(0), value(0).as_deref());
            let rows = WriterRows::new(db.latest(), &hot);
            rows.prefetch((50..150).rev().chain([0, 60]).map(key).collect()).unwrap();
            let prefetched = rows.prefetched.borrow().len();
            assert_eq!(prefetched, if mode == PathIndexMode::RocksDb { 100 } else { 0 }, "{mode}");
            for n in 0..200 {
                assert_eq!(rows.get(&key(n)).unwrap(), value(n), "{mode}: {n}");
            }
        }
    }

    /// Returns the keys that a scan visits if it stops after `limit + 1` rows.
    fn visited_keys(limit: usize, walk: &dyn Fn(&mut Visit<'_>) -> Result<(), RowsError>) -> Vec<Key> {
        let mut visited_keys = Vec::new();
        walk(&mut |key, _| {
            visited_keys.push(key.to_vec());
            Ok(if visited_keys.len() > limit { Walk::Stop } else { Walk::Continue })
        })
        .unwrap();
        visited_keys
    }

    /// Inserts and removes random rows, and scans random ranges.
    #[test]
    fn queue_front_hint_does_not_change_scans() {
        let random = SeededRandom::shared(3);
        let random_below = |max: u64| random.u64() % max;
        let (queue, other) = (Family::DrainQueue as u8, Family::DeleteQueue as u8);
        let (mut rows, hot) = (MemoryRows::new(), HotRows::default());
        let (mut visited, mut hint_uses) = (0, 0);
        for _ in 0..20_000 {
            let key = vec![if random_below(4) == 0 { other } else { queue }, random_below(200) as u8];
            match random_below(4) {
                0 => {
                    rows.insert(key.clone(), vec![1]);
                    hot.changed(&key, Some(&[1]));
                }
                1 => {
                    rows.remove(&key);
                    hot.changed(&key, None);
                }
                _ => {
                    let start = if random_below(3) == 0 { key.clone() } else { vec![key[0]] };
                    let end = match random_below(6) {
                        0 => vec![other + 1],
                        1 | 2 => vec![key[0] + 1],
                        _ => vec![key[0], random_below(200) as u8],
                    };
                    let (range, limit) = (start..end, random_below(5) as usize);
                    let all = visited_keys(limit, &|visit| rows.walk(&range, Order::Forward, visit));
                    let hinted =
                        visited_keys(limit, &|visit| hot.queue_fronts.walk(key[0], &rows, &range, visit));
                    assert_eq!(hinted, all, "{range:?}");
                    visited += all.len();
                    hint_uses +=
                        usize::from(hot.queue_fronts.0.borrow().get(&queue).is_some_and(|f| f.len() > 1));
                }
            }
        }
        assert!(visited > 1_000 && hint_uses > 1_000, "{visited} rows visited, hint used {hint_uses} times");
    }

    /// Inserts and removes random rows, and scans in reverse, with nested ranges and more of them than are
    /// tracked.
    #[test]
    fn range_end_hint_does_not_change_scans() {
        let random = SeededRandom::shared(4);
        let random_below = |max: u64| random.u64() % max;
        let key = |n: u64| vec![Family::Entry as u8, n as u8];
        let (mut rows, hot) = (MemoryRows::new(), HotRows::default());
        let (mut visited, mut hint_uses) = (0, 0);
        for _ in 0..20_000 {
            let at = key(random_below(200));
            match random_below(4) {
                0 => {
                    rows.insert(at.clone(), vec![1]);
                    hot.changed(&at, Some(&[1]));
                }
                1 => {
                    rows.remove(&at);
                    hot.changed(&at, None);
                }
                _ => {
                    let (range, limit) = (at..key(10 * random_below(21)), random_below(5) as usize);
                    let cached = hot.range_ends.0.borrow().get(&range.end).cloned();
                    hint_uses += usize::from(cached.is_some_and(|end_hint| end_hint < range.end));
                    let all = visited_keys(limit, &|visit| rows.walk(&range, Order::Reverse, visit));
                    let hinted = visited_keys(limit, &|visit| hot.range_ends.walk(&rows, &range, visit));
                    assert_eq!(hinted, all, "{range:?}");
                    visited += all.len();
                }
            }
        }
        assert!(visited > 1_000 && hint_uses > 1_000, "{visited} rows visited, hint used {hint_uses} times");
    }
}
