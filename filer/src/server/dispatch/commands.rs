//! Admits and commits the commands of clients.

use std::sync::Arc;

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_fair::Permit;
use hay_metadata::files::BeginPut;
use hay_metadata::leases::WriteOptions;
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::description::{Description, Record, describe};
use hay_namespace::command::{
    Action, Caller, Change, ClientCommand, Details, NewContent, Op, PutFile, Reply,
};
use hay_namespace::query::{self, ContentHint, PutCheck};
use hay_namespace::rows::Rows;
use hay_namespace::schema::shares::SharingAnswer;
use hay_namespace::schema::values::Answer;

use crate::server::core::{AddressedCommand, Core, unexpected_reply};
use crate::server::requests::audit::audited;
use crate::server::state::command_gate::CommandPermit;

/// The result of `begin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BeginOutcome {
    /// The gateway must send the bytes, unless it can verify the copy in [`PutCheck::existing`].
    SendBytes(PutCheck),
    /// The put is committed.
    Done(PutCheck, Answer),
}

/// Wraps `op` with those of the options that apply to it.
fn with_options(mut options: WriteOptions, mut op: Op) -> Op {
    if let Some(run) = options.mirror_run.take() {
        op = Op::FromMirror(run, Box::new(op));
    }
    let (Op::Client(command) | Op::ClientInTree { command, .. }) = op.inner() else { return op };
    let paths = describe(&command.action).paths;
    if paths.edited().is_none() {
        return op;
    }
    let suggested_type =
        paths.moved_to().and_then(|to| mime_guess::from_path(to).first_raw()).map(str::to_owned);
    Op::WithOptions { options, suggested_type, op: Box::new(op) }
}

/// Converts a wrong-password reply to an error. The command itself succeeds, so that the attempt is counted.
fn wrong_password_to_error(answer: Answer) -> Result<Answer, Failure> {
    let Answer::Sharing(SharingAnswer::WrongPassword(attempts_left)) = answer else { return Ok(answer) };
    let text = match attempts_left {
        0 => "wrong password, and the share reference allows no more attempts; ask its owner for a new one"
            .to_owned(),
        attempts_left => format!("wrong password for this share reference; attempts left: {attempts_left}"),
    };
    Err(Failure::new(ErrorCode::Forbidden, text))
}

impl Core {
    /// Applies a client command to the caller's own tree or to the one that it names.
    pub async fn commit(self: &Arc<Self>, addressed: AddressedCommand) -> Result<Answer, Failure> {
        if describe(&addressed.command.action).handling.grows {
            self.reserve.check()?;
            self.await_first_faults().await?;
        }
        match self.admit_command(&addressed.command).await? {
            CommandPermit::Uncharged(_permit) => self.commit_admitted(addressed).await,
            CommandPermit::Charged(permit) => self.commit_holding(permit, addressed).await,
        }
    }

    /// Keeps `permit` until the command is applied, even if the caller goes away: the backend still does the work.
    fn commit_holding(
        self: &Arc<Self>,
        permit: Option<Permit>,
        addressed: AddressedCommand,
    ) -> impl Future<Output = Result<Answer, Failure>> + use<> {
        let core = self.clone();
        let task = tokio::spawn(async move {
            let _permit = permit;
            core.commit_admitted(addressed).await
        });
        async { task.await.map_err(|_| Failure::new(ErrorCode::Unavailable, "the command did not finish"))? }
    }

