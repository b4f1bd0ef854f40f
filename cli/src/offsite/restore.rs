//! `hay offsite restore` and `hay offsite follow`.

use std::path::Path;
use std::time::Duration;

use hay_command::{CommandError, Exit, Output};
use hay_common::date::rfc3339;
use hay_common::disk::{RealDisk, atomic_publish};
use hay_common::units::{format_bytes, format_duration, pluralize};
use hay_filer::PathIndexMode;
use hay_filer::store::{Detached, RestoredContents};
use hay_offsite::limits::HOLD_TIME;
use hay_offsite::{Catalog, OffsiteError, Point, Repository};
use hay_rpc::credential::ClusterKey;
use hay_server::directory::{DataDirectory, STANDBY_SUBDIR};
use serde_json::json;

use super::flags::{FollowArgs, RestoreArgs, Selection};
use super::rebuild::{catch_up, describe_missing, now_ms, rebuild, substitute};
use crate::offline::local_error;
use crate::support::environment::random;

/// The shortest pause between two listings of the bucket.
const FOLLOW_PAUSE_MIN: Duration = Duration::from_millis(100);

/// Locks a directory that holds no store.
fn open_target(dir: &Path, given: &ClusterKey) -> Result<DataDirectory, CommandError> {
    let refuse = |cause: &str| {
        Err(CommandError::local(format!(
            "{} {cause}; choose an empty or new directory with --dir",
            dir.display()
        )))
    };
    if ["filer", "master", "volume"].iter().any(|role| dir.join(role).exists()) {
        return refuse("is not empty: it already holds a store");
    }
    let key = ClusterKey::load(&RealDisk, &dir.join("cluster.key")).map_err(local_error)?;
    if key.as_ref().is_some_and(|key| key.cluster() != given.cluster()) {
        return refuse("holds the key of another cluster");
    }
    if key.is_some_and(|key| key.seeds().all().any(|seed| given.seeds().all().all(|known| known != seed))) {
        return refuse("holds a newer cluster key than --cluster-key");
    }
    let directory = DataDirectory::open(&RealDisk, dir).map_err(local_error)?;
    if directory.is_new() { Ok(directory) } else { refuse("is not empty: a server has used it") }
}

/// What to restore, and where.
pub(super) struct Restore<'a> {
    pub dir: &'a Path,
    pub selection: &'a Selection,
    pub mode: PathIndexMode,
    pub allow_missing: bool,
    pub take_over: bool,
    pub out: Output,
}

pub(super) struct Restored {
    pub point: Point,
    pub contents: RestoredContents,
    /// The number of later points that are damaged.
    pub skipped_points: u32,
    pub hold: Hold,
}

/// Keeps pruning away from the restored point. The restored store takes it over under its incarnation.
pub(super) struct Hold {
    repository: Repository,
    pub incarnation: u128,
    is_written: bool,
}

impl Hold {
    /// Read-only credentials get a warning instead, because drills use them.
    async fn write(&mut self, listed: &Catalog<'_>, point: &Point, out: Output) -> Result<(), OffsiteError> {
        let written = self.repository.hold(self.incarnation, point.base).await;
        self.is_written = written.is_ok();
        if let Err(error) = written {
            out.note(format_args!(
                "hay: warning: cannot hold the point against pruning ({error}); suspend `hay offsite prune` until the \
                 store has fetched its contents"
            ));
        }
        // Pruning deletes the points first, and then looks for new holds once more.
        let first = point.base.point();
        if listed.contains(first) && !self.repository.catalog(first).await?.contains(first) {
            return Err(OffsiteError::other("the point has just been pruned; choose a later one"));
        }
        Ok(())
    }

    async fn release(&self) {
        // Otherwise it expires.
        drop(self.repository.release_hold(self.incarnation, now_ms()).await);
    }
}

