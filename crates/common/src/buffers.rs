//! A pool of reusable buffers. The kernel faults in and zeroes fresh memory page by page, which takes as long
//! as processing the data in it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

/// A pool of idle buffers of one size. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Buffers(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    buffer_bytes: usize,
    idle_max: AtomicUsize,
    idle: Mutex<Vec<Vec<u8>>>,
}

impl Buffers {
    /// Creates a pool that keeps up to `idle_max` buffers of `buffer_bytes` bytes.
    pub fn new(buffer_bytes: usize, idle_max: usize) -> Self {
        Self(Arc::new(Inner { buffer_bytes, idle_max: AtomicUsize::new(idle_max), idle: Mutex::default() }))
    }

    /// Takes an idle buffer, with the length and contents that its last user left.
    pub fn take(&self) -> Option<Vec<u8>> {
        self.0.idle.lock().pop()
    }

    /// Takes or allocates a full-length buffer with arbitrary contents.
    pub fn filled(&self) -> Vec<u8> {
        let mut buffer = self.take().unwrap_or_else(|| vec![0; self.0.buffer_bytes]);
        // Only the bytes past the previous length are zeroed.
        buffer.resize(self.0.buffer_bytes, 0);
        buffer
    }

    /// Returns a buffer to the pool. Drops it if it has a different capacity or the pool is full.
    pub fn give(&self, buffer: Vec<u8>) {
        if buffer.capacity() != self.0.buffer_bytes {
            return;
        }
        let mut idle = self.0.idle.lock();
        if idle.len() < self.0.idle_max.load(Ordering::Relaxed) {
            idle.push(buffer);
        }
    }

    /// Wraps `range` of a buffer as `Bytes`. The buffer returns to the pool when the last reference is
    /// dropped.
    pub fn lend(&self, buffer: Vec<u8>, range: Range<usize>) -> Bytes {
        Bytes::from_owner(PooledBuffer { buffer, range, pool: self.clone() })
    }

    /// Sets the maximum number of idle buffers, and frees any excess.
    pub fn limit(&self, idle_max: usize) {
        if self.0.idle_max.swap(idle_max, Ordering::Relaxed) > idle_max {
            let mut idle = self.0.idle.lock();
            let excess = idle.len().saturating_sub(idle_max);
            let excess: Vec<_> = idle.drain(..excess).collect();
            drop(idle);
            // Free the memory outside the lock.
            drop(excess);
        }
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
        assert!(buffers.take().is_none());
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
        buffers.limit(1);
        assert_eq!(idle_count(), 1);
        buffers.give(Vec::with_capacity(100));
        assert_eq!(idle_count(), 1);
    }
}
