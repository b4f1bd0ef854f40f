//! Reads a range of one chunk, with retries and failover between replicas and copies.

mod compressed;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use hay_client::filer::Resolve;
use hay_client::volume::{Data, NeedleRange, Parts};
use hay_client::{Places, VolumeClient};
use hay_common::codec::Frames;
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_common::model::{Codec, LocatedChunk, Location};
use hay_common::retry::RetryPolicy;

use super::plan::Wanted;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::READ_PATIENCE;

/// Backoff for a temporarily unreadable range, for up to [`READ_PATIENCE`]. The location may be stale, or the
/// only live server may be restarting.
const REPEATS: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    pause_first: Duration::from_millis(20),
    pause_max: Duration::from_millis(500),
};

/// Maximum attempts when all replicas report the needle missing or corrupt. The location may be stale.
const DAMAGED_TRIES_MAX: u32 = 4;

/// How long a response waits for a damaged copy to be reported to the filer.
const REPORT_PATIENCE: Duration = Duration::from_secs(2);

/// Identifies the file being downloaded, so that its chunks can be located again.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) content_hash: Option<ContentHash>,
    pub(crate) manifest: Option<ManifestId>,
}

/// Downloads a range of a chunk into one buffer. The range must fit one internal message.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn read_whole(
    app: &App,
    caller: &Authenticated,
    source: &Source,
    wanted: Wanted,
) -> Result<Bytes, Failure> {
    let weight = app.read_weight(caller).await;
    let mut reader = Reader::new(app, caller, source, wanted).with_weight(weight);
    loop {
        match reader.try_whole().await {
            Ok(bytes) => return Ok(bytes),
            Err(failure) => reader.recover(failure).await?,
        }
    }
}

/// Streams a range of a chunk, and resumes from another replica if a read is interrupted.
pub(crate) struct Reader<'a> {
    app: &'a App,
    caller: &'a Authenticated,
    source: &'a Source,
    wanted: Wanted,
    /// How many times the read counts towards the heat of the chunk.
    weight: u32,
    /// Whether the range is larger than one RPC part.
    is_bulk: bool,
    /// Set for a slow client: each part is fetched separately, and no read stream stays open.
    by_parts: bool,
    open: Option<Parts>,
    /// The frame table of a compressed chunk, once it has been read.
    frames: Option<Frames>,
    /// If nonzero, selects the single replica to try next after a decoding failure.
    turn: usize,
    /// Failures since data last arrived. `failing_since` is the time of the first.
    attempt: u32,
    failing_since: Option<Duration>,
}

impl<'a> Reader<'a> {
    /// Creates a reader that leaves no heat, as suits the gateway's own reads.
    pub(crate) fn new(app: &'a App, caller: &'a Authenticated, source: &'a Source, wanted: Wanted) -> Self {
        Self {
            app,
            caller,
            source,
            is_bulk: wanted.end.saturating_sub(wanted.start) as usize > RPC_BULK_PART_BYTES,
            wanted,
            weight: 0,
            by_parts: false,
            open: None,
            frames: None,
            turn: 0,
            attempt: 0,
            failing_since: None,
        }
    }

    /// Makes the read count `weight` times towards the heat of the chunk.
    pub(crate) fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    fn volumes(&self) -> VolumeClient {
        self.app.deps.volumes.with_weight(self.weight)
    }

