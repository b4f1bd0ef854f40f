//! Seeded mutation fuzzing for code that decodes untrusted bytes.
//!
//! The test supplies the format knowledge: it generates valid input, repairs checksums to reach the code that
//! follows them, and checks the properties that must hold for any input. The check is thus a function of the
//! bytes alone, as a coverage-guided fuzzer would need.

use std::ops::Range;

use crate::Choices;

/// Whether this is a full-size run (`make release-check`).
pub fn is_soak_run() -> bool {
    std::env::var_os("HAY_SOAK").is_some_and(|value| value != "0")
}

/// One dimension of a test matrix: all of it under `make release-check`, otherwise its first case.
pub fn soak_cases<T, const N: usize>(all: [T; N]) -> impl Iterator<Item = T> {
    all.into_iter().take(if is_soak_run() { N } else { 1 })
}

/// The number of seeds to run: `full` under `make release-check`, a twentieth under `make check`, otherwise a tenth.
pub fn seed_count(full: u64) -> u64 {
    match (is_soak_run(), std::env::var_os("HAY_QUICK").is_some()) {
        (true, _) => full,
        (false, true) => full.div_ceil(20),
        (false, false) => full.div_ceil(10),
    }
}

/// Calls `run` once for each seed, and prints the seed if `run` panics.
///
/// `HAY_SEEDS` overrides the number of seeds and `HAY_FIRST_SEED` the first one. `HAY_SEED` runs a single
/// seed.
pub fn each_seed(full: u64, mut run: impl FnMut(&mut Choices)) {
    let one = env_number("HAY_SEED");
    let first = one.or_else(|| env_number("HAY_FIRST_SEED")).unwrap_or(0);
    let count = if one.is_some() { 1 } else { env_number("HAY_SEEDS").unwrap_or(seed_count(full)) };
    for seed in first..first.saturating_add(count) {
        let _print_on_panic = Seed(seed);
        run(&mut Choices::seeded(seed));
    }
}

#[allow(clippy::expect_used, reason = "an invalid test setting must fail instead of using the default")]
fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("seeds must be numbers"))
}

struct Seed(u64);

impl Drop for Seed {
    #[allow(clippy::print_stderr, reason = "only tests use this crate, and they print the output on failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with seed {0}; run it alone with HAY_SEED={0}", self.0);
        }
    }
}

/// Applies one to four random mutations.
pub fn damage(bytes: &mut Vec<u8>, choices: &mut Choices) {
    for _ in 0..=choices.below(4) {
        change(bytes, choices);
    }
}

fn change(bytes: &mut Vec<u8>, choices: &mut Choices) {
    let (location, other) = (block(bytes.len(), choices), block(bytes.len(), choices));
    let copy_range = |range: &Range<usize>| bytes.get(range.clone()).unwrap_or_default().to_vec();
    let (first_bytes, second_bytes) = (copy_range(&location), copy_range(&other));
    match choices.below(12) {
        0 | 1 => flip(bytes, location.start, choices),
        2..=4 => set_number(bytes, location.start, choices),
        5 => bytes.truncate(location.start),
        6 => drop(bytes.drain(location)),
        7 => write(bytes, location.start, &vec![0; location.len()]),
        8 => bytes.resize(bytes.len() + other.len(), 0),
        // Copy another range over this one, or insert it here.
        9 => write(bytes, location.start, &second_bytes),
        10 => drop(bytes.splice(location.start..location.start, second_bytes)),
        _ => {
            write(bytes, location.start, &second_bytes);
            write(bytes, other.start, &first_bytes);
        }
    }
}

/// Picks a range aligned to a random power of two, so that it tends to match fields, records and disk blocks.
fn block(len: usize, choices: &mut Choices) -> Range<usize> {
    let unit = 1usize << choices.below(10);
    let start = (unit * choices.below((len / unit) as u32 + 1) as usize).min(len);
    let end = (start + unit * (1 + choices.below(8) as usize)).min(len);
    start..end
}

fn write(bytes: &mut [u8], at: usize, new: &[u8]) {
    let into = bytes.get_mut(at..).unwrap_or_default();
    into.iter_mut().zip(new).for_each(|(to, from)| *to = *from);
}

fn flip(bytes: &mut [u8], at: usize, choices: &mut Choices) {
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1 << choices.below(8);
    }
}

/// Overwrites an integer of up to eight bytes, favouring edge-case values.
fn set_number(bytes: &mut [u8], at: usize, choices: &mut Choices) {
    let len = bytes.len() as u64;
    let width = 1usize << choices.below(4);
    let mut old_value = [0; 8];
    old_value.iter_mut().zip(bytes.iter().skip(at).take(width)).for_each(|(to, from)| *to = *from);
    let old_value = u64::from_le_bytes(old_value);
    let number = match choices.below(8) {
        0 => 0,
        1 => u64::MAX,
        2 => len,
        3 => old_value.wrapping_add(1),
        4 => old_value.wrapping_sub(1),
        5 => 1 << choices.below(64),
        6 => u64::from(choices.below(256)),
        _ => u64::from(choices.below(u32::MAX)) << choices.below(32),
    };
    write(bytes, at, number.to_le_bytes().get(..width).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn damage_depends_only_on_the_seed() {
        let original: Vec<u8> = (0..3000u32).map(|n| (n * 7) as u8).collect();
        let damaged = || {
            let mut all = Vec::new();
            for seed in 0..200 {
                let mut bytes = original.clone();
                damage(&mut bytes, &mut Choices::seeded(seed));
                all.push(bytes);
            }
            all
        };
        let once = damaged();
        assert_eq!(once, damaged());
        let different: BTreeSet<&Vec<u8>> = once.iter().collect();
        assert!(different.len() > 180, "{} different ones", different.len());
        let lengths = once.iter().map(Vec::len);
        assert!(lengths.clone().any(|len| len < 3000) && lengths.clone().any(|len| len > 3000));
        assert!(once.iter().any(|bytes| bytes.len() == 3000 && *bytes != original));
        let mut empty = Vec::new();
        (0..200).for_each(|seed| damage(&mut empty, &mut Choices::seeded(seed)));
    }
}
