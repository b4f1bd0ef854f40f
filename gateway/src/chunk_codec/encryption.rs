//! Encrypts chunks before they are stored, and decrypts them when they are read.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::encryption::EncryptionParams;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;

use super::{ChunkCodec, INLINE_BYTES_MAX};
use crate::encryption::Secrets;
use crate::encryption::format::{CipherError, ContentKey, FrameSpan, ciphertext_bytes, plaintext_bytes};
use crate::ingest::chunk::BufferedChunk;

fn encryption_failed(cipher_error: CipherError) -> Failure {
    Failure::new(ErrorCode::Internal, format!("cannot encrypt a chunk: {cipher_error}"))
}

impl ChunkCodec {
    /// Encrypts a chunk's data as its policy requires. `hash` is the content hash.
    ///
    /// # Errors
    /// Returns `key_unavailable` if the secret cannot be unwrapped. There is no fallback to plaintext.
    pub(crate) async fn seal(
        self: &Arc<Self>,
        secrets: &Secrets,
        hash: &ContentHash,
        chunk: &mut BufferedChunk,
    ) -> Result<(), Failure> {
        let current = chunk.codec.seal().map(|seal| (seal.key, chunk.codec.encryption()));
        if current == chunk.seal_with.as_ref().map(|policy| (policy.key.id, policy.encryption)) {
            return Ok(());
        }
        // The policy has changed since the chunk was encrypted, so decrypt it first.
        if let Some((seal, key)) = chunk.codec.seal().zip(chunk.key.take()) {
            let needle_bytes = chunk.data.len() as u32;
            let span =
                FrameSpan::new(0..plaintext_bytes(needle_bytes).map_err(encryption_failed)?, needle_bytes);
            let open = move |stored: &[u8]| key.open(seal, &span, stored);
            let (plaintext, _reservations) = self.work(chunk, needle_bytes as usize, open).await?;
            chunk.recode(chunk.codec.inner(), plaintext.map_err(encryption_failed)?.into());
        }
        let Some(policy) = chunk.seal_with.clone() else { return Ok(()) };
        let key = secrets.unwrap_cached(&policy.key).await?.content_key(hash);
        let (codec, secret, task_key) = (chunk.codec, policy.key.id, key.clone());
        let seal = move |data: &[u8]| task_key.seal(secret, codec, data);
        let (sealed, _reservations) = self.work(chunk, ciphertext_bytes(chunk.data.len()), seal).await?;
        let (seal, data) = sealed.map_err(encryption_failed)?;
        chunk.recode(codec.sealed(policy.encryption, seal), data.into());
        chunk.key = Some(key);
        Ok(())
    }

    /// Decrypts the range that `span` describes, given the needle bytes that it specifies.
    ///
    /// # Errors
    /// Returns `corrupt` if decryption fails.
    pub(crate) async fn open(
        self: &Arc<Self>,
        key: ContentKey,
        (seal, span): (EncryptionParams, FrameSpan),
        stored: Bytes,
    ) -> Result<Bytes, Failure> {
        let plaintext = if stored.len() <= INLINE_BYTES_MAX {
            key.open(seal, &span, &stored)
        } else {
            let thread_permit = self.decoders.thread_permit().await;
            let work = tokio::task::spawn_blocking(move || {
                let _thread_permit = thread_permit;
                key.open(seal, &span, &stored)
            });
            work.await
                .map_err(|_| Failure::new(ErrorCode::Internal, "the task that decrypts a chunk failed"))?
        };
        plaintext
            .map(Bytes::from)
            .map_err(|cipher_error| Failure::new(ErrorCode::Corrupt, cipher_error.to_string()))
    }
}
