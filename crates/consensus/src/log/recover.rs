//! Log recovery at startup. Repairs what a crash can leave behind and rejects any other damage as corruption.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{SharedDisk, read_exact_at};
use hay_common::limits::MIB;

use super::hard_state::HardStateFile;
use super::index::{Location, LogIndex};
use super::prepare::{Preparer, SegmentSpec, prepare};
use super::segment::{self, FIRST_RECORD, Name, Scan, Segment};
use super::writer::{LogConfig, LogHandle, RecoveredState};
use crate::error::StartError;
use crate::limits::LOG_SEGMENT_BYTES_FIRST;
use crate::types::LogId;

struct ScannedSegment {
    segment: Arc<Segment>,
    scan: Scan,
}

/// Opens or creates the log in `config.dir` and starts its threads.
pub(crate) fn open(config: LogConfig, disk: SharedDisk) -> Result<LogHandle, StartError> {
    let dir = config.dir.clone();
    let io_at = |what: &'static str, path: &Path| {
        let path = path.to_owned();
        move |source: io::Error| StartError::Io { what, path, source }
    };
    disk.create_dir_all(&dir).map_err(io_at("cannot create", &dir))?;
    if let Some(parent) = dir.parent() {
        disk.sync_dir(parent).map_err(io_at("cannot sync", parent))?;
    }
    // A rename by a killed process is visible but may not be durable. If a vote were relied on and then lost
    // in a power failure, the member could vote twice.
    disk.sync_dir(&dir).map_err(io_at("cannot sync", &dir))?;
    let mut hard_state = HardStateFile::open(disk.clone(), &dir)?;
    let (generations, spares) = list(&disk, &dir)?;
    let mut max_generation = generations.iter().chain(spares.iter()).copied().max().unwrap_or(0);
    let segments = generations
        .iter()
        .map(|generation| read(&disk, &config, *generation))
        .collect::<Result<Vec<_>, _>>()?;

    let recovered = reconstruct(&segments, &hard_state)?;
    let mut spares: Vec<PathBuf> = spares.iter().map(|g| dir.join(segment::spare_name(*g))).collect();
    let was_truncating = hard_state.get().truncating_from.is_some();
    let retained = repair(&disk, &dir, &segments, &recovered, &mut spares, was_truncating)
        .map_err(io_at("cannot recover the log in", &dir))?;
    if was_truncating {
        hard_state
            .change(|state| state.truncating_from = None)
            .map_err(io_at("cannot write the log's state in", &dir))?;
    }

    let mut live: Vec<Arc<Segment>> = retained.live;
    let mut prepared = retained.prepared;
    if live.is_empty() {
        let first = match prepared.take() {
            Some(segment) => segment,
            None => {
                max_generation += 1;
                let bytes = LOG_SEGMENT_BYTES_FIRST.min(config.segment_bytes);
                let salt = config.random.u64();
                let spec = SegmentSpec { generation: max_generation, salt, bytes, spare: None };
                Arc::new(
                    prepare(&disk, &dir, config.cluster, &spec)
                        .map_err(io_at("cannot create a log segment in", &dir))?,
                )
            }
        };
        live.push(first);
    }
    let index = LogIndex::new(hard_state.get().purged, recovered.locations);
    let preparer = Preparer::start(&config.name, disk.clone(), dir.clone(), config.cluster)
        .map_err(io_at("cannot start a thread for", &dir))?;
    let state = RecoveredState {
        hard_state,
        index,
        live,
        prepared,
        spares,
        end: retained.end,
        max_generation,
        committed: recovered.committed,
    };
    LogHandle::start(config, state, preparer, disk).map_err(io_at("cannot start a thread for", &dir))
}

