//! Keeps the bytes that recovery cuts from the end of the log.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, publish_with, read_exact_at};
use hay_common::limits::MIB;

use super::assess::{Tail, Verdict};
use super::segment::{Segment, is_device_error};
use crate::limits::LOG_CUT_FILES_MAX;

/// Holds the latest partly written record.
pub(super) const TORN_FILE: &str = "torn-tail";

/// Ends the name of a cut file that an ordinary crash can explain.
const UNCERTAIN_SUFFIX: &str = ".uncertain";

/// A file `cut-NUMBER-entry-INDEX`, with bytes that may have held acknowledged entries from `INDEX` on.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CutFile {
    number: u64,
    index: u64,
    pub(super) path: PathBuf,
    /// Such a cut is reported like a repair, so its warning expires.
    is_uncertain: bool,
}

impl CutFile {
    pub(super) fn parse(dir: &Path, name: &Path) -> Option<Self> {
        let (number, index) = name.to_str()?.strip_prefix("cut-")?.split_once("-entry-")?;
        let (index, is_uncertain) =
            (index.trim_end_matches(UNCERTAIN_SUFFIX), index.ends_with(UNCERTAIN_SUFFIX));
        Some(Self {
            number: number.parse().ok()?,
            index: index.parse().ok()?,
            path: dir.join(name),
            is_uncertain,
        })
    }

    /// Lists the files in `dir`, oldest first.
    pub(super) fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<Self>> {
        let mut files: Vec<Self> =
            disk.read_dir(dir)?.iter().filter_map(|name| Self::parse(dir, name)).collect();
        files.sort();
        Ok(files)
    }

    /// Lists the files whose warning lasts until they are deleted.
    pub(super) fn list_losses(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<Self>> {
        Ok(Self::list(disk, dir)?.into_iter().filter(|file| !file.is_uncertain).collect())
    }

    pub(super) fn warning(&self) -> String {
        format!(
            "the Raft log was cut at the unreadable entry {}, so writes from that entry on may have been lost \
             here. The bytes are kept in {}; delete that file to clear this warning",
            self.index,
            self.path.display()
        )
    }
}

/// Durably copies the bytes of `tail` to a file in `dir`, and returns its path.
pub(super) fn keep(
    disk: &dyn Disk,
    dir: &Path,
    tail: &Tail,
    segments: &[impl AsRef<Segment>],
) -> io::Result<PathBuf> {
    let earlier = CutFile::list(disk, dir)?;
    // A repeated repair has nothing left to cut, and must not push out the file of the first attempt.
    if let Some(file) =
        earlier.last().filter(|file| tail.ranges.is_empty() && file.index == tail.gap.indexes.start)
    {
        return Ok(file.path.clone());
    }
    let number = earlier.last().map_or(0, |file| file.number).saturating_add(1);
    let path = match tail.verdict {
        Verdict::Torn => dir.join(TORN_FILE),
        Verdict::Uncertain => {
            dir.join(format!("cut-{number}-entry-{}{UNCERTAIN_SUFFIX}", tail.gap.indexes.start))
        }
        Verdict::Lost | Verdict::Unbounded => {
            dir.join(format!("cut-{number}-entry-{}", tail.gap.indexes.start))
        }
    };
    publish_with(disk, &path, |target| {
        let mut written = 0;
        for (segment, range) in &tail.ranges {
            let Some(segment) = segments.get(*segment).map(AsRef::as_ref) else { continue };
            let end = range.end.min(segment.capacity);
            for at in (range.start..end).step_by(MIB) {
                let mut part = vec![0; usize::try_from(end - at).unwrap_or(MIB).min(MIB)];
                // Zeros stand for the bytes that the disk cannot read.
                read_exact_at(segment.file.as_ref(), &mut part, at)
                    .or_else(|error| if is_device_error(&error) { Ok(()) } else { Err(error) })?;
                target.write_all_at(&[IoSlice::new(&part)], written)?;
                written += part.len() as u64;
            }
        }
        Ok(())
    })?;
    let files = CutFile::list(disk, dir)?;
    files.iter().rev().skip(LOG_CUT_FILES_MAX).try_for_each(|file| disk.remove_file(&file.path))?;
    Ok(path)
}
