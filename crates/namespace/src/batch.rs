//! What commands change, over rows that stay as they are.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use super::moves::Lens;
use super::rows::{Order, Position, Rows, RowsError, Visit, Walk, is_before};
use crate::schema::keys::Key;
use crate::schema::often::Often;
use crate::schema::values::{Row, STATE_VERSION};

/// So many rows are kept decoded. They are looked through one after the other, and commands of one gateway for one tenant need eight.
const OFTEN_MAX: usize = 16;

/// Changes over rows that stay as they are, until [`Batch::into_changes`] hands them out to be written at once.
/// What a command wrote can be taken back before the next one.
pub struct Batch<'b> {
    base: &'b dyn Rows,
    /// An empty value is no row: it stands for one that was changed in `often`.
    changes: BTreeMap<Key, Option<Vec<u8>>>,
    often: RefCell<Vec<(Key, Kept)>>,
    touched: Touched,
    undo: Vec<Undo>,
    /// Keys are read and written through this.
    lens: Option<Lens>,
    /// See [`Batch::take_misplaced`].
    misplaced: Option<Key>,
    known: u8,
    clock_ms: u64,
}

/// What was before a change.
enum Undo {
    Change(Key, Option<Option<Vec<u8>>>),
    Often(usize, Kept),
}

/// A row that is kept decoded.
#[derive(Debug, Clone, Default)]
enum Kept {
    /// How it is stands elsewhere.
    #[default]
    Nothing,
    /// It was read, and not changed.
    Read(Often),
    /// It is what commands have made of it.
    Changed(Often),
}

impl Kept {
    fn row(&self) -> Option<&Often> {
        match self {
            Self::Nothing => None,
            Self::Read(row) | Self::Changed(row) => Some(row),
        }
    }
}

/// Tells of most keys that nothing was changed under them: commands mostly ask for what none of their batch has touched.
struct Touched([u64; 64]);

impl Touched {
    /// Where the bit of a key is. Keys that differ mostly do so at their ends.
    fn bit(key: &[u8]) -> (usize, u64) {
        let end = key.last_chunk::<8>().map_or(0, |end| u64::from_le_bytes(*end));
        let family = key.first().copied().unwrap_or_default();
        let mixed = (end ^ u64::from(family)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        ((mixed >> 58) as usize, 1 << ((mixed >> 52) & 63))
    }

    fn add(&mut self, key: &[u8]) {
        let (word, bit) = Self::bit(key);
        if let Some(word) = self.0.get_mut(word) {
            *word |= bit;
        }
    }

    /// Whether something may have been changed there.
    fn may_hold(&self, key: &[u8]) -> bool {
        let (word, bit) = Self::bit(key);
        self.0.get(word).is_none_or(|word| word & bit != 0)
    }
}

impl<'b> Batch<'b> {
    /// No changes over `base`.
    pub fn over(base: &'b dyn Rows) -> Self {
        Self {
            base,
            changes: BTreeMap::new(),
            often: RefCell::default(),
            touched: Touched([0; 64]),
            undo: Vec::new(),
            lens: None,
            misplaced: None,
            known: STATE_VERSION,
            clock_ms: 0,
        }
    }

    /// When the command that is applied now was proposed.
    pub fn set_clock(&mut self, clock_ms: u64) {
        self.clock_ms = clock_ms;
    }

    /// For a program that knows versions up to `known` of what commands do; else it is this one.
    pub fn knowing(self, known: u8) -> Self {
        Self { known, ..self }
    }

    /// The newest version of what commands do that is known.
    pub fn known(&self) -> u8 {
        self.known
    }

    /// From now on finds and leaves rows where the lens says.
    pub fn look_through(&mut self, lens: Option<Lens>) {
        self.lens = lens;
    }

    /// The key of a row that was written where the lens shows none: it was left out.
    pub fn take_misplaced(&mut self) -> Option<Key> {
        self.misplaced.take()
    }

    /// Sets a row.
    pub fn put<R: Row>(&mut self, key: Key, row: &R) {
        let Some(often) = row.to_often() else { return self.change(key, Some(row.encode())) };
        match self.place_of(&key) {
            // No lens has such rows elsewhere.
            Some(place) => {
                if !self.keep_as(place, Kept::Changed(often)) {
                    self.set(key, Some(Vec::new()));
                }
            }
            None => self.change(key, Some(often.encode())),
        }
    }

    /// Whether a row is set under a key, where that stands.
    pub fn sets(&self, key: &[u8]) -> bool {
        matches!(self.changes.get(key), Some(Some(_)))
    }

