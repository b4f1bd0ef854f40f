//! Conversions of the types in `hay_metadata::action`.
//!
//! A new action, or a new variant of an enum inside one, travels in the postcard encoding and needs no code
//! here. Only the actions of earlier releases have messages of their own, which older filers require.

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, ManifestId, SessionId};
use hay_metadata::action::{Action, Command, Outcome};
use hay_metadata::files::Put;

use super::shares::decode_import_progress;
use super::{
    WireId, decode_caller, encode_optional, encode_optional_array, from_postcard, optional, optional_array,
    required, to_postcard,
};
use crate::v1;
use crate::v1::command::Op;

impl From<Command> for v1::Command {
    fn from(command: Command) -> Self {
        Self {
            caller: Some(command.caller.into()),
            session: command.session.to_wire(),
            sequence: command.sequence,
            op: Some(command.action.into()),
            md5: encode_optional_array(command.md5),
        }
    }
}

impl TryFrom<v1::Command> for Command {
    type Error = Failure;

    fn try_from(command: v1::Command) -> Result<Self, Failure> {
        Ok(Self {
            caller: decode_caller(command.caller)?,
            session: SessionId::from_wire("command.session", &command.session)?,
            sequence: command.sequence,
            action: required("command.op", command.op)?.try_into()?,
            md5: optional_array("command.md5", &command.md5)?,
        })
    }
}

/// A variant has no message of its own.
#[derive(Debug)]
pub struct NoMessage;

/// Encodes `action` as the message of its `request`, if there is one.
fn message_or_postcard<T: Clone, M>(action: &Action, request: &T, op: fn(M) -> Op) -> Op
where
    M: TryFrom<T, Error = NoMessage>,
{
    M::try_from(request.clone()).map_or_else(|NoMessage| Op::Action(to_postcard(action)), op)
}

impl From<Action> for Op {
    fn from(action: Action) -> Self {
        match action {
            Action::PutFile(put) => Self::PutFile(put.into()),
            Action::PutStaged(put) => Self::PutFile(put.into()),
            Action::Compose(compose) => Self::Compose(compose.into()),
            Action::AddReferences(add) => Self::AddReferences(add.into()),
            Action::AbandonManifest { manifest } => {
                Self::AbandonManifest(v1::AbandonManifest { manifest: manifest.to_wire() })
            }
            Action::Discard(discard) => Self::Discard(discard.into()),
            Action::MakeDirectory(mkdir) => Self::MakeDirectory(mkdir.into()),
            Action::Delete(delete) => Self::Delete(delete.into()),
            Action::ContinueDelete(directory, delete) => {
                Self::Delete(v1::Delete { directory: directory.to_wire(), ..delete.into() })
            }
            Action::Rename(rename) => Self::Rename(rename.into()),
            Action::ReportDamaged { hash, copy } => {
                Self::ReportDamaged(v1::ReportDamaged { hash: hash.to_wire(), copy: copy.to_wire() })
            }
            Action::Administer(ref administer) => message_or_postcard(&action, administer, Self::Administer),
            Action::SetPermission(ref set) => message_or_postcard(&action, set, Self::SetPermission),
            Action::Sharing(ref sharing) => message_or_postcard(&action, sharing, Self::Sharing),
            Action::Upload(ref op) => message_or_postcard(&action, op, Self::Upload),
            Action::Presigned(event) => Self::Presigned(event.into()),
            Action::S3(command) => Self::S3(to_postcard(&command)),
            _ => Self::Action(to_postcard(&action)),
        }
    }
}

impl TryFrom<Op> for Action {
    type Error = Failure;

