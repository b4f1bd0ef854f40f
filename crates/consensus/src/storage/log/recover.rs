//! Log recovery at startup. Repairs what a crash can leave behind and damage that loses nothing, and rejects
//! any other damage.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{Disk, OpenMode, SharedDisk, read_exact_at};
use hay_common::limits::MIB;

use super::assess::{Spot, Tail, Verdict};
use super::cut::{self, CutFile, TORN_FILE};
use super::end_mark::{END_MARK_FILE, EndMark};
use super::hard_state::{HardStateFile, STATE_FILE};
use super::index::LogIndex;
use super::inspect::{Examined, cannot, examine};
use super::prepare::{Preparer, SegmentSpec, prepare};
use super::scan::Found;
use super::segment::{self, FIRST_RECORD, Name, Segment};
use super::verify::Notices;
use super::writer::{LogConfig, LogHandle, RecoveredState};
use crate::error::StartError;
use crate::limits::LOG_SEGMENT_BYTES_FIRST;
use crate::storage::checked_file;
use crate::storage::finding::Finding;

/// What to do if entries that were durable cannot be read and have no other copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnLoss {
    Fail,
    Cut,
}

/// Opens or creates the log in `config.dir` and starts its threads.
pub(crate) fn open(config: LogConfig, disk: SharedDisk) -> Result<LogHandle, StartError> {
    recover(config, disk, OnLoss::Fail)
}

/// Like [`open`], but cuts the log at the first lost entry. Until the [`EndMark`] is removed, [`open`]
/// still reports a loss, so that a crash cannot skip the entries that the caller appends to guard against it.
pub(crate) fn open_accepting_loss(config: LogConfig, disk: SharedDisk) -> Result<LogHandle, StartError> {
    recover(config, disk, OnLoss::Cut)
}

fn recover(config: LogConfig, disk: SharedDisk, on_loss: OnLoss) -> Result<LogHandle, StartError> {
    let dir = config.dir.clone();
    let failed = |what: &'static str| {
        let dir = &dir;
        move |source| cannot(what, dir, source)
    };
    disk.create_dir_all(&dir).map_err(failed("cannot create"))?;
    if let Some(parent) = dir.parent() {
        disk.sync_dir(parent).map_err(|source| cannot("cannot sync", parent, source))?;
    }
    // A rename by a killed process is visible but may not be durable. If a vote were relied on and then lost
    // in a power failure, the member could vote twice.
    disk.sync_dir(&dir).map_err(failed("cannot sync"))?;
    let mut hard_state = HardStateFile::open(disk.clone(), &dir)?;
    let examined = examine(&config, disk.as_ref(), *hard_state.get(), OpenMode::ReadWrite)?;
    let tail = examined.assessment.tail.as_ref();
    let loss = tail.filter(|tail| matches!(tail.verdict, Verdict::Lost | Verdict::Unbounded));
    if let Some(tail) = loss.filter(|_| on_loss == OnLoss::Fail) {
        return Err(examined.describe_tail(&config, tail).into_error());
    }

    let spare_generations = tidy(disk.as_ref(), &dir).map_err(failed("cannot list"))?;
    let generations = examined.segments.iter().map(|segment| segment.generation);
    let mut max_generation = generations.chain(spare_generations.iter().copied()).max().unwrap_or(0);
    let mut spares: Vec<PathBuf> =
        spare_generations.iter().map(|g| dir.join(segment::spare_name(*g))).collect();
    let mut repairs: Vec<String> = examined.repairable(&config).iter().map(Finding::to_string).collect();
    repairs.iter().for_each(|damage| tracing::warn!(damage, "repairing the log"));
    repairs.extend(checked_file::repair(disk.as_ref(), &dir.join(STATE_FILE))?);
    if let Some(tail) = tail {
        let warning = keep_tail(&config, disk.as_ref(), &examined, tail);
        repairs.extend(warning.map_err(failed("cannot save the log's tail in"))?);
    }
    if let Some(tail) = loss {
        let end_index = tail.end_index.max(tail.gap.indexes.start + 2);
        EndMark { end_index }.write(disk.as_ref(), &dir).map_err(failed("cannot write in"))?;
    }
    let retained = repair(&config, &mut hard_state, &examined, &mut spares)
        .map_err(failed("cannot recover the log in"))?;
    if loss.is_none() {
        EndMark::remove(disk.as_ref(), &dir).map_err(failed("cannot write in"))?;
    }

    let RetainedSegments { mut live, mut prepared, end } = retained;
    if live.is_empty() {
        let first = match prepared.take() {
            Some(segment) => segment,
            None => {
                max_generation += 1;
                let bytes = LOG_SEGMENT_BYTES_FIRST.min(config.segment_bytes);
                let salt = config.random.u64();
                let spec = SegmentSpec { generation: max_generation, salt, bytes, spare: None };
                let created = prepare(&disk, &dir, config.cluster, &spec);
                Arc::new(created.map_err(failed("cannot create a log segment in"))?)
            }
        };
        live.push(first);
    }
    let records = examined.assessment.records.iter();
    let locations = records.filter_map(|record| Some((record.id, examined.location(record)?))).collect();
    let index = LogIndex::new(hard_state.get().purged, locations);
    let notices = Notices::new(&config, disk.as_ref(), repairs).map_err(failed("cannot list"))?;
    let preparer = Preparer::start(&config.name, disk.clone(), dir.clone(), config.cluster)
        .map_err(failed("cannot start a thread for"))?;
    let committed = examined.assessment.committed;
    let state =
        RecoveredState { hard_state, index, live, prepared, spares, end, max_generation, committed, notices };
    LogHandle::start(config, state, preparer, disk).map_err(failed("cannot start a thread for"))
}

