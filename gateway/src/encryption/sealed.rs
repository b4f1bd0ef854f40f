//! The format of an encrypted needle. Frames are decrypted independently, so a small range of a large chunk
//! is cheap to read. See docs/formats/encryption.md.
//!
//! ```text
//!  1         16       16                                  64 KiB per frame, header included
//!  ┌─────────┬────────┬──────┬───────────────────┬─────┬──────────────┬─────┬───┐
//!  │ version │ secret │ salt │ frame data        │ tag │ next frame   │ tag │ … │
//!  └─────────┴────────┴──────┴───────────────────┴─────┴──────────────┴─────┴───┘
//!                                                  16
//! ```
//!
//! The salt is derived from the content key and every byte being encrypted, and the frame key from the salt.
//! Equal data thus produces equal ciphertext and can share a copy, while different data never uses the same
//! key.

use std::ops::Range;

use hay_common::encryption::Seal;
use hay_common::ids::{ContentHash, DomainKeyId, NeedleKey};
use hay_common::limits::{CHUNK_BYTES_MAX, KIB, NEEDLE_BYTES_MAX};
use hay_common::model::Codec;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use ring::hmac;

/// Stored size of a frame; the first frame includes the header. Volume servers verify checksums in blocks of
/// the same size.
const FRAME_STORED_BYTES: usize = 64 * KIB;
const TAG_BYTES: usize = 16;
/// Size of a frame without its tag.
const FRAME_BYTES: usize = FRAME_STORED_BYTES - TAG_BYTES;
const HEADER_BYTES: usize = 1 + 16 + 16;
const VERSION: u8 = 1;

/// Decryption failed: the data was modified or belongs to another content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("encrypted data do not open: they were changed, or are those of another content")]
pub(crate) struct Unopened;

/// Returns the ciphertext size for `data_bytes` of plaintext.
pub(crate) const fn sealed_bytes(data_bytes: usize) -> usize {
    let whole = HEADER_BYTES + data_bytes;
    whole + whole.div_ceil(FRAME_BYTES) * TAG_BYTES
}

const _: () = assert!(sealed_bytes(CHUNK_BYTES_MAX) <= NEEDLE_BYTES_MAX);

/// Returns the plaintext size for a ciphertext size.
///
/// # Errors
/// Fails if no plaintext encrypts to this size.
pub(crate) fn data_bytes(sealed: u32) -> Result<u32, Unopened> {
    let tags = (sealed as usize).div_ceil(FRAME_STORED_BYTES) * TAG_BYTES;
    let data = (sealed as usize).checked_sub(HEADER_BYTES + tags).ok_or(Unopened)?;
    if data == 0 || sealed_bytes(data) != sealed as usize { Err(Unopened) } else { Ok(data as u32) }
}

/// The frames that cover a plaintext range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cover {
    /// Their byte range in the needle.
    pub(crate) stored: Range<u32>,
    /// Number of the first frame.
    first: u32,
    /// Position of the requested range within the decrypted frames.
    wanted: Range<usize>,
    /// Size of the whole needle in bytes.
    of_bytes: u32,
}

impl Cover {
    /// `range` must not be empty. `of_bytes` is the size of the whole needle.
    pub(crate) fn new(range: Range<u32>, of_bytes: u32) -> Self {
        let (from, to) = (range.start as usize, range.end.max(range.start + 1) as usize);
        let first = (HEADER_BYTES + from) / FRAME_BYTES;
        let last = (HEADER_BYTES + to - 1) / FRAME_BYTES;
        let begins = (first * FRAME_BYTES).saturating_sub(HEADER_BYTES);
        let end = ((last + 1) * FRAME_STORED_BYTES).min(of_bytes as usize);
        Self {
            stored: (first * FRAME_STORED_BYTES) as u32..end as u32,
            first: first as u32,
            wanted: from - begins..to - begins,
            of_bytes,
        }
    }
}

/// Returns the end of `range`, rounded down to a frame boundary if possible, so that consecutive reads do not
/// fetch a frame twice.
pub(crate) fn cut(range: Range<u32>) -> u32 {
    let whole = (HEADER_BYTES + range.end as usize) / FRAME_BYTES * FRAME_BYTES;
    let end = whole.saturating_sub(HEADER_BYTES) as u32;
    if end > range.start { end } else { range.end }
}

/// Derives a key by HMAC-SHA-256 over `parts`, with `purpose` for domain separation.
fn derive(key: &[u8], purpose: &str, parts: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    context.update(purpose.as_bytes());
    parts.iter().for_each(|part| context.update(part));
    let mut derived = [0; 32];
    derived.iter_mut().zip(context.sign().as_ref()).for_each(|(to, byte)| *to = *byte);
    derived
}

