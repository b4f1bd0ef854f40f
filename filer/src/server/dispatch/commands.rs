//! Admits and commits the commands of clients.

use std::sync::Arc;

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_fair::Permit;
use hay_metadata::files::BeginPut;
use hay_metadata::leases::WriteOptions;
use hay_metadata::undo::{Address, Restore, Source, UndoOp};
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{Action, Change, ClientCommand, Details, NewContent, Op, PutFile, Reply};
use hay_namespace::compose::SINCE as COMPOSE_SINCE;
use hay_namespace::delete::SINCE as DELETE_REST_SINCE;
use hay_namespace::permissions::PermissionChange;
use hay_namespace::presigned::SINCE as PRESIGNED_SINCE;
use hay_namespace::query::{ContentHint, PutCheck};
use hay_namespace::refused::SINCE as REFUSED_SINCE;
use hay_namespace::rows::Rows;
use hay_namespace::s3::AGREEMENT_SINCE;
use hay_namespace::schema::grants::START_SINCE;
use hay_namespace::schema::shares::SharingAnswer;
use hay_namespace::schema::values::{Answer, PERMISSIONS_SINCE};
use hay_namespace::undo::SINCE as UNDO_SINCE;
use hay_namespace::uploads::{SINCE as UPLOADS_SINCE, UploadOp};
use hay_namespace::{leases, mirror_fences, query};

use crate::server::core::{AddressedCommand, Core, unexpected_reply};
use crate::server::state::command_gate::CommandPermit;

/// The result of `begin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BeginOutcome {
    /// The gateway must send the bytes, unless it can verify the copy in [`PutCheck::existing`].
    SendBytes(PutCheck),
    /// The put is committed.
    Done(PutCheck, Answer),
}

/// Returns the state-machine version that introduced `action`, or `None` if it has always existed or
/// has a check of its own.
fn required_version(action: &Action) -> Option<u8> {
    match action {
        Action::Compose(request) if request.sources.iter().any(|file| is_handle(&file.path)) => {
            Some(leases::SINCE)
        }
        // An older filer finds nothing at the address of a version, and would refuse what the others apply.
        Action::Compose(request) if request.sources.iter().any(|file| Address::has_prefix(&file.path)) => {
            Some(UNDO_SINCE)
        }
        Action::Presigned(event) | Action::CreatePublicLink { event, .. } if is_handle(&event.path) => {
            Some(leases::SINCE)
        }
        Action::Undo(step)
            if matches!(step.op, UndoOp::Restore(Restore { source: Source::Handle(_), .. })) =>
        {
            Some(leases::SINCE)
        }
        Action::Presigned(event) if Address::has_prefix(&event.path) => Some(UNDO_SINCE),
        Action::SetPermission(set) if matches!(set.change, PermissionChange::GrantWithEarlier { .. }) => {
            Some(START_SINCE)
        }
        Action::SetPermission(_) => Some(PERMISSIONS_SINCE),
        Action::Sharing(request) => Some(hay_namespace::shares::required_version(&request.change)),
        Action::Administer(request) => Some(hay_namespace::tenants::required_version(&request.change)),
        Action::Upload(UploadOp::Forget { .. }) => Some(hay_namespace::uploads::FORGET_SINCE),
        Action::Upload(_) => Some(UPLOADS_SINCE),
        Action::Compose(_) => Some(COMPOSE_SINCE),
        Action::Discard(_) => Some(REFUSED_SINCE),
        Action::Undo(step) if matches!(step.op, UndoOp::Copy(_)) => Some(hay_namespace::undo::COPY_SINCE),
        Action::Undo(_) => Some(UNDO_SINCE),
        Action::Lease(_) => Some(leases::SINCE),
        Action::RecordSession(_) => Some(hay_namespace::principals::credentials::SINCE),
        Action::UpdateMetadata(_) => Some(hay_namespace::user_metadata::SINCE),
        Action::Presigned(_) => Some(PRESIGNED_SINCE),
        Action::CreatePublicLink { event, .. } | Action::CreateProtectedLink { event, .. }
            if hay_namespace::presigned::is_folder_upload(event) =>
        {
            Some(hay_namespace::schema::values::FOLDER_UPLOADS_SINCE)
        }
        Action::CreatePublicLink { .. } | Action::RevokePublicLink { .. } => {
            Some(hay_namespace::schema::public_links::SINCE)
        }
        Action::CreateProtectedLink { .. } => Some(hay_namespace::schema::public_links::TERMS_SINCE),
        Action::Review(_) => Some(hay_namespace::schema::values::SAFEGUARDS_SINCE),
        Action::MirrorFence(_) => Some(mirror_fences::SINCE),
        Action::ReplaceCopy(_) => Some(hay_namespace::conversion::SINCE),
        Action::AddCreditedReferences { .. } => Some(hay_namespace::schema::values::CREDIT_SINCE),
        Action::ContinueDelete(..) => Some(DELETE_REST_SINCE),
        Action::PutFile(_)
        | Action::PutStaged(_)
        | Action::AddReferences(_)
        | Action::AbandonManifest { .. }
        | Action::MakeDirectory(_)
        | Action::Delete(_)
        | Action::Rename(_)
        | Action::ReportDamaged { .. }
        | Action::S3(_) => None,
    }
}

