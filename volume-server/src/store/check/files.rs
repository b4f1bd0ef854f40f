//! Directory-level checks: the server's identity, the inventory, and files left by interrupted work.

use std::collections::BTreeSet;
use std::path::Path;

use hay_common::disk::Disk;
use hay_common::ids::VolumeId;

use super::report::{Cure, Finding, Report};
use crate::store::error::{At, StoreError};
use crate::store::layout::{self, VolumePaths};
use crate::store::{rebuild, recover, rows};

/// The volumes that the next startup will find.
pub(super) fn volumes(disk: &dyn Disk, dir: &Path) -> Result<BTreeSet<VolumeId>, StoreError> {
    let mut there: BTreeSet<_> = layout::data_files(disk, dir)?.collect();
    for id in layout::anew(disk, dir)? {
        if is_ready(disk, dir, id) {
            there.insert(id);
        }
    }
    Ok(there)
}

/// Whether a rewritten copy will replace the old file at the next startup. False if that cannot be
/// determined.
fn is_ready(disk: &dyn Disk, dir: &Path, id: VolumeId) -> bool {
    matches!(rebuild::ready(disk, dir, id), Ok(Some(_)))
}

/// The files that the next startup will use for a volume, including those of a finished rewrite that are not
/// yet renamed into place.
pub(super) fn next_paths(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<VolumePaths, StoreError> {
    let mut paths = VolumePaths::new(dir, id);
    if is_ready(disk, dir, id) {
        let new = VolumePaths::anew(dir, id);
        for (own, new) in [(&mut paths.data, new.data), (&mut paths.checkpoint, new.checkpoint)] {
            if disk.file_len(&new).at(&new)?.is_some() {
                *own = new;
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
            findings.push(Finding::wrong(
                &node,
                "it is missing, and no server starts without its id: restore the file",
            ));
            None
        }
        Err(error) => {
            findings.push(Finding::wrong(&node, format!("{}: restore the file", said(&error))));
            None
        }
    };
    let there = volumes(disk, dir)?;
    inventory(disk, dir, &there, &mut findings)?;
    for name in disk.read_dir(dir).at(dir)? {
        findings.extend(leftover(disk, dir, &name, &there)?);
    }
    let (node, cluster) = identity.unzip();
    Ok(Report { dir: dir.to_owned(), node, cluster, findings, volumes: Vec::new() })
}

/// Formats an error without its path, which the finding already has.
fn said(error: &StoreError) -> String {
    match error {
        StoreError::Unusable { reason, .. } => reason.clone(),
        StoreError::Missing { .. } => "it is missing".to_owned(),
        StoreError::Io { source, .. } => format!("it can't be read: {source}"),
        other => other.to_string(),
    }
}

fn inventory(
    disk: &dyn Disk,
    dir: &Path,
    there: &BTreeSet<VolumeId>,
    findings: &mut Vec<Finding>,
) -> Result<(), StoreError> {
    let path = dir.join("inventory");
    let wanted = match layout::inventory(disk, dir) {
        Ok(wanted) => wanted,
        Err(error) => {
            let what =
                format!("{}: no server starts without the list of volumes that must be there", said(&error));
            findings.push(Finding::wrong(&path, what).cured_by(Cure::Inventory));
            return Ok(());
        }
    };
    for id in wanted.difference(there) {
        let data = VolumePaths::new(dir, *id).data;
        let what = "it is missing, and the inventory names it: restore the file. If it is lost for good, remove the inventory \
                    and have one made of what is there";
        findings.push(Finding::wrong(&data, what));
    }
    for id in there.difference(&wanted) {
        let data = VolumePaths::new(dir, *id).data;
        let what = match recover::is_made(disk, dir, *id)? {
            true => {
                "the inventory does not name it: it was made just before its server died, and the next start enters it"
            }
            false => "the making of the volume was cut short; it is made when a master says so again",
        };
        findings.push(Finding::note(&data, what));
    }
    Ok(())
}

/// Returns a finding for a file that is not in normal use.
fn leftover(
    disk: &dyn Disk,
    dir: &Path,
    name: &Path,
    there: &BTreeSet<VolumeId>,
) -> Result<Option<Finding>, StoreError> {
    let text = name.to_string_lossy();
    let (stem, ending) = text.split_once('.').unwrap_or((&text, ""));
    let volume = stem.parse().ok().map(VolumeId).filter(|_| stem.len() >= 8);
    let note = |what: &str| Ok(Some(Finding::note(name, what)));
    match (volume, ending) {
        (None, "") if ["lock", "node", "inventory", "heat", "lost+found"].contains(&stem) => Ok(None),
        (None, _) if rows::is_index(&text) => Ok(None),
        (_, ending) if ending == "new" || ending.ends_with(".new") => note(
            "the writing of a file was cut short; the old one stands, and the next writing replaces this",
        ),
        (Some(id), ending) if ending.starts_with("anew.") => {
            Ok(match (ending, rebuild::ready(disk, dir, id)) {
                ("anew.state", Err(error)) => {
                    let what = format!(
                        "{}: what was written anew of the volume stays as it is, unused",
                        said(&error)
                    );
                    Some(Finding::wrong(name, what))
                }
                ("anew.state", Ok(Some(_))) => {
                    let what = "a copy of the volume was written anew and is whole; the next start puts it in the old one's place";
                    Some(Finding::note(name, what).cured_by(Cure::Settle))
                }
                (_, Ok(Some(_)) | Err(_)) => None,
                (_, Ok(None)) if rebuild::is_orphan(disk, dir, id)? => {
                    let what = "the file that this was to replace is gone, and this may be all that is left of the volume: restore that \
                                file, or move this one away";
                    Some(Finding::wrong(name, what))
                }
                (_, Ok(None)) => {
                    let what = "the writing of a new copy of the volume was cut short; the old one stands, and the next start \
                            removes this";
                    Some(Finding::note(name, what).cured_by(Cure::Settle))
                }
            })
        }
        (Some(_), "vol") => Ok(None),
        (Some(id), "state" | "checkpoint" | "tombstones" | "scrub") if there.contains(&id) => Ok(None),
        (Some(_), "state" | "checkpoint" | "tombstones" | "scrub") => {
            note("the volume's data are not there: they are lost, or their making was cut short")
        }
        (Some(_), ending) if ending.starts_with("torn-") => note(
            "what recovery has cut off behind the last synced write; kept for people, and nobody else needs it",
        ),
        (Some(_), ending) if ending.starts_with("replaced-") => note(
            "the data before the volume was written anew; kept because the new copy may lack needles that are here",
        ),
        _ => note("it is none of Haystore's"),
    }
}
