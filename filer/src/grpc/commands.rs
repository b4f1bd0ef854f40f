//! Prepares received commands for the Raft log, and builds their replies. An `Answer` is the compact result
//! that the state machine stores for a command, so that a retry gets the same reply.

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::RENAME_BATCH_ENTRIES_MAX;
use hay_common::model::EntryInfo;
use hay_metadata::action::{Action, Command, Outcome};
use hay_metadata::files::{Attributes, Compose, Put, PutStaged};
use hay_metadata::keys::NewKey;
use hay_metadata::shares::{ImportProgress, SharingChange};
use hay_metadata::tenants::Change;
use hay_metadata::uploads::{BeginUpload, JoinUploads, UploadOp};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::description::describe;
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
    if (caller.tree.is_some() || caller.scope.is_some()) && matches!(action, Action::S3(_)) {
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
        scope: caller.scope,
    })
}

/// Sets the limits that are stored with an action, so that every replica applies the same ones. Rejects an
/// oversized API key secret.
fn apply_limits(action: &mut Action) -> Result<(), Failure> {
    match action {
        Action::PutStaged(put) | Action::AppendStaged(put, _) => put.staged_bytes_max = STAGED_BYTES_MAX,
        Action::Rename(rename) => rename.batch_size = RENAME_BATCH_ENTRIES_MAX as u32,
        Action::Sharing(sharing) => match &mut sharing.change {
            SharingChange::Import(import) => import.batch_size = IMPORT_BATCH_MAX,
            SharingChange::ContinueImport { batch_size, .. } => *batch_size = IMPORT_STEP_ITEMS_MAX,
            _ => {}
        },
        Action::Administer(administer) => {
            if let Change::MakeKey(NewKey { secret, .. })
            | Change::ImportKey { key: NewKey { secret, .. }, .. }
            | Change::MakeKeyWithPolicy { key: NewKey { secret, .. }, .. }
            | Change::MakeUserWithKey { key: NewKey { secret, .. }, .. }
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
pub(super) struct ReplyContext {
    /// `None` if a denial is not audited.
    attempt: Option<Attempt>,
    /// The path in the record of a denial, and that of the reply's entry.
    path: String,
    entry: Option<ReplyEntry>,
}

/// The entry that a reply describes.
enum ReplyEntry {
    File(Attributes),
    Directory,
}

impl ReplyContext {
    pub(super) fn new(action: &Action) -> Self {
        let entry = match action {
            Action::PutFile(file)
            | Action::PutStaged(PutStaged { file, .. })
            | Action::Append(file, _)
            | Action::AppendStaged(PutStaged { file, .. }, _)
            | Action::Compose(Compose { file, .. })
            | Action::Upload(
                UploadOp::Begin(BeginUpload { file, .. }) | UploadOp::Join(JoinUploads { file, .. }),
            ) => Some(ReplyEntry::File(file.attributes())),
            // The file's attributes were given when the upload began.
            Action::Upload(UploadOp::Complete(_) | UploadOp::CompleteRechunked(_)) => {
                Some(ReplyEntry::File(Attributes::default()))
            }
            Action::MakeDirectory(_) => Some(ReplyEntry::Directory),
            _ => None,
        };
        let (attempt, path) = describe(action).denial.unzip();
        Self { attempt, path: path.unwrap_or_default().to_owned(), entry }
    }

    /// Only for the reply to a put.
    pub(super) fn for_put(path: String, attributes: Attributes) -> Self {
        Self { attempt: None, path, entry: Some(ReplyEntry::File(attributes)) }
    }

    /// Returns the attempt and path to record in the audit log if the command is denied.
    pub(super) fn attempt(&self) -> Option<(Attempt, &str)> {
        Some((self.attempt?, &self.path))
    }

    /// Builds the reply from the command's stored answer.
    pub(super) fn outcome(self, answer: Answer) -> Outcome {
        let with_id = |id: &[u8; 16]| Outcome { id: Some(*id), ..Outcome::default() };
        match (answer, self.entry) {
            (Answer::Put { id, created, content, modified_ms }, Some(ReplyEntry::File(attributes))) => {
                let row = EntryRow { content, ..EntryRow::directory(id, modified_ms) };
                let Attributes { content_type, user_metadata } = attributes;
                let entry = EntryInfo { content_type, user_metadata, ..row.into_info(self.path) };
                Outcome { entry: Some(entry), created, ..Outcome::default() }
            }
            (Answer::Directory { id, created, modified_ms }, Some(ReplyEntry::Directory)) => {
                let row = EntryRow { content: Content::Directory, ..EntryRow::directory(id, modified_ms) };
                Outcome { entry: Some(row.into_info(self.path)), created, ..Outcome::default() }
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
