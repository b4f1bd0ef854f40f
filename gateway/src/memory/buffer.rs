//! The buffer of a chunk being received. Its tail is in memory, and any spilled bytes before that are in a
//! file.

use bytes::Bytes;
use hay_common::limits::{CHUNK_BYTES_MAX, KIB, MIB};

use super::aside::{AsideError, AsideFile};
use super::uploads::{Evicted, News, NoGrowth, Share, UploadMemory};
use crate::limits::{ASIDE_TAIL_BYTES, SMALL_BODY_BYTES_MAX};

/// Growth steps of a buffer, in bytes. A stalled client holds little memory, and a chunk is copied less than
/// twice.
const STEPS: [usize; 6] = [SMALL_BODY_BYTES_MAX, 256 * KIB, MIB, 2 * MIB, 4 * MIB, CHUNK_BYTES_MAX];

/// Why a chunk cannot be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BufferLoss {
    /// The buffer was evicted because its client is too slow.
    Evicted,
    /// No memory became available in time.
    NoRoom,
    /// Spilled data could not be read back.
    AsideLost,
}

impl From<NoGrowth> for BufferLoss {
    fn from(why: NoGrowth) -> Self {
        match why {
            NoGrowth::Evicted => Self::Evicted,
            NoGrowth::NoRoom => Self::NoRoom,
        }
    }
}

/// A growing chunk.
pub(crate) struct ChunkBuffer {
    share: Share,
    before: Option<AsideFile>,
    tail: Vec<u8>,
}

impl ChunkBuffer {
    pub(crate) fn new(memory: &UploadMemory) -> Self {
        Self { share: memory.share(), before: None, tail: Vec::new() }
    }

    /// Bytes received so far, including spilled ones.
    pub(crate) fn len(&self) -> usize {
        self.before.as_ref().map_or(0, AsideFile::len) + self.tail.len()
    }

    /// Waits for memory and grows the buffer to a capacity of `bytes`.
    ///
    /// # Errors
    /// Fails if no memory becomes available or the buffer is evicted.
    pub(crate) async fn reserve(&mut self, bytes: usize) -> Result<(), BufferLoss> {
        if bytes > self.tail.capacity() {
            self.share.grow(bytes).await?;
            self.tail.reserve_exact(bytes - self.tail.len());
        }
        Ok(())
    }

    /// Moves data from `bytes` into the chunk, up to a chunk size of `limit`. `to_come` is the number of
    /// bytes expected after `bytes`, if known.
    ///
    /// # Errors
    /// Fails if no memory becomes available or the buffer is evicted.
    pub(crate) async fn take(
        &mut self,
        bytes: &mut Bytes,
        limit: usize,
        to_come: Option<usize>,
    ) -> Result<(), BufferLoss> {
        let room = limit.saturating_sub(self.len()).min(bytes.len());
        let wanted = self.tail.len() + room;
        if wanted > self.tail.capacity() {
            let first = self.before.as_ref().map(|_| ASIDE_TAIL_BYTES);
            let step = first.into_iter().chain(STEPS).find(|s| *s >= wanted).unwrap_or(wanted);
            // Never exceed the rest of the body or the chunk size.
            let rest = to_come.map_or(usize::MAX, |c| c.saturating_add(self.tail.len() + bytes.len()));
            let most = rest.min(limit.saturating_sub(self.len() - self.tail.len()));
            let size = step.min(most).max(wanted);
            self.share.grow(size).await?;
            let is_early = size > SMALL_BODY_BYTES_MAX && self.tail.len() < MIB;
            // Reuse a spare full-size buffer if the client may send a whole chunk.
            match (is_early && most == CHUNK_BYTES_MAX).then(|| self.share.whole()).flatten() {
                Some(mut whole) => {
                    whole.extend_from_slice(&self.tail);
                    self.tail = whole;
                }
                None => self.tail.reserve_exact(size - self.tail.len()),
            }
        }
        self.tail.extend_from_slice(&bytes.split_to(room));
        Ok(())
    }

    /// Marks the buffer as waiting for its client.
    pub(crate) fn idle(&mut self) {
        self.share.idle();
    }

    /// Records that data arrived. `is_slow` means below the minimum rate under memory pressure.
    ///
    /// # Errors
    /// Fails if the buffer was evicted meanwhile.
    pub(crate) fn active(&mut self, is_slow: bool) -> Result<(), Evicted> {
        self.share.active(is_slow)
    }

    /// Resolves when other uploads need this buffer's memory.
    pub(crate) async fn news(&self) -> News {
        self.share.news().await
    }

    /// Spills the buffer to disk and releases its memory. If the write fails, the buffer is unchanged.
    ///
    /// # Errors
    /// Fails only if the data is lost.
    pub(crate) async fn set_aside(&mut self) -> Result<(), BufferLoss> {
        let Some(room) = self.share.aside_room() else {
            self.share.not_set_aside();
            return Ok(());
        };
        let (tail, mut before) = (std::mem::take(&mut self.tail), self.before.take());
        // If this future is dropped, the memory stays charged until the thread finishes.
        let paid = self.share.lease();
        let written = tokio::task::spawn_blocking(move || {
            let written = room.append(&mut before, &tail);
            (tail, before, written, paid)
        });
        let (tail, before, written, _paid) = written.await.map_err(|_| BufferLoss::AsideLost)?;
        self.before = before;
        match written {
            Ok(()) => {
                let bytes = tail.len();
                drop(tail);
                self.share.set_aside(bytes);
            }
            Err(error) => {
                self.tail = tail;
                if !matches!(error, AsideError::NearlyFull) {
                    tracing::warn!(%error, "a body could not be set aside: slow ones lose their buffers instead");
                }
                self.share.not_set_aside();
            }
        }
        Ok(())
    }

    /// Returns the complete chunk in memory, reading back any spilled data. It can no longer be spilled or
    /// evicted.
    ///
    /// # Errors
    /// Fails if its memory or its data is lost.
    pub(crate) async fn whole(mut self) -> Result<(Vec<u8>, Share), BufferLoss> {
        if let Some(before) = self.before.take() {
            let (ahead, behind) = (before.len(), self.tail.len());
            self.share.grow(ahead + behind).await?;
            let (mut chunk, paid) = (self.tail, self.share.lease());
            let read = tokio::task::spawn_blocking(move || {
                chunk.reserve_exact(ahead);
                chunk.resize(ahead + behind, 0);
                chunk.copy_within(..behind, ahead);
                let read = chunk.get_mut(..ahead).map_or(Ok(()), |into| before.read(into));
                (chunk, read, paid)
            });
            let (chunk, read, _paid) = read.await.map_err(|_| BufferLoss::AsideLost)?;
            if let Err(error) = read {
                tracing::error!(%error, "a body that was set aside did not come back");
                return Err(BufferLoss::AsideLost);
            }
            self.tail = chunk;
            self.share.taken_back();
        }
        self.share.seal().map_err(|Evicted| BufferLoss::Evicted)?;
        Ok((self.tail, self.share))
    }
}

#[cfg(test)]
mod tests;
