//! Sizes the store of each directory, and the cache of promoted copies. All functions block.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use hay_common::disk::SharedDisk;
use hay_common::limits::FULL_SIZE_MEMORY_BYTES;
use hay_volume_server::Promoted;
use hay_volume_server::store::{StoreConfig, recorded_reserve};

use super::SharedConfig;
use super::config::{CacheSize, new_volume_space_bytes, reserve_bytes};
use super::layout::{Layout, delete_cache};
use super::plan::{PlannedDirectory, Purpose};
use crate::directory::free_space_reserve;
use crate::limited_disk::LimitedDisk;
use crate::limits::{
    NEW_RESERVE_BYTES_MAX, NEW_RESERVE_DIVISOR, NEW_VOLUME_SPACE_BYTES_MIN, PROMOTED_BYTES_MIN,
    PROMOTED_DISK_DIVISOR, ZERO_AHEAD_DIVISOR,
};

pub(super) fn limited_disk(
    directory: &PlannedDirectory,
    shared: &SharedConfig,
) -> anyhow::Result<Option<Arc<LimitedDisk>>> {
    let Some(capacity_bytes) = directory.capacity_bytes else { return Ok(None) };
    let limited = open_limited_disk(shared.disk.clone(), &directory.path, capacity_bytes, None)?;
    if limited.is_exceeded() {
        tracing::warn!(dir = %directory.path.display(), capacity_bytes, "directory is over its size limit");
    }
    Ok(Some(limited))
}

fn open_limited_disk(
    disk: SharedDisk,
    path: &Path,
    limit_bytes: u64,
    yields_to: Option<&LimitedDisk>,
) -> anyhow::Result<Arc<LimitedDisk>> {
    LimitedDisk::open(disk, path, limit_bytes, yields_to)
        .with_context(|| format!("cannot measure the files in {}", path.display()))
}

pub(super) fn store_config(
    directory: &PlannedDirectory,
    layout: &Layout,
    shared: &SharedConfig,
) -> anyhow::Result<StoreConfig> {
    let mut config = StoreConfig { dir: directory.path.clone(), ..shared.store.clone() };
    if layout.is_multi_disk {
        config.gauge_labels.push(metrics::Label::new("dir", directory.path.display().to_string()));
        // Divide the budgets instead of sharing them, because calls to a hung disk would hold all of a shared one.
        let bytes = config.memory.bytes.unwrap_or(2 * FULL_SIZE_MEMORY_BYTES);
        config.memory.bytes = Some(bytes / layout.disks().max(1) as u64);
    }
    config.reserve_bytes = match directory.capacity_bytes {
        Some(capacity_bytes) => reserve_bytes(capacity_bytes, shared.free_space_reserve),
        None => whole_disk_reserve(directory, shared)?,
    };
    let min_free = match directory.purpose {
        Purpose::Stubs | Purpose::Coded => Some(NEW_VOLUME_SPACE_BYTES_MIN),
        Purpose::Volumes | Purpose::Draining => directory.capacity_bytes.map(new_volume_space_bytes),
    };
    if let Some(min_free) = min_free {
        config.headroom_bytes = min_free;
        config.zero_ahead_bytes = config.zero_ahead_bytes.min(min_free / ZERO_AHEAD_DIVISOR);
    }
    Ok(config)
}

/// The reserve of a directory without a size limit. It decides how large volumes become, so a new directory on a large
/// disk gets more than the general default.
fn whole_disk_reserve(directory: &PlannedDirectory, shared: &SharedConfig) -> anyhow::Result<u64> {
    let (disk, path) = (shared.disk.as_ref(), &directory.path);
    let general = free_space_reserve(disk, path, shared.free_space_reserve)?;
    if shared.free_space_reserve.is_some() {
        return Ok(general);
    }
    // The free space counts, because other programs may have filled the disk.
    let suited = (disk.space(path)?.free / NEW_RESERVE_DIVISOR).min(NEW_RESERVE_BYTES_MAX);
    let for_new = Some(suited).filter(|suited| *suited > general && directory.purpose == Purpose::Volumes);
    let recorded = recorded_reserve(disk, path, for_new).unwrap_or_else(|error| {
        tracing::warn!(dir = %path.display(), %error, "cannot use the recorded reserve; using the default");
        None
    });
    Ok(recorded.map_or(general, |recorded| recorded.max(general)))
}

/// Opens the cache of promoted copies. It is disposable, so an unusable one is replaced.
pub(super) fn open_cache(
    path: &Path,
    size: CacheSize,
    volumes: Option<&LimitedDisk>,
    shared: &SharedConfig,
) -> anyhow::Result<Arc<Promoted>> {
    let open = || -> anyhow::Result<Arc<Promoted>> {
        shared.disk.create_dir_all(path)?;
        let limit_bytes = match size {
            CacheSize::Bytes(bytes) => bytes,
            CacheSize::DiskFraction => {
                (shared.disk.space(path)?.total / PROMOTED_DISK_DIVISOR).max(PROMOTED_BYTES_MIN)
            }
        };
        let disk = open_limited_disk(shared.disk.clone(), path, limit_bytes, volumes)?;
        anyhow::ensure!(!disk.is_exceeded(), "the promoted copies exceed their share of the tier");
        let (clock, random) = (shared.clock.clone(), shared.random.clone());
        let capacity_bytes = LimitedDisk::usable_bytes(limit_bytes);
        let reserved_bytes = if matches!(size, CacheSize::Bytes(_)) { limit_bytes } else { 0 };
        Ok(Promoted::open(
            path.to_owned(),
            capacity_bytes,
            reserved_bytes,
            shared.store.cluster,
            disk,
            clock,
            random,
        )?)
    };
    open().or_else(|error| {
        tracing::warn!(dir = %path.display(), reason = format!("{error:#}"), "promoted copies discarded");
        delete_cache(path)?;
        open().with_context(|| format!("cannot open the promoted copies in {}", path.display()))
    })
}
