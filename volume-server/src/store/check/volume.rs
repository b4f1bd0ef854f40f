//! Checks the files of one volume against each other.
//!
//! The data is replayed twice with the server's own recovery code: once from the first record, and once from
//! the checkpoint as at startup. Both must produce the same index.

use std::collections::HashMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use hay_common::disk::{Disk, DiskFile, OpenMode, read_exact_at};
use hay_common::ids::{ClusterId, VolumeId};
use hay_needle::{
    HEADER_BYTES, Header, Index, Outcome, SUPERBLOCK_BYTES, ScannedRecord, Seeds, State, StateError,
    Superblock,
};

use super::report::{Finding, Fix, VolumeReport};
use super::scan::Records;
use crate::limits::CHECK_REPORTED_NEEDLES_MAX;
use crate::store::index::NeedleIndex;
use crate::store::index_db::IndexDb;
use crate::store::journal;
use crate::store::layout::{STATE_BYTES_MAX, VolumePaths, read_file};
use crate::store::recover::{self, UnusableCheckpoint};

/// Checks a volume. An error that ends the check early becomes its last finding.
pub(super) fn check(
    disk: &dyn Disk,
    paths: &VolumePaths,
    index_db: Option<&IndexDb>,
    id: VolumeId,
    cluster: Option<ClusterId>,
    progress: &dyn Fn(u64),
) -> VolumeReport {
    let mut report = VolumeReport::new(id);
    if let Err(last) = (Check { disk, paths, index_db, progress }).run(id, cluster, &mut report) {
        report.findings.push(last);
    }
    report
}

struct Check<'a> {
    disk: &'a dyn Disk,
    paths: &'a VolumePaths,
    /// The on-disk index, if the directory has one.
    index_db: Option<&'a IndexDb>,
    progress: &'a dyn Fn(u64),
}

