//! Encrypts and authenticates objects with AES-256-GCM. Each object has its own key.
//!
//! ```text
//! point or part   "hayOffs" | version (1) | salt (16) | ciphertext of the zstd frame | tag (16)
//! data object     for each content, for each 64 KiB of it: ciphertext | tag (16)
//! ```

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use hay_common::ids::{ClusterId, ContentHash};
use hay_common::offsite::{ObjectId, Placement};
use hay_metadata::offsite::PlacedContent;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce};
use ring::hkdf::{HKDF_SHA256, Prk};

use crate::error::OffsiteError;

const PURPOSE: &str = "the off-site copy";
const MAGIC: &[u8; 7] = b"hayOffs";
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 24;
const FRAME_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;

/// Names a cluster's objects, and encrypts them.
#[derive(Clone)]
pub struct OffsiteKey {
    pub cluster: ClusterId,
    secret: [u8; 32],
    /// The secrets of the cluster key's other seeds, which only decrypt.
    others: Vec<[u8; 32]>,
}

impl fmt::Debug for OffsiteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsiteKey").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

fn nonce(offset: u64) -> Nonce {
    let [nonce @ .., _, _, _, _] = u128::from(offset).to_le_bytes();
    Nonce::assume_unique_for_key(nonce)
}

fn cipher_error(_: ring::error::Unspecified) -> OffsiteError {
    OffsiteError::other("cannot encrypt an off-site object")
}

pub(crate) fn data_name(object: ObjectId) -> String {
    format!("data/{object}")
}

/// The part of its object that holds a content.
pub fn extent(content: &PlacedContent) -> Range<u64> {
    frames(content, &(0..content.stored_bytes))
}

/// The part of its object with the frames that cover a range of a content.
pub(crate) fn frames(content: &PlacedContent, range: &Range<u32>) -> Range<u64> {
    let frame = FRAME_BYTES as u64;
    let position = |at: u64| u64::from(content.placement.offset) + at + at.div_ceil(frame) * TAG_BYTES as u64;
    let end = u64::from(range.end).next_multiple_of(frame).min(content.stored_bytes.into());
    position(u64::from(range.start) / frame * frame)..position(end)
}

impl OffsiteKey {
    /// `derive` returns the cluster key's secret for a purpose.
    pub fn new(cluster: ClusterId, derive: impl FnOnce(&str) -> [u8; 32]) -> Self {
        Self { cluster, secret: derive(PURPOSE), others: Vec::new() }
    }

    /// Also decrypts the objects of another seed of the cluster key.
    pub fn also_reading(mut self, derive: impl FnOnce(&str) -> [u8; 32]) -> Self {
        self.others.push(derive(PURPOSE));
        self
    }

    /// Objects do not name their secret, so `open` gets each in turn.
    fn try_each(
        &self,
        mut open: impl FnMut(&[u8; 32]) -> Result<Bytes, OffsiteError>,
    ) -> Result<Bytes, OffsiteError> {
        let mut result = open(&self.secret);
        for secret in &self.others {
            if matches!(result, Err(OffsiteError::Damaged { .. })) {
                result = open(secret);
            }
        }
        result
    }

    /// The key depends on the name, so no object can stand in for another.
    fn for_object(secret: &[u8; 32], name: &str, header: &[u8]) -> Result<LessSafeKey, OffsiteError> {
        let (secret, info) = (Prk::new_less_safe(HKDF_SHA256, secret), [name.as_bytes(), &[0], header]);
        Ok(LessSafeKey::new(secret.expand(&info, &AES_256_GCM).map_err(cipher_error)?.into()))
    }

    pub(crate) fn encrypt(&self, name: &str, salt: u128, plain: &[u8]) -> Result<Bytes, OffsiteError> {
        let header = [&MAGIC[..], &[VERSION], &salt.to_le_bytes()].concat();
        let mut body = zstd::bulk::compress(plain, 1).map_err(OffsiteError::other)?;
        let key = Self::for_object(&self.secret, name, &header)?;
        let tag = key.seal_in_place_separate_tag(nonce(0), Aad::empty(), &mut body).map_err(cipher_error)?;
        Ok([&header, &body, tag.as_ref()].concat().into())
    }

