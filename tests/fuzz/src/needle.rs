//! Needles: a volume's records, stubs, the index of a cold object, and compressed data. The first byte chooses
//! the format. Checksums are computed here, so that mutations reach the fields.

use crc32c::crc32c;
use hay_common::codec::{Decoder, Encoder, Frames};
use hay_common::ids::{Cookie, Epoch, Incarnation, NeedleKey, VolumeId};
use hay_common::model::SizeClass;
use hay_common::tiers::ObjectName;
use hay_needle::erasure::CodedStub;
use hay_needle::{
    ALIGN_BYTES, Batch, BlockChecksums, HEADER_BYTES, Header, Index, IndexEntry, NeedleHeader, NeedlePrefix,
    ObjectIndex, Replay, SUPERBLOCK_BYTES, Seeds, Stub, prefix_len, verify,
};

/// The offset of the first record.
const START: u64 = SUPERBLOCK_BYTES as u64;

fn file_seeds() -> Seeds {
    Seeds::new(VolumeId(7), Incarnation::from_random(9))
}

pub fn seeds() -> Vec<Vec<u8>> {
    let (key, cookie, mut records) = (NeedleKey(5), Cookie(6), vec![b'r']);
    for header in [
        Header::Batch(Batch { synced: START, records: 1, bytes: 48, time_ms: 1 }),
        Header::Needle(NeedleHeader { key, cookie, codec: 0, length: 5 }),
        Header::Batch(Batch { synced: START + 80, records: 1, bytes: 32, time_ms: 2 }),
        Header::Tombstone { key, cookie, offset: START + 32 },
    ] {
        let end = records.len() + header.record_len() as usize;
        records.extend_from_slice(&header.encode(file_seeds(), 0)[..HEADER_BYTES - 4]);
        records.resize(end, 0);
    }
    let object = ObjectName { epoch: Epoch(3), file: Incarnation::from_random(9), nonce: 7 };
    let stub = Stub::new(1, &BlockChecksums::of([b"data".as_slice()]), object, 256);
    let index =
        ObjectIndex { class: SizeClass::Large, entries: vec![IndexEntry { key, cookie, stub }] }.encode();
    let compressed = |length: u32| {
        let data = Encoder::default().encode(&vec![1; length as usize]).unwrap();
        [vec![b'z'], length.to_le_bytes().to_vec(), data].concat()
    };
    let index = [b"i".as_slice(), &index[..index.len() - 4]].concat();
    vec![records, index, [vec![b's', 2, 0, 1], vec![0; 24]].concat(), compressed(600), compressed(70_000)]
}

pub fn check(input: &[u8]) -> bool {
    match input {
        [b'r', bytes @ ..] => check_records(&with_checksums(bytes.to_vec())),
        [b'i', bytes @ ..] => {
            let bytes = [bytes, crc32c(bytes).to_le_bytes().as_slice()].concat();
            ObjectIndex::decode(&bytes).inspect(|index| assert_eq!(index.encode(), bytes)).is_ok()
        }
        [b's', bytes @ ..] => {
            CodedStub::decode(bytes).inspect(|stub| assert_eq!(stub.encode(), bytes)).is_some()
        }
        [b'z', a, b, c, d, data @ ..] => check_compressed(data, u32::from_le_bytes([*a, *b, *c, *d])),
        _ => false,
    }
}

/// Adds the right checksums to those in the input: zero becomes valid, and anything else is damage.
fn with_checksums(mut bytes: Vec<u8>) -> Vec<u8> {
    for at in (0..bytes.len()).step_by(ALIGN_BYTES) {
        let (record, offset) = (&mut bytes[at..], START + at as u64);
        if record.len() < HEADER_BYTES || record[0] != b'H' {
            continue;
        }
        let checksum = file_seeds().header(offset, record.first_chunk().unwrap());
        let mut checksums = checksum.to_le_bytes().to_vec();
        let length = u32::from_le_bytes(*record[24..].first_chunk().unwrap());
        let (is_needle, start) = (record[2] & 0xf == 1, prefix_len(length));
        if is_needle && let Some(data) = record.get(start..start + length as usize) {
            BlockChecksums::of([data]).encode(checksum, &mut checksums);
        }
        record[HEADER_BYTES - 4..].iter_mut().zip(checksums).for_each(|(byte, right)| *byte ^= right);
    }
    bytes
}

/// Recovery, reads and the scrubber must agree.
fn check_records(bytes: &[u8]) -> bool {
    let (seeds, end) = (file_seeds(), START + bytes.len() as u64);
    let position = |offset: u64| (offset - START) as usize;
    let mut corrupt = Vec::new();
    assert_eq!(verify(seeds, START, bytes, true, &mut corrupt).bytes, bytes.len());
    for synced in [START, end] {
        let (mut replay, mut index, mut visited) =
            (Replay::new(seeds, START, end, synced), Index::new(), Vec::new());
        while let Some(range) = replay.next_range() {
            let window = &bytes[position(range.start)..position(range.end)];
            replay.feed_with_visitor(window, &mut index, &mut |seen| visited.push(seen));
        }
        let outcome = replay.finish();
        assert!(outcome.end <= end && outcome.torn.is_none_or(|torn| torn >= synced), "{outcome:?}");
        for seen in visited {
            let record = &bytes[position(seen.offset)..];
            assert_eq!(seen.header.encode(seeds, seen.offset), record[..HEADER_BYTES]);
            assert!(seen.intact || !corrupt.is_empty());
            if let Header::Needle(needle) = seen.header {
                let prefix =
                    NeedlePrefix::decode(record, seeds, seen.offset, needle.key, needle.cookie).unwrap();
                assert!(prefix.data(record).is_ok() || !seen.intact);
            }
        }
    }
    corrupt.is_empty()
}

/// A range must decode to the same bytes as the whole.
fn check_compressed(data: &[u8], length: u32) -> bool {
    let mut decoder = Decoder::default();
    let Ok(content) = decoder.decode_all(data, length) else { return false };
    let part = Frames::of(data, length).unwrap().part(length / 2..length, usize::MAX);
    let stored = &data[part.stored.start as usize..part.stored.end as usize];
    assert_eq!(decoder.part(stored, &part).unwrap(), content[length as usize / 2..]);
    true
}
