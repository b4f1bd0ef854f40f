use std::collections::HashMap;

use hay_common::limits::{CHUNK_BYTES_MAX, NEEDLE_BYTES_MAX};
use hay_common::random::SeededRandom;
use sha2::{Digest, Sha256};

use super::*;

fn hash(data: &[u8]) -> ContentHash {
    ContentHash(Sha256::digest(data).into())
}

fn id(n: u128) -> DomainKeyId {
    DomainKeyId::from_random(n)
}

fn key(data: &[u8]) -> ContentKey {
    Secret([7; 32]).content_key(&hash(data))
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut data = vec![0; bytes];
    SeededRandom::shared(bytes as u64).fill(&mut data);
    data
}

fn encrypt(data: &[u8]) -> (EncryptionParams, Vec<u8>) {
    key(data).encrypt(id(1), Codec::PLAIN, data).unwrap()
}

fn decrypt(
    data: &[u8],
    params: EncryptionParams,
    stored: &[u8],
    range: Range<u32>,
) -> Result<Vec<u8>, CipherError> {
    let span = FrameSpan::new(range, stored.len() as u32);
    let part = stored.get(span.stored.start as usize..span.stored.end as usize).ok_or(CipherError)?;
    key(data).decrypt(params, &span, part)
}

fn decrypt_all(data: &[u8], params: EncryptionParams, stored: &[u8]) -> Result<Vec<u8>, CipherError> {
    decrypt(data, params, stored, 0..plaintext_bytes(stored.len() as u32)?)
}

/// The format must stay readable for as long as any disk holds it.
#[test]
fn golden_bytes_of_encrypted_content() {
    let secret = Secret([7; 32]);
    let (params, stored) = secret.content_key(&hash(b"abc")).encrypt(id(1), Codec::PLAIN, b"abc").unwrap();
    // Recompute the bytes with plain HMAC and AES-GCM, following docs/formats/other.md.
    let hmac = |key: &[u8], text: &[&[u8]]| -> [u8; 32] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &text.concat());
        tag.as_ref().try_into().unwrap()
    };
    let content = hmac(&[7; 32], &[b"haystore content 1: ", &hash(b"abc").0]);
    let salt = hmac(&content, &[b"haystore salt 1: ", &[0, 0], b"abc"]);
    assert_eq!(params.needle.0.to_be_bytes(), salt[..16]);
    let header = [&[1][..], id(1).as_bytes(), &salt[..16]].concat();
    let frames = hmac(&content, &[b"haystore frames 1: ", &header]);
    let mut frame = b"abc".to_vec();
    let nonce = Nonce::assume_unique_for_key([0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0]);
    cipher(&frames).unwrap().seal_in_place_append_tag(nonce, Aad::empty(), &mut frame).unwrap();
    assert_eq!(stored, [header, frame].concat());
}

#[test]
fn all_lengths_and_ranges_round_trip() {
    let first_frame_bytes = FRAME_BYTES - HEADER_BYTES;
    for bytes in [
        1,
        2,
        100,
        first_frame_bytes - 1,
        first_frame_bytes,
        first_frame_bytes + 1,
        first_frame_bytes + FRAME_BYTES,
        first_frame_bytes + FRAME_BYTES + 1,
        200_000,
    ] {
        let data = noise(bytes);
        let (params, stored) = encrypt(&data);
        assert_eq!(
            (stored.len(), plaintext_bytes(stored.len() as u32)),
            (ciphertext_bytes(bytes), Ok(bytes as u32))
        );
        assert_eq!(decrypt_all(&data, params, &stored).as_ref(), Ok(&data), "{bytes}");
        let offsets = [
            0,
            1,
            first_frame_bytes - 1,
            first_frame_bytes,
            first_frame_bytes + 1,
            first_frame_bytes + FRAME_BYTES,
            bytes / 2,
            bytes - 1,
            bytes,
        ];
        for from in offsets.into_iter().filter(|from| *from < bytes) {
            for to in offsets.into_iter().filter(|to| from < *to && *to <= bytes) {
                let part = decrypt(&data, params, &stored, from as u32..to as u32);
                assert_eq!(part.as_deref(), Ok(&data[from..to]), "{bytes}: {from}..{to}");
            }
        }
    }
    let last = FrameSpan::new(150_000..150_001, ciphertext_bytes(200_000) as u32);
    assert_eq!(last.stored.len(), FRAME_STORED_BYTES, "a byte takes one frame");
    assert!(ciphertext_bytes(CHUNK_BYTES_MAX) <= NEEDLE_BYTES_MAX);
    for invalid_length in [0, HEADER_BYTES, HEADER_BYTES + TAG_BYTES, FRAME_STORED_BYTES + TAG_BYTES] {
        assert_eq!(plaintext_bytes(invalid_length as u32), Err(CipherError), "{invalid_length}");
    }
}

