//! Range reads of compressed or encrypted chunks. Only the frames that cover the range are read, decrypted
//! and decompressed.

use std::ops::Range;

use bytes::Bytes;
use hay_cluster_client::ReplicaAddresses;
use hay_common::codec::{Frames, table_bytes};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_common::model::{Codec, LocatedChunk};

use super::Reader;
use crate::encryption::format::{FrameSpan, frame_aligned_end, plaintext_bytes};
use crate::limits::DOWNLOAD_PIECE_BYTES;
use crate::transfer::download::downloader::Downloader;

/// Maximum encrypted bytes per read, so that ciphertext and plaintext together fit one RPC part.
const DECRYPT_BYTES_MAX: u32 = (RPC_BULK_PART_BYTES - 2 * DOWNLOAD_PIECE_BYTES) as u32 / 2;

impl<C: Downloader> Reader<'_, C> {
    /// Returns the next decoded bytes: as many as fit one part together with their stored form, and at least a frame.
    pub(super) async fn next_decoded(&mut self) -> Result<Bytes, Failure> {
        match self.read_and_decode().await {
            Ok((bytes, frames)) => {
                self.frames = frames;
                Ok(bytes)
            }
            Err(failure) => {
                if failure.code == ErrorCode::Corrupt || self.replica_index > 0 {
                    self.replica_index += 1;
                }
                // An unreachable replica may hold an intact needle, so corruption on the others is not
                // conclusive.
                if self.replica_index > 1 && !matches!(failure.code, ErrorCode::Corrupt | ErrorCode::NotFound)
                {
                    self.attempt = 0;
                }
                Err(failure)
            }
        }
    }

    async fn read_and_decode(&mut self) -> Result<(Bytes, Option<Frames>), Failure> {
        // A failure drops the table, which may be its cause.
        let frames = self.frames.take();
        if let Some(part) = self.take_early_part().await {
            return Ok((part?, frames));
        }
        if self.range.located.copy.codec.inner() == Codec::PLAIN {
            let start = self.range.start;
            let end = self.encrypted_part_end(start);
            return Ok((self.read_stored(start..end).await?, None));
        }
        let frames = match frames {
            Some(frames) => frames,
            None => self.read_frames().await?,
        };
        let part = frames.part(self.range.start..self.range.end, self.part_bytes() as usize);
        let stored = self.read_stored(part.stored.clone()).await?;
        Ok((self.reads.chunk_codec.decode(stored, part).await?, Some(frames)))
    }

    /// Returns the end of the part at `start`, in a chunk that is encrypted but not compressed.
    pub(super) fn encrypted_part_end(&self, start: u32) -> u32 {
        let limit = start.saturating_add(DECRYPT_BYTES_MAX.min(self.part_bytes()));
        if limit < self.range.end { frame_aligned_end(start..limit) } else { self.range.end }
    }

    pub(super) async fn read_frames(&mut self) -> Result<Frames, Failure> {
        let LocatedChunk { chunk, copy, .. } = &self.range.located;
        let size = chunk.size;
        let stored_bytes = match copy.codec.encryption_params() {
            None => copy.stored_bytes,
            Some(_) => plaintext_bytes(copy.stored_bytes)
                .map_err(|cipher_error| Failure::new(ErrorCode::Corrupt, cipher_error.to_string()))?,
        };
        // The table has a few hundred bytes at most, and is empty for a small chunk.
        let table = self.read_stored(0..table_bytes(size) as u32).await?;
        Frames::parse(&table, size, stored_bytes)
            .map_err(|error| Failure::new(ErrorCode::Corrupt, error.to_string()))
    }

    /// Reads a range of the needle's data, and decrypts it if necessary.
    async fn read_stored(&mut self, stored: Range<u32>) -> Result<Bytes, Failure> {
        let LocatedChunk { chunk, copy, key_material, .. } = &self.range.located;
        let Some(params) = copy.codec.encryption_params() else { return self.read_raw(stored).await };
        if stored.is_empty() {
            return Ok(Bytes::new());
        }
        let Some(key_material) = key_material else {
            let message = "the filer returned an encrypted copy without its key";
            return Err(Failure::new(ErrorCode::Internal, message));
        };
        let key = self.reads.secrets.content_key(key_material, &chunk.hash, params.key).await?;
        let span = FrameSpan::new(stored, copy.stored_bytes);
        let raw = self.read_raw(span.stored.clone()).await?;
        self.reads.chunk_codec.decrypt(key, params, span, raw).await
    }

    /// Reads stored bytes without decoding.
    async fn read_raw(&mut self, stored: Range<u32>) -> Result<Bytes, Failure> {
        if let Some(bytes) = self.staged_bytes(stored.clone())? {
            return Ok(bytes);
        }
        if let Some(read) = self.read_offsite(stored.clone()) {
            return read.await;
        }
        if let Some(bytes) = self.cached_bytes(stored.clone()).await {
            return Ok(bytes);
        }
        let range = self.needle_range(stored)?;
        let replicas = self.replicas(range.volume).await?;
        self.read_part(&replicas, range).await
    }

    /// Returns the replicas to read from. After data that passed its server's checksum fails to decode,
    /// replicas are tried one at a time in rotation, since the usual order would pick the same one again.
    async fn replicas(&mut self, volume: VolumeId) -> Result<ReplicaAddresses, Failure> {
        let replicas = self.reads.deps.master.locate(volume).await?;
        let single_replica =
            replicas.all().iter().cycle().nth(self.replica_index).filter(|_| self.replica_index > 0);
        Ok(single_replica.map_or_else(
            || replicas.clone(),
            |address| ReplicaAddresses::from(std::slice::from_ref(address)),
        ))
    }
}