    /// Removes a row.
    pub fn remove(&mut self, key: Key) {
        self.change(key, None);
    }

    /// Gives a row another key.
    pub fn carry(&mut self, from: Key, to: Key, value: Vec<u8>) {
        self.change(from, None);
        self.change(to, Some(value));
    }

    fn change(&mut self, key: Key, value: Option<Vec<u8>>) {
        let key = match self.lens.as_ref().map(|lens| lens.stands_at(&key)) {
            None => key,
            Some(Some(key)) => key,
            Some(None) => {
                if value.is_some() {
                    self.misplaced = Some(key);
                }
                return;
            }
        };
        if let Some(place) = self.often.get_mut().iter().position(|(known, _)| *known == key) {
            self.keep_as(place, Kept::Nothing);
        }
        self.set(key, value);
    }

    fn set(&mut self, key: Key, value: Option<Vec<u8>>) {
        self.touched.add(&key);
        let before = self.changes.insert(key.clone(), value);
        self.undo.push(Undo::Change(key, before));
    }

    /// Where a row is kept decoded. `None`: there are enough.
    fn place_of(&mut self, key: &Key) -> Option<usize> {
        let often = self.often.get_mut();
        let known = often.iter().position(|(known, _)| known == key);
        known.or_else(|| {
            let place = often.len();
            (place < OFTEN_MAX).then(|| often.push((key.clone(), Kept::Nothing)))?;
            Some(place)
        })
    }

    /// Says whether the row had been changed before.
    fn keep_as(&mut self, place: usize, row: Kept) -> bool {
        let Some((_, there)) = self.often.get_mut().get_mut(place) else { return false };
        let before = std::mem::replace(there, row);
        let was_changed = matches!(before, Kept::Changed(_));
        self.undo.push(Undo::Often(place, before));
        was_changed
    }

    /// Keeps what was changed since the last call of this or of [`Batch::take_back`].
    pub fn keep(&mut self) {
        self.undo.clear();
    }

    /// Takes back what was changed since the last call of this or of [`Batch::keep`].
    pub fn take_back(&mut self) {
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Change(key, Some(before)) => drop(self.changes.insert(key, before)),
                Undo::Change(key, None) => drop(self.changes.remove(&key)),
                Undo::Often(place, before) => {
                    if let Some((_, row)) = self.often.get_mut().get_mut(place) {
                        *row = before;
                    }
                }
            }
        }
    }

    /// All changes: rows to set, and keys (with `None`) to remove.
    pub fn into_changes(mut self) -> BTreeMap<Key, Option<Vec<u8>>> {
        for (key, row) in self.often.into_inner() {
            if let Kept::Changed(row) = row {
                self.changes.insert(key, Some(row.encode()));
            }
        }
        self.changes
    }

    /// The row that a value of `changes` is, or stands for.
    fn value(&self, key: &[u8], change: &[u8]) -> Vec<u8> {
        let often = if change.is_empty() { self.often(key) } else { None };
        often.map_or_else(|| change.to_vec(), |row| row.encode())
    }
}

impl Rows for Batch<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        match self.lens.as_ref().map(|lens| lens.stands_at(key)) {
            None => Standing(self).get(key),
            Some(Some(key)) => Standing(self).get(&key),
            Some(None) => Ok(None),
        }
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        match &self.lens {
            None => Standing(self).walk(range, order, visit),
            Some(lens) => lens.walk(&Standing(self), range, order, visit),
        }
    }

    fn look_ahead(&self, mut keys: Vec<Key>) -> Result<(), RowsError> {
        if let Some(lens) = &self.lens {
            keys = keys.iter().filter_map(|key| lens.stands_at(key)).collect();
        }
        keys.retain(|key| !self.changes.contains_key(key));
        self.base.look_ahead(keys)
    }

    fn often(&self, key: &[u8]) -> Option<Often> {
        let often = self.often.borrow();
        often.iter().find(|(known, _)| known == key).and_then(|(_, row)| row.row().cloned())
    }

    fn note(&self, key: &[u8], row: Often) {
        // What stands among the changes may be taken back.
        if self.touched.may_hold(key) && self.changes.contains_key(key) {
            return;
        }
        let mut often = self.often.borrow_mut();
        if let Some((_, there)) = often.iter_mut().find(|(known, _)| known == key) {
            *there = Kept::Read(row);
        } else if often.len() < OFTEN_MAX {
            often.push((key.to_vec(), Kept::Read(row)));
        }
    }

    fn clock_ms(&self) -> u64 {
        self.clock_ms
    }
}

