//! Computes a body's digests beside its reception.
//!
//! MD5 is the slowest step of a large upload, and one body cannot be split between threads. Each slow digest
//! therefore gets its own worker on the blocking pool, which runs until its queue is empty. A worker starts only
//! for a batch of frames, because waking a thread costs about as much as hashing one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hay_s3::checksum::Hasher;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{
    S3_HASH_BATCH_BYTES, S3_HASH_FRAME_BYTES_MIN, S3_HASH_QUEUE_BYTES_MAX, S3_HASH_WORKERS_MAX,
};

/// One permit per digest that has queued bytes, which bounds the queued bytes of all bodies.
pub(crate) struct HashWorkers(Arc<Semaphore>);

impl Default for HashWorkers {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(S3_HASH_WORKERS_MAX)))
    }
}

/// One digest of a body.
pub(crate) struct QueuedHasher(Arc<Mutex<State>>);

struct State {
    /// `None` while a worker has it, and after the digest has been taken.
    hasher: Option<Hasher>,
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
    /// Held while a batch is collected. Its worker then takes it.
    permit: Option<OwnedSemaphorePermit>,
    /// The receiver, if it waits for the worker.
    waker: Option<Waker>,
}

/// A small frame can keep a larger receive buffer alive.
fn charge(data: &Bytes) -> usize {
    data.len().max(S3_HASH_FRAME_BYTES_MIN)
}

impl QueuedHasher {
    pub(crate) fn new(hasher: Hasher) -> Self {
        let state = State {
            hasher: Some(hasher),
            queue: VecDeque::new(),
            queued_bytes: 0,
            permit: None,
            waker: None,
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Adds the next bytes. They are hashed at once unless one of `workers` is available. Without `workers`, a batch
    /// that is being collected is hashed too, which frees its worker.
    pub(crate) fn push(&self, data: &Bytes, workers: Option<&HashWorkers>) {
        let mut state = self.0.lock();
        if let State { hasher: Some(hasher), queue, queued_bytes, permit, .. } = &mut *state {
            let (workers, held) = (workers.filter(|_| !hasher.is_crc()), permit.take());
            *permit =
                workers.and_then(|workers| held.or_else(|| Arc::clone(&workers.0).try_acquire_owned().ok()));
            if permit.is_none() {
                *queued_bytes = 0;
                queue.drain(..).for_each(|earlier| hasher.update(&earlier));
                return hasher.update(data);
            }
        }
        state.queued_bytes += charge(data);
        state.queue.push_back(data.clone());
        if state.queued_bytes >= S3_HASH_BATCH_BYTES
            && let Some(hasher) = state.hasher.take()
        {
            let permit = state.permit.take();
            drop(state);
            let shared = Arc::clone(&self.0);
            tokio::task::spawn_blocking(move || {
                drain(&shared, hasher);
                drop(permit);
            });
        }
    }

    /// Waits until the queue can take more.
    pub(crate) fn poll_capacity(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.queued_bytes < S3_HASH_QUEUE_BYTES_MAX {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Waits until no worker runs.
    pub(crate) fn poll_idle(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.hasher.is_some() {
            return Poll::Ready(());
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Returns the digest, once [`QueuedHasher::poll_idle`] is ready.
    pub(crate) fn finish(self) -> Option<Vec<u8>> {
        let mut state = self.0.lock();
        let mut hasher = state.hasher.take()?;
        state.queue.drain(..).for_each(|data| hasher.update(&data));
        Some(hasher.finish())
    }
}

fn drain(shared: &Mutex<State>, mut hasher: Hasher) {
    let mut state = shared.lock();
    while let Some(data) = state.queue.pop_front() {
        drop(state);
        hasher.update(&data);
        state = shared.lock();
        state.queued_bytes -= charge(&data);
        // Wake the receiver for several frames at a time, and before the queue runs empty.
        if state.queued_bytes <= S3_HASH_QUEUE_BYTES_MAX / 2
            && let Some(waker) = state.waker.take()
        {
            waker.wake();
        }
    }
    state.hasher = Some(hasher);
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[test]
    fn body_that_slows_down_frees_its_worker() {
        let (workers, hasher) = (HashWorkers::default(), QueuedHasher::new(Hasher::md5()));
        hasher.push(&Bytes::from_static(b"fast"), Some(&workers));
        assert_eq!(workers.0.available_permits(), S3_HASH_WORKERS_MAX - 1);
        hasher.push(&Bytes::from_static(b"slow"), None);
        assert_eq!(workers.0.available_permits(), S3_HASH_WORKERS_MAX);
        assert_eq!(hasher.finish().unwrap(), hay_s3::checksum::md5(b"fastslow"));
    }

    #[tokio::test]
    async fn digest_is_independent_of_batches_and_free_workers() {
        let workers = HashWorkers::default();
        let bytes: Bytes = (0..3 * S3_HASH_QUEUE_BYTES_MAX + 5).map(|n| (n % 251) as u8).collect();
        for length in [1, S3_HASH_BATCH_BYTES - 1, S3_HASH_BATCH_BYTES + 1, bytes.len()] {
            let hasher = QueuedHasher::new(Hasher::md5());
            for (number, start) in (0..length).step_by(30_000).enumerate() {
                poll_fn(|cx| hasher.poll_capacity(cx)).await;
                let frame = bytes.slice(start..length.min(start + 30_000));
                hasher.push(&frame, (number % 20 != 3).then_some(&workers));
            }
            poll_fn(|cx| hasher.poll_idle(cx)).await;
            assert_eq!(hasher.finish().unwrap(), hay_s3::checksum::md5(&bytes[..length]), "{length} bytes");
        }
    }
}
