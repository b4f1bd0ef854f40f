//! The `Rows` views for queries and commands, which put row caches in front of the engine.

use std::cell::RefCell;
use std::ops::Range;

use hashbrown::HashMap;
use hay_namespace::permissions::Sight;
use hay_namespace::rows::{Order, Rows, RowsError, Visit, Walk};
use hay_namespace::schema::keys::{self, Family, Key};

use super::View;
use super::engine::{Moment, Tier};
use super::tuples::{Few, few, show};
use crate::limits::HOT_ROWS_MAX;

/// Maximum number of entry ranges whose last row is tracked. Every written row is compared with each of them.
const BACKS_MAX: usize = 16;

/// A query's view of one snapshot, with the shared row cache.
pub(super) struct SnapshotRows<'d> {
    view: &'d View<'d>,
    moment: Moment<'d>,
}

impl<'d> SnapshotRows<'d> {
    pub fn of(view: &'d View<'d>, tier: Tier) -> Self {
        Self { view, moment: view.db.moment(tier) }
    }

    /// Creates a view without a snapshot. The cache is used and filled as usual, because no cached kind of
    /// row changes while a pass is valid.
    pub fn passing(view: &'d View<'d>, tier: Tier) -> Self {
        Self { view, moment: view.db.passing(tier) }
    }
}

impl SnapshotRows<'_> {
    /// Reads a permission tuple or a row keyed by tenant name. Absence is cached too, because most tuple
    /// lookups find nothing.
    fn tuple(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let View { known, pass, .. } = self.view;
        if let Some(value) = known.tuple(*pass, key) {
            return Ok(value);
        }
        let value = self.moment.get(key)?;
        known.keep_tuple(*pass, key, value.as_deref());
        Ok(value)
    }

    /// Returns all tuples of one subject, if they are few enough to cache.
    fn tuples(&self, range: &Range<Key>) -> Result<Few, RowsError> {
        let View { known, pass, .. } = self.view;
        if let Some(rows) = known.tuples(*pass, range) {
            return Ok(rows);
        }
        let rows = few(&self.moment, range)?;
        known.keep_tuples(*pass, range, rows.clone());
        Ok(rows)
    }
}

impl Rows for SnapshotRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if keys::is_often_missing(key) {
            return self.tuple(key);
        }
        if !keys::is_known(key) {
            return self.moment.get(key);
        }
        let View { known, pass, .. } = self.view;
        if let Some(value) = known.get(*pass, key) {
            return Ok(Some(value));
        }
        let value = self.moment.get(key)?;
        if let Some(value) = &value {
            known.keep(*pass, key, value);
        }
        Ok(value)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        if order == Order::Forward
            && keys::names_a_subject(range)
            && let Some(rows) = self.tuples(range)?
        {
            return show(&rows, visit);
        }
        self.moment.walk(range, order, visit)
    }

    fn sees(&self, sight: &Sight) -> Option<bool> {
        self.view.known.sees(self.view.pass, sight)
    }

    fn note_sight(&self, sight: Sight, sees: bool) {
        self.view.known.keep_sight(self.view.pass, sight, sees);
    }
}

/// The single writer's view of the latest rows, with a cache of those that most commands read.
pub(super) struct WriterRows<'d> {
    latest: Moment<'d>,
    hot: &'d HotRows,
    /// Prefetched rows. They stay valid because nothing is written while this view exists.
    ahead: RefCell<HashMap<Key, Option<Vec<u8>>>>,
}

impl<'d> WriterRows<'d> {
    pub fn of(latest: Moment<'d>, hot: &'d HotRows) -> Self {
        Self { latest, hot, ahead: RefCell::default() }
    }

    fn stored(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        match self.ahead.borrow().get(key) {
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
        if let Some(known) = self.hot.get(key) {
            return Ok(Some(known));
        }
        let value = self.stored(key)?;
        if let Some(value) = &value {
            self.hot.keep(key, value);
        }
        Ok(value)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        match (order, keys::queue(&range.start)) {
            (Order::Forward, Some(queue)) => self.hot.fronts.walk(queue, &self.latest, range, visit),
            (Order::Reverse, _) if range.start.first() == Some(&(Family::Entry as u8)) => {
                self.hot.backs.walk(&self.latest, range, visit)
            }
            _ => self.latest.walk(range, order, visit),
        }
    }

    fn look_ahead(&self, mut keys: Vec<Key>) -> Result<(), RowsError> {
        keys.retain(|key| !self.hot.has(key));
        keys.sort_unstable();
        keys.dedup();
        if let Some(values) = self.latest.get_all(&keys)? {
            self.ahead.borrow_mut().extend(keys.into_iter().zip(values));
        }
        Ok(())
    }
}

/// The writer's private row cache. It always matches the database, because there is no other writer.
#[derive(Default)]
pub(super) struct HotRows {
    rows: RefCell<HashMap<Key, Vec<u8>>>,
    fronts: Fronts,
    backs: Backs,
}

impl HotRows {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.rows.borrow().get(key).cloned()
    }

