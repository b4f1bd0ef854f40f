//! What all volumes of a store share: its settings, its disk and its buffers.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use hay_common::buffers::Buffers;
use hay_common::clock::SharedClock;
use hay_common::disk::{SharedDisk, SyncWatch};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::config::StoreConfig;
use super::index_db::IndexDb;
use super::meters::StoreMetrics;
use super::read_polling::ReadPolling;
use super::space::FreeSpace;
use crate::limits::{
    BLOCKING_READS_MAX, DIRECT_BUFFER_BYTES, DIRECT_BUFFER_SLACK_BYTES, DIRECT_BUFFERS_MAX,
    READ_PART_BUFFERS_POOLED, READ_PART_BYTES,
};

pub(crate) struct Shared {
    pub config: StoreConfig,
    pub disk: SharedDisk,
    pub clock: SharedClock,
    pub space: FreeSpace,
    pub polls: ReadPolling,
    /// Limits concurrent blocking reads.
    pub reads: Arc<Semaphore>,
    /// A buffer pool for parts of large needles.
    pub buffers: Buffers,
    /// The idle buffers for appends that bypass the page cache. Each is empty until its first use.
    pub direct_buffers: Mutex<Vec<Vec<u8>>>,
    pub metrics: StoreMetrics,
    /// Times the appenders' commits.
    pub syncs: SyncWatch,
    pub appends: AtomicU64,
    /// The index database, if indexes are on disk.
    pub index_db: Option<Arc<IndexDb>>,
}

impl Shared {
    pub fn new(
        config: StoreConfig,
        disk: SharedDisk,
        clock: SharedClock,
        space: FreeSpace,
        index_db: Option<Arc<IndexDb>>,
    ) -> Self {
        let (polls, reads) = (ReadPolling::default(), Arc::new(Semaphore::new(BLOCKING_READS_MAX)));
        let buffers = Buffers::new(READ_PART_BYTES, READ_PART_BUFFERS_POOLED);
        let direct_buffers = Mutex::new(vec![Vec::new(); DIRECT_BUFFERS_MAX]);
        let metrics = StoreMetrics::new();
        let syncs = SyncWatch::new(clock.clone());
        let appends = AtomicU64::new(0);
        Self {
            config,
            disk,
            clock,
            space,
            polls,
            reads,
            buffers,
            direct_buffers,
            metrics,
            syncs,
            appends,
            index_db,
        }
    }

    /// Lends `append` the buffers for a direct write of `bytes`, or none if too few are idle.
    pub fn with_direct_buffers<T>(&self, bytes: usize, append: impl FnOnce(&mut [Vec<u8>]) -> T) -> T {
        let mut buffers = {
            let mut idle = self.direct_buffers.lock();
            let left = idle.len().checked_sub(bytes.div_ceil(DIRECT_BUFFER_BYTES));
            left.map_or_else(Vec::new, |left| idle.split_off(left))
        };
        for buffer in buffers.iter_mut().filter(|buffer| buffer.is_empty()) {
            *buffer = vec![0; DIRECT_BUFFER_BYTES + DIRECT_BUFFER_SLACK_BYTES];
        }
        let result = append(&mut buffers);
        self.direct_buffers.lock().append(&mut buffers);
        result
    }
}
