//! The files of a rejoin, in the directory of a master or filer.
//!
//! ```text
//! rejoining                 the marker; exists until the member has replaced its former id
//! before-rejoin-TIME.new/   the files are being moved here; nothing may be opened
//! before-rejoin-TIME/       the quarantined files; never read. TIME is in Unix milliseconds
//! superseded-TIME[.new]/    the same for the history that a forced recovery has superseded; never removed
//! ```
//! The marker is durable before the first file moves, so an emptied directory never looks wiped.

use std::io;
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, SharedDisk};
use serde::{Deserialize, Serialize};

use super::checked_file::FileFormat;
use super::group_id::{GroupId, read_record};
use crate::config::GroupConfig;
use crate::error::{StartError, io_failed};
use crate::limits::{REJOIN_QUARANTINES_MAX, REJOIN_WINDOW_MS};

const MARKER_FILE: &str = "rejoining";
const QUARANTINE_PREFIX: &str = "before-rejoin-";
const SUPERSEDED_PREFIX: &str = "superseded-";
const UNFINISHED_SUFFIX: &str = ".new";
const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayRejoi", version: 1 };

/// Records that the member has given up its files and must return to its group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) group_id: GroupId,
    /// What was corrupt, or else why the member gave up its files.
    pub(crate) damage: String,
}

impl Marker {
    /// Explains why the member is not ready. `step` says what it is waiting for.
    pub(crate) fn wait_reason(&self, step: &str) -> String {
        format!("rejoining, because {}; {step}", self.damage)
    }
}

