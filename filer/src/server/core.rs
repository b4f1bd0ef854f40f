//! The operations of a filer, in its own types: queries over a snapshot, commands through the log.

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
use hay_namespace::apply::{Applied, Refusal, authenticate};
use hay_namespace::command::{
    Action, Caller, Change, ClientCommand, NewContent, Op, Proposal, PutFile, Reply, TokenHash,
};
use hay_namespace::compose::SINCE as COMPOSE_SINCE;
use hay_namespace::delete::SINCE as DELETE_REST_SINCE;
use hay_namespace::limits::SESSION_TTL;
use hay_namespace::permissions::query::{open, tree_named};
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

/// What the handlers and the background share.
pub(crate) struct Core {
    pub group: Log,
    pub reader: Reader,
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub reserve: Reserve,
    /// Whether the log time is one of this run.
    pub ticked: AtomicBool,
    /// Something may have to be drained.
    pub to_drain: Notify,
    /// How the collector fares.
    pub collecting: Mutex<Collecting>,
    /// … the merger …
    pub merging: Mutex<Merging>,
    /// … and the reconciler.
    pub reconciling: Mutex<Reconciling>,
    /// A large directory may have a new name.
    pub to_carry: Notify,
    /// Renames of directories, one at a time of each tenant.
    pub renames: Turns,
    /// The newest version of what commands do that this filer knows.
    pub state_version: u8,
    /// The one that was in use when somebody last looked: see [`Core::does_since`].
    pub agreed: AtomicU8,
    /// How long changes are kept for those who follow a tree.
    pub changes_kept: Duration,
    /// See [`super::FilerConfig::dedup_across_tenants`].
    pub dedup_across_tenants: bool,
    pub auditing: Auditing,
    /// How long it is kept what tenants used on each day.
    pub usage_kept: Duration,
    /// Those who wait for changes.
    pub quiet: Quiet,
    /// The backup that can be read here.
    pub backup: Mutex<Option<Source>>,
    /// How volume servers are asked what they hold.
    pub reach: Mutex<Reach>,
    /// Whether small contents may come with their commands.
    pub stage: Stage,
}

/// A principal's command as it comes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// What.
    pub command: ClientCommand,
    /// As in [`Caller::tree`].
    pub tree: Option<TenantId>,
}

/// One question of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolveItem {
    /// Who asks.
    pub caller: Caller,
    /// For what.
    pub path: String,
    /// With which chunks.
    pub chunks: WantedChunks,
    /// In whose tree, in place of the caller's: the name or id of a tenant.
    pub tenant: Option<String>,
}

impl ResolveItem {
    /// The entry with its chunks, and the tenant that was named, where it is not the caller's own.
    fn resolve(&self, rows: &dyn Rows) -> Applied<Found> {
        let tree = match &self.tenant {
            Some(name) => tree_named(rows, &self.caller.token, name)?,
            None => self.caller.tree,
        };
        let caller = Caller { tree, ..self.caller };
        let (entry, chunks) = query::resolve(rows, caller, &self.path, self.chunks)?;
        Ok((entry, chunks, tree.filter(|_| self.tenant.is_some())))
    }

    /// The tree that was named, where nothing was found because it is not open to the caller.
    fn closed(&self, rows: &dyn Rows, resolved: &Resolved) -> Applied<Option<String>> {
        let (Some(name), Err(Failure { code: ErrorCode::NotFound, .. })) = (&self.tenant, resolved) else {
            return Ok(None);
        };
        match open(rows, &self.caller.token, name, &self.path) {
            // To an administrator all are: there is no such tenant.
            Err(Refusal::Failure(_)) if authenticate(rows, &self.caller.token)?.administrator => Ok(None),
            Err(Refusal::Failure(_)) => Ok(Some(format!("tenant:{name}/{}", self.path))),
            opened => opened.map(|_| None),
        }
    }
}

/// The answer to one item of a batch. Only what is not at hand makes the whole batch go to a thread that may wait.
fn of_item<T>(answer: Applied<T>) -> Applied<Result<T, Failure>> {
    match answer {
        Err(Refusal::Rows(RowsError::NotCached)) => Err(Refusal::Rows(RowsError::NotCached)),
        other => Ok(other.map_err(to_failure)),
    }
}

/// An entry with chunks.
pub type Resolved = Result<Found, Failure>;

type Found = (EntryInfo, Vec<LocatedChunk>, Option<TenantId>);

/// What is known after a `begin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Begun {
    /// The bytes have to come; or the tenant has them in a copy that takes this secret, and they need not where that opens.
    Go(Checked, Option<WrappedKey>),
    /// The put took effect.
    Done(Checked, Answer),
}

pub(super) fn unexpected() -> Failure {
    Failure::new(ErrorCode::Internal, "the log gave the reply of another command")
}

