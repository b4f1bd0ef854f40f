//! The filer's operations, in domain types: queries on a snapshot, and commands through the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::time::Duration;

use futures::future::join_all;
use hay_client::filer::{Merging, Reconciling};
use hay_common::audit::Action as Deed;
use hay_common::clock::SharedClock;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ManifestId, SessionId, TenantId};
use hay_common::limits::{LIST_PAGE_INLINE_MAX, RPC_BATCH_ITEMS_MAX};
use hay_common::model::{EntryInfo, LocatedChunk};
use hay_common::random::SharedRandom;
use hay_namespace::apply::{Applied, Refusal};
use hay_namespace::audit::Attempt;
use hay_namespace::command::{
    Action, Caller, Change, ClientCommand, NewContent, Op, Proposal, PutFile, Reply, TokenHash,
};
use hay_namespace::compose::SINCE as COMPOSE_SINCE;
use hay_namespace::delete::SINCE as DELETE_REST_SINCE;
use hay_namespace::limits::SESSION_TTL;
use hay_namespace::permissions::query::tree_named;
use hay_namespace::query::{self, Checked, Coming, ListQuery, Sums, WantedChunks, WhoIs};
use hay_namespace::refused::SINCE as REFUSED_SINCE;
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::schema::values::{Answer, PERMISSIONS_SINCE};
use hay_namespace::staging::may_put;
use hay_namespace::tenants::query::{KeyInfo, TenantInfo, WhichTenants, tenant_keys, tenants};
use hay_namespace::uploads::{SINCE as UPLOADS_SINCE, Uploading};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::audit::Auditing;
use super::backup::Source;
use super::collector::Collecting;
use super::log::{Log, Reader};
use super::packer::Stage;
use super::quiet::Quiet;
use super::reconciler::Reach;
use super::shares::refused;
use super::space::Reserve;
use super::turns::{Turn, Turns};
use crate::store::{Effort, to_failure};

/// State shared by the request handlers and the background jobs.
pub(crate) struct Core {
    pub group: Log,
    pub reader: Reader,
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub reserve: Reserve,
    /// True once this filer has advanced the log time as the current leader.
    pub ticked: AtomicBool,
    /// Wakes the drainer when there may be references to release.
    pub to_drain: Notify,
    /// Status of the garbage collector.
    pub collecting: Mutex<Collecting>,
    /// Status of the deduplication job.
    pub merging: Mutex<Merging>,
    /// Totals of the consistency checks between volumes and metadata.
    pub reconciling: Mutex<Reconciling>,
    /// Wakes the job that moves the rows of pending renames.
    pub to_carry: Notify,
    /// Serializes each tenant's directory renames.
    pub renames: Turns,
    /// The highest state-machine version that this filer supports.
    pub state_version: u8,
    /// The active state-machine version when it was last read. See [`Core::does_since`].
    pub agreed: AtomicU8,
    /// Retention of change-feed records.
    pub changes_kept: Duration,
    /// See [`super::FilerConfig::dedup_across_tenants`].
    pub dedup_across_tenants: bool,
    pub auditing: Auditing,
    /// Retention of daily usage records.
    pub usage_kept: Duration,
    /// Caught-up change-feed cursors of waiting clients.
    pub quiet: Quiet,
    /// The backup whose export file is on this filer.
    pub backup: Mutex<Option<Source>>,
    /// Clients for the volume servers, used by background jobs and checks.
    pub reach: Mutex<Reach>,
    /// Controls whether small contents may be staged.
    pub stage: Stage,
}

/// A client command as received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    pub command: ClientCommand,
    /// The addressed tree, as in [`Caller::tree`].
    pub tree: Option<TenantId>,
}

/// One path lookup of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolveItem {
    pub caller: Caller,
    pub path: String,
    /// The chunks to return with the entry.
    pub chunks: WantedChunks,
    /// The name or id of a tenant whose tree to use instead of the caller's.
    pub tenant: Option<String>,
}

impl ResolveItem {
    /// Returns the entry, its chunks, and the named tenant if it is not the caller's own.
    fn resolve(&self, rows: &dyn Rows) -> Applied<Found> {
        let tree = match &self.tenant {
            Some(name) => tree_named(rows, &self.caller.token, name)?,
            None => self.caller.tree,
        };
        let caller = Caller { tree, ..self.caller };
        let (entry, chunks) = query::resolve(rows, caller, &self.path, self.chunks)?;
        Ok((entry, chunks, tree.filter(|_| self.tenant.is_some())))
    }
}

