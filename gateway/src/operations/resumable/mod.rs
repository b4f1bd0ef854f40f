//! Resumable uploads, independent of the protocol. Only the filer holds an upload's state, so any gateway can
//! continue it.
//!
//! An upload is either *sequential*, where each request appends at the current offset (`append`), or consists
//! of numbered *pieces* that may arrive in any order (`piece`). The HTTP API calls a piece a chunk. Here,
//! *chunk* means a storage chunk, and a piece is stored as one or more of them.

pub(crate) mod append;
pub(crate) mod data;
pub(crate) mod md5;
pub(crate) mod piece;
pub(crate) mod ranges;
pub(crate) mod rechunk;
mod uploader;

use hay_cluster_client::filer::requests::FindUpload;
use hay_cluster_client::filer::{BeginUpload, PutFile, Upload, UploadStatus};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ManifestId, PrincipalId, TenantId, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::transfer::ingest::links::follow_link;

/// Size of a full chunk in bytes.
pub(crate) const FULL_CHUNK_BYTES: u64 = CHUNK_BYTES_MAX as u64;

/// Gateway data that the filer stores with an upload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UploadNote {
    /// The requested path, with its tree prefix. A link may have resolved it to another path.
    pub(crate) path: String,
    /// The tus `Upload-Metadata` header.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) metadata: String,
    /// The tus `Upload-Concat` header.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) concat: String,
    /// The content hash of the chunks as sent, if the file was rechunked. Stored under the name `sent`.
    #[serde(rename = "sent", default, skip_serializing_if = "String::is_empty")]
    pub(crate) fixed_chunk_hash: String,
}

impl UploadNote {
    /// The inverse of [`UploadNote::to_text`].
    pub(crate) fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    /// Serialises the note for storage.
    pub(crate) fn to_text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// A handle to an upload, as identified in a URL. Its text form is the upload's *name*.
#[derive(Clone, Copy)]
pub(crate) struct UploadHandle {
    pub(crate) id: UploadId,
    /// The caller, switched to the destination's tree.
    pub(crate) caller: Authenticated,
    /// The principal that started the upload, in handles given to the tree's managers. They may only abort
    /// it.
    pub(crate) started_by: Option<PrincipalId>,
}

impl UploadHandle {
    /// The inverse of [`UploadHandle::name`].
    ///
    /// # Errors
    /// Returns `not_found` for a malformed name.
    pub(crate) fn parse(caller: Authenticated, name: &str) -> Result<Self, Failure> {
        let unknown = || Failure::new(ErrorCode::NotFound, "upload not found");
        let (name, principal) =
            name.split_once('-').map_or((name, None), |(name, principal)| (name, Some(principal)));
        let started_by = principal.map(|principal| {
            let bytes = hex::decode(principal).unwrap_or_default();
            PrincipalId::from_slice(&bytes).ok_or_else(unknown)
        });
        let started_by = started_by.transpose()?;
        let bytes = hex::decode(name).unwrap_or_default();
        let (id, tree) = bytes.split_at_checked(16).unwrap_or_default();
        match (UploadId::from_slice(id), TenantId::from_slice(tree)) {
            (Some(id), None) if tree.is_empty() => Ok(Self { id, caller, started_by }),
            (Some(id), Some(tree)) => Ok(Self { id, caller: caller.in_tree(tree), started_by }),
            _ => Err(unknown()),
        }
    }

    /// Like `parse`, but verifies the token first, so that an unauthenticated caller learns nothing about its
    /// request.
    ///
    /// # Errors
    /// Returns `unauthenticated`. See also [`UploadHandle::parse`].
    pub(crate) async fn authenticate_and_parse(
        app: &App,
        caller: Authenticated,
        name: &str,
    ) -> Result<Self, Failure> {
        app.whoami(&caller).await?;
        Self::parse(caller, name)
    }

    /// Formats the name used in URLs: the ID, the tree if it is not the caller's own, and `started_by` if it
    /// is set.
    pub(crate) fn name(&self) -> String {
        let tree = self.caller.tree().map(|tree| hex::encode(tree.as_bytes())).unwrap_or_default();
        let started_by =
            self.started_by.map(|id| format!("-{}", hex::encode(id.as_bytes()))).unwrap_or_default();
        hex::encode(self.id.as_bytes()) + &tree + &started_by
    }

    /// Aborts the upload.
    ///
    /// # Errors
    /// See [`UploadHandle::open`].
    pub(crate) async fn abort(&self, app: &App) -> Result<(), Failure> {
        app.deps.filer.abort_upload(token(&self.caller), self.id, self.started_by).await
    }

    /// Fetches the upload's state.
    ///
    /// # Errors
    /// Returns `not_found`, also for another principal's upload.
    pub(crate) async fn find(&self, app: &App) -> Result<UploadStatus, Failure> {
        app.deps.filer.call(token(&self.caller), FindUpload { id: self.id }).await
    }

    /// Fetches an upload that is still in progress.
    ///
    /// # Errors
    /// Returns `upload_conflict` if it is complete.
    pub(crate) async fn open(&self, app: &App) -> Result<Upload, Failure> {
        match self.find(app).await? {
            UploadStatus::Open(upload) => Ok(upload),
            UploadStatus::Done { .. } => Err(already_complete()),
        }
    }
}

pub(crate) fn already_complete() -> Failure {
    Failure::new(ErrorCode::UploadConflict, "the upload is already complete")
}

/// The manifest that holds an upload's chunks.
fn manifest_of(upload: &Upload) -> ManifestId {
    ManifestId(upload.id.0)
}

/// The destination path, if the upload has one.
pub(crate) fn path_of(upload: &Upload) -> Option<&str> {
    Some(upload.path.as_str()).filter(|path| !path.is_empty())
}

/// Starts an upload, following a link in its path.
pub(crate) async fn begin(
    app: &App,
    caller: Authenticated,
    command: BeginUpload,
) -> Result<UploadHandle, Failure> {
    let id = command.upload;
    let (existing_id, caller) = match app.deps.filer.begin_upload(token(&caller), command.clone()).await {
        Err(error) if error.code == ErrorCode::IsLink => {
            let (path, target_caller) = follow_link(&app.writes, &caller, &command.file.path, error).await?;
            let command = BeginUpload { file: PutFile { path, ..command.file }, ..command };
            (app.deps.filer.begin_upload(token(&target_caller), command).await?, target_caller)
        }
        result => (result?, caller),
    };
    // An idempotent retry gets the ID of the original upload.
    Ok(UploadHandle { id: existing_id.unwrap_or(id), caller, started_by: None })
}