/// The rows of a batch where they stand.
struct Standing<'s, 'b>(&'s Batch<'b>);

impl Standing<'_, '_> {
    fn show(
        &self,
        (key, change): (&[u8], &Option<Vec<u8>>),
        visit: &mut Visit<'_>,
    ) -> Result<Walk, RowsError> {
        match change {
            None => Ok(Walk::On),
            Some(value) if value.is_empty() => visit(key, &self.0.value(key, value)),
            Some(value) => visit(key, value),
        }
    }
}

impl Rows for Standing<'_, '_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let Batch { base, changes, touched, .. } = self.0;
        let change = if touched.may_hold(key) { changes.get(key) } else { None };
        match change {
            Some(change) => Ok(change.as_ref().map(|value| self.0.value(key, value))),
            None => base.get(key),
        }
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut at = Position::of(range, order);
        let mut stopped = false;
        self.0.base.walk(range, order, &mut |key, value| {
            // First the changes that come before this row, then the row itself unless it was changed.
            loop {
                match at.next_in(&self.0.changes) {
                    Some((changed, change)) if is_before(changed, key, order) => {
                        let step = self.show((changed, change), visit)?;
                        if !at.step(changed, step.clone()) {
                            stopped = true;
                            return Ok(Walk::Stop);
                        }
                        if let Walk::Seek(to) = step
                            && is_before(key, &to, order)
                        {
                            return Ok(Walk::Seek(to));
                        }
                    }
                    there => {
                        let step = match there {
                            Some((changed, change)) if changed == key => self.show((key, change), visit)?,
                            _ => visit(key, value)?,
                        };
                        stopped = !at.step(key, step.clone());
                        return Ok(step);
                    }
                }
            }
        })?;
        while !stopped {
            let Some((changed, change)) = at.next_in(&self.0.changes) else { break };
            let step = self.show((changed, change), visit)?;
            stopped = !at.step(changed, step);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::TenantId;
    use hay_common::random::SeededRandom;

    use super::super::rows::{MemoryRows, read};
    use super::*;
    use crate::schema::keys;
    use crate::schema::values::FeedRow;

    /// Rows are set, removed and carried in any order, and commands taken back; there are more of them than are kept decoded.
    #[test]
    fn whatever_is_kept_decoded_is_as_it_would_be_otherwise() {
        let random = SeededRandom::shared(5);
        let below = |max: u64| random.u64() % max;
        let all = keys::all(keys::Family::Feed);
        for _ in 0..300 {
            let key = || keys::feed(TenantId::from_random(u128::from(below(24))));
            let row = || FeedRow { last: below(1 << 40), gone: below(3) };
            let base: MemoryRows = (0..12).map(|_| (key(), row().encode())).collect();
            let mut batch = Batch::over(&base);
            let (mut kept, mut now) = (base.clone(), base.clone());
            for _ in 0..100 {
                let (key, row) = (key(), row());
                match below(10) {
                    0..4 => {
                        batch.put(key.clone(), &row);
                        now.insert(key, row.encode());
                    }
                    4 => {
                        batch.remove(key.clone());
                        now.remove(&key);
                    }
                    5 => {
                        batch.carry(key.clone(), key.clone(), row.encode());
                        now.insert(key, row.encode());
                    }
                    6 => {
                        batch.keep();
                        kept = now.clone();
                    }
                    7 => {
                        batch.take_back();
                        now = kept.clone();
                    }
                    _ => {
                        let there = now.get(&key).map(|row| FeedRow::decode(row).unwrap());
                        assert_eq!(read::<FeedRow>(&batch, &key).unwrap(), there);
                    }
                }
                let key = keys::feed(TenantId::from_random(u128::from(below(24))));
                assert_eq!(batch.get(&key).unwrap().as_ref(), now.get(&key));
                let mut shown = MemoryRows::new();
                let mut show = |key: &[u8], value: &[u8]| {
                    shown.insert(key.to_vec(), value.to_vec());
                    Ok(Walk::On)
                };
                batch.walk(&all, Order::Forward, &mut show).unwrap();
                assert_eq!(shown, now);
            }
            let mut written = base.clone();
            for (key, value) in batch.into_changes() {
                match value {
                    Some(value) => written.insert(key, value),
                    None => written.remove(&key),
                };
            }
            assert_eq!(written, now);
        }
    }
}
