//! Tests replay on volumes that are intact, truncated, partly zeroed or have flipped bits.
//!
//! *Replay* rebuilds the index by reading the records. A *torn tail* is an unfinished write at the end of the
//! file. `Outcome::lost` means that the damage hides records whose names cannot be read.

use hay_common::ids::{Cookie, NeedleKey};
use proptest::prelude::*;

use super::{record, superblock};
use crate::*;

/// An in-memory volume, laid out as the appender writes it.
struct Image {
    bytes: Vec<u8>,
    /// The offset of each batch.
    batches: Vec<u64>,
    /// The key, offset and record length of each needle.
    needles: Vec<(NeedleKey, u64, u64)>,
}

fn image(batches: &[Vec<usize>], zeros: usize) -> Image {
    let seeds = superblock().seeds();
    let mut out = Image { bytes: superblock().encode(), batches: Vec::new(), needles: Vec::new() };
    for lengths in batches {
        let start = out.bytes.len() as u64;
        let bytes = lengths.iter().map(|n| record_len(*n as u32)).sum::<u64>() as u32;
        let batch = Batch { synced: start, records: lengths.len() as u32, bytes, time_ms: 5 };
        out.batches.push(start);
        out.bytes.extend_from_slice(&Header::Batch(batch).encode(seeds, start));
        for length in lengths {
            let offset = out.bytes.len() as u64;
            let key = NeedleKey(1000 + out.needles.len() as u128);
            let header = NeedleHeader { key, cookie: Cookie(5), codec: 0, length: *length as u32 };
            // Include runs of zeros, to check that they are not mistaken for holes.
            let data: Vec<u8> = (0..*length).map(|i| if i % 64 < 40 { 0 } else { i as u8 }).collect();
            let bytes = record(seeds, offset, header, &data);
            out.needles.push((key, offset, bytes.len() as u64));
            out.bytes.extend_from_slice(&bytes);
        }
    }
    out.bytes.resize(out.bytes.len() + zeros, 0);
    out
}

fn replay(bytes: &[u8], from: u64, synced: u64) -> (Outcome, Index) {
    let mut index = Index::new();
    let mut replay = Replay::new(superblock().seeds(), from, bytes.len() as u64, synced);
    while let Some(range) = replay.next_range() {
        replay.feed(&bytes[range.start as usize..range.end as usize], &mut index);
    }
    (replay.finish(), index)
}

/// Returns the needle's offset according to the index.
fn indexed_offset(index: &Index, key: NeedleKey) -> Option<u64> {
    index.candidates(superblock().seeds().name(key, Cookie(5))).next().map(|slot| slot.offset)
}

/// The offset of the first record.
fn first_offset() -> u64 {
    SUPERBLOCK_BYTES as u64
}

#[test]
fn intact_volume_replays_with_and_without_trailing_zeros() {
    for zeros in [0, 8, 24, 4096, 3 << 20] {
        let image = image(&[vec![1, 100, 0], vec![5000], vec![9 << 10, 3]], zeros);
        let (outcome, index) = replay(&image.bytes, first_offset(), first_offset());
        assert_eq!(outcome.end, (image.bytes.len() - zeros) as u64);
        assert_eq!((outcome.torn, outcome.corrupt_count, outcome.records), (None, 0, 6));
        assert_eq!(outcome.synced, image.batches[2]);
        for (key, offset, _) in &image.needles {
            assert_eq!(indexed_offset(&index, *key), Some(*offset));
        }
    }
}

#[test]
fn empty_volume_is_clean() {
    for zeros in [0, 1 << 20] {
        let image = image(&[], zeros);
        let (outcome, index) = replay(&image.bytes, first_offset(), first_offset());
        assert_eq!((outcome.end, outcome.torn, index.len()), (first_offset(), None, 0));
    }
}

#[test]
fn needles_longer_than_a_window_replay() {
    let image = image(&[vec![3 << 20, 10], vec![8 << 20], vec![1]], 100);
    let (outcome, index) = replay(&image.bytes, first_offset(), first_offset());
    assert_eq!((outcome.torn, outcome.corrupt_count, index.len()), (None, 0, 4));
}

