//! The filer's operations, in domain types: queries on a snapshot, and commands through the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::time::Duration;

use futures::future::join_all;
use hay_common::clock::SharedClock;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ManifestId, SessionId, TenantId};
use hay_common::limits::RPC_BATCH_ITEMS_MAX;
use hay_common::model::{EntryInfo, LocatedChunk};
use hay_common::random::SharedRandom;
use hay_fair::Permit;
use hay_metadata::files::BeginPut;
use hay_metadata::lookup::ResolveItem;
use hay_metadata::s3::ANONYMOUS;
use hay_metadata::status::{MergerStatus, ReconcilerTotals, StorageSizes};
use hay_metadata::undo::ADDRESS_PREFIX;
use hay_namespace::command::denials::Attempt;
use hay_namespace::command::{
    Action, Caller, Change, ClientCommand, Details, Op, Proposal, PutFile, Reply, TokenHash,
};
use hay_namespace::compose::SINCE as COMPOSE_SINCE;
use hay_namespace::delete::SINCE as DELETE_REST_SINCE;
use hay_namespace::limits::SESSION_TTL;
use hay_namespace::permission_query::resolve_tree;
use hay_namespace::presigned::SINCE as PRESIGNED_SINCE;
use hay_namespace::query::{self, ClusterTotals, ContentHint, ListQuery, PutCheck, TokenInfo};
use hay_namespace::refusal::{OpResult, Refusal};
use hay_namespace::refused::SINCE as REFUSED_SINCE;
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::s3::AGREEMENT_SINCE;
use hay_namespace::schema::shares::SharingAnswer;
use hay_namespace::schema::values::{Answer, PERMISSIONS_SINCE};
use hay_namespace::undo::SINCE as UNDO_SINCE;
use hay_namespace::uploads::{SINCE as UPLOADS_SINCE, UploadOp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::audit::state::AuditState;
use super::backend::Backend;
use super::backup_export::BackupExport;
use super::command_gate::{CommandGate, CommandPermit};
use super::feed_waiters::FeedWaiters;
use super::free_space::FreeSpaceReserve;
use super::gc_status::GcStatus;
use super::jobs::hint_refresher::HintQueue;
use super::losses::LossAudit;
use super::offsite::OffsiteState;
use super::reader::Reader;
use super::staging::Staging;
use super::volume_clients::VolumeClients;
use crate::store::{Effort, to_failure};

/// State shared by the request handlers and the background jobs.
pub(crate) struct Core {
    pub backend: Backend,
    pub reader: Reader,
    pub command_gate: CommandGate,
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub reserve: FreeSpaceReserve,
    /// True once this filer has advanced the log time as the current leader.
    pub ticked: AtomicBool,
    /// Wakes the job that releases the chunk references of deleted files.
    pub drain_wakeup: Notify,
    /// Status of the garbage collector.
    pub gc_status: Mutex<GcStatus>,
    /// Status of the deduplication job.
    pub merge_status: Mutex<MergerStatus>,
    /// Totals of the consistency checks between volumes and metadata.
    pub check_totals: Mutex<ReconcilerTotals>,
    /// Wakes the job that moves the rows of pending renames.
    pub rename_wakeup: Notify,
    /// The highest state-machine version that this filer supports.
    pub state_version: u8,
    /// The active state-machine version when it was last read. See [`Core::is_version_active`].
    pub active_version_cache: AtomicU8,
    /// Retention of change-feed records.
    pub changes_retention: Duration,
    /// See [`super::FilerConfig::dedup_across_tenants`].
    pub dedup_across_tenants: bool,
    pub audit_state: AuditState,
    /// Retention of daily usage records.
    pub usage_retention: Duration,
    /// Caught-up change-feed cursors of waiting clients.
    pub feed_waiters: FeedWaiters,
    /// The backup whose export file is on this filer.
    pub backup: Mutex<Option<BackupExport>>,
    /// Wakes the job that exports backups.
    pub backup_wakeup: Notify,
    /// Clients for the volume servers, used by background jobs and checks.
    pub volume_clients: Mutex<VolumeClients>,
    /// Controls whether small contents may be staged.
    pub staging: Staging,
    pub offsite: OffsiteState,
    pub hint_queue: HintQueue,
    pub loss_audit: LossAudit,
}

/// A client command as received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressedCommand {
    pub command: ClientCommand,
    /// The addressed tree, as in [`Caller::tree`].
    pub tree: Option<TenantId>,
    pub details: Details,
}

