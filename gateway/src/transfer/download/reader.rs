//! Reads a range of one chunk, with retries and failover between replicas and copies.

mod ahead;
mod batch;
mod cached;
mod encoded;

use std::ops::Range;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hay_cluster_client::filer::{ChunkRange, HintUse, PlacedContent};
use hay_cluster_client::volume::{Data, NeedleRange, Parts};
use hay_cluster_client::{ReplicaAddresses, VolumeClient};
use hay_common::codec::Frames;
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_common::model::{Codec, CopyState, LocatedChunk, Location};
use hay_common::offsite::LossSite;
use hay_common::retry::RetryPolicy;
use hay_rpc::Phase;
use tokio::sync::mpsc::{Permit, Sender};

use super::cache::CachedNeedle;
use super::downloader::{Downloader, FileRef};
use super::path::ReadPath;
use super::plan::ChunkSlice;
use crate::identity::auth::Authenticated;
use crate::limits::READ_RETRY_TIMEOUT;
use crate::memory::downloads::PartMemory;
pub(crate) use ahead::DownloadContext;
use ahead::EarlyReads;
pub(crate) use batch::read_together;

/// Backoff for a temporarily unreadable range, for up to [`READ_RETRY_TIMEOUT`]. The location may be stale,
/// or the only live server may be restarting.
const READ_RETRY: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    initial_delay: Duration::from_millis(20),
    max_delay: Duration::from_millis(500),
};

/// Maximum attempts when all replicas report the needle missing or corrupt. The location may be stale.
const DAMAGED_ATTEMPTS_MAX: u32 = 4;

/// How long a response waits for a damaged copy to be reported to the filer.
const DAMAGE_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stalled receiver keeps its open read stream and its early reads.
pub(crate) const STALLED_READ_TIMEOUT: Duration = Duration::from_millis(200);

/// Fails if an operator has abandoned the chunk's copy.
pub(crate) fn check_not_abandoned(located: &LocatedChunk) -> Result<(), Failure> {
    match located.copy.location {
        Location::Volume { volume, .. } if located.copy.state == CopyState::Abandoned => {
            let volume = LossSite::from(volume);
            let message = format!("the file's data was lost with volume {volume}; upload the file again");
            Err(Failure::new(ErrorCode::DataLost, message))
        }
        Location::Offsite(_) if located.copy.state == CopyState::Abandoned => Err(Failure::new(
            ErrorCode::DataLost,
            "the file's data was lost from the off-site copy; upload the file again",
        )),
        _ => Ok(()),
    }
}

/// Downloads a range of a chunk into one buffer. The range must fit one internal message.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn read_whole(
    reads: &ReadPath,
    caller: &impl Downloader,
    source: &FileRef,
    range: ChunkSlice,
) -> Result<Bytes, Failure> {
    let weight = caller.read_weight(reads).await;
    let mut reader = Reader::new(reads, caller, source, range).with_weight(weight);
    loop {
        match reader.try_whole().await {
            Ok(bytes) => return Ok(bytes),
            // Boxed, so that this rare path does not enlarge the future of every read.
            Err(failure) => Box::pin(reader.recover(failure)).await?,
        }
    }
}

/// Streams a range of a chunk, and resumes from another replica if a read is interrupted.
pub(crate) struct Reader<'a, C = Authenticated> {
    reads: &'a ReadPath,
    caller: &'a C,
    source: &'a FileRef,
    range: ChunkSlice,
    /// How many times the read counts towards the chunk's heat, the read frequency that decides its tier.
    weight: u32,
    /// Set once the reader has had to wait: each part is fetched in its turn, and no read stream stays open.
    fetch_by_part: bool,
    /// If set, the next part is fetched separately and has at most this size.
    part_bytes_max: Option<u32>,
    stream: Option<Parts>,
    early: EarlyReads,
    /// The reader of the download's next chunk.
    successor: Option<Box<Self>>,
    /// `None` until the read cache has been asked. The reference is weak, so that a stalled client holds no memory.
    cached: Option<Weak<CachedNeedle>>,
    /// The whole needle, if it was read together with others.
    preloaded: Option<Bytes>,
    /// The frame table of a compressed chunk, once it has been read.
    frames: Option<Frames>,
    /// If nonzero, selects the single replica to try next after a decoding failure.
    replica_index: usize,
    /// Whether the location may be a stale hint: it has neither returned data nor been checked.
    is_unverified: bool,
    /// Failures since data last arrived. `failing_since` is the time of the first.
    attempt: u32,
    failing_since: Option<Duration>,
}

