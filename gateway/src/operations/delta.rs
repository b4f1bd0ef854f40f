//! Stores a file of which the client has sent only the changed chunks (docs/design/contents.md).
//!
//! Unlike a copy, the new file does not depend on its source, the *base*. The caller may read the base and states the
//! resulting hash, so the outcome is that of an upload.
//!
//! Chunks of the upload, and of a base that the new file replaces, already count against the quota. The new manifest
//! gets *credit* for them until its commit.
//!
//! - Only a readable file gives credit, and only if the base has its ETag. The caller then knows these chunks, so a
//!   refusal reveals nothing about the tenant's other contents.
//! - The credit is at most the size of its source. A repeated range counts again, or one file could grow exponentially
//!   under a quota on distinct bytes.
//! - Bytes that the gateway stores again get none, because they may be new contents.
//! - The upload gives way. Under a quota, the gateway aborts it just before the commit, so that concurrent writes never
//!   see its chunks counted twice. If the client has not allowed that, it waits until the commit is refused. Only an
//!   upload with a SHA-256 of zeros gives credit, because it can never become a file of its own.
//! - A kept version counts in full under a logical quota. With the trash or versioning, an edit therefore needs quota
//!   for the whole new file. One query predicts this, before the manifest is built and for a client's dry run.
//!
//! A delta has its own route because a concatenation merges short chunks. Without merging, the client can predict the
//! ETag, and the gateway checks it before publishing.

use std::sync::Arc;

use hay_api::{DeltaPart, DeltaSource};
use hay_cluster_client::filer::Put;
use hay_cluster_client::filer::leases::DeltaCheck;
use hay_common::error::{ErrorCode, Failure};

use super::compose::{
    ByteSource, Segment, StatedDigests, Target, UploadEnd, WriteTerms, build_at, check_delta_segments,
    link_target, retry_on_conflict, starts_with,
};
use super::copy::{ByteRange, CopySource, open_upload, select};
use super::replaced::Replaced;
pub(crate) use super::replaced::can_be_base;
use super::resumable::UploadHandle;
use crate::app::App;
use crate::identity::auth::token;
use crate::limits::DELTA_COMPARED_BYTES_MAX;
use crate::tasks::run_detached;

pub(crate) struct Delta {
    pub(crate) base: Option<CopySource>,
    pub(crate) upload: Option<UploadHandle>,
    /// Whether the client needs the upload for nothing else.
    pub(crate) is_last_use: bool,
    pub(crate) parts: Vec<DeltaPart>,
    pub(crate) stated: StatedDigests,
}

impl Delta {
    /// Builds the file, even if the client disconnects.
    pub(crate) async fn store(self, app: &Arc<App>, target: Target) -> Result<Put, Failure> {
        app.admission.mark_upload();
        let task_app = Arc::clone(app);
        let work = async move {
            let app = &task_app;
            let _permit = app.admission.request_permit().await?;
            Box::pin(retry_on_conflict(app, &target, || self.attempt(app, &target))).await
        };
        run_detached(&app.tasks, work).await?
    }

    /// Checks that the quotas allow the file, and an upload of the bytes that have not arrived yet.
    pub(crate) async fn check(&self, app: &App, target: &Target) -> Result<(), Failure> {
        match self.check_at(app, target).await {
            Err(error) if error.code == ErrorCode::IsLink => {
                self.check_at(app, &link_target(app, target, error).await?).await
            }
            checked => checked,
        }
    }

    async fn check_at(&self, app: &App, target: &Target) -> Result<(), Failure> {
        let replaced = Replaced::find(app, target.caller, &target.put.path).await;
        self.admit(app, target, replaced.as_ref()).await.map(drop)
    }

    async fn attempt(&self, app: &Arc<App>, target: &Target) -> Result<Put, Failure> {
        let segments = self.segments(app).await?;
        match Box::pin(self.build(app, target, &segments)).await {
            Err(error) if error.code == ErrorCode::IsLink => {
                Box::pin(self.build(app, &link_target(app, target, error).await?, &segments)).await
            }
            result => result,
        }
    }

    async fn build(&self, app: &Arc<App>, target: &Target, segments: &[Segment]) -> Result<Put, Failure> {
        Box::pin(check_write(app, target)).await?;
        check_delta_segments(segments)?;
        let replaced = Replaced::find(app, target.caller, &target.put.path).await;
        let terms = match self.admit(app, target, replaced.as_ref()).await {
            Err(error) if matches!(error.code, ErrorCode::QuotaExceeded | ErrorCode::IsLink) => {
                return Err(error);
            }
            // Any other cause recurs in the write's own check.
            terms => terms.ok(),
        };
        let mut target = target.clone();
        let mut versions = Vec::new();
        if let Some(replaced) = replaced
            && self.is_append(app, segments, &replaced).await
        {
            target.caller = target.caller.appending();
            // The commit fails if it would replace another version than the one that was compared.
            versions.push(replaced.version);
        }
        build_at(app, &target, segments, &versions, Some(self.stated), terms).await
    }

