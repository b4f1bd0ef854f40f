//! Reads a needle in parts, each verified by its block checksums, so that a stalled reader holds one part
//! instead of the whole needle.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{BLOCK_BYTES, FRONT_BYTES_MAX, Front, Slot, front_len};

use super::error::ReadError;
use super::read::{Fill, Found, Located, Span};
use super::volume::Volume;

/// A needle whose header and checksums have been read, and whose data is still on disk.
pub struct NeedleParts {
    volume: Arc<Volume>,
    slot: Slot,
    name: (NeedleKey, Cookie),
    /// The record's header and block checksums.
    front: Arc<[u8]>,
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
        let get = move |volume: &Volume, slot, fill: Fill<'_>| {
            let Some(mut bytes) = volume.fetch(slot, 0, FRONT_BYTES_MAX, fill)? else {
                return Ok(Found::Later);
            };
            let Some(front) = volume.front(slot, name, &bytes)? else { return Ok(Found::Other) };
            let (codec, length) = (front.needle.codec, front.needle.length);
            let range = span.within(length)?;
            bytes.truncate(front_len(length));
            Ok(Found::Needle((slot, (codec, length), range, Arc::<[u8]>::from(bytes))))
        };
        let (slot, (codec, length), range, front) = Box::pin(self.search(FRONT_BYTES_MAX, get, None)).await?;
        let (volume, end) = (self.volume, self.end);
        volume.reads.fetch_add(1, Ordering::Relaxed);
        volume.shared.meters.reads.increment(1);
        Ok(NeedleParts { volume, slot, name, front, codec, length, end, range })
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
    pub fn wanted_bytes(&self) -> usize {
        self.range.len()
    }

    /// Reads one part, starting at `offset` within the requested range. It ends at a block boundary or the
    /// end of the range, and has at most `most` bytes, or one block if that is more.
    pub async fn read(&self, offset: usize, most: usize) -> Result<Bytes, ReadError> {
        let start = self.range.start + offset;
        let end = (start + most.max(BLOCK_BYTES)) / BLOCK_BYTES * BLOCK_BYTES;
        let range = start..end.min(self.range.end);
        let (own, slot, name, front) = (self.volume.clone(), self.slot, self.name, self.front.clone());
        let block = move |fill: Fill<'_>| {
            // These bytes were already verified and cannot have changed.
            let front = Front::decode(&front, own.seeds, slot.offset, name.0, name.1)
                .map_err(|error| own.corrupt(slot, error.to_string()))?;
            own.blocks(slot, &front, range.clone(), fill)
        };
        let end = self.end;
        let read = match block(&|bytes, at| self.volume.cached(bytes, at, end)) {
            Ok(Some(data)) => Ok(data),
            Ok(None) => {
                let own = self.volume.clone();
                let fill = move |bytes: &mut [u8], at| own.uncached(bytes, at, end);
                let read = move || block(&fill).map(Option::unwrap_or_default);
                self.volume.blocking(read).await
            }
            Err(error) => Err(error),
        };
        match &read {
            Ok(data) => self.volume.shared.meters.read_bytes.increment(data.len() as u64),
            Err(error) => self.volume.met(error).await,
        }
        read
    }
}