fn is_handle(text: &str) -> bool {
    matches!(Source::split(text), Some((Source::Handle(_), _)))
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
        if addressed.command.action.grows() {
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
        // Rarely needed futures are boxed, because they would enlarge this future, which is copied when
        // moved.
        if let Some(version) = required_version(&addressed.command.action) {
            Box::pin(self.require_version(version)).await?;
        }
        let changes_encryption = matches!(&addressed.command.action, Action::Administer(request) if matches!(request.change, Change::Encryption(_)));
        if changes_encryption {
            // From now on, staged plaintext is checked against the encryption policy.
            self.staging.set_encrypting(true);
        }
        let AddressedCommand { mut command, tree, details, options, is_link } = match addressed.command.action
        {
            Action::PutStaged(_) => self.admit_staged(addressed).await?,
            _ => addressed,
        };
        let labels = command.action.take_labels();
        let is_staged = matches!(&command.action, Action::PutStaged(put) if put.data.length() > 0);
        // A put, a delete or an abandoned upload may leave a manifest that no entry uses.
        let may_leave_unused_manifest = !matches!(
            command.action,
            Action::AddReferences(_)
                | Action::AddCreditedReferences { .. }
                | Action::MakeDirectory(_)
                | Action::ReportDamaged { .. }
                | Action::ReplaceCopy(_)
                | Action::RecordSession(_)
                | Action::Presigned(_)
                | Action::Lease(_)
                | Action::Upload(UploadOp::Begin(_) | UploadOp::AddChunks(_))
        );
        let is_rename = matches!(command.action, Action::Rename(_));
        let is_audited = matches!(
            command.action,
            Action::Sharing(_)
                | Action::Administer(_)
                | Action::SetPermission(_)
                | Action::RecordSession(_)
                | Action::Presigned(_)
                | Action::Undo(_)
                | Action::MirrorFence(_)
                | Action::Review(_)
                | Action::CreatePublicLink { .. }
                | Action::CreateProtectedLink { .. }
                | Action::RevokePublicLink { .. }
        );
        let audited_token = is_audited.then_some(command.token);
        let op = match tree {
            None => Op::Client(command),
            Some(tree) => Op::ClientInTree { tree, command },
        };
        let op = match audited_token {
            Some(audited_token) => Box::pin(self.audited(audited_token, op)).await?,
            None if self.may_reuse_other_tenants(&op) => Box::pin(self.allow_cross_tenant_dedup(op)).await?,
            None => op,
        };
        // While an older filer may be running, the file is stored without its MD5.
        let is_detailed = details != Details::default()
            && (self.is_version_cached(AGREEMENT_SINCE)
                || Box::pin(self.is_version_active(AGREEMENT_SINCE)).await?);
        let op = if is_detailed { Op::Detailed(details, Box::new(op)) } else { op };
        let op = match options {
            Some(options) => Box::pin(self.with_options(options, op)).await?,
            None => op,
        };
        // While an older filer may be running, the file is stored without its labels.
        let op = match labels {
            Some(labels) if Box::pin(self.is_version_active(hay_namespace::labels::SINCE)).await? => {
                Op::WithLabels(labels, Box::new(op))
            }
            _ => op,
        };
        let names_link = is_link && Box::pin(self.is_version_active(hay_namespace::audited::SINCE)).await?;
        let op = if names_link { Op::ThroughLink(Box::new(op)) } else { op };
        let reply = self.propose(op).await?;
        if changes_encryption {
            // Set the flag again: the packer may have cleared it after reading the old encryption policy.
            self.staging.set_encrypting(true);
        }
        if is_rename {
            self.rename_wakeup.notify_one();
        }
        if may_leave_unused_manifest {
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

    /// While an older filer may be running, no lease exists, and a write behaves as it does in that release.
    async fn with_options(&self, mut options: WriteOptions, mut op: Op) -> Result<Op, Failure> {
        if let Some(run) = options.mirror_run.take() {
            self.require_version(mirror_fences::SINCE).await?;
            op = Op::FromMirror(run, Box::new(op));
        }
        let (Op::Client(command) | Op::ClientInTree { command, .. }) = op.inner() else { return Ok(op) };
        if options.lease.is_some() {
            self.require_version(leases::SINCE).await?;
        }
        if command.action.edited_path().is_none() || !self.is_version_active(leases::SINCE).await? {
            return Ok(op);
        }
        let suggested_type = match &command.action {
            Action::Rename(rename) => mime_guess::from_path(&rename.to).first_raw().map(str::to_owned),
            _ => None,
        };
        Ok(Op::WithOptions { options, suggested_type, op: Box::new(op) })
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
        let (tree, options, is_link) = (caller.tree, caller.options, caller.is_link);
        let answer = self.commit(AddressedCommand { command, tree, details, options, is_link }).await?;
        Ok(BeginOutcome::Done(checked, answer))
    }
}