impl Restore<'_> {
    /// Makes `dir` the directory of a `hay server` or a filer.
    pub(super) async fn run(&self) -> Result<Restored, CommandError> {
        let repository = self.selection.source.connect_patiently(&self.selection.retries, self.out)?;
        let catalog = repository.catalog(0).await.map_err(local_error)?;
        let selected = self.select(&catalog).await?;
        let directory = open_target(self.dir, &self.selection.source.key()?).map_err(|error| {
            let time = rfc3339(selected.time_ms);
            CommandError::local(format!("cannot restore the point of {time}: {}", error.message))
        })?;
        let mut hold =
            Hold { repository: repository.clone(), incarnation: random()?.u128(), is_written: false };
        let written = Box::pin(self.write(&directory, &catalog, selected, &mut hold)).await;
        if written.is_err() {
            hold.release().await;
        }
        let (point, contents) = written?;
        let skipped_points = if self.selection.at.is_none() { catalog.last() - point.number } else { 0 };
        Ok(Restored { point, contents, skipped_points, hold })
    }

    async fn select(&self, catalog: &Catalog<'_>) -> Result<Point, CommandError> {
        let last = catalog.last();
        // Several unreadable points in a row suggest an outdated key file, which must not pass for damage.
        if self.selection.at.is_none()
            && let Err(damage @ OffsiteError::Damaged { .. }) = catalog.find(None).await
            && catalog.repository.point(last.saturating_sub(1)).await.is_ok()
        {
            return substitute(catalog, last, &damage, true, self.out).await;
        }
        self.selection.find(catalog).await
    }

    /// Returns the point that it has restored.
    async fn write(
        &self,
        directory: &DataDirectory,
        catalog: &Catalog<'_>,
        selected: Point,
        hold: &mut Hold,
    ) -> Result<(Point, RestoredContents), CommandError> {
        let standby = directory.join(STANDBY_SUBDIR);
        let (point, detached) = self.rebuild_furthest(&standby, catalog, selected, hold).await?;
        let contents = detached.contents.clone();
        if !self.allow_missing
            && let Some(problem) = describe_missing(&detached, &standby, catalog, &point).await
        {
            return Err(CommandError::local(format!(
                "{problem}. To restore all other files, add --allow-missing"
            )));
        }
        if contents.missing + contents.unshipped > 0 {
            self.out.note(
                "hay: warning: the bucket lacks some contents; `hay lost` lists their files, and `hay volume abandon` \
                 gives them up",
            );
        }
        // `hay server` looks for its key here, and would otherwise create another.
        let key = std::fs::read(self.selection.source.key_path()?).map_err(local_error)?;
        atomic_publish(&RealDisk, &directory.join("cluster.key"), &key).map_err(local_error)?;
        detached
            .promote(&directory.join("filer"), self.mode, catalog.repository.key.cluster)
            .map_err(local_error)?;
        directory.end_standby().map_err(local_error)?;
        Ok((point, contents))
    }

    /// Rebuilds the metadata of `point`. After damage, it uses whatever intact material reaches furthest.
    async fn rebuild_furthest(
        &self,
        standby: &Path,
        catalog: &Catalog<'_>,
        mut point: Point,
        hold: &mut Hold,
    ) -> Result<(Point, Detached), CommandError> {
        let newest = catalog.readable(u32::MAX).await.map_err(local_error)?;
        if newest == Some(point) && point.number < catalog.last() {
            self.out.note(
                "hay: warning: later points are unreadable; check that the cluster key file is the newest",
            );
        }
        let succeeded_timeline = newest.filter(|_| self.take_over).map_or(0, |newest| newest.timeline);
        let mut is_substitute = false;
        loop {
            hold.write(catalog, &point, self.out).await.map_err(local_error)?;
            match rebuild(standby, catalog, &point, succeeded_timeline, hold.incarnation).await {
                Err(damage @ OffsiteError::Damaged { .. }) if !is_substitute => {
                    let may_go_back = self.selection.at.is_none();
                    point = substitute(catalog, point.number, &damage, may_go_back, self.out).await?;
                    is_substitute = true;
                }
                rebuilt => return Ok((point, rebuilt.map_err(local_error)?)),
            }
        }
    }
}

pub(super) async fn restore(args: &RestoreArgs, out: Output) -> Result<Exit, CommandError> {
    let mode = args
        .path_index_mode
        .with_layout(args.path_index_layout)
        .map_err(|error| CommandError::usage(error.to_string()))?;
    let RestoreArgs { allow_missing, take_over, .. } = *args;
    let restore = Restore { dir: &args.dir, selection: &args.point, mode, allow_missing, take_over, out };
    let Restored { point, contents, skipped_points, hold } = restore.run().await?;
    let time = rfc3339(point.time_ms);
    if out.json() {
        out.value(&json!({
            "time": time,
            "point": point.number,
            "dir": args.dir,
            "contents": contents.copies,
            "bytes": contents.bytes,
            "missing": contents.missing + contents.unshipped,
            "skipped_points": skipped_points,
            "held": hold.is_written,
        }))?;
        return Ok(Exit::Ok);
    }
    out.line(format_args!("restored the store as of {time} to {}", args.dir.display()))?;
    out.line(format_args!(
        "Start `hay server` or one filer there, with {} and the bucket's credentials. It serves all files at \
         once, and fetches {} ({}) in the background.",
        mode.flags(),
        pluralize(contents.copies, "content", "contents"),
        format_bytes(contents.bytes)
    ))?;
    if hold.is_written {
        let hold_time = format_duration(HOLD_TIME.as_millis() as u64);
        out.line(format_args!(
            "Pruning spares this point until then, if the store starts within {hold_time}."
        ))?;
    }
    if !take_over {
        out.line("For its own off-site copy, the store needs an empty prefix.")?;
    }
    Ok(Exit::Ok)
}

pub(super) async fn follow(args: &FollowArgs, out: Output) -> Result<Exit, CommandError> {
    let repository = args.source.connect()?;
    // A wrong key or URL ends the command. Later failures may pass.
    repository.catalog(0).await.map_err(local_error)?.find(None).await.map_err(local_error)?;
    let directory = open_target(&args.dir, &args.source.key()?)?;
    let mut reached: Option<Point> = None;
    loop {
        let step = async {
            let catalog = repository.catalog(reached.map_or(0, |point| point.number)).await?;
            let point = catalog.find(None).await?;
            if reached != Some(point) {
                catch_up(&directory.join(STANDBY_SUBDIR), &catalog, &point).await?;
            }
            Ok::<_, OffsiteError>(point)
        };
        let result = Box::pin(step).await;
        match &result {
            Ok(point) if reached.is_some_and(|reached| reached.time_ms == point.time_ms) => {}
            Ok(point) if out.json() => {
                out.value(&json!({ "time": rfc3339(point.time_ms), "point": point.number }))?
            }
            Ok(point) => out.line(format_args!("the standby is at {}", rfc3339(point.time_ms)))?,
            Err(error) if args.once => return Err(local_error(error.clone())),
            Err(error) => out.note(format_args!("hay: {error}; retrying")),
        }
        if args.once {
            return Ok(Exit::Ok);
        }
        reached = result.ok();
        tokio::time::sleep(args.every.max(FOLLOW_PAUSE_MIN)).await;
    }
}
