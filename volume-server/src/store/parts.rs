//! Reads a needle in parts, each verified by its block checksums, so that a stalled reader holds one part
//! instead of the whole needle.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{BLOCK_BYTES, NeedlePrefix, PREFIX_BYTES_MAX, Slot, prefix_len};

use super::error::ReadError;
use super::read::{Found, Located, ReadFn};
use super::span::Span;
use super::volume::Volume;

/// A needle whose header and checksums have been read, and whose data is still on disk.
pub struct NeedleParts {
    volume: Arc<Volume>,
    slot: Slot,
    name: (NeedleKey, Cookie),
    /// The record's header and block checksums.
    prefix: Arc<[u8]>,
    codec: u8,
    length: u32,
    /// The end of the volume's records at the time of the lookup.
    end: u64,
    /// The requested range of the data.
    range: Range<usize>,
}

impl Located {
    /// Prepares to read `span` in parts.
    ///
    /// # Errors
    /// Same as [`Located::read`].
    pub async fn parts(self, span: Span) -> Result<NeedleParts, ReadError> {
        let name = (self.key, self.cookie);
        let get = move |volume: &Volume, slot, read_fn: ReadFn<'_>| {
            let Some(mut bytes) = volume.fetch(slot, 0, PREFIX_BYTES_MAX, read_fn)? else {
                return Ok(Found::WouldBlock);
            };
            let Some(prefix) = volume.prefix(slot, name, &bytes)? else { return Ok(Found::DifferentNeedle) };
            let (codec, length) = (prefix.needle.codec, prefix.needle.length);
            let range = span.within(length)?;
            bytes.truncate(prefix_len(length));
            Ok(Found::Needle((slot, (codec, length), range, Arc::<[u8]>::from(bytes))))
        };
        let (slot, (codec, length), range, prefix) =
            Box::pin(self.search(PREFIX_BYTES_MAX, get, None)).await?;
        let (volume, end) = (self.volume, self.end);
        volume.reads.fetch_add(1, Ordering::Relaxed);
        volume.shared.metrics.reads.increment(1);
        Ok(NeedleParts { volume, slot, name, prefix, codec, length, end, range })
    }
}

impl NeedleParts {
    /// The codec given at the append.
    pub fn codec(&self) -> u8 {
        self.codec
    }

    /// The length of the needle's whole data.
    pub fn length(&self) -> u32 {
        self.length
    }

    /// The length of the requested range.
    pub fn range_len(&self) -> usize {
        self.range.len()
    }

    /// Reads one part, starting at `offset` within the requested range. It ends at a block boundary or the
    /// end of the range, and has at most `bytes_max` bytes, or one block if that is more.
    pub async fn read(&self, offset: usize, bytes_max: usize) -> Result<Bytes, ReadError> {
        let start = self.range.start + offset;
        let end = (start + bytes_max.max(BLOCK_BYTES)) / BLOCK_BYTES * BLOCK_BYTES;
        let range = start..end.min(self.range.end);
        let (shared_volume, slot, name, prefix) =
            (self.volume.clone(), self.slot, self.name, self.prefix.clone());
        let block = move |read_fn: ReadFn<'_>| {
            // These bytes were already verified and cannot have changed.
            let prefix = NeedlePrefix::decode(&prefix, shared_volume.seeds, slot.offset, name.0, name.1)
                .map_err(|error| shared_volume.corrupt(slot, error.to_string()))?;
            shared_volume.blocks(slot, &prefix, range.clone(), read_fn)
        };
        let end = self.end;
        let read = match block(&|bytes, at| self.volume.cached(bytes, at, end)) {
            Ok(Some(data)) => Ok(data),
            Ok(None) => {
                let shared_volume = self.volume.clone();
                let read_fn = move |bytes: &mut [u8], at| shared_volume.uncached(bytes, at, end);
                let read = move || block(&read_fn).map(Option::unwrap_or_default);
                self.volume.blocking(read).await
            }
            Err(error) => Err(error),
        };
        match &read {
            Ok(data) => self.volume.shared.metrics.read_bytes.increment(data.len() as u64),
            Err(error) => self.volume.verify_after_error(error).await,
        }
        read
    }
}
