//! The recent read counts of needles, in fixed memory.
//!
//! Each count carries a fingerprint of its needle. A scan of many needles therefore only displaces low counts, whereas
//! in a count-min sketch it would raise all of them. Concurrent updates may be lost.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use hay_common::ids::{Cookie, NeedleKey};

/// The slots that can hold a given needle.
const SLOTS_PER_SET: usize = 8;
/// The width of a count, which must hold the highest `promote_reads`. The period has the rest of 32 bits.
const COUNT_BITS: u32 = 20;
const COUNT_MAX: u32 = (1 << COUNT_BITS) - 1;
const PERIOD_MASK: u32 = u32::MAX >> COUNT_BITS;

/// A count in units of 1/`Heat::READ`, as it was in `period`.
#[derive(Clone, Copy)]
struct Entry {
    fingerprint: u32,
    period: u32,
    count: u32,
}

impl Entry {
    fn load(slot: &AtomicU64) -> Self {
        let bits = slot.load(Ordering::Relaxed);
        Self {
            fingerprint: (bits >> 32) as u32,
            period: bits as u32 >> COUNT_BITS,
            count: bits as u32 & COUNT_MAX,
        }
    }

    fn store(self, slot: &AtomicU64) {
        let bits = u64::from(self.fingerprint) << 32 | u64::from(self.period << COUNT_BITS | self.count);
        slot.store(bits, Ordering::Relaxed);
    }

    fn count_in(self, period: u32) -> u32 {
        self.count.checked_shr(period.wrapping_sub(self.period) & PERIOD_MASK).unwrap_or(0)
    }
}

pub(super) struct History {
    slots: Box<[AtomicU64]>,
    /// Each new period halves all counts.
    period: AtomicU32,
}

impl History {
    pub fn new(needles: usize) -> Self {
        let slots = needles.max(1).next_multiple_of(SLOTS_PER_SET);
        Self { slots: (0..slots).map(|_| AtomicU64::new(0)).collect(), period: AtomicU32::new(0) }
    }

    /// Returns the slots and the fingerprint of a needle.
    fn locate(&self, name: (NeedleKey, Cookie)) -> (&[AtomicU64], u32) {
        let (key, cookie) = name;
        // Clients can choose keys but not cookies, so they cannot aim at another needle's count.
        let name =
            (key.0 >> 64) as u64 ^ key.0 as u64 ^ u64::from(cookie.0).wrapping_mul(0x2545_f491_4f6c_dd1d);
        let hash = (name ^ name >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let sets = (self.slots.len() / SLOTS_PER_SET) as u64;
        let start = (((hash >> 32) * sets) >> 32) as usize * SLOTS_PER_SET;
        (self.slots.get(start..start + SLOTS_PER_SET).unwrap_or_default(), hash as u32)
    }

    pub fn count(&self, name: (NeedleKey, Cookie)) -> u64 {
        let (slots, fingerprint) = self.locate(name);
        let entry = slots.iter().map(Entry::load).find(|entry| entry.fingerprint == fingerprint);
        entry.map_or(0, |entry| entry.count_in(self.period.load(Ordering::Relaxed)).into())
    }

    /// Sets a needle's count. A new needle replaces the lowest count among its slots.
    pub fn set(&self, name: (NeedleKey, Cookie), count: u64) {
        let (slots, fingerprint) = self.locate(name);
        let period = self.period.load(Ordering::Relaxed);
        let own = slots.iter().find(|slot| Entry::load(slot).fingerprint == fingerprint);
        // With a fixed start, one slot would take all new needles while the counts are equal.
        let rotated = slots.iter().cycle().skip(fingerprint as usize % SLOTS_PER_SET).take(SLOTS_PER_SET);
        if let Some(slot) = own.or_else(|| rotated.min_by_key(|slot| Entry::load(slot).count_in(period))) {
            Entry { fingerprint, period, count: count.min(COUNT_MAX.into()) as u32 }.store(slot);
        }
    }

    /// Adds a read's score, and returns the new count.
    pub fn add(&self, name: (NeedleKey, Cookie), score: u64) -> u64 {
        let count = self.count(name) + score;
        self.set(name, count);
        count
    }

    pub fn halve(&self) {
        self.period.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use hay_common::tiers::Heat;

    use super::*;

    fn name(n: u64) -> (NeedleKey, Cookie) {
        (NeedleKey(n.into()), Cookie(7))
    }

    #[test]
    fn scan_beyond_the_capacity_neither_raises_nor_displaces_counts() {
        let history = History::new(1_024);
        for n in 0..50 {
            history.set(name(n), 2 * Heat::READ);
        }
        assert!((50..100_000).all(|n| history.add(name(n), Heat::READ) == Heat::READ));
        assert!((0..50).all(|n| history.count(name(n)) == 2 * Heat::READ));
        history.set(name(1), 1_000 * Heat::READ);
        history.halve();
        assert_eq!(history.count(name(1)), 500 * Heat::READ);
        assert_eq!(history.add(name(2), 1), Heat::READ + 1);
        (0..20).for_each(|_| history.halve());
        assert_eq!(history.count(name(2)), 0);
    }
}