#[test]
fn truncated_last_batch_is_a_torn_tail() {
    let image = image(&[vec![10, 20], vec![30, 40, 50]], 0);
    let last = image.batches[1];
    for len in last..image.bytes.len() as u64 {
        for zeros in [0, 4096] {
            let mut bytes = image.bytes[..len as usize].to_vec();
            bytes.resize(bytes.len() + zeros, 0);
            let (outcome, index) = replay(&bytes, first_offset(), first_offset());
            assert_eq!(outcome.corrupt_count, 0, "cut at {len}");
            let whole = image.needles.iter().filter(|(_, o, n)| o + n <= len).count();
            // Truncating within the padding loses nothing if zeros follow.
            assert!(index.len() == whole || (zeros > 0 && index.len() == whole + 1), "cut at {len}");
            assert!(index.len() >= 2);
            if let Some(torn) = outcome.torn {
                assert!(torn >= last && torn == outcome.end && torn <= len, "cut at {len}: {outcome:?}");
            }
        }
    }
}

#[test]
fn hole_in_last_batch_starts_the_torn_tail() {
    let mut image = image(&[vec![10], vec![300, 300, 300]], 1000);
    let (_, second, len) = image.needles[2];
    image.bytes[second as usize..(second + len) as usize].fill(0);
    let (outcome, index) = replay(&image.bytes, first_offset(), first_offset());
    assert_eq!(outcome.torn, Some(second));
    assert_eq!(index.len(), 2);
}

#[test]
fn damage_below_the_synced_length_is_kept_and_skipped() {
    let whole = image(&[vec![100], vec![100, 100], vec![100]], 512);
    for (n, (key, offset, len)) in whole.needles.iter().take(3).enumerate() {
        // A corrupt header loses this needle but not its neighbours.
        let mut bytes = whole.bytes.clone();
        bytes[*offset as usize + 9] ^= 4;
        let (outcome, index) = replay(&bytes, first_offset(), first_offset());
        assert_eq!((outcome.torn, outcome.corrupt_count, index.len()), (None, 1, 3), "needle {n}");
        assert_eq!(outcome.corrupt[0].range, *offset..offset + len);
        assert!(outcome.lost, "the lost needle's name is unknown");
        // With corrupt data the needle stays in the index, so that a read reports "corrupt" instead of
        // "absent".
        let mut bytes = whole.bytes.clone();
        bytes[*offset as usize + 40] ^= 4;
        let (outcome, index) = replay(&bytes, first_offset(), first_offset());
        assert_eq!((outcome.torn, outcome.corrupt_count, index.len()), (None, 1, 4), "needle {n}");
        assert_eq!(indexed_offset(&index, *key), Some(*offset));
        // The header is intact, so the damaged needle's key and cookie are still readable.
        assert!(!outcome.lost, "its name is known");
    }
}

#[test]
fn damage_in_synced_last_batch_is_corruption() {
    let whole = image(&[vec![100], vec![100]], 512);
    let end = (whole.bytes.len() - 512) as u64;
    let mut bytes = whole.bytes.clone();
    bytes[whole.needles[1].1 as usize + 50] ^= 1;
    assert_eq!(replay(&bytes, first_offset(), first_offset()).0.torn, Some(whole.needles[1].1));
    let (outcome, _) = replay(&bytes, first_offset(), end);
    assert_eq!((outcome.torn, outcome.corrupt_count), (None, 1));
    // Zeros or a missing tail below the synced length are corruption too.
    let mut zeroed = whole.bytes.clone();
    zeroed[whole.batches[1] as usize..].fill(0);
    for bytes in [&zeroed[..], &whole.bytes[..whole.batches[1] as usize]] {
        let (outcome, _) = replay(bytes, first_offset(), end);
        assert_eq!((outcome.torn, outcome.corrupt_count, outcome.lost), (None, 1, true));
    }
    assert_eq!(
        replay(&whole.bytes[..4096], end, end).0.corrupt_count,
        1,
        "shorter than the checkpoint covers"
    );
}

