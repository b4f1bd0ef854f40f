//! Golden bytes, truncation at every length, and every bit of a small volume flipped.

mod fuzz;
mod indexes;
mod replays;
mod rows;
mod scrubs;

use hay_common::ids::{ClusterId, Cookie, Epoch, Incarnation, NeedleKey, NodeId, VolumeId};
use hay_common::model::SizeClass;

use super::*;

pub(super) fn superblock() -> Superblock {
    Superblock {
        cluster: ClusterId::from_slice(&(0..16).collect::<Vec<u8>>()).unwrap(),
        volume: VolumeId(7),
        incarnation: Incarnation::from_slice(&(16..32).collect::<Vec<u8>>()).unwrap(),
        epoch: Epoch(3),
        class: SizeClass::Small,
        created_ms: 1_700_000_000_000,
    }
}

const KEY: NeedleKey = NeedleKey(0xa0a1a2a3a4a5a6a7a8a9aaabacadaeaf);
const COOKIE: Cookie = Cookie(0xcafe_1234);

/// Encodes a needle's record as a writer would.
pub(super) fn record(seeds: Seeds, offset: u64, header: NeedleHeader, data: &[u8]) -> Vec<u8> {
    let mut out = Header::Needle(header).encode(seeds, offset).to_vec();
    let checksum = u32::from_le_bytes(*out.last_chunk().unwrap());
    let (front, back) = data.split_at(data.len() / 2);
    BlockChecksums::of([front, back]).encode(checksum, &mut out);
    out.extend_from_slice(data);
    out.resize(record_len(header.length) as usize, 0);
    out
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len() / 2).map(|i| u8::from_str_radix(&text[2 * i..2 * i + 2], 16).unwrap()).collect()
}

// The expected bytes come from an independent implementation of docs/formats/volumes.md.

#[test]
fn superblock_golden_bytes() {
    let bytes = superblock().encode();
    assert_eq!(bytes.len(), SUPERBLOCK_BYTES);
    let head = unhex(
        "484159564f4c554d0200010007000000000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f03000000000000000068e5cf8b010000",
    );
    assert_eq!(bytes[..head.len()], head);
    assert!(bytes[head.len()..4092].iter().all(|b| *b == 0));
    assert_eq!(bytes[4092..], unhex("16d37ab9"));
    assert_eq!(Superblock::decode(&bytes), Ok(superblock()));
}

fn decode_data(
    record: &[u8],
    seeds: Seeds,
    offset: u64,
    key: NeedleKey,
    cookie: Cookie,
) -> Result<&[u8], NeedleError> {
    NeedlePrefix::decode(record, seeds, offset, key, cookie)?.data(record)
}

#[test]
fn record_golden_bytes() {
    let seeds = superblock().seeds();
    let header = NeedleHeader { key: KEY, cookie: COOKIE, codec: 5, length: 5 };
    let needle = record(seeds, 4128, header, b"hello");
    assert_eq!(
        needle,
        unhex(
            "480251003412fecaa0a1a2a3a4a5a6a7a8a9aaabacadaeaf05000000aa2894f5e693e56f68656c6c6f00000000000000"
        )
    );
    assert_eq!(decode_data(&needle, seeds, 4128, KEY, COOKIE), Ok(&b"hello"[..]));
    let long: Vec<u8> = (0..70_000usize).map(|i| (i * 7 % 251) as u8).collect();
    let long = record(seeds, 4128, NeedleHeader { codec: 0, length: 70_000, ..header }, &long);
    assert_eq!(long.len(), 70_040);
    assert_eq!(
        long[..40],
        unhex("480201003412fecaa0a1a2a3a4a5a6a7a8a9aaabacadaeaf701101007abc939b84f0fe17c55790a1")
    );
    let tombstone = Header::Tombstone { key: KEY, cookie: COOKIE, offset: 4128 };
    let bytes = tombstone.encode(seeds, 4176);
    assert_eq!(bytes[..], unhex("480202003412fecaa0a1a2a3a4a5a6a7a8a9aaabacadaeaf040200007e3c7616"));
    assert_eq!(Header::decode(&bytes, seeds, 4176).unwrap().0, tombstone);
    let batch = Header::Batch(Batch { synced: 4096, records: 1, bytes: 48, time_ms: 1_700_000_000_123 });
    let bytes = batch.encode(seeds, 4096);
    assert_eq!(bytes[..], unhex("48020300010000000010000000000000300000007b68e5cf8b01000038ab090f"));
    assert_eq!(Header::decode(&bytes, seeds, 4096).unwrap().0, batch);
}

