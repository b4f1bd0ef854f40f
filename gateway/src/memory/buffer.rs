//! The buffer of a chunk being received. Its tail is in memory, and any spilled bytes before that are in a
//! file.

use bytes::Bytes;
use hay_common::limits::{CHUNK_BYTES_MAX, KIB, MIB};
use hay_fair::Permit;

use super::spill::{SpillError, SpillFile};
use super::uploads::{Allocation, Evicted, GrowError, Reclaim, UploadMemory, reusable_capacity};
use crate::limits::{SMALL_BODY_BYTES_MAX, SPILL_TAIL_BYTES};

/// Growth steps of a buffer, in bytes. A stalled client holds little memory, and a chunk is copied less than
/// twice.
const STEPS: [usize; 6] = [SMALL_BODY_BYTES_MAX, 256 * KIB, MIB, 2 * MIB, 4 * MIB, CHUNK_BYTES_MAX];

/// Why a chunk cannot be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BufferError {
    /// The buffer was evicted because its client is too slow.
    Evicted,
    /// No memory became available in time.
    OutOfMemory,
    /// Spilled data could not be read back.
    SpillLost,
}

impl From<GrowError> for BufferError {
    fn from(reason: GrowError) -> Self {
        match reason {
            GrowError::Evicted => Self::Evicted,
            GrowError::OutOfMemory => Self::OutOfMemory,
        }
    }
}

/// A growing chunk.
pub(crate) struct ChunkBuffer {
    allocation: Allocation,
    spilled: Option<SpillFile>,
    tail: Vec<u8>,
}

impl ChunkBuffer {
    pub(crate) fn new(memory: &UploadMemory) -> Self {
        Self { allocation: memory.new_allocation(), spilled: None, tail: Vec::new() }
    }

    /// Bytes received so far, including spilled ones.
    pub(crate) fn len(&self) -> usize {
        self.spilled.as_ref().map_or(0, SpillFile::len) + self.tail.len()
    }

    /// Waits for memory and grows the buffer to a capacity of `bytes`.
    ///
    /// # Errors
    /// Fails if no memory becomes available or the buffer is evicted.
    pub(crate) async fn reserve(&mut self, bytes: usize) -> Result<(), BufferError> {
        if bytes > self.tail.capacity() {
            self.allocation.grow(bytes).await?;
            self.tail.reserve_exact(bytes - self.tail.len());
        }
        Ok(())
    }

    /// Moves data from `bytes` into the chunk, up to a chunk size of `limit`. `expected` is the number of
    /// bytes expected after `bytes`, if known.
    ///
    /// # Errors
    /// Fails if no memory becomes available or the buffer is evicted.
    pub(crate) async fn fill_from(
        &mut self,
        bytes: &mut Bytes,
        limit: usize,
        expected: Option<usize>,
    ) -> Result<(), BufferError> {
        let count = limit.saturating_sub(self.len()).min(bytes.len());
        // Memory has been scarce, so a slow client keeps only a small buffer until its chunk is complete.
        if self.spilled.is_some()
            && !self.tail.is_empty()
            && self.tail.len() + count > SMALL_BODY_BYTES_MAX.max(self.tail.capacity())
            && let Some(turn) = self.allocation.spill_turn().await
        {
            self.spill_with(Some(turn)).await?;
        }
        let needed = self.tail.len() + count;
        if needed > self.tail.capacity() {
            let first_step = self.spilled.as_ref().map(|_| SPILL_TAIL_BYTES);
            let step = first_step.into_iter().chain(STEPS).find(|s| *s >= needed).unwrap_or(needed);
            // Exceed the rest of the body or the chunk size only to make the buffer reusable.
            let body_remaining =
                expected.map_or(usize::MAX, |c| c.saturating_add(self.tail.len() + bytes.len()));
            let size_max = body_remaining.min(limit.saturating_sub(self.len() - self.tail.len()));
            let reusable = reusable_capacity(size_max).filter(|bytes| {
                self.spilled.is_none() && (*bytes == size_max || self.allocation.can_round_up(*bytes))
            });
            let mut size = step.min(reusable.unwrap_or(size_max)).max(needed);
            // A fast client will fill its chunk soon, and each further step would copy it to new pages.
            if let Some(whole) =
                reusable.filter(|bytes| needed > MIB && self.allocation.can_fill_soon(*bytes))
            {
                size = whole.max(needed);
            }
            self.allocation.grow(size).await?;
            let is_worth_switching = size > SMALL_BODY_BYTES_MAX && self.tail.len() < MIB;
            // A spare buffer for the whole chunk saves the page faults and copies of the remaining steps.
            match reusable.filter(|_| is_worth_switching).and_then(|bytes| self.allocation.take_spare(bytes))
            {
                Some(mut spare_buffer) => {
                    spare_buffer.extend_from_slice(&self.tail);
                    self.tail = spare_buffer;
                }
                None => self.tail.reserve_exact(size - self.tail.len()),
            }
        }
        self.tail.extend_from_slice(&bytes.split_to(count));
        Ok(())
    }