    /// Returns the next piece, or `None` at the end of the range.
    ///
    /// # Errors
    /// Returns the error of the last attempt.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Failure> {
        while self.wanted.start < self.wanted.end {
            match self.try_next().await {
                Ok(bytes) => {
                    let left = self.wanted.end - self.wanted.start;
                    let came = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
                    if came > left {
                        return Err(Failure::new(
                            ErrorCode::Internal,
                            "a volume server sent more than was asked for",
                        ));
                    }
                    self.wanted.start += came;
                    self.attempt = 0;
                    self.failing_since = None;
                    return Ok(Some(bytes));
                }
                Err(failure) => {
                    self.open = None;
                    self.recover(failure).await?;
                }
            }
        }
        Ok(None)
    }

    /// Bytes remaining.
    pub(crate) fn left(&self) -> u32 {
        self.wanted.end.saturating_sub(self.wanted.start)
    }

    /// Memory needed to read the remainder. One read never uses more than one RPC part of it.
    pub(crate) fn room_bytes(&self) -> usize {
        let LocatedChunk { chunk, copy, .. } = &self.wanted.located;
        match copy.codec {
            Codec::PLAIN => self.left() as usize,
            // Both the stored and the decoded bytes.
            _ => copy.stored_bytes as usize + chunk.size as usize,
        }
    }

    /// Takes the open read stream from the volume server.
    pub(crate) fn take_reading(&mut self) -> Option<Parts> {
        self.open.take()
    }

    /// Closes the read stream because the client has stalled, and fetches the rest part by part. Unread data
    /// occupies the connection that all reads from that volume server share, so a few stalled streams would
    /// block the others.
    pub(crate) fn suspend(&mut self) {
        self.open = None;
        self.by_parts = true;
    }

    /// Rewinds by `bytes`, so that they are read again.
    pub(crate) fn step_back(&mut self, bytes: usize) {
        if bytes > 0 {
            self.open = None;
            self.wanted.start = self.wanted.start.saturating_sub(u32::try_from(bytes).unwrap_or(u32::MAX));
        }
    }

    async fn try_next(&mut self) -> Result<Bytes, Failure> {
        if self.is_coded()? {
            return self.next_decoded().await;
        }
        if let Some(bytes) = self.staged(self.wanted.start..self.wanted.end)? {
            return Ok(bytes);
        }
        if self.by_parts {
            let part_end = self.wanted.start.saturating_add(RPC_BULK_PART_BYTES as u32);
            let range = self.range(self.wanted.start..part_end.min(self.wanted.end))?;
            let places = self.app.deps.master.locate(range.volume).await?;
            return read_part(self.volumes(), places, range).await;
        }
        if self.open.is_none() {
            let range = self.range(self.wanted.start..self.wanted.end)?;
            let app = self.app;
            match read(app, self.volumes(), range).await? {
                Data::Whole(bytes) => return self.exact(bytes),
                Data::Parts(parts) => self.open = Some(parts),
            }
        }
        let Some(parts) = self.open.as_mut() else { return Err(broken_off()) };
        loop {
            match parts.next().await {
                Some(Ok(bytes)) if bytes.is_empty() => {}
                Some(piece) => return piece,
                None => return Err(broken_off()),
            }
        }
    }

    async fn try_whole(&mut self) -> Result<Bytes, Failure> {
        if self.is_coded()? {
            let bytes = self.next_decoded().await?;
            return self.exact(bytes);
        }
        if let Some(bytes) = self.staged(self.wanted.start..self.wanted.end)? {
            return self.exact(bytes);
        }
        let range = self.range(self.wanted.start..self.wanted.end)?;
        let places = self.app.deps.master.locate(range.volume).await?;
        let bytes = self.volumes().read_whole(&places, range).await?;
        self.exact(bytes)
    }

    fn exact(&self, bytes: Bytes) -> Result<Bytes, Failure> {
        match bytes.len() == (self.wanted.end - self.wanted.start) as usize {
            true => Ok(bytes),
            false => Err(broken_off()),
        }
    }

    /// Whether the stored data is compressed or encrypted.
    fn is_coded(&self) -> Result<bool, Failure> {
        let codec = self.wanted.located.copy.codec;
        match codec.inner() {
            Codec::PLAIN => Ok(codec.seal().is_some()),
            Codec::ZSTD => Ok(true),
            _ => {
                let text = format!(
                    "a copy has codec {}: it was stored by a newer gateway than this one",
                    codec.number()
                );
                Err(Failure::new(ErrorCode::Internal, text))
            }
        }
    }

    /// Returns this range of the stored data if the content is staged. The filer sends staged bytes with the
    /// chunk.
    fn staged(&self, stored: Range<u32>) -> Result<Option<Bytes>, Failure> {
        let Some(staged) = &self.wanted.located.staged else { return Ok(None) };
        let data =
            staged.whole().filter(|data| stored.start <= stored.end && stored.end as usize <= data.len());
        match data {
            Some(data) => Ok(Some(data.slice(stored.start as usize..stored.end as usize))),
            None => Err(Failure::new(ErrorCode::Corrupt, "the filer's copy does not have its checksum")),
        }
    }

    /// Builds the read request for this range of the needle's data.
    fn range(&self, stored: Range<u32>) -> Result<NeedleRange, Failure> {
        let located = &self.wanted.located;
        match located.copy.location {
            Location::Volume { volume, cookie } => Ok(NeedleRange {
                volume,
                key: located.copy.codec.needle_key(&located.chunk.hash),
                cookie,
                offset: stored.start,
                length: stored.end - stored.start,
            }),
            Location::Staged { .. } => {
                Err(Failure::new(ErrorCode::Unavailable, "a staged content came without its bytes"))
            }
        }
    }

    /// Converts a final failure into the client's error. The file exists in the filer, so a missing needle is
    /// corruption and must not look like a missing file. Reports the copy as damaged, so that the next PUT of
    /// the content stores a new one.
    async fn given_up(&mut self, failure: Failure) -> Failure {
        if !matches!(failure.code, ErrorCode::NotFound | ErrorCode::Corrupt) {
            return failure;
        }
        let LocatedChunk { chunk, copy, .. } = &self.wanted.located;
        let report = self.app.deps.filer.report_damaged(token(self.caller), chunk.hash, copy.id);
        let told = tokio::time::timeout(REPORT_PATIENCE, report).await;
        tracing::error!(
            hash = %chunk.hash,
            location = ?copy.location,
            reported = matches!(told, Ok(Ok(()))),
            reason = %failure.message,
            "a copy of a chunk is damaged"
        );
        Failure::new(
            ErrorCode::Corrupt,
            format!("a stored chunk of the file can't be read: {}", failure.message),
        )
    }

    /// Returns the delay before the next attempt, or `None` if retrying will not help.
    fn pause(&mut self, code: ErrorCode) -> Option<Duration> {
        let now = self.app.deps.clock.monotonic();
        let failing = now.saturating_sub(*self.failing_since.get_or_insert(now));
        let may_help = match code {
            ErrorCode::NotFound | ErrorCode::Corrupt => self.attempt < DAMAGED_TRIES_MAX,
            code => matches!(code.remedy(), Remedy::Refresh | Remedy::RetryLater) && failing < READ_PATIENCE,
        };
        REPEATS.pause(self.attempt, self.app.deps.random.as_ref()).filter(|_| may_help)
    }

    /// Prepares the next attempt, or gives up and returns the error.
    async fn recover(&mut self, failure: Failure) -> Result<(), Failure> {
        self.attempt += 1;
        let Some(pause) = self.pause(failure.code) else { return Err(self.given_up(failure).await) };
        if let Location::Volume { volume, .. } = self.wanted.located.copy.location {
            self.app.deps.master.forget(volume);
        }
        // The first retry only refreshes the volume's location. Later ones also check whether the copy has
        // moved.
        if self.attempt > 1 {
            tokio::time::sleep(pause).await;
            let found = locate_again(self.app, self.caller, self.source, &self.wanted.located).await;
            match found {
                Ok(Some(located)) => self.wanted.located = located,
                Ok(None) => {}
                // Access was revoked during the read.
                Err(refused)
                    if matches!(
                        refused.code,
                        ErrorCode::Unauthenticated | ErrorCode::Forbidden | ErrorCode::ShareWithdrawn
                    ) =>
                {
                    return Err(refused);
                }
                // The old location may still work, because a deleted file's needles remain for a grace
                // period.
                Err(unknown) => tracing::debug!(code = %unknown.code, "a chunk could not be located again"),
            }
        }
        Ok(())
    }
}

