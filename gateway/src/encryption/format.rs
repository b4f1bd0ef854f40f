//! The format of an encrypted needle. Frames are decrypted independently, so a small range of a large chunk
//! is cheap to read. See docs/formats/other.md.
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

use hay_common::encryption::EncryptionParams;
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
#[error("decryption failed: the data is corrupt or belongs to another content")]
pub(crate) struct CipherError;

/// Returns the ciphertext size for `plaintext_bytes` of plaintext.
pub(crate) const fn ciphertext_bytes(plaintext_bytes: usize) -> usize {
    let untagged_bytes = HEADER_BYTES + plaintext_bytes;
    untagged_bytes + untagged_bytes.div_ceil(FRAME_BYTES) * TAG_BYTES
}

const _: () = assert!(ciphertext_bytes(CHUNK_BYTES_MAX) <= NEEDLE_BYTES_MAX);

/// Returns the plaintext size for a ciphertext size.
///
/// # Errors
/// Fails if no plaintext encrypts to this size.
pub(crate) fn plaintext_bytes(needle_bytes: u32) -> Result<u32, CipherError> {
    let tag_bytes = (needle_bytes as usize).div_ceil(FRAME_STORED_BYTES) * TAG_BYTES;
    let data_bytes = (needle_bytes as usize).checked_sub(HEADER_BYTES + tag_bytes).ok_or(CipherError)?;
    if data_bytes == 0 || ciphertext_bytes(data_bytes) != needle_bytes as usize {
        Err(CipherError)
    } else {
        Ok(data_bytes as u32)
    }
}

/// The frames that cover a plaintext range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FrameSpan {
    /// Their byte range in the needle.
    pub(crate) stored: Range<u32>,
    /// Number of the first frame.
    first: u32,
    /// Position of the requested range within the decrypted frames.
    requested: Range<usize>,
    /// Size of the whole needle in bytes.
    needle_bytes: u32,
}

impl FrameSpan {
    /// `range` must not be empty. `needle_bytes` is the size of the whole needle.
    pub(crate) fn new(range: Range<u32>, needle_bytes: u32) -> Self {
        let (from, to) = (range.start as usize, range.end.max(range.start + 1) as usize);
        let first = (HEADER_BYTES + from) / FRAME_BYTES;
        let last = (HEADER_BYTES + to - 1) / FRAME_BYTES;
        let first_offset = (first * FRAME_BYTES).saturating_sub(HEADER_BYTES);
        let end = ((last + 1) * FRAME_STORED_BYTES).min(needle_bytes as usize);
        Self {
            stored: (first * FRAME_STORED_BYTES) as u32..end as u32,
            first: first as u32,
            requested: from - first_offset..to - first_offset,
            needle_bytes,
        }
    }
}

/// Returns the end of `range`, rounded down to a frame boundary if possible, so that consecutive reads do not
/// fetch a frame twice.
pub(crate) fn frame_aligned_end(range: Range<u32>) -> u32 {
    let frame_boundary = (HEADER_BYTES + range.end as usize) / FRAME_BYTES * FRAME_BYTES;
    let end = frame_boundary.saturating_sub(HEADER_BYTES) as u32;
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
    pub(crate) fn boundary_key(&self) -> [u8; 32] {
        derive(&self.0, "haystore boundaries 1: ", &[])
    }

    /// Derives the cipher that wraps the key of a content encrypted under another secret. It only ever wraps
    /// that one key.
    fn wrapping_cipher(&self, hash: &ContentHash, original_secret: DomainKeyId) -> Option<LessSafeKey> {
        // The label is part of the stored format.
        cipher(&derive(&self.0, "haystore lent 1: ", &[&hash.0, original_secret.as_bytes()]))
    }

    /// Wraps the key of a content that was encrypted under another tenant's secret, `original_secret`.
    pub(crate) fn wrap(
        &self,
        hash: &ContentHash,
        original_secret: DomainKeyId,
        key: &ContentKey,
    ) -> Option<Vec<u8>> {
        let mut wrapped = key.0.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let wrapping_cipher = self.wrapping_cipher(hash, original_secret)?;
        wrapping_cipher.seal_in_place_append_tag(nonce, Aad::empty(), &mut wrapped).ok()?;
        Some(wrapped)
    }

    /// The inverse of [`Secret::wrap`].
    pub(crate) fn unwrap(
        &self,
        hash: &ContentHash,
        original_secret: DomainKeyId,
        wrapped: &[u8],
    ) -> Result<ContentKey, CipherError> {
        let mut key = wrapped.to_vec();
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        let wrapping_cipher = self.wrapping_cipher(hash, original_secret).ok_or(CipherError)?;
        let key = wrapping_cipher.open_in_place(nonce, Aad::empty(), &mut key).map_err(|_| CipherError)?;
        Ok(ContentKey((&*key).try_into().map_err(|_| CipherError)?))
    }
}