/// Whether `name` is one of this module's files, which a new member's directory may contain.
pub(crate) fn is_own_file(name: &Path) -> bool {
    let prefixes = [MARKER_FILE, QUARANTINE_PREFIX, SUPERSEDED_PREFIX];
    name.to_str().is_some_and(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
}

pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Marker>, StartError> {
    FILE_FORMAT.read(disk, &dir.join(MARKER_FILE))
}

/// Returns the marker of a member that is about to open. Blocks.
///
/// # Errors
/// Fails if the member is rejoining but has no peers, because it would bootstrap an empty group.
pub(crate) fn read_marker(disk: &dyn Disk, config: &GroupConfig) -> Result<Option<Marker>, StartError> {
    let dir = config.role_dir();
    let Some(marker) = read(disk, dir)? else { return Ok(None) };
    if read_record(disk, &config.dir)?.is_some_and(|record| record.id != marker.group_id) {
        // A forced recovery has made this member the survivor of a new group.
        remove_marker(disk, dir)?;
        return Ok(None);
    }
    if config.peers.iter().all(|peer| *peer == config.address) {
        return Err(StartError::Config(format!(
            "{} belongs to a member that is fetching its metadata from its group; start it with the other \
             members in --peers",
            dir.display()
        )));
    }
    Ok(Some(marker))
}

pub(crate) fn remove_marker(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    let path = dir.join(MARKER_FILE);
    let removed = match disk.remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => disk.sync_dir(dir),
    };
    removed.map_err(io_failed("cannot remove", &path))
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, StartError> {
    disk.read_dir(dir).map_err(io_failed("cannot list", dir))
}

/// The times of the quarantine directories with this prefix and suffix, oldest first.
fn times(names: &[PathBuf], prefix: &str, suffix: &str) -> Vec<u64> {
    let time = |name: &PathBuf| name.to_str()?.strip_prefix(prefix)?.strip_suffix(suffix)?.parse().ok();
    let mut times: Vec<u64> = names.iter().filter_map(time).collect();
    times.sort_unstable();
    times
}

fn quarantine_dir(dir: &Path, prefix: &str, time_ms: u64, suffix: &str) -> PathBuf {
    dir.join(format!("{prefix}{time_ms}{suffix}"))
}

/// Names the quarantine directories in `dir`. Blocks.
pub(crate) fn quarantine_warnings(disk: &dyn Disk, dir: &Path) -> Vec<String> {
    let names = list(disk, dir).unwrap_or_default();
    let kinds = [
        (QUARANTINE_PREFIX, "the corrupt files of a former member; delete it when convenient"),
        (
            SUPERSEDED_PREFIX,
            "the history from before a forced recovery; delete it when you need none of its files",
        ),
    ];
    let mut warnings = Vec::new();
    for (prefix, contents) in kinds {
        let paths =
            times(&names, prefix, "").into_iter().map(|time_ms| quarantine_dir(dir, prefix, time_ms, ""));
        warnings.extend(paths.map(|path| format!("{} holds {contents}", path.display())));
    }
    warnings
}

/// Whether the member has rejoined so often that its hardware must be at fault.
pub(crate) fn is_too_soon(disk: &SharedDisk, dir: &Path, now_ms: u64) -> Result<bool, StartError> {
    let times = times(&list(disk.as_ref(), dir)?, QUARANTINE_PREFIX, "");
    let recent = times.iter().filter(|time_ms| now_ms.abs_diff(**time_ms) < REJOIN_WINDOW_MS);
    Ok(recent.count() >= REJOIN_QUARANTINES_MAX)
}

/// Writes the marker and moves all other files in `dir` into a new quarantine directory.
pub(crate) fn quarantine(
    disk: &SharedDisk,
    dir: &Path,
    marker: &Marker,
    now_ms: u64,
) -> Result<(), StartError> {
    let disk = disk.as_ref();
    let earlier = times(&list(disk, dir)?, QUARANTINE_PREFIX, "");
    // Remove the oldest first, because the new state needs the space.
    for time_ms in earlier.iter().rev().skip(REJOIN_QUARANTINES_MAX - 1) {
        let path = quarantine_dir(dir, QUARANTINE_PREFIX, *time_ms, "");
        std::fs::remove_dir_all(&path).map_err(io_failed("cannot remove", &path))?;
    }
    move_files(disk, dir, QUARANTINE_PREFIX, marker, now_ms).map(drop)
}

/// Like [`quarantine`], for intact files that may hold the only record of some writes. Returns their directory.
pub(crate) fn quarantine_superseded(
    disk: &dyn Disk,
    dir: &Path,
    marker: &Marker,
    now_ms: u64,
) -> Result<PathBuf, StartError> {
    move_files(disk, dir, SUPERSEDED_PREFIX, marker, now_ms)
}

fn move_files(
    disk: &dyn Disk,
    dir: &Path,
    prefix: &str,
    marker: &Marker,
    now_ms: u64,
) -> Result<PathBuf, StartError> {
    let earlier = times(&list(disk, dir)?, prefix, "");
    let path = dir.join(MARKER_FILE);
    FILE_FORMAT.publish(disk, &path, marker).map_err(io_failed("cannot write", &path))?;
    let time_ms = earlier.last().map_or(now_ms, |last| now_ms.max(last.saturating_add(1)));
    let target = quarantine_dir(dir, prefix, time_ms, UNFINISHED_SUFFIX);
    disk.create_dir_all(&target)
        .and_then(|()| disk.sync_dir(dir))
        .map_err(io_failed("cannot create", &target))?;
    finish(disk, dir, prefix)?;
    Ok(quarantine_dir(dir, prefix, time_ms, ""))
}

/// Completes an interrupted quarantine in the directory of a master or filer. Call it before anything there
/// is opened. Blocks.
///
/// # Errors
/// Fails if the disk fails. The call can be repeated.
pub fn finish_quarantine(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    finish(disk, dir, QUARANTINE_PREFIX)?;
    finish(disk, dir, SUPERSEDED_PREFIX)
}

fn finish(disk: &dyn Disk, dir: &Path, prefix: &str) -> Result<(), StartError> {
    let mut names = list(disk, dir)?;
    let Some(&time_ms) = times(&names, prefix, UNFINISHED_SUFFIX).last() else { return Ok(()) };
    let target = quarantine_dir(dir, prefix, time_ms, UNFINISHED_SUFFIX);
    names.retain(|name| !is_own_file(name) && name != Path::new("lock") && name != Path::new("lost+found"));
    // Without its identity, no program mistakes the rest for a complete member.
    names.sort_by_key(|name| name != Path::new("identity"));
    for name in names {
        let path = dir.join(&name);
        disk.rename(&path, &target.join(&name)).map_err(io_failed("cannot quarantine", &path))?;
    }
    let finished = quarantine_dir(dir, prefix, time_ms, "");
    let renamed = disk.sync_dir(&target).and_then(|()| disk.sync_dir(dir));
    let renamed = renamed.and_then(|()| disk.rename(&target, &finished)).and_then(|()| disk.sync_dir(dir));
    renamed.map_err(io_failed("cannot rename", &target))?;
    tracing::warn!(path = %finished.display(), "metadata quarantined; rejoining as a new member");
    Ok(())
}
