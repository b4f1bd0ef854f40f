//! The defaults with which a single server survives the loss of one of its disks (docs/operations/disks.md).

use std::path::Path;

use hay_common::disk::Disk;
use hay_common::random::Random;
use hay_common::tiers::Tier;
use hay_gateway::BackupSchedule;
use hay_master::MasterCore;
use hay_rpc::credential::ClusterKey;

use super::args::Args;
use crate::directory::DataDirectory;
use crate::limits::{MULTI_DISK_BACKUP_EVERY, MULTI_DISK_BACKUP_KEEP, MULTI_DISK_REPLICAS};
use crate::tiers::Tiers;

/// The replica count of a new store without `--replicas`, if it is not 1.
pub(super) fn initial_replicas(tiers: &Tiers) -> Option<u8> {
    tiers.check_fit(MULTI_DISK_REPLICAS.into()).is_ok().then_some(MULTI_DISK_REPLICAS)
}

/// Lets writes continue on the last disk, unless `--replicas` demands a count.
pub(super) fn replicas_min(args: &Args, directory: &DataDirectory) -> Option<u8> {
    (args.master.replicas.is_none() && directory.is_multi_disk()).then_some(1)
}

/// Reports tiers that have fewer disks than the stored replica count. The store works, so the start continues.
pub(super) fn warn_if_unfit(tiers: &Tiers, master: &MasterCore) {
    let replicas = master.state().read().configuration.replicas;
    for tier in [Tier::Hot, Tier::Warm] {
        if (1..usize::from(replicas)).contains(&tiers.count(tier)) {
            tracing::warn!(%tier, replicas, "tier has fewer directories than the store has replicas; add a disk");
        }
    }
}

/// The schedule of metadata backups. They go into the volumes, where they are replicated and encrypted like files.
pub(super) fn backup_schedule(
    args: &Args,
    tiers: &Tiers,
    master: &MasterCore,
) -> anyhow::Result<Option<BackupSchedule>> {
    // The backup of an empty store would be the newest, and hide the one that a recovery is about to fetch.
    if args.gateway.backups.backup_every.is_some() {
        let given = args.gateway.backups.schedule()?;
        return Ok(if args.filer.begin_empty { given.map(BackupSchedule::once_used) } else { given });
    }
    // A replicated store keeps its backups after a failed disk has been taken off the list.
    let has_other_disks =
        initial_replicas(tiers).is_some() || master.state().read().configuration.replicas > 1;
    if !has_other_disks || args.filer.path_index_mode.embedded().is_none() {
        return Ok(None);
    }
    Ok(Some(BackupSchedule::new(MULTI_DISK_BACKUP_EVERY, Some(MULTI_DISK_BACKUP_KEEP))?.once_used()))
}

/// Creates the key of a new data directory at `path`.
///
/// With `--begin-empty`, the key gets the cluster id of the tier directories that have outlived the old one, which is
/// all that reading their files requires. A copy of the old key on each disk would instead give the finder of a
/// discarded disk full access to the running store.
pub(super) fn create_key(
    args: &Args,
    disk: &dyn Disk,
    path: &Path,
    random: &dyn Random,
) -> anyhow::Result<ClusterKey> {
    let Some(cluster) = args.resolved_tiers(&args.data.dir)?.used_cluster(disk)? else {
        return Ok(ClusterKey::load_or_create(disk, path, random)?);
    };
    anyhow::ensure!(
        args.filer.begin_empty,
        "{} is missing, but the tier directories belong to an existing store; put its key there, or recover without \
         it as docs/operations/disks.md describes",
        path.display()
    );
    let mut seed = [0; 32];
    random.fill(&mut seed);
    let key = ClusterKey::from_seed(cluster, &seed)?;
    key.store(disk, path)?;
    tracing::warn!(%cluster, "lost cluster key replaced; replace S3 keys and webhook secrets after the restore");
    Ok(key)
}