    fn try_from(op: Op) -> Result<Self, Failure> {
        Ok(match op {
            Op::PutFile(put) if put.staged.is_some() => Self::PutStaged(put.try_into()?),
            Op::PutFile(put) => Self::PutFile(put.try_into()?),
            Op::Compose(compose) => Self::Compose(compose.try_into()?),
            Op::AddReferences(add) => Self::AddReferences(add.try_into()?),
            Op::AbandonManifest(abandon) => Self::AbandonManifest {
                manifest: ManifestId::from_wire("abandon_manifest.manifest", &abandon.manifest)?,
            },
            Op::Discard(discard) => Self::Discard(discard.try_into()?),
            Op::MakeDirectory(mkdir) => Self::MakeDirectory(mkdir.try_into()?),
            Op::Delete(delete) => match optional("delete.directory", &delete.directory)? {
                Some(directory) => Self::ContinueDelete(directory, delete.try_into()?),
                None => Self::Delete(delete.try_into()?),
            },
            Op::Rename(rename) => Self::Rename(rename.try_into()?),
            Op::ReportDamaged(report) => Self::ReportDamaged {
                hash: ContentHash::from_wire("report_damaged.hash", &report.hash)?,
                copy: CopyId::from_wire("report_damaged.copy", &report.copy)?,
            },
            Op::Administer(administer) => Self::Administer(administer.try_into()?),
            Op::SetPermission(set) => Self::SetPermission(set.try_into()?),
            Op::Sharing(sharing) => Self::Sharing(sharing.try_into()?),
            Op::Upload(op) => Self::Upload(op.try_into()?),
            Op::Presigned(event) => Self::Presigned(event.try_into()?),
            Op::S3(command) => Self::S3(from_postcard("command.s3", &command)?),
            Op::Action(bytes) => {
                let action: Self = from_postcard("command.action", &bytes)?;
                match Op::from(action.clone()) {
                    Op::Action(_) => action,
                    // The choice of encoding must not bypass the checks of an action's own message.
                    message => message.try_into()?,
                }
            }
        })
    }
}

impl From<Result<Outcome, Failure>> for v1::Outcome {
    fn from(result: Result<Outcome, Failure>) -> Self {
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(failure) => return Self { failure: Some(failure.into()), ..Self::default() },
        };
        Self {
            failure: None,
            entry: outcome.entry.map(Into::into),
            created: outcome.created,
            more: outcome.more || outcome.import.is_some_and(|import| import.more),
            removed: outcome.removed,
            id: encode_optional_array(outcome.id),
            replaced: outcome.replaced,
            import: outcome.import.map(Into::into),
            directory: encode_optional(outcome.directory),
            undo: outcome.undo.as_ref().map(to_postcard).unwrap_or_default(),
            lease: outcome.lease.as_ref().map(to_postcard).unwrap_or_default(),
            s3: outcome.s3.as_ref().map(to_postcard).unwrap_or_default(),
        }
    }
}

/// Fails with the command's own error, if it has one.
impl TryFrom<v1::Outcome> for Outcome {
    type Error = Failure;

    fn try_from(outcome: v1::Outcome) -> Result<Self, Failure> {
        if let Some(failure) = outcome.failure {
            return Err(failure.into());
        }
        Ok(Self {
            entry: outcome.entry.map(TryInto::try_into).transpose()?,
            created: outcome.created,
            id: outcome.id.as_ref().try_into().ok(),
            replaced: outcome.replaced,
            removed: outcome.removed,
            more: outcome.more,
            directory: optional("outcome.directory", &outcome.directory)?,
            import: outcome.import.map(|import| decode_import_progress(&import, outcome.more)).transpose()?,
            undo: (!outcome.undo.is_empty())
                .then(|| from_postcard("outcome.undo", &outcome.undo))
                .transpose()?,
            lease: (!outcome.lease.is_empty())
                .then(|| from_postcard("outcome.lease", &outcome.lease))
                .transpose()?,
            s3: (!outcome.s3.is_empty()).then(|| from_postcard("outcome.s3", &outcome.s3)).transpose()?,
        })
    }
}

impl From<Put> for v1::Outcome {
    fn from(put: Put) -> Self {
        Self { entry: Some(put.entry.into()), created: put.created, ..Self::default() }
    }
}

impl TryFrom<v1::Outcome> for Put {
    type Error = Failure;

    fn try_from(outcome: v1::Outcome) -> Result<Self, Failure> {
        Ok(required("outcome.entry", Outcome::try_from(outcome)?.into_put())?)
    }
}
