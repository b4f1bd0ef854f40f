//! Tests the index against a model that stores full needle names (key and cookie), at all sizes, both while
//! it grows and after it is compressed for a sealed volume.

use std::collections::BTreeMap;
use std::ops::Range;

use hay_common::ids::{Cookie, NeedleKey};
use proptest::prelude::*;

use super::{decode, encode, superblock};
use crate::*;

fn name(n: u64) -> NeedleIdHash {
    // Sequential keys. Real keys are random, but the hash must spread these too.
    superblock()
        .seeds()
        .name(NeedleKey(u128::from(n) << 64 | u128::from(n.wrapping_mul(77))), Cookie(n as u32))
}

fn offset(n: u64) -> u64 {
    (n + 600) * 8
}

fn index_with(count: u64) -> Index {
    let mut index = Index::new();
    for n in 0..count {
        assert!(index.insert(name(n), offset(n), 40 + (n % 100) as u32));
    }
    index
}

fn pack(index: &mut Index) {
    for shard in 0..Index::SHARDS {
        assert!(index.pack(shard));
        assert!(!index.pack(shard), "a second call does nothing");
    }
}

fn lookup(index: &Index, n: u64) -> Option<Slot> {
    index.candidates(name(n)).find(|slot| slot.offset == offset(n))
}

#[test]
fn lookups_find_all_needles_with_few_false_positives() {
    // Populate eight shards as in a volume of four million needles, so that their lists have been split.
    let all = if cfg!(miri) { 3000 } else { 4_000_000 };
    let sample = |numbers: Range<u64>| numbers.filter(|n| name(*n).shard < 8).collect::<Vec<_>>();
    let (present, absent) = (sample(0..all), sample(all..2 * all));
    let count = present.len();
    let mut index = Index::new();
    assert!(present.iter().all(|n| index.insert(name(*n), offset(*n), 40 + (n % 100) as u32)));
    for form in ["growing", "packed"] {
        assert_eq!(index.len(), count);
        for &n in &present {
            let slot = lookup(&index, n).unwrap_or_else(|| panic!("{form}: {n} is lost"));
            let length = 40 + (n % 100) as u32;
            assert!(slot.length_max >= length && slot.length_max <= length * 5 / 4 + 1, "{form}: {slot:?}");
        }
        // At most one false positive per 1,000 lookups.
        let false_positives = absent.iter().filter(|n| index.candidates(name(**n)).next().is_some()).count();
        assert!(false_positives * 1000 <= absent.len(), "{form}: {false_positives} false positives");
        if !cfg!(miri) {
            let bytes_max = if form == "growing" { 12.0 } else { 7.0 };
            let bytes_per_needle = index.memory_bytes() as f64 / count as f64;
            assert!(
                bytes_per_needle > 6.5 && bytes_per_needle <= bytes_max,
                "{form}: {bytes_per_needle} bytes per needle"
            );
        }
        if form == "growing" {
            pack(&mut index);
        }
    }
}

#[test]
fn packed_index_allows_removal_but_not_insertion() {
    let mut index = index_with(10_000);
    let digests = index.digests().to_vec();
    pack(&mut index);
    assert_eq!(index.digests(), digests);
    assert!(!index.insert(name(10_001), offset(10_001), 5));
    for n in (0..10_000).step_by(3) {
        assert_eq!(index.remove(name(n), offset(n)).map(|slot| slot.offset), Some(offset(n)));
        assert_eq!(index.remove(name(n), offset(n)), None);
    }
    assert_eq!(index.len(), 10_000 - 3334);
    assert!((0..10_000).all(|n| lookup(&index, n).is_some() == (n % 3 != 0)));
}

/// Each shard has about 1,900 entries, which take two pages.
#[test]
fn packed_entries_are_found_and_removed_on_every_page() {
    let count = if cfg!(miri) { 100 } else { 500_000 };
    let mut index = index_with(count);
    pack(&mut index);
    for n in (0..count).step_by(3) {
        assert!(index.remove(name(n), offset(n)).is_some(), "{n}");
    }
    (0..count).for_each(|n| assert_eq!(lookup(&index, n).is_some(), n % 3 != 0, "{n}"));
    let mut offsets = Vec::new();
    (0..Index::SHARDS).for_each(|shard| index.for_each_offset(shard, &mut |offset| offsets.push(offset)));
    offsets.sort_unstable();
    assert!(offsets.into_iter().eq((0..count).filter(|n| n % 3 != 0).map(offset)));
}

#[test]
fn digests_ignore_insertion_order() {
    let one = index_with(5000);
    let mut other = Index::new();
    for n in (0..5000).rev() {
        // Another replica stores the same needles at other offsets.
        other.insert(name(n), offset(n) + 800, 9);
    }
    assert_eq!((one.digests(), one.digest()), (other.digests(), other.digest()));
    other.remove(name(77), offset(77) + 800);
    assert_ne!(one.digest(), other.digest());
    let differ = one.digests().iter().zip(other.digests()).filter(|(a, b)| a != b).count();
    assert_eq!(differ, 1);
}