fn header(params: EncryptionParams) -> [u8; HEADER_BYTES] {
    let parts = [VERSION].into_iter().chain(*params.key.as_bytes()).chain(params.needle.0.to_be_bytes());
    let mut header = [0; HEADER_BYTES];
    header.iter_mut().zip(parts).for_each(|(to, byte)| *to = byte);
    header
}

/// Parses the header of an encrypted needle. Returns `None` if there is no valid header.
pub(crate) fn parse_header(stored: &[u8]) -> Option<EncryptionParams> {
    let (key, rest) = stored.strip_prefix(&[VERSION])?.split_at_checked(16)?;
    let salt = u128::from_be_bytes(*rest.first_chunk()?);
    Some(EncryptionParams { key: DomainKeyId::from_slice(key)?, needle: NeedleKey(salt) })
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
    fn frame_cipher(&self, header: &[u8; HEADER_BYTES]) -> Option<LessSafeKey> {
        cipher(&derive(&self.0, "haystore frames 1: ", &[header]))
    }

    /// Encrypts data that is encoded with `codec`. `secret` is the ID of the secret from which this key was
    /// derived.
    pub(crate) fn encrypt(
        &self,
        secret: DomainKeyId,
        codec: Codec,
        data: &[u8],
    ) -> Result<(EncryptionParams, Vec<u8>), CipherError> {
        let salt = derive(&self.0, "haystore salt 1: ", &[&codec.number().to_le_bytes(), data]);
        let salt = salt.first_chunk::<16>().map_or(0, |salt| u128::from_be_bytes(*salt));
        let params = EncryptionParams { key: secret, needle: NeedleKey(salt) };
        let header = header(params);
        let cipher = self.frame_cipher(&header).ok_or(CipherError)?;
        let mut ciphertext = Vec::with_capacity(ciphertext_bytes(data.len()));
        ciphertext.extend_from_slice(&header);
        let (mut rest, mut capacity) = (data, FRAME_BYTES - HEADER_BYTES);
        for frame in 0.. {
            let (part, remainder) = rest.split_at(capacity.min(rest.len()));
            let begin = ciphertext.len();
            ciphertext.extend_from_slice(part);
            let data = ciphertext.get_mut(begin..).unwrap_or_default();
            let tag =
                cipher.seal_in_place_separate_tag(nonce(frame, remainder.is_empty()), Aad::empty(), data);
            ciphertext.extend_from_slice(tag.map_err(|_| CipherError)?.as_ref());
            if remainder.is_empty() {
                break;
            }
            (rest, capacity) = (remainder, FRAME_BYTES);
        }
        Ok((params, ciphertext))
    }

    /// Decrypts the range that `span` describes, given the needle bytes `span.stored`.
    pub(crate) fn decrypt(
        &self,
        params: EncryptionParams,
        span: &FrameSpan,
        stored: &[u8],
    ) -> Result<Vec<u8>, CipherError> {
        let header = header(params);
        let cipher = self.frame_cipher(&header).ok_or(CipherError)?;
        let mut plaintext = Vec::with_capacity(stored.len());
        for (frame, stored) in (span.first..).zip(stored.chunks(FRAME_STORED_BYTES)) {
            let stored = if frame == 0 { stored.strip_prefix(&header).ok_or(CipherError)? } else { stored };
            let (data, tag) = stored.split_last_chunk::<TAG_BYTES>().ok_or(CipherError)?;
            let begin = plaintext.len();
            plaintext.extend_from_slice(data);
            let is_last = (frame as usize + 1) * FRAME_STORED_BYTES >= span.needle_bytes as usize;
            let (data, tag) = (plaintext.get_mut(begin..).unwrap_or_default(), Tag::from(*tag));
            let result =
                cipher.open_in_place_separate_tag(nonce(frame, is_last), Aad::empty(), tag, data, 0..);
            result.map_err(|_| CipherError)?;
        }
        plaintext.truncate(span.requested.end);
        if plaintext.len() != span.requested.end {
            return Err(CipherError);
        }
        plaintext.drain(..span.requested.start);
        Ok(plaintext)
    }
}

#[cfg(test)]
mod tests;
