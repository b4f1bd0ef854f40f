//! A reader's use of the read cache.

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use hay_cluster_client::volume::NeedleRange;

use super::{Reader, read_stream};
use crate::transfer::download::cache::{CachedNeedle, Key};
use crate::transfer::download::downloader::Downloader;

impl<C: Downloader> Reader<'_, C> {
    /// Returns this range of the stored data if the needle is preloaded or cached. A reader counts as one read,
    /// however many ranges it needs.
    pub(super) async fn cached_bytes(&mut self, stored: Range<u32>) -> Option<Bytes> {
        if let Some(needle) = &self.preloaded {
            // A slice would keep the bytes of the needle's neighbours in memory.
            return needle.get(stored.start as usize..stored.end as usize).map(Bytes::copy_from_slice);
        }
        self.cached_needle().await?.read(stored)
    }

    pub(super) async fn cached_needle(&mut self) -> Option<Arc<CachedNeedle>> {
        if let Some(cached) = &self.cached {
            return cached.upgrade();
        }
        let needle = self.look_up_cache().await;
        self.cached = Some(needle.as_ref().map_or_else(Weak::new, Arc::downgrade));
        needle
    }

    async fn look_up_cache(&mut self) -> Option<Arc<CachedNeedle>> {
        let reads = self.reads;
        // Such reads verify the volumes, or belong to a tenant who must not displace the data of others.
        let cache = reads.read_cache.as_ref().filter(|_| self.weight > 0)?;
        let (key, whole) = self.whole_needle()?;
        let may_fill = self.remaining() >= self.range.located.chunk.size / 2;
        let fetch = |weight| async move {
            read_stream(reads, reads.deps.volumes.with_weight(weight), whole).await.ok()
        };
        cache.get(key, self.weight, may_fill, reads.deps.clock.monotonic(), fetch).await
    }

    /// Makes all further attempts read from the volumes. The cached bytes may be those that failed to decode.
    pub(super) fn stop_using_cache(&mut self) {
        self.cached = Some(Weak::new());
        if let Some((cache, (key, _))) = self.reads.read_cache.as_ref().zip(self.whole_needle()) {
            cache.remove(key);
        }
    }

    fn whole_needle(&self) -> Option<(Key, NeedleRange)> {
        let whole = self.needle_range(0..self.range.located.copy.stored_bytes).ok()?;
        Some((Key::new(self.caller.cache_owner()?, whole), whole))
    }
}
