use crc32c::crc32c;
use hay_common::hashing::content_hash;
use hay_common::random::SeededRandom;

use super::*;

const CHUNK: usize = 2 * ANCHOR_BYTES as usize;

/// Two files in memory, and the work that was done on them.
#[derive(Default)]
struct Recorder<'a> {
    stored: &'a [u8],
    local: &'a [u8],
    read_bytes: usize,
    hashed_chunks: usize,
    anchors: usize,
    matched_bytes: u64,
}

impl Sides for Recorder<'_> {
    fn read_local(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let length = buffer.len();
        buffer.copy_from_slice(&self.local[offset as usize..][..length]);
        self.read_bytes += length;
        self.hashed_chunks += usize::from(length == CHUNK);
        Ok(())
    }

    fn read_stored(&mut self, ranges: &[Range<u64>]) -> io::Result<Vec<Vec<u8>>> {
        assert!(ranges.len() <= ANCHORS_PER_FETCH);
        self.anchors += ranges.len();
        Ok(ranges
            .iter()
            .map(|range| self.stored[range.start as usize..range.end as usize].to_vec())
            .collect())
    }

    fn matched(&mut self, bytes: u64) {
        self.matched_bytes += bytes;
    }
}

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    SeededRandom::shared(seed).fill(&mut bytes);
    bytes
}

/// Runs the matcher, and checks every match against the bytes.
fn find<'a>(stored: &'a [u8], local: &'a [u8]) -> (Matches, Recorder<'a>) {
    let mut chunks = Vec::new();
    for (number, data) in stored.chunks(CHUNK).enumerate() {
        let chunk = Chunk { hash: content_hash(data), size: data.len() as u32 };
        chunks.push(PlacedChunk { offset: (number * CHUNK) as u64, chunk });
    }
    let mut work = Recorder { stored, local, ..Recorder::default() };
    let matches = find_chunks(&chunks, local.len() as u64, &mut work).unwrap();
    let mut matched_bytes = 0;
    for (placed, data) in chunks.iter().zip(stored.chunks(CHUNK)) {
        let Some(found) = matches.get(&placed.offset) else { continue };
        assert!(local[found.offset as usize..].starts_with(data), "{placed:?}");
        assert_eq!(found.checksum, crc32c(data));
        matched_bytes += placed.size();
    }
    assert_eq!(work.matched_bytes, matched_bytes);
    (matches, work)
}

#[test]
fn unchanged_prefix_is_read_once_without_anchors() {
    let local = noise(0, 12 * CHUNK);
    for size in [0, 1, 9 * CHUNK + 5, local.len()] {
        let (_, work) = find(&local[..size], &local);
        assert_eq!((work.matched_bytes, work.read_bytes, work.anchors), (size as u64, size, 0));
    }
}

#[test]
fn truncated_file_keeps_its_whole_chunks() {
    let stored = noise(0, 12 * CHUNK);
    for size in [0, 1, CHUNK, 5 * CHUNK - 1] {
        assert_eq!(find(&stored, &stored[..size]).0.len(), size / CHUNK);
    }
}

#[test]
fn every_chunk_between_random_edits_is_found() {
    for seed in 1..=30 {
        let random = SeededRandom::shared(seed);
        let below = |end: usize| random.u32() as usize % end;
        let stored = noise(0, 32 * CHUNK + 16 + below(CHUNK - 16));
        let mut local = stored.clone();
        for region in (0..4).rev() {
            let start = region * 8 * CHUNK + below(3 * CHUNK);
            let length = 1 + below(2 * CHUNK);
            let (removed, inserted) = [(length, 0), (0, length), (length, length)][below(3)];
            local.splice(start..start + removed, noise(random.u64(), inserted));
        }
        let (matches, _) = find(&stored, &local);
        for (number, data) in stored.chunks(CHUNK).enumerate() {
            let found = matches.get(&((number * CHUNK) as u64)).map(|found| found.offset as usize);
            assert_eq!(found, memchr::memmem::find(&local, data), "seed {seed}, chunk {number}");
        }
    }
}

#[test]
fn anchor_is_found_across_a_block_boundary() {
    let stored = noise(0, CHUNK);
    for offset in [BLOCK_BYTES - ANCHOR_BYTES, BLOCK_BYTES - 1, BLOCK_BYTES] {
        let chunk = Chunk { hash: content_hash(&stored), size: CHUNK as u32 };
        let offset = offset - PlacedChunk { offset: 0, chunk }.anchor().start;
        let local = [vec![0; offset as usize], stored.clone(), vec![0; 7]].concat();
        assert_eq!(find(&stored, &local).0[&0].offset, offset);
    }
}

#[test]
fn unrelated_file_costs_few_anchors_and_one_hash() {
    let [stored, local] = [0, 1].map(|seed| noise(seed, 256 * CHUNK));
    let (matches, work) = find(&stored, &local);
    assert_eq!((matches.len(), work.hashed_chunks), (0, 1));
    assert!(work.anchors <= 24, "{}", work.anchors);
    assert!(probes(1 << 20).count() <= 64);
}

#[test]
fn repetitive_data_costs_few_hashes_for_each_anchor() {
    for period in [[0_u8; 4], [1, 2, 3, 4]] {
        let local = period.repeat(65 * CHUNK);
        // Every anchor occurs all over the local file, but no chunk does.
        let mut stored = period.repeat(64 * CHUNK);
        stored.chunks_mut(CHUNK).for_each(|chunk| chunk[CHUNK - 1] = 9);
        let (matches, work) = find(&stored, &local);
        assert!(matches.is_empty());
        assert!(work.anchors <= 24, "{}", work.anchors);
        assert!(
            work.hashed_chunks <= 1 + work.anchors * (2 + ANCHOR_CANDIDATES_MAX),
            "{}",
            work.hashed_chunks
        );
    }
}

#[test]
fn large_insertion_is_followed_despite_a_later_one() {
    let stored = noise(0, 4 * CHUNK);
    let local = [vec![0; ANCHOR_SEARCH_BYTES_MIN as usize + (1 << 20)], stored.clone(), vec![0]].concat();
    assert_eq!(find(&stored, &local).0.len(), 4);
}

#[test]
fn chunks_that_start_with_zeros_are_found() {
    let mut stored = noise(0, 16 * CHUNK);
    stored.chunks_mut(CHUNK).for_each(|chunk| chunk[..CHUNK / 2].fill(0));
    let local = [&[1][..], &stored, &[1]].concat();
    assert_eq!(find(&stored, &local).0.len(), 16);
}