#[test]
fn differences_list_unmatched_offsets() {
    let one = index_with(5000);
    let mut other = index_with(5000);
    other.remove(name(77), offset(77));
    other.insert(name(9000), offset(9000), 5);
    // The same needle with another length class appears in both lists.
    other.remove(name(5), offset(5));
    other.insert(name(5), offset(5), 4000);
    let all = (0..Index::SHARDS).map(|shard| one.differences(&other, shard));
    let (mut only_in_one, mut only_in_other): (Vec<u64>, Vec<u64>) = (Vec::new(), Vec::new());
    all.for_each(|found| {
        only_in_one.extend(found.only_self);
        only_in_other.extend(found.only_other);
    });
    only_in_one.sort_unstable();
    only_in_other.sort_unstable();
    assert_eq!((only_in_one, only_in_other), (vec![offset(5), offset(77)], vec![offset(5), offset(9000)]));
    assert!(other.has_length_bounds_covering(&one) && !one.has_length_bounds_covering(&other));
}

#[test]
fn duplicate_names_are_returned_in_file_order() {
    let mut index = Index::new();
    assert!(
        index.insert(name(1), 8000, 500)
            && index.insert(name(1), 4800, 9000)
            && index.insert(name(1), 6400, 3)
    );
    assert!(!index.insert(name(1), 6400, 3), "duplicate entry");
    let offsets = |index: &Index| index.candidates(name(1)).map(|slot| slot.offset).collect::<Vec<_>>();
    assert_eq!(offsets(&index), [4800, 6400, 8000]);
    pack(&mut index);
    assert_eq!(offsets(&index), [4800, 6400, 8000]);
}

#[test]
fn invalid_offsets_are_rejected() {
    let mut index = Index::new();
    assert!(index.insert(name(1), (32 << 30) - 8, 9));
    for location in [0, 8, 4088, 4097, 32 << 30, u64::MAX] {
        assert!(!index.insert(name(2), location, 1), "{location}");
    }
    assert_eq!(index.len(), 1);
}

#[test]
fn checkpoint_restores_the_index_as_of_its_start() {
    let block = superblock();
    let mut index = index_with(100_000);
    let covered = offset(90_000);
    let head = Checkpoint { volume: block.volume, incarnation: block.incarnation, covered, garbage: 7 };
    let bytes = encode(&head, &index);
    // A checkpoint takes 9 bytes per needle, plus its headers.
    assert!(bytes.len() < 90_000 * 9 + 4096);
    let (decoded, mut loaded) = decode(&bytes, block.volume, block.incarnation).unwrap();
    assert_eq!((decoded, loaded.len()), (head, 90_000));
    assert!((0..100_000).all(|n| lookup(&loaded, n).is_some() == (n < 90_000)));
    // The loaded index accepts more inserts.
    for n in 90_000..100_000 {
        assert!(loaded.insert(name(n), offset(n), 1));
    }
    assert_eq!((loaded.digests(), loaded.digest()), (index.digests(), index.digest()));
    pack(&mut index);
    assert!(head.encode_section(&index, 0).is_none());
}

proptest! {
    #[test]
    fn index_matches_a_map(
        steps in prop::collection::vec((0u64..3000, 0u32..9_000_000, prop::bool::weighted(0.7)), 0..4000),
        packs in any::<bool>(),
    ) {
        let (mut index, mut model) = (Index::new(), BTreeMap::new());
        for (n, length, inserts) in steps {
            let length = length.min(hay_common::limits::NEEDLE_BYTES_MAX as u32);
            if inserts {
                if model.contains_key(&n) {
                    continue;
                }
                prop_assert!(index.insert(name(n), offset(n), length));
                model.insert(n, length);
            } else {
                let removed = index.remove(name(n), offset(n));
                prop_assert_eq!(removed.is_some(), model.remove(&n).is_some());
            }
        }
        if packs {
            pack(&mut index);
        }
        prop_assert_eq!(index.len(), model.len());
        for n in 0..3000 {
            let slot = lookup(&index, n);
            prop_assert_eq!(slot.is_some(), model.contains_key(&n));
            if let (Some(slot), Some(length)) = (slot, model.get(&n)) {
                prop_assert!(slot.length_max >= *length);
            }
        }
    }
}

/// A shard's lists are split all at once, and are emptiest just afterwards. That happens four times in this
/// test.
#[test]
fn memory_per_needle_stays_within_bounds() {
    /// The allocator rounds each block of 315 bytes up to 320.
    const GROWING_BYTES_MAX: f64 = 12.0 * 315.0 / 320.0;
    let mut index = Index::new();
    let mut bytes_max: [f64; 2] = [0.0; 2];
    for n in 0..if cfg!(miri) { 0 } else { 1_200_000 } {
        index.insert(name(n), offset(n), 40);
        let bytes_per_needle = |index: &Index| index.memory_bytes() as f64 / index.len() as f64;
        if n >= 100_000 && n % 1_000 == 0 {
            bytes_max[0] = bytes_max[0].max(bytes_per_needle(&index));
        }
        if n >= 100_000 && n % 100_000 == 0 {
            let mut sealed = index.clone();
            pack(&mut sealed);
            bytes_max[1] = bytes_max[1].max(bytes_per_needle(&sealed));
        }
    }
    println!("at most {bytes_max:.2?} bytes per needle, writable and sealed");
    assert!(bytes_max[0] <= GROWING_BYTES_MAX && bytes_max[1] <= 7.0);
}
