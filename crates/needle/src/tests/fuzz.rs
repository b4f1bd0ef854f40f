//! Fuzz tests. Each function in the first part takes arbitrary bytes as one kind of file and checks the
//! invariants of the decoded result. The inputs are valid files with seeded random damage. Half get their
//! checksums recomputed, to reach the code after the checksum checks.
//!
//! A *journal* is the file that records the deletions from a sealed volume. `Choices` is a seeded source of
//! random decisions.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{Cookie, NeedleKey};
use hay_common::limits::NEEDLE_BYTES_MAX;
use hay_simulated_disk::{Choices, damage, each_seed};

use super::{COOKIE, checkpoint, encode, record, state, superblock};
use crate::replay::REREADS_MAX;
use crate::*;

/// The largest window that a scan may request.
const WINDOW_BYTES_MAX: u64 = record_len(NEEDLE_BYTES_MAX as u32);

fn check_superblock(bytes: &[u8]) {
    if let Ok(block) = Superblock::decode(bytes) {
        assert_eq!(block.encode(), bytes[..SUPERBLOCK_BYTES]);
    }
}

fn check_state(bytes: &[u8]) {
    if let Ok(state) = State::decode(bytes) {
        assert_eq!(state.encode(), bytes);
    }
}

fn check_scrub(bytes: &[u8]) {
    if let Ok(scrub) = Scrub::decode(bytes, superblock().volume, superblock().incarnation) {
        assert_eq!(scrub.encode().len(), bytes.len());
        assert_eq!(Scrub::decode(&scrub.encode(), scrub.volume, scrub.incarnation), Ok(scrub));
    }
}

fn check_checkpoint(bytes: &[u8]) {
    let Ok((head, mut index, sections)) = Checkpoint::decode_any(bytes, bytes.len() as u64) else { return };
    // These lengths bound the memory that a read allocates.
    assert!(index.totals().lengths.0.iter().all(|longest| *longest as usize <= 2 * NEEDLE_BYTES_MAX));
    for section in sections {
        let own_bytes = &bytes[section.range.start as usize..section.range.end as usize];
        if head.load(&section, own_bytes, &mut index).is_err() {
            return;
        }
    }
    assert_eq!(encode(&head, &index), bytes);
}

/// Steps through the bytes as a sequence of records.
fn check_records(bytes: &[u8]) {
    let seeds = superblock().seeds();
    let mut at = 0;
    while at < bytes.len() {
        let rest = &bytes[at..];
        at += match step(seeds, at as u64, rest) {
            Step::Record { header, len, intact } => {
                check_record(seeds, at as u64, &rest[..len], header, intact);
                len
            }
            Step::More(needed) => {
                assert!(needed > rest.len() && needed as u64 <= WINDOW_BYTES_MAX, "{needed}");
                ALIGN_BYTES
            }
            Step::Zeros => ALIGN_BYTES,
            Step::Damage(_) => {
                let following = rest.get(ALIGN_BYTES..).unwrap_or_default();
                let distance = resync(seeds, (at + ALIGN_BYTES) as u64, following);
                distance.map_or(rest.len(), |distance| ALIGN_BYTES + distance)
            }
        };
    }
}

fn check_record(seeds: Seeds, offset: u64, found: &[u8], header: Header, intact: bool) {
    assert_eq!(header.encode(seeds, offset), found[..HEADER_BYTES]);
    assert_eq!(header.record_len(), found.len() as u64);
    let Header::Needle(needle) = header else {
        assert!(intact);
        return;
    };
    let data = &found[prefix_len(needle.length)..][..needle.length as usize];
    assert_eq!(intact, record(seeds, offset, needle, data) == found);
    let prefix = NeedlePrefix::decode(found, seeds, offset, needle.key, needle.cookie).unwrap();
    assert!(!intact || prefix.data(found) == Ok(data));
}

