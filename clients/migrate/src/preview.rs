//! The dry run of one bucket. It reads the attributes of every version, and copies no data.

use futures::TryStreamExt;

use crate::error::{Error, Result};
use crate::key::left_out_note;
use crate::pass::count_source;
use crate::plan::KeyState;
use crate::preflight::Preflight;
use crate::report::Note;
use crate::settings::Bucket;
use crate::source::resource_of;
use crate::version::Version;

pub(crate) async fn preview(preflight: Preflight<'_>, bucket: &Bucket) -> Result<()> {
    let Preflight { source, options, reporter, .. } = preflight;
    let histories = source.list(bucket, "").into_stream();
    let mut count = 0;
    let previews = histories.try_for_each_concurrent(options.jobs.get(), |history| {
        count += 1;
        reporter.step("reading", &bucket.name, count);
        let mut state = KeyState { key: history.key, source: history.versions, ..KeyState::default() };
        count_source(reporter, bucket, &mut state);
        preview_key(preflight, bucket, state)
    });
    previews.await?;
    Box::pin(preflight.check(bucket)).await
}

async fn preview_key(preflight: Preflight<'_>, bucket: &Bucket, state: KeyState) -> Result<()> {
    let reporter = preflight.reporter;
    for version in &state.source {
        match preview_version(preflight, bucket, &state.key, version).await {
            Ok(()) => {}
            Err(Error::SourceChanged) => reporter.changing(&bucket.name, &state.key),
            Err(Error::NotCopyable(cause)) => {
                reporter.left_out(left_out_note(&bucket.name, &state, version, &cause))
            }
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => reporter.failed(Note::on_object(&bucket.name, &state.key, error.to_string())),
        }
    }
    Ok(())
}

async fn preview_version(
    preflight: Preflight<'_>,
    bucket: &Bucket,
    key: &str,
    version: &Version,
) -> Result<()> {
    let Preflight { source, target, reporter, .. } = preflight;
    let Some(attributes) = source.examine(bucket, key, version).await? else { return Ok(()) };
    // Only a read shows whether it needs a restore.
    if attributes.may_be_archived {
        let first_byte = 0..version.size.min(1);
        source.reader.md5(&resource_of(bucket, key, version), &attributes.etag, &first_byte).await?;
    }
    if attributes.is_encrypted && !target.has_master_key {
        reporter.failed(Note::on_object(&bucket.name, key, "it is encrypted; give the target a master key"));
    }
    let new_etag = attributes.has_opaque_etag.then_some("its ETag may change, because of its encryption");
    for text in attributes.differences.into_iter().chain(new_etag) {
        reporter.object_differs(&bucket.name, key, text);
    }
    Ok(())
}
