use std::io::Read;

use hay_simulated_disk::{damage, each_seed};
use proptest::prelude::*;

use super::*;
use crate::limits::CHUNK_BYTES_MAX;
use crate::random::SeededRandom;

/// Non-repeating bytes that compress to about a third.
fn text(seed: u64, len: usize) -> Vec<u8> {
    let random = SeededRandom::shared(seed);
    let mut bytes = Vec::with_capacity(len + 20);
    while bytes.len() < len {
        bytes.extend_from_slice(format!("line {:x} of many\n", random.u32()).as_bytes());
    }
    bytes.truncate(len);
    bytes
}

fn random_bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    SeededRandom::shared(seed).fill(&mut bytes);
    bytes
}

fn encode(content: &[u8]) -> Option<Vec<u8>> {
    Encoder::default().encode(content)
}

fn decode_all(data: &[u8], content_bytes: usize) -> Result<Vec<u8>, Damaged> {
    Decoder::default().decode_all(data, content_bytes as u32)
}

/// Frames produced by `zstd --no-check` 1.5.4 from 64 KiB of `a` and from 100 repetitions of `abc`.
const GOLDEN: [&str; 2] =
    ["28b52ffd6000ff5500001061610100fb7f1d6001", "28b52ffd602c0055000018616263010026aa6e08"];

#[test]
fn golden_bytes_are_read() {
    let [first, second] = GOLDEN.map(|frame| hex::decode(frame).unwrap());
    let content = [vec![b'a'; FRAME_BYTES], b"abc".repeat(100)].concat();
    assert_eq!(decode_all(&first, FRAME_BYTES).unwrap(), content[..FRAME_BYTES]);
    assert_eq!(decode_all(&second, 300).unwrap(), content[FRAME_BYTES..]);

    let mut table = hex::decode("502a4d1808000000").unwrap();
    table.extend_from_slice(&(first.len() as u32).to_le_bytes());
    table.extend_from_slice(&(second.len() as u32).to_le_bytes());
    let data = [table.clone(), first, second].concat();
    assert_eq!(decode_all(&data, content.len()).unwrap(), content);
    // Another zstd version may produce different frames, but the table header never changes.
    let encoded = encode(&content).unwrap();
    assert_eq!(encoded[..8], table[..8]);
    assert_eq!(table_bytes(content.len() as u32), table.len());
}

#[test]
fn contents_of_all_sizes_round_trip() {
    let mut encoder = Encoder::default();
    let mut decoder = Decoder::default();
    let edges = [FRAME_BYTES, 2 * FRAME_BYTES, 5 * FRAME_BYTES, CHUNK_BYTES_MAX];
    for len in [512, 4096].into_iter().chain(edges.into_iter().flat_map(|edge| [edge - 1, edge, edge + 1])) {
        let content = text(len as u64, len.min(CHUNK_BYTES_MAX));
        assert!(encoder.is_promising(&content), "{len}");
        let data = encoder.encode(&content).unwrap();
        assert!(data.len() <= stored_bytes_max(content.len()), "{len}");
        assert!(decoder.decode_all(&data, content.len() as u32).unwrap() == content, "{len}");
    }
}

#[test]
fn savings_below_ten_percent_are_not_stored() {
    let mut encoder = Encoder::default();
    for len in [1, 511, 4096, FRAME_BYTES, 10 * FRAME_BYTES + 3] {
        assert_eq!(encoder.encode(&random_bytes(1, len)), None, "{len}");
    }
    assert!(!encoder.is_promising(&random_bytes(1, 10 * FRAME_BYTES)));
    assert!(!encoder.is_promising(&text(1, 511)), "a very short content is not worth compressing");
    // The zeros compress to almost nothing, and must make up slightly more than a tenth.
    let mixed = |zeros: usize| [vec![0; zeros], random_bytes(2, 100 * KIB - zeros)].concat();
    assert_eq!(encoder.encode(&mixed(10 * KIB)), None);
    assert!(encoder.encode(&mixed(11 * KIB)).is_some());
    for (content, expected_max) in [(0, 0), (8, 0), (80, 72), (81, 72), (4096, 3680)] {
        assert_eq!(stored_bytes_max(content), expected_max, "{content}");
    }
}