/// Replays from `from`, with `synced` bytes known to be durable. Checks that the index matches the records
/// before any torn tail, and that the outcome claims nothing beyond the file.
fn check_replay(seeds: Seeds, bytes: &[u8], from: u64, synced: u64) {
    let len = bytes.len() as u64;
    let (mut index, mut visited) = (Index::new(), Vec::new());
    let (mut windows, mut last, mut times) = (0, None, 0);
    let mut replay = Replay::new(seeds, from, len, synced);
    while let Some(range) = replay.next_range() {
        assert!(range.start < range.end && range.end <= len && range.end - range.start <= WINDOW_BYTES_MAX);
        let window = &bytes[range.start as usize..range.end as usize];
        replay.feed_with_visitor(window, &mut index, &mut |seen| visited.push(seen));
        windows += 1;
        // An offset may be requested again: for a re-read, and with a larger window for a long record.
        times = if last == Some(range.start) { times + 1 } else { 1 };
        assert!(last <= Some(range.start) && times <= 4, "the replay makes no progress");
        assert!(windows <= 2 + (len >> 18) + 2 * u64::from(REREADS_MAX), "{windows} windows of {len} bytes");
        last = Some(range.start);
    }
    let outcome = replay.finish();
    assert!(outcome.end <= len.max(from), "{outcome:?}");
    assert!(outcome.corrupt.len() as u64 <= outcome.corrupt_count);
    assert!(outcome.torn.is_none_or(|torn| torn == outcome.end && torn >= outcome.synced), "{outcome:?}");
    if outcome.corrupt_count == 0 {
        assert!(outcome.synced <= outcome.end, "{outcome:?}");
        assert!(outcome.end.is_multiple_of(ALIGN_BYTES as u64), "{outcome:?}");
    }

    let (mut alive, mut record_count) = (BTreeMap::new(), 0);
    for seen in visited.iter().filter(|seen| outcome.torn.is_none_or(|torn| seen.offset < torn)) {
        match seen.header {
            Header::Needle(needle) => {
                // The index rejects offsets within the superblock, which occur only in a journal.
                if seen.offset >= SUPERBLOCK_BYTES as u64 {
                    alive.insert(seen.offset, (seeds.name(needle.key, needle.cookie), needle.length));
                }
            }
            Header::Tombstone { key, cookie, offset } => {
                if alive.get(&offset).is_some_and(|(name, _)| *name == seeds.name(key, cookie)) {
                    alive.remove(&offset);
                }
            }
            Header::Batch(_) => continue,
        }
        record_count += 1;
    }
    assert_eq!((index.len(), outcome.records), (alive.len(), record_count));
    for (offset, (name, length)) in alive {
        let mut slots = index.candidates(name);
        assert!(slots.any(|slot| slot.offset == offset && slot.length_max >= length), "{offset}");
    }
}

fn check_volume(bytes: &[u8]) {
    let (start, len) = (SUPERBLOCK_BYTES as u64, bytes.len() as u64);
    let half = (len / 2).max(start).next_multiple_of(ALIGN_BYTES as u64);
    for (from, synced) in [(start, start), (start, len), (half, half)] {
        check_replay(superblock().seeds(), bytes, from, synced);
    }
}

fn check_journal(bytes: &[u8]) {
    check_replay(superblock().seeds().for_journal(), bytes, 0, 0);
}

/// Recomputes the checksum at the end of the first `len` bytes.
fn fix_checksum(bytes: &mut [u8], len: usize) {
    let len = len.min(bytes.len());
    if let Some(body) = len.checked_sub(4) {
        let crc = crc32c::crc32c(&bytes[..body]);
        bytes[body..len].copy_from_slice(&crc.to_le_bytes());
    }
}

fn fix_checkpoint_checksums(bytes: &mut [u8]) {
    fix_checksum(bytes, Checkpoint::HEADER_BYTES);
    let Ok((head, _, sections)) = Checkpoint::decode_any(bytes, bytes.len() as u64) else { return };
    let mut seed = crc32c::crc32c(head.incarnation.as_bytes());
    seed = crc32c::crc32c_append(seed, &head.volume.0.to_le_bytes());
    seed = crc32c::crc32c_append(seed, &head.covered.to_le_bytes());
    for (shard, section) in (0u32..).zip(sections) {
        let own_bytes = &mut bytes[section.range.start as usize..section.range.end as usize];
        let (body, sum) = own_bytes.split_at_mut(own_bytes.len() - 4);
        let crc = crc32c::crc32c_append(crc32c::crc32c_append(seed, &shard.to_le_bytes()), body);
        sum.copy_from_slice(&crc.to_le_bytes());
    }
}

