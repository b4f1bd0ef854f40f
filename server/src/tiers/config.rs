//! Validates the `storage.tiers` settings, and derives the sizes of a limited directory.

use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use hay_bucket::{Access, BucketConfig};
use hay_cluster_client::TIER_DIRECTORIES_MAX;
use hay_common::disk::{Disk, RealDisk};
use hay_common::ids::ClusterId;
use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, VOLUME_HEADROOM_BYTES};
use hay_common::tiers::{Erasure, Tier};
use hay_common::units::format_bytes;
use hay_volume_server::store::identity;

use super::flags::TierFlags;
use super::record::Record;
use super::{CODED, COLD, PROMOTED, VOLUME};
use crate::limits::{
    LIMITED_RESERVE_BYTES_MIN, LIMITED_RESERVE_CAP_DIVISOR, LIMITED_RESERVE_DIVISOR,
    NEW_VOLUME_SPACE_BYTES_MIN, NEW_VOLUME_SPACE_DIVISOR, PROMOTED_BYTES_MIN, PROMOTED_PERCENT,
    TIER_VOLUMES_BYTES_MIN,
};

/// The validated tiers of one process. All paths are absolute and free of symbolic links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tiers {
    /// The process's `--dir`.
    pub(super) data_dir: PathBuf,
    /// Whether any `storage.tiers` setting was given.
    pub(super) configured: bool,
    /// First the hot directories (by default `data_dir`, whose tier `--tier` sets), then the warm ones.
    pub(super) directories: Vec<TierDirectory>,
    /// The cache of promoted copies, which is in the first directory.
    pub(super) cache: Option<CacheSize>,
    pub(super) bucket: Option<BucketConfig>,
    pub(crate) bucket_access: Access,
    pub(super) restores_index: bool,
    /// Set if `hay server` would start with empty metadata, so that existing data must be refused.
    pub(crate) lacks_metadata: bool,
    pub(super) erasure: Erasure,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TierDirectory {
    pub tier: Tier,
    pub root: PathBuf,
    /// `max_size` minus the share for promoted copies.
    pub capacity_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CacheSize {
    Bytes(u64),
    /// A fixed fraction of the file system.
    DiskFraction,
}

impl TierFlags {
    /// Validates the flags of a process with the data directory `dir` and the `--tier` label `label`. It
    /// changes nothing on disk.
    ///
    /// # Errors
    /// Fails if settings are incomplete or contradict each other.
    pub fn resolve(&self, dir: &Path, label: Tier, erasure: Erasure) -> anyhow::Result<Tiers> {
        let has_hot =
            !self.hot_dir.is_empty() || self.hot_max_size.is_some() || self.promoted_percent.is_some();
        ensure!(
            !self.warm_dir.is_empty() || self.warm_max_size.is_none(),
            "storage.tiers.warm.max_size is set without a directory; set storage.tiers.warm.dir (--warm-dir)"
        );
        ensure!(
            label == Tier::Hot || (!has_hot && self.warm_dir.is_empty()),
            "--tier {label} cannot be combined with storage.tiers.hot or storage.tiers.warm; remove one of them"
        );
        let (data_dir, bucket) = (resolve_path(dir)?, self.bucket()?);
        let percent = self.promoted_percent.unwrap_or(PROMOTED_PERCENT);
        let promotes = label == Tier::Hot && percent > 0 && (!self.warm_dir.is_empty() || bucket.is_some());
        let (capacity_bytes, cache) = match self.hot_max_size {
            Some(max_size) if promotes => {
                let (volumes, cache) = split(max_size, percent)?;
                (Some(volumes), Some(CacheSize::Bytes(cache)))
            }
            max_size => (max_size, promotes.then_some(CacheSize::DiskFraction)),
        };
        let default = [dir.to_owned()];
        let hot = if self.hot_dir.is_empty() { default.as_slice() } else { self.hot_dir.as_slice() };
        let mut directories = Vec::new();
        for (tier, dirs, max_size) in
            [(label, hot, self.hot_max_size), (Tier::Warm, self.warm_dir.as_slice(), self.warm_max_size)]
        {
            ensure!(
                dirs.len() <= TIER_DIRECTORIES_MAX,
                "storage.tiers.{tier}.dirs has more than {TIER_DIRECTORIES_MAX} directories; divide them among \
                 several volume servers"
            );
            for dir in dirs {
                let capacity_bytes = if directories.is_empty() { capacity_bytes } else { max_size };
                let root = resolve_path(dir)?;
                ensure!(
                    !looks_like_list(dir) || is_known(&root, &data_dir)?,
                    "storage.tiers.{tier}.dirs: \"{}\" would be one new directory. For several, write `dirs: [A, B]` \
                     or repeat --{tier}-dir. If you mean this name, create the directory first",
                    dir.display()
                );
                directories.push(TierDirectory { tier, root, capacity_bytes });
            }
        }
        let tiers = Tiers {
            data_dir,
            configured: *self != Self::default(),
            directories,
            cache,
            bucket,
            bucket_access: Access::ReadWrite,
            restores_index: self.restore_cold_index,
            lacks_metadata: false,
            erasure,
        };
        tiers.check_overlaps()?;
        Ok(tiers)
    }

    fn bucket(&self) -> anyhow::Result<Option<BucketConfig>> {
        let Some(url) = self.cold_url.clone() else {
            let has_address = self.cold_endpoint.is_some() || self.cold_region.is_some();
            ensure!(
                !(has_address
                    || self.cold_credentials.is_some()
                    || self.cold_addressing.is_some()
                    || self.cold_storage_class.is_some()
                    || self.cold_shared
                    || self.restore_cold_index),
                "storage.tiers.cold has settings but no bucket; set storage.tiers.cold.url (--cold-url)"
            );
            return Ok(None);
        };
        let mut config = BucketConfig {
            url,
            endpoint: self.cold_endpoint.clone(),
            region: self.cold_region.clone(),
            credentials: self.cold_credentials.unwrap_or_default(),
            addressing: self.cold_addressing.unwrap_or_default(),
            storage_class: self.cold_storage_class.clone(),
        };
        config.validate().context("invalid storage.tiers.cold")?;
        if let Some(dir) = config.directory() {
            // Offline commands take the URL from `tiers.toml`, and may run in another working directory.
            let dir = resolve_path(&dir)?;
            config.url = format!("file://{}", dir.display());
            ensure!(
                config.directory().as_ref() == Some(&dir),
                "{} cannot be written as a file:// URL; choose another storage.tiers.cold.url",
                dir.display()
            );
        }
        Ok(Some(config))
    }
}

/// Whether `dir` may be several paths that were written as one. It is never split, because an existing store may
/// have its volumes there.
pub(super) fn looks_like_list(dir: &Path) -> bool {
    let text = dir.to_string_lossy();
    [",", ";", "\n", " /", " ./", ":/", ":./"].iter().any(|separator| text.contains(separator))
}

/// Whether `root` exists or belongs to the store. A directory of the store is missing while its disk is. Blocks.
fn is_known(root: &Path, data_dir: &Path) -> anyhow::Result<bool> {
    if root == data_dir {
        return Ok(true);
    }
    let record = Record::load(&RealDisk, data_dir)?.unwrap_or_default();
    Ok(record.directories.iter().any(|dir| dir.root(data_dir) == root) || root.exists())
}

impl Tiers {
    /// A separate tier directory in which a volume server has run before. Blocks.
    pub(crate) fn used_directory(&self) -> Option<&Path> {
        let mut roots = self.directories.iter().map(|dir| dir.root.as_path());
        roots.find(|root| *root != self.data_dir && root.join(super::VOLUME).join("node").exists())
    }

    /// The cluster to which [`Tiers::used_directory`] belongs. Blocks.
    pub(crate) fn used_cluster(&self, disk: &dyn Disk) -> anyhow::Result<Option<ClusterId>> {
        let Some(root) = self.used_directory() else { return Ok(None) };
        Ok(identity(disk, &root.join(VOLUME))?.map(|(_, cluster)| cluster))
    }

    /// The directory of a `file://` cold tier.
    pub fn bucket_directory(&self) -> Option<PathBuf> {
        self.bucket.as_ref().and_then(BucketConfig::directory)
    }

    /// The number of configured hot and warm directories.
    pub(crate) fn disks(&self) -> usize {
        self.directories.len()
    }

    pub(crate) fn count(&self, tier: Tier) -> usize {
        self.directories.iter().filter(|dir| dir.tier == tier).count()
    }

    pub(super) fn accepts_shards(&self) -> bool {
        self.erasure != Erasure::Off
    }

    /// Whether a tier has several directories, or erasure coding is on.
    pub(super) fn is_multi_disk(&self) -> bool {
        self.accepts_shards() || self.count(Tier::Hot).max(self.count(Tier::Warm)) > 1
    }

    /// Fails unless these directories alone can hold all replicas and shards of a volume.
    pub(crate) fn check_fit(&self, replicas: usize) -> anyhow::Result<()> {
        let require = |setting: String, tier: Tier, needed: usize| {
            let count = self.count(tier);
            ensure!(
                count >= needed,
                "{setting} needs {needed} {tier} directories on separate disks, but the server has {count}; list \
                 more in storage.tiers.{tier}.dirs (--{tier}-dir), or lower the setting"
            );
            Ok(())
        };
        let slowest = if self.count(Tier::Warm) > 0 { Tier::Warm } else { Tier::Hot };
        if let Erasure::Fixed(scheme) = self.erasure {
            require(format!("tiering.erasure {scheme}"), slowest, scheme.shards())?;
            ensure!(
                scheme.parity() + 1 >= replicas,
                "tiering.erasure {scheme} tolerates fewer failures than --replicas {replicas}; choose a scheme with \
                 at least {} parity shards",
                replicas - 1
            );
        }
        ensure!(
            replicas == 1 || self.bucket.is_none(),
            "--replicas {replicas} cannot be combined with a cold tier, whose index one server keeps only once; \
             remove one of them, or run a cluster"
        );
        [Tier::Hot, slowest]
            .into_iter()
            .try_for_each(|tier| require(format!("--replicas {replicas}"), tier, replicas))
    }

    fn check_overlaps(&self) -> anyhow::Result<()> {
        let mut roots: Vec<_> = self.directories.iter().map(|dir| (dir.tier, dir.root.clone())).collect();
        roots.extend(self.bucket_directory().map(|root| (Tier::Cold, root)));
        let data_dir = &self.data_dir;
        for (index, (tier, root)) in roots.iter().enumerate() {
            // The data directory and a tier may contain each other, except in the subdirectories they use.
            let used = [VOLUME, PROMOTED, COLD, CODED, "master", "filer", "gateway"];
            if used.iter().any(|name| root.starts_with(data_dir.join(name)))
                || [VOLUME, PROMOTED].iter().any(|name| data_dir.starts_with(root.join(name)))
            {
                bail!(
                    "the {tier} tier's directory {} overlaps the server's files in {}; choose another directory",
                    root.display(),
                    data_dir.display()
                );
            }
            for (other, other_root) in roots.iter().take(index) {
                let is_nested = root.starts_with(other_root) || other_root.starts_with(root);
                ensure!(
                    root != other_root && !(is_nested && root != data_dir && other_root != data_dir),
                    "the directories of the {other} tier ({}) and the {tier} tier ({}) are the same or nested; \
                     list each directory once, and none inside another",
                    other_root.display(),
                    root.display()
                );
            }
        }
        Ok(())
    }
}

/// Divides the hot tier's `max_size` into the bytes for volumes and for promoted copies.
fn split(max_size: u64, percent: u64) -> anyhow::Result<(u64, u64)> {
    let cache = (max_size / 100 * percent).max(PROMOTED_BYTES_MIN);
    let volumes = max_size.saturating_sub(cache);
    ensure!(
        volumes >= TIER_VOLUMES_BYTES_MIN,
        "storage.tiers.hot.promoted_percent ({percent}) leaves only {} for volumes, which need {}; lower it or \
         raise storage.tiers.hot.max_size",
        format_bytes(volumes),
        format_bytes(TIER_VOLUMES_BYTES_MIN)
    );
    Ok((volumes, cache))
}

/// Makes `path` absolute, and resolves symbolic links in the part of it that exists.
pub(super) fn resolve_path(path: &Path) -> anyhow::Result<PathBuf> {
    let absolute = std::path::absolute(path).with_context(|| format!("cannot resolve {}", path.display()))?;
    let mut resolved = PathBuf::new();
    for component in absolute.components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    Ok(resolved)
}

/// The free space that a directory of this capacity needs to create a volume.
pub(super) fn new_volume_space_bytes(capacity_bytes: u64) -> u64 {
    (capacity_bytes / NEW_VOLUME_SPACE_DIVISOR).clamp(NEW_VOLUME_SPACE_BYTES_MIN, VOLUME_HEADROOM_BYTES)
}

/// The free-space reserve of a directory of this capacity. `--free-space-reserve` is meant for whole disks,
/// so it is ignored if it exceeds a quarter of the capacity.
pub(super) fn reserve_bytes(capacity_bytes: u64, configured: Option<u64>) -> u64 {
    let default =
        (capacity_bytes / LIMITED_RESERVE_DIVISOR).clamp(LIMITED_RESERVE_BYTES_MIN, FREE_SPACE_RESERVE_BYTES);
    configured
        .filter(|configured| *configured <= capacity_bytes / LIMITED_RESERVE_CAP_DIVISOR)
        .unwrap_or(default)
}