impl AddressedCommand {
    pub fn caller(&self) -> Caller {
        Caller { token: self.command.token, tree: self.tree, connection: self.details.connection }
    }
}

/// Returns the entry, its chunks, and the id of the tenant that `item` names, if that is not the caller's
/// own.
fn resolve_item(item: &ResolveItem, rows: &dyn Rows, hint_queue: &HintQueue) -> OpResult<ResolvedEntry> {
    let tree = match &item.tenant {
        Some(name) => resolve_tree(rows, &item.caller.token, name)?,
        None => item.caller.tree,
    };
    let caller = Caller { tree, ..item.caller };
    let report = |file| hint_queue.push(file);
    let (entry, chunks) = query::resolve_reporting_hints(rows, caller, &item.path, item.chunks, &report)?;
    Ok((entry, chunks, tree.filter(|_| item.tenant.is_some())))
}

/// Converts the result of one batch item. Only a cache miss fails the whole batch, which is then rerun on a
/// blocking thread.
fn item_result<T>(result: OpResult<T>) -> OpResult<Result<T, Failure>> {
    match result {
        Err(Refusal::Rows(RowsError::NotCached)) => Err(Refusal::Rows(RowsError::NotCached)),
        other => Ok(other.map_err(to_failure)),
    }
}

/// The result of a lookup: an entry with its chunks.
pub type Resolved = Result<ResolvedEntry, Failure>;

type ResolvedEntry = (EntryInfo, Vec<LocatedChunk>, Option<TenantId>);

/// The result of `begin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BeginOutcome {
    /// The gateway must send the bytes. If a wrapped encryption key is included, the tenant has an encrypted
    /// copy, and the bytes are not needed if the gateway can unwrap that key.
    SendBytes(PutCheck, Option<WrappedKey>),
    /// The put is committed.
    Done(PutCheck, Answer),
}

/// The result of one step of background work. See [`Reply::Progress`].
pub(crate) struct StepResult {
    pub done: u64,
    pub more: bool,
}

pub(super) fn unexpected_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the state machine returned a reply of an unexpected type")
}

