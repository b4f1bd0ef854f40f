//! The messages of `CommitBatch`. An action travels in the encoding of the Raft log, so a new one needs no code here.

use hay_common::error::Failure;
use hay_common::ids::SessionId;
use hay_metadata::action::{Action, Command, Outcome};
use hay_metadata::files::Put;

use super::encoded::{from_optional_postcard, to_optional_postcard};
use super::{
    WireId, decode_caller, encode_optional, encode_optional_array, from_postcard, optional, optional_array,
    required, to_postcard,
};
use crate::v1;

impl From<Command> for v1::Command {
    fn from(mut command: Command) -> Self {
        Self {
            caller: Some(command.caller.into()),
            session: command.session.to_wire(),
            sequence: command.sequence,
            labels: to_optional_postcard(command.action.take_labels().as_ref()),
            action: to_postcard(&command.action),
            md5: encode_optional_array(command.md5),
            bucket: match command.action {
                Action::S3(command) => Some(command.bucket),
                _ => None,
            },
        }
    }
}

impl TryFrom<v1::Command> for Command {
    type Error = Failure;

    fn try_from(command: v1::Command) -> Result<Self, Failure> {
        let mut action: Action = from_postcard("command.action", &command.action)?;
        action.check_received()?;
        if let Some(labels) = action.labels_mut() {
            *labels = from_optional_postcard("command.labels", &command.labels)?;
        }
        Ok(Self {
            caller: decode_caller(command.caller)?,
            session: SessionId::from_wire("command.session", &command.session)?,
            sequence: command.sequence,
            action,
            md5: optional_array("command.md5", &command.md5)?,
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
            more: outcome.more,
            removed: outcome.removed,
            id: encode_optional_array(outcome.id),
            replaced: outcome.replaced,
            import: to_optional_postcard(outcome.import.as_ref()),
            directory: encode_optional(outcome.directory),
            undo: to_optional_postcard(outcome.undo.as_ref()),
            lease: to_optional_postcard(outcome.lease.as_ref()),
            s3: to_optional_postcard(outcome.s3.as_ref()),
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
            import: from_optional_postcard("outcome.import", &outcome.import)?,
            undo: from_optional_postcard("outcome.undo", &outcome.undo)?,
            lease: from_optional_postcard("outcome.lease", &outcome.lease)?,
            s3: from_optional_postcard("outcome.s3", &outcome.s3)?,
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