impl<'a, C: Downloader> Reader<'a, C> {
    /// Creates a reader whose reads do not affect tiering, as suits the gateway's own reads.
    pub(crate) fn new(reads: &'a ReadPath, caller: &'a C, source: &'a FileRef, range: ChunkSlice) -> Self {
        Self {
            reads,
            caller,
            source,
            range,
            weight: 0,
            fetch_by_part: false,
            part_bytes_max: None,
            stream: None,
            early: EarlyReads::default(),
            successor: None,
            cached: None,
            preloaded: None,
            frames: None,
            replica_index: 0,
            is_unverified: source.is_hinted,
            attempt: 0,
            failing_since: None,
        }
    }

    /// Makes the read count `weight` times towards promoting the chunk to a faster tier.
    pub(crate) fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    fn volumes(&self) -> VolumeClient {
        self.reads.deps.volumes.with_weight(self.weight)
    }

    /// Returns the next piece, or `None` at the end of the range.
    ///
    /// # Errors
    /// Returns the error of the last attempt.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        while self.range.start < self.range.end {
            match self.try_next().await {
                Ok(bytes) => {
                    let remaining = self.range.end - self.range.start;
                    let received = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
                    if received > remaining {
                        return Err(Failure::new(
                            ErrorCode::Internal,
                            "a volume server sent more bytes than requested",
                        ));
                    }
                    self.range.start += received;
                    self.attempt = 0;
                    self.failing_since = None;
                    self.is_unverified = false;
                    return Ok(Some(bytes));
                }
                Err(failure) => {
                    self.stream = None;
                    self.close_reads();
                    self.recover(failure).await?;
                }
            }
        }
        Ok(None)
    }

    /// Bytes remaining.
    pub(crate) fn remaining(&self) -> u32 {
        self.range.end.saturating_sub(self.range.start)
    }

    /// Memory needed to read the remainder. One read never uses more than one RPC part of it.
    pub(crate) fn memory_needed(&self) -> usize {
        let LocatedChunk { chunk, copy, .. } = &self.range.located;
        match copy.codec {
            Codec::PLAIN => self.remaining() as usize,
            // Both the stored and the decoded bytes.
            _ => copy.stored_bytes as usize + chunk.size as usize,
        }
    }

    /// Reserves memory for the next part. A reader that must wait closes its stream first, because the unread
    /// data could block the readers that hold the memory.
    pub(crate) async fn reserve(&mut self) -> PartMemory {
        let (memory, bytes) = (&self.reads.downloads, self.memory_needed());
        if let Some(reservation) = memory.reserve(bytes).now_or_never() {
            return reservation;
        }
        self.suspend();
        memory.reserve(bytes).await
    }

    /// Waits until `queue` can take the next part, or returns `None` if it is closed. `is_slow` records whether
    /// its receiver has ever stalled. No stream stays open for such a receiver.
    pub(crate) async fn wait_for_receiver<'q, T>(
        &mut self,
        queue: &'q Sender<T>,
        is_slow: &mut bool,
    ) -> Option<Permit<'q, T>> {
        if !*is_slow && let Ok(slot) = tokio::time::timeout(STALLED_READ_TIMEOUT, queue.reserve()).await {
            return slot.ok();
        }
        *is_slow = true;
        self.suspend();
        queue.reserve().await.ok()
    }

    /// Limits the next parts to `bytes`, which must be a power of two, and opens no stream for them. `None` lifts
    /// the limit.
    pub(crate) fn limit_parts(&mut self, bytes: Option<usize>) {
        if bytes.is_some() && self.has_open_reads() {
            self.suspend();
        }
        self.part_bytes_max = bytes.map(|bytes| bytes as u32);
    }

    fn part_bytes(&self) -> u32 {
        self.part_bytes_max.unwrap_or(RPC_BULK_PART_BYTES as u32)
    }

    /// Whether each read of the chunk costs a request to a bucket.
    pub(crate) async fn is_cold(&mut self) -> bool {
        match self.range.located.copy.location {
            Location::Volume { volume, .. } => {
                self.reads.deps.master.locate(volume).await.is_ok_and(|replicas| replicas.is_cold())
            }
            Location::Offsite(_) => true,
            Location::Staged { .. } => false,
        }
    }

    /// Takes the open read stream from the volume server.
    pub(crate) fn take_stream(&mut self) -> Option<Parts> {
        self.stream.take()
    }

    /// Closes the open reads because the download must wait, and fetches the rest part by part. Unread data
    /// occupies the connection that all reads from that volume server share, so a few stalled streams would
    /// block the others.
    fn suspend(&mut self) {
        self.close_reads();
        self.fetch_by_part = true;
    }

    /// Rewinds by `bytes`, so that they are read again.
    pub(crate) fn rewind(&mut self, bytes: usize) {
        if bytes > 0 {
            self.stream = None;
            self.range.start = self.range.start.saturating_sub(u32::try_from(bytes).unwrap_or(u32::MAX));
        }
    }

    async fn try_next(&mut self) -> Result<Bytes, Failure> {
        if self.is_encoded()? {
            return self.next_decoded().await;
        }
        if let Some(bytes) = self.staged_bytes(self.range.start..self.range.end)? {
            return Ok(bytes);
        }
        let part_end = self.range.start.saturating_add(1).next_multiple_of(self.part_bytes());
        if let Some(read) = self.read_offsite(self.range.start..part_end.min(self.range.end)) {
            return read.await;
        }
        if let Some(bytes) = self.cached_bytes(self.range.start..part_end.min(self.range.end)).await {
            return Ok(bytes);
        }
        if self.fetch_by_part || self.part_bytes_max.is_some() {
            // An aligned end spares the volume server from reading a checksummed block twice.
            let end = if self.remaining() <= self.part_bytes() { self.range.end } else { part_end };
            let range = self.needle_range(self.range.start..end)?;
            let replicas = self.reads.deps.master.locate(range.volume).await?;
            return self.read_part(&replicas, range).await;
        }
        if self.stream.is_none() {
            let range = self.needle_range(self.range.start..self.range.end)?;
            match read(self.reads, self.volumes(), range).await? {
                Data::Whole(bytes) => return self.check_length(bytes),
                Data::Parts(parts) => self.stream = Some(parts),
            }
        }
        let Some(parts) = self.stream.as_mut() else { return Err(truncated_read()) };
        loop {
            match parts.next().await {
                Some(Ok(bytes)) if bytes.is_empty() => {}
                Some(piece) => return piece,
                None => return Err(truncated_read()),
            }
        }
    }

    async fn try_whole(&mut self) -> Result<Bytes, Failure> {
        if self.is_encoded()? {
            let bytes = Box::pin(self.next_decoded()).await?;
            return self.check_length(bytes);
        }
        if let Some(bytes) = self.staged_bytes(self.range.start..self.range.end)? {
            return self.check_length(bytes);
        }
        if let Some(read) = self.read_offsite(self.range.start..self.range.end) {
            return read.await.and_then(|bytes| self.check_length(bytes));
        }
        let range = self.needle_range(self.range.start..self.range.end)?;
        if let Some(bytes) = self.cached_bytes(self.range.start..self.range.end).await {
            return Ok(bytes);
        }
        let replicas = self.reads.deps.master.locate(range.volume).await?;
        let bytes = self.read_part(&replicas, range).await?;
        self.check_length(bytes)
    }

    async fn read_part(&mut self, replicas: &ReplicaAddresses, range: NeedleRange) -> Result<Bytes, Failure> {
        let _turn = self.reads.cold_reads.take(replicas, 1).await;
        self.volumes().read_whole(replicas, range).await
    }

    fn check_length(&self, bytes: Bytes) -> Result<Bytes, Failure> {
        match bytes.len() == (self.range.end - self.range.start) as usize {
            true => Ok(bytes),
            false => Err(truncated_read()),
        }
    }

    /// Whether the stored data is compressed or encrypted.
    fn is_encoded(&self) -> Result<bool, Failure> {
        let codec = self.range.located.copy.codec;
        match codec.inner() {
            Codec::PLAIN => Ok(codec.encryption_params().is_some()),
            Codec::ZSTD => Ok(true),
            _ => {
                let message = format!(
                    "a chunk has unknown codec {}: it was stored by a newer gateway; upgrade this one",
                    codec.number()
                );
                Err(Failure::new(ErrorCode::Internal, message))
            }
        }
    }

    /// Returns this range of the stored data if the content is staged, that is, still held in the metadata
    /// store. The filer sends such bytes with the chunk.
    fn staged_bytes(&self, stored: Range<u32>) -> Result<Option<Bytes>, Failure> {
        let Some(staged) = &self.range.located.staged else { return Ok(None) };
        let data =
            staged.verified().filter(|data| stored.start <= stored.end && stored.end as usize <= data.len());
        match data {
            Some(data) => Ok(Some(data.slice(stored.start as usize..stored.end as usize))),
            None => {
                Err(Failure::new(ErrorCode::Corrupt, "staged content from the filer failed its checksum"))
            }
        }
    }

    /// Starts a read of this range of the stored data, if a restored store has it only in the off-site bucket.
    fn read_offsite(&self, stored: Range<u32>) -> Option<BoxFuture<'a, Result<Bytes, Failure>>> {
        let LocatedChunk { chunk, copy, .. } = &self.range.located;
        let Location::Offsite(placement) = copy.location else { return None };
        check_not_abandoned(&self.range.located).ok()?;
        let content = PlacedContent { hash: chunk.hash, placement, stored_bytes: copy.stored_bytes };
        Some(self.reads.deps.filer.read_offsite(content, stored).boxed())
    }

    /// Builds the read request for this range of the needle's data.
    fn needle_range(&self, stored: Range<u32>) -> Result<NeedleRange, Failure> {
        let located = &self.range.located;
        check_not_abandoned(located)?;
        match located.copy.location {
            Location::Volume { volume, cookie } => Ok(NeedleRange {
                volume,
                key: located.copy.codec.needle_key(&located.chunk.hash),
                cookie,
                offset: stored.start,
                length: stored.end - stored.start,
            }),
            Location::Staged { .. } | Location::Offsite(_) => Err(Failure::new(
                ErrorCode::Unavailable,
                "the filer returned staged content without its bytes",
            )),
        }
    }

    /// Converts a final failure into the client's error. The file exists in the filer, so a missing needle is
    /// corruption and must not look like a missing file. Reports the copy as damaged, so that the next PUT of
    /// the content stores a new one.
    async fn final_error(&mut self, failure: Failure) -> Failure {
        if self.is_unverified {
            let message = format!(
                "cannot read the file ({}), and the filer did not confirm its location; try again",
                failure.message
            );
            return Failure::new(ErrorCode::Unavailable, message);
        }
        if !matches!(failure.code, ErrorCode::NotFound | ErrorCode::Corrupt | ErrorCode::VolumeNotFound) {
            return failure;
        }
        let LocatedChunk { chunk, copy, .. } = &self.range.located;
        let report = self.caller.report_damaged(self.reads, chunk.hash, copy.id);
        let report_result = tokio::time::timeout(DAMAGE_REPORT_TIMEOUT, report).await;
        let volume = match copy.location {
            Location::Volume { volume, .. } => Some(tracing::field::display(volume)),
            Location::Staged { .. } | Location::Offsite(_) => None,
        };
        tracing::error!(
            hash = %chunk.hash,
            copy = %copy.id,
            volume,
            reported = matches!(report_result, Ok(Ok(()))),
            reason = %failure.message,
            "chunk copy damaged"
        );
        if failure.code == ErrorCode::VolumeNotFound {
            // The volume may return, so the client may try again.
            return failure;
        }
        Failure::new(
            ErrorCode::Corrupt,
            format!("cannot read a stored chunk of the file: {}", failure.message),
        )
    }

    /// Returns the delay before the next attempt, or `None` if retrying will not help.
    fn retry_delay(&mut self, code: ErrorCode) -> Option<Duration> {
        let now = self.reads.deps.clock.monotonic();
        let failing_for = now.saturating_sub(*self.failing_since.get_or_insert(now));
        let has_time = failing_for < READ_RETRY_TIMEOUT;
        let is_retryable = match code {
            // While the location is unverified, each attempt also waits for an unreachable filer.
            ErrorCode::NotFound | ErrorCode::Corrupt => {
                self.attempt < DAMAGED_ATTEMPTS_MAX && (has_time || !self.is_unverified)
            }
            code => matches!(code.remedy(), Remedy::Refresh | Remedy::RetryLater) && has_time,
        };
        READ_RETRY.pause(self.attempt, self.reads.deps.random.as_ref()).filter(|_| is_retryable)
    }

    /// Replaces a location that may come from a hint with the current one. Returns whether it has changed. If
    /// the filer is unavailable, the location stays unverified.
    async fn replace_hint(&mut self) -> Result<bool, Failure> {
        match relocate(self.reads, self.caller, self.source, &self.range.located, HintUse::Stale).await {
            Ok(Some(located)) => {
                check_not_abandoned(&located)?;
                let has_moved = located.copy.location != self.range.located.copy.location;
                self.range.located = located;
                self.is_unverified = false;
                Ok(has_moved)
            }
            Err(failure) if matches!(failure.code.remedy(), Remedy::Refresh | Remedy::RetryLater) => {
                tracing::debug!(code = %failure.code, "cannot verify chunk location");
                Ok(false)
            }
            // No grace period protects the hinted needle, so its absence must not be reported as damage.
            Ok(None) | Err(_) => {
                Err(Failure::new(ErrorCode::CopyGone, "the file changed during the read; try again"))
            }
        }
    }

    /// Prepares the next attempt, or gives up and returns the error.
    async fn recover(&mut self, failure: Failure) -> Result<(), Failure> {
        let _waiting = Phase::Volumes.enter();

        self.stop_using_cache();
        if self.is_unverified && self.replace_hint().await? {
            (self.replica_index, self.attempt, self.failing_since) = (0, 0, None);
            return Ok(());
        }
        self.attempt += 1;
        let Some(pause) = self.retry_delay(failure.code) else { return Err(self.final_error(failure).await) };
        if let Location::Volume { volume, .. } = self.range.located.copy.location {
            self.reads.deps.master.mark_location_stale(volume);
        }
        // The first retry only refreshes the volume's location. Later ones also check whether the copy has
        // moved.
        if self.attempt > 1 {
            tokio::time::sleep(pause).await;
            if self.is_unverified {
                // The filer has just failed to answer. The next failed read asks it again.
                return Ok(());
            }
            let found =
                relocate(self.reads, self.caller, self.source, &self.range.located, HintUse::Ignore).await;
            match found {
                Ok(Some(located)) => self.range.located = located,
                Ok(None) => {}
                // Access was revoked during the read.
                Err(error)
                    if matches!(
                        error.code,
                        ErrorCode::Unauthenticated | ErrorCode::Forbidden | ErrorCode::ShareWithdrawn
                    ) =>
                {
                    return Err(error);
                }
                // The old location may still work, because a deleted file's needles remain for a grace
                // period.
                Err(lookup_error) => {
                    tracing::debug!(code = %lookup_error.code, "cannot refresh chunk location")
                }
            }
        }
        Ok(())
    }
}