    fn has(&self, key: &[u8]) -> bool {
        keys::is_hot(key) && self.rows.borrow().contains_key(key)
    }

    fn keep(&self, key: &[u8], value: &[u8]) {
        let mut rows = self.rows.borrow_mut();
        if rows.len() >= HOT_ROWS_MAX {
            // The few hot rows return immediately, so there is no need to track recency.
            rows.clear();
        }
        rows.insert(key.to_vec(), value.to_vec());
    }

    /// Updates the cache after a change was written.
    pub fn changed(&self, key: &[u8], value: Option<&[u8]>) {
        if value.is_some() {
            self.fronts.came(key);
            self.backs.came(key);
        }
        if keys::is_hot(key) {
            match value {
                Some(value) => self.keep(key, value),
                None => {
                    self.rows.borrow_mut().remove(key);
                }
            }
        }
    }

    /// Empties the cache, after the database was replaced or its state became uncertain.
    pub fn clear(&self) {
        self.rows.borrow_mut().clear();
        self.fronts.0.borrow_mut().clear();
        self.backs.0.borrow_mut().clear();
    }
}

/// For each queue, a key before which the queue has no rows.
///
/// Rows are removed from the front of a queue, and the engine scans their tombstones until it compacts them.
/// After a day of many uploads, a poll that finds nothing would scan millions. The single writer knows that
/// those rows are gone and starts after them.
#[derive(Default)]
struct Fronts(RefCell<HashMap<u8, Key>>);

impl Fronts {
    /// Visits the rows of `range`, which starts in `queue`, and records the first row's key.
    fn walk(
        &self,
        queue: u8,
        rows: &dyn Rows,
        range: &Range<Key>,
        visit: &mut Visit<'_>,
    ) -> Result<(), RowsError> {
        let front = self.0.borrow().get(&queue).cloned().unwrap_or_else(|| vec![queue]);
        let goes_on_behind = range.end.as_slice() > [queue.saturating_add(1)].as_slice();
        if range.start > front || goes_on_behind {
            // The range starts after the known front or extends past the queue, so the hint does not apply.
            return rows.walk(range, Order::Forward, visit);
        }
        if front >= range.end {
            return Ok(());
        }
        let (left, mut first) = (front..range.end.clone(), None);
        let walked = rows.walk(&left, Order::Forward, &mut |key, value| {
            first.get_or_insert_with(|| key.to_vec());
            visit(key, value)
        });
        if let Some(front) = first.or(walked.is_ok().then_some(left.end)) {
            self.0.borrow_mut().insert(queue, front);
        }
        walked
    }

