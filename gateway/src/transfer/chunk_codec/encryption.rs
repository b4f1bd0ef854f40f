//! Encrypts chunks before they are stored, and decrypts them when they are read.
//!
//! The salt of an encrypted chunk is also the needle's key in its volume. An unencrypted needle's key derives from the
//! content hash, which would let a disk's thief confirm a guessed file.
//!
//! Before deduplicating against an encrypted copy, the gateway checks that it can unwrap the secret. Otherwise an
//! upload could replace a good file with an unreadable one. A missing key gives `key_unavailable`, which clients do not
//! retry, because it needs an operator.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::encryption::EncryptionParams;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;

use super::{ChunkCodec, INLINE_BYTES_MAX};
use crate::encryption::Secrets;
use crate::encryption::format::{CipherError, ContentKey, FrameSpan, ciphertext_bytes, plaintext_bytes};
use crate::memory::chunk::BufferedChunk;

fn encryption_failed(cipher_error: CipherError) -> Failure {
    Failure::new(ErrorCode::Internal, format!("cannot encrypt a chunk: {cipher_error}"))
}

impl ChunkCodec {
    /// Encrypts a chunk's data as its policy requires. `hash` is the content hash.
    ///
    /// # Errors
    /// Returns `key_unavailable` if the secret cannot be unwrapped. There is no fallback to plaintext.
    pub(crate) async fn encrypt(
        self: &Arc<Self>,
        secrets: &Secrets,
        hash: &ContentHash,
        chunk: &mut BufferedChunk,
    ) -> Result<(), Failure> {
        let current_key =
            chunk.codec.encryption_params().map(|params| (params.key, chunk.codec.encryption()));
        if current_key == chunk.required_encryption.as_ref().map(|policy| (policy.key.id, policy.encryption))
        {
            return Ok(());
        }
        // The policy has changed since the chunk was encrypted, so decrypt it first.
        if let Some((params, key)) = chunk.codec.encryption_params().zip(chunk.key.take()) {
            let needle_bytes = chunk.data.len() as u32;
            let span =
                FrameSpan::new(0..plaintext_bytes(needle_bytes).map_err(encryption_failed)?, needle_bytes);
            let decrypt = move |stored: &[u8]| key.decrypt(params, &span, stored);
            let (plaintext, _reservations) = self.transform(chunk, needle_bytes as usize, decrypt).await?;
            chunk.recode(chunk.codec.inner(), plaintext.map_err(encryption_failed)?.into());
        }
        let Some(policy) = chunk.required_encryption.clone() else { return Ok(()) };
        let key = secrets.unwrap_cached(&policy.key).await?.content_key(hash);
        let (codec, secret, task_key) = (chunk.codec, policy.key.id, key.clone());
        let encrypt = move |data: &[u8]| task_key.encrypt(secret, codec, data);
        let (encrypted, _reservations) =
            self.transform(chunk, ciphertext_bytes(chunk.data.len()), encrypt).await?;
        let (params, data) = encrypted.map_err(encryption_failed)?;
        chunk.recode(codec.with_encryption(policy.encryption, params), data.into());
        chunk.key = Some(key);
        Ok(())
    }

    /// Decrypts the range that `span` describes, given the needle bytes that it specifies.
    ///
    /// # Errors
    /// Returns `corrupt` if decryption fails.
    pub(crate) async fn decrypt(
        self: &Arc<Self>,
        key: ContentKey,
        params: EncryptionParams,
        span: FrameSpan,
        stored: Bytes,
    ) -> Result<Bytes, Failure> {
        let plaintext = if stored.len() <= INLINE_BYTES_MAX {
            key.decrypt(params, &span, &stored)
        } else {
            let thread_permit = self.decoders.thread_permit().await;
            let work = tokio::task::spawn_blocking(move || {
                let _thread_permit = thread_permit;
                key.decrypt(params, &span, &stored)
            });
            work.await
                .map_err(|_| Failure::new(ErrorCode::Internal, "the task that decrypts a chunk failed"))?
        };
        plaintext
            .map(Bytes::from)
            .map_err(|cipher_error| Failure::new(ErrorCode::Corrupt, cipher_error.to_string()))
    }
}
