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
    HEADER_BYTES, Header, Index, Outcome, SUPERBLOCK_BYTES, Seeds, Seen, State, StateError, Superblock,
};

use super::pass::Records;
use super::report::{Cure, Finding, VolumeReport};
use crate::store::index::NeedleIndex;
use crate::store::layout::{VolumePaths, read_file};
use crate::store::recover::{self, STATE_BYTES_MAX, Useless};
use crate::store::rows::Rows;
use crate::store::tombstones;

/// Maximum number of corrupt needles that are reported by name.
const NAMED_MAX: usize = 16;

/// Checks a volume. An error that ends the check early becomes its last finding.
pub(super) fn check(
    disk: &dyn Disk,
    paths: &VolumePaths,
    rows: Option<&Rows>,
    id: VolumeId,
    cluster: Option<ClusterId>,
    progress: &dyn Fn(u64),
) -> VolumeReport {
    let mut report = VolumeReport::new(id);
    if let Err(last) = (Check { disk, paths, rows, progress }).run(id, cluster, &mut report) {
        report.findings.push(last);
    }
    report
}

struct Check<'a> {
    disk: &'a dyn Disk,
    paths: &'a VolumePaths,
    /// The on-disk index, if the directory has one.
    rows: Option<&'a Rows>,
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
        let block = self.superblock(data.as_ref(), id, cluster)?;
        report.cluster = Some(block.cluster);
        report.incarnation = Some(block.incarnation);
        let state = self.state(data.as_ref(), &block, report)?;
        report.epoch = Some(state.epoch);
        report.sealed = state.sealed.is_some();
        report.findings.extend(self.standing(&state));

        let checkpoint = match self.rows.map(|rows| rows.load(block.volume, block.incarnation)) {
            None | Some(Ok(None)) => recover::read_checkpoint(self.disk, &self.paths.checkpoint, &block),
            Some(found) => found.map_err(Useless::from),
        };
        let first = SUPERBLOCK_BYTES as u64;
        let covered =
            checkpoint.as_ref().ok().and_then(Option::as_ref).map_or(first, |(head, _)| head.covered);
        let records = Records {
            file: data.as_ref(),
            seeds: block.seeds(),
            base: 0,
            synced: covered.max(state.sealed.unwrap_or(0)),
        };
        let mut index = Index::new();
        let mut damaged = HashMap::new();
        let mut seen = |record: Seen| {
            if !record.intact && damaged.len() < NAMED_MAX {
                damaged.insert(record.offset, record.header);
            }
            ControlFlow::Continue(())
        };
        let outcome = records.pass(first, &mut index, &mut seen, self.progress).map_err(unreadable(path))?;
        self.data(&outcome, &damaged, &state, report);

        let is_untouched = state.read_only.is_some() || outcome.corrupt_count > 0;
        // The index that a startup would build.
        let mut known = match checkpoint {
            Ok(Some((head, index))) => {
                let index = NeedleIndex::Memory(index);
                let found = recover::replay_behind(&head, index, block.seeds(), state.sealed, data.as_ref());
                found.map_err(unreadable(path))?.content.index.into_memory()
            }
            Ok(None) if outcome.records > 0 && !is_untouched => {
                let what = "there is none: the next start reads all of the volume";
                report.findings.push(Finding::note(&self.paths.checkpoint, what).cured_by(Cure::Checkpoint));
                None
            }
            Ok(None) => None,
            Err(error) => {
                let then = match self.rows {
                    Some(_) => "a start may miss needles by it",
                    None => "the next start does without it, and reads all of the volume",
                };
                let what = format!("{error}: {then}");
                report.findings.push(Finding::wrong(&self.paths.checkpoint, what).cured_by(Cure::Checkpoint));
                None
            }
        };
        report.garbage_bytes =
            outcome.garbage + self.journal(block.seeds(), &mut index, known.as_mut(), report)?;
        report.needles = index.len() as u64;
        report.bytes = outcome.end;
        // Unreadable records may include a tombstone that the checkpoint has applied, so the indexes may
        // rightly differ.
        if let Some(known) = known.filter(|_| !outcome.lost) {
            self.compare(&known, &index, block.seeds(), data.as_ref(), report)?;
        }
        Ok(())
    }

    fn superblock(
        &self,
        data: &dyn DiskFile,
        id: VolumeId,
        cluster: Option<ClusterId>,
    ) -> Result<Superblock, Finding> {
        let path = &self.paths.data;
        let mut bytes = vec![0; SUPERBLOCK_BYTES];
        match read_exact_at(data, &mut bytes, 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(Finding::wrong(path, "it is shorter than a superblock"));
            }
            read => read.map_err(unreadable(path))?,
        }
        let block = Superblock::decode(&bytes).map_err(|error| Finding::wrong(path, error))?;
        if let Some(own) = cluster.filter(|own| *own != block.cluster) {
            let what = format!("it belongs to cluster {}, and the directory to {own}", block.cluster);
            return Err(Finding::wrong(path, what));
        }
        if block.volume != id {
            return Err(Finding::wrong(
                path,
                format!("its superblock says that it is volume {}", block.volume),
            ));
        }
        Ok(block)
    }

    fn state(
        &self,
        data: &dyn DiskFile,
        block: &Superblock,
        report: &mut VolumeReport,
    ) -> Result<State, Finding> {
        let path = &self.paths.state;
        let lost = |what: &str| {
            let what = format!(
                "{what}, and the volume is not opened without it: it says which servers must have an append. Restore it, or have the \
                 volume copied here from another server. With one that a repair makes the volume can only be read"
            );
            Finding::wrong(path, what).cured_by(Cure::State)
        };
        let bytes = read_file(self.disk, path, STATE_BYTES_MAX).map_err(unreadable(path))?;
        let bytes = bytes.ok_or_else(|| lost("it is missing"))?;
        let state = match State::decode(&bytes) {
            Ok(state) => state,
            Err(error @ StateError::Version(_)) => return Err(Finding::wrong(path, error)),
            Err(error) => {
                let mended = State::mended(&bytes).filter(|state| recover::is_of(state, block));
                let state = mended.ok_or_else(|| lost(&error.to_string()))?;
                let what = "a bit of it is damaged; it can be told which, and the next start puts it right";
                report.findings.push(Finding::wrong(path, what).cured_by(Cure::State));
                state
            }
        };
        let is_empty = data.len().map_err(unreadable(&self.paths.data))? <= SUPERBLOCK_BYTES as u64;
        if state.volume != block.volume || state.incarnation != block.incarnation && !is_empty {
            return Err(Finding::wrong(path, "it belongs to another writing of the volume"));
        }
        Ok(state)
    }

    /// Returns findings for the status flags in the state file.
    fn standing(&self, state: &State) -> Vec<Finding> {
        let path = &self.paths.state;
        let mut findings = Vec::new();
        if let Some(reason) = &state.read_only {
            let what = format!("the volume takes no appends here until it is written anew: {reason}");
            findings.push(Finding::wrong(path, what));
        }
        if state.filling {
            findings.push(Finding::note(
                path,
                "the volume is being copied here, and may lack needles until that is done",
            ));
        }
        if state.incomplete {
            let what = "the volume may have lost needles whose names are not known; what it lacks it does not call absent";
            findings.push(Finding::note(path, what));
        }
        findings
    }

    fn data(
        &self,
        outcome: &Outcome,
        damaged: &HashMap<u64, Header>,
        state: &State,
        report: &mut VolumeReport,
    ) {
        let path = &self.paths.data;
        for damage in &outcome.corrupt {
            let bytes = damage.range.end - damage.range.start;
            let whose = match damaged.get(&damage.range.start) {
                Some(Header::Needle(needle)) => format!("needle {}/{:?}", needle.key, needle.cookie),
                _ => "whose records stood there can't be told".to_owned(),
            };
            let what = format!("{bytes} bytes are damaged: {}; {whose}", damage.reason);
            report.findings.push(Finding::wrong(path, what).at(damage.range.start));
        }
        let further = outcome.corrupt_count - outcome.corrupt.len() as u64;
        if further > 0 {
            report.findings.push(Finding::wrong(path, format!("{further} further places are damaged")));
        }
        if let Some(torn) = outcome.torn {
            let what = "the last write is torn: nobody was told that it had succeeded";
            let finding = Finding::wrong(path, what).at(torn);
            // As at startup, a volume that is read-only or corrupt is never truncated.
            let is_cut = state.read_only.is_none() && outcome.corrupt_count == 0;
            report.findings.push(if is_cut { finding.cured_by(Cure::Tail) } else { finding });
        }
    }

    /// Applies the deletion journal to the indexes, and returns the bytes that it deleted.
    fn journal(
        &self,
        seeds: Seeds,
        index: &mut Index,
        known: Option<&mut Index>,
        report: &mut VolumeReport,
    ) -> Result<u64, Finding> {
        let path = &self.paths.tombstones;
        let file = match self.disk.open(path, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            opened => opened.map_err(unreadable(path))?,
        };
        if let Some(known) = known {
            tombstones::replay(file.as_ref(), seeds, known).map_err(unreadable(path))?;
        }
        let outcome = tombstones::replay(file.as_ref(), seeds, index).map_err(unreadable(path))?;
        for damage in &outcome.corrupt {
            let what = "tombstones are damaged: their needles are there again. The volume takes no changes here until it is written anew";
            report.findings.push(Finding::wrong(path, what).at(damage.range.start));
        }
        if let Some(torn) = outcome.torn {
            let what = "the last write is torn: nobody was told that it had succeeded";
            report.findings.push(Finding::wrong(path, what).at(torn).cured_by(Cure::Journal));
        }
        Ok(outcome.garbage)
    }

    /// Compares `known`, the index that a startup would build, with `real`, the index from a full replay.
    fn compare(
        &self,
        known: &Index,
        real: &Index,
        seeds: Seeds,
        data: &dyn DiskFile,
        report: &mut VolumeReport,
    ) -> Result<(), Finding> {
        let (mut lacking, mut invented) = (Vec::new(), None);
        for shard in 0..Index::SHARDS {
            let differences = known.differences(real, shard);
            lacking.extend(differences.only_there);
            for place in differences.only_here {
                // If there is no valid record here, the data is corrupt and the checkpoint's entry is
                // correct.
                if invented.is_none()
                    && has_record(data, seeds, place).map_err(unreadable(&self.paths.data))?
                {
                    invented = Some(place);
                }
            }
        }
        let mut wrong = Vec::new();
        if let Some(first) = lacking.iter().min() {
            let count = lacking.len();
            wrong.push(format!(
                "{count} of the volume's needles are not in it, the first at offset {first} there"
            ));
        }
        if let Some(place) = invented {
            wrong.push(format!("at offset {place} of the volume there is no such needle as it says"));
        }
        if wrong.is_empty() && !known.bounds_lengths_of(real) {
            wrong.push("by it too little would be read of some needles".to_owned());
        }
        let findings = wrong.into_iter().map(|what| {
            Finding::wrong(&self.paths.checkpoint, format!("its sums are right and it is wrong: {what}"))
                .cured_by(Cure::Checkpoint)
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
    move |error| Finding::wrong(&path, format!("it can't be read: {error}"))
}