#[test]
fn record_of_newer_version_is_not_a_torn_tail() {
    let seeds = superblock().seeds();
    let whole = image(&[vec![100], vec![100, 100]], 512);
    let (_, at, _) = whole.needles[1];
    let head = at as usize..at as usize + HEADER_BYTES - 4;
    // An unknown version, a reserved kind and an impossible length.
    for (byte, value) in [(1, 3), (2, 4), (27, 9)] {
        let mut bytes = whole.bytes.clone();
        bytes[head.start + byte] = value;
        let crc = seeds.header(at, bytes[head.clone()].first_chunk().unwrap());
        bytes[head.end..head.end + 4].copy_from_slice(&crc.to_le_bytes());
        let (outcome, index) = replay(&bytes, first_offset(), first_offset());
        assert_eq!((outcome.torn, outcome.corrupt_count, outcome.lost), (None, 1, true), "byte {byte}");
        assert_eq!(outcome.corrupt[0].range, at..whole.needles[2].1);
        assert_eq!((index.len(), indexed_offset(&index, whole.needles[2].0)), (2, Some(whole.needles[2].1)));
    }
}

#[test]
fn resync_ignores_content_that_resembles_records() {
    // The data consists of forged records with the right volume id and a guessed incarnation.
    let seeds = superblock().seeds();
    let guessed =
        Seeds::new(superblock().volume, hay_common::ids::Incarnation::from_slice(&[0; 16]).unwrap());
    let mut bytes = superblock().encode();
    let at = bytes.len() as u64;
    bytes.extend_from_slice(
        &Header::Batch(Batch { synced: at, records: 1, bytes: 200, time_ms: 0 }).encode(seeds, at),
    );
    let at = bytes.len() as u64;
    let inner = (at + 32..at + 32 + 4096).step_by(32).flat_map(|o| {
        Header::Batch(Batch { synced: 4096, records: 0, bytes: 0, time_ms: 0 }).encode(guessed, o)
    });
    let data: Vec<u8> = inner.collect();
    let header = NeedleHeader { key: NeedleKey(1), cookie: Cookie(1), codec: 0, length: data.len() as u32 };
    let mut needle = record(seeds, at, header, &data);
    needle[5] ^= 1;
    bytes.extend_from_slice(&needle);
    let (outcome, index) = replay(&bytes, first_offset(), first_offset());
    assert_eq!((outcome.torn, index.len()), (Some(at), 0));
}

/// Flips every bit after the superblock of a small volume. Each flip must be reported as a torn tail or as
/// corruption.
#[test]
fn every_bit_flip_is_detected() {
    let whole = image(&[vec![3, 17], vec![40]], 64);
    for bit in SUPERBLOCK_BYTES * 8..whole.bytes.len() * 8 {
        let mut bytes = whole.bytes.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let (outcome, _) = replay(&bytes, first_offset(), first_offset());
        let at = (bit / 8) as u64;
        if at < whole.batches[1] {
            assert_eq!((outcome.torn, outcome.corrupt_count), (None, 1), "bit {bit}");
        } else {
            assert!(
                outcome.torn.is_some_and(|t| t <= at) && outcome.corrupt_count == 0,
                "bit {bit}: {outcome:?}"
            );
        }
    }
}

proptest! {
    /// After any overwrite, the needles before the damage are indexed, no needle is invented, and synced data
    /// is never taken for a torn tail.
    #[test]
    fn arbitrary_damage_is_classified(
        batches in prop::collection::vec(prop::collection::vec(0usize..3000, 1..6), 1..8),
        zeros in 0usize..9000,
        location in 0.0f64..1.0,
        junk in prop::collection::vec(any::<u8>(), 1..600),
    ) {
        let whole = image(&batches, zeros);
        let at = SUPERBLOCK_BYTES + ((whole.bytes.len() - SUPERBLOCK_BYTES) as f64 * location) as usize;
        let mut bytes = whole.bytes.clone();
        for (to, from) in bytes[at..].iter_mut().zip(&junk) {
            *to = *from;
        }
        let (outcome, index) = replay(&bytes, first_offset(), first_offset());
        for (key, offset, len) in &whole.needles {
            let found = indexed_offset(&index, *key);
            prop_assert!(found.is_none_or(|at| at == *offset));
            if offset + len <= at as u64 {
                prop_assert!(found.is_some(), "before the damage");
            }
        }
        prop_assert!(index.len() <= whole.needles.len());
        if bytes == whole.bytes {
            prop_assert_eq!(outcome.torn, None);
            prop_assert_eq!(outcome.corrupt_count, 0);
        } else {
            prop_assert!(outcome.torn.is_some() || outcome.corrupt_count > 0);
        }
        let damage_end = (at + junk.len()) as u64;
        let last = *whole.batches.last().unwrap();
        if damage_end <= last {
            prop_assert_eq!(outcome.torn, None);
            for (key, offset, _) in &whole.needles {
                if *offset >= damage_end {
                    prop_assert!(indexed_offset(&index, *key).is_some(), "after the damage");
                }
            }
        }
        if let Some(torn) = outcome.torn {
            let last_intact_batch = whole.batches.iter().filter(|b| **b + 32 <= at as u64 || **b >= damage_end).max();
            prop_assert!(torn >= last_intact_batch.copied().unwrap_or(0));
        }
    }

    /// Arbitrary bytes decode to an error or a value, and never cause a panic.
    #[test]
    fn decoders_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), offset in 0u64..1 << 35) {
        let block = superblock();
        let _ = Superblock::decode(&bytes);
        let _ = State::decode(&bytes);
        let _ = super::decode(&bytes, block.volume, block.incarnation);
        let _ = step(block.seeds(), offset / 8 * 8, &bytes);
        let _ = resync(block.seeds(), offset / 8 * 8, &bytes);
    }
}

