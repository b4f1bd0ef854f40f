//! A cache of the needles that clients read repeatedly (docs/design/gateway.md). It holds the stored bytes,
//! still compressed and encrypted, and is consulted only after the filer has authorised the read.
//!
//! - A needle enters on its second read of at least half its size, unless more bytes than the cache holds were missed
//!   in between. A scan therefore evicts nothing.
//! - An entry is served for 10 seconds, and freed within five more. When the needle enters again, the gateway reports
//!   up to 64 of the earlier hits to the volume server, so the content stays hot for tiering.
//! - Reads by tenants of weight 0, the gateway's own reads, retries, and needles larger than half the cache bypass the
//!   cache.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use hay_cluster_client::volume::{NeedleRange, Parts};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::{RPC_BULK_PART_BYTES, TENANT_WEIGHT_MAX};
use hay_rpc::Phase;
use lru::LruCache;
use metrics::{Counter, counter};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::limits::{READ_CACHE_AGE_MAX, READ_CACHE_CANDIDATES_MAX, READ_CACHE_ENTRY_BYTES};

/// Names one copy as one access key reads it. Merged copies belong to several tenants. If they shared an entry, one
/// could upload a guess and time its read, to learn what the others store.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    token_hash: [u8; 32],
    needle: (VolumeId, NeedleKey, Cookie),
    length: u32,
}

impl Key {
    /// `whole` is the range of a needle's whole data.
    pub(crate) fn new(token_hash: [u8; 32], whole: NeedleRange) -> Self {
        Self { token_hash, needle: (whole.volume, whole.key, whole.cookie), length: whole.length }
    }
}

/// A gateway's read cache.
pub(crate) struct ReadCache {
    capacity_bytes: usize,
    /// One permit per byte.
    memory: Arc<Semaphore>,
    state: Mutex<State>,
    hits: Counter,
    fills: Counter,
}

struct State {
    needles: LruCache<Key, Arc<CachedNeedle>>,
    /// Needles that were read once, or have been evicted.
    candidates: LruCache<Key, Candidate>,
    /// The total size of the needles that have been looked up without success.
    missed_bytes: u64,
}

struct Candidate {
    /// [`State::missed_bytes`] at its last read. It is admitted only if that count has since grown by no more than
    /// the capacity.
    missed_bytes: u64,
    uncounted_weight: u32,
}

/// A needle that is cached, or is being read into the cache.
pub(crate) struct CachedNeedle {
    /// Every part but the last has [`RPC_BULK_PART_BYTES`]. `None` if the read failed.
    parts: OnceCell<Option<Vec<Bytes>>>,
    created_at: Duration,
    /// The weight of the reads that no volume server has seen. The next fill reports it, so the needle stays hot.
    uncounted_weight: AtomicU32,
    _memory: OwnedSemaphorePermit,
}

impl State {
    fn evict(&mut self, key: Key) {
        let Some(needle) = self.needles.pop(&key) else { return };
        let uncounted_weight = needle.uncounted_weight.load(Ordering::Relaxed);
        self.candidates.push(key, Candidate { missed_bytes: self.missed_bytes, uncounted_weight });
    }
}

impl ReadCache {
    /// Returns `None` if `capacity_bytes` is 0.
    pub(crate) fn new(capacity_bytes: usize) -> Option<Self> {
        let candidates = LruCache::new(NonZeroUsize::new(READ_CACHE_CANDIDATES_MAX)?);
        (capacity_bytes > 0).then(|| Self {
            capacity_bytes,
            memory: Arc::new(Semaphore::new(capacity_bytes)),
            state: Mutex::new(State { needles: LruCache::unbounded(), candidates, missed_bytes: 0 }),
            hits: counter!("hay_gateway_read_cache_hits_total"),
            fills: counter!("hay_gateway_read_cache_fills_total"),
        })
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.capacity_bytes - self.memory.available_permits()
    }

    /// Looks a needle up for a read of this `weight`. If `may_fill` is set and
    /// the needle was read recently, `read` fetches it with the weight to report. Concurrent callers wait for that
    /// read. After `None`, the caller reads from a volume server.
    pub(crate) async fn get<F: Future<Output = Option<Parts>>>(
        &self,
        key: Key,
        weight: u32,
        may_fill: bool,
        now: Duration,
        read: impl FnOnce(u32) -> F,
    ) -> Option<Arc<CachedNeedle>> {
        let needle = self.find_or_admit(key, may_fill, now)?;
        let add = |sum: u32| Some(sum.saturating_add(weight).min(TENANT_WEIGHT_MAX));
        let _ = needle.uncounted_weight.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        let mut counter = &self.hits;
        let fill = || {
            counter = &self.fills;
            let weight = needle.uncounted_weight.swap(0, Ordering::Relaxed);
            // Boxed, because a future is as large as its largest state and gets moved.
            Box::pin(async move { collect(read(weight).await?, key.length as usize).await })
        };
        let _waiting = needle.parts.get().is_none().then(|| Phase::Volumes.enter());
        if needle.parts.get_or_init(fill).await.is_none() {
            self.remove(key);
            return None;
        }
        counter.increment(1);
        Some(needle)
    }