    /// Computes the credit, and checks that the rest fits the quotas.
    async fn admit(
        &self,
        app: &App,
        target: &Target,
        replaced: Option<&Replaced>,
    ) -> Result<WriteTerms, Failure> {
        let size = total_bytes(&self.parts);
        let base_bytes = total_bytes(self.parts.iter().filter(|part| part.source == DeltaSource::Base));
        let base = replaced.filter(|replaced| self.is_base(replaced));
        // Parts may repeat a range, which then counts again.
        let reused_bytes = base.map_or(0, |base| base_bytes.min(base.source.size));
        let upload = self.disposable_upload(app, target).await?;
        let uploaded_bytes = upload.map_or(0, |(_, bytes)| bytes.min(size - base_bytes));
        let skips_trash = replaced
            .is_some_and(|replaced| replaced.version.hash == self.stated.hash || self.may_append(replaced));
        let check =
            DeltaCheck { path: target.put.path.clone(), size, uploaded_bytes, reused_bytes, skips_trash };
        let prospect = app.deps.filer.call(token(&target.caller), check).await?;
        let upload = match upload {
            Some((handle, _)) if self.is_last_use && prospect.has_quota => UploadEnd::BeforeCommit(handle),
            Some((handle, _)) => UploadEnd::IfRefused(handle),
            None => UploadEnd::Never,
        };
        Ok(WriteTerms {
            encryption: prospect.encryption,
            credit_bytes: reused_bytes + uploaded_bytes,
            upload,
        })
    }

    /// Returns the upload and its size, if it counts in the target's tree and can never become a file of its own.
    async fn disposable_upload(
        &self,
        app: &App,
        target: &Target,
    ) -> Result<Option<(UploadHandle, u64)>, Failure> {
        let Some(handle) = self.upload else { return Ok(None) };
        let upload = handle.open(app).await?;
        let is_disposable = upload.digest == Some([0; 32])
            && ByteSource::upload(&handle, &upload).is_in_tree_of(app, &target.caller).await?;
        Ok(is_disposable.then_some((handle, upload.progress.bytes)))
    }

    /// Whether the base has the chunks of `replaced`, under whichever name.
    fn is_base(&self, replaced: &Replaced) -> bool {
        self.base.as_ref().is_some_and(|base| base.if_match == Some(replaced.version.hash))
    }

    /// The leading parts that leave bytes of `replaced` where they are.
    fn unchanged_parts(&self, replaced: &Replaced) -> impl Iterator<Item = &DeltaPart> {
        let is_base = self.is_base(replaced);
        let mut position = 0;
        self.parts.iter().take_while(move |part| {
            let is_unchanged = is_base && part.source == DeltaSource::Base && part.offset == position;
            position = part.offset.saturating_add(part.length);
            is_unchanged
        })
    }

    /// Whether the new file is longer, and so little of `replaced` is in doubt that it can be compared.
    fn may_append(&self, replaced: &Replaced) -> bool {
        let old_bytes = replaced.source.size;
        let doubtful_bytes = old_bytes.saturating_sub(total_bytes(self.unchanged_parts(replaced)));
        total_bytes(&self.parts) > old_bytes && doubtful_bytes <= DELTA_COMPARED_BYTES_MAX
    }

    /// Whether the new file certainly starts with all of `replaced`.
    async fn is_append(&self, app: &App, segments: &[Segment], replaced: &Replaced) -> bool {
        let offset = total_bytes(self.unchanged_parts(replaced));
        let rest = segments.get(self.unchanged_parts(replaced).count()..).unwrap_or_default();
        self.may_append(replaced) && starts_with(app, rest, &replaced.source, offset).await.unwrap_or(false)
    }

    /// Opens the sources, and returns one segment for each part.
    async fn segments(&self, app: &App) -> Result<Vec<Segment>, Failure> {
        let base = self.open_base(app).await?;
        let upload = match &self.upload {
            // Byte offsets need an upload without gaps, and chunk numbers do not.
            Some(handle) if self.parts.iter().any(|part| part.source == DeltaSource::Upload) => {
                Some(open_upload(app, handle).await?)
            }
            Some(handle) => Some(ByteSource::upload(handle, &handle.open(app).await?)),
            None => None,
        };
        let mut segments = Vec::new();
        for part in &self.parts {
            let (source, first) = match part.source {
                DeltaSource::Base => (require(base.as_ref(), "base")?, part.offset),
                DeltaSource::Chunks => {
                    (require(upload.as_ref(), "upload")?.starting_at_piece(part.offset)?, 0)
                }
                _ => (require(upload.as_ref(), "upload")?, part.offset),
            };
            let last = first.saturating_add(part.length.saturating_sub(1));
            segments.push(select(&source, Some(ByteRange { first, last: Some(last) }))?);
        }
        Ok(segments)
    }

    async fn open_base(&self, app: &App) -> Result<Option<Arc<ByteSource>>, Failure> {
        let Some(base) = &self.base else { return Ok(None) };
        let (entry, source, _) = base.open(app).await?;
        if !can_be_base(&entry) {
            let message = format!(
                "{:?} cannot be a base, because it may come from a revocable share or uses SSE-C; send the whole file",
                base.file.path
            );
            return Err(Failure::new(ErrorCode::PreconditionFailed, message));
        }
        Ok(Some(source))
    }
}

fn total_bytes<'p>(parts: impl IntoIterator<Item = &'p DeltaPart>) -> u64 {
    parts.into_iter().map(|part| part.length).fold(0, u64::saturating_add)
}

/// Refuses a failed precondition, an impossible path or forbidden tags before any data is copied. The upload then still
/// exists, so the client can repeat the request.
async fn check_write(app: &App, target: &Target) -> Result<(), Failure> {
    let ticket = app.deps.filer.session().await?.ticket();
    match app.deps.filer.begin(token(&target.caller), &ticket, &target.put, None, None).await {
        // This check of the quotas knows nothing of the credit.
        Err(error) if error.code == ErrorCode::QuotaExceeded => Ok(()),
        begun => begun.map(drop),
    }
}

fn require(source: Option<&Arc<ByteSource>>, field: &str) -> Result<Arc<ByteSource>, Failure> {
    source.cloned().ok_or_else(|| {
        Failure::new(
            ErrorCode::InvalidArgument,
            format!("a part refers to the {field}; name it in `{field}`"),
        )
    })
}
