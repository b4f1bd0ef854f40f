//! Finds a recovery point and rebuilds its metadata. If that fails, the error names a point that would work.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use hay_command::{CommandError, Output, Progress};
use hay_common::clock::SystemClock;
use hay_common::date::rfc3339;
use hay_common::disk::RealDisk;
use hay_common::units::{format_duration, pluralize};
use hay_filer::store::{Detached, Standby};
use hay_offsite::{Catalog, OffsiteError, Patience, Point, Repository};
use hay_rpc::credential::ClusterKey;
use tempfile::TempDir;

use super::flags::{Retries, Selection, Source};
use crate::offline::local_error;
use crate::support::environment::random;

pub(super) fn now_ms() -> u64 {
    SystemClock::shared().wall_ms()
}

impl Source {
    pub(super) fn key_path(&self) -> Result<&Path, CommandError> {
        self.cluster_key
            .as_deref()
            .ok_or_else(|| CommandError::usage("name the store's cluster key with --cluster-key FILE"))
    }

    pub(super) fn key(&self) -> Result<ClusterKey, CommandError> {
        let path = self.key_path()?;
        ClusterKey::load(&RealDisk, path).map_err(local_error)?.ok_or_else(|| {
            CommandError::usage(format!(
                "cluster key file {} not found; correct --cluster-key",
                path.display()
            ))
        })
    }

    pub(super) fn connect(&self) -> Result<Repository, CommandError> {
        self.connect_with(None)
    }

    /// For a job that may run for hours, and so must outlast throttling and short outages.
    pub(super) fn connect_patiently(
        &self,
        retries: &Retries,
        out: Output,
    ) -> Result<Repository, CommandError> {
        let limit = format_duration(retries.retry_for.as_millis() as u64);
        let notify = move |cause: &str| out.note(format_args!("hay: {cause}; retrying for up to {limit}"));
        self.connect_with(Some(Patience { limit: retries.retry_for, notify: Arc::new(notify) }))
    }

    fn connect_with(&self, patience: Option<Patience>) -> Result<Repository, CommandError> {
        let url = self.from.as_ref().ok_or_else(|| CommandError::usage("name the bucket with --from URL"))?;
        self.access
            .connect(url, patience, &self.key()?, &SystemClock::shared(), &random()?)
            .map_err(|error| CommandError::usage(error.to_string()))
    }
}

impl Selection {
    pub(super) async fn find(&self, catalog: &Catalog<'_>) -> Result<Point, CommandError> {
        let at_ms = self.at.map(|at| at.unix_ms(now_ms()));
        with_advice(catalog, u32::MAX, catalog.find(at_ms).await).await
    }
}

/// `last` is the number of the newest point to suggest.
pub(super) async fn with_advice<T>(
    catalog: &Catalog<'_>,
    last: u32,
    result: Result<T, OffsiteError>,
) -> Result<T, CommandError> {
    match result {
        Err(damage @ OffsiteError::Damaged { .. }) => {
            Err(CommandError::local(catalog.advise(&damage, last).await))
        }
        other => other.map_err(local_error),
    }
}

/// Creates and locks a directory that only this user can read, because it holds the metadata in plaintext. Removes
/// those that killed commands have left.
pub(super) fn temporary(parent: &Path) -> Result<(TempDir, File), CommandError> {
    const PREFIX: &str = "hay-offsite-temporary-";
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        // An empty one may be about to be locked.
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.file_type().is_ok_and(|kind| kind.is_dir())
            && fs::read_dir(&path).is_ok_and(|mut entries| entries.next().is_some())
            && File::open(&path).is_ok_and(|dir| dir.try_lock().is_ok())
        {
            drop(fs::remove_dir_all(path));
        }
    }
    let create = || {
        let dir = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let lock = File::open(dir.path())?;
        lock.lock().map(|()| (dir, lock))
    };
    create().map_err(|error| {
        CommandError::local(format!("cannot create a temporary directory ({error}); set --temp-dir"))
    })
}

pub(super) async fn catch_up(
    dir: &Path,
    catalog: &Catalog<'_>,
    point: &Point,
) -> Result<Standby, OffsiteError> {
    let progress = Progress::unknown_size("reading metadata");
    let standby = Standby::open(dir, RealDisk::shared())?
        .catch_up(catalog, point, &|bytes| progress.advance(bytes))
        .await;
    progress.finish();
    standby
}

/// `dir` is the standby's directory. The store may later succeed `timeline`, unless that is 0.
pub(super) async fn rebuild(
    dir: &Path,
    catalog: &Catalog<'_>,
    point: &Point,
    timeline: u128,
    incarnation: u128,
) -> Result<Detached, OffsiteError> {
    let standby = Box::pin(catch_up(dir, catalog, point)).await?;
    Box::pin(standby.detach(catalog, point, timeline, incarnation)).await
}

/// Returns what to rebuild after `damage` has stopped the rebuild of the point with this number. That is the same point
/// from an earlier base if possible, or else with `may_go_back` the newest that is intact.
pub(super) async fn substitute(
    catalog: &Catalog<'_>,
    number: u32,
    damage: &OffsiteError,
    may_go_back: bool,
    out: Output,
) -> Result<Point, CommandError> {
    match catalog.restorable(number).await.map_err(local_error)? {
        Some(point) if point.number == number => {
            out.note(format_args!(
                "hay: warning: {damage}; using an earlier copy of the metadata and its commands"
            ));
            Ok(point)
        }
        Some(point) if may_go_back => {
            let time = rfc3339(point.time_ms);
            out.note(format_args!("hay: warning: {damage}; the writes after {time} cannot be restored"));
            Ok(point)
        }
        _ => Err(CommandError::local(catalog.advise(damage, number).await)),
    }
}

/// Why the point lacks contents, and the number of the newest point that may be whole.
fn fault(detached: &Detached, point: &Point) -> Option<(String, u32)> {
    let is_unshipped = detached.contents.unshipped > 0;
    let complete = if is_unshipped { point.complete.unwrap_or_default() } else { point.number };
    let last = complete.min(point.number.saturating_sub(1));
    match &detached.damage {
        Some((object, damage)) => Some((damage.to_string(), last.min(object.point.saturating_sub(1)))),
        None => is_unshipped.then(|| ("the store could not read them from its volumes".to_owned(), last)),
    }
}

/// Describes the contents that the point lacks, if there are any. Earlier points may lack others, so they are
/// tried below `dir`.
pub(super) async fn describe_missing(
    detached: &Detached,
    dir: &Path,
    catalog: &Catalog<'_>,
    point: &Point,
) -> Option<String> {
    let (cause, mut last) = fault(detached, point)?;
    while let Ok(Some(earlier)) = catalog.restorable(last).await
        && let Ok(rebuilt) = rebuild(&dir.join("earlier"), catalog, &earlier, 0, 0).await
        && let Some((_, next)) = fault(&rebuilt, &earlier)
    {
        last = next;
    }
    let count = pluralize(detached.contents.missing + detached.contents.unshipped, "content", "contents");
    Some(
        catalog
            .advise(&OffsiteError::Failed(format!("the recovery point lacks {count}: {cause}")), last)
            .await,
    )
}