#[test]
fn short_random_contents_are_not_compressed() {
    let mut encoder = Encoder::default();
    for len in [KIB, KIB + 1, 1500, 4096, 10_000, 16 * KIB] {
        let random_bytes = random_bytes(len as u64, len);
        assert!(!encoder.is_promising(&random_bytes), "{len} bytes");
        let letters = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
        let base64: Vec<u8> = random_bytes.iter().map(|byte| letters[usize::from(byte % 64)]).collect();
        assert!(encoder.is_promising(&base64) && encoder.encode(&base64).is_some(), "{len} bytes of base64");
        // The numbers differ only in their first two bytes.
        let number = |two: &[u8]| [two, &[1, 2, 3, 4, 5, 6]].concat();
        let numbers: Vec<u8> = random_bytes.chunks(2).take(len / 8).flat_map(number).collect();
        assert!(encoder.is_promising(&numbers), "{len} bytes of numbers");
    }
    for piece in include_bytes!("mod.rs").chunks_exact(KIB) {
        assert!(encoder.is_promising(piece), "{}", String::from_utf8_lossy(piece));
    }
    // Use the test binary as input: nearly all of its compressible pieces must be recognized as such.
    // Exceptions are data that looks random, such as cipher tables.
    let mut program = Vec::new();
    let file = std::fs::File::open(std::env::current_exe().unwrap()).unwrap();
    file.take(4 << 20).read_to_end(&mut program).unwrap();
    let pieces = program
        .as_chunks::<4096>()
        .0
        .iter()
        .map(|piece| &piece[..])
        .filter(|piece| encoder.encode(piece).is_some());
    let pieces: Vec<&[u8]> = pieces.collect();
    let skipped = pieces.iter().filter(|piece| !encoder.is_promising(piece)).count();
    assert!(
        pieces.len() > 100 && skipped <= pieces.len() / 100,
        "{skipped} of {} compressible pieces were skipped",
        pieces.len()
    );
}

#[test]
fn range_reads_only_overlapping_frames() {
    let content = text(3, 10 * FRAME_BYTES - 100);
    let data = encode(&content).unwrap();
    let frames = Frames::of(&data, content.len() as u32).unwrap();
    let mut decoder = Decoder::default();
    let frame = FRAME_BYTES as u32;
    let end = content.len() as u32;
    for (range, count) in [
        (0..1, 1),
        (0..frame, 1),
        (0..frame + 1, 2),
        (frame - 1..frame + 1, 2),
        (frame..2 * frame, 1),
        (frame + 5..4 * frame - 5, 3),
        (end - 1..end, 1),
        (0..end, 10),
    ] {
        let part = frames.part(range.clone(), usize::MAX);
        assert_eq!((part.frames.len(), part.content.clone()), (count, range.clone()));
        let stored = &data[part.stored.start as usize..part.stored.end as usize];
        let requested = &content[range.start as usize..range.end as usize];
        assert!(decoder.part(stored, &part).unwrap() == requested, "{range:?}");
    }
    assert_eq!(frames.part(end..end, usize::MAX).frames.len(), 0);
}

