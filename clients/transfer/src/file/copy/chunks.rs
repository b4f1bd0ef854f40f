//! Copies a file as a delta whose chunks are exactly those of the source.

use std::sync::Arc;

use hay_api::DeltaRequest;
use hay_common::error::{ErrorCode, Remedy};
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client, Part, Precondition};
use hay_transfer_types::{Error, ErrorKind};

use super::fill::{Fill, Sent};
use super::labels::{self, SourceLabels};
use super::stores::{Attempt, Copied, CopyError};
use super::upload::{Upload, find_interrupted, has_room};
use crate::plan::parts::Plan;
use crate::store::chunk_list::ChunkList;
use crate::store::download::DownloadError;
use crate::store::lost;

pub(super) async fn copy(attempt: Attempt<'_>) -> Result<Copied, CopyError> {
    let Attempt { stores, file, .. } = attempt;
    let target = &stores.target.client;
    let (source, reported, base) = tokio::join!(
        ChunkList::fetch(&stores.source.client, &file.from),
        labels::read(attempt),
        find_base(target, file.base.as_ref())
    );
    let source = source.map_err(CopyError::of_source)?;
    let base = base.map_err(CopyError::of_target)?;
    if file.unless_equal && is_equal(target, &file.to, &source, base.as_deref()).await? {
        return Ok(Copied::Equal);
    }
    let labels = SourceLabels::new(attempt, reported?, source.content.etag).await?;
    let bytes = source.content.size;
    let mut transfer = Transfer { attempt, target, source, labels, upload: None, sent: Sent::default() };
    let stored = Box::pin(transfer.store(base.as_deref())).await;
    if let Some(upload) = transfer.upload.filter(|_| !stored.as_ref().is_err_and(is_resumable)) {
        // If this fails, the upload expires.
        let _ = target.abort_upload(&upload.id).await;
    }
    stored?;
    Ok(Copied::Stored {
        bytes,
        reused_bytes: bytes.saturating_sub(transfer.sent.plain_bytes),
        sent_bytes: transfer.sent.wire_bytes,
        gaps: transfer.labels.gaps(attempt).await,
    })
}

/// Returns `None` if the base is missing, or cannot be read or reused.
async fn find_base(target: &Client, path: Option<&RemotePath>) -> Result<Option<Arc<ChunkList>>, Error> {
    let Some(path) = path else { return Ok(None) };
    let base = match ChunkList::fetch(target, path).await {
        Ok(base) if base.is_reusable => base,
        Err(DownloadError::Api(error)) if error.is_transient() => return Err(error.into()),
        _ => return Ok(None),
    };
    // Only sending its data heals a lost file.
    Ok(lost::relative_paths(target, path).await?.is_empty().then_some(base))
}

async fn is_equal(
    target: &Client,
    to: &RemotePath,
    source: &ChunkList,
    base: Option<&ChunkList>,
) -> Result<bool, CopyError> {
    if base.is_some_and(|base| base.path == *to && base.content != source.content) {
        return Ok(false);
    }
    // A file behind a link is not a copy.
    match target.resolve_node(to).await {
        Err(error) if error.is_transient() => Err(CopyError::of_target(error)),
        found => Ok(found.is_ok_and(|(node, behind_link)| {
            behind_link.is_none() && node.etag == Some(source.content.etag)
        })),
    }
}

/// One version on its way to the target.
struct Transfer<'a> {
    attempt: Attempt<'a>,
    target: &'a Client,
    source: Arc<ChunkList>,
    labels: SourceLabels,
    upload: Option<Upload>,
    sent: Sent,
}

