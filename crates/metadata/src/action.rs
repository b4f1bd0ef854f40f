//! The changes that a caller can commit, and their result.

use hay_common::ids::{ContentHash, CopyId, EntryId, ManifestId, SessionId};
use hay_common::model::{EntryInfo, Md5};
use serde::{Deserialize, Serialize};

use crate::caller::{Caller, Idempotency};
use crate::files::{
    AddReferences, ChunkRef, Compose, Delete, Discard, MakeDirectory, NewContent, Put, PutFile, PutStaged,
    Rename, UpdateMetadata,
};
use crate::labels::NewLabels;
use crate::leases::{LeaseAnswer, LeaseOp};
use crate::mirror_fences::ChangeFence;
use crate::permissions::{PermissionChange, SetPermission};
use crate::presigned::{PresignedEvent, PresignedMethod};
use crate::principals::IssuedSession;
use crate::review::ReviewChange;
use crate::s3::{S3Command, S3Write, Written};
use crate::shares::{ImportProgress, SecretHash, Sharing, SharingChange};
use crate::tenants::Administer;
use crate::undo::{Address, Undo, UndoOp, UndoProgress};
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

/// The changes that a principal can request.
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
}

impl Action {
    /// Whether the action may increase the space used.
    pub fn grows(&self) -> bool {
        match self {
            Self::PutFile(_)
            | Self::PutStaged(_)
            | Self::AddReferences(_)
            | Self::AddCreditedReferences { .. }
            | Self::MakeDirectory(_)
            | Self::Compose(_)
            | Self::UpdateMetadata(_)
            | Self::CreatePublicLink { .. }
            | Self::CreateProtectedLink { .. }
            | Self::ReplaceCopy(_)
            | Self::Rename(_) => true,
            // Revocation must work even on a full disk.
            Self::Sharing(request) => !matches!(request.change, SharingChange::Revoke(_)),
            Self::AbandonManifest { .. }
            | Self::Delete(_)
            | Self::ContinueDelete(..)
            | Self::ReportDamaged { .. }
            | Self::RevokePublicLink { .. }
            | Self::RecordSession(_)
            | Self::Review(_)
            | Self::Discard(_) => false,
            // A failover must work even on a full disk.
            Self::MirrorFence(_) => false,
            Self::Upload(request) => !matches!(request, UploadOp::Abort { .. } | UploadOp::Forget { .. }),
            Self::SetPermission(set) => !matches!(set.change, PermissionChange::Revoke { .. }),
            Self::Administer(request) => request.change.grows(),
            Self::S3(command) => command.op.grows(),
            // A full disk must not end the leases that exist.
            Self::Lease(LeaseOp::SetLocks(set)) => set.sequence == 0,
            Self::Lease(LeaseOp::Hold { path, .. }) => !Address::has_prefix(path),
            Self::Lease(op) => !op.is_release(),
            // Downloads must work even on a full disk.
            Self::Presigned(event) => !event.is_use,
            Self::Undo(step) => {
                matches!(step.op, UndoOp::CreateSnapshot { .. } | UndoOp::Restore(_) | UndoOp::Copy(_))
            }
        }
    }

    /// Whether the action changes the tenant's tree. A damage report does not, so read-only callers may send
    /// one.
    pub fn changes_tree(&self) -> bool {
        match self {
            Self::ReportDamaged { .. }
            | Self::Administer(_)
            | Self::RecordSession(_)
            | Self::Review(_)
            | Self::RevokePublicLink { .. } => false,
            Self::Lease(op) => op.needs_write_access(),
            Self::S3(command) => !matches!(command.op, S3Write::ReportDamaged(..)),
            Self::Presigned(event)
            | Self::CreatePublicLink { event, .. }
            | Self::CreateProtectedLink { event, .. } => event.method == PresignedMethod::Upload,
            _ => true,
        }
    }

    /// The entry that the action writes, renames or removes, if write options apply to it.
    pub fn edited_path(&self) -> Option<&str> {
        Some(match self {
            Self::PutFile(file)
            | Self::PutStaged(PutStaged { file, .. })
            | Self::Compose(Compose { file, .. }) => &file.path,
            Self::Upload(UploadOp::Complete(complete)) => &complete.path,
            Self::Upload(UploadOp::CompleteRechunked(complete)) => &complete.path,
            Self::Upload(UploadOp::Join(join)) => &join.file.path,
            Self::MakeDirectory(make) => &make.path,
            Self::UpdateMetadata(update) => &update.path,
            Self::Rename(rename) => &rename.from,
            Self::Delete(delete) | Self::ContinueDelete(_, delete) => &delete.path,
            _ => return None,
        })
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
            | Self::Compose(Compose { file, .. }) => Some(&mut file.labels),
            _ => None,
        }
    }

    /// The chunks that the action stores or references.
    pub fn chunks(&self) -> &[ChunkRef] {
        match self {
            Self::PutFile(PutFile { content: NewContent::Chunk(chunk), .. })
            | Self::Compose(Compose { file: PutFile { content: NewContent::Chunk(chunk), .. }, .. }) => {
                std::slice::from_ref(chunk)
            }
            Self::Upload(UploadOp::CompleteRechunked(CompleteRechunked {
                content: NewContent::Chunk(chunk),
                ..
            })) => std::slice::from_ref(chunk),
            Self::ReplaceCopy(chunk) => std::slice::from_ref(chunk),
            Self::AddReferences(request) | Self::AddCreditedReferences { request, .. } => &request.chunks,
            Self::Upload(UploadOp::AddChunks(AddChunks { chunks: ChunkSource::Inline(chunks), .. })) => {
                chunks
            }
            Self::Discard(request) => &request.chunks,
            Self::S3(command) => command.op.chunks(),
            _ => &[],
        }
    }

    /// The action's idempotency key, if any.
    pub fn idempotency(&self) -> Option<&Idempotency> {
        match self {
            Self::PutFile(put) | Self::PutStaged(PutStaged { file: put, .. }) => put.idempotency.as_ref(),
            Self::Compose(compose) => compose.file.idempotency.as_ref(),
            Self::MakeDirectory(mkdir) => mkdir.idempotency.as_ref(),
            Self::Delete(delete) | Self::ContinueDelete(_, delete) => delete.idempotency.as_ref(),
            Self::Administer(request) => request.idempotency.as_ref(),
            Self::Rename(rename) => rename.idempotency.as_ref(),
            Self::SetPermission(set) => set.idempotency.as_ref(),
            Self::Sharing(request) => request.idempotency.as_ref(),
            Self::Upload(UploadOp::Begin(begin)) => begin.file.idempotency.as_ref(),
            Self::Undo(step) => step.idempotency.as_ref(),
            Self::UpdateMetadata(update) => update.idempotency.as_ref(),
            Self::CreatePublicLink { idempotency, .. }
            | Self::CreateProtectedLink { idempotency, .. }
            | Self::RevokePublicLink { idempotency, .. } => idempotency.as_ref(),
            Self::Upload(_) | Self::Lease(_) | Self::RecordSession(_) | Self::Review(_) => None,
            Self::AddReferences(_)
            | Self::AddCreditedReferences { .. }
            | Self::AbandonManifest { .. }
            | Self::ReportDamaged { .. }
            | Self::Discard(_)
            | Self::Presigned(_)
            | Self::MirrorFence(_)
            | Self::ReplaceCopy(_)
            | Self::S3(_) => None,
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
