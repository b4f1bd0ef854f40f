//! Reads consecutive bytes of a stored file, compressed while that gains time.
//!
//! A download from a loopback address without `--bandwidth` starts with plain reads of 2 MiB. It tries compression only
//! after one of its concurrent reads has taken over 250 ms at less than 8 MiB/s, as it does through a tunnel.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hay_blocks::RANGES_READ_BYTES_MAX;
use hay_common::clock::SharedClock;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_http_client::config::is_local;
use hay_http_client::{ApiError, Client, Compression, DownloadEvent};
use hay_transfer_types::Progress;
use tokio::sync::mpsc;

use crate::limits::{LOOPBACK_BYTES_PER_S_MIN, LOOPBACK_SAMPLE_BYTES, LOOPBACK_SAMPLE_TIME_MIN};
use crate::store::chunk_list::ChunkList;

/// The connection to a store, and what the downloads of one command have measured on it. Cheap to clone.
#[derive(Clone)]
pub struct Link {
    pub client: Client,
    pub compression: Compression,
    clock: SharedClock,
    /// On loopback, even a trial of compression loses time, unless the address is the end of a tunnel.
    may_be_slow: Arc<AtomicBool>,
    is_measured: Arc<AtomicBool>,
}

impl Link {
    pub fn new(client: &Client, clock: &SharedClock) -> Self {
        let may_be_slow = client.has_bandwidth_limit() || !is_local(client.server());
        Self {
            client: client.clone(),
            compression: Compression::new(Arc::clone(clock)),
            clock: Arc::clone(clock),
            may_be_slow: Arc::new(may_be_slow.into()),
            is_measured: Arc::new(may_be_slow.into()),
        }
    }

    pub fn should_compress(&self) -> bool {
        self.may_be_slow.load(Ordering::Relaxed) && self.compression.is_on()
    }

    /// Sends a range of a file to `pieces`, whose receiver must verify it.
    pub async fn read(
        &self,
        file: &ChunkList,
        mut range: Range<u64>,
        pieces: &mpsc::Sender<DownloadEvent>,
        progress: &Progress,
    ) -> Result<(), ApiError> {
        let etag = file.content.etag;
        // A short first read finds a tunnel before much of the file has passed it uncompressed.
        if !self.is_measured.load(Ordering::Relaxed) && range.end - range.start > CHUNK_BYTES_MAX as u64 {
            let sample = range.start..range.start + LOOPBACK_SAMPLE_BYTES;
            range.start = sample.end;
            self.read_plain(file, sample, pieces).await?;
            self.is_measured.store(true, Ordering::Relaxed);
        }
        while !range.is_empty() && self.should_compress() {
            let part = range.start..range.end.min(range.start + RANGES_READ_BYTES_MAX as u64);
            let parts = std::slice::from_ref(&part);
            let read = self.client.read_ranges(&file.path, Some(etag), parts, &self.compression).await;
            let Some(received) = unless_refused(read)? else { break };
            progress.note_compression((part.end - part.start).saturating_sub(received.wire_bytes));
            pieces.send(DownloadEvent::Bytes(received.value)).await.map_err(|_| ApiError::Cancelled)?;
            range.start = part.end;
        }
        if range.is_empty() { Ok(()) } else { self.read_plain(file, range, pieces).await }
    }

    async fn read_plain(
        &self,
        file: &ChunkList,
        range: Range<u64>,
        pieces: &mpsc::Sender<DownloadEvent>,
    ) -> Result<(), ApiError> {
        let bytes = range.end - range.start;
        let started = self.clock.monotonic();
        self.client.fetch_part(&file.path, (file.content.etag, range), pieces).await?;
        if is_slow(bytes, self.clock.monotonic().saturating_sub(started)) {
            self.may_be_slow.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Returns `None` for a request that a plain read should replace. That read resumes after a lost connection, and
/// reports whatever is wrong with the file.
pub fn unless_refused<T>(result: Result<Option<T>, ApiError>) -> Result<Option<T>, ApiError> {
    match result {
        Err(error @ (ApiError::Connection { reached: false, .. } | ApiError::Tls { .. })) => Err(error),
        result => Ok(result.unwrap_or(None)),
    }
}

fn is_slow(bytes: u64, elapsed: Duration) -> bool {
    elapsed >= LOOPBACK_SAMPLE_TIME_MIN
        && (bytes as f64) < LOOPBACK_BYTES_PER_S_MIN as f64 * elapsed.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_read_shows_a_slow_link() {
        assert!(is_slow(16 << 20, Duration::from_secs(5)));
        assert!(!is_slow(16 << 20, Duration::from_secs(1)));
        assert!(!is_slow(1, Duration::from_millis(10)));
    }
}
