//! Server-side copy and concatenation.

use std::sync::Arc;

use hay_cluster_client::filer::labels::NewLabels;
use hay_cluster_client::filer::requests::UploadChunks;
use hay_cluster_client::filer::{Attributes, Condition, Idempotency, NewIds, Put, PutFile, SourceFile};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ContentHash;
use hay_common::model::{EntryInfo, EntryKind};

use super::read::{ChunkPage, FoundEntry, Lookup, look_up};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::operations::compose::{ByteSource, Segment, Target, build_file, retry_on_conflict, without_md5};
use crate::operations::fingerprint::Fingerprint;
use crate::operations::resumable::UploadHandle;
use crate::tasks::run_detached;

/// The file that a native request writes.
#[derive(Clone)]
pub(crate) struct Destination {
    /// The caller, switched to the destination's tree.
    pub(crate) caller: Authenticated,
    pub(crate) path: String,
    pub(crate) condition: Condition,
    pub(crate) idempotency_key: Option<String>,
}

impl Destination {
    /// Starts the fingerprint that identifies an idempotent retry. The handler adds the sources, as they
    /// appear in the request.
    pub(crate) fn fingerprint(&self, operation: &str) -> Fingerprint {
        Fingerprint::new(operation)
            .in_tree(self.caller.tree())
            .with(self.path.as_bytes())
            .with_condition(&self.condition)
    }

    /// Builds the write, without its content.
    pub(crate) fn target(&self, app: &App, attributes: Attributes, fingerprint: Fingerprint) -> Target {
        let fingerprint = fingerprint.finish();
        let put = PutFile {
            condition: self.condition.clone(),
            idempotency: self.idempotency_key.clone().map(|key| Idempotency { key, fingerprint }),
            ..PutFile::new(self.path.clone(), attributes, NewIds::generate(app.deps.random.as_ref()))
        };
        Target { caller: self.caller, put }
    }
}

/// An inclusive byte range. Without `last`, it extends to the end of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ByteRange {
    pub(crate) first: u64,
    pub(crate) last: Option<u64>,
}

impl ByteRange {
    /// Returns the start and exclusive end of the range in a file of `size` bytes.
    fn within(self, size: u64) -> Result<(u64, u64), Failure> {
        let end = self.last.map_or(size, |last| last.saturating_add(1));
        if self.first < end && end <= size {
            return Ok((self.first, end));
        }
        let message = format!("the range to copy extends beyond the source of {size} bytes");
        Err(Failure::new(ErrorCode::RangeNotSatisfiable, message))
    }
}

/// A source file of a copy or concatenation.
pub(crate) struct CopySource {
    pub(crate) file: Lookup,
    pub(crate) range: Option<ByteRange>,
    /// The content hash that the file must have.
    pub(crate) if_match: Option<ContentHash>,
}

impl CopySource {
    /// Looks up the source and checks its content hash and range.
    async fn resolve(&self, app: &App) -> Result<(EntryInfo, Segment, SourceFile), Failure> {
        let (entry, source, version) = self.open(app).await?;
        let segment = select(&source, self.range)?;
        Ok((entry, segment, version))
    }

    pub(super) async fn open(&self, app: &App) -> Result<(EntryInfo, Arc<ByteSource>, SourceFile), Failure> {
        // Requesting a chunk counts as a read, so cross-tenant access is audited.
        let found = look_up(app, self.file.clone(), ChunkPage::at(0).limit(1)).await?;
        let Some(FoundEntry { entry, path, caller, .. }) =
            found.filter(|found| found.entry.kind == EntryKind::File)
        else {
            let message = format!("source {:?} is a directory; copy its files one by one", self.file.path);
            return Err(Failure::new(ErrorCode::IsDirectory, message));
        };
        if self.if_match.is_some_and(|hash| entry.content_hash != Some(hash)) {
            let message = format!("source {:?} does not have the required ETag", self.file.path);
            return Err(Failure::new(ErrorCode::PreconditionFailed, message));
        }
        let (source, version) = ByteSource::file(caller, path, &entry)?;
        Ok((entry, source, version))
    }
}

