//! Log recovery at startup. Repairs what a crash can leave behind and rejects any other damage as corruption.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{SharedDisk, read_exact_at};
use hay_common::limits::MIB;

use super::hard_state::HardStateFile;
use super::index::{LogIndex, Place};
use super::prepare::{Order, Preparer, prepare};
use super::segment::{self, FIRST_RECORD, Name, Scan, Segment};
use super::writer::{LogConfig, LogHandle, Opened};
use crate::error::StartError;
use crate::limits::LOG_SEGMENT_BYTES_FIRST;
use crate::types::LogId;

struct Found {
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
    disk.create_dir_all(&dir).map_err(io_at("can't create", &dir))?;
    if let Some(parent) = dir.parent() {
        disk.sync_dir(parent).map_err(io_at("can't sync", parent))?;
    }
    // A rename by a killed process is visible but may not be durable. If a vote were relied on and then lost
    // in a power failure, the member could vote twice.
    disk.sync_dir(&dir).map_err(io_at("can't sync", &dir))?;
    let mut hard = HardStateFile::open(disk.clone(), &dir)?;
    let (generations, spares) = list(&disk, &dir)?;
    let mut max_generation = generations.iter().chain(spares.iter()).copied().max().unwrap_or(0);
    let found = generations.iter().map(|g| read(&disk, &config, *g)).collect::<Result<Vec<_>, _>>()?;

    let tail = judge(&found, &hard)?;
    let mut spares: Vec<PathBuf> = spares.iter().map(|g| dir.join(segment::spare_name(*g))).collect();
    let was_truncating = hard.get().truncating_from.is_some();
    let kept = mend(&disk, &dir, &found, &tail, &mut spares, was_truncating)
        .map_err(io_at("can't mend the log in", &dir))?;
    if was_truncating {
        hard.change(|state| state.truncating_from = None)
            .map_err(io_at("can't write the log's state in", &dir))?;
    }

    let mut live: Vec<Arc<Segment>> = kept.live;
    let mut prepared = kept.prepared;
    if live.is_empty() {
        let first = match prepared.take() {
            Some(segment) => segment,
            None => {
                max_generation += 1;
                let bytes = LOG_SEGMENT_BYTES_FIRST.min(config.segment_bytes);
                let salt = config.random.u64();
                let order = Order { generation: max_generation, salt, bytes, spare: None };
                Arc::new(
                    prepare(&disk, &dir, config.cluster, &order)
                        .map_err(io_at("can't make a segment in", &dir))?,
                )
            }
        };
        live.push(first);
    }
    let index = LogIndex::new(hard.get().purged, tail.places);
    let preparer = Preparer::start(&config.name, disk.clone(), dir.clone(), config.cluster)
        .map_err(io_at("can't start a thread for", &dir))?;
    let opened = Opened {
        hard,
        index,
        live,
        prepared,
        spares,
        end: kept.end,
        max_generation,
        committed: tail.committed,
    };
    LogHandle::start(config, opened, preparer, disk).map_err(io_at("can't start a thread for", &dir))
}

/// Returns the sorted generations of the segments and of the spares. Deletes unfinished files.
fn list(disk: &SharedDisk, dir: &Path) -> Result<(Vec<u64>, Vec<u64>), StartError> {
    let io = |source| StartError::Io { what: "can't list", path: dir.to_owned(), source };
    let (mut live, mut spares) = (Vec::new(), Vec::new());
    for name in disk.read_dir(dir).map_err(io)? {
        match segment::parse_name(&name) {
            Name::Live(generation) => live.push(generation),
            Name::Spare(generation) => spares.push(generation),
            Name::Unfinished => disk.remove_file(&dir.join(&name)).map_err(io)?,
            Name::Other if name == Path::new("state") => {}
            Name::Other => {
                tracing::warn!(path = %dir.join(&name).display(), "an unknown file in the log's directory")
            }
        }
    }
    live.sort_unstable();
    spares.sort_unstable();
    Ok((live, spares))
}

fn read(disk: &SharedDisk, config: &LogConfig, generation: u64) -> Result<Found, StartError> {
    let path = config.dir.join(segment::live_name(generation));
    let (file, bytes) = segment::read_whole(disk.as_ref(), &path).map_err(|source| StartError::Io {
        what: "can't read",
        path: path.clone(),
        source,
    })?;
    let salt = segment::check_header(&path, &bytes, config.cluster, generation)?;
    let segment = Segment { generation, salt, file, path, capacity: bytes.len() as u64 };
    let scan = segment::scan(&bytes, segment.mark());
    Ok(Found { segment: Arc::new(segment), scan })
}

/// The log as reconstructed from its segments.
struct Tail {
    places: Vec<(LogId, Place)>,
    /// The position in the segment list and the offset at which appends continue. `None` if no segment can be
    /// continued.
    active: Option<(usize, u64)>,
    committed: Option<u64>,
}