/// Reads a range of up to one RPC part in one call, and streams a larger one. No piece exceeds one part.
async fn read(app: &App, volumes: VolumeClient, range: NeedleRange) -> Result<Data, Failure> {
    let places = app.deps.master.locate(range.volume).await?;
    match range.length as usize <= RPC_BULK_PART_BYTES {
        true => volumes.read_whole(&places, range).await.map(Data::Whole),
        false => volumes.read_parts(&places, range).await.map(Data::Parts),
    }
}

/// Reads up to one RPC part into one buffer, over the bulk connection.
async fn read_part(volumes: VolumeClient, places: Places, range: NeedleRange) -> Result<Bytes, Failure> {
    let parts: Vec<Bytes> = volumes.read_parts(places, range).await?.try_collect().await?;
    Ok(match parts.as_slice() {
        // The usual case, unless the volume server is short of memory.
        [only] => only.clone(),
        several => Bytes::from(several.concat()),
    })
}

/// Asks the filer for the chunk's current location.
async fn locate_again(
    app: &App,
    caller: &Authenticated,
    source: &Source,
    old: &LocatedChunk,
) -> Result<Option<LocatedChunk>, Failure> {
    let filer = &app.deps.filer;
    let chunks = match source.manifest {
        Some(manifest) => filer.read_manifest(token(caller), manifest, old.number, 1).await?,
        None => {
            let ask = Resolve { path: source.path.clone(), offset: old.offset, chunks: 1, suffix: None };
            let resolved = filer.resolve(token(caller), ask).await?;
            if resolved.entry.content_hash != source.content_hash {
                return Ok(None);
            }
            resolved.chunks
        }
    };
    Ok(chunks.into_iter().find(|c| c.number == old.number && c.chunk == old.chunk))
}

fn broken_off() -> Failure {
    Failure::new(ErrorCode::Unavailable, "a volume server broke a read off")
}
