//! Tests that an on-disk index gives the same results as an in-memory one.

use std::collections::BTreeMap;

use hay_common::ids::{Cookie, Incarnation, NeedleKey, VolumeId};

use crate::{Change, Changes, Checkpoint, CheckpointError, Index, NeedleIdHash, RowKeys, SUPERBLOCK_BYTES};

const VOLUME: VolumeId = VolumeId(7);

/// Uses few distinct names, so that several needles share one.
fn name(n: u64) -> NeedleIdHash {
    NeedleIdHash::new(VOLUME, NeedleKey(u128::from(n) % 200), Cookie(1))
}

fn offset(n: u64) -> u64 {
    SUPERBLOCK_BYTES as u64 + n * 64
}

#[test]
fn rows_with_changes_match_an_in_memory_index() {
    let keys = RowKeys::new(VOLUME, Incarnation::from_random(5));
    let (mut index, mut changes) = (Index::new(), Changes::default());
    let mut rows: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    for n in 0..3_000u64 {
        let length = (n * 7919 % 5_000) as u32;
        assert!(index.insert(name(n), offset(n), length) && changes.insert(name(n), offset(n), length));
        assert!(!changes.insert(name(n), offset(n), length));
        if n % 3 == 0 {
            // Remove old and new needles, and some that were already removed.
            let victim = n * 31 % (n + 1);
            let row = rows.get(&keys.of(name(victim))).cloned().unwrap_or_default();
            let removed = index.remove(name(victim), offset(victim));
            assert_eq!(changes.remove(name(victim), offset(victim), &row), removed, "{victim}");
        }
        if n % 250 == 0 {
            for same_name in changes.list().chunk_by(|a, b| a.name == b.name) {
                let row = rows.entry(keys.of(same_name[0].name)).or_default();
                *row = Change::merged(row, same_name);
            }
            rows.retain(|_, row| !row.is_empty());
            if n % 500 == 0 {
                changes.clear();
            }
        }
        let row = rows.get(&keys.of(name(n / 2))).cloned().unwrap_or_default();
        assert!(changes.candidates(name(n / 2), &row).eq(index.candidates(name(n / 2))), "{n}");
        assert_eq!(changes.totals(), index.totals());
    }
    // The rows and changes together list the same offsets as the in-memory index.
    let mut locations = Vec::new();
    for (key, row) in &rows {
        changes
            .for_each_row_offset(RowKeys::name(key).unwrap(), row, &mut |location| locations.push(location));
    }
    (0..Index::SHARDS)
        .for_each(|shard| changes.for_each_pending_offset(shard, &mut |location| locations.push(location)));
    let mut expected = Vec::new();
    (0..Index::SHARDS)
        .for_each(|shard| index.for_each_offset(shard, &mut |location| expected.push(location)));
    locations.sort_unstable();
    expected.sort_unstable();
    assert_eq!(locations, expected);

    // Convert the index to rows and back.
    let mut converted = Changes::new(index.totals().clone());
    (0..Index::SHARDS).for_each(|shard| converted.add_shard(&index, shard));
    rows.clear();
    for same_name in converted.list().chunk_by(|a, b| a.name == b.name) {
        rows.insert(keys.of(same_name[0].name), Change::merged(&[], same_name));
    }
    let mut loaded = Index::for_rows(index.totals());
    for shard in 0..Index::SHARDS {
        let (from, to) = keys.shard(shard);
        assert!(loaded.load_rows(shard, rows.range(from..to).map(|(key, row)| (&key[..], &row[..]))));
        assert_eq!(loaded.differences(&index, shard), Default::default());
    }
    assert_eq!(loaded.totals(), index.totals());
    assert!(keys.header() < &rows.keys().next().unwrap()[..] && *rows.keys().last().unwrap() < keys.end());
    assert!(keys.end() < RowKeys::END.to_vec());
}

#[test]
fn header_row_rejects_corruption_and_other_volumes() {
    let incarnation = Incarnation::from_random(5);
    let mut index = Index::new();
    (0..100).for_each(|n| assert!(index.insert(name(n), offset(n), n as u32)));
    let head = Checkpoint { volume: VOLUME, incarnation, covered: offset(100), garbage: 64 };
    let row = head.encode_row(index.totals());
    assert_eq!(Checkpoint::decode_row(&row, VOLUME, incarnation), Ok((head, index.totals().clone())));
    for other in [(VolumeId(8), incarnation), (VOLUME, Incarnation::from_random(6))] {
        assert_eq!(Checkpoint::decode_row(&row, other.0, other.1), Err(CheckpointError::Foreign));
    }
    for at in 0..row.len() {
        let mut damaged = row.clone();
        damaged[at] ^= 1 << (at % 8);
        assert_eq!(
            Checkpoint::decode_row(&damaged, VOLUME, incarnation),
            Err(CheckpointError::Damaged),
            "{at}"
        );
        assert_eq!(
            Checkpoint::decode_row(&row[..at], VOLUME, incarnation),
            Err(CheckpointError::Damaged),
            "{at}"
        );
    }
}