/// Returns the sorted generations of the segments and of the spares. Deletes unfinished files.
fn list(disk: &SharedDisk, dir: &Path) -> Result<(Vec<u64>, Vec<u64>), StartError> {
    let io = |source| StartError::Io { what: "cannot list", path: dir.to_owned(), source };
    let (mut live, mut spares) = (Vec::new(), Vec::new());
    for name in disk.read_dir(dir).map_err(io)? {
        match segment::parse_name(&name) {
            Name::Live(generation) => live.push(generation),
            Name::Spare(generation) => spares.push(generation),
            Name::Unfinished => disk.remove_file(&dir.join(&name)).map_err(io)?,
            Name::Other if name == Path::new("state") => {}
            Name::Other => {
                tracing::warn!(path = %dir.join(&name).display(), "unknown file in log directory")
            }
        }
    }
    live.sort_unstable();
    spares.sort_unstable();
    Ok((live, spares))
}

fn read(disk: &SharedDisk, config: &LogConfig, generation: u64) -> Result<ScannedSegment, StartError> {
    let path = config.dir.join(segment::live_name(generation));
    let (file, bytes) = segment::read_all(disk.as_ref(), &path).map_err(|source| StartError::Io {
        what: "cannot read",
        path: path.clone(),
        source,
    })?;
    let salt = segment::check_header(&path, &bytes, config.cluster, generation)?;
    let segment = Segment { generation, salt, file, path, capacity: bytes.len() as u64 };
    let scan = segment::scan(&bytes, segment.record_tag());
    Ok(ScannedSegment { segment: Arc::new(segment), scan })
}

/// The log as reconstructed from its segments.
struct RecoveredLog {
    locations: Vec<(LogId, Location)>,
    /// The position in the segment list and the offset at which appends continue. `None` if no segment can be
    /// continued.
    active: Option<(usize, u64)>,
    committed: Option<u64>,
}

/// Combines the segments' records into one log. Fails if there is a gap or corruption.
fn reconstruct(segments: &[ScannedSegment], hard_state: &HardStateFile) -> Result<RecoveredLog, StartError> {
    let purged = hard_state.get().purged.map(|id| id.index);
    let truncate_from = hard_state.get().truncating_from.unwrap_or(u64::MAX);
    let first = purged.map_or(0, |index| index + 1);
    let mut expected = first;
    let mut recovered = RecoveredLog { locations: Vec::new(), active: None, committed: None };
    for (number, ScannedSegment { segment, scan }) in segments.iter().enumerate() {
        let corrupt = |what: String| StartError::Corrupt { path: segment.path.clone(), what };
        recovered.committed = recovered.committed.max(scan.committed);
        for record in &scan.records {
            if record.id.index >= truncate_from {
                // A truncation was in progress. Ignore all records from here on, including those in later
                // segments.
                recovered.active = Some((number, record.offset));
                return Ok(recovered);
            }
            if record.id.index >= first {
                if record.id.index != expected {
                    let what = format!("found entry {} instead of entry {expected}", record.id.index);
                    return Err(corrupt(what));
                }
                let location =
                    Location { segment: segment.clone(), offset: record.offset, length: record.length };
                recovered.locations.push((record.id, location));
                expected += 1;
            }
        }
        if !scan.records.is_empty() {
            recovered.active = Some((number, scan.end));
        }
        check_end(segment, scan, expected >= truncate_from)?;
    }
    // Appending to a segment that ends below the purge position would leave a gap in its indexes.
    let last = recovered
        .active
        .and_then(|(number, _)| segments.get(number))
        .and_then(|scanned| scanned.scan.records.last());
    if purged > last.map(|record| record.id.index) {
        recovered.active = None;
    }
    Ok(recovered)
}

/// Rejects a newer record format, and damage below the durable offset, which cannot be a torn tail.
fn check_end(segment: &Segment, scan: &Scan, truncated_here: bool) -> Result<(), StartError> {
    if let Some(format) = scan.newer {
        return Err(StartError::NewerVersion { path: segment.path.clone(), found: format.into(), known: 1 });
    }
    if scan.synced_after_end > scan.end && !truncated_here {
        let what = format!(
            "the record at byte {} is unreadable, although the first {} bytes were synced",
            scan.end, scan.synced_after_end
        );
        return Err(StartError::Corrupt { path: segment.path.clone(), what });
    }
    Ok(())
}

