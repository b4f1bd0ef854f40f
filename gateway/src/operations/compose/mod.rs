//! Server-side copy, concatenation, append and overwrite (docs/design/contents.md).
//!
//! Each builds a new manifest from ranges of existing files and new bytes. Whole chunks in the same tree gain
//! a reference, and no data moves. Partial chunks are read and stored again. Between trees all data is
//! copied, because one tenant's reference to a content does not entitle another to it.
//!
//! A chunk under 1 MiB is merged with the data that follows, so edits do not fragment a file. For an encrypted
//! destination each chunk is checked, because manifests do not record encryption.
//!
//! A body over 64 KiB is first stored as a temporary upload without a path, so a slow append neither blocks others nor
//! has to be resent.

mod append;
mod base;
mod chunk_count;
mod manifest;
mod md5;
mod prefix;
mod source;
mod tail;
mod terms;

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::filer::{BeginResult, Put, SourceFile};
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::limits::FILE_BYTES_MAX;
use hay_common::model::Md5;
use hay_common::retry::RetryPolicy;

pub(crate) use self::append::Append;
pub(crate) use self::chunk_count::check_delta_segments;
pub(crate) use self::manifest::Target;
pub(crate) use self::md5::{read_md5, without_md5};
pub(crate) use self::prefix::starts_with;
pub(crate) use self::source::{ByteSource, Segment};
pub(crate) use self::terms::{UploadEnd, WriteTerms};
use crate::app::App;
use crate::identity::auth::token;
use crate::limits::COMPOSED_CHUNK_BYTES_MIN;
use crate::transfer::ingest::links::follow_link;

/// What a client states about the data that it has sent.
#[derive(Clone, Copy)]
pub(crate) struct StatedDigests {
    /// The required content hash of the chunks as sent.
    pub(crate) hash: ContentHash,
    /// It is not verified, because its purpose is to spare the reread.
    pub(crate) md5: Option<Md5>,
}

/// Retry policy for a source that changed during the operation. Other gateways may be appending to it too.
const CONFLICT_RETRIES: RetryPolicy = RetryPolicy {
    attempts_max: 60,
    initial_delay: Duration::from_millis(2),
    max_delay: Duration::from_millis(250),
};

/// Runs `attempt_once`, and retries it if a source changed meanwhile. A retry under the same
/// `Idempotency-Key` returns the first response, whatever has happened to the sources.
///
/// # Errors
/// Returns the error of `attempt_once`, or `source_changed` when the attempts are exhausted.
pub(crate) async fn retry_on_conflict<F>(
    app: &App,
    target: &Target,
    attempt_once: impl Fn() -> F,
) -> Result<Put, Failure>
where
    F: Future<Output = Result<Put, Failure>>,
{
    if target.put.idempotency.is_some() {
        let ticket = app.deps.filer.session().await?.ticket();
        let outcome = app.deps.filer.begin(token(&target.caller), &ticket, &target.put, None, None).await;
        // Any error will recur in the attempt below.
        if let Ok(BeginResult::Finished(put)) = outcome {
            return Ok(put);
        }
    }
    let mut attempt = 0;
    loop {
        let error = match attempt_once().await {
            Err(error) if is_retryable(error.code) => error,
            result => return result,
        };
        attempt += 1;
        let Some(pause) = CONFLICT_RETRIES.pause(attempt, app.deps.random.as_ref()) else {
            return Err(error);
        };
        tokio::time::sleep(pause).await;
    }
}

/// Whether the error means that nothing was done and a retry may succeed.
fn is_retryable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::SourceChanged
            | ErrorCode::CopyGone
            | ErrorCode::SessionExpired
            | ErrorCode::SequencePassed
    )
}

/// Builds a file from `segments`. `versions` identifies the source files as they were read, and the commit
/// fails if one has changed. A link in the destination path is followed.
///
/// # Errors
/// Returns `source_changed` if a source has changed, or any error from the volume servers or the filer.
pub(crate) async fn build_file(
    app: &Arc<App>,
    target: &Target,
    segments: &[Segment],
    versions: &[SourceFile],
) -> Result<Put, Failure> {
    match Box::pin(build_at(app, target, segments, versions, None, None)).await {
        Err(error) if error.code == ErrorCode::IsLink => {
            let target = link_target(app, target, error).await?;
            Box::pin(build_at(app, &target, segments, versions, None, None)).await
        }
        result => result,
    }
}

/// Returns the same write at the target of the link that caused `error`.
pub(crate) async fn link_target(app: &App, target: &Target, error: Failure) -> Result<Target, Failure> {
    let (path, caller) = follow_link(&app.writes, &target.caller, &target.put.path, error).await?;
    let mut target = target.clone();
    target.caller = caller;
    target.put.path = path;
    Ok(target)
}

/// Like [`build_file`], but follows no link. With `stated` digests, no segment may be empty, and each ends a chunk.
/// With `terms`, the caller has already checked the write.
pub(crate) async fn build_at(
    app: &Arc<App>,
    target: &Target,
    segments: &[Segment],
    versions: &[SourceFile],
    stated: Option<StatedDigests>,
    terms: Option<WriteTerms>,
) -> Result<Put, Failure> {
    let size = segments.iter().fold(0, |total: u64, segment| total.saturating_add(segment.size()));
    if size > FILE_BYTES_MAX {
        return Err(Failure::new(
            ErrorCode::TooLarge,
            format!("the file exceeds the limit of {FILE_BYTES_MAX} bytes"),
        ));
    }
    let (filer, caller) = (&app.deps.filer, token(&target.caller));
    let session = filer.session().await?;
    if let [Segment::SourceRange(source_range)] = segments
        && stated.is_none()
        && let Some(content) = source_range.content()
        && source_range.source.is_in_tree_of(app, &target.caller).await?
    {
        let md5 = md5::composed_md5(app, segments, versions).await?;
        let put = target.put.clone();
        match filer.compose(caller, &session.ticket(), put, content, versions.to_vec(), md5).await {
            // The existing copies are unreliable or lack the required encryption. Their data can still be
            // read and stored again.
            Err(missing_copy) if missing_copy.code == ErrorCode::CopyGone => {}
            result => return result,
        }
    }
    let mut encryption = Encryption::None;
    let is_append = matches!(segments, [Segment::SourceRange(first), ..] if first.is_extended);
    if terms.is_none() && (is_append || size > COMPOSED_CHUNK_BYTES_MIN as u64) {
        // Check the write before any data is copied, and learn which chunks may be reused.
        match filer.begin(caller, &session.ticket(), &target.put, None, Some(size)).await? {
            BeginResult::Finished(put) => return Ok(put),
            BeginResult::Proceed { required_encryption: required, .. } => {
                encryption = required.map_or(Encryption::None, |required| required.encryption)
            }
        }
    }
    let md5 = match stated.and_then(|stated| stated.md5) {
        Some(md5) => Some(md5),
        None => md5::composed_md5(app, segments, versions).await?,
    };
    manifest::ManifestBuilder::new(
        app,
        target,
        session,
        size,
        terms.unwrap_or(WriteTerms { encryption, credit_bytes: 0, upload: UploadEnd::Never }),
        md5,
        stated.map(|stated| stated.hash),
    )
    .build(segments, versions)
    .await
}