    pub(crate) fn decrypt(
        &self,
        name: &str,
        object: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Bytes, OffsiteError> {
        if self.others.is_empty() {
            return Self::open(&self.secret, name, object, bytes_max);
        }
        // A failed attempt overwrites its input.
        self.try_each(|secret| Self::open(secret, name, object.clone(), bytes_max))
    }

    fn open(
        secret: &[u8; 32],
        name: &str,
        mut object: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Bytes, OffsiteError> {
        let altered = || OffsiteError::altered(name);
        let (header, body) = object.split_at_mut_checked(HEADER_BYTES).ok_or_else(altered)?;
        let key = Self::for_object(secret, name, header)?;
        let compressed = key.open_in_place(nonce(0), Aad::empty(), body).map_err(|_| altered())?;
        // The version is authentic by now, so it is not mistaken for corruption.
        if header.get(MAGIC.len()) != Some(&VERSION) {
            return Err(OffsiteError::other(format!("the off-site object {name} needs a newer release")));
        }
        let bytes = zstd::zstd_safe::get_frame_content_size(compressed).ok().flatten().ok_or_else(altered)?;
        zstd::bulk::decompress(compressed, bytes_max.min(bytes as usize))
            .map(Bytes::from)
            .map_err(|_| altered())
    }

    /// Builds a data object. A frame is bound to its offset and to its content's hash.
    pub(crate) fn encrypt_contents(
        &self,
        object: ObjectId,
        contents: Vec<(ContentHash, Bytes)>,
    ) -> Result<(Bytes, Vec<Placement>), OffsiteError> {
        let key = Self::for_object(&self.secret, &data_name(object), &[])?;
        let sizes =
            contents.iter().map(|(_, data)| data.len() + data.len().div_ceil(FRAME_BYTES) * TAG_BYTES);
        let (mut bytes, mut placements) = (Vec::with_capacity(sizes.sum()), Vec::new());
        for (hash, data) in contents {
            placements
                .push(Placement { object, offset: bytes.len().try_into().map_err(OffsiteError::other)? });
            for frame in data.chunks(FRAME_BYTES) {
                let at = bytes.len();
                bytes.extend_from_slice(frame);
                let tag = key.seal_in_place_separate_tag(
                    nonce(at as u64),
                    Aad::from(hash.0),
                    bytes.split_at_mut(at).1,
                );
                bytes.extend_from_slice(tag.map_err(cipher_error)?.as_ref());
            }
        }
        Ok((bytes.into(), placements))
    }

    /// Returns a range of a content. `fetched` holds the object's bytes from `start` on.
    pub(crate) fn decrypt_content(
        &self,
        content: &PlacedContent,
        range: &Range<u32>,
        start: u64,
        fetched: &[u8],
    ) -> Result<Bytes, OffsiteError> {
        self.try_each(|secret| Self::open_content(secret, content, range, start, fetched))
    }

    fn open_content(
        secret: &[u8; 32],
        content: &PlacedContent,
        range: &Range<u32>,
        start: u64,
        fetched: &[u8],
    ) -> Result<Bytes, OffsiteError> {
        let (name, span) = (data_name(content.placement.object), frames(content, range));
        let (key, altered) = (Self::for_object(secret, &name, &[])?, || OffsiteError::altered(&name));
        let stored =
            fetched.get((span.start - start) as usize..(span.end - start) as usize).ok_or_else(altered)?;
        let mut plain = Vec::with_capacity(stored.len());
        for (frame, offset) in
            stored.chunks(FRAME_BYTES + TAG_BYTES).zip(span.step_by(FRAME_BYTES + TAG_BYTES))
        {
            let at = plain.len();
            plain.extend_from_slice(frame);
            key.open_in_place(nonce(offset), Aad::from(content.hash.0), plain.split_at_mut(at).1)
                .map_err(|_| altered())?;
            plain.truncate(plain.len() - TAG_BYTES);
        }
        let (plain, skipped) = (Bytes::from(plain), range.start as usize % FRAME_BYTES);
        plain.get(skipped..skipped + range.len()).map(|wanted| plain.slice_ref(wanted)).ok_or_else(altered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(seed: u8) -> OffsiteKey {
        OffsiteKey::new(ClusterId::from_random(1), |_| [seed; 32])
    }

    #[test]
    fn any_change_of_a_metadata_object_is_damage() {
        let object = key(1).encrypt("points/1", 7, b"some rows").unwrap().to_vec();
        assert_eq!(key(1).decrypt("points/1", object.clone(), 9).unwrap(), "some rows");
        let is_damaged = |seed, name, bytes: &[u8], max| {
            key(seed).decrypt(name, bytes.to_vec(), max) == Err(OffsiteError::altered(name))
        };
        assert!(is_damaged(2, "points/1", &object, 9), "another key");
        assert!(is_damaged(1, "points/2", &object, 9), "another name");
        assert!(is_damaged(1, "points/1", &object, 8), "too large");
        for at in 0..object.len() {
            let mut altered = object.clone();
            altered[at] ^= 2;
            assert!(
                is_damaged(1, "points/1", &altered, 9) && is_damaged(1, "points/1", &object[..at], 9),
                "{at}"
            );
        }
    }

    #[test]
    fn ranges_need_only_their_frames_and_belong_to_one_content() {
        let sizes = [1, 65_536, 65_537, 200_000_u32];
        let data = |size: u32| Bytes::from_iter((0..size).map(|at| (at % 251) as u8));
        let contents = sizes.map(|size| (ContentHash([1; 32]), data(size)));
        let (object, placements) =
            key(1).encrypt_contents(ObjectId { point: 1, nonce: [2; 12] }, contents.to_vec()).unwrap();
        let mut end = 0;
        for ((hash, data), placement) in contents.into_iter().zip(placements) {
            let content = PlacedContent { hash, placement, stored_bytes: data.len() as u32 };
            assert_eq!(std::mem::replace(&mut end, extent(&content).end), extent(&content).start);
            let bounds =
                [0, 1, 65_535, 65_536, 65_537, 131_072, 200_000].map(|at| content.stored_bytes.min(at));
            for range in bounds
                .iter()
                .flat_map(|start| bounds.map(|end| *start..end))
                .filter(|range| !range.is_empty())
            {
                let span = frames(&content, &range);
                let read = |content| {
                    key(1).decrypt_content(
                        &content,
                        &range,
                        span.start,
                        &object[span.start as usize..span.end as usize],
                    )
                };
                assert!(
                    read(content).unwrap() == data[range.start as usize..range.end as usize],
                    "{range:?}"
                );
                assert!(read(PlacedContent { hash: ContentHash([2; 32]), ..content }).is_err());
            }
        }
        assert_eq!(end, object.len() as u64);
    }
}
