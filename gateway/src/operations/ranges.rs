//! Reads ranges of a file for a transfer within chunks: their blocks, or their bytes as frames
//! (docs/design/contents.md).
//!
//! The responses are much smaller than the data that is read for them, so the tenant's rate limit is charged with
//! that data.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use hay_blocks::{Block, Cutter, FrameWriter, framed_bytes_max};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::model::{EntryKind, LocatedChunk};

use super::delta::can_be_base;
use super::read::{ChunkPage, FoundEntry, Lookup, file_replaced, look_up, refuse_ciphertext};
use super::resumable::data::next_part;
use crate::admission::{Admission, Direction};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::RANGE_CHARGE_BYTES_MIN;
use crate::memory::downloads::attach_guard;
use crate::transfer::download::downloader::{Downloader, FileRef};
use crate::transfer::download::plan::{ChunkSlice, end_of};
use crate::transfer::download::reader::Reader;

/// A file that a request names, and the ETag that it must have.
pub(crate) struct NamedFile {
    pub(crate) lookup: Lookup,
    pub(crate) etag: Option<ContentHash>,
}

/// Why a file's ranges are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The bytes go to the client.
    Download,
    /// The file is a delta's base. These reads do not promote cold data.
    Base,
}

/// One version of a file that the caller may read.
pub(super) struct RangeSource {
    caller: Authenticated,
    file: FileRef,
    /// The page of the chunk list that was fetched last.
    chunks: Vec<LocatedChunk>,
    weight: u32,
}

impl RangeSource {
    /// Looks the file up as a download does, so that the same access checks and audit records apply.
    ///
    /// # Errors
    /// Returns `range_not_satisfiable` unless the file has all `ranges`.
    pub(super) async fn open(
        app: &App,
        named: NamedFile,
        ranges: &[Range<u64>],
        purpose: Purpose,
    ) -> Result<Self, Failure> {
        let name = named.lookup.path.clone();
        let first_offset = ranges.iter().map(|range| range.start).min().unwrap_or(0);
        let found = look_up(app, named.lookup, ChunkPage::at(first_offset)).await?;
        let Some(FoundEntry { entry, chunks, path, caller, .. }) =
            found.filter(|found| found.entry.kind == EntryKind::File)
        else {
            return Err(Failure::new(
                ErrorCode::IsDirectory,
                format!("{name:?} is a directory; name a file"),
            ));
        };
        if named.etag.is_some_and(|etag| entry.content_hash != Some(etag)) {
            let message = format!("{name:?} does not have the required ETag; list its chunks again");
            return Err(Failure::new(ErrorCode::PreconditionFailed, message));
        }
        let weight = match purpose {
            Purpose::Download => {
                refuse_ciphertext(&entry)?;
                caller.read_weight(&app.reads).await
            }
            Purpose::Base if can_be_base(&entry) => 0,
            Purpose::Base => {
                let message = format!(
                    "{name:?} cannot be a base, because it may come from a revocable share or uses SSE-C; transfer \
                     whole chunks"
                );
                return Err(Failure::new(ErrorCode::PreconditionFailed, message));
            }
        };
        if ranges.iter().any(|range| range.end > entry.size) {
            let message = format!("a range extends beyond {name:?}, which has {} bytes", entry.size);
            return Err(Failure::new(ErrorCode::RangeNotSatisfiable, message));
        }
        let file =
            FileRef { path, content_hash: entry.content_hash, manifest: entry.manifest, is_hinted: false };
        Ok(Self { caller, file, chunks, weight })
    }

    /// Removes the part that lies in one chunk from the start of `range`, and returns a reader for it.
    pub(super) async fn next_reader<'a>(
        &'a mut self,
        app: &'a App,
        range: &mut Range<u64>,
    ) -> Result<Option<Reader<'a>>, Failure> {
        if range.is_empty() {
            return Ok(None);
        }
        let located = self.chunk_at(app, range.start).await?;
        let end = range.end.min(end_of(&located));
        let relative = |position: u64| (position - located.offset) as u32;
        let slice = ChunkSlice { start: relative(range.start), end: relative(end), located };
        range.start = end;
        Ok(Some(Reader::new(&app.reads, &self.caller, &self.file, slice).with_weight(self.weight)))
    }

    async fn chunk_at(&mut self, app: &App, position: u64) -> Result<LocatedChunk, Failure> {
        let has_position = |located: &LocatedChunk| (located.offset..end_of(located)).contains(&position);
        if !self.chunks.iter().any(has_position) {
            let page = self.caller.locate(&app.reads, &self.file, ChunkPage::at(position).into()).await?;
            self.chunks = page.ok_or_else(file_replaced)?;
        }
        self.chunks.iter().find(|located| has_position(located)).cloned().ok_or_else(|| {
            Failure::new(
                ErrorCode::Corrupt,
                format!("the chunk list of the file has a gap at byte {position}"),
            )
        })
    }
}