/// Recomputes the checksums of everything that looks like a record.
fn fix_record_checksums(seeds: Seeds, bytes: &mut [u8], from: usize) {
    let mut at = from;
    while at + HEADER_BYTES <= bytes.len() {
        at += if bytes[at] == b'H' { fix_record_checksum(seeds, bytes, at) } else { ALIGN_BYTES };
    }
}

fn fix_record_checksum(seeds: Seeds, bytes: &mut [u8], at: usize) -> usize {
    let head = bytes[at..].first_chunk_mut::<HEADER_BYTES>().unwrap();
    let crc = seeds.header(at as u64, head.first_chunk().unwrap());
    head[HEADER_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
    let Ok((header, checksum)) = Header::decode(head, seeds, at as u64) else { return ALIGN_BYTES };
    let len = header.record_len() as usize;
    if let (Header::Needle(needle), Some(found)) = (header, bytes.get_mut(at..at + len)) {
        let (prefix, following) = found.split_at_mut(prefix_len(needle.length));
        let (data, padding) = following.split_at_mut(needle.length as usize);
        let mut checksums = Vec::new();
        BlockChecksums::of([&*data]).encode(checksum, &mut checksums);
        prefix[HEADER_BYTES..].copy_from_slice(&checksums);
        padding.fill(0);
    }
    len
}

/// Most needles are short. The long ones make a replay use several windows.
const LENGTHS: [usize; 12] = [0, 1, 7, 8, 60, 300, 1000, 3000, 65_536, 65_537, 200_000, 1_000_000];

/// Writes random batches of needles and tombstones as the appender would. A journal gets only tombstones.
fn write_batches(seeds: Seeds, bytes: &mut Vec<u8>, choices: &mut Choices) {
    let is_journal = bytes.is_empty();
    let mut names = vec![(NeedleKey(0), SUPERBLOCK_BYTES as u64)];
    for _ in 0..choices.below(8) {
        let start = bytes.len();
        bytes.resize(start + HEADER_BYTES, 0);
        let records = 1 + choices.below(4);
        for _ in 0..records {
            let offset = bytes.len() as u64;
            if is_journal || choices.one_in(4) {
                let (key, deleted) = names[choices.below(names.len() as u32) as usize];
                let tombstone = Header::Tombstone { key, cookie: COOKIE, offset: deleted };
                bytes.extend(tombstone.encode(seeds, offset));
                continue;
            }
            let kinds = if choices.one_in(60) { LENGTHS.len() as u32 } else { 8 };
            let len = LENGTHS[choices.below(kinds) as usize];
            // Include zeros and bytes that look like the start of a record.
            let data: Vec<u8> = (0..len).map(|i| [0, b'H', i as u8][i / 16 % 3]).collect();
            let key = NeedleKey(1 + names.len() as u128);
            names.push((key, offset));
            let header = NeedleHeader { key, cookie: COOKIE, codec: 1, length: len as u32 };
            bytes.extend(record(seeds, offset, header, &data));
        }
        let own_bytes = (bytes.len() - start - HEADER_BYTES) as u32;
        let batch = Batch { synced: start as u64, records, bytes: own_bytes, time_ms: 5 };
        let batch_header = Header::Batch(batch).encode(seeds, start as u64);
        bytes[start..start + HEADER_BYTES].copy_from_slice(&batch_header);
    }
}

fn volume(choices: &mut Choices) -> Vec<u8> {
    let mut bytes = superblock().encode();
    write_batches(superblock().seeds(), &mut bytes, choices);
    bytes.resize(bytes.len() + 40 * choices.below(100) as usize, 0);
    bytes
}

fn journal(choices: &mut Choices) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_batches(superblock().seeds().for_journal(), &mut bytes, choices);
    bytes
}

fn full_checkpoint(choices: &mut Choices) -> Vec<u8> {
    let (head, mut index) = checkpoint();
    let count = u64::from(choices.below(2000));
    for n in 0..count {
        let name = superblock().seeds().name(NeedleKey(u128::from(n)), Cookie(n as u32));
        assert!(index.insert(name, 8192 + 8 * n, (n * n % 9000) as u32));
    }
    encode(&Checkpoint { covered: 8192 + 8 * count, ..head }, &index)
}