pub(super) fn select(source: &Arc<ByteSource>, range: Option<ByteRange>) -> Result<Segment, Failure> {
    let size = source.size;
    let (start, end) = range.map_or(Ok((0, size)), |range| range.within(size))?;
    Ok(source.slice(start, end))
}

/// A part of a concatenation.
pub(crate) enum Part {
    File(CopySource),
    Upload(UploadHandle, Option<ByteRange>),
    Zeros(u64),
}

pub(super) async fn open_upload(app: &App, handle: &UploadHandle) -> Result<Arc<ByteSource>, Failure> {
    let upload = handle.open(app).await?;
    // Without a gap, every chunk's number is below the number of chunks.
    let query = UploadChunks { upload: handle.id, from: upload.progress.chunks, with_chunks: false };
    let beyond = app.deps.filer.call(token(&handle.caller), query).await?;
    if !beyond.runs.is_empty() {
        let message =
            format!("upload {} has a gap or is receiving data; send its chunks first", handle.name());
        return Err(Failure::new(ErrorCode::UploadConflict, message));
    }
    Ok(ByteSource::upload(handle, &upload))
}

/// Copies a file or a range of it, even if the client disconnects. The content type and user metadata are
/// inherited unless `target` sets them. A copy of the whole file also inherits its labels.
pub(crate) async fn copy_file(app: &Arc<App>, source: CopySource, target: Target) -> Result<Put, Failure> {
    app.admission.mark_upload();
    let task_app = Arc::clone(app);
    let work = async move {
        let (app, overrides) = (&task_app, &target.put.attributes());
        let _permit = app.admission.request_permit().await?;
        let attempt = || async {
            let (entry, segment, version) = source.resolve(app).await?;
            let attributes = Attributes {
                content_type: overrides.content_type.clone().or(entry.content_type),
                user_metadata: match overrides.user_metadata.is_empty() {
                    true if source.range.is_some() => without_md5(entry.user_metadata),
                    true => entry.user_metadata,
                    false => overrides.user_metadata.clone(),
                },
            };
            let labels = source.range.is_none().then(|| Box::new(NewLabels::OfSource));
            let put = PutFile { labels, ..target.put.clone().with_attributes(attributes) };
            build_file(app, &Target { put, caller: target.caller }, &[segment], &[version]).await
        };
        Box::pin(retry_on_conflict(app, &target, attempt)).await
    };
    Box::pin(run_detached(&app.tasks, work)).await?
}

/// Builds a file from `parts`, even if the client disconnects.
pub(crate) async fn concatenate_files(
    app: &Arc<App>,
    parts: Vec<Part>,
    target: Target,
) -> Result<Put, Failure> {
    app.admission.mark_upload();
    let task_app = Arc::clone(app);
    let work = async move {
        let app = &task_app;
        let _permit = app.admission.request_permit().await?;
        let attempt = || async {
            let (mut segments, mut versions) = (Vec::new(), Vec::new());
            for part in &parts {
                segments.push(match part {
                    Part::File(source) => {
                        let (_, segment, version) = source.resolve(app).await?;
                        versions.push(version);
                        segment
                    }
                    Part::Upload(handle, range) => select(&open_upload(app, handle).await?, *range)?,
                    Part::Zeros(length) => Segment::Zeros(*length),
                });
            }
            build_file(app, &target, &segments, &versions).await
        };
        Box::pin(retry_on_conflict(app, &target, attempt)).await
    };
    run_detached(&app.tasks, work).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_must_lie_within_the_source() {
        let within = |first, last, size| ByteRange { first, last }.within(size).ok();
        assert_eq!(within(0, None, 10), Some((0, 10)));
        assert_eq!(within(9, Some(9), 10), Some((9, 10)));
        for (first, last, size) in [(10, None, 10), (0, Some(10), 10), (0, None, 0), (0, Some(u64::MAX), 10)]
        {
            assert_eq!(within(first, last, size), None, "{first}-{last:?} of {size}");
        }
    }
}
