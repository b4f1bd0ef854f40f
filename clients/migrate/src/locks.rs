//! Gives each copy the retention and the legal hold of its original.

use futures::{TryStreamExt, stream};
use hay_s3::documents::lock;

use crate::error::Result;
use crate::merge::Merge;
use crate::plan::KeyState;
use crate::run::Run;
use crate::s3::Resource;
use crate::settings::Bucket;
use crate::version::Version;

/// The copies are found by listing them, because the version map may be lost or restored from an earlier run.
pub(crate) async fn copy_locks(run: Run<'_>, bucket: &Bucket) -> Result<()> {
    let mut keys = Merge::open(run, bucket).await?;
    let mut count = 0;
    loop {
        run.reporter.step("locking", &bucket.name, count);
        let batch = keys.next_batch().await?;
        if batch.is_empty() {
            return Ok(());
        }
        // A folder marker has no versions to lock.
        let objects = stream::iter(batch.iter().filter(|state| !state.key.ends_with('/')).map(Ok));
        objects.try_for_each_concurrent(run.options.jobs.get(), |state| lock_key(run, bucket, state)).await?;
        count += batch.len() as u64;
    }
}

async fn lock_key(run: Run<'_>, bucket: &Bucket, state: &KeyState) -> Result<()> {
    for (original, copy) in state.copies().into_iter().filter(|(_, copy)| !copy.is_delete_marker()) {
        let result = copy_lock(run, bucket, &state.key, original, copy).await;
        result.map_err(|error| error.about(format!("cannot lock {:?}", state.key)))?;
    }
    Ok(())
}

async fn copy_lock(
    run: Run<'_>,
    bucket: &Bucket,
    key: &str,
    original: &Version,
    copy: &Version,
) -> Result<()> {
    let copy = Resource::object(&bucket.name, key).version(&copy.id);
    let protection = run.source.protection(bucket, key, original).await?;
    let retention = protection.retention;
    let is_held = protection.needs_legal_hold();
    if let Some(retention) = retention {
        run.target.put_document(&copy.subresource("retention"), lock::write_retention(retention)).await?;
    }
    if is_held {
        run.target.put_document(&copy.subresource("legal-hold"), lock::write_hold(is_held)).await?;
    }
    run.reporter.report.lock().counts.locked_versions += u64::from(is_held || retention.is_some());
    Ok(())
}