/// Never returns `None`, because any 32 bytes are a valid AES-256 key.
fn cipher(key: &[u8; 32]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

/// A tenant's or the cluster's secret, from which content keys are derived.
pub(crate) struct Secret(pub(crate) [u8; 32]);

/// The key of one content, derived from a secret and the content's hash.
#[derive(Clone)]
pub(crate) struct ContentKey([u8; 32]);

impl Secret {
    pub(crate) fn content_key(&self, hash: &ContentHash) -> ContentKey {
        ContentKey(derive(&self.0, "haystore content 1: ", &[&hash.0]))
    }

    /// Derives the key for content-defined chunk boundaries under this secret.
    pub(crate) fn of_boundaries(&self) -> [u8; 32] {
        derive(&self.0, "haystore boundaries 1: ", &[])
    }

    /// Derives the cipher that wraps the key of a content encrypted under another secret. It only ever wraps
    /// that one key.
    fn wrapping(&self, hash: &ContentHash, sealed_with: DomainKeyId) -> Option<LessSafeKey> {
        cipher(&derive(&self.0, "haystore lent 1: ", &[&hash.0, sealed_with.as_bytes()]))
    }

    /// Wraps the key of a content that was encrypted under another secret.
    pub(crate) fn wrap(
        &self,
        (hash, sealed_with): (&ContentHash, DomainKeyId),
        key: &ContentKey,
    ) -> Option<Vec<u8>> {
        let mut wrapped = key.0.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let wrapping = self.wrapping(hash, sealed_with)?;
        wrapping.seal_in_place_append_tag(nonce, Aad::empty(), &mut wrapped).ok()?;
        Some(wrapped)
    }

    /// The inverse of [`Secret::wrap`].
    pub(crate) fn unwrap(
        &self,
        (hash, sealed_with): (&ContentHash, DomainKeyId),
        wrapped: &[u8],
    ) -> Result<ContentKey, Unopened> {
        let mut key = wrapped.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let wrapping = self.wrapping(hash, sealed_with).ok_or(Unopened)?;
        let key = wrapping.open_in_place(nonce, Aad::empty(), &mut key).map_err(|_| Unopened)?;
        Ok(ContentKey((&*key).try_into().map_err(|_| Unopened)?))
    }
}

fn header(seal: Seal) -> [u8; HEADER_BYTES] {
    let parts = [VERSION].into_iter().chain(*seal.key.as_bytes()).chain(seal.needle.0.to_be_bytes());
    let mut header = [0; HEADER_BYTES];
    header.iter_mut().zip(parts).for_each(|(to, byte)| *to = byte);
    header
}

/// Parses the header of an encrypted needle. Returns `None` if there is no valid header.
pub(crate) fn seal_of(stored: &[u8]) -> Option<Seal> {
    let (key, rest) = stored.strip_prefix(&[VERSION])?.split_at_checked(16)?;
    let salt = u128::from_be_bytes(*rest.first_chunk()?);
    Some(Seal { key: DomainKeyId::from_slice(key)?, needle: NeedleKey(salt) })
}

/// The nonce encodes the frame number and whether the frame is the last, so truncation, omission and
/// reordering are detected.
fn nonce(frame: u32, is_last: bool) -> Nonce {
    let bytes = frame.to_be_bytes().into_iter().chain([u8::from(is_last)]);
    let mut nonce = [0; NONCE_LEN];
    nonce.iter_mut().zip(bytes).for_each(|(to, byte)| *to = byte);
    Nonce::assume_unique_for_key(nonce)
}

impl ContentKey {
    fn frames(&self, header: &[u8; HEADER_BYTES]) -> Option<LessSafeKey> {
        cipher(&derive(&self.0, "haystore frames 1: ", &[header]))
    }

    /// Encrypts data that is encoded with `codec`. `secret` is the ID of the secret from which this key was
    /// derived.
    pub(crate) fn seal(
        &self,
        secret: DomainKeyId,
        codec: Codec,
        data: &[u8],
    ) -> Result<(Seal, Vec<u8>), Unopened> {
        let salt = derive(&self.0, "haystore salt 1: ", &[&codec.number().to_le_bytes(), data]);
        let salt = salt.first_chunk::<16>().map_or(0, |salt| u128::from_be_bytes(*salt));
        let seal = Seal { key: secret, needle: NeedleKey(salt) };
        let header = header(seal);
        let cipher = self.frames(&header).ok_or(Unopened)?;
        let mut sealed = Vec::with_capacity(sealed_bytes(data.len()));
        sealed.extend_from_slice(&header);
        let (mut rest, mut room) = (data, FRAME_BYTES - HEADER_BYTES);
        for frame in 0.. {
            let (part, behind) = rest.split_at(room.min(rest.len()));
            let begin = sealed.len();
            sealed.extend_from_slice(part);
            let data = sealed.get_mut(begin..).unwrap_or_default();
            let tag = cipher.seal_in_place_separate_tag(nonce(frame, behind.is_empty()), Aad::empty(), data);
            sealed.extend_from_slice(tag.map_err(|_| Unopened)?.as_ref());
            if behind.is_empty() {
                break;
            }
            (rest, room) = (behind, FRAME_BYTES);
        }
        Ok((seal, sealed))
    }

    /// Decrypts the range that `cover` describes, given the needle bytes `cover.stored`.
    pub(crate) fn open(&self, seal: Seal, cover: &Cover, stored: &[u8]) -> Result<Vec<u8>, Unopened> {
        let header = header(seal);
        let cipher = self.frames(&header).ok_or(Unopened)?;
        let mut opened = Vec::with_capacity(stored.len());
        for (frame, stored) in (cover.first..).zip(stored.chunks(FRAME_STORED_BYTES)) {
            let stored = if frame == 0 { stored.strip_prefix(&header).ok_or(Unopened)? } else { stored };
            let (data, tag) = stored.split_last_chunk::<TAG_BYTES>().ok_or(Unopened)?;
            let begin = opened.len();
            opened.extend_from_slice(data);
            let is_last = (frame as usize + 1) * FRAME_STORED_BYTES >= cover.of_bytes as usize;
            let (data, tag) = (opened.get_mut(begin..).unwrap_or_default(), Tag::from(*tag));
            let done = cipher.open_in_place_separate_tag(nonce(frame, is_last), Aad::empty(), tag, data, 0..);
            done.map_err(|_| Unopened)?;
        }
        opened.truncate(cover.wanted.end);
        if opened.len() != cover.wanted.end {
            return Err(Unopened);
        }
        opened.drain(..cover.wanted.start);
        Ok(opened)
    }
}

#[cfg(test)]
mod tests;