/// Combines the segments' records into one log. Fails if there is a gap or corruption.
fn judge(found: &[Found], hard: &HardStateFile) -> Result<Tail, StartError> {
    let purged = hard.get().purged.map(|id| id.index);
    let cut = hard.get().truncating_from.unwrap_or(u64::MAX);
    let first = purged.map_or(0, |index| index + 1);
    let mut expected = first;
    let mut tail = Tail { places: Vec::new(), active: None, committed: None };
    for (number, Found { segment, scan }) in found.iter().enumerate() {
        let corrupt = |what: String| StartError::Corrupt { path: segment.path.clone(), what };
        tail.committed = tail.committed.max(scan.committed);
        for spot in &scan.spots {
            if spot.id.index >= cut {
                // A truncation was in progress. Ignore all records from here on, including those in later
                // segments.
                tail.active = Some((number, spot.offset));
                return Ok(tail);
            }
            if spot.id.index >= first {
                if spot.id.index != expected {
                    let what = format!("it has entry {} where entry {expected} must be", spot.id.index);
                    return Err(corrupt(what));
                }
                let place = Place { segment: segment.clone(), offset: spot.offset, length: spot.length };
                tail.places.push((spot.id, place));
                expected += 1;
            }
        }
        if !scan.spots.is_empty() {
            tail.active = Some((number, scan.end));
        }
        check_end(segment, scan, expected >= cut)?;
    }
    // Appending to a segment that ends below the purge position would leave a gap in its indexes.
    let last = tail.active.and_then(|(number, _)| found.get(number)).and_then(|f| f.scan.spots.last());
    if purged > last.map(|spot| spot.id.index) {
        tail.active = None;
    }
    Ok(tail)
}

/// Rejects a newer record format, and damage below the durable offset, which cannot be a torn tail.
fn check_end(segment: &Segment, scan: &Scan, truncated_here: bool) -> Result<(), StartError> {
    if let Some(found) = scan.newer {
        return Err(StartError::NewerVersion { path: segment.path.clone(), found: found.into(), known: 1 });
    }
    if scan.synced_behind > scan.end && !truncated_here {
        let what = format!(
            "the record at byte {} can't be read, but {} bytes were durable there",
            scan.end, scan.synced_behind
        );
        return Err(StartError::Corrupt { path: segment.path.clone(), what });
    }
    Ok(())
}

struct Kept {
    live: Vec<Arc<Segment>>,
    prepared: Option<Arc<Segment>>,
    end: u64,
}

/// Zeroes a torn tail and turns segments without live entries into spares. These are the segments before the
/// first entry and after the last, except one that can serve as the next segment.
fn mend(
    disk: &SharedDisk,
    dir: &Path,
    found: &[Found],
    tail: &Tail,
    spares: &mut Vec<PathBuf>,
    was_truncating: bool,
) -> io::Result<Kept> {
    let oldest = tail.places.first().map(|(_, place)| place.segment.generation);
    let active = tail.active.and_then(|(number, end)| found.get(number).map(|f| (f, end)));
    let mut kept = Kept { live: Vec::new(), prepared: None, end: FIRST_RECORD };
    let mut emptied = Vec::new();
    for Found { segment, scan } in found {
        match active {
            Some((active, end)) if active.segment.generation == segment.generation => {
                kept.end = end;
                kept.live.push(segment.clone());
            }
            Some((active, _)) if segment.generation < active.segment.generation => {
                if oldest.is_some_and(|oldest| segment.generation >= oldest) {
                    kept.live.push(segment.clone());
                } else {
                    emptied.push(segment);
                }
            }
            _ if scan.spots.is_empty()
                && scan.stale_end == scan.end
                && segment.salt.is_some()
                && kept.prepared.is_none() =>
            {
                kept.prepared = Some(segment.clone());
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
        write_again(active, end)?;
    }
    if was_truncating {
        // Zeros written by a killed process may exist only in the page cache, so write them again. Once the
        // truncation marker is cleared, old records that reappeared would count as corruption.
        let prepared = kept.prepared.iter().map(|segment| (segment, FIRST_RECORD));
        for (segment, end) in active.iter().map(|(found, end)| (&found.segment, *end)).chain(prepared) {
            segment.file.zero_ahead(end, segment.capacity)?;
        }
    } else if let Some((active, end)) = active
        && active.scan.stale_end.max(active.scan.end) > end
    {
        tracing::info!(path = %active.segment.path.display(), at = end, "cut a torn tail of the log");
        active.segment.file.zero_ahead(end, active.scan.stale_end.max(active.scan.end))?;
    }
    Ok(kept)
}

/// Makes the log's tail durable by rewriting it in place before any new append. If a process died between
/// write and sync, the tail is only in the page cache. If a sync failed, its pages are marked clean and no
/// later sync writes them. In both cases the tail looks intact when read.
fn write_again(active: &Found, end: u64) -> io::Result<()> {
    let Some(last) = active.scan.spots.iter().rev().find(|spot| spot.offset < end) else { return Ok(()) };
    let file = active.segment.file.as_ref();
    let mut at = last.synced.clamp(FIRST_RECORD, end);
    let mut piece = vec![0; MIB.min(usize::try_from(end - at).unwrap_or(MIB))];
    while at < end {
        let length = piece.len().min(usize::try_from(end - at).unwrap_or(MIB));
        let part = piece.get_mut(..length).unwrap_or_default();
        read_exact_at(file, part, at)?;
        file.write_all_at(&[IoSlice::new(part)], at)?;
        at += length as u64;
    }
    file.sync_data()
}
