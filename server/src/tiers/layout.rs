//! Executes a [`Plan`]: examines and creates a process's tier directories, and lists them in `tiers.toml`
//! (the [`Record`]).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use futures::future::join_all;
use hay_bucket::{Access, Bucket};
use hay_common::disk::Disk;
use hay_common::tiers::Tier;
use hay_volume_server::store::{IndexMode, Store, StoreConfig};

use super::config::{Tiers, looks_like_list, resolve_path};
use super::health::Health;
use super::plan::{self, Contents, Plan, PlannedDirectory, Purpose, Survey};
use super::probe::Probe;
use super::record::{self, RESTORE_ADVICE, Record};
use super::{PROMOTED, SharedConfig, VOLUME, blocking};
use crate::directory::{DataDirectory, is_tiered};
use crate::{ballast, mounts};

/// The directories that a process is about to open.
#[derive(Default)]
pub struct Layout {
    pub(super) plan: Plan,
    /// Whether the volume servers announce tier settings and draining, which makes the masters move volumes.
    pub(super) is_automatic: bool,
    pub(super) bucket: Option<Arc<Bucket>>,
    /// Whether the cold volumes are recreated from the bucket.
    pub(super) restores_index: bool,
    pub(super) accepts_shards: bool,
    /// Whether the process has ever had erasure coding, or several directories in a tier.
    pub(super) is_multi_disk: bool,
    /// The directories that are known to be unusable, with the reasons.
    pub(super) failures: BTreeMap<PathBuf, String>,
    /// The state at the end of the previous run.
    pub(super) health: Health,
    /// Where that state is saved, unless the process is untiered or offline.
    pub(super) health_dir: Option<PathBuf>,
}

impl Layout {
    /// Plans the start of a server, then creates and records its directories.
    ///
    /// # Errors
    /// Fails without changing `tiers.toml` if the configuration would leave data unreachable, or names
    /// another server's directory.
    pub async fn prepare(
        tiers: &Tiers,
        directory: &DataDirectory,
        shared: &SharedConfig,
    ) -> anyhow::Result<Self> {
        let (disk, data_dir) = (shared.disk.as_ref(), tiers.data_dir.as_path());
        let previous_record = load(disk, directory.path())?;
        let is_automatic = tiers.configured || tiers.accepts_shards();
        if previous_record.is_none() {
            if !is_automatic {
                return Self::untiered(
                    disk,
                    directory,
                    tiers.directories.first().map_or(Tier::Hot, |dir| dir.tier),
                );
            }
            if !directory.is_new() {
                // Tiers are being added to an existing store, whose volume directory must still exist.
                directory.role_dir(disk, VOLUME)?;
            }
        }
        for dir in tiers.directories.iter().filter(|dir| dir.root != data_dir && looks_like_list(&dir.root)) {
            tracing::warn!(
                dir = %dir.root.display(),
                "tier directory is one path, not a list; for several disks, write `dirs: [A, B]`"
            );
        }
        let record = previous_record.clone().unwrap_or_default();
        let health = Health::load(disk, data_dir);
        let (survey, failures) = survey_disks(data_dir, Some(tiers), &record, shared).await?;
        let plan = plan::plan(tiers, &record, &health, &survey)?;
        let bucket = connect(&plan.record, tiers.bucket_access, shared)?;
        for path in &plan.verify {
            verify(path, shared).await?;
            if tiers.lacks_metadata && survey.get(path) >= Contents::Volumes {
                bail!(
                    "{} holds data of this store, but {} has no metadata. Mount its disk, or restore a backup as \
                     docs/operations/disks.md describes. To start without the stored files, add --begin-empty",
                    path.display(),
                    data_dir.display()
                );
            }
        }
        plan.create.iter().try_for_each(|path| mounts::check(path))?;
        for path in &plan.create {
            create(disk, path)
                .with_context(|| format!("cannot create the tier directory {}", path.display()))?;
        }
        // A tier may have a disk of its own, on which a start writes only to open an on-disk index.
        if shared.store.needle_index != IndexMode::Memory {
            let roots = plan.record.directories.iter().filter(|recorded| !recorded.draining);
            let roots = roots.filter_map(|recorded| recorded.dir.as_deref());
            roots
                .filter(|root| !failures.contains_key(&root.join(VOLUME)))
                .for_each(|root| ballast::adjust(disk, root));
        }
        for path in plan.delete.clone() {
            blocking(move || delete_cache(&path)).await?;
        }
        // Write `tiers.toml` before raising the format version. A directory with the new version but without
        // the file has then certainly lost it.
        if previous_record.as_ref() != Some(&plan.record) {
            plan.record.store(disk, data_dir)?;
        }
        directory.mark_tiered(disk, tiers.is_multi_disk() || plan.record.coded)?;
        Ok(Self {
            // Coded volumes need rebuilds even after coding has been turned off.
            accepts_shards: plan.record.coded,
            plan,
            is_automatic,
            bucket,
            restores_index: tiers.restores_index,

            is_multi_disk: directory.is_multi_disk(),
            failures,
            health,
            health_dir: Some(data_dir.to_owned()),
        })
    }