#[test]
fn range_is_split_to_fit_the_memory_limit() {
    let content = text(4, 20 * FRAME_BYTES);
    let data = encode(&content).unwrap();
    let frames = Frames::of(&data, content.len() as u32).unwrap();
    for memory_limit in [1, 2 * FRAME_BYTES, 7 * FRAME_BYTES] {
        let (mut at, end) = (1000, content.len() as u32 - 1000);
        while at < end {
            let part = frames.part(at..end, memory_limit);
            let memory_bytes: usize = part.frames.iter().map(|f| f.stored.len() + f.content.len()).sum();
            assert!(
                memory_bytes <= memory_limit || part.frames.len() == 1,
                "{memory_bytes} bytes exceed the limit of {memory_limit}"
            );
            assert_eq!(part.content.start, at);
            assert!(part.content.end > at, "no progress at {at}");
            at = part.content.end;
        }
        assert_eq!(at, end);
    }
}

#[test]
fn truncated_or_extended_data_is_rejected() {
    for len in [1000, 2 * FRAME_BYTES + 1000] {
        let content = text(5, len);
        let data = encode(&content).unwrap();
        // Truncate the short content at every length, and the long one at a representative subset.
        let step = data.len() / 2_000 + 1;
        for cut in (0..data.len()).filter(|cut| cut % step == 0 || *cut < 100) {
            assert!(decode_all(&data[..cut], len).is_err(), "truncated at {cut}");
        }
        assert!(decode_all(&[&data[..], &[0]].concat(), len).is_err());
        assert!(decode_all(&[&data[..], &data[..]].concat(), len).is_err());
        for other in [0, 1, len - 1, len + 1, CHUNK_BYTES_MAX, u32::MAX as usize] {
            assert!(decode_all(&data, other).is_err(), "accepted as {other} bytes");
        }
    }
}

#[test]
fn flipped_bits_never_panic_or_exceed_the_size() {
    let content = text(6, FRAME_BYTES + 2000);
    let data = encode(&content).unwrap();
    let mut decoder = Decoder::default();
    let table = table_bytes(content.len() as u32);
    for at in (0..data.len()).filter(|at| *at < 200 || at % 97 == 0) {
        for bit in 0..8 {
            let mut flipped = data.clone();
            flipped[at] ^= 1 << bit;
            let decoded = decoder.decode_all(&flipped, content.len() as u32);
            assert!(at >= table || decoded.is_err(), "bit {bit} of byte {at} of the table");
            // Frame contents are protected by the volume store's checksums, not by the codec.
            assert!(decoded.is_err() || decoded.is_ok_and(|d| d.len() == content.len()));
        }
    }
    // The failures leave no state in the decoder.
    assert!(decoder.decode_all(&data, content.len() as u32).unwrap() == content);
}

#[test]
fn frame_with_wrong_declared_size_is_rejected() {
    // About 20 bytes that expand to 64 KiB where 1,000 bytes are expected, and the reverse.
    let bomb = encode(&vec![0; FRAME_BYTES]).unwrap();
    assert!(bomb.len() < 100);
    assert_eq!(decode_all(&bomb, 1000), Err(Damaged("a frame declares the wrong content size")));
    let small = encode(&vec![0; 1000]).unwrap();
    assert_eq!(decode_all(&small, FRAME_BYTES), Err(Damaged("a frame declares the wrong content size")));
    // Two frames instead of one, with the correct total length.
    let two = encode(&vec![0; 600]).unwrap().repeat(2);
    assert_eq!(decode_all(&two, 1200), Err(Damaged("invalid zstd frame")));
    // The header declares a smaller size than the blocks decode to.
    let mut forged = small.clone();
    let size = forged.windows(2).position(|w| w == (1000u16 - 256).to_le_bytes()).unwrap();
    forged[size..size + 2].copy_from_slice(&(900u16 - 256).to_le_bytes());
    assert_eq!(decode_all(&forged, 900), Err(Damaged("a frame cannot be decoded")));
}

/// Adjusts the table so that the frame lengths add up to the length of the data.
fn fix_table(data: &mut [u8], content_bytes: usize) {
    let table = table_bytes(content_bytes as u32);
    if table == 0 || data.len() < table {
        return;
    }
    let length = |data: &[u8], at: usize| u32::from_le_bytes(*data[at..].first_chunk().unwrap());
    let others: u32 = (8..table - 4).step_by(4).fold(0, |sum: u32, at| sum.wrapping_add(length(data, at)));
    let last = (data.len() as u32 - table as u32).wrapping_sub(others);
    data[table - 4..table].copy_from_slice(&last.to_le_bytes());
}