#[test]
fn tombstone_removes_only_its_needle() {
    let seeds = superblock().seeds();
    let mut image = image(&[vec![100, 100], vec![100]], 0);
    let mut delete = |which: usize| {
        let (key, offset, _) = image.needles[which];
        let at = image.bytes.len() as u64;
        image
            .bytes
            .extend_from_slice(&Header::Tombstone { key, cookie: Cookie(5), offset }.encode(seeds, at));
    };
    delete(1);
    delete(1);
    let (outcome, index) = replay(&image.bytes, first_offset(), first_offset());
    assert_eq!((index.len(), outcome.garbage, outcome.records), (2, record_len(100), 5));
    assert_eq!(indexed_offset(&index, image.needles[1].0), None);
    assert!(
        indexed_offset(&index, image.needles[0].0).is_some()
            && indexed_offset(&index, image.needles[2].0).is_some()
    );
}

#[test]
fn visitor_sees_every_valid_header() {
    let image = image(&[vec![100, 100], vec![100, 100]], 64);
    let mut bytes = image.bytes.clone();
    // Corrupt the data of a synced needle, and a header in the last batch, which starts the torn tail.
    bytes[image.needles[1].1 as usize + 50] ^= 1;
    bytes[image.needles[2].1 as usize + 9] ^= 1;
    let (mut visited, mut index) = (Vec::new(), Index::new());
    let mut replay = Replay::new(superblock().seeds(), first_offset(), bytes.len() as u64, 0);
    while let Some(range) = replay.next_range() {
        let window = &bytes[range.start as usize..range.end as usize];
        replay.feed_with_visitor(window, &mut index, &mut |seen| visited.push((seen.offset, seen.intact)));
    }
    let needle = |n: usize| image.needles[n].1;
    let expected = [
        (image.batches[0], true),
        (needle(0), true),
        (needle(1), false),
        (image.batches[1], true),
        (needle(3), true),
    ];
    assert_eq!((visited.as_slice(), index.len()), (&expected[..], 2));
    assert_eq!(replay.finish().torn, Some(needle(2)));
}

/// A transient bad read of any one window does not change the outcome.
#[test]
fn transient_misread_does_not_change_the_outcome() {
    let images =
        [image(&[vec![10, 2000], vec![300], vec![40, 50]], 0), image(&[vec![10], vec![20]], 3 << 20)];
    for image in &images {
        let (expected, _) = replay(&image.bytes, first_offset(), first_offset());
        for (bad_read, junk) in (0..10).flat_map(|bad_read| [(bad_read, 0), (bad_read, 0xa5)]) {
            for from in [0, 32, 100] {
                let mut index = Index::new();
                let mut replay = Replay::new(
                    superblock().seeds(),
                    first_offset(),
                    image.bytes.len() as u64,
                    first_offset(),
                );
                let mut reads = 0;
                while let Some(range) = replay.next_range() {
                    let mut window = image.bytes[range.start as usize..range.end as usize].to_vec();
                    if reads == bad_read {
                        window.iter_mut().skip(from).for_each(|byte| *byte = junk);
                    }
                    replay.feed(&window, &mut index);
                    reads += 1;
                }
                let found = (replay.finish(), index.len());
                assert_eq!(
                    found,
                    (expected.clone(), image.needles.len()),
                    "read {bad_read} returns {junk} from byte {from}"
                );
            }
        }
    }
}
