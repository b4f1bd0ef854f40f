//! Reads the log's directory without changing it, and describes its damage. Startup and `hay fsck` share this.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::disk::{Disk, OpenMode};
use hay_common::units::{format_time, pluralize};
use openraft::{BasicNode, EntryPayload};

use super::assess::{Assessment, Evidence, Gap, Record, Tail, Verdict, assess};
use super::cut::CutFile;
use super::end_mark::EndMark;
use super::hard_state::HardState;
use super::index::Location;
use super::scan::{Found, scan};
use super::segment::{self, HeaderState, Name, Segment};
use super::store::read_entry;
use super::writer::LogConfig;
use crate::error::StartError;
use crate::storage::finding::{Finding, Remedy};
use crate::storage::types::LogId;

/// Number of records that are searched for a command with a time.
const TIME_SEARCH_RECORDS_MAX: usize = 16;

/// The log as it is on disk.
pub(super) struct Examined {
    /// The segments, in order of generation.
    pub(super) segments: Vec<Arc<Segment>>,
    /// The records of each segment.
    pub(super) found: Vec<Vec<Found>>,
    /// Segments with one wrong byte in their header.
    pub(super) corrected: Vec<Arc<Segment>>,
    /// The generations of the segments that the disk cannot read.
    pub(super) bad_sectors: Vec<u64>,
    pub(super) assessment: Assessment,
}

/// The result of [`inspect`].
pub(crate) struct LogReport {
    /// The purge position after the next start.
    pub(crate) purged: Option<LogId>,
    /// The last entry before any loss.
    pub(crate) last: Option<LogId>,
    /// Entries that are lost, which keeps the log from opening.
    pub(crate) loss: Option<Finding>,
    /// Everything else that is worth reporting.
    pub(crate) findings: Vec<Finding>,
    /// The newest readable membership, even after a loss.
    pub(crate) membership: Option<openraft::Membership<u64, BasicNode>>,
}

/// Reports what [`open`](super::open) would find. Blocks.
pub(crate) fn inspect(config: &LogConfig, disk: &dyn Disk) -> Result<LogReport, StartError> {
    let examined = examine(config, disk, HardState::read(disk, &config.dir)?, OpenMode::Read)?;
    let Assessment { purged, records, tail, .. } = &examined.assessment;
    let mut findings = examined.repairable(config);
    let (loss, cut) = match tail.as_ref().map(|tail| examined.describe_tail(config, tail)) {
        Some(finding) if finding.remedy == Remedy::AcceptLoss => (Some(finding), None),
        other => (None, other),
    };
    findings.extend(cut);
    let kept = CutFile::list_losses(disk, &config.dir)
        .map_err(|source| cannot("cannot list", &config.dir, source))?;
    findings.extend(kept.iter().map(|file| Finding::new(&file.path, file.warning(), Remedy::NotNeeded)));
    let readable = records.iter().chain(tail.iter().flat_map(|tail| &tail.readable));
    let newest = readable.rev().find(|record| record.is_membership);
    let membership = match newest.and_then(|record| examined.payload(record)) {
        Some(EntryPayload::Membership(membership)) => Some(membership),
        Some(_) | None => None,
    };
    let last = records.last().map(|record| record.id).or(*purged);
    Ok(LogReport { purged: *purged, last, loss, findings, membership })
}

pub(super) fn cannot(what: &'static str, path: impl Into<PathBuf>, source: io::Error) -> StartError {
    StartError::Io { what, path: path.into(), source }
}

/// Opens, scans and assesses all segments.
pub(super) fn examine(
    config: &LogConfig,
    disk: &dyn Disk,
    state: HardState,
    mode: OpenMode,
) -> Result<Examined, StartError> {
    let (mut segments, mut found, mut corrected) = (Vec::new(), Vec::new(), Vec::new());
    let mut bad_sectors = Vec::new();
    // The names are sorted, and so are the generations, which have a fixed width.
    for name in disk.read_dir(&config.dir).map_err(|source| cannot("cannot list", &config.dir, source))? {
        let Name::Live(generation) = segment::parse_name(&name) else { continue };
        let path = config.dir.join(name);
        let (file, bytes, is_readable) =
            segment::read_all(disk, &path, mode).map_err(|source| cannot("cannot read", &path, source))?;
        bad_sectors.extend((!is_readable).then_some(generation));
        let (salt, header) = segment::read_header(&path, &bytes, config.cluster, generation)?;
        let segment = Arc::new(Segment { generation, salt, file, path, capacity: bytes.len() as u64 });
        found.push(match header {
            HeaderState::Unreadable => vec![Found::unreadable_segment(segment.capacity)],
            HeaderState::Intact | HeaderState::Corrected => {
                scan(&bytes, segment.record_tag()).map_err(|format| StartError::NewerVersion {
                    path: segment.path.clone(),
                    found: format.into(),
                    known: 1,
                })?
            }
        });
        corrected.extend((header == HeaderState::Corrected).then(|| segment.clone()));
        segments.push(segment);
    }
    let evidence = Evidence { state, end_mark: EndMark::read(disk, &config.dir)?, applied: config.applied };
    Ok(Examined { assessment: assess(&found, evidence), segments, found, corrected, bad_sectors })
}

