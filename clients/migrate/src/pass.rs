//! A pass over one bucket, one batch of keys at a time.
//!
//! A pass merges three sorted streams and streams the bodies, so its memory depends on neither the number of keys
//! nor the size of an object.
//!
//! A copy has its original's time to the millisecond, which only an administrator can write. Before a batch changes
//! anything, the times and sizes of its versions are synced to the map. After a kill, the next run therefore
//! recognises every copy, even if the source has deleted the original. Any other version is another client's, and
//! its key is left alone. A marker in the user metadata would be visible to applications, and a delete marker
//! cannot have one.

use futures::{StreamExt, stream};
use hay_metadata::s3::{Setting, Versioning};
use hay_s3::documents::write_setting;

use crate::error::{Error, Result};
use crate::key::{Depth, Updater};
use crate::limits::CONSECUTIVE_FAILURES_MAX;
use crate::merge::Merge;
use crate::plan::KeyState;
use crate::report::{Event, Note};
use crate::run::{Reporter, Run};
use crate::s3::Resource;
use crate::settings::Bucket;
use crate::state::MapWriter;
use crate::version::{History, Mapping};

/// Makes the objects of the buckets equal to the source's.
pub(crate) async fn pass_all(run: Run<'_>, buckets: &[Bucket], depth: Depth) -> Result<()> {
    for bucket in buckets {
        Box::pin(pass(run, bucket, depth))
            .await
            .map_err(|error| error.about(format!("bucket {}", bucket.name)))?;
    }
    Ok(())
}

async fn pass(run: Run<'_>, bucket: &Bucket, depth: Depth) -> Result<()> {
    run.target.create_bucket(&bucket.name).await?;
    let updater = Updater { run, bucket, depth, versioning: bucket.versioning };
    if bucket.versioning != Versioning::Suspended {
        return scan(updater).await;
    }
    // The history needs versioning. A current null version must then be written without it, so that the next write
    // replaces it, as in the source.
    let notify = |event: Event<'_>| run.reporter.forward_progress(event);
    let reporter = Reporter::new(&notify);
    scan(Updater { run: Run { reporter: &reporter, ..run }, versioning: Versioning::Enabled, ..updater })
        .await?;
    run.reporter.add_work_of(&reporter);
    scan(updater).await
}

/// Counts a key's versions in the source, after dropping those that the target does not have.
pub(crate) fn count_source(reporter: &Reporter<'_>, bucket: &Bucket, state: &mut KeyState) {
    if state.drop_folder_history() {
        reporter.object_differs(&bucket.name, &state.key, "a folder marker keeps only its current version");
    }
    let counts = &mut reporter.report.lock().counts;
    for version in &state.source {
        counts.source_versions += 1;
        counts.source_bytes = counts.source_bytes.saturating_add(version.size);
    }
}

async fn scan(updater: Updater<'_>) -> Result<()> {
    let Updater { run, bucket, versioning, .. } = updater;
    if versioning != Versioning::Off {
        let document = write_setting(&Setting::Versioning(versioning), "")?;
        run.target.put_document(&Resource::new(&bucket.name).subresource("versioning"), document).await?;
    }
    let mut keys = Merge::open(run, bucket).await?;
    if keys.has_source_become_empty().await? && !run.options.allows_empty {
        let text = "the source now lists nothing, and the copies stay; to delete them, add --allow-empty";
        run.reporter.failed(Note::on_bucket(&bucket.name, text));
        return Ok(());
    }
    let mut map = MapWriter::replacing(&keys.map)?;
    let mut count = 0;
    loop {
        run.reporter.step("comparing", &bucket.name, count);
        let mut batch = keys.next_batch().await?;
        if batch.is_empty() {
            return map.finish();
        }
        for state in &mut batch {
            count_source(run.reporter, bucket, state);
            state.add_intents();
        }
        if batch.iter().any(|state| state.plan().has_changes()) {
            map.save_batch(&batch.iter().map(line_of).collect::<Vec<_>>())?;
        }
        update_batch(updater, &mut batch).await?;
        batch.iter().try_for_each(|state| map.append(&line_of(state)))?;
        count += batch.len() as u64;
    }
}

fn line_of(state: &KeyState) -> History<Mapping> {
    History { key: state.key.clone(), versions: state.mappings.clone() }
}

async fn update_batch(updater: Updater<'_>, batch: &mut [KeyState]) -> Result<()> {
    let Run { reporter, options, .. } = updater.run;
    let updates =
        batch.iter_mut().map(|state| async move { (Box::pin(updater.update(state)).await, &state.key) });
    let mut results = stream::iter(updates).buffer_unordered(options.jobs.get());
    let mut failures = 0;
    while let Some((result, key)) = results.next().await {
        let note = |text: String| Note::on_object(&updater.bucket.name, key, text);
        match result {
            Ok(()) => failures = 0,
            Err(Error::SourceChanged) => reporter.changing(&updater.bucket.name, key),
            Err(Error::NotCopyable(cause)) => reporter.left_out(note(cause)),
            Err(error) if error.is_fatal() || failures == CONSECUTIVE_FAILURES_MAX => return Err(error),
            Err(error) => {
                failures += 1;
                reporter.failed(note(error.to_string()));
            }
        }
    }
    Ok(())
}
