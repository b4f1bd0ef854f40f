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
    each: usize,
    most: AtomicUsize,
    spare: Mutex<Vec<Vec<u8>>>,
}

impl Buffers {
    /// Creates a pool that keeps up to `most` buffers of `each` bytes.
    pub fn new(each: usize, most: usize) -> Self {
        Self(Arc::new(Inner { each, most: AtomicUsize::new(most), spare: Mutex::default() }))
    }

    /// Takes an idle buffer, with the length and contents that its last user left.
    pub fn take(&self) -> Option<Vec<u8>> {
        self.0.spare.lock().pop()
    }

    /// Takes or allocates a full-length buffer with arbitrary contents.
    pub fn filled(&self) -> Vec<u8> {
        let mut buffer = self.take().unwrap_or_else(|| vec![0; self.0.each]);
        // Only the bytes past the previous length are zeroed.
        buffer.resize(self.0.each, 0);
        buffer
    }

    /// Returns a buffer to the pool. Drops it if it has a different capacity or the pool is full.
    pub fn give(&self, buffer: Vec<u8>) {
        if buffer.capacity() != self.0.each {
            return;
        }
        let mut spare = self.0.spare.lock();
        if spare.len() < self.0.most.load(Ordering::Relaxed) {
            spare.push(buffer);
        }
    }

    /// Wraps `range` of a buffer as `Bytes`. The buffer returns to the pool when the last reference is
    /// dropped.
    pub fn lend(&self, buffer: Vec<u8>, range: Range<usize>) -> Bytes {
        Bytes::from_owner(Lent { buffer, range, home: self.clone() })
    }

    /// Sets the maximum number of idle buffers, and frees any excess.
    pub fn limit(&self, most: usize) {
        if self.0.most.swap(most, Ordering::Relaxed) > most {
            let mut spare = self.0.spare.lock();
            let over = spare.len().saturating_sub(most);
            let over: Vec<_> = spare.drain(..over).collect();
            drop(spare);
            // Free the memory outside the lock.
            drop(over);
        }
    }
}

struct Lent {
    buffer: Vec<u8>,
    range: Range<usize>,
    home: Buffers,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        self.buffer.get(self.range.clone()).unwrap_or_default()
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.home.give(std::mem::take(&mut self.buffer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_comes_back_when_the_last_slice_of_it_is_gone() {
        let buffers = Buffers::new(100, 1);
        let mut buffer = buffers.filled();
        assert_eq!(buffer, [0; 100]);
        buffer[10..15].copy_from_slice(b"hello");
        let place = buffer.as_ptr();
        let bytes = buffers.lend(buffer, 10..15);
        let slice = bytes.slice(1..3);
        assert_eq!((&bytes[..], &slice[..]), (&b"hello"[..], &b"el"[..]));
        drop(bytes);
        assert!(buffers.take().is_none());
        drop(slice);
        let again = buffers.filled();
        assert_eq!(again.as_ptr(), place);
    }

    #[test]
    fn no_more_are_kept_than_there_is_room_for_and_none_of_another_size() {
        let buffers = Buffers::new(100, 3);
        let kept = || buffers.0.spare.lock().len();
        buffers.give(Vec::with_capacity(99));
        assert_eq!(kept(), 0);
        (0..5).for_each(|_| buffers.give(Vec::with_capacity(100)));
        assert_eq!(kept(), 3);
        buffers.limit(1);
        assert_eq!(kept(), 1);
        buffers.give(Vec::with_capacity(100));
        assert_eq!(kept(), 1);
    }
}