    async fn commit_admitted(&self, addressed: AddressedCommand) -> Result<Answer, Failure> {
        if let Action::S3(command) = addressed.command.action {
            let ClientCommand { token, session, sequence, .. } = addressed.command;
            let envelope = move |action| ClientCommand { token, session, sequence, action };
            return self.commit_s3(token, command, envelope).await;
        }
        let changes_encryption = matches!(&addressed.command.action, Action::Administer(request) if matches!(request.change, Change::Encryption(_)));
        if changes_encryption {
            // From now on, staged plaintext is checked against the encryption policy.
            self.staging.set_encrypting(true);
        }
        let AddressedCommand { mut command, tree, details, options, is_link, scope } =
            match addressed.command.action {
                Action::PutStaged(_) | Action::AppendStaged(..) => self.admit_staged(addressed).await?,
                _ => addressed,
            };
        let labels = command.action.take_labels();
        // The refusal of an append can have other causes than the limit on staged bytes.
        let is_staged = matches!(&command.action, Action::PutStaged(put) if put.data.length() > 0);
        let Description { paths, record, handling, .. } = describe(&command.action);
        let may_leave_manifest = handling.may_leave_manifest;
        let is_move = paths.moved_to().is_some();
        let audited_token = matches!(record, Record::ByOperation).then_some(command.token);
        let op = match tree {
            None => Op::Client(command),
            Some(tree) => Op::ClientInTree { tree, command },
        };
        let op = match audited_token {
            Some(audited_token) => audited(audited_token, op),
            None if self.may_reuse_other_tenants(&op) => Op::AcrossTenants(Box::new(op)),
            None => op,
        };
        let op = if details == Details::default() { op } else { Op::Detailed(details, Box::new(op)) };
        let op = match options {
            Some(options) => with_options(options, op),
            None => op,
        };
        let op = match labels {
            Some(labels) => Op::WithLabels(labels, Box::new(op)),
            None => op,
        };
        let op = match scope {
            Some(scope) => Op::Scoped(scope, Box::new(op)),
            None => op,
        };
        let op = if is_link { Op::ThroughLink(Box::new(op)) } else { op };
        let reply = self.propose(op).await?;
        if changes_encryption {
            // Set the flag again: the packer may have cleared it after reading the old encryption policy.
            self.staging.set_encrypting(true);
        }
        if is_move {
            self.rename_wakeup.notify_one();
        }
        if may_leave_manifest {
            self.drain_wakeup.notify_one();
        }
        match reply {
            Reply::Client(answer) => {
                if is_staged {
                    self.staging.disable_if_declined(&answer);
                }
                answer.and_then(wrong_password_to_error)
            }
            _ => Err(unexpected_reply()),
        }
    }

    /// Applies commands concurrently.
    pub async fn commit_all(
        self: &Arc<Self>,
        mut commands: Vec<Result<AddressedCommand, Failure>>,
    ) -> Vec<Result<Answer, Failure>> {
        let commit = async |command: Result<_, _>| self.commit(command?).await;
        match commands.pop() {
            // Fast path for the usual batch of one, which avoids the overhead of `join_all`.
            Some(only) if commands.is_empty() => vec![commit(only).await],
            last => join_all(commands.into_iter().chain(last).map(commit)).await,
        }
    }

    /// Checks a put before its bytes are transferred, and commits it if the file is empty.
    pub async fn begin(self: &Arc<Self>, request: BeginPut) -> Result<BeginOutcome, Failure> {
        let BeginPut { caller, put, content, size, ticket: command_id, md5, .. } = request;
        self.await_first_faults().await?;
        self.backend.read_barrier().await?;
        let put = Arc::new(put);
        let checked = {
            let (path, put) = (put.path.as_str(), put.clone());
            let check = move |rows: &dyn Rows| {
                let hint = ContentHint { known: content.as_ref(), size };
                query::check_put(rows, caller, &put, hint, command_id)
            };
            self.reader
                .lookup(caller.into(), |rows| rows.check_put(caller, path, content, command_id), check)
                .await
        };
        self.audit_state.count_denial_in(caller, Attempt::WRITE, &put.path, &checked);
        let mut checked = checked?;
        if let Some(answer) = checked.stored_answer {
            Box::pin(self.wait_durable(caller.token)).await?;
            return Ok(BeginOutcome::Done(checked, answer));
        }
        self.reserve.check()?;
        if checked.existing.is_none() {
            checked.existing = self.other_tenants_copy(caller, &checked, content).await?;
        }
        let (Some((session, sequence)), Some(content @ NewContent::Empty)) = (command_id, content) else {
            return Ok(BeginOutcome::SendBytes(checked));
        };
        let action = Action::PutFile(PutFile { content, ..PutFile::clone(&put) });
        let command = ClientCommand { token: caller.token, session, sequence, action };
        let details = Details { md5, connection: caller.connection };
        let Caller { tree, options, is_link, scope, .. } = caller;
        let answer =
            self.commit(AddressedCommand { command, tree, details, options, is_link, scope }).await?;
        Ok(BeginOutcome::Done(checked, answer))
    }
}