#[test]
fn checksums_do_not_depend_on_part_boundaries() {
    let data: Vec<u8> = (0..300_000usize).map(|i| (i * i % 251) as u8).collect();
    for len in [0, 1, 65_535, 65_536, 65_537, 131_072, 300_000] {
        let data = &data[..len];
        let checksums = BlockChecksums::of([data]);
        assert_eq!((checksums.total(), checksums.len()), (crc32c::crc32c(data), len));
        for part in [1000, 65_536, 100_000] {
            let parts = BlockChecksums::of(data.chunks(part));
            let (mut one, mut other) = (Vec::new(), Vec::new());
            checksums.encode(9, &mut one);
            parts.encode(9, &mut other);
            assert_eq!(
                (one.len(), parts.total()),
                (prefix_len(len as u32) - HEADER_BYTES, checksums.total())
            );
            assert_eq!(one, other);
            // The plain checksums can be recovered for use in another record.
            let stored = crate::checksums::StoredChecksums::new(9, len as u32, &one).unwrap();
            assert_eq!(stored.plain(len as u32), checksums);
        }
        assert_eq!(BlockChecksums::from_crc(len, crc32c::crc32c(data)).is_some(), len <= BLOCK_BYTES);
    }
}

#[test]
fn block_checksum_is_bound_to_its_position() {
    let seeds = superblock().seeds();
    let data: Vec<u8> = (0..200_000usize).map(|i| (i * 7 % 251) as u8).collect();
    let header = NeedleHeader { key: KEY, cookie: COOKIE, codec: 0, length: 200_000 };
    let bytes = record(seeds, 4128, header, &data);
    let prefix = NeedlePrefix::decode(&bytes[..PREFIX_BYTES_MAX], seeds, 4128, KEY, COOKIE).unwrap();
    let block = |n: usize| &data[n * BLOCK_BYTES..data.len().min((n + 1) * BLOCK_BYTES)];
    for n in 0..4 {
        assert!(prefix.checksums.verify(n, block(n)));
        assert!((0..4).all(|other| other == n || !prefix.checksums.verify(other, block(n))));
    }
    assert!(prefix.checksums.verify(1, &data[BLOCK_BYTES..]) && !prefix.checksums.verify(4, &[1]));
    let mut damaged = data[BLOCK_BYTES..2 * BLOCK_BYTES].to_vec();
    damaged[777] ^= 1;
    assert!(!prefix.checksums.verify(1, &damaged));
}

fn checkpoint() -> (Checkpoint, Index) {
    let block = superblock();
    let mut index = Index::new();
    assert!(index.insert(block.seeds().name(KEY, COOKIE), 4128, 5));
    let head =
        Checkpoint { volume: block.volume, incarnation: block.incarnation, covered: 4176, garbage: 64 };
    (head, index)
}

/// Encodes a whole checkpoint, section by section.
pub(super) fn encode(head: &Checkpoint, index: &Index) -> Vec<u8> {
    let (mut sections, mut counts) = (Vec::new(), Vec::new());
    for shard in 0..Index::SHARDS {
        let (bytes, count) = head.encode_section(index, shard).unwrap();
        sections.extend(bytes);
        counts.push(count);
    }
    let mut file = head.encode_header(index.totals(), &counts);
    assert_eq!(file.len(), Checkpoint::HEADER_BYTES);
    file.extend(sections);
    file
}

pub(super) fn decode(
    file: &[u8],
    volume: VolumeId,
    incarnation: Incarnation,
) -> Result<(Checkpoint, Index), CheckpointError> {
    let (head, mut index, sections) = Checkpoint::decode(file, file.len() as u64, volume, incarnation)?;
    for section in sections {
        let bytes = &file[section.range.start as usize..section.range.end as usize];
        head.load(&section, bytes, &mut index)?;
    }
    Ok((head, index))
}