#[test]
fn fuzzed_data_decodes_to_the_declared_size_or_fails() {
    let mut decoder = Decoder::default();
    let contents = [600, FRAME_BYTES, 3 * FRAME_BYTES + 5000].map(|len| text(len as u64, len));
    let encoded = contents.each_ref().map(|content| encode(content).unwrap());
    let mut decoded = 0;
    each_seed(1500, |choices| {
        let which = choices.below(3) as usize;
        let (mut data, len) = (encoded[which].clone(), contents[which].len());
        damage(&mut data, choices);
        if choices.flip() {
            fix_table(&mut data, len);
        }
        let len = if choices.one_in(4) { choices.below(300_000) as usize } else { len };
        if let Ok(content) = decode_all(&data, len) {
            assert_eq!(content.len(), len);
            decoded += 1;
        }
        // Also read a range of the same data, using only the table.
        let table = &data[..table_bytes(len as u32).min(data.len())];
        if let Ok(frames) = Frames::parse(table, len as u32, data.len() as u32) {
            let from = choices.below(len as u32);
            let part = frames.part(from..len as u32, 2 * FRAME_BYTES);
            let stored = &data[part.stored.start as usize..part.stored.end as usize];
            let content = decoder.part(stored, &part);
            assert!(content.is_err() || content.is_ok_and(|content| content.len() == part.content.len()));
        }
    });
    assert!(decoded > 0 || std::env::var_os("HAY_SEED").is_some(), "no input passed validation");
    assert!(
        decoder.decode_all(&encoded[2], contents[2].len() as u32).unwrap() == contents[2],
        "failures changed the decoder's state"
    );
}

proptest! {
    #[test]
    fn any_content_round_trips(
        pieces in prop::collection::vec((any::<u8>(), 1usize..50_000, any::<bool>()), 1..8),
        range in (0.0..1.0f64, 0.0..1.0f64),
    ) {
        let piece = |(seed, len, is_text): &(u8, usize, bool)| match is_text {
            true => text(u64::from(*seed), *len),
            false => random_bytes(u64::from(*seed), *len),
        };
        let content: Vec<u8> = pieces.iter().flat_map(piece).collect();
        let Some(data) = encode(&content) else { return Ok(()) };
        prop_assert!(decode_all(&data, content.len()).unwrap() == content);
        let at = |fraction: f64| (fraction * content.len() as f64) as u32;
        let (from, to) = (at(range.0.min(range.1)), at(range.0.max(range.1)));
        let part = Frames::of(&data, content.len() as u32).unwrap().part(from..to, usize::MAX);
        let stored = &data[part.stored.start as usize..part.stored.end as usize];
        let decoded = Decoder::default().part(stored, &part).unwrap();
        prop_assert!(decoded == content[from as usize..to as usize]);
    }

    #[test]
    fn arbitrary_bytes_never_panic(
        mut bytes in prop::collection::vec(any::<u8>(), 0..400),
        size in 0u32..200_000, header_kind in 0..3,
    ) {
        // Without a valid magic number, most inputs would be rejected immediately.
        match header_kind {
            1 => bytes.splice(..bytes.len().min(4), FRAME_MAGIC).for_each(drop),
            2 => {
                let count = size.div_ceil(FRAME_BYTES as u32);
                let table = [0x184d_2a50, 4 * count].map(u32::to_le_bytes).concat();
                bytes.splice(..bytes.len().min(8), table).for_each(drop);
            }
            _ => {}
        }
        if let Ok(content) = decode_all(&bytes, size as usize) {
            prop_assert_eq!(content.len(), size as usize);
        }
    }
}