    /// The directories of a stopped server, for reading. No configuration is needed and no move is started.
    /// The bucket is read-only, because the directory may be a copy.
    ///
    /// # Errors
    /// Fails if a directory is missing and no other can have its data, or if the bucket is needed and its
    /// credentials are not available.
    pub async fn load_recorded(directory: &DataDirectory, shared: &SharedConfig) -> anyhow::Result<Self> {
        let disk = shared.disk.as_ref();
        let Some(mut record) = load(disk, directory.path())? else {
            return Self::untiered(disk, directory, Tier::Hot);
        };
        let data_dir = resolve_path(directory.path())?;
        let (survey, failures) = survey_disks(&data_dir, None, &record, shared).await?;
        let is_multi_disk = directory.is_multi_disk();
        if !is_multi_disk {
            plan::check_present(&data_dir, &record, &survey)?;
        }
        record.bucket.take_if(|_| survey.get(&data_dir.join(super::COLD)) != Contents::Volumes);
        let plan = Plan { directories: plan::as_recorded(&data_dir, &record, &survey), ..Plan::default() };
        Ok(Self {
            plan,
            bucket: connect(&record, Access::ReadOnly, shared)?,
            is_multi_disk,
            failures,
            ..Self::default()
        })
    }

    fn untiered(disk: &dyn Disk, directory: &DataDirectory, tier: Tier) -> anyhow::Result<Self> {
        let path = directory.role_dir(disk, VOLUME)?;
        let directory_plan = PlannedDirectory { path, tier, purpose: Purpose::Volumes, capacity_bytes: None };
        Ok(Self { plan: Plan { directories: vec![directory_plan], ..Plan::default() }, ..Self::default() })
    }

    /// The configured directories from hot to cold, then `DIR/coded`, then the draining ones.
    pub fn directories(&self) -> &[PlannedDirectory] {
        &self.plan.directories
    }

    /// The number of directories that hold data rather than stubs.
    pub(super) fn disks(&self) -> usize {
        self.directories()
            .iter()
            .filter(|dir| matches!(dir.purpose, Purpose::Volumes | Purpose::Draining))
            .count()
    }

    /// The host that `directory` reports. `hay server` reports none while it has no disks to spread replicas
    /// or shards across.
    pub(super) fn host(&self, directory: &PlannedDirectory, shared: &SharedConfig) -> String {
        if shared.machine.is_empty() && !self.is_multi_disk {
            return String::new();
        }
        let path = std::path::absolute(&directory.path).unwrap_or_else(|_| directory.path.clone());
        shared.failure_domain.host(&shared.machine, path.parent().unwrap_or(&path))
    }
}

/// The volume directories that the data directory `dir` has recorded, including missing ones. Returns `None`
/// if it never had tiers.
///
/// # Errors
/// Fails if `tiers.toml` is lost, or it or one of the directories is unreadable.
pub fn recorded_directories(disk: &dyn Disk, dir: &Path) -> anyhow::Result<Option<Vec<PlannedDirectory>>> {
    if !dir.is_dir() {
        return Ok(None);
    }
    let Some(record) = load(disk, dir)? else { return Ok(None) };
    let survey = survey(disk, plan::paths_to_survey(dir, None, &record))?;
    Ok(Some(plan::as_recorded(dir, &record, &survey)))
}