/// Converts the result of one batch item. Only a cache miss fails the whole batch, which is then rerun on a
/// blocking thread.
fn of_item<T>(answer: Applied<T>) -> Applied<Result<T, Failure>> {
    match answer {
        Err(Refusal::Rows(RowsError::NotCached)) => Err(Refusal::Rows(RowsError::NotCached)),
        other => Ok(other.map_err(to_failure)),
    }
}

/// The result of a lookup: an entry with its chunks.
pub type Resolved = Result<Found, Failure>;

type Found = (EntryInfo, Vec<LocatedChunk>, Option<TenantId>);

/// The result of `begin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Begun {
    /// The gateway must send the bytes. If a wrapped secret is included, the tenant has an encrypted copy,
    /// and the bytes are not needed if the gateway can unwrap that secret.
    Go(Checked, Option<WrappedKey>),
    /// The put is committed.
    Done(Checked, Answer),
}

pub(super) fn unexpected() -> Failure {
    Failure::new(ErrorCode::Internal, "the log gave the reply of another command")
}

/// Returns the state-machine version that introduced `action`, or `None` if it has always existed.
fn since(action: &Action) -> Option<u8> {
    match action {
        Action::Permit(_) => Some(PERMISSIONS_SINCE),
        Action::Sharing(wanted) => Some(wanted.change.since()),
        Action::Administer(wanted) => Some(wanted.change.since()),
        Action::Upload(_) => Some(UPLOADS_SINCE),
        Action::Compose(_) => Some(COMPOSE_SINCE),
        Action::Discard(_) => Some(REFUSED_SINCE),
        Action::DeleteRest(..) => Some(DELETE_REST_SINCE),
        _ => None,
    }
}

impl Core {
    /// Applies a command durably.
    pub async fn propose(&self, op: Op) -> Result<Reply, Failure> {
        self.group.propose(Proposal { wall_ms: self.clock.wall_ms(), op }).await
    }

    /// Applies a client command to the caller's own tree or to the one that it names.
    pub async fn commit(&self, sent: Sent) -> Result<Answer, Failure> {
        if sent.command.action.grows() {
            self.reserve.check()?;
        }
        // Rarely needed futures are boxed, because they would enlarge this future, which is copied when
        // moved.
        if let Some(since) = since(&sent.command.action) {
            Box::pin(self.have_agreed_on(since)).await?;
        }
        let is_of_encryption = matches!(&sent.command.action, Action::Administer(wanted) if matches!(wanted.change, Change::Encryption(_)));
        if is_of_encryption {
            // From now on, staged plaintext is checked against the encryption policy.
            self.stage.note_encryption(true);
        }
        let Sent { command, tree } = match sent.command.action {
            Action::PutStaged(_) => self.let_in(sent).await?,
            _ => sent,
        };
        let is_staged = matches!(command.action, Action::PutStaged(_));
        // A put, a delete or an abandoned upload may leave a manifest that no entry uses.
        let may_drain = !matches!(
            command.action,
            Action::AddReferences(_)
                | Action::MakeDirectory(_)
                | Action::ReportDamaged { .. }
                | Action::Upload(Uploading::Begin(_) | Uploading::Take(_))
        );
        let is_rename = matches!(command.action, Action::Rename(_));
        let is_told =
            matches!(command.action, Action::Sharing(_) | Action::Administer(_) | Action::Permit(_));
        let by = is_told.then_some(command.token);
        let _turn = match is_rename {
            true => Box::pin(self.turn_of(&command, tree)).await?,
            false => None,
        };
        let op = match tree {
            None => Op::Client(command),
            Some(tree) => Op::ClientIn { tree, command },
        };
        let op = match by {
            Some(by) => Box::pin(self.audited(by, op)).await?,
            None if self.may_count_on_others(&op) => Box::pin(self.across_tenants(op)).await?,
            None => op,
        };
        let reply = self.propose(op).await?;
        if is_of_encryption {
            // Set the flag again: the packer may have read the policy before the command took effect.
            self.stage.note_encryption(true);
        }
        if is_rename {
            self.to_carry.notify_one();
        }
        if may_drain {
            self.to_drain.notify_one();
        }
        match reply {
            Reply::Client(answer) => {
                if is_staged {
                    self.stage.note(&answer);
                }
                answer.and_then(refused)
            }
            _ => Err(unexpected()),
        }
    }