struct RetainedSegments {
    live: Vec<Arc<Segment>>,
    prepared: Option<Arc<Segment>>,
    end: u64,
}

/// Zeroes a torn tail and turns segments without live entries into spares. These are the segments before the
/// first entry and after the last, except one that can serve as the next segment.
fn repair(
    disk: &SharedDisk,
    dir: &Path,
    segments: &[ScannedSegment],
    recovered: &RecoveredLog,
    spares: &mut Vec<PathBuf>,
    was_truncating: bool,
) -> io::Result<RetainedSegments> {
    let oldest = recovered.locations.first().map(|(_, location)| location.segment.generation);
    let active =
        recovered.active.and_then(|(number, end)| segments.get(number).map(|scanned| (scanned, end)));
    let mut retained = RetainedSegments { live: Vec::new(), prepared: None, end: FIRST_RECORD };
    let mut emptied = Vec::new();
    for ScannedSegment { segment, scan } in segments {
        match active {
            Some((active, end)) if active.segment.generation == segment.generation => {
                retained.end = end;
                retained.live.push(segment.clone());
            }
            Some((active, _)) if segment.generation < active.segment.generation => {
                if oldest.is_some_and(|oldest| segment.generation >= oldest) {
                    retained.live.push(segment.clone());
                } else {
                    emptied.push(segment);
                }
            }
            _ if scan.records.is_empty()
                && scan.stale_end == scan.end
                && segment.salt.is_some()
                && retained.prepared.is_none() =>
            {
                retained.prepared = Some(segment.clone());
            }
            _ => emptied.push(segment),
        }
    }
    // Rename in reverse order, so that a crash cannot leave a gap.
    for segment in emptied.iter().rev() {
        let spare = dir.join(segment::spare_name(segment.generation));
        disk.rename(&segment.path, &spare)?;
        spares.push(spare);
    }
    if !emptied.is_empty() {
        disk.sync_dir(dir)?;
    }
    if let Some((active, end)) = active {
        rewrite_tail(active, end)?;
    }
    if was_truncating {
        // Zeros written by a killed process may exist only in the page cache, so write them again. Once the
        // truncation marker is cleared, old records that reappeared would count as corruption.
        let prepared = retained.prepared.iter().map(|segment| (segment, FIRST_RECORD));
        for (segment, end) in active.iter().map(|(scanned, end)| (&scanned.segment, *end)).chain(prepared) {
            segment.file.preallocate_zeros(end, segment.capacity)?;
        }
    } else if let Some((active, end)) = active
        && active.scan.stale_end.max(active.scan.end) > end
    {
        tracing::info!(path = %active.segment.path.display(), at = end, "torn log tail discarded");
        active.segment.file.preallocate_zeros(end, active.scan.stale_end.max(active.scan.end))?;
    }
    Ok(retained)
}

/// Makes the log's tail durable by rewriting it in place before any new append. If a process died between
/// write and sync, the tail is only in the page cache. If a sync failed, its pages are marked clean and no
/// later sync writes them. In both cases the tail looks intact when read.
fn rewrite_tail(active: &ScannedSegment, end: u64) -> io::Result<()> {
    let Some(last) = active.scan.records.iter().rev().find(|record| record.offset < end) else {
        return Ok(());
    };
    let file = active.segment.file.as_ref();
    let mut at = last.synced.clamp(FIRST_RECORD, end);
    let mut buffer = vec![0; MIB.min(usize::try_from(end - at).unwrap_or(MIB))];
    while at < end {
        let length = buffer.len().min(usize::try_from(end - at).unwrap_or(MIB));
        let part = buffer.get_mut(..length).unwrap_or_default();
        read_exact_at(file, part, at)?;
        file.write_all_at(&[IoSlice::new(part)], at)?;
        at += length as u64;
    }
    file.sync_data()
}