/// From which version of what commands do on there is such an action, where that is not the first.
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
    /// Has a command applied, durably.
    pub async fn propose(&self, op: Op) -> Result<Reply, Failure> {
        self.group.propose(Proposal { wall_ms: self.clock.wall_ms(), op }).await
    }

    /// Has a principal's command applied, in the tree of its own tenant or in the one that is named.
    pub async fn commit(&self, sent: Sent) -> Result<Answer, Failure> {
        if sent.command.action.grows() {
            self.reserve.check()?;
        }
        // What most commands don't need is boxed: a future is moved with all that it may ever hold.
        if let Some(since) = since(&sent.command.action) {
            Box::pin(self.have_agreed_on(since)).await?;
        }
        let is_of_encryption = matches!(&sent.command.action, Action::Administer(wanted) if matches!(wanted.change, Change::Encryption(_)));
        if is_of_encryption {
            // From now on nothing comes in the clear that nobody has asked about.
            self.stage.note_encryption(true);
        }
        let Sent { command, tree } = match sent.command.action {
            Action::PutStaged(_) => self.let_in(sent).await?,
            _ => sent,
        };
        let is_staged = matches!(command.action, Action::PutStaged(_));
        // A put, a delete or an abandoned upload may leave a manifest without entries.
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
            // The packer may have looked before it took effect.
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

    /// A rename of a directory may be as much work as a thousand other commands, and all wait for it: the tenant's next one comes after it.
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
            // The command will say so, or another filer knows more.
            Err(_) => Ok(None),
        }
    }

    /// Has commands applied, side by side.
    pub async fn commit_all(&self, mut commands: Vec<Result<Sent, Failure>>) -> Vec<Result<Answer, Failure>> {
        let commit = async |command: Result<_, _>| self.commit(command?).await;
        match commands.pop() {
            // The usual batch, without a list of futures and wakers of its own.
            Some(only) if commands.is_empty() => vec![commit(only).await],
            last => join_all(commands.into_iter().chain(last).map(commit)).await,
        }
    }

    /// Checks a put before its bytes move, and commits it where it needs none.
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
        self.auditing.note(caller.token, (Deed::Write, &put.path), &checked);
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
            // The copy went away in between: the bytes have to come after all. Nothing was recorded under the sequence.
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
        let (resolved, closed) = self
            .reader
            .query(Effort::Small, move |rows| {
                let (mut all, mut closed) = (Vec::with_capacity(items.len()), Vec::new());
                for item in items.iter() {
                    let resolved = match item {
                        Ok(item) => of_item(item.resolve(rows))?,
                        Err(failure) => Err(failure.clone()),
                    };
                    if let Ok(item) = item
                        && let Ok(Some(tree)) = of_item(item.closed(rows, &resolved))?
                    {
                        closed.push((item.caller.token, tree));
                    }
                    all.push(resolved);
                }
                Ok((all, closed))
            })
            .await?;
        for (token, tree) in closed {
            self.auditing.note_closed(token, &tree);
        }
        for (item, resolved) in asked.iter().zip(&resolved) {
            if let Ok(item) = item {
                self.auditing.note(item.caller.token, (Deed::Read, &item.path), resolved);
            }
        }
        self.tell_reads(&asked, &resolved).await?;
        Ok(resolved)
    }

    /// Who is behind a token. `wants`: something that only administrators may, or also `managers` of the tenant, which others are refused.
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

    /// Tenants, and whether there are more.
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

    /// A page of a tenant's keys, and whether there are more.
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

    /// Chunks of a manifest.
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

    /// A page of a listing.
    pub async fn list(&self, caller: Caller, wanted: ListQuery) -> Result<(Vec<EntryInfo>, bool), Failure> {
        self.group.read_barrier().await?;
        let small = (1..=LIST_PAGE_INLINE_MAX).contains(&wanted.limit);
        let effort = if small { Effort::Small } else { Effort::Large };
        let found = self.reader.query(effort, move |rows| query::list(rows, caller, &wanted)).await;
        self.auditing.note(caller.token, (Deed::Read, ""), &found);
        found
    }

    /// Opens sessions. Says how long they last, in ms.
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

    /// Sums over all tenants.
    pub async fn sums(&self) -> Result<Sums, Failure> {
        self.reader.query(Effort::Large, |rows| query::sums(rows).map_err(Refusal::from)).await
    }
}

/// Refuses a batch that is too long.
pub(crate) fn within_batch(items: usize) -> Result<(), Failure> {
    if items > RPC_BATCH_ITEMS_MAX {
        return Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!("a batch has at most {RPC_BATCH_ITEMS_MAX} items, not {items}"),
        ));
    }
    Ok(())
}