/// Returns the state-machine version that introduced `action`, or `None` if it has always existed or
/// has a check of its own.
fn required_version(action: &Action) -> Option<u8> {
    match action {
        // An older filer finds nothing at the address of a version, and would refuse what the others apply.
        Action::Compose(request)
            if request.sources.iter().any(|file| file.path.starts_with(ADDRESS_PREFIX)) =>
        {
            Some(UNDO_SINCE)
        }
        Action::Presigned(event) if event.path.starts_with(ADDRESS_PREFIX) => Some(UNDO_SINCE),
        Action::SetPermission(_) => Some(PERMISSIONS_SINCE),
        Action::Sharing(request) => Some(hay_namespace::shares::required_version(&request.change)),
        Action::Administer(request) => Some(hay_namespace::tenants::required_version(&request.change)),
        Action::Upload(_) => Some(UPLOADS_SINCE),
        Action::Compose(_) => Some(COMPOSE_SINCE),
        Action::Discard(_) => Some(REFUSED_SINCE),
        Action::Undo(_) => Some(UNDO_SINCE),
        Action::UpdateMetadata(_) => Some(hay_namespace::user_metadata::SINCE),
        Action::Presigned(_) => Some(PRESIGNED_SINCE),
        Action::CreatePublicLink { .. } | Action::RevokePublicLink { .. } => {
            Some(hay_namespace::schema::public_links::SINCE)
        }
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

impl Core {
    /// Applies a command durably.
    pub async fn propose(&self, op: Op) -> Result<Reply, Failure> {
        self.backend.propose(Proposal { wall_ms: self.clock.wall_ms(), op }).await
    }

    /// Applies a command that does one step of background work.
    pub async fn propose_step(&self, op: Op) -> Result<StepResult, Failure> {
        match self.propose(op).await? {
            Reply::Progress { done, more } => Ok(StepResult { done, more }),
            _ => Err(unexpected_reply()),
        }
    }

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
        let AddressedCommand { command, tree, details } = match addressed.command.action {
            Action::PutStaged(_) => self.admit_staged(addressed).await?,
            _ => addressed,
        };
        let is_staged = matches!(command.action, Action::PutStaged(_));
        // A put, a delete or an abandoned upload may leave a manifest that no entry uses.
        let may_leave_unused_manifest = !matches!(
            command.action,
            Action::AddReferences(_)
                | Action::MakeDirectory(_)
                | Action::ReportDamaged { .. }
                | Action::Presigned(_)
                | Action::Upload(UploadOp::Begin(_) | UploadOp::AddChunks(_))
        );
        let is_rename = matches!(command.action, Action::Rename(_));
        let is_audited = matches!(
            command.action,
            Action::Sharing(_)
                | Action::Administer(_)
                | Action::SetPermission(_)
                | Action::Presigned(_)
                | Action::Undo(_)
                | Action::CreatePublicLink { .. }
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

    /// Checks a put before its bytes are transferred, and commits it if it needs no bytes.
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
        let checked = checked?;
        if let Some(answer) = checked.stored_answer {
            Box::pin(self.wait_durable(caller.token)).await?;
            return Ok(BeginOutcome::Done(checked, answer));
        }
        self.reserve.check()?;
        let needs_no_upload = checked.needs_no_upload || self.other_tenant_has(caller, content).await?;
        let (true, Some((session, sequence)), Some(content)) = (needs_no_upload, command_id, content) else {
            return Ok(BeginOutcome::SendBytes(checked, None));
        };
        if let Some(wrapped_key) = self.required_key(caller, content).await? {
            return Ok(BeginOutcome::SendBytes(checked, Some(wrapped_key)));
        }
        let action = Action::PutFile(PutFile { content, ..PutFile::clone(&put) });
        let command = ClientCommand { token: caller.token, session, sequence, action };
        let details = Details { md5, connection: caller.connection };
        match self.commit(AddressedCommand { command, tree: caller.tree, details }).await {
            Ok(answer) => Ok(BeginOutcome::Done(checked, answer)),
            // The copy disappeared in the meantime, so the bytes are needed after all. No reply was stored
            // for the sequence number.
            Err(failure) if failure.code == ErrorCode::CopyGone => Ok(BeginOutcome::SendBytes(checked, None)),
            Err(failure) => Err(failure),
        }
    }

    /// Resolves paths, all in one snapshot.
    pub async fn resolve_all(
        &self,
        items: Vec<Result<ResolveItem, Failure>>,
    ) -> Result<Vec<Resolved>, Failure> {
        check_batch_size(items.len())?;
        self.backend.read_barrier().await?;
        let items = Arc::new(items);
        let requests = items.clone();
        let hint_queue = self.hint_queue.clone();
        // Gateways send one item per call.
        let token = requests.iter().flatten().next().map_or(ANONYMOUS, |item| item.caller.token);
        let resolved: Vec<Resolved> = self
            .reader
            .lookup(
                token.into(),
                |rows| requests.iter().flatten().for_each(|item| rows.resolve(item)),
                move |rows| {
                    let resolve = |item: &Result<ResolveItem, Failure>| match item {
                        Ok(item) => item_result(resolve_item(item, rows, &hint_queue)),
                        Err(failure) => Ok(Err(failure.clone())),
                    };
                    items.iter().map(resolve).collect()
                },
            )
            .await?;
        for (item, resolved) in requests.iter().zip(&resolved) {
            if let (Ok(item), Err(failure)) = (item, resolved) {
                let (tenant, path) = (item.tenant.as_deref(), &item.path);
                Box::pin(self.count_denied_lookup(item.caller, Attempt::READ, tenant, path, failure)).await;
            }
        }
        self.record_reads(&requests, &resolved).await?;
        Ok(resolved)
    }

    /// Identifies a token's holder. If `operation` is given, also requires an administrator or,
    /// with `allow_managers`, a manager of the tenant.
    pub async fn whoami(
        &self,
        token: TokenHash,
        operation: Option<&str>,
        allow_managers: bool,
    ) -> Result<TokenInfo, Failure> {
        self.backend.read_barrier().await?;
        let info = self.reader.identify(token, query::whoami).await;
        let info = info.and_then(|info| match operation {
            Some(_) if allow_managers && info.principal.manages(info.principal.tenant) => Ok(info),
            Some(_) if allow_managers => {
                let text = "this operation requires a cluster administrator or a manager of the tenant";
                Err(Failure::new(ErrorCode::Forbidden, text))
            }
            Some(_) if !info.principal.administrator => {
                let text = "this operation requires a cluster administrator";
                Err(Failure::new(ErrorCode::Forbidden, text))
            }
            _ => Ok(info),
        });
        let attempt = if operation.is_some() { Attempt::ADMINISTER } else { Attempt::READ };
        self.audit_state.count_denial_in(Caller::from(&token), attempt, operation.unwrap_or_default(), &info);
        info
    }

    /// Returns a range of a manifest's chunks.
    pub async fn read_manifest(
        &self,
        caller: Caller,
        id: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        self.backend.read_barrier().await?;
        let read = move |rows: &dyn Rows| query::read_manifest(rows, caller, id, first_number, count);
        self.reader.query_for(caller.into(), Effort::Small, read).await
    }

    /// Returns a page of a listing, and whether there are more entries.
    pub async fn list(&self, caller: Caller, request: ListQuery) -> Result<(Vec<EntryInfo>, bool), Failure> {
        self.backend.read_barrier().await?;
        let path = request.directory.clone();
        let list = move |rows: &dyn Rows| query::list(rows, caller, &request);
        let found = self.reader.query_for(caller.into(), Effort::Large, list).await;
        if let Err(failure) = &found {
            self.count_denied_lookup(caller, Attempt::READ, None, &path, failure).await;
        }
        found
    }

    /// Opens sessions and returns their remaining lifetime in milliseconds. This may use the free-space
    /// reserve, because a gateway that has just started needs a session to delete files.
    pub async fn open_sessions(&self, sessions: Vec<SessionId>) -> Result<u64, Failure> {
        match self.propose(Op::OpenSessions { sessions }).await? {
            Reply::Sessions(opened) => {
                let opened = opened?;
                let ttl_max = SESSION_TTL.as_millis() as u64;
                Ok(opened.expires_ms.saturating_sub(opened.log_ms).min(ttl_max))
            }
            _ => Err(unexpected_reply()),
        }
    }

    /// Returns totals over all tenants.
    pub async fn totals(&self) -> Result<ClusterTotals, Failure> {
        self.reader.query(Effort::Large, |rows| query::cluster_totals(rows).map_err(Refusal::from)).await
    }

    /// Measures the size of all files before and after deduplication and compression.
    pub async fn storage_sizes(&self) -> Result<StorageSizes, Failure> {
        self.reader.query(Effort::Large, hay_namespace::savings::storage_sizes).await
    }
}

/// Rejects a batch with too many items.
pub(crate) fn check_batch_size(items: usize) -> Result<(), Failure> {
    if items > RPC_BATCH_ITEMS_MAX {
        return Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("batch of {items} items exceeds the limit of {RPC_BATCH_ITEMS_MAX}"),
        ));
    }
    Ok(())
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
