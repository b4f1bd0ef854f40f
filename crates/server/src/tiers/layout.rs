//! Executes a [`Plan`]: examines and creates a process's tier directories, and lists them in `tiers.toml`
//! (the [`Record`]).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail};
use hay_bucket::Bucket;
use hay_common::disk::Disk;
use hay_common::tiers::Tier;
use hay_volume_server::store::{IndexMode, Store, StoreConfig};

use super::config::{Tiers, resolve_path};
use super::plan::{self, Contents, Plan, PlannedDirectory, Purpose, Survey};
use super::record::{self, RESTORE_ADVICE, Record};
use super::{SharedConfig, VOLUME, blocking};
use crate::ballast;
use crate::directory::{DataDirectory, is_tiered};

/// The directories that a process is about to open.
pub struct Layout {
    pub(super) plan: Plan,
    /// Whether the volume servers announce tier settings and draining, which makes the masters move volumes.
    pub(super) is_automatic: bool,
    pub(super) bucket: Option<Arc<Bucket>>,
    /// Whether the cold volumes are recreated from the bucket.
    pub(super) restores_index: bool,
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
        if previous_record.is_none() {
            if !tiers.configured {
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
        let record = previous_record.clone().unwrap_or_default();
        let plan = plan::plan(
            tiers,
            &record,
            &survey(disk, plan::paths_to_survey(data_dir, Some(tiers), &record))?,
        )?;
        let bucket = connect(&plan.record, shared)?;
        for path in &plan.verify {
            verify(path, shared).await?;
        }
        for path in &plan.create {
            create(disk, path)
                .with_context(|| format!("cannot create the tier directory {}", path.display()))?;
        }
        // A tier may have a disk of its own, on which a start writes only to open an on-disk index.
        if shared.store.needle_index != IndexMode::Memory {
            let roots = plan.record.directories.iter().filter(|recorded| !recorded.draining);
            roots.filter_map(|recorded| recorded.dir.as_deref()).for_each(|root| ballast::adjust(disk, root));
        }
        for path in plan.delete.clone() {
            blocking(move || delete_cache(&path)).await?;
        }
        // Write `tiers.toml` before raising the format version. A directory with the new version but without
        // the file has then certainly lost it.
        if previous_record.as_ref() != Some(&plan.record) {
            plan.record.store(disk, data_dir)?;
        }
        directory.mark_tiered(disk)?;
        Ok(Self { plan, is_automatic: tiers.configured, bucket, restores_index: tiers.restores_index })
    }

    /// The directories of a stopped server, for reading. No configuration is needed and no move is started.
    ///
    /// # Errors
    /// Fails if a directory is missing, or the bucket is needed and its credentials are not available.
    pub fn load_recorded(directory: &DataDirectory, shared: &SharedConfig) -> anyhow::Result<Self> {
        let disk = shared.disk.as_ref();
        let Some(mut record) = load(disk, directory.path())? else {
            return Self::untiered(disk, directory, Tier::Hot);
        };
        let data_dir = resolve_path(directory.path())?;
        let survey = survey(disk, plan::paths_to_survey(&data_dir, None, &record))?;
        plan::check_present(&data_dir, &record, &survey)?;
        record.bucket.take_if(|_| survey.get(&data_dir.join(super::COLD)) != Contents::Volumes);
        let plan = Plan { directories: plan::as_recorded(&data_dir, &record, &survey), ..Plan::default() };
        Ok(Self { plan, is_automatic: false, bucket: connect(&record, shared)?, restores_index: false })
    }

    fn untiered(disk: &dyn Disk, directory: &DataDirectory, tier: Tier) -> anyhow::Result<Self> {
        let path = directory.role_dir(disk, VOLUME)?;
        let directory_plan = PlannedDirectory { path, tier, purpose: Purpose::Volumes, capacity_bytes: None };
        Ok(Self {
            plan: Plan { directories: vec![directory_plan], ..Plan::default() },
            is_automatic: false,
            bucket: None,
            restores_index: false,
        })
    }

    /// The configured directories from hot to cold, then the draining ones.
    pub fn directories(&self) -> &[PlannedDirectory] {
        &self.plan.directories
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

fn survey(disk: &dyn Disk, paths: Vec<PathBuf>) -> anyhow::Result<Survey> {
    let mut survey = Survey::default();
    for path in paths {
        let contents = match disk.read_dir(&path) {
            Ok(names) if names.iter().any(|name| name.extension().is_some_and(|e| e == "vol")) => {
                Contents::Volumes
            }
            Ok(names) if names.iter().all(|name| name == Path::new("lost+found")) => Contents::Empty,
            Ok(_) => Contents::Files,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Contents::Missing,
            Err(error) => bail!("cannot read the tier directory {}: {error}", path.display()),
        };
        survey.0.insert(path, contents);
    }
    Ok(survey)
}

fn connect(record: &Record, shared: &SharedConfig) -> anyhow::Result<Option<Arc<Bucket>>> {
    let connect = |config| Bucket::connect(config, shared.store.cluster, shared.clock.clone());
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
