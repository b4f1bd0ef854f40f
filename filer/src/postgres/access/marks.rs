//! *Commit marks*: evidence, written by a transaction itself, that the database has that transaction.
//!
//! Each transaction in flight has a *slot* of its filer, and writes a new number into that slot's row. The row has one
//! writer at a time, so it causes no conflicts, and its order is that of the WAL. Transaction ids and WAL positions
//! would not do: a promoted standby uses them again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hay_cluster_client::CommitMark;
use parking_lot::Mutex;

use crate::postgres::sql::statements::Statement;
use crate::postgres::sql::value::Value;

/// Writes the mark, unless the row lacks the slot's last acknowledged number (`$5`). A later commit must not hide
/// a lost one.
const WRITE_MARK: &str = "INSERT INTO commit_marks AS stored (filer_id, slot, number, at_ms) \
     VALUES ($1::bigint, $2::bigint, CASE WHEN $5::bigint = 0 THEN $3::bigint ELSE 0 END, $4::bigint) \
     ON CONFLICT (filer_id, slot) DO UPDATE SET number = $3::bigint, at_ms = greatest(stored.at_ms, excluded.at_ms) \
     WHERE stored.number >= $5::bigint AND stored.number < $3::bigint";

/// What a filer knows to have been committed.
pub(crate) struct Marks {
    filer: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The highest generation that the database has shown.
    generation: u64,
    last_number: u64,
    busy_slots: BTreeSet<u32>,
    /// The last acknowledged commit in each slot.
    own: BTreeMap<u32, CommitMark>,
    /// The marks of all filers, as the masters last returned them.
    from_masters: Vec<CommitMark>,
}

/// What the database must have.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    pub generation: u64,
    pub marks: Vec<CommitMark>,
}

/// What the database has.
pub(crate) struct Found {
    pub generation: u64,
    /// Earlier marks may have been deleted.
    pub pruned_ms: u64,
    /// The stored number for each expected mark, or 0.
    pub numbers: Vec<u64>,
}

/// The evidence of a loss.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Missing {
    /// The highest generation that is known.
    pub generation: u64,
    /// When the earliest missing commit began, unless only the start of a generation is missing.
    pub first_ms: Option<u64>,
}

impl Expected {
    /// Compares with a state that was read after `self` was taken.
    pub fn missing_from(&self, found: &Found) -> Option<Missing> {
        let is_missing = |mark: &CommitMark, stored: u64| {
            mark.generation > found.generation
                || (mark.generation == found.generation
                    && mark.at_ms >= found.pruned_ms
                    && stored < mark.number)
        };
        let pairs = self.marks.iter().zip(&found.numbers);
        let first_ms = pairs.filter(|pair| is_missing(pair.0, *pair.1)).map(|pair| pair.0.at_ms).min();
        let generations = self.marks.iter().map(|mark| mark.generation);
        let generation = generations.fold(self.generation.max(found.generation), u64::max);
        (first_ms.is_some() || generation > found.generation).then_some(Missing { generation, first_ms })
    }
}

impl Marks {
    pub fn new(filer: u64) -> Arc<Self> {
        Arc::new(Self { filer, state: Mutex::default() })
    }

    /// Takes a slot for a transaction that has not begun yet.
    pub fn reserve(self: &Arc<Self>, at_ms: u64) -> PendingMark {
        let mut state = self.state.lock();
        let slot = (0..=u32::MAX).find(|slot| state.busy_slots.insert(*slot)).unwrap_or_default();
        state.last_number += 1;
        let (generation, number) = (state.generation, state.last_number);
        let previous = state.own.get(&slot).filter(|mark| mark.generation == generation);
        PendingMark {
            marks: self.clone(),
            mark: CommitMark { generation, filer: self.filer, slot, number, at_ms },
            previous_number: previous.map_or(0, |mark| mark.number),
        }
    }

    pub fn generation(&self) -> u64 {
        self.state.lock().generation
    }

    pub fn own(&self) -> Vec<CommitMark> {
        self.state.lock().own.values().copied().collect()
    }

    pub fn set_from_masters(&self, marks: Vec<CommitMark>) {
        self.state.lock().from_masters = marks;
    }

    pub fn expected(&self) -> Expected {
        let state = self.state.lock();
        let marks = state.own.values().chain(&state.from_masters).copied().collect();
        Expected { generation: state.generation, marks }
    }

    /// Adopts a later generation, and forgets the own marks that the database need not have.
    pub fn observe(&self, found: &Found) {
        let mut state = self.state.lock();
        state.generation = state.generation.max(found.generation);
        state.own.retain(|_, mark| mark.generation >= found.generation && mark.at_ms >= found.pruned_ms);
    }
}

/// The mark of a transaction in flight. Dropping it frees the slot.
pub(crate) struct PendingMark {
    marks: Arc<Marks>,
    mark: CommitMark,
    previous_number: u64,
}

impl PendingMark {
    pub fn statement(&self) -> Statement {
        let CommitMark { filer, slot, number, at_ms, .. } = self.mark;
        let values = [filer, slot.into(), number, at_ms, self.previous_number];
        Statement { sql: WRITE_MARK.to_owned(), values: values.map(Value::number).into() }
    }

    /// Call this once the database has confirmed the commit, and before any client learns of it. A commit with an
    /// unknown outcome is never expected, and does no harm if it is there.
    pub fn acknowledge(&self) {
        self.marks.state.lock().own.insert(self.mark.slot, self.mark);
    }
}

impl Drop for PendingMark {
    fn drop(&mut self) {
        self.marks.state.lock().busy_slots.remove(&self.mark.slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(generation: u64, numbers: &[u64]) -> Found {
        Found { generation, pruned_ms: 0, numbers: numbers.to_vec() }
    }

    #[test]
    fn every_concurrent_commit_is_expected_whatever_the_order_of_replies() {
        let marks = Marks::new(7);
        let (first, second) = (marks.reserve(10), marks.reserve(11));
        second.acknowledge();
        first.acknowledge();
        let expected = marks.expected();
        assert_eq!(expected.missing_from(&found(0, &[1, 2])), None);
        let missing = Missing { generation: 0, first_ms: Some(11) };
        assert_eq!(expected.missing_from(&found(0, &[1, 0])), Some(missing));
    }

    #[test]
    fn commit_with_an_unknown_outcome_may_be_there_or_not() {
        let marks = Marks::new(7);
        marks.reserve(10).acknowledge();
        drop(marks.reserve(11));
        for stored in [1, 2] {
            assert_eq!(marks.expected().missing_from(&found(0, &[stored])), None);
        }
        assert_eq!(marks.reserve(12).previous_number, 1);
    }

    #[test]
    fn later_generation_and_pruning_void_marks_but_an_earlier_generation_is_a_loss() {
        let marks = Marks::new(7);
        marks.observe(&found(5, &[]));
        let missing = Missing { generation: 5, first_ms: None };
        assert_eq!(marks.expected().missing_from(&found(4, &[])), Some(missing));
        marks.reserve(10).acknowledge();
        assert!(marks.expected().missing_from(&found(4, &[1])).is_some());
        assert_eq!(marks.expected().missing_from(&found(6, &[0])), None);
        assert_eq!(marks.expected().missing_from(&Found { pruned_ms: 11, ..found(5, &[0]) }), None);
        marks.observe(&found(6, &[0]));
        assert_eq!(marks.reserve(11).previous_number, 0);
    }
}
