//! Tests the verification of file ranges, and the scrub file.
//!
//! The scrub file records its progress and the corrupt offsets found.

use hay_common::ids::{Cookie, Incarnation, VolumeId};

use super::{KEY, record, superblock, unhex};
use crate::limits::DAMAGED_NEEDLES_MAX;
use crate::*;

fn scrub() -> Scrub {
    let block = superblock();
    let damaged = [0, 4128].into();
    Scrub { at: 1 << 20, ended_ms: 1_700_000_000_123, damaged, ..Scrub::new(block.volume, block.incarnation) }
}

#[test]
fn scrub_file_golden_bytes_and_rejections() {
    let block = superblock();
    let decode = |bytes: &[u8]| Scrub::decode(bytes, block.volume, block.incarnation);
    let bytes = scrub().encode();
    assert_eq!(
        bytes,
        unhex(concat!(
            "48415953435255420100000007000000101112131415161718191a1b1c1d1e1f",
            "00001000000000007b68e5cf8b0100000000000004020000901a5bcf"
        ))
    );
    assert_eq!(decode(&bytes), Ok(scrub()));
    assert_eq!(decode(&superblock().encode()), Err(ScrubError::NotAScrub));
    let other = Incarnation::from_slice(&[9; 16]).unwrap();
    assert_eq!(Scrub::decode(&bytes, block.volume, other), Err(ScrubError::Foreign));
    assert_eq!(Scrub::decode(&bytes, VolumeId(8), block.incarnation), Err(ScrubError::Foreign));
    for len in 0..bytes.len() {
        assert!(decode(&bytes[..len]).is_err(), "cut to {len}");
    }
    for bit in 0..bytes.len() * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(decode(&flipped).is_err(), "bit {bit}");
    }
    let mut newer = bytes;
    newer[8] = 9;
    let body = newer.len() - 4;
    let sum = crc32c::crc32c(&newer[..body]).to_le_bytes();
    newer[body..].copy_from_slice(&sum);
    assert_eq!(decode(&newer), Err(ScrubError::Version(9)));
}

#[test]
fn findings_replace_only_their_range() {
    let mut scrub = scrub();
    assert!(!scrub.replace_damaged(&(5000..9000), []));
    assert!(scrub.replace_damaged(&(4096..9000), [4200, 8000]));
    assert_eq!(scrub.damaged, [0, 4200, 8000].into());
    assert!(!scrub.replace_damaged(&(4096..9000), [8000, 4200]));
    assert!(scrub.replace_damaged(&(0..4096), []));
    assert_eq!(scrub.damaged, [4200, 8000].into());
    assert!(scrub.replace_damaged(&(9000..u64::MAX), (0..5000).map(|n| 9000 + n * 8)));
    assert_eq!(scrub.damaged.len(), DAMAGED_NEEDLES_MAX);
    let (volume, incarnation) = (scrub.volume, scrub.incarnation);
    assert_eq!(Scrub::decode(&scrub.encode(), volume, incarnation), Ok(scrub));
}

/// Returns consecutive records starting after the superblock, and their offsets.
fn records(lengths: &[usize]) -> (Vec<u8>, Vec<u64>) {
    let (mut bytes, mut offsets) = (Vec::new(), Vec::new());
    for length in lengths {
        let offset = (SUPERBLOCK_BYTES + bytes.len()) as u64;
        offsets.push(offset);
        let header = NeedleHeader { key: KEY, cookie: Cookie(5), codec: 0, length: *length as u32 };
        // Include runs of zeros, which must not be mistaken for the end of the records.
        let data: Vec<u8> = (0..*length).map(|i| if i % 64 < 40 { 0 } else { i as u8 }).collect();
        bytes.extend(record(superblock().seeds(), offset, header, &data));
    }
    (bytes, offsets)
}

/// Verifies the bytes in windows of this size and returns the corrupt ranges.
fn corrupt_ranges(bytes: &[u8], window: usize) -> Vec<CorruptRange> {
    let (seeds, mut found, mut at, mut window_bytes) = (superblock().seeds(), Vec::new(), 0, window);
    while at < bytes.len() {
        let end = bytes.len().min(at + window_bytes);
        let offset = (SUPERBLOCK_BYTES + at) as u64;
        let verified = verify(seeds, offset, &bytes[at..end], end == bytes.len(), &mut found);
        at += verified.bytes;
        window_bytes = window.max(verified.next_bytes_min);
    }
    found
}

#[test]
fn bit_flip_is_attributed_to_its_record_at_any_window_size() {
    let lengths = [0, 100, 3000, 7, 900, 1];
    let (bytes, offsets) = records(&lengths);
    for window in [HEADER_BYTES, 200, 1 << 20] {
        assert!(corrupt_ranges(&bytes, window).is_empty());
        for bit in (0..bytes.len() * 8).step_by(13) {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let offset = (SUPERBLOCK_BYTES + bit / 8) as u64;
            let record = offsets.partition_point(|location| *location <= offset) - 1;
            let is_in_header = offset < offsets[record] + HEADER_BYTES as u64;
            let found = corrupt_ranges(&flipped, window);
            assert!(!found.is_empty(), "bit {bit} is not detected");
            assert_eq!(found[0].range.start, offsets[record], "bit {bit}");
            assert_eq!(found[0].needle.is_none(), is_in_header, "bit {bit}");
            // The following records are intact.
            let end = offsets.get(record + 1).copied().unwrap_or((SUPERBLOCK_BYTES + bytes.len()) as u64);
            assert_eq!(found.last().unwrap().range.end, end, "bit {bit}");
            assert!(found.windows(2).all(|two| two[0].range.end == two[1].range.start));
        }
    }
}

#[test]
fn zeroed_and_truncated_records_are_corrupt() {
    let (bytes, offsets) = records(&[100, 200, 300]);
    let mut holed = bytes.clone();
    let hole = (offsets[1] - SUPERBLOCK_BYTES as u64) as usize;
    holed[hole..hole + 64].fill(0);
    for window in [64, 1 << 20] {
        let found = corrupt_ranges(&holed, window);
        assert_eq!(
            (found[0].range.start, found.last().unwrap().range.end),
            (offsets[1], offsets[2]),
            "{found:?}"
        );
        let cut = corrupt_ranges(&bytes[..bytes.len() - 8], window);
        assert_eq!(cut.first().map(|corrupt_range| corrupt_range.range.start), Some(offsets[2]), "{cut:?}");
    }
}

#[test]
fn index_lists_all_offsets_before_and_after_packing() {
    let seeds = superblock().seeds();
    let mut index = Index::new();
    let offsets: std::collections::BTreeSet<u64> = (600..3600u64).map(|unit| unit * 8).collect();
    for location in &offsets {
        let cookie = Cookie(*location as u32);
        assert!(index.insert(seeds.name(KEY, cookie), *location, 5));
    }
    let all = |index: &Index| {
        let mut visited = Vec::new();
        (0..Index::SHARDS)
            .for_each(|shard| index.for_each_offset(shard, &mut |location| visited.push(location)));
        assert_eq!(visited.len(), index.len());
        visited.into_iter().collect::<std::collections::BTreeSet<u64>>()
    };
    assert_eq!(all(&index), offsets);
    assert!((0..Index::SHARDS).all(|shard| index.pack(shard)));
    assert_eq!(all(&index), offsets);
    assert!(index.remove(seeds.name(KEY, Cookie(8000)), 8000).is_some());
    assert!(!all(&index).contains(&8000));
}
