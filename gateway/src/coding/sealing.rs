//! Encrypts chunks before they are stored, and decrypts them when they are read.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::encryption::Seal;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;

use super::{Coding, INLINE_BYTES_MAX};
use crate::encryption::Secrets;
use crate::encryption::sealed::{ContentKey, Cover, Unopened, data_bytes, sealed_bytes};
use crate::ingest::chunk::FullChunk;

fn not_coded(unopened: Unopened) -> Failure {
    Failure::new(ErrorCode::Internal, format!("a chunk could not be sealed: {unopened}"))
}

impl Coding {
    /// Encrypts a chunk's data as its policy requires. `hash` is the content hash.
    ///
    /// # Errors
    /// Returns `key_unavailable` if the secret cannot be unwrapped. There is no fallback to plaintext.
    pub(crate) async fn seal(
        self: &Arc<Self>,
        secrets: &Secrets,
        hash: &ContentHash,
        chunk: &mut FullChunk,
    ) -> Result<(), Failure> {
        let is = chunk.codec.seal().map(|seal| (seal.key, chunk.codec.encryption()));
        if is == chunk.seal_with.as_ref().map(|with| (with.key.id, with.encryption)) {
            return Ok(());
        }
        // The policy has changed since the chunk was encrypted, so decrypt it first.
        if let Some((seal, key)) = chunk.codec.seal().zip(chunk.key.take()) {
            let of_bytes = chunk.data.len() as u32;
            let cover = Cover::new(0..data_bytes(of_bytes).map_err(not_coded)?, of_bytes);
            let open = move |stored: &[u8]| key.open(seal, &cover, stored);
            let (opened, _paid) = self.work(chunk, of_bytes as usize, open).await?;
            chunk.recode(chunk.codec.inner(), opened.map_err(not_coded)?.into());
        }
        let Some(with) = chunk.seal_with.clone() else { return Ok(()) };
        let key = secrets.open(&with.key).await?.content_key(hash);
        let (codec, secret, sealing) = (chunk.codec, with.key.id, key.clone());
        let seal = move |data: &[u8]| sealing.seal(secret, codec, data);
        let (sealed, _paid) = self.work(chunk, sealed_bytes(chunk.data.len()), seal).await?;
        let (seal, data) = sealed.map_err(not_coded)?;
        chunk.recode(codec.sealed(with.encryption, seal), data.into());
        chunk.key = Some(key);
        Ok(())
    }

    /// Decrypts the range that `cover` describes, given the needle bytes that it specifies.
    ///
    /// # Errors
    /// Returns `corrupt` if decryption fails.
    pub(crate) async fn open(
        self: &Arc<Self>,
        key: ContentKey,
        (seal, cover): (Seal, Cover),
        stored: Bytes,
    ) -> Result<Bytes, Failure> {
        let opened = if stored.len() <= INLINE_BYTES_MAX {
            key.open(seal, &cover, &stored)
        } else {
            let turn = self.decoders.turn().await;
            let work = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                key.open(seal, &cover, &stored)
            });
            work.await.map_err(|_| Failure::new(ErrorCode::Internal, "opening a chunk did not end"))?
        };
        opened.map(Bytes::from).map_err(|unopened| Failure::new(ErrorCode::Corrupt, unopened.to_string()))
    }
}