    fn find_or_admit(&self, key: Key, may_fill: bool, now: Duration) -> Option<Arc<CachedNeedle>> {
        let bytes = key.length as usize + READ_CACHE_ENTRY_BYTES;
        let mut state = self.state.lock();
        match state.needles.get(&key) {
            Some(needle) if !needle.has_expired(now) => return Some(needle.clone()),
            Some(_) => state.evict(key),
            None => {}
        }
        if !may_fill || bytes > self.capacity_bytes / 2 {
            return None;
        }
        state.missed_bytes += bytes as u64;
        let missed_bytes = state.missed_bytes;
        let previous = state.candidates.pop(&key);
        let uncounted_weight = previous.as_ref().map_or(0, |previous| previous.uncounted_weight);
        let is_recent = |then: Candidate| missed_bytes - then.missed_bytes <= self.capacity_bytes as u64;
        let memory = previous.is_some_and(is_recent).then(|| self.reserve(&mut state, bytes)).flatten();
        let Some(memory) = memory else {
            state.candidates.put(key, Candidate { missed_bytes, uncounted_weight });
            return None;
        };
        let uncounted_weight = uncounted_weight.into();
        let needle =
            CachedNeedle { parts: OnceCell::new(), created_at: now, uncounted_weight, _memory: memory };
        Some(state.needles.get_or_insert(key, || Arc::new(needle)).clone())
    }

    /// Evicts the least recently used needles to make room, but none that readers are waiting for.
    fn reserve(&self, state: &mut State, bytes: usize) -> Option<OwnedSemaphorePermit> {
        loop {
            if let Ok(memory) = self.memory.clone().try_acquire_many_owned(bytes as u32) {
                return Some(memory);
            }
            let oldest = state.needles.peek_lru().filter(|(_, needle)| Arc::strong_count(needle) == 1);
            let key = *oldest?.0;
            state.evict(key);
        }
    }

    pub(crate) fn remove(&self, key: Key) {
        let mut state = self.state.lock();
        state.needles.pop(&key);
        state.candidates.pop(&key);
    }

    /// Frees the needles that are too old to be served.
    pub(crate) fn free_expired(&self, now: Duration) {
        let mut state = self.state.lock();
        let expired = state.needles.iter().filter(|(_, needle)| needle.has_expired(now));
        let expired: Vec<Key> = expired.map(|(key, _)| *key).collect();
        expired.into_iter().for_each(|key| state.evict(key));
    }
}

impl CachedNeedle {
    fn has_expired(&self, now: Duration) -> bool {
        now.saturating_sub(self.created_at) >= READ_CACHE_AGE_MAX
    }

    /// Returns `range` of the stored bytes, or `None` if the needle is shorter. A range is copied if it is less than
    /// half of a part, because a slice would keep the whole part in memory outside any budget.
    pub(crate) fn read(&self, range: Range<u32>) -> Option<Bytes> {
        let parts = self.parts.get()?.as_ref()?;
        let (start, end) = (range.start as usize, range.end as usize);
        let (first, offset) = (start / RPC_BULK_PART_BYTES, start % RPC_BULK_PART_BYTES);
        let (part, length) = (parts.get(first)?, end.checked_sub(start)?);
        if offset + length <= part.len() && 2 * length >= part.len() {
            return Some(part.slice(offset..offset + length));
        }
        let mut copy = Vec::with_capacity(length);
        for piece in [part.get(offset..)?].into_iter().chain(parts.iter().skip(first + 1).map(|part| &**part))
        {
            copy.extend_from_slice(piece.get(..length - copy.len()).unwrap_or(piece));
        }
        (copy.len() == length).then(|| copy.into())
    }
}

/// Copies `length` bytes into parts of exact sizes. The received buffers can be larger than their data.
async fn collect(mut received: Parts, length: usize) -> Option<Vec<Bytes>> {
    let (mut parts, mut pending) = (Vec::new(), Bytes::new());
    for start in (0..length).step_by(RPC_BULK_PART_BYTES) {
        let part_bytes = RPC_BULK_PART_BYTES.min(length - start);
        let mut part = Vec::with_capacity(part_bytes);
        while part.len() < part_bytes {
            if pending.is_empty() {
                pending = received.next().await?.ok()?;
            }
            part.extend_from_slice(&pending.split_to(pending.len().min(part_bytes - part.len())));
        }
        parts.push(part.into());
    }
    (pending.is_empty() && received.next().await.is_none()).then_some(parts)
}

#[cfg(test)]
mod tests;