/// Deletes unfinished files, and returns the generations of the spares.
fn tidy(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u64>> {
    let mut spares = Vec::new();
    for name in disk.read_dir(dir)? {
        let is_known = [STATE_FILE, END_MARK_FILE, TORN_FILE].iter().any(|known| name == Path::new(known));
        match segment::parse_name(&name) {
            _ if is_known || CutFile::parse(dir, &name).is_some() => {}
            Name::Live(_) => {}
            Name::Spare(generation) => spares.push(generation),
            Name::Unfinished => disk.remove_file(&dir.join(&name))?,
            Name::Other => tracing::warn!(path = %dir.join(&name).display(), "unknown file in log directory"),
        }
    }
    Ok(spares)
}

/// Saves the bytes that are about to be cut, and logs the cut. Returns a warning if the cause is uncertain.
fn keep_tail(
    config: &LogConfig,
    disk: &dyn Disk,
    examined: &Examined,
    tail: &Tail,
) -> io::Result<Option<String>> {
    let kept = cut::keep(disk, &config.dir, tail, &examined.segments);
    let cause = examined.describe_tail(config, tail);
    match tail.verdict {
        // A full disk must not prevent the start after an ordinary crash.
        Verdict::Torn => tracing::info!(%cause, is_kept = kept.is_ok(), "torn log tail discarded"),
        Verdict::Uncertain => {
            let kept = match kept {
                Ok(path) => format!("are kept in {}", path.display()),
                Err(error) => format!("could not be kept: {error}"),
            };
            tracing::warn!(%cause, "log cut; its bytes {kept}");
            return Ok(Some(format!(
                "the Raft log was cut at the unreadable entry {}. Unless a crash interrupted its write, writes \
                 from that entry on were lost here. The bytes {kept}",
                tail.gap.indexes.start
            )));
        }
        Verdict::Lost | Verdict::Unbounded => {
            let kept = kept?;
            tracing::warn!(%cause, kept = %kept.display(), "log cut; acknowledged writes may be lost");
        }
    }
    Ok(None)
}

struct RetainedSegments {
    live: Vec<Arc<Segment>>,
    prepared: Option<Arc<Segment>>,
    end: u64,
}

/// Makes the files match the assessment. An interrupted run is completed by the next one.
fn repair(
    config: &LogConfig,
    hard_state: &mut HardStateFile,
    examined: &Examined,
    spares: &mut Vec<PathBuf>,
) -> io::Result<RetainedSegments> {
    let assessment = &examined.assessment;
    for segment in &examined.corrected {
        segment.rewrite_header(config.cluster)?;
    }
    if assessment.purged != hard_state.get().purged {
        hard_state.change(|state| state.purged = assessment.purged)?;
    }
    let retained = recycle_unused(hard_state.disk(), &config.dir, examined, spares)?;
    let active = assessment.active.and_then(|Spot { segment, offset }| {
        Some((examined.segments.get(segment)?, examined.found.get(segment)?, offset))
    });
    if let Some((segment, found, end)) = active {
        rewrite_tail(segment, found, end)?;
    }
    if hard_state.get().truncating_from.is_some() {
        // Zeros written by a killed process may exist only in the page cache, so write them again. Once the
        // truncation marker is cleared, old records that reappeared would count as corruption.
        let prepared = retained.prepared.iter().map(|segment| (segment, FIRST_RECORD));
        for (segment, end) in active.iter().map(|(segment, _, end)| (*segment, *end)).chain(prepared) {
            segment.file.preallocate_zeros(end, segment.capacity)?;
        }
        hard_state.change(|state| state.truncating_from = None)?;
    } else if let Some((segment, found, end)) = active {
        let stale = found.iter().filter(|found| found.offset >= end);
        if let Some(stale_end) = stale.map(|found| found.end).max() {
            segment.file.preallocate_zeros(end, stale_end.min(segment.capacity))?;
        }
    }
    Ok(retained)
}

/// Turns segments without live entries into spares. These are the segments before the first entry and after
/// the last, except one that can serve as the next segment.
fn recycle_unused(
    disk: &dyn Disk,
    dir: &Path,
    examined: &Examined,
    spares: &mut Vec<PathBuf>,
) -> io::Result<RetainedSegments> {
    let active = examined.assessment.active;
    let oldest = examined.assessment.records.first().map(|record| record.at).or(active);
    let end = active.map_or(FIRST_RECORD, |active| active.offset);
    let mut retained = RetainedSegments { live: Vec::new(), prepared: None, end };
    let mut emptied = Vec::new();
    for (number, (segment, found)) in examined.segments.iter().zip(&examined.found).enumerate() {
        let is_after_end = active.is_none_or(|active| number > active.segment);
        if !is_after_end && oldest.is_some_and(|oldest| number >= oldest.segment) {
            retained.live.push(segment.clone());
        } else if is_after_end && found.is_empty() && segment.salt.is_some() && retained.prepared.is_none() {
            retained.prepared = Some(segment.clone());
        } else {
            emptied.push(segment);
        }
    }
    // Rename in reverse order, so that a crash cannot leave a gap.
    for segment in emptied.iter().rev() {
        if examined.bad_sectors.contains(&segment.generation) {
            disk.remove_file(&segment.path)?;
            continue;
        }
        let spare = dir.join(segment::spare_name(segment.generation));
        disk.rename(&segment.path, &spare)?;
        spares.push(spare);
    }
    if !emptied.is_empty() {
        disk.sync_dir(dir)?;
    }
    Ok(retained)
}

/// Makes the log's tail durable by rewriting it in place before any new append. If a process died between
/// write and sync, the tail is only in the page cache. If a sync failed, its pages are marked clean and no
/// later sync writes them. In both cases the tail looks intact when read.
fn rewrite_tail(segment: &Segment, found: &[Found], end: u64) -> io::Result<()> {
    let Some(last) = found.iter().rev().find(|found| found.offset < end).and_then(|found| found.header)
    else {
        return Ok(());
    };
    let file = segment.file.as_ref();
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