impl Transfer<'_> {
    async fn store(&mut self, base: Option<&ChunkList>) -> Result<(), CopyError> {
        let file = self.attempt.file;
        if self.source.content.size == 0 {
            // A delta cannot be empty.
            let write =
                self.target.compose(&file.to, &[Part::Zeros(0)], &self.source.attributes, Precondition::None);
            return self.attempt.publish(write).await.map(drop).map_err(CopyError::of_target);
        }
        let request = self.send(base).await?;
        let written = match self.publish(&request).await {
            Err(error) if !request.base.is_empty() && may_concern_base(&error) => {
                self.attempt.progress.rewind();
                let request = self.send(None).await?;
                self.publish(&request).await
            }
            written => written,
        };
        written.map_err(CopyError::of_target)
    }

    async fn publish(&self, request: &DeltaRequest) -> Result<(), ApiError> {
        let write = |labels| async move {
            let mut request = request.clone();
            request.labels = labels;
            self.target.write_last_delta(&request).await.map(drop)
        };
        self.labels.publish(self.attempt, write).await
    }

    /// Continues or starts an upload, if the quota allows the delta.
    async fn open_upload(&mut self, plan: &Plan, request: &mut DeltaRequest) -> Result<Upload, CopyError> {
        let target = self.target;
        let to = &self.attempt.file.to;
        self.upload = find_interrupted(target, to).await.map_err(CopyError::of_target)?;
        request.upload = self.upload.as_ref().map(|upload| upload.id.clone());
        let mut needed_bytes = self.source.content.size;
        for (number, placed) in &plan.missing {
            if !self.upload.as_ref().is_some_and(|upload| upload.has(*number, placed)) {
                needed_bytes += placed.size();
            }
        }
        // With room for both the chunks and the file, the exact check is unnecessary. The write reports other errors.
        if !has_room(target, to, needed_bytes).await
            && let Err(error) = target.check_delta(request).await
            && error.code() == Some(ErrorCode::QuotaExceeded)
        {
            return Err(CopyError::of_target(error));
        }
        match self.upload.take() {
            Some(upload) => Ok(upload),
            None => Upload::begin(target, to).await.map_err(CopyError::of_target),
        }
    }

    /// Sends the chunks that `base` lacks, and returns the request that publishes the file.
    async fn send(&mut self, base: Option<&ChunkList>) -> Result<DeltaRequest, CopyError> {
        let attempt = self.attempt;
        let plan = Plan::new(&self.source.chunks, base.map_or(&[], |base| &base.chunks));
        attempt.progress.skip(plan.reused_bytes);
        let mut request = self.request(&plan, base);
        if !plan.missing.is_empty() {
            let upload = self.open_upload(&plan, &mut request).await?;
            let upload = self.upload.insert(upload);
            request.upload = Some(upload.id.clone());
            self.sent += Fill { attempt, upload, source: &self.source, base }.run(plan).await?;
        }
        Ok(request)
    }

    /// The request that publishes the file, without its upload and labels.
    fn request(&self, plan: &Plan, base: Option<&ChunkList>) -> DeltaRequest {
        let mut request = DeltaRequest::default();
        if let Some(base) = base.filter(|_| plan.reused_bytes > 0) {
            request.base = base.path.absolute();
            request.base_etag = base.content.etag.to_string();
        }
        request.path = self.attempt.file.to.absolute();
        request.parts.clone_from(&plan.parts);
        request.etag = self.source.content.etag.to_string();
        request.md5.clone_from(&self.source.md5);
        request.content_type.clone_from(&self.source.attributes.content_type);
        request.metadata.clone_from(&self.source.attributes.metadata);
        request
    }
}

/// A base can change or become unreadable in many ways, so this names the refusals that more data cannot cure.
fn may_concern_base(error: &ApiError) -> bool {
    let unrelated = [
        ErrorCode::InvalidArgument,
        ErrorCode::Overloaded,
        ErrorCode::QuotaExceeded,
        ErrorCode::StorageFull,
        ErrorCode::TooLarge,
    ];
    error.code().is_some_and(|code| !unrelated.contains(&code))
}

/// Whether the next attempt is likely to use the chunks that have arrived.
fn is_resumable(error: &CopyError) -> bool {
    let (CopyError::Source(error) | CopyError::Target(error)) = error;
    let is_temporary =
        |code: ErrorCode| code != ErrorCode::StorageFull && code.remedy() == Remedy::RetryLater;
    match error.kind {
        ErrorKind::Unreachable | ErrorKind::Tls | ErrorKind::Changed => true,
        ErrorKind::Server(code) => is_temporary(code),
        _ => false,
    }
}