/// The bytes that reading `ranges` counts against a rate limit.
pub(super) fn charged_bytes(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| (range.end - range.start).max(RANGE_CHARGE_BYTES_MIN)).sum()
}

/// Cuts a range of a base into blocks.
///
/// # Errors
/// Returns `precondition_failed` if the file has another ETag or cannot be a base, or any error of a download.
pub(crate) async fn list_blocks(
    app: &App,
    file: NamedFile,
    mut range: Range<u64>,
) -> Result<Vec<Block>, Failure> {
    let admission = Admission::current();
    let ranges = std::slice::from_ref(&range);
    let read_bytes = charged_bytes(ranges);
    admission.check_charge(Direction::Read, read_bytes)?;
    // The work can take as long as a download, which must not occupy a request permit.
    app.admission.begin_transfer(&admission, 1)?;
    let mut source = RangeSource::open(app, file, ranges, Purpose::Base).await?;
    admission.charge(Direction::Read, read_bytes).await;
    let mut cutter = Cutter::default();
    while let Some(mut reader) = source.next_reader(app, &mut range).await? {
        while let Some(part) = next_part(&mut reader).await? {
            let cut = move || {
                cutter.push(&part);
                cutter
            };
            cutter = app.reads.chunk_codec.run_blocking(cut).await?;
        }
    }
    Ok(cutter.finish())
}

/// The bytes of several ranges, as frames.
pub(crate) struct FramedRanges {
    /// They count against the budget for responses until they are dropped.
    pub(crate) frames: Bytes,
    pub(crate) compression_time: Duration,
}

/// Reads ranges of a file into memory.
///
/// # Errors
/// Returns `precondition_failed` if the file has another ETag, or any error of a download.
pub(crate) async fn read_framed(
    app: &App,
    file: NamedFile,
    ranges: &[Range<u64>],
    compresses: bool,
) -> Result<FramedRanges, Failure> {
    let admission = Admission::current();
    let plain_bytes = ranges.iter().map(|range| range.end - range.start).sum::<u64>() as usize;
    let read_bytes = charged_bytes(ranges);
    admission.check_charge(Direction::Read, read_bytes)?;
    let mut source = RangeSource::open(app, file, ranges, Purpose::Download).await?;
    let mut memory = app.response_memory.reserve(framed_bytes_max(plain_bytes))?;
    let mut writer = FrameWriter::new(Vec::with_capacity(framed_bytes_max(plain_bytes)));
    let mut compression_time = Duration::ZERO;
    let codec = &app.reads.chunk_codec;
    for mut range in ranges.iter().cloned() {
        while let Some(mut reader) = source.next_reader(app, &mut range).await? {
            while let Some(part) = next_part(&mut reader).await? {
                if compresses {
                    let time;
                    (writer, time) = compress_part(app, writer, part).await?;
                    compression_time += time;
                } else {
                    writer.push(&part, None);
                }
            }
        }
    }
    let mut frames = codec.with_encoder(|encoder| writer.finish(compresses.then_some(encoder)));
    frames.shrink_to_fit();
    memory.shrink(frames.len());
    app.meters.sent_bytes.increment(plain_bytes as u64);
    // The response itself is charged as it is sent.
    admission.charge(Direction::Read, read_bytes.saturating_sub(frames.len() as u64)).await;
    Ok(FramedRanges { frames: attach_guard(frames.into(), memory), compression_time })
}

/// Also returns the time that compressing took.
async fn compress_part(
    app: &App,
    mut writer: FrameWriter,
    part: Bytes,
) -> Result<(FrameWriter, Duration), Failure> {
    let codec = app.reads.chunk_codec.clone();
    let clock = app.deps.clock.clone();
    let compress = move || {
        let started = clock.monotonic();
        codec.with_encoder(|encoder| writer.push(&part, Some(encoder)));
        (writer, clock.monotonic().saturating_sub(started))
    };
    app.reads.chunk_codec.run_blocking(compress).await
}
