//! Prepares received commands for the Raft log, and builds their replies. An `Answer` is the compact result
//! that the state machine stores for a command, so that a retry gets the same reply.

use hay_common::audit::Action as AuditAction;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::RENAME_BATCH_ENTRIES_MAX;
use hay_common::model::EntryInfo;
use hay_metadata::action::{Action, Command, Outcome};
use hay_metadata::files::{Attributes, Compose, Put, PutFile, PutStaged};
use hay_metadata::keys::NewKey;
use hay_metadata::shares::{ImportProgress, Sharing, SharingChange};
use hay_metadata::tenants::Change;
use hay_metadata::undo::{Restore, UndoOp};
use hay_metadata::uploads::{BeginUpload, CompleteRechunked, CompleteUpload, JoinUploads, UploadOp};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{ClientCommand, Details};
use hay_namespace::limits::IMPORT_BATCH_MAX;
use hay_namespace::schema::shares::SharingAnswer;
use hay_namespace::schema::values::{Answer, Content, EntryRow};
use hay_rpc::convert::required;
use hay_rpc::v1;

use crate::limits::{ENCRYPTED_SECRET_BYTES_MAX, IMPORT_STEP_ITEMS_MAX, STAGED_BYTES_MAX};
use crate::server::core::AddressedCommand;

/// Decodes a command and applies this filer's limits to it.
pub(super) fn decode_command(command: v1::Command) -> Result<AddressedCommand, Failure> {
    let Command { caller, session, sequence, mut action, md5 } = command.try_into()?;
    if caller.tree.is_some() && matches!(action, Action::S3(_)) {
        return Err(Failure::new(ErrorCode::InvalidArgument, "an S3 command names a bucket, not a tree"));
    }
    apply_limits(&mut action)?;
    let command = ClientCommand { token: caller.token, session, sequence, action };
    let details = Details { md5, connection: caller.connection };
    Ok(AddressedCommand {
        command,
        tree: caller.tree,
        details,
        options: caller.options,
        is_link: caller.is_link,
    })
}

/// Sets the limits that are stored with an action, so that every replica applies the same ones. Rejects an
/// oversized API key secret.
fn apply_limits(action: &mut Action) -> Result<(), Failure> {
    match action {
        Action::PutStaged(put) => put.staged_bytes_max = STAGED_BYTES_MAX,
        Action::Rename(rename) => rename.batch_size = RENAME_BATCH_ENTRIES_MAX as u32,
        Action::Sharing(sharing) => match &mut sharing.change {
            SharingChange::Import(import) => import.batch_size = IMPORT_BATCH_MAX,
            SharingChange::ContinueImport { batch_size, .. } => *batch_size = IMPORT_STEP_ITEMS_MAX,
            _ => {}
        },
        Action::Administer(administer) => {
            if let Change::MakeKey(NewKey { secret, .. })
            | Change::ImportKey { key: NewKey { secret, .. }, .. }
            | Change::ReplaceSecret { secret, .. }
            | Change::RotateKey { secret, .. } = &administer.change
                && secret.encrypted.0.len() > ENCRYPTED_SECRET_BYTES_MAX
            {
                let text =
                    format!("encrypted key secret exceeds the limit of {ENCRYPTED_SECRET_BYTES_MAX} bytes");
                return Err(Failure::new(ErrorCode::TooLarge, text));
            }
        }
        _ => {}
    }
    Ok(())
}

/// The request fields needed to build a command's reply and to audit its denial. The stored answer omits what
/// the command itself contains.
pub(super) enum ReplyContext {
    Put {
        path: String,
        attributes: Attributes,
    },
    /// The creation of a directory.
    Directory {
        path: String,
    },
    /// Another command whose denial is audited, with its path if it has one.
    Other {
        attempt: Attempt,
        path: String,
    },
    /// A command that cleans up after a failed upload. Its denial is not audited, because the upload's own
    /// denial has been. Also an S3 command, whose denial is counted where its bucket is known.
    Unaudited,
}