#[test]
fn consecutive_reads_fetch_each_frame_once() {
    let (needle_bytes, limit) = (ciphertext_bytes(CHUNK_BYTES_MAX) as u32, 450_000);
    for first in [0, 1, 65_487, 70_000] {
        let (mut offset, mut previous_end) = (first, 0);
        while offset + limit < CHUNK_BYTES_MAX as u32 {
            let end = frame_aligned_end(offset..offset + limit);
            assert!(end > offset && end <= offset + limit);
            let stored = FrameSpan::new(offset..end, needle_bytes).stored;
            assert!(previous_end == 0 || stored.start == previous_end, "{first}: {offset}..{end}");
            (offset, previous_end) = (end, stored.end);
        }
    }
    assert_eq!(frame_aligned_end(70_000..70_010), 70_010, "it is within one frame");
}

#[test]
fn any_bit_flip_is_detected() {
    let data = noise(100);
    let (params, stored) = encrypt(&data);
    for bit in 0..stored.len() * 8 {
        let mut changed = stored.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(decrypt_all(&data, params, &changed), Err(CipherError), "bit {bit}");
    }
    let data = noise(150_000);
    let (params, stored) = encrypt(&data);
    for byte in (0..stored.len()).step_by(997).chain([stored.len() - 1]) {
        let mut changed = stored.clone();
        changed[byte] ^= 0x10;
        assert_eq!(decrypt_all(&data, params, &changed), Err(CipherError), "byte {byte}");
    }
}

#[test]
fn truncated_omitted_and_reordered_frames_are_detected() {
    let data = noise(3 * FRAME_BYTES);
    let (params, stored) = encrypt(&data);
    let frames: Vec<&[u8]> = stored.chunks(FRAME_STORED_BYTES).collect();
    assert_eq!(frames.len(), 4);
    for changed in [
        frames[..3].concat(),
        frames[..1].concat(),
        [frames[0], frames[2], frames[1], frames[3]].concat(),
        [frames[0], frames[1], frames[1], frames[3]].concat(),
        [frames[0], frames[2], frames[3]].concat(),
        [&stored[..], frames[2]].concat(),
        stored[..stored.len() - 1].to_vec(),
    ] {
        assert_eq!(decrypt_all(&data, params, &changed), Err(CipherError), "{}", changed.len());
    }
    // Substitute frames with the same numbers from another content, and then the whole other content.
    let other = noise(3 * FRAME_BYTES + 1)[1..].to_vec();
    let (other_params, other_stored) = encrypt(&other);
    let changed = [&stored[..FRAME_STORED_BYTES], &other_stored[FRAME_STORED_BYTES..]].concat();
    assert_eq!(decrypt_all(&data, params, &changed), Err(CipherError));
    assert_eq!(decrypt_all(&data, params, &other_stored), Err(CipherError));
    assert_eq!(
        decrypt_all(&data, other_params, &other_stored),
        Err(CipherError),
        "the key is that of the content"
    );
}

#[test]
fn encryption_is_deterministic_without_key_reuse() {
    let mut seen: HashMap<[u8; 32], (Vec<u8>, u16)> = HashMap::new();
    let content = noise(50);
    // One content can have different stored bytes, because releases may compress it differently.
    for n in 0..500_u32 {
        for codec in [Codec::PLAIN, Codec::ZSTD] {
            let data = [&content[..], &n.to_le_bytes()].concat();
            let (params, stored) = key(&content).encrypt(id(1), codec, &data).unwrap();
            assert_eq!(key(&content).encrypt(id(1), codec, &data).unwrap(), (params, stored));
            let frames = derive(&key(&content).0, "haystore frames 1: ", &[&header(params)]);
            assert_eq!(seen.insert(frames, (data, codec.number())), None);
        }
    }
    let mut nonces: Vec<_> =
        (0..1000).flat_map(|n| [false, true].map(|last| *nonce(n, last).as_ref())).collect();
    nonces.sort_unstable();
    nonces.dedup();
    assert_eq!(nonces.len(), 2000);
    // A different secret gives a different ciphertext and needle key.
    let (ours, theirs) = (encrypt(&content), Secret([8; 32]).content_key(&hash(&content)));
    let theirs = theirs.encrypt(id(2), Codec::PLAIN, &content).unwrap();
    assert_ne!((ours.0.needle, &ours.1[HEADER_BYTES..]), (theirs.0.needle, &theirs.1[HEADER_BYTES..]));
}

#[test]
fn rewrapped_key_is_bound_to_content_and_importer() {
    let (owner, importer, content) = (Secret([7; 32]), Secret([9; 32]), noise(9));
    let content_key = owner.content_key(&hash(&content));
    let wrapped = importer.wrap(&hash(&content), id(1), &content_key).unwrap();
    assert_eq!(wrapped.len(), 48);
    let unwrapped = importer.unwrap(&hash(&content), id(1), &wrapped).unwrap();
    assert_eq!(unwrapped.0, content_key.0);
    assert!(importer.unwrap(&hash(&content), id(2), &wrapped).is_err());
    assert!(importer.unwrap(&hash(b"other"), id(1), &wrapped).is_err());
    assert!(owner.unwrap(&hash(&content), id(1), &wrapped).is_err());
    for bit in 0..wrapped.len() * 8 {
        let mut changed = wrapped.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(importer.unwrap(&hash(&content), id(1), &changed).is_err(), "bit {bit}");
    }
}