    /// Serializes a tenant's directory renames. Each can cost as much as a thousand other commands, all of
    /// which wait for it.
    async fn turn_of(
        &self,
        command: &ClientCommand,
        tree: Option<TenantId>,
    ) -> Result<Option<Turn>, Failure> {
        if !matches!(&command.action, Action::Rename(rename) if rename.from.ends_with('/')) {
            return Ok(None);
        }
        let caller = Caller { token: command.token, tree };
        match self.reader.query(Effort::Small, move |rows| may_put(rows, caller)).await {
            Ok(tenant) => self.renames.take(tenant).await.map(Some),
            // The command itself will report the error, or this filer's state is stale.
            Err(_) => Ok(None),
        }
    }

    /// Applies commands concurrently.
    pub async fn commit_all(&self, mut commands: Vec<Result<Sent, Failure>>) -> Vec<Result<Answer, Failure>> {
        let commit = async |command: Result<_, _>| self.commit(command?).await;
        match commands.pop() {
            // Fast path for the usual batch of one, which avoids the overhead of `join_all`.
            Some(only) if commands.is_empty() => vec![commit(only).await],
            last => join_all(commands.into_iter().chain(last).map(commit)).await,
        }
    }

    /// Checks a put before its bytes are transferred, and commits it if it needs no bytes.
    pub async fn begin(
        &self,
        caller: Caller,
        wanted: PutFile,
        (known, size): (Option<NewContent>, Option<u64>),
        numbered: Option<(SessionId, u64)>,
    ) -> Result<Begun, Failure> {
        self.group.read_barrier().await?;
        let put = Arc::new(wanted);
        let checked = {
            let put = put.clone();
            self.reader
                .query(Effort::Small, move |rows| {
                    query::check_put(rows, caller, &put, Coming { known: known.as_ref(), size }, numbered)
                })
                .await
        };
        self.auditing.note_in(caller, (Attempt::WRITE, &put.path), &checked);
        let checked = checked?;
        if let Some(answer) = checked.answered {
            self.group.settled().await?;
            return Ok(Begun::Done(checked, answer));
        }
        self.reserve.check()?;
        let needs_no_bytes = checked.needs_no_bytes || self.is_there(caller, known).await?;
        let (true, Some((session, sequence)), Some(content)) = (needs_no_bytes, numbered, known) else {
            return Ok(Begun::Go(checked, None));
        };
        if let Some(opener) = self.opener(caller, content).await? {
            return Ok(Begun::Go(checked, Some(opener)));
        }
        let action = Action::PutFile(PutFile { content, ..PutFile::clone(&put) });
        let command = ClientCommand { token: caller.token, session, sequence, action };
        match self.commit(Sent { command, tree: caller.tree }).await {
            Ok(answer) => Ok(Begun::Done(checked, answer)),
            // The copy disappeared in the meantime, so the bytes are needed after all. No reply was stored
            // for the sequence number.
            Err(failure) if failure.code == ErrorCode::CopyGone => Ok(Begun::Go(checked, None)),
            Err(failure) => Err(failure),
        }
    }

    /// Resolves paths, all in one snapshot.
    pub async fn resolve_all(
        &self,
        items: Vec<Result<ResolveItem, Failure>>,
    ) -> Result<Vec<Resolved>, Failure> {
        within_batch(items.len())?;
        self.group.read_barrier().await?;
        let items = Arc::new(items);
        let asked = items.clone();
        let resolved: Vec<Resolved> = self
            .reader
            .query(Effort::Small, move |rows| {
                let resolve = |item: &Result<ResolveItem, Failure>| match item {
                    Ok(item) => of_item(item.resolve(rows)),
                    Err(failure) => Ok(Err(failure.clone())),
                };
                items.iter().map(resolve).collect()
            })
            .await?;
        for (item, resolved) in asked.iter().zip(&resolved) {
            if let (Ok(item), Err(failure)) = (item, resolved) {
                let at = (item.tenant.as_deref(), item.path.as_str());
                Box::pin(self.note_lookup(item.caller, Attempt::READ, at, failure)).await;
            }
        }
        self.tell_reads(&asked, &resolved).await?;
        Ok(resolved)
    }

