//! Stores a file of which the client has sent only the changed chunks (docs/design/transfers.md).
//!
//! Unlike a copy, the new file does not depend on its source, the *base*. The caller may read the base and states the
//! resulting hash, so the outcome is that of an upload.

use std::sync::Arc;

use hay_api::DeltaSource;
use hay_client::filer::Put;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::EntryInfo;

use super::compose::{StatedDigests, Target, build_stated, retry_on_conflict};
use super::copy::{ByteRange, CopySource, open_upload, select};
use super::resumable::UploadHandle;
use crate::app::App;
use crate::tasks::run_detached;

pub(crate) struct Delta {
    pub(crate) base: CopySource,
    pub(crate) upload: Option<UploadHandle>,
    pub(crate) parts: Vec<(DeltaSource, ByteRange)>,
    pub(crate) stated: StatedDigests,
}

/// The chunks of an imported file must not outlast its share, and those of an SSE-C object are not its data.
pub(crate) fn can_be_base(entry: &EntryInfo) -> bool {
    entry.is_irrevocable && !entry.is_ciphertext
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

    async fn attempt(&self, app: &Arc<App>, target: &Target) -> Result<Put, Failure> {
        let (entry, base, _) = self.base.open(app).await?;
        if !can_be_base(&entry) {
            let message = format!(
                "{:?} cannot be a base, because it may come from a revocable share or uses SSE-C; send the whole file",
                self.base.file.path
            );
            return Err(Failure::new(ErrorCode::PreconditionFailed, message));
        }
        let upload = match &self.upload {
            Some(handle) => Some(open_upload(app, handle).await?),
            None => None,
        };
        let no_upload =
            || Failure::new(ErrorCode::InvalidArgument, "a part refers to the upload; name it in `upload`");
        let mut segments = Vec::new();
        for (source, range) in &self.parts {
            let source =
                if *source == DeltaSource::Base { &base } else { upload.as_ref().ok_or_else(no_upload)? };
            segments.push(select(source, Some(*range))?);
        }
        Box::pin(build_stated(app, target, &segments, &[], Some(self.stated))).await
    }
}