fn load(disk: &dyn Disk, dir: &Path) -> anyhow::Result<Option<Record>> {
    let record = Record::load(disk, dir)?;
    if record.is_none() && is_tiered(disk, dir)? {
        let path = dir.join(record::FILE);
        bail!("{}, which lists the tier directories, is missing; {RESTORE_ADVICE}", path.display());
    }
    Ok(record)
}

/// Surveys the directories of a start. A recorded one whose disk fails or hangs counts as missing, and is returned
/// with the reason.
async fn survey_disks(
    data_dir: &Path,
    tiers: Option<&Tiers>,
    record: &Record,
    shared: &SharedConfig,
) -> anyhow::Result<(Survey, BTreeMap<PathBuf, String>)> {
    let roots: Vec<_> = record.directories.iter().map(|dir| dir.root(data_dir).to_owned()).collect();
    let mut others = plan::paths_to_survey(data_dir, tiers, record);
    others.retain(|path| roots.iter().all(|root| *path != root.join(VOLUME) && *path != root.join(PROMOTED)));
    let (mut all, mut failures) = (survey(shared.disk.as_ref(), others)?, BTreeMap::new());
    let surveys = join_all(roots.clone().into_iter().map(|root| async move {
        let (disk, mut probe) = (shared.disk.clone(), Probe::new(&shared.disk, &root.join(VOLUME)));
        probe.check().await.map_err(anyhow::Error::msg)?;
        probe
            .guard(blocking(move || survey(disk.as_ref(), vec![root.join(VOLUME), root.join(PROMOTED)])))
            .await
    }))
    .await;
    for (root, surveyed) in roots.iter().zip(surveys) {
        match surveyed {
            Ok(survey) => all.0.extend(survey.0),
            Err(error) => drop(failures.insert(root.join(VOLUME), format!("{error:#}"))),
        }
    }
    Ok((all, failures))
}

fn survey(disk: &dyn Disk, paths: Vec<PathBuf>) -> anyhow::Result<Survey> {
    let has = |names: &[PathBuf], extension: &str| {
        names.iter().any(|name| name.extension().is_some_and(|e| e == extension))
    };
    let mut survey = Survey::default();
    for path in paths {
        let contents = match disk.read_dir(&path) {
            Ok(names) if has(&names, "shard") => Contents::Shards,
            Ok(names) if has(&names, "vol") => Contents::Volumes,
            Ok(names) if names.iter().all(|name| name == Path::new("lost+found")) => Contents::Empty,
            Ok(_) => Contents::Files,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Contents::Missing,
            Err(error) => bail!("cannot read the tier directory {}: {error}", path.display()),
        };
        survey.0.insert(path, contents);
    }
    Ok(survey)
}

fn connect(record: &Record, access: Access, shared: &SharedConfig) -> anyhow::Result<Option<Arc<Bucket>>> {
    let connect = |config| Bucket::connect(config, access, shared.store.cluster, shared.clock.clone());
    record.bucket.as_ref().map(connect).transpose().context("cannot use the cold tier")
}

/// Opens a directory once before it is recorded. A directory of another cluster or of a running server must
/// not be listed in `tiers.toml`, because this server could never drain it.
async fn verify(path: &Path, shared: &SharedConfig) -> anyhow::Result<()> {
    let config = StoreConfig { dir: path.to_owned(), ..shared.store.clone() };
    let (disk, clock, random) = (shared.disk.clone(), shared.clock.clone(), shared.random.clone());
    let opened = blocking(move || Ok(Store::open(config, disk, clock, random).map(|store| store.close())?));
    opened.await.with_context(|| format!("cannot use {} for a tier", path.display()))
}

/// Creates a directory and its parents durably.
fn create(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let missing: Vec<_> = path.ancestors().take_while(|dir| !dir.exists()).collect();
    disk.create_dir_all(path)?;
    missing.into_iter().filter_map(Path::parent).try_for_each(|parent| disk.sync_dir(parent))
}

/// Deletes a cache of promoted copies, if it exists. Blocks.
pub(super) fn delete_cache(path: &Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            bail!("cannot delete the promoted copies in {}: {error}", path.display())
        }
        _ => Ok(()),
    }
}