    /// Moves the front back if a row was written before it.
    fn came(&self, key: &[u8]) {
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
struct Backs(RefCell<HashMap<Key, Key>>);

impl Backs {
    /// Visits the rows of `range` in reverse and records the last row's position.
    fn walk(&self, rows: &dyn Rows, range: &Range<Key>, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let known = self.0.borrow().get(&range.end).cloned();
        let is_known = known.is_some();
        let left = range.start.clone()..known.unwrap_or_else(|| range.end.clone());
        if left.start >= left.end {
            return Ok(());
        }
        let (mut back, mut stopped) = (None, false);
        let walked = rows.walk(&left, Order::Reverse, &mut |key, value| {
            back.get_or_insert_with(|| [key, &[0]].concat());
            let step = visit(key, value)?;
            stopped = step == Walk::Stop;
            Ok(step)
        });
        // A scan that finished the range in one call will not return, so it needs no hint.
        if (stopped || is_known)
            && let Some(back) = back.or(walked.is_ok().then_some(left.start))
        {
            let mut backs = self.0.borrow_mut();
            if !is_known && backs.len() >= BACKS_MAX {
                // The ranges in use return after one scan.
                backs.clear();
            }
            backs.insert(range.end.clone(), back);
        }
        walked
    }

    /// Moves a hint forward if a row was written in its empty part.
    fn came(&self, key: &[u8]) {
        for (end, back) in self.0.borrow_mut().iter_mut() {
            if back.as_slice() <= key && key < end.as_slice() {
                *back = [key, &[0]].concat();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::random::SeededRandom;
    use hay_namespace::rows::MemoryRows;

    use super::super::engine::{Blocks, Changes, Database, PathIndexMode};
    use super::*;

    /// Prefetches cached, uncached and absent rows, out of order and with duplicates.
    #[test]
    fn rows_are_as_they_are_whether_or_not_they_were_looked_up_ahead() {
        let key = |n: u8| match n % 3 {
            0 => vec![Family::Usage as u8, n],
            1 => [&[Family::Entry as u8; 17][..], &[n, b'/']].concat(),
            _ => [&[Family::Own as u8; 17][..], &[n]].concat(),
        };
        let value = |n: u8| n.is_multiple_of(2).then(|| vec![n; 40]);
        for mode in PathIndexMode::ALL {
            let dir = tempfile::tempdir().unwrap();
            let db = Database::open(mode, dir.path(), &Blocks::new(1 << 20)).unwrap();
            let half = |from: u8| (from..from + 100).map(|n| (key(n), value(n))).collect::<Changes>();
            db.write(&half(0)).unwrap();
            db.flush().unwrap();
            db.write(&half(100)).unwrap();
            let hot = HotRows::default();
            hot.changed(&key(0), value(0).as_deref());
            let rows = WriterRows::of(db.latest(), &hot);
            rows.look_ahead((50..150).rev().chain([0, 60]).map(key).collect()).unwrap();
            let ahead = rows.ahead.borrow().len();
            assert_eq!(ahead, if mode == PathIndexMode::RocksDb { 100 } else { 0 }, "{mode}");
            for n in 0..200 {
                assert_eq!(rows.get(&key(n)).unwrap(), value(n), "{mode}: {n}");
            }
        }
    }

    /// Returns the keys that a scan visits if it stops after `most + 1` rows.
    fn seen(most: usize, walk: &dyn Fn(&mut Visit<'_>) -> Result<(), RowsError>) -> Vec<Key> {
        let mut seen = Vec::new();
        walk(&mut |key, _| {
            seen.push(key.to_vec());
            Ok(if seen.len() > most { Walk::Stop } else { Walk::On })
        })
        .unwrap();
        seen
    }

    /// Inserts and removes random rows, and scans random ranges.
    #[test]
    fn a_queue_without_its_front_is_the_same_queue() {
        let random = SeededRandom::shared(3);
        let below = |max: u64| random.u64() % max;
        let (queue, other) = (Family::DrainQueue as u8, Family::DeleteQueue as u8);
        let (mut rows, hot) = (MemoryRows::new(), HotRows::default());
        let (mut shown, mut skipped) = (0, 0);
        for _ in 0..20_000 {
            let key = vec![if below(4) == 0 { other } else { queue }, below(200) as u8];
            match below(4) {
                0 => {
                    rows.insert(key.clone(), vec![1]);
                    hot.changed(&key, Some(&[1]));
                }
                1 => {
                    rows.remove(&key);
                    hot.changed(&key, None);
                }
                _ => {
                    let start = if below(3) == 0 { key.clone() } else { vec![key[0]] };
                    let end = match below(6) {
                        0 => vec![other + 1],
                        1 | 2 => vec![key[0] + 1],
                        _ => vec![key[0], below(200) as u8],
                    };
                    let (range, most) = (start..end, below(5) as usize);
                    let all = seen(most, &|visit| rows.walk(&range, Order::Forward, visit));
                    let kept = seen(most, &|visit| hot.fronts.walk(key[0], &rows, &range, visit));
                    assert_eq!(kept, all, "{range:?}");
                    shown += all.len();
                    skipped += usize::from(hot.fronts.0.borrow().get(&queue).is_some_and(|f| f.len() > 1));
                }
            }
        }
        assert!(shown > 1_000 && skipped > 1_000, "{shown} {skipped}");
    }

    /// The same for reverse scans, with nested ranges and more of them than are tracked.
    #[test]
    fn entries_without_their_backs_are_the_same_entries() {
        let random = SeededRandom::shared(4);
        let below = |max: u64| random.u64() % max;
        let key = |n: u64| vec![Family::Entry as u8, n as u8];
        let (mut rows, hot) = (MemoryRows::new(), HotRows::default());
        let (mut shown, mut skipped) = (0, 0);
        for _ in 0..20_000 {
            let at = key(below(200));
            match below(4) {
                0 => {
                    rows.insert(at.clone(), vec![1]);
                    hot.changed(&at, Some(&[1]));
                }
                1 => {
                    rows.remove(&at);
                    hot.changed(&at, None);
                }
                _ => {
                    let (range, most) = (at..key(10 * below(21)), below(5) as usize);
                    let known = hot.backs.0.borrow().get(&range.end).cloned();
                    skipped += usize::from(known.is_some_and(|back| back < range.end));
                    let all = seen(most, &|visit| rows.walk(&range, Order::Reverse, visit));
                    let kept = seen(most, &|visit| hot.backs.walk(&rows, &range, visit));
                    assert_eq!(kept, all, "{range:?}");
                    shown += all.len();
                }
            }
        }
        assert!(shown > 1_000 && skipped > 1_000, "{shown} {skipped}");
    }
}
