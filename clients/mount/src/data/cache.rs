//! Keeps recent blocks in memory, in front of the disk. A failure of the disk only causes misses.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;

use super::disk::{BlockId, Disk, footprint};
use super::limits::{MEMORY_BYTES_MAX, WRITES_IN_FLIGHT};

pub(super) struct Cache {
    pub disk: Disk,
    memory: Mutex<Memory>,
    writes: Arc<Semaphore>,
    has_failed: AtomicBool,
}

struct Memory {
    blocks: LruCache<BlockId, Bytes>,
    bytes: u64,
}

impl Cache {
    pub fn new(disk: Disk) -> Arc<Self> {
        Arc::new(Self {
            disk,
            memory: Mutex::new(Memory { blocks: LruCache::unbounded(), bytes: 0 }),
            writes: Arc::new(Semaphore::new(WRITES_IN_FLIGHT as usize)),
            has_failed: AtomicBool::new(false),
        })
    }

    pub fn in_memory(&self, id: BlockId, length: u64) -> Option<Bytes> {
        self.memory.lock().blocks.get(&id).filter(|data| data.len() as u64 == length).cloned()
    }

    pub async fn get(self: &Arc<Self>, id: BlockId, length: u64) -> Option<Bytes> {
        if let Some(data) = self.in_memory(id, length) {
            return Some(data);
        }
        let cache = Arc::clone(self);
        let data = spawn_blocking(move || cache.disk.read(id, length)).await.ok()??;
        self.remember(id, data.clone());
        Some(data)
    }

    pub fn remember(&self, id: BlockId, data: Bytes) {
        let mut memory = self.memory.lock();
        memory.bytes += footprint(data.len() as u64);
        if let Some(replaced) = memory.blocks.put(id, data) {
            memory.bytes -= footprint(replaced.len() as u64);
        }
        while memory.bytes > MEMORY_BYTES_MAX
            && let Some((_, evicted)) = memory.blocks.pop_lru()
        {
            memory.bytes -= footprint(evicted.len() as u64);
        }
    }

    /// Adds blocks. They reach the disk in the background, and this waits only if it has fallen behind.
    pub async fn insert(self: &Arc<Self>, blocks: Vec<(BlockId, Bytes)>) {
        for (id, data) in &blocks {
            self.remember(*id, data.clone());
        }
        if let Ok(permit) = Arc::clone(&self.writes).acquire_owned().await {
            self.write(blocks, permit);
        }
    }

    /// Adds a block, and skips the disk if it has fallen behind.
    pub fn offer(self: &Arc<Self>, id: BlockId, data: Bytes) {
        self.remember(id, data.clone());
        if let Ok(permit) = Arc::clone(&self.writes).try_acquire_owned() {
            self.write(vec![(id, data)], permit);
        }
    }

    fn write(self: &Arc<Self>, blocks: Vec<(BlockId, Bytes)>, permit: OwnedSemaphorePermit) {
        if blocks.is_empty() || self.disk.bytes_max == 0 {
            return;
        }
        let cache = Arc::clone(self);
        spawn_blocking(move || {
            let _permit = permit;
            if let Err(error) = cache.disk.write(&blocks)
                && !cache.has_failed.swap(true, Ordering::Relaxed)
            {
                tracing::warn!(directory = %cache.disk.directory.display(), %error, "cannot write to the cache");
            }
        });
    }

    /// Waits for the disk, and returns whether it has accepted every block so far.
    pub async fn flush(&self) -> bool {
        let _idle = self.writes.acquire_many(WRITES_IN_FLIGHT).await;
        !self.has_failed.load(Ordering::Relaxed)
    }
}