#[test]
fn checkpoint_golden_bytes() {
    let (head, index) = checkpoint();
    let name = superblock().seeds().name(KEY, COOKIE);
    assert_eq!((name.shard, name.hash), (0x2c, 0x7ce2_7b48));
    let bytes = encode(&head, &index);
    assert_eq!((bytes.len(), crc32c::crc32c(&bytes)), (2813, 0x3510_5fcb));
    assert_eq!(bytes.len() as u64, Checkpoint::encoded_len(1));
    let (back, entries) = decode(&bytes, head.volume, head.incarnation).unwrap();
    assert_eq!((back, entries.digests()), (head, index.digests()));
    assert_eq!(entries.candidates(name).collect::<Vec<_>>(), [Slot { offset: 4128, length_max: 5 }]);
    let other = Incarnation::from_slice(&[9; 16]).unwrap();
    assert_eq!(decode(&bytes, head.volume, other).unwrap_err(), CheckpointError::Foreign);
}

fn state() -> State {
    let block = superblock();
    State {
        volume: block.volume,
        incarnation: block.incarnation,
        class: SizeClass::Small,
        epoch: Epoch(9),
        sealed: Some(4176),
        read_only: Some("fsync: Eingabefehler ä".to_owned()),
        incomplete: false,
        filling: false,
        compacted: false,
        members: Vec::new(),
    }
}

#[test]
fn state_file_golden_bytes() {
    assert_eq!(
        state().encode(),
        unhex(
            "48415953544154450200030007000000101112131415161718191a1b1c1d1e1f090000000000000050100000000000006673796e633a2045696e676162656665686c657220c3a40fcf7a2c"
        )
    );
    assert_eq!(State::decode(&state().encode()), Ok(state()));
    let incomplete = State { incomplete: true, ..state() };
    assert_eq!((incomplete.encode()[10], state().encode()[10]), (7, 3));
    assert_eq!(State::decode(&incomplete.encode()), Ok(incomplete));
    let plain = State { sealed: None, read_only: None, ..state() };
    assert_eq!(State::decode(&plain.encode()), Ok(plain));
    let member = |n| NodeId::from_slice(&[n; 16]).unwrap();
    let replicated = State {
        class: SizeClass::Large,
        filling: true,
        compacted: true,
        members: vec![member(0xaa), member(0xbb)],
        ..state()
    };
    assert_eq!(
        replicated.encode(),
        unhex(concat!(
            "484159535441544502003b0207000000101112131415161718191a1b1c1d1e1f09000000000000005010000000000000",
            "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaabbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb",
            "6673796e633a2045696e676162656665686c657220c3a4",
            "99208876"
        ))
    );
    assert_eq!(State::decode(&replicated.encode()), Ok(replicated));
    let long = State { read_only: Some("ä".repeat(2000)), ..state() };
    assert_eq!(State::decode(&long.encode()).unwrap().read_only.unwrap().len(), 1024);
}

#[test]
fn state_file_corrects_exactly_one_flipped_bit() {
    let flip = |bytes: &mut Vec<u8>, bit: usize| bytes[bit / 8] ^= 1 << (bit % 8);
    let mut bytes = state().encode();
    assert_eq!(State::correct_bit_flip(&bytes), None, "an intact file needs no correction");
    for bit in 0..8 * bytes.len() {
        flip(&mut bytes, bit);
        assert_eq!(State::correct_bit_flip(&bytes), Some(state()), "bit {bit}");
        let other = (bit * 7 + 11) % (8 * bytes.len());
        if other != bit {
            flip(&mut bytes, other);
            assert_eq!(State::correct_bit_flip(&bytes), None, "bits {bit} and {other}");
            flip(&mut bytes, other);
        }
        flip(&mut bytes, bit);
    }
    assert_eq!(State::correct_bit_flip(&[0; 5000]), None);
}