fn random_state(choices: &mut Choices) -> Vec<u8> {
    let members = (0..choices.below(5)).map(|n| hay_common::ids::NodeId::from_random(n.into())).collect();
    let read_only = choices.flip().then(|| "ä".repeat(choices.below(40) as usize));
    State { members, read_only, filling: choices.flip(), compacted: choices.flip(), ..state() }.encode()
}

fn random_scrub(choices: &mut Choices) -> Vec<u8> {
    let (volume, incarnation) = (superblock().volume, superblock().incarnation);
    let damaged = (0..choices.below(50)).map(|n| u64::from(n) * 72).collect();
    Scrub { at: 4096, ended_ms: 5, damaged, ..Scrub::new(volume, incarnation) }.encode()
}

fn fuzz(
    seeds: u64,
    file: impl Fn(&mut Choices) -> Vec<u8>,
    fix_checksum: impl Fn(&mut [u8]),
    check: impl Fn(&[u8]),
) {
    each_seed(seeds, |choices| {
        let mut bytes = file(choices);
        check(&bytes);
        damage(&mut bytes, choices);
        if choices.flip() {
            fix_checksum(&mut bytes);
        }
        check(&bytes);
    });
}

#[test]
fn fuzz_superblock() {
    fuzz(4000, |_| superblock().encode(), |bytes| fix_checksum(bytes, SUPERBLOCK_BYTES), check_superblock);
}

#[test]
fn fuzz_state_file() {
    fuzz(20_000, random_state, |bytes| fix_checksum(bytes, usize::MAX), check_state);
}

#[test]
fn fuzz_scrub_file() {
    fuzz(20_000, random_scrub, |bytes| fix_checksum(bytes, usize::MAX), check_scrub);
}

#[test]
fn fuzz_checkpoint() {
    fuzz(1000, full_checkpoint, fix_checkpoint_checksums, check_checkpoint);
}

#[test]
fn fuzz_volume_replay() {
    let fix_checksum = |bytes: &mut [u8]| fix_record_checksums(superblock().seeds(), bytes, SUPERBLOCK_BYTES);
    fuzz(2000, volume, fix_checksum, |bytes| {
        check_records(bytes);
        check_volume(bytes);
    });
}

#[test]
fn fuzz_journal_replay() {
    fuzz(
        4000,
        journal,
        |bytes| fix_record_checksums(superblock().seeds().for_journal(), bytes, 0),
        check_journal,
    );
}

/// Flips up to three bits, which a CRC32C always detects: its Hamming distance is 4 up to 2^31 bits.
#[test]
fn up_to_three_flipped_bits_are_detected() {
    let start = SUPERBLOCK_BYTES as u64;
    let is_refused = |kind: u32, bytes: &[u8]| match kind {
        0 => Superblock::decode(bytes).is_err(),
        1 => State::decode(bytes).is_err(),
        2 => super::decode(bytes, superblock().volume, superblock().incarnation).is_err(),
        _ => {
            let mut replay = Replay::new(superblock().seeds(), start, bytes.len() as u64, start);
            while let Some(range) = replay.next_range() {
                replay.feed(&bytes[range.start as usize..range.end as usize], &mut Index::new());
            }
            let outcome = replay.finish();
            outcome.torn.is_some() || outcome.corrupt_count > 0
        }
    };
    each_seed(2000, |choices| {
        let kind = choices.below(4);
        let (mut bytes, from) = match kind {
            0 => (superblock().encode(), 0),
            1 => (random_state(choices), 0),
            2 => (full_checkpoint(choices), 0),
            _ => (volume(choices), SUPERBLOCK_BYTES),
        };
        if from == bytes.len() {
            return;
        }
        assert!(!is_refused(kind, &bytes));
        let all = 8 * (bytes.len() - from) as u32;
        let bits: BTreeSet<usize> = (0..=choices.below(3)).map(|_| choices.below(all) as usize).collect();
        bits.iter().for_each(|bit| bytes[from + bit / 8] ^= 1 << (bit % 8));
        assert!(is_refused(kind, &bytes), "kind {kind}, bits {bits:?}");
    });
}
