//! Directory-level checks: the server's identity, the inventory, and files left by interrupted work.

use std::collections::BTreeSet;
use std::path::Path;

use hay_common::disk::Disk;
use hay_common::ids::VolumeId;

use super::report::{Finding, Fix, Report};
use crate::store::error::{At, StoreError};
use crate::store::layout::{self, VolumePaths};
use crate::store::{index_db, rebuild, recover};

/// The volumes that the next startup will find.
pub(super) fn volumes(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<VolumeId>, StoreError> {
    let mut present: BTreeSet<_> = layout::data_files(disk, dir)?.collect();
    for id in layout::rewrites(disk, dir)? {
        if has_finished_rewrite(disk, dir, id) {
            present.insert(id);
        }
    }
    Ok(present)
}

/// Whether a rewritten copy will replace the old file at the next startup. False if that cannot be
/// determined.
fn has_finished_rewrite(disk: &dyn Disk, dir: &Path, id: VolumeId) -> bool {
    matches!(rebuild::finished_rewrite_state(disk, dir, id), Ok(Some(_)))
}

/// The files that the next startup will use for a volume, including those of a finished rewrite that are not
/// yet renamed into place.
pub(super) fn startup_paths(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<VolumePaths, StoreError> {
    let mut paths = VolumePaths::new(dir, id);
    if has_finished_rewrite(disk, dir, id) {
        let new = VolumePaths::rewrite(dir, id);
        for (current, new) in [(&mut paths.data, new.data), (&mut paths.checkpoint, new.checkpoint)] {
            if disk.file_len(&new).at(&new)?.is_some() {
                *current = new;
            }
        }
        paths.state = new.state;
        // The old journal refers to offsets in the old file, and is deleted with it.
        paths.tombstones = new.tombstones;
    }
    Ok(paths)
}

/// Checks everything except the volumes themselves.
pub(super) fn check(disk: &dyn Disk, dir: &Path) -> Result<Report, StoreError> {
    let mut findings = Vec::new();
    let node = dir.join("node");
    let identity = match layout::identity(disk, dir) {
        Ok(Some(identity)) => Some(identity),
        Ok(None) => {
            findings.push(Finding::error(
                &node,
                "the file is missing, and the server cannot start without its id; restore the file",
            ));
            None
        }
        Err(error) => {
            findings.push(Finding::error(&node, format!("{}; restore the file", without_path(&error))));
            None
        }
    };
    let present = volumes(disk, dir)?;
    check_inventory(disk, dir, &present, &mut findings)?;
    for name in disk.read_dir(dir).at(dir)? {
        findings.extend(leftover(disk, dir, &name, &present)?);
    }
    let (node, cluster) = identity.unzip();
    Ok(Report { dir: dir.to_owned(), node, cluster, findings, volumes: Vec::new() })
}

/// Formats an error without its path, which the finding already has.
fn without_path(error: &StoreError) -> String {
    match error {
        StoreError::Unusable { reason, .. } => reason.clone(),
        StoreError::Missing { .. } => "the file is missing".to_owned(),
        StoreError::Io { source, .. } => format!("cannot read the file: {source}"),
        other => other.to_string(),
    }
}

fn check_inventory(
    disk: &dyn Disk,
    dir: &Path,
    present: &BTreeSet<VolumeId>,
    findings: &mut Vec<Finding>,
) -> Result<(), StoreError> {
    let path = dir.join("inventory");
    let inventoried = match layout::inventory(disk, dir) {
        Ok(inventoried) => inventoried,
        Err(error) => {
            let message =
                format!("{}; the server cannot start without its inventory of volumes", without_path(&error));
            findings.push(Finding::error(&path, message).with_fix(Fix::Inventory));
            return Ok(());
        }
    };
    for id in inventoried.difference(present) {
        let data = VolumePaths::new(dir, *id).data;
        let message = "the file is listed in the inventory but missing; restore it. If it is permanently lost, remove the inventory and recreate it with `hay fsck --repair`";
        findings.push(Finding::error(&data, message));
    }
    for id in present.difference(&inventoried) {
        let data = VolumePaths::new(dir, *id).data;
        let message = match recover::is_created(disk, dir, *id)? {
            true => "the volume was created just before a crash; the next start adds it to the inventory",
            false => "the creation of the volume was interrupted; a master will repeat it",
        };
        findings.push(Finding::note(&data, message));
    }
    Ok(())
}

/// Returns a finding for a file that is not in normal use.
fn leftover(
    disk: &dyn Disk,
    dir: &Path,
    name: &Path,
    present: &BTreeSet<VolumeId>,
) -> Result<Option<Finding>, StoreError> {
    let text = name.to_string_lossy();
    let (stem, extension) = text.split_once('.').unwrap_or((&text, ""));
    let volume = stem.parse().ok().map(VolumeId).filter(|_| stem.len() >= 8);
    let note = |message: &str| Ok(Some(Finding::note(name, message)));
    match (volume, extension) {
        (None, "")
            if ["lock", "node", "inventory", "reserve", "heat", "findings", "lost+found"].contains(&stem) =>
        {
            Ok(None)
        }
        (None, _) if index_db::is_index(&text) || text == "shard-scrubs" => Ok(None),
        // `check_shards` reads these.
        (None, "shard") => Ok(None),
        (None, "shard.new") => note("an unfinished shard; the next start removes it"),
        (_, extension) if extension == "new" || extension.ends_with(".new") => note(
            "temporary file of an interrupted update; the original is intact, and the next update replaces this file",
        ),
        (Some(id), extension) if extension.starts_with("anew.") => {
            Ok(match (extension, rebuild::finished_rewrite_state(disk, dir, id)) {
                ("anew.state", Err(error)) => {
                    let message = format!(
                        "{}; the files of the rewritten volume are kept but not used",
                        without_path(&error)
                    );
                    Some(Finding::error(name, message))
                }
                ("anew.state", Ok(Some(_))) => {
                    let message =
                        "a rewrite of the volume is complete; the next start replaces the old file with it";
                    Some(Finding::note(name, message).with_fix(Fix::Rewrite))
                }
                (_, Ok(Some(_)) | Err(_)) => None,
                (_, Ok(None)) if rebuild::is_only_remaining_copy(disk, dir, id)? => {
                    let message = "the file that this rewrite should replace is missing, so this may be the only remaining data of the volume; restore the original, or move this file elsewhere";
                    Some(Finding::error(name, message))
                }
                (_, Ok(None)) => {
                    let message = "a rewrite of the volume was interrupted; the old file is intact, and the next start removes this one";
                    Some(Finding::note(name, message).with_fix(Fix::Rewrite))
                }
            })
        }
        (Some(_), "vol") => Ok(None),
        (Some(id), "state" | "checkpoint" | "tombstones" | "scrub") if present.contains(&id) => Ok(None),
        (Some(_), "state" | "checkpoint" | "tombstones" | "scrub") => {
            note("the volume's data file is missing: it was lost, or its creation was interrupted")
        }
        (Some(_), extension) if extension.starts_with("torn-") => {
            note("torn tail that recovery quarantined; kept only for inspection")
        }
        (Some(_), extension) if extension.starts_with("replaced-") => note(
            "data file from before a rewrite; kept because the new file may be missing some of its needles",
        ),
        _ => note("not a Haystore file"),
    }
}