#[test]
fn unknown_version_is_distinguished_from_corruption() {
    for (mut bytes, at) in
        [(superblock().encode(), 8), (encode(&checkpoint().0, &checkpoint().1), 8), (state().encode(), 8)]
    {
        bytes[at] = 9;
        // A checkpoint's header has its own checksum.
        let body = bytes.len().min(if bytes.starts_with(b"HAYCHKPT") {
            Checkpoint::HEADER_BYTES
        } else {
            usize::MAX
        }) - 4;
        let crc = crc32c::crc32c(&bytes[..body]).to_le_bytes();
        bytes[body..body + 4].copy_from_slice(&crc);
        let block = superblock();
        let errors = [
            Superblock::decode(&bytes).err().map(|e| e.to_string()),
            decode(&bytes, block.volume, block.incarnation).err().map(|e| e.to_string()),
            State::decode(&bytes).err().map(|e| e.to_string()),
        ];
        assert_eq!(errors.iter().flatten().filter(|s| s.contains("version is 9")).count(), 1, "{errors:?}");
    }
}

#[test]
fn truncated_or_flipped_files_are_rejected() {
    let (head, index) = checkpoint();
    let block = superblock();
    type Decodes<'a> = &'a dyn Fn(&[u8]) -> bool;
    let files: [(Vec<u8>, Decodes<'_>); 3] = [
        (block.encode(), &|b| Superblock::decode(b).is_ok()),
        (encode(&head, &index), &|b| decode(b, block.volume, block.incarnation).is_ok()),
        (state().encode(), &|b| State::decode(b).is_ok()),
    ];
    for (bytes, decodes) in files {
        assert!(decodes(&bytes));
        for len in 0..bytes.len() {
            assert!(!decodes(&bytes[..len]), "cut to {len}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!decodes(&flipped), "bit {bit}");
        }
    }
}

#[test]
fn needle_decodes_only_with_its_offset_and_name() {
    let seeds = superblock().seeds();
    let header = NeedleHeader { key: KEY, cookie: COOKIE, codec: 0, length: 100 };
    let bytes = record(seeds, 4128, header, &[7; 100]);
    let needed = prefix_len(100) + 100;
    assert!(decode_data(&bytes[..needed], seeds, 4128, KEY, COOKIE).is_ok());
    for len in 0..needed {
        assert!(decode_data(&bytes[..len], seeds, 4128, KEY, COOKIE).is_err(), "cut to {len}");
    }
    for bit in 0..needed * 8 {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(decode_data(&flipped, seeds, 4128, KEY, COOKIE).is_err(), "bit {bit}");
    }
    let other = Seeds::new(VolumeId(8), superblock().incarnation);
    assert!(decode_data(&bytes, other, 4128, KEY, COOKIE).is_err(), "another volume");
    assert!(decode_data(&bytes, seeds.for_journal(), 4128, KEY, COOKIE).is_err(), "the journal");
    assert!(decode_data(&bytes, seeds, 4136, KEY, COOKIE).is_err(), "another offset");
    assert_eq!(decode_data(&bytes, seeds, 4128, NeedleKey(1), COOKIE), Err(NeedleError::DifferentNeedle));
    assert_eq!(decode_data(&bytes, seeds, 4128, KEY, Cookie(1)), Err(NeedleError::DifferentNeedle));
}

#[test]
fn every_bit_flip_in_a_multi_block_needle_is_detected() {
    let seeds = superblock().seeds();
    let data: Vec<u8> = (0..BLOCK_BYTES + 3).map(|i| (i * 7 % 251) as u8).collect();
    let header = NeedleHeader { key: KEY, cookie: COOKIE, codec: 0, length: data.len() as u32 };
    let mut bytes = record(seeds, 4128, header, &data);
    for bit in 0..(prefix_len(header.length) + data.len()) * 8 {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(decode_data(&bytes, seeds, 4128, KEY, COOKIE).is_err(), "bit {bit}");
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
    assert_eq!(decode_data(&bytes, seeds, 4128, KEY, COOKIE), Ok(&data[..]));
}

#[test]
fn average_overhead_is_at_most_forty_bytes() {
    let lengths = 1..=4096u32;
    let overhead: u64 = lengths.clone().map(|n| record_len(n) - u64::from(n)).sum();
    assert!(overhead <= 40 * lengths.count() as u64);
}
