//! `hay offsite status --from`, `verify` and `prune`.

use std::path::Path;

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::clock::SystemClock;
use hay_common::date::rfc3339;
use hay_common::units::{format_bytes, format_duration, pluralize};
use hay_offsite::{Catalog, OffsiteError, Point};
use indicatif::ProgressBar;
use serde_json::json;

use super::flags::{PruneArgs, Source, VerifyArgs};
use super::rebuild::{catch_up, describe_missing, rebuild, temporary, with_advice};
use crate::offline::local_error;
use crate::prompt::confirm;

pub(super) async fn status(source: &Source, out: Output) -> Result<Exit, CommandError> {
    let repository = source.connect()?;
    let catalog = repository.catalog(0).await.map_err(local_error)?;
    let newest = with_advice(&catalog, u32::MAX, catalog.find(None).await).await?;
    let oldest = catalog.oldest().await.map_err(local_error)?.unwrap_or(newest);
    let bytes: u64 = repository.list_data().await.map_err(local_error)?.0.values().sum();
    let age_ms = SystemClock::shared().wall_ms().saturating_sub(newest.time_ms);
    let (point, [newest, oldest]) = (newest.number, [newest.time_ms, oldest.time_ms].map(rfc3339));
    if out.json() {
        out.value(&json!({ "newest": newest, "oldest": oldest, "point": point, "age_ms": age_ms, "data_bytes": bytes }))?;
    } else {
        out.line(format_args!("newest point  {newest} ({} ago)", format_duration(age_ms)))?;
        out.line(format_args!("oldest point  {oldest}"))?;
        out.line(format_args!("contents      {}", format_bytes(bytes)))?;
    }
    Ok(Exit::Ok)
}

/// Checks that the previous base and the commands since then yield exactly the point's base. Returns false if
/// there is no such base, or its objects are damaged, which does not affect this point.
async fn compare_bases(dir: &Path, catalog: &Catalog<'_>, point: &Point) -> Result<bool, OffsiteError> {
    let earlier = catalog.readable(point.base.point()).await?;
    let has_other_base = |earlier: &Point| {
        earlier.number == point.base.point()
            && (catalog.first()..earlier.number).contains(&earlier.base.point())
    };
    let Some(earlier) = earlier.filter(has_other_base) else { return Ok(false) };
    let replayed = match catch_up(dir, catalog, &earlier).await {
        Err(OffsiteError::Damaged { .. }) => {
            return std::fs::remove_dir_all(dir).map(|()| false).map_err(OffsiteError::other);
        }
        other => other?,
    };
    let digest = replayed.digest()?;
    replayed.clear()?;
    if catch_up(dir, catalog, &Point { base: point.base, ..earlier }).await?.digest()? == digest {
        return Ok(true);
    }
    Err(OffsiteError::other(format!(
        "the commands in the bucket do not reproduce the metadata of {}; run `hay fsck --cluster` on the store",
        rfc3339(earlier.time_ms)
    )))
}

pub(super) async fn verify(args: &VerifyArgs, out: Output) -> Result<Exit, CommandError> {
    let repository = args.point.source.connect()?;
    let catalog = repository.catalog(0).await.map_err(local_error)?;
    let (point, (temp, _lock)) = (args.point.find(&catalog).await?, temporary(&args.temp_dir)?);
    let dir = temp.path().join("metadata");
    let is_compared =
        with_advice(&catalog, point.number, Box::pin(compare_bases(&dir, &catalog, &point)).await).await?;
    let with_remedy = |problem: String| {
        CommandError::local(format!(
            "{problem}\nIf the store still runs, delete any altered data object and restart its leading filer, which then ships what is missing."
        ))
    };
    let mut detached =
        rebuild(&dir, &catalog, &point, 0).await.map_err(|error| with_remedy(error.message))?;
    if args.data {
        let progress = Progress::new("reading contents");
        progress.expect(detached.contents.bytes);
        let verified = detached.verify(&repository, &|bytes| progress.advance(bytes)).await;
        progress.finish();
        verified.map_err(local_error)?;
    }
    if let Some(problem) = describe_missing(&detached, &dir, &catalog, &point).await {
        return Err(with_remedy(problem));
    }
    let (time, contents) = (rfc3339(point.time_ms), &detached.contents);
    if out.json() {
        out.value(&json!({ "time": time, "point": point.number, "contents": contents.copies, "bytes": contents.bytes, "data_read": args.data, "bases_compared": is_compared }))?;
    } else {
        let (count, bytes) =
            (pluralize(contents.copies, "content", "contents"), format_bytes(contents.bytes));
        let check = if args.data { "read" } else { "present; --data reads them" };
        out.line(format_args!("the point of {time} can be restored: {count} ({bytes}) {check}"))?;
    }
    Ok(Exit::Ok)
}

pub(super) async fn prune(args: &PruneArgs, out: Output) -> Result<Exit, CommandError> {
    let repository = args.source.connect()?;
    let catalog = repository.catalog(0).await.map_err(local_error)?;
    let since_ms = SystemClock::shared().wall_ms().saturating_sub(args.keep.as_millis() as u64);
    let plan = with_advice(&catalog, u32::MAX, Box::pin(catalog.plan_prune(since_ms)).await).await?;
    let (points, objects, dry_run) =
        (plan.points.len() as u64, plan.objects.len() as u64, args.confirmation.dry_run);
    let amount = format!(
        "{} and {} ({})",
        pluralize(points, "recovery point", "recovery points"),
        pluralize(objects, "object", "objects"),
        format_bytes(plan.bytes)
    );
    if !dry_run {
        let yes = args.confirmation.yes || points + objects == 0;
        confirm(
            yes,
            &format!("Delete {amount}?"),
            &format!("add --yes to delete {amount}"),
            "nothing was deleted",
        )?;
        let bar = ProgressBar::new(points + objects);
        let pruned = catalog.prune(&plan, &|objects| bar.inc(objects)).await;
        bar.finish_and_clear();
        pruned.map_err(local_error)?;
    }
    if out.json() {
        out.value(&json!({ "points": points, "objects": objects, "bytes": plan.bytes, "dry_run": dry_run }))?;
    } else {
        out.line(format_args!("{} {amount}", if dry_run { "would delete" } else { "deleted" }))?;
    }
    Ok(Exit::Ok)
}
