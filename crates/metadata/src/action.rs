//! The changes that a caller can commit, and their result.

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, EntryId, ManifestId, SessionId};
use hay_common::model::{EntryInfo, Md5};
use serde::{Deserialize, Serialize};

use crate::caller::{Caller, Idempotency};
use crate::checks::{check_upload, drop_copies_outside_volumes};
use crate::files::{
    AddReferences, ChunkRef, Compose, Delete, Discard, Extension, MakeDirectory, NewContent, Put, PutFile,
    PutStaged, Rename, UpdateMetadata,
};
use crate::labels::NewLabels;
use crate::leases::{LeaseAnswer, LeaseOp};
use crate::mirror_fences::ChangeFence;
use crate::permissions::SetPermission;
use crate::presigned::PresignedEvent;
use crate::principals::IssuedSession;
use crate::review::ReviewChange;
use crate::s3::{S3Command, Written};
use crate::scope::TokenEvent;
use crate::shares::{ImportProgress, SecretHash, Sharing};
use crate::tenants::Administer;
use crate::undo::{Undo, UndoProgress};
use crate::uploads::{AddChunks, ChunkSource, CompleteRechunked, UploadOp};

/// An action and its caller. The session and sequence number ensure that it is applied at most once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    pub caller: Caller,
    pub session: SessionId,
    /// Starts at 1. Each number takes effect at most once in its session.
    pub sequence: u64,
    pub action: Action,
    /// The MD5 of the file that the action publishes. The filer cannot verify it.
    pub md5: Option<Md5>,
}

/// The changes that a principal can request. `hay_namespace::command::description` states the paths, the required
/// access and the audit records of each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Creates or replaces a file.
    PutFile(PutFile),
    /// Adds chunks to an unpublished manifest.
    AddReferences(AddReferences),
    /// Discards an unpublished manifest.
    AbandonManifest { manifest: ManifestId },
    /// Creates a directory and its missing parents.
    MakeDirectory(MakeDirectory),
    /// Removes a file or a directory.
    Delete(Delete),
    /// Reports that a copy which the tenant uses is damaged or missing.
    ReportDamaged { hash: ContentHash, copy: CopyId },
    /// Administers tenants, keys and users.
    Administer(Administer),
    /// Renames a file or a directory.
    Rename(Rename),
    /// Like [`Action::PutFile`], with the bytes included in the command.
    PutStaged(PutStaged),
    /// Grants or revokes a permission.
    SetPermission(SetPermission),
    /// Creates, revokes or imports a share.
    Sharing(Sharing),
    /// A step of a resumable upload.
    Upload(UploadOp),
    /// Builds a file from existing files.
    Compose(Compose),
    /// Discards the chunks stored for a failed upload.
    Discard(Discard),
    /// Continues an [`Action::Delete`], if the path still names this directory.
    ContinueDelete(EntryId, Delete),
    /// A change through the S3 API.
    S3(Box<S3Command>),
    /// Checks access to a presigned URL's path, and records the URL's creation or use in the audit log.
    Presigned(PresignedEvent),
    /// A step of an operation on the trash, a snapshot or a version.
    Undo(Box<Undo>),
    /// Changes the user metadata of a file or directory.
    UpdateMetadata(UpdateMetadata),
    /// Like the creation in [`Action::Presigned`], and stores the row that the URL needs.
    CreatePublicLink { event: PresignedEvent, label: String, idempotency: Option<Idempotency> },
    /// Removes that row.
    RevokePublicLink { id: u64, idempotency: Option<Idempotency> },
    /// Changes a lock or a handle.
    Lease(LeaseOp),
    /// Records in the audit log that the caller obtains temporary credentials.
    RecordSession(IssuedSession),
    /// Like [`Action::CreatePublicLink`], for a link with a password.
    CreateProtectedLink {
        event: PresignedEvent,
        label: String,
        password: SecretHash,
        idempotency: Option<Idempotency>,
    },
    /// Binds a public link, accepts a link, or ends leases.
    Review(ReviewChange),
    /// Makes the tenant use a new, encrypted copy of a content that it has. Needs an administrator.
    ReplaceCopy(ChunkRef),
    /// Like [`Action::AddReferences`], but `credit_bytes` of the chunks count against the quota only once the manifest
    /// is published. The gateway vouches that they already count, in an upload or in the file that will be replaced.
    AddCreditedReferences { request: AddReferences, credit_bytes: u64 },
    /// Sets, releases or claims the fence of a mirror's target.
    MirrorFence(Box<ChangeFence>),
    /// Replaces the end of a file. Fails with `copy_gone` if the whole file must be built with [`Action::Compose`].
    Append(PutFile, Box<Extension>),
    /// Like [`Action::Append`], with the bytes of the last chunk included in the command.
    AppendStaged(PutStaged, Box<Extension>),
    /// Like [`Action::Presigned`], for a narrow token.
    NarrowToken(TokenEvent),
}