impl ReplyContext {
    pub(super) fn new(action: &Action) -> Self {
        let other = |attempt, path: &str| Self::Other { attempt, path: path.to_owned() };
        match action {
            Action::PutFile(file)
            | Action::PutStaged(PutStaged { file, .. })
            | Action::Compose(Compose { file, .. })
            | Action::Upload(
                UploadOp::Begin(BeginUpload { file, .. }) | UploadOp::Join(JoinUploads { file, .. }),
            ) => Self::for_put(file),
            // The file's attributes were given when the upload began.
            Action::Upload(
                UploadOp::Complete(CompleteUpload { path, .. })
                | UploadOp::CompleteRechunked(CompleteRechunked { path, .. }),
            ) => Self::Put { path: path.clone(), attributes: Attributes::default() },
            Action::MakeDirectory(mkdir) => Self::Directory { path: mkdir.path.clone() },
            Action::Sharing(Sharing { change, .. }) => match change {
                SharingChange::Import(import) => {
                    other(Attempt::Action(AuditAction::ImportShare), &import.target)
                }
                SharingChange::Link(link) => other(Attempt::Action(AuditAction::CreateLink), &link.target),
                SharingChange::Create(share) => other(Attempt::ADMINISTER, &share.path),
                SharingChange::ContinueImport { .. } => other(Attempt::WRITE, ""),
                _ => other(Attempt::ADMINISTER, ""),
            },
            Action::Delete(delete) | Action::ContinueDelete(_, delete) => {
                other(Attempt::Delete, &delete.path)
            }
            Action::Lease(op) if op.needs_write_access() => other(Attempt::WRITE, op.path()),
            Action::Lease(op) => other(Attempt::READ, op.path()),
            Action::UpdateMetadata(update) => other(Attempt::WRITE, &update.path),
            Action::Rename(rename) => other(Attempt::WRITE, &rename.from),
            Action::MirrorFence(change) => other(Attempt::ADMINISTER, &change.path),
            Action::SetPermission(set) => other(Attempt::ADMINISTER, &set.path),
            Action::Presigned(event)
            | Action::CreatePublicLink { event, .. }
            | Action::CreateProtectedLink { event, .. }
                if action.changes_tree() =>
            {
                other(Attempt::WRITE, &event.path)
            }
            Action::Presigned(event)
            | Action::CreatePublicLink { event, .. }
            | Action::CreateProtectedLink { event, .. } => other(Attempt::READ, &event.path),
            Action::Undo(step) => match &step.op {
                UndoOp::Restore(Restore { path, to, .. }) => {
                    other(Attempt::WRITE, to.as_ref().or(path.as_ref()).map_or("", String::as_str))
                }
                // The refusal does not say which of the paths was denied.
                UndoOp::Copy(_) => other(Attempt::WRITE, ""),
                UndoOp::CreateSnapshot { path, .. } => other(Attempt::ADMINISTER, path),
                _ => other(Attempt::ADMINISTER, ""),
            },
            Action::Administer(_)
            | Action::RevokePublicLink { .. }
            | Action::Review(_)
            | Action::ReplaceCopy(_)
            | Action::RecordSession(_) => other(Attempt::ADMINISTER, ""),
            Action::AbandonManifest { .. } | Action::Discard(_) | Action::S3(_) => Self::Unaudited,
            _ => other(Attempt::WRITE, ""),
        }
    }

    pub(super) fn for_put(put: &PutFile) -> Self {
        Self::Put { path: put.path.clone(), attributes: put.attributes() }
    }

    /// Returns the attempt and path to record in the audit log if the command is denied.
    pub(super) fn attempt(&self) -> Option<(Attempt, &str)> {
        match self {
            Self::Put { path, .. } | Self::Directory { path } => Some((Attempt::WRITE, path)),
            Self::Other { attempt, path } => Some((*attempt, path)),
            Self::Unaudited => None,
        }
    }

    /// Builds the reply from the command's stored answer.
    pub(super) fn outcome(self, answer: Answer) -> Outcome {
        let with_id = |id: &[u8; 16]| Outcome { id: Some(*id), ..Outcome::default() };
        match (answer, self) {
            (Answer::Put { id, created, content, modified_ms }, Self::Put { path, attributes }) => {
                let row = EntryRow { content, ..EntryRow::directory(id, modified_ms) };
                let Attributes { content_type, user_metadata } = attributes;
                let entry = EntryInfo { content_type, user_metadata, ..row.into_info(path) };
                Outcome { entry: Some(entry), created, ..Outcome::default() }
            }
            (Answer::Directory { id, created, modified_ms }, Self::Directory { path }) => {
                let row = EntryRow { content: Content::Directory, ..EntryRow::directory(id, modified_ms) };
                Outcome { entry: Some(row.into_info(path)), created, ..Outcome::default() }
            }
            (Answer::Tenant { id }, _) => with_id(id.as_bytes()),
            (Answer::Key { id }, _) => with_id(id.as_bytes()),
            (Answer::Secret { id }, _) => with_id(id.as_bytes()),
            (Answer::Upload { id }, _) => with_id(id.as_bytes()),
            (Answer::Sharing(SharingAnswer::Created(id)), _) => with_id(id.as_bytes()),
            (Answer::Sharing(SharingAnswer::Imported { import, totals, is_directory, more }), _) => {
                let progress = ImportProgress {
                    id: import,
                    files: totals.files,
                    directories: totals.directories,
                    bytes: totals.bytes,
                    skipped: totals.skipped,
                    is_directory,
                    more,
                };
                Outcome { import: Some(progress), more, ..Outcome::default() }
            }
            (Answer::Undo(progress), _) => Outcome { undo: Some(progress), ..Outcome::default() },
            (Answer::Lease(answer), _) => Outcome { lease: Some(answer), ..Outcome::default() },
            (Answer::S3(written), _) => Outcome { s3: Some(written), ..Outcome::default() },
            (Answer::Renamed { replaced, .. }, _) => Outcome { replaced, ..Outcome::default() },
            (Answer::Deleted { removed, more }, _) => Outcome { removed, more, ..Outcome::default() },
            (Answer::PartlyDeleted(directory, removed), _) => {
                Outcome { removed, more: true, directory: Some(directory), ..Outcome::default() }
            }
            (
                Answer::Added
                | Answer::Abandoned
                | Answer::Reported
                | Answer::Refused(_)
                | Answer::Done
                | Answer::Put { .. }
                | Answer::Directory { .. }
                | Answer::Sharing(
                    SharingAnswer::Revoked | SharingAnswer::WrongPassword(_) | SharingAnswer::Linked,
                ),
                _,
            ) => Outcome::default(),
        }
    }

    /// Like `outcome`, for the answer to a put.
    pub(super) fn put_result(self, answer: Answer) -> Result<Put, Failure> {
        Ok(required("outcome.entry", self.outcome(answer).into_put())?)
    }
}