/// Reads a range of up to one RPC part in one call, and streams a larger one. No piece exceeds one part.
async fn read(reads: &ReadPath, volumes: VolumeClient, range: NeedleRange) -> Result<Data, Failure> {
    let replicas = reads.deps.master.locate(range.volume).await?;
    // A cold server has fetched the whole range by the time that it sends the first part.
    let _turn = reads.cold_reads.take(&replicas, 1).await;
    volumes.read(&replicas, range).await
}

/// Like [`read`], but returns a short range as a stream too.
async fn read_stream(reads: &ReadPath, volumes: VolumeClient, range: NeedleRange) -> Result<Parts, Failure> {
    Ok(match read(reads, volumes, range).await? {
        Data::Whole(bytes) => Box::pin(futures::stream::iter([Ok(bytes)])),
        Data::Parts(parts) => parts,
    })
}

/// Asks the filer for the chunk's current location.
async fn relocate(
    reads: &ReadPath,
    caller: &impl Downloader,
    source: &FileRef,
    old: &LocatedChunk,
    hints: HintUse,
) -> Result<Option<LocatedChunk>, Failure> {
    let chunks = match source.manifest {
        Some(manifest) => caller.read_manifest(reads, manifest, old.number, 1).await?,
        None => {
            let range = ChunkRange { offset: old.offset, suffix: None, count: 1, hints };
            caller.locate(reads, source, range).await?.unwrap_or_default()
        }
    };
    Ok(chunks.into_iter().find(|c| c.number == old.number && c.chunk == old.chunk))
}

fn truncated_read() -> Failure {
    Failure::new(ErrorCode::Unavailable, "a read from a volume server ended early")
}