impl Action {
    /// Removes or refuses the values that must not reach the state machine.
    pub fn check_received(&mut self) -> Result<(), Failure> {
        match self {
            Self::PutFile(file)
            | Self::PutStaged(PutStaged { file, .. })
            | Self::Append(file, _)
            | Self::AppendStaged(PutStaged { file, .. }, _)
            | Self::Compose(Compose { file, .. }) => file.content.drop_copy_outside_volumes(),
            Self::AddReferences(request) | Self::AddCreditedReferences { request, .. } => {
                drop_copies_outside_volumes(&mut request.chunks);
            }
            Self::Discard(request) => drop_copies_outside_volumes(&mut request.chunks),
            Self::Upload(op) => check_upload(op)?,
            Self::AbandonManifest { .. }
            | Self::MakeDirectory(_)
            | Self::Delete(_)
            | Self::ContinueDelete(..)
            | Self::ReportDamaged { .. }
            | Self::Administer(_)
            | Self::Rename(_)
            | Self::SetPermission(_)
            | Self::Sharing(_)
            | Self::S3(_)
            | Self::Presigned(_)
            | Self::NarrowToken(_)
            | Self::Undo(_)
            | Self::UpdateMetadata(_)
            | Self::CreatePublicLink { .. }
            | Self::CreateProtectedLink { .. }
            | Self::RevokePublicLink { .. }
            | Self::Lease(_)
            | Self::RecordSession(_)
            | Self::Review(_)
            | Self::ReplaceCopy(_)
            | Self::MirrorFence(_) => {}
        }
        Ok(())
    }

    /// Removes and returns the labels of the file that the action writes.
    pub fn take_labels(&mut self) -> Option<Box<NewLabels>> {
        self.labels_mut()?.take()
    }

    /// The labels of the file that the action writes. The action's encoding omits them.
    pub fn labels_mut(&mut self) -> Option<&mut Option<Box<NewLabels>>> {
        match self {
            Self::PutFile(file)
            | Self::PutStaged(PutStaged { file, .. })
            | Self::Append(file, _)
            | Self::AppendStaged(PutStaged { file, .. }, _)
            | Self::Compose(Compose { file, .. }) => Some(&mut file.labels),
            _ => None,
        }
    }

    /// The native put whose bytes the action carries.
    pub fn staged_put_mut(&mut self) -> Option<&mut PutStaged> {
        match self {
            Self::PutStaged(put) | Self::AppendStaged(put, _) => Some(put),
            _ => None,
        }
    }

    /// The chunks that the action stores or references.
    pub fn chunks(&self) -> &[ChunkRef] {
        match self {
            Self::PutFile(PutFile { content: NewContent::Chunk(chunk), .. })
            | Self::Append(PutFile { content: NewContent::Chunk(chunk), .. }, _)
            | Self::Compose(Compose { file: PutFile { content: NewContent::Chunk(chunk), .. }, .. }) => {
                std::slice::from_ref(chunk)
            }
            Self::Upload(UploadOp::CompleteRechunked(CompleteRechunked {
                content: NewContent::Chunk(chunk),
                ..
            })) => std::slice::from_ref(chunk),
            Self::ReplaceCopy(chunk) => std::slice::from_ref(chunk),
            Self::AddReferences(request)
            | Self::AddCreditedReferences { request, .. }
            | Self::Upload(UploadOp::AddReferences { request, .. }) => &request.chunks,
            Self::Upload(UploadOp::AddChunks(AddChunks { chunks: ChunkSource::Inline(chunks), .. })) => {
                chunks
            }
            Self::Discard(request) => &request.chunks,
            Self::S3(command) => command.op.chunks(),
            _ => &[],
        }
    }
}

/// The result of a committed [`Action`]. Each field applies only to some actions, and has its default value
/// for the others.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outcome {
    /// The entry after a put or mkdir.
    pub entry: Option<EntryInfo>,
    /// For a put or mkdir, whether the path was new.
    pub created: bool,
    /// Id of the tenant, share, user, group, upload or key secret that was created or changed. A retry with
    /// the same `Idempotency-Key` returns the original id, not the requested one.
    pub id: Option<[u8; 16]>,
    /// For a rename, whether an entry at the destination was replaced.
    pub replaced: bool,
    /// For a delete, the number of entries that this command removed.
    pub removed: u32,
    /// Whether a recursive delete or an import must be continued.
    pub more: bool,
    /// The directory of an unfinished recursive delete.
    pub directory: Option<EntryId>,
    pub import: Option<ImportProgress>,
    pub s3: Option<Written>,
    pub undo: Option<UndoProgress>,
    pub lease: Option<LeaseAnswer>,
}

impl Outcome {
    /// Returns the result of a put or mkdir, or `None` for another action.
    pub fn into_put(self) -> Option<Put> {
        self.entry.map(|entry| Put { entry, created: self.created })
    }
}