    /// Marks the buffer as waiting for its client.
    pub(crate) fn mark_idle(&mut self) {
        self.allocation.mark_idle();
    }

    /// Records that data arrived. `is_slow` means below the minimum rate under memory pressure.
    ///
    /// # Errors
    /// Fails if the buffer was evicted meanwhile.
    pub(crate) fn mark_active(&mut self, is_slow: bool) -> Result<(), Evicted> {
        self.allocation.mark_active(is_slow)
    }

    /// Records whether the client is too slow to fill a chunk soon.
    pub(crate) fn set_lagging(&mut self, is_lagging: bool) {
        self.allocation.set_lagging(is_lagging);
    }

    /// Resolves when other uploads need this buffer's memory.
    pub(crate) async fn reclaim_request(&self) -> Reclaim {
        self.allocation.reclaim_request().await
    }

    /// Spills the buffer to disk and releases its memory. If the write fails, the buffer is unchanged.
    ///
    /// # Errors
    /// Fails only if the data is lost.
    pub(crate) async fn spill(&mut self) -> Result<(), BufferError> {
        self.spill_with(None).await
    }

    async fn spill_with(&mut self, turn: Option<Permit>) -> Result<(), BufferError> {
        let Some(spill_dir) = self.allocation.spill_dir() else {
            self.allocation.spill_failed();
            return Ok(());
        };
        let (tail, mut spilled) = (std::mem::take(&mut self.tail), self.spilled.take());
        // If this future is dropped, the memory stays charged until the thread finishes.
        let memory_guard = self.allocation.memory_guard();
        let total_bytes = self.allocation.total_spilled_bytes();
        let written = tokio::task::spawn_blocking(move || {
            let written = spill_dir.append(&mut spilled, &tail, total_bytes);
            // Only a slow client has a turn. A fast one's file is deleted before it needs to reach the disk.
            if let (Some(_turn), Some(file)) = (turn, &mut spilled) {
                file.write_back();
            }
            (tail, spilled, written, memory_guard)
        });
        let (tail, spilled, written, _memory_guard) = written.await.map_err(|_| BufferError::SpillLost)?;
        self.spilled = spilled;
        match written {
            Ok(()) => {
                let bytes = tail.len();
                drop(tail);
                self.allocation.record_spill(bytes);
            }
            Err(error) => {
                self.tail = tail;
                if !matches!(error, SpillError::NearlyFull) {
                    tracing::warn!(%error, "cannot spill body to disk; slow bodies will be evicted instead");
                }
                self.allocation.spill_failed();
            }
        }
        Ok(())
    }

    /// Returns the complete chunk in memory, reading back any spilled data. It can no longer be spilled or
    /// evicted.
    ///
    /// # Errors
    /// Fails if its memory or its data is lost.
    pub(crate) async fn finish(mut self) -> Result<(Vec<u8>, Allocation), BufferError> {
        if let Some(spilled) = self.spilled.take() {
            let (spilled_bytes, tail_bytes) = (spilled.len(), self.tail.len());
            self.allocation.grow(spilled_bytes + tail_bytes).await?;
            let (mut chunk, memory_guard) = (self.tail, self.allocation.memory_guard());
            let read = tokio::task::spawn_blocking(move || {
                chunk.reserve_exact(spilled_bytes);
                chunk.resize(spilled_bytes + tail_bytes, 0);
                chunk.copy_within(..tail_bytes, spilled_bytes);
                let read = chunk.get_mut(..spilled_bytes).map_or(Ok(()), |into| spilled.read(into));
                (chunk, read, memory_guard)
            });
            let (chunk, read, _memory_guard) = read.await.map_err(|_| BufferError::SpillLost)?;
            if let Err(error) = read {
                tracing::error!(%error, "cannot read spilled body back");
                return Err(BufferError::SpillLost);
            }
            self.tail = chunk;
            self.allocation.spill_restored();
        }
        self.allocation.mark_complete().map_err(|Evicted| BufferError::Evicted)?;
        Ok((self.tail, self.allocation))
    }
}

#[cfg(test)]
mod tests;
