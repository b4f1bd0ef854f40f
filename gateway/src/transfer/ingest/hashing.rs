//! Computes a body's digests beside its reception.
//!
//! MD5 is the slowest step of a large upload, and one body cannot be split between threads. Each slow digest
//! therefore gets its own worker on the blocking pool, which runs until its queue is empty.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hay_s3::checksum::Hasher;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::limits::{S3_HASH_FRAME_BYTES_MIN, S3_HASH_QUEUE_BYTES_MAX, S3_HASH_WORKERS_MAX};

/// One permit per running worker, which bounds the queued bytes of all bodies.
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
    /// The receiver, if it waits for the worker.
    waker: Option<Waker>,
}

/// A small frame can keep a larger receive buffer alive.
fn charge(data: &Bytes) -> usize {
    data.len().max(S3_HASH_FRAME_BYTES_MIN)
}

impl QueuedHasher {
    pub(crate) fn new(hasher: Hasher) -> Self {
        let state = State { hasher: Some(hasher), queue: VecDeque::new(), queued_bytes: 0, waker: None };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Adds the next bytes. They are hashed at once unless one of `workers` is available.
    pub(crate) fn push(&self, data: &Bytes, workers: Option<&HashWorkers>) {
        let mut state = self.0.lock();
        let mut permit = None;
        if let Some(hasher) = &mut state.hasher {
            let workers = workers.filter(|_| !hasher.is_crc());
            permit = workers.and_then(|workers| Arc::clone(&workers.0).try_acquire_owned().ok());
            if permit.is_none() {
                return hasher.update(data);
            }
        }
        state.queued_bytes += charge(data);
        state.queue.push_back(data.clone());
        if let Some(hasher) = state.hasher.take() {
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

    /// Waits until all bytes are hashed.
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
        self.0.lock().hasher.take().map(Hasher::finish)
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
