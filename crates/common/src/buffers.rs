//! A pool of reusable buffers. The kernel faults in and zeroes fresh memory page by page, which takes as long
//! as processing the data in it.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

/// A pool of idle buffers. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Buffers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The capacities that the pool accepts, in bytes.
    capacities: RangeInclusive<usize>,
    idle_bytes_max: AtomicUsize,
    /// Oldest first.
    idle: Mutex<Vec<Vec<u8>>>,
}

impl Buffers {
    /// Creates a pool that keeps up to `idle_max` buffers of `buffer_bytes` bytes.
    pub fn new(buffer_bytes: usize, idle_max: usize) -> Self {
        Self::with_capacities(buffer_bytes..=buffer_bytes, buffer_bytes * idle_max)
    }

    /// Creates a pool that keeps buffers of several capacities, up to `idle_bytes_max` in total.
    pub fn with_capacities(capacities: RangeInclusive<usize>, idle_bytes_max: usize) -> Self {
        Self(Arc::new(Inner { capacities, idle_bytes_max: idle_bytes_max.into(), idle: Mutex::default() }))
    }

    /// Takes an idle buffer of exactly this capacity, with the length and contents that its last user left.
    pub fn take(&self, capacity: usize) -> Option<Vec<u8>> {
        let mut idle = self.0.idle.lock();
        let newest = idle.iter().rposition(|buffer| buffer.capacity() == capacity)?;
        Some(idle.remove(newest))
    }

    /// Takes or allocates a full-length buffer of the largest capacity, with arbitrary contents.
    pub fn filled(&self) -> Vec<u8> {
        let bytes = *self.0.capacities.end();
        let mut buffer = self.take(bytes).unwrap_or_else(|| vec![0; bytes]);
        // Only the bytes past the previous length are zeroed.
        buffer.resize(bytes, 0);
        buffer
    }

    /// Returns a buffer to the pool, unless it has another capacity. A full pool frees its oldest buffers.
    pub fn give(&self, buffer: Vec<u8>) {
        if self.0.capacities.contains(&buffer.capacity()) {
            let mut idle = self.0.idle.lock();
            idle.push(buffer);
            self.free_excess(idle);
        }
    }

    /// Wraps `range` of a buffer as `Bytes`. The buffer returns to the pool when the last reference is
    /// dropped.
    pub fn lend(&self, buffer: Vec<u8>, range: Range<usize>) -> Bytes {
        Bytes::from_owner(PooledBuffer { buffer, range, pool: self.clone() })
    }

    /// Sets the maximum total capacity of the idle buffers, and frees any excess.
    pub fn limit(&self, idle_bytes_max: usize) {
        if self.0.idle_bytes_max.swap(idle_bytes_max, Ordering::Relaxed) > idle_bytes_max {
            self.free_excess(self.0.idle.lock());
        }
    }

    fn free_excess(&self, mut idle: MutexGuard<'_, Vec<Vec<u8>>>) {
        let bytes_max = self.0.idle_bytes_max.load(Ordering::Relaxed);
        let mut bytes = 0;
        let newest_excess = idle.iter().rposition(|buffer| {
            bytes += buffer.capacity();
            bytes > bytes_max
        });
        let Some(newest_excess) = newest_excess else { return };
        let excess: Vec<_> = idle.drain(..=newest_excess).collect();
        drop(idle);
        // Free the memory outside the lock.
        drop(excess);
    }
}

struct PooledBuffer {
    buffer: Vec<u8>,
    range: Range<usize>,
    pool: Buffers,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self.buffer.get(self.range.clone()).unwrap_or_default()
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        self.pool.give(std::mem::take(&mut self.buffer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_returns_to_pool_after_last_reference() {
        let buffers = Buffers::new(100, 1);
        let mut buffer = buffers.filled();
        assert_eq!(buffer, [0; 100]);
        buffer[10..15].copy_from_slice(b"hello");
        let address = buffer.as_ptr();
        let bytes = buffers.lend(buffer, 10..15);
        let slice = bytes.slice(1..3);
        assert_eq!((&bytes[..], &slice[..]), (&b"hello"[..], &b"el"[..]));
        drop(bytes);
        assert!(buffers.take(100).is_none());
        drop(slice);
        let reused = buffers.filled();
        assert_eq!(reused.as_ptr(), address);
    }

    #[test]
    fn pool_drops_excess_and_wrong_size_buffers() {
        let buffers = Buffers::new(100, 3);
        let idle_count = || buffers.0.idle.lock().len();
        buffers.give(Vec::with_capacity(99));
        assert_eq!(idle_count(), 0);
        (0..5).for_each(|_| buffers.give(Vec::with_capacity(100)));
        assert_eq!(idle_count(), 3);
        buffers.limit(100);
        assert_eq!(idle_count(), 1);
        buffers.give(Vec::with_capacity(100));
        assert_eq!(idle_count(), 1);
    }

    #[test]
    fn oldest_buffers_give_way_to_other_sizes() {
        let buffers = Buffers::with_capacities(10..=40, 60);
        [10, 20, 20, 40].into_iter().for_each(|bytes| buffers.give(Vec::with_capacity(bytes)));
        let taken = [10, 20, 20, 40].map(|bytes| buffers.take(bytes).map(|buffer| buffer.capacity()));
        assert_eq!(taken, [None, Some(20), None, Some(40)]);
    }
}