/// Formats a range of indexes as the subject of a sentence, with its verb.
fn entries_are(indexes: &Range<u64>) -> String {
    match indexes.end.saturating_sub(1) {
        last if last > indexes.start => format!("entries {} to {last} are", indexes.start),
        _ => format!("entry {} is", indexes.start),
    }
}

impl Examined {
    pub(super) fn location(&self, record: &Record) -> Option<Location> {
        let segment = self.segments.get(record.at.segment)?.clone();
        Some(Location { segment, offset: record.at.offset, length: record.length })
    }

    fn payload(&self, record: &Record) -> Option<EntryPayload<crate::storage::types::Types>> {
        read_entry(record.id, &self.location(record)?).ok().map(|entry| entry.payload)
    }

    /// The time of the last command in `records`, if commands carry one.
    fn last_time(&self, config: &LogConfig, records: &[Record]) -> Option<String> {
        let time = |record| match self.payload(record)? {
            EntryPayload::Normal(batch) => (config.command_time)(batch.0.last()?),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        };
        records.iter().rev().take(TIME_SEARCH_RECORDS_MAX).find_map(time).map(format_time)
    }

    fn finding(&self, config: &LogConfig, gap: &Gap, message: String, remedy: Remedy) -> Finding {
        let segment = gap.at.and_then(|at| self.segments.get(at.segment));
        let path = segment.map_or(&config.dir, |segment| &segment.path);
        Finding { offset: gap.at.map(|at| at.offset), ..Finding::new(path, message, remedy) }
    }

    /// The damage that opening the log repairs without loss.
    pub(super) fn repairable(&self, config: &LogConfig) -> Vec<Finding> {
        let header = |segment: &Arc<Segment>| {
            Finding::new(&segment.path, "the segment's header has a wrong byte", Remedy::NextStart)
        };
        let covered = |gap: &Gap| {
            let message = format!("log {} unreadable, but already applied", entries_are(&gap.indexes));
            self.finding(config, gap, message, Remedy::NextStart)
        };
        self.corrected.iter().map(header).chain(self.assessment.covered.iter().map(covered)).collect()
    }

    pub(super) fn describe_tail(&self, config: &LogConfig, tail: &Tail) -> Finding {
        let (entries, first) = (entries_are(&tail.gap.indexes), tail.gap.indexes.start);
        let (mut message, remedy) = match tail.verdict {
            Verdict::Torn => {
                let message = format!("log entry {first} was only partly written before a crash");
                return self.finding(config, &tail.gap, message, Remedy::NotNeeded);
            }
            Verdict::Uncertain => (
                format!("log {entries} unreadable, either from corruption or from a crash during the write"),
                Remedy::CutAtStart,
            ),
            Verdict::Lost => (format!("log {entries} lost, with no other copy here"), Remedy::AcceptLoss),
            Verdict::Unbounded => (
                format!(
                    "a segment's header is destroyed, so any log entries in it, from {first} on, are lost"
                ),
                Remedy::AcceptLoss,
            ),
        };
        let later = pluralize(tail.readable.len() as u64, "later entry is", "later entries are");
        message.push_str(&format!("; {later} readable"));
        if let Some(time) = self.last_time(config, &tail.readable) {
            message.push_str(&format!(", written up to {time}"));
        }
        if let Some(time) = self.last_time(config, &self.assessment.records) {
            message.push_str(&format!("; the last write before the damage was at {time}"));
        }
        self.finding(config, &tail.gap, message, remedy)
    }
}
