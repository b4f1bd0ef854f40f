//! `hay offsite status --from` and `verify`, which examine the bucket.

use std::path::Path;

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::date::rfc3339;
use hay_common::units::{format_bytes, format_duration, pluralize};
use hay_offsite::{Catalog, OffsiteError, Point};
use serde_json::json;

use super::flags::{Source, VerifyArgs};
use super::rebuild::{catch_up, describe_missing, now_ms, rebuild, substitute, temporary, with_advice};
use super::saved_key;
use crate::offline::local_error;

pub(super) async fn status(source: &Source, out: Output) -> Result<Exit, CommandError> {
    let repository = source.connect()?;
    let catalog = repository.catalog(0).await.map_err(local_error)?;
    let newest = with_advice(&catalog, u32::MAX, catalog.find(None).await).await?;
    let oldest = catalog.oldest().await.map_err(local_error)?.unwrap_or(newest);
    let bytes: u64 = repository.list_data().await.map_err(local_error)?.0.values().sum();
    let age_ms = now_ms().saturating_sub(newest.time_ms);
    let point = newest.number;
    let [newest, oldest] = [newest.time_ms, oldest.time_ms].map(rfc3339);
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
    let is_equal = async {
        let replayed = catch_up(dir, catalog, &earlier).await?;
        let digest = replayed.digest()?;
        replayed.clear()?;
        let loaded = catch_up(dir, catalog, &Point { base: point.base, ..earlier }).await?;
        Ok(loaded.digest()? == digest)
    };
    match is_equal.await {
        Ok(true) => Ok(true),
        Ok(false) => Err(OffsiteError::other(format!(
            "the commands in the bucket do not reproduce the metadata of {}; run `hay fsck --cluster` on the store",
            rfc3339(earlier.time_ms)
        ))),
        Err(OffsiteError::Damaged { .. }) => {
            std::fs::remove_dir_all(dir).map(|()| false).map_err(OffsiteError::other)
        }
        Err(other) => Err(other),
    }
}

fn with_remedy(problem: String) -> CommandError {
    CommandError::local(format!(
        "{problem}\nIf the store still runs, `hay offsite audit` has it ship replacements. Leave the damaged objects \
         in the bucket, because earlier points need their intact parts."
    ))
}

pub(super) async fn verify(args: &VerifyArgs, out: Output) -> Result<Exit, CommandError> {
    let repository = args.point.source.connect_patiently(&args.point.retries, out)?;
    let catalog = repository.catalog(0).await.map_err(local_error)?;
    let point = args.point.find(&catalog).await?;
    let (temp, _lock) = temporary(&args.temp_dir)?;
    let dir = temp.path().join("metadata");
    let is_compared =
        with_advice(&catalog, point.number, Box::pin(compare_bases(&dir, &catalog, &point)).await).await?;
    let mut rebuilt = rebuild(&dir, &catalog, &point, 0, 0).await;
    if let Err(damage @ OffsiteError::Damaged { .. }) = &rebuilt {
        let from_earlier_base = substitute(&catalog, point.number, damage, false, out).await;
        let from_earlier_base = from_earlier_base.map_err(|error| with_remedy(error.message))?;
        rebuilt = rebuild(&dir, &catalog, &from_earlier_base, 0, 0).await;
    }
    let mut detached = rebuilt.map_err(local_error)?;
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
    let time = rfc3339(point.time_ms);
    let contents = &detached.contents;
    let key_confirmed = match &contents.unconfirmed_key {
        // The point may be older than the confirmation.
        Some(fingerprint) if !repository.is_key_confirmed(fingerprint).await.unwrap_or(false) => {
            Some(saved_key::confirm(&repository, args.point.source.key_path()?, fingerprint, out).await)
        }
        _ => None,
    };
    if out.json() {
        out.value(&json!({ "time": time, "point": point.number, "contents": contents.copies, "bytes": contents.bytes, "data_read": args.data, "bases_compared": is_compared, "key_confirmed": key_confirmed }))?;
    } else {
        let count = pluralize(contents.copies, "content", "contents");
        let bytes = format_bytes(contents.bytes);
        let check = if args.data { "read" } else { "present; --data reads them" };
        out.line(format_args!("the point of {time} can be restored: {count} ({bytes}) {check}"))?;
        if key_confirmed == Some(true) {
            out.line("the cluster key is confirmed as saved; keep this file outside the site")?;
        }
    }
    Ok(Exit::Ok)
}
