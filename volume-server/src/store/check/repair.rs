//! Offline repair: removes or recreates bad auxiliary files, then runs the server's normal startup recovery.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::ids::{Incarnation, VolumeId};

use super::files;
use super::report::{Finding, Fix, Report, VolumeReport};
use crate::store::config::StoreConfig;
use crate::store::error::{At, StoreError};
use crate::store::index_db::IndexDb;
use crate::store::layout::{self, VolumePaths};
use crate::store::recover::{self, Opened};
use crate::store::shared::Shared;
use crate::store::space::FreeSpace;
use crate::store::{housekeeping, rebuild};

pub(super) fn repair(
    disk: &SharedDisk,
    dir: &Path,
    report: &mut Report,
    recreate_inventory: bool,
    clock: &SharedClock,
) -> Result<(), StoreError> {
    // This comes first, as at startup, because it decides which files belong to each volume.
    let unresolved_rewrites = rebuild::resolve_rewrites(disk.as_ref(), dir)?;
    let recreate_inventory =
        recreate_inventory && report.findings.iter().any(|finding| finding.fix == Some(Fix::Inventory));
    if recreate_inventory {
        let mut created = files::volumes(disk.as_ref(), dir)?;
        for id in created.clone() {
            if !recover::is_created(disk.as_ref(), dir, id)? {
                created.remove(&id);
            }
        }
        layout::write_inventory(disk.as_ref(), dir, &created)?;
    }
    let is_unresolved = |file: &str| {
        unresolved_rewrites
            .keys()
            .any(|id| VolumePaths::rewrite(dir, *id).all().any(|path| path.ends_with(file)))
    };
    for finding in &mut report.findings {
        finding.fixed |= match finding.fix {
            Some(Fix::Rewrite) => !is_unresolved(&finding.file),
            Some(Fix::Inventory) => recreate_inventory,
            _ => false,
        };
        finding.is_error |= finding.fix == Some(Fix::Rewrite) && !finding.fixed;
    }
    // A state file made for a half-finished switch would make the rewrite's own state look foreign.
    for volume_report in report.volumes.iter_mut().filter(|volume_report| {
        !unresolved_rewrites.contains_key(&volume_report.id)
            && volume_report.findings.iter().any(|finding| finding.fix.is_some())
    }) {
        let Some(cluster) = volume_report.cluster else { continue };
        let config = StoreConfig::new(dir, cluster);
        let space = FreeSpace::new(disk.clone(), dir.to_owned(), config.reserve_bytes).at(dir)?;
        repair_volume(
            &Arc::new(Shared::new(config, disk.clone(), clock.clone(), space, None)),
            volume_report,
        );
    }
    Ok(())
}

fn repair_volume(shared: &Arc<Shared>, volume_report: &mut VolumeReport) {
    let paths = VolumePaths::new(&shared.config.dir, volume_report.id);
    let has_bad_checkpoint =
        volume_report.findings.iter().any(|finding| finding.fix == Some(Fix::Checkpoint) && finding.is_error);
    let has_torn_tail = volume_report.findings.iter().any(|finding| finding.fix == Some(Fix::Tail));
    let bad_checkpoint_incarnation = volume_report.incarnation.filter(|_| has_bad_checkpoint);
    // Without a usable state file the check stopped early, so no epoch was recorded.
    let has_lost_state_file = volume_report.epoch.is_none()
        && volume_report.findings.iter().any(|finding| finding.fix == Some(Fix::State));
    let created = if has_lost_state_file {
        recover::recreate_state(shared, volume_report.id).map_err(error_text)
    } else {
        Ok(())
    };
    match created.and_then(|()| {
        recover_volume(shared, volume_report.id, &paths, bad_checkpoint_incarnation, has_torn_tail)
    }) {
        Ok(()) => {
            volume_report.findings.iter_mut().for_each(|finding| finding.fixed |= finding.fix.is_some())
        }
        Err(reason) => {
            volume_report.findings.push(Finding::error(&paths.data, format!("repair failed: {reason}")))
        }
    }
}

fn error_text(error: StoreError) -> String {
    match error {
        StoreError::Io { path, source } => format!("{}: {source}", path.display()),
        other => other.to_string(),
    }
}

fn recover_volume(
    shared: &Arc<Shared>,
    id: VolumeId,
    paths: &VolumePaths,
    bad_checkpoint_incarnation: Option<Incarnation>,
    has_torn_tail: bool,
) -> Result<(), String> {
    if let Some(incarnation) = bad_checkpoint_incarnation {
        // Deleting the checkpoint loses nothing, because it is derived from the data.
        IndexDb::delete_offline(&shared.disk, &paths.dir, id, incarnation)
            .at(&paths.dir)
            .map_err(error_text)?;
        let removed = match shared.disk.file_len(&paths.checkpoint) {
            Ok(None) => Ok(()),
            _ => shared.disk.remove_file(&paths.checkpoint).and_then(|()| shared.disk.sync_dir(&paths.dir)),
        };
        removed.at(&paths.checkpoint).map_err(error_text)?;
    }
    let volume = match recover::open(shared, id).map_err(error_text)? {
        Opened::Volume(volume) => volume,
        Opened::Broken(broken) => return Err(broken.reason),
    };
    if let Some(reason) = &volume.state.load().read_only {
        // A volume that was already read-only or corrupt gets no checkpoint, which is not a failure. A volume
        // with a truncatable torn tail was neither, so if it is read-only now, the repair has failed.
        return if has_torn_tail { Err(reason.clone()) } else { Ok(()) };
    }
    housekeeping::checkpoint_now(&volume);
    match volume.checkpoint_at.load(Ordering::Relaxed) == volume.content.read().end {
        true => Ok(()),
        false => Err("cannot write the checkpoint".to_owned()),
    }
}
