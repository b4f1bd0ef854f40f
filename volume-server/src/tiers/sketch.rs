//! Approximate read counts of needles in fixed memory: a count-min sketch with conservative updates. A count
//! can be too high, when needles share counters. Concurrent updates may be lost.

use std::sync::atomic::{AtomicU16, Ordering};

use hay_common::ids::{Cookie, NeedleKey};
use hay_common::tiers::Heat;

/// The amount that one read of a whole needle adds to its count. Partial reads add less.
pub(super) const COUNT_PER_READ: u16 = 16;
/// Each needle has one counter for each of these odd multipliers.
const HASHES: [u64; 4] =
    [0x9e37_79b9_7f4a_7c15, 0xbf58_476d_1ce4_e5b9, 0x94d0_49bb_1331_11eb, 0xd6e8_feb8_6659_fd93];

pub(super) struct Sketch {
    counters: Box<[AtomicU16]>,
}

impl Sketch {
    pub fn new(counters: usize) -> Self {
        Self { counters: (0..counters).map(|_| AtomicU16::new(0)).collect() }
    }

    fn counters(&self, key: NeedleKey, cookie: Cookie) -> impl Iterator<Item = &AtomicU16> {
        // Clients can choose keys but not cookies, so they cannot aim at another needle's counters.
        let name =
            (key.0 >> 64) as u64 ^ key.0 as u64 ^ u64::from(cookie.0).wrapping_mul(0x2545_f491_4f6c_dd1d);
        let at = move |hash: u64| (u128::from(name.wrapping_mul(hash)) * self.counters.len() as u128) >> 64;
        HASHES.into_iter().filter_map(move |hash| self.counters.get(at(hash) as usize))
    }

    pub fn count(&self, key: NeedleKey, cookie: Cookie) -> u16 {
        self.counters(key, cookie).map(|counter| counter.load(Ordering::Relaxed)).min().unwrap_or(0)
    }

    /// Adds a read's score, rounded up, and returns the new count.
    pub fn add(&self, key: NeedleKey, cookie: Cookie, score: u64) -> u16 {
        let step =
            u16::try_from((score * u64::from(COUNT_PER_READ)).div_ceil(Heat::READ)).unwrap_or(u16::MAX);
        let count = self.count(key, cookie).saturating_add(step);
        self.counters(key, cookie).for_each(|counter| _ = counter.fetch_max(count, Ordering::Relaxed));
        count
    }

    pub fn halve(&self) {
        self.counters
            .iter()
            .for_each(|counter| counter.store(counter.load(Ordering::Relaxed) / 2, Ordering::Relaxed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_never_too_low_and_rarely_too_high() {
        let sketch = Sketch::new(1 << 16);
        let key = |n: u64| NeedleKey(u128::from(n).wrapping_mul(0x1234_5678_9abc_def1_0fed_cba9_8765_4321));
        for n in 0..5_000 {
            (0..n % 4).for_each(|_| _ = sketch.add(key(n), Cookie(7), Heat::READ));
        }
        assert!((0..5_000).all(|n| sketch.count(key(n), Cookie(7)) >= (n % 4) as u16 * COUNT_PER_READ));
        let too_high =
            (0..5_000).filter(|n| sketch.count(key(*n), Cookie(7)) > (n % 4) as u16 * COUNT_PER_READ).count();
        assert!(too_high < 50, "{too_high}");
        sketch.halve();
        assert_eq!(sketch.add(key(2), Cookie(7), 1), COUNT_PER_READ + 1);
    }
}
