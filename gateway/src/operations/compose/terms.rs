//! What the early check of a composed file has established, and how its upload makes space for it in the quota.

use hay_cluster_client::filer::Put;
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};

use crate::app::App;
use crate::operations::resumable::UploadHandle;

#[derive(Clone, Copy)]
pub(crate) struct WriteTerms {
    /// What the destination requires. A copy with weaker encryption cannot be reused.
    pub(crate) encryption: Encryption,
    /// The bytes of reused chunks that need no quota before the commit, because they count elsewhere.
    pub(crate) credit_bytes: u64,
    pub(crate) upload: UploadEnd,
}

/// When the upload that supplies chunks is aborted. Until then, they count twice against the quota.
#[derive(Clone, Copy)]
pub(crate) enum UploadEnd {
    Never,
    /// Only if the file does not fit beside it.
    IfRefused(UploadHandle),
    /// Before the commit, so that concurrent writes never see the chunks counted twice.
    BeforeCommit(UploadHandle),
}

impl WriteTerms {
    /// Runs `commit_file`. The file's manifest must already have its own references to the upload's chunks.
    pub(super) async fn commit<F>(&self, app: &App, commit_file: impl Fn() -> F) -> Result<Put, Failure>
    where
        F: Future<Output = Result<Put, Failure>>,
    {
        if let UploadEnd::BeforeCommit(upload) = &self.upload {
            // If this fails, the file may still fit.
            let _ = upload.abort(app).await;
        }
        let put = commit_file().await;
        if put.as_ref().is_err_and(|failure| failure.code == ErrorCode::QuotaExceeded)
            && let UploadEnd::IfRefused(upload) = &self.upload
            && upload.abort(app).await.is_ok()
        {
            return commit_file().await;
        }
        put
    }
}
