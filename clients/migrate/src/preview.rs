//! The dry run of one bucket. It reads the attributes of every version, and no data.

use futures::{TryStreamExt, stream};

use crate::error::{Error, Result};
use crate::key::left_out_note;
use crate::options::Options;
use crate::pass::count_source;
use crate::plan::KeyState;
use crate::report::Note;
use crate::run::Reporter;
use crate::s3::Listing;
use crate::settings::Bucket;
use crate::source::Source;

pub(crate) async fn preview(
    source: &Source,
    bucket: &Bucket,
    options: &Options,
    reporter: &Reporter<'_>,
) -> Result<()> {
    let histories = stream::try_unfold(source.list(bucket, ""), |mut listing: Listing<'_>| async move {
        Ok::<_, Error>(listing.next().await?.map(|history| (history, listing)))
    });
    let mut count = 0;
    let previews = histories.try_for_each_concurrent(options.jobs.get(), |history| {
        count += 1;
        reporter.step("reading", &bucket.name, count);
        let mut state = KeyState { key: history.key, source: history.versions, ..KeyState::default() };
        count_source(reporter, bucket, &mut state);
        preview_key(source, bucket, state, reporter)
    });
    previews.await
}

async fn preview_key(
    source: &Source,
    bucket: &Bucket,
    state: KeyState,
    reporter: &Reporter<'_>,
) -> Result<()> {
    for version in state.source.iter().filter(|version| !version.is_delete_marker()) {
        match source.attributes(bucket, &state.key, version).await {
            Ok(attributes) => {
                let encrypted = "it is encrypted, so the target needs a master key, and its ETag may change";
                for text in
                    attributes.differences.into_iter().chain(attributes.is_encrypted.then_some(encrypted))
                {
                    reporter.object_differs(&bucket.name, &state.key, text);
                }
            }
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