    /// Identifies a token's holder. If `wants` names an operation, also requires an administrator or, with
    /// `managers`, a manager of the tenant.
    pub async fn whoami(
        &self,
        token: TokenHash,
        (wants, managers): (Option<&str>, bool),
    ) -> Result<WhoIs, Failure> {
        self.group.read_barrier().await?;
        let who = self.reader.query(Effort::Small, move |rows| query::whoami(rows, &token)).await;
        let who = who.and_then(|who| match wants {
            Some(_) if managers && who.principal.manages(who.principal.tenant) => Ok(who),
            Some(_) if managers => {
                let text = "only the cluster's administrator, and users who manage the tenant, may do this";
                Err(Failure::new(ErrorCode::Forbidden, text))
            }
            Some(_) if !who.principal.administrator => {
                let text = "only the cluster's administrator may do this";
                Err(Failure::new(ErrorCode::Forbidden, text))
            }
            _ => Ok(who),
        });
        let action = if wants.is_some() { Deed::Administer } else { Deed::Read };
        self.auditing.note(token, (action, wants.unwrap_or_default()), &who);
        who
    }

    /// Returns a page of tenants, and whether there are more.
    pub async fn tenants(
        &self,
        token: TokenHash,
        which: WhichTenants,
    ) -> Result<(Vec<TenantInfo>, bool), Failure> {
        self.group.read_barrier().await?;
        let effort = if which == WhichTenants::Own { Effort::Small } else { Effort::Large };
        let found = self.reader.query(effort, move |rows| tenants(rows, &token, &which)).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }

    /// Returns a page of a tenant's keys, and whether there are more.
    pub async fn tenant_keys(
        &self,
        token: TokenHash,
        (tenant, after, limit): (TenantId, String, usize),
    ) -> Result<(Vec<KeyInfo>, bool), Failure> {
        self.group.read_barrier().await?;
        let keys = move |rows: &dyn Rows| tenant_keys(rows, &token, tenant, &after, limit);
        let found = self.reader.query(Effort::Large, keys).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }

    /// Returns a range of a manifest's chunks.
    pub async fn read_manifest(
        &self,
        caller: Caller,
        id: ManifestId,
        first_number: u32,
        count: u32,
    ) -> Result<Vec<LocatedChunk>, Failure> {
        self.group.read_barrier().await?;
        let read = move |rows: &dyn Rows| query::read_manifest(rows, caller, id, first_number, count);
        self.reader.query(Effort::Small, read).await
    }

    /// Returns a page of a listing, and whether there are more entries.
    pub async fn list(&self, caller: Caller, wanted: ListQuery) -> Result<(Vec<EntryInfo>, bool), Failure> {
        self.group.read_barrier().await?;
        let small = (1..=LIST_PAGE_INLINE_MAX).contains(&wanted.limit);
        let effort = if small { Effort::Small } else { Effort::Large };
        let path = wanted.directory.clone();
        let found = self.reader.query(effort, move |rows| query::list(rows, caller, &wanted)).await;
        if let Err(failure) = &found {
            self.note_lookup(caller, Attempt::READ, (None, &path), failure).await;
        }
        found
    }

    /// Opens sessions and returns their remaining lifetime in milliseconds.
    pub async fn open_sessions(&self, sessions: Vec<SessionId>) -> Result<u64, Failure> {
        self.reserve.check()?;
        match self.propose(Op::OpenSessions { sessions }).await? {
            Reply::Sessions(opened) => {
                let opened = opened?;
                let ttl_max = SESSION_TTL.as_millis() as u64;
                Ok(opened.expires_ms.saturating_sub(opened.log_ms).min(ttl_max))
            }
            _ => Err(unexpected()),
        }
    }

    /// Returns totals over all tenants.
    pub async fn sums(&self) -> Result<Sums, Failure> {
        self.reader.query(Effort::Large, |rows| query::sums(rows).map_err(Refusal::from)).await
    }
}

/// Rejects a batch with too many items.
pub(crate) fn within_batch(items: usize) -> Result<(), Failure> {
    if items > RPC_BATCH_ITEMS_MAX {
        return Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("a batch has at most {RPC_BATCH_ITEMS_MAX} items, not {items}"),
        ));
    }
    Ok(())
}