impl Check<'_> {
    fn run(
        &self,
        id: VolumeId,
        cluster: Option<ClusterId>,
        report: &mut VolumeReport,
    ) -> Result<(), Finding> {
        let path = &self.paths.data;
        let data = self.disk.open(path, OpenMode::Read).map_err(unreadable(path))?;
        let superblock = self.check_superblock(data.as_ref(), id, cluster)?;
        report.cluster = Some(superblock.cluster);
        report.incarnation = Some(superblock.incarnation);
        let state = self.check_state(data.as_ref(), &superblock, report)?;
        report.epoch = Some(state.epoch);
        report.sealed = state.sealed.is_some();
        report.findings.extend(self.status_findings(&state));

        let checkpoint = match self
            .index_db
            .map(|index_db| index_db.load(superblock.volume, superblock.incarnation))
        {
            None | Some(Ok(None)) => recover::read_checkpoint(self.disk, &self.paths.checkpoint, &superblock),
            Some(found) => found.map_err(UnusableCheckpoint::from),
        };
        let first = SUPERBLOCK_BYTES as u64;
        let covered =
            checkpoint.as_ref().ok().and_then(Option::as_ref).map_or(first, |(head, _)| head.covered);
        let records = Records {
            file: data.as_ref(),
            seeds: superblock.seeds(),
            base: 0,
            synced: covered.max(state.sealed.unwrap_or(0)),
        };
        let mut index = Index::new();
        let mut damaged = HashMap::new();
        let mut visit = |record: ScannedRecord| {
            if !record.intact && damaged.len() < CHECK_REPORTED_NEEDLES_MAX {
                damaged.insert(record.offset, record.header);
            }
            ControlFlow::Continue(())
        };
        let outcome = records.scan(first, &mut index, &mut visit, self.progress).map_err(unreadable(path))?;
        self.report_data_damage(&outcome, &damaged, &state, report);

        let gets_no_checkpoint = state.read_only.is_some() || outcome.corrupt_count > 0;
        // The index that a startup would build.
        let mut startup_index = match checkpoint {
            Ok(Some((head, index))) => {
                let index = NeedleIndex::Memory(index);
                let found =
                    recover::replay_after(&head, index, superblock.seeds(), state.sealed, data.as_ref());
                found.map_err(unreadable(path))?.content.index.into_memory()
            }
            Ok(None) if outcome.records > 0 && !gets_no_checkpoint => {
                let message = "no checkpoint; the next start reads the whole volume";
                report
                    .findings
                    .push(Finding::note(&self.paths.checkpoint, message).with_fix(Fix::Checkpoint));
                None
            }
            Ok(None) => None,
            Err(error) => {
                let consequence = match self.index_db {
                    Some(_) => "the server may not find some needles until the index is rebuilt",
                    None => "the next start ignores it and reads the whole volume",
                };
                let message = format!("{error}; {consequence}");
                report
                    .findings
                    .push(Finding::error(&self.paths.checkpoint, message).with_fix(Fix::Checkpoint));
                None
            }
        };
        report.garbage_bytes = outcome.garbage
            + self.apply_journal(superblock.seeds(), &mut index, startup_index.as_mut(), report)?;
        report.needles = index.len() as u64;
        report.bytes = outcome.end;
        // Unreadable records may include a tombstone that the checkpoint has applied, so the indexes may
        // rightly differ.
        if let Some(startup_index) = startup_index.filter(|_| !outcome.lost) {
            self.compare(&startup_index, &index, superblock.seeds(), data.as_ref(), report)?;
        }
        Ok(())
    }

    fn check_superblock(
        &self,
        data: &dyn DiskFile,
        id: VolumeId,
        cluster: Option<ClusterId>,
    ) -> Result<Superblock, Finding> {
        let path = &self.paths.data;
        let mut bytes = vec![0; SUPERBLOCK_BYTES];
        match read_exact_at(data, &mut bytes, 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(Finding::error(path, "the file is shorter than a superblock"));
            }
            read => read.map_err(unreadable(path))?,
        }
        let superblock = Superblock::decode(&bytes).map_err(|error| Finding::error(path, error))?;
        if let Some(dir_cluster) = cluster.filter(|dir_cluster| *dir_cluster != superblock.cluster) {
            let message = format!(
                "the file belongs to cluster {}, but the directory belongs to {dir_cluster}",
                superblock.cluster
            );
            return Err(Finding::error(path, message));
        }
        if superblock.volume != id {
            return Err(Finding::error(
                path,
                format!("the superblock belongs to volume {}", superblock.volume),
            ));
        }
        Ok(superblock)
    }

    fn check_state(
        &self,
        data: &dyn DiskFile,
        superblock: &Superblock,
        report: &mut VolumeReport,
    ) -> Result<State, Finding> {
        let path = &self.paths.state;
        let lost = |message: &str| {
            let message = format!(
                "{message}, so the volume's replicas are unknown and it cannot be opened. Restore the file, or copy the volume from another server. A repair creates a state file that makes the volume read-only"
            );
            Finding::error(path, message).with_fix(Fix::State)
        };
        let bytes = read_file(self.disk, path, STATE_BYTES_MAX).map_err(unreadable(path))?;
        let bytes = bytes.ok_or_else(|| lost("the file is missing"))?;
        let state = match State::decode(&bytes) {
            Ok(state) => state,
            Err(error @ StateError::Version(_)) => return Err(Finding::error(path, error)),
            Err(error) => {
                let corrected =
                    State::correct_bit_flip(&bytes).filter(|state| recover::belongs_to(state, superblock));
                let state = corrected.ok_or_else(|| lost(&error.to_string()))?;
                let message = "one bit is flipped; the next start corrects it";
                report.findings.push(Finding::error(path, message).with_fix(Fix::State));
                state
            }
        };
        let is_empty = data.len().map_err(unreadable(&self.paths.data))? <= SUPERBLOCK_BYTES as u64;
        if state.volume != superblock.volume || state.incarnation != superblock.incarnation && !is_empty {
            return Err(Finding::error(path, "the file belongs to another incarnation of the volume"));
        }
        Ok(state)
    }

    /// Returns findings for the status flags in the state file.
    fn status_findings(&self, state: &State) -> Vec<Finding> {
        let path = &self.paths.state;
        let mut findings = Vec::new();
        if let Some(reason) = &state.read_only {
            let message = format!("the volume is read-only until it is rewritten: {reason}");
            findings.push(Finding::error(path, message));
        }
        if state.filling {
            findings.push(Finding::note(
                path,
                "the volume is being copied to this server, and may be missing needles until the copy finishes",
            ));
        }
        if state.incomplete {
            let message = "the volume may have lost unknown needles, so it never reports a needle as absent";
            findings.push(Finding::note(path, message));
        }
        findings
    }

    fn report_data_damage(
        &self,
        outcome: &Outcome,
        damaged: &HashMap<u64, Header>,
        state: &State,
        report: &mut VolumeReport,
    ) {
        let path = &self.paths.data;
        for damage in &outcome.corrupt {
            let bytes = damage.range.end - damage.range.start;
            let affected = match damaged.get(&damage.range.start) {
                Some(Header::Needle(needle)) => format!("needle {}/{:08x}", needle.key, needle.cookie.0),
                _ => "the affected needles are unknown".to_owned(),
            };
            let message = format!("{bytes} bytes are corrupt: {}; {affected}", damage.reason);
            report.findings.push(Finding::error(path, message).at(damage.range.start));
        }
        let unlisted = outcome.corrupt_count - outcome.corrupt.len() as u64;
        if unlisted > 0 {
            report.findings.push(Finding::error(path, format!("{unlisted} more ranges are corrupt")));
        }
        if let Some(torn) = outcome.torn {
            let message = "the last write is torn and was never acknowledged";
            let finding = Finding::error(path, message).at(torn);
            // As at startup, a volume that is read-only or corrupt is never truncated.
            let is_truncated = state.read_only.is_none() && outcome.corrupt_count == 0;
            report.findings.push(if is_truncated { finding.with_fix(Fix::Tail) } else { finding });
        }
    }

    /// Applies the deletion journal to the indexes, and returns the bytes that it deleted.
    fn apply_journal(
        &self,
        seeds: Seeds,
        index: &mut Index,
        startup_index: Option<&mut Index>,
        report: &mut VolumeReport,
    ) -> Result<u64, Finding> {
        let path = &self.paths.tombstones;
        let file = match self.disk.open(path, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            opened => opened.map_err(unreadable(path))?,
        };
        if let Some(startup_index) = startup_index {
            journal::replay(file.as_ref(), seeds, startup_index).map_err(unreadable(path))?;
        }
        let outcome = journal::replay(file.as_ref(), seeds, index).map_err(unreadable(path))?;
        for damage in &outcome.corrupt {
            let message = "tombstones are corrupt, so their needles have reappeared; the volume is read-only until it is rewritten";
            report.findings.push(Finding::error(path, message).at(damage.range.start));
        }
        if let Some(torn) = outcome.torn {
            let message = "the last write is torn and was never acknowledged";
            report.findings.push(Finding::error(path, message).at(torn).with_fix(Fix::Journal));
        }
        Ok(outcome.garbage)
    }

    /// Compares `startup_index`, the index that a startup would build, with `replayed`, the index from a full
    /// replay.
    fn compare(
        &self,
        startup_index: &Index,
        replayed: &Index,
        seeds: Seeds,
        data: &dyn DiskFile,
        report: &mut VolumeReport,
    ) -> Result<(), Finding> {
        let (mut missing, mut phantom) = (Vec::new(), None);
        for shard in 0..Index::SHARDS {
            let differences = startup_index.differences(replayed, shard);
            missing.extend(differences.only_other);
            for offset in differences.only_self {
                // If there is no valid record here, the data is corrupt and the checkpoint's entry is
                // correct.
                if phantom.is_none()
                    && has_record(data, seeds, offset).map_err(unreadable(&self.paths.data))?
                {
                    phantom = Some(offset);
                }
            }
        }
        let mut mismatches = Vec::new();
        if let Some(first) = missing.iter().min() {
            let count = missing.len();
            mismatches.push(format!("it is missing {count} needles, the first at volume offset {first}"));
        }
        if let Some(offset) = phantom {
            mismatches.push(format!("it lists a needle at volume offset {offset} that does not exist"));
        }
        if mismatches.is_empty() && !startup_index.has_length_bounds_covering(replayed) {
            mismatches.push("its length bounds are too small for some needles".to_owned());
        }
        let findings = mismatches.into_iter().map(|message| {
            Finding::error(
                &self.paths.checkpoint,
                format!("the checkpoint has valid checksums but does not match the data: {message}"),
            )
            .with_fix(Fix::Checkpoint)
        });
        report.findings.extend(findings);
        Ok(())
    }
}

fn has_record(data: &dyn DiskFile, seeds: Seeds, offset: u64) -> io::Result<bool> {
    let mut head = [0; HEADER_BYTES];
    match read_exact_at(data, &mut head, offset) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
        read => read?,
    }
    let len = data.len()?;
    Ok(Header::decode(&head, seeds, offset).is_ok_and(|(header, _)| offset + header.record_len() <= len))
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> Finding {
    let path = path.to_owned();
    move |error| Finding::error(&path, format!("cannot read the file: {error}"))
}
