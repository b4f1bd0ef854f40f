//! Runs commands as a transaction: reads rows, applies the state machine, writes the changes and commits.
//!
//! Tenant commands usually need two round trips: one pipeline takes the locks and reads the predicted rows, and
//! another writes and commits. Only commands that read further rows move to a blocking thread.
//!
//! Background commands run beside writers, and PostgreSQL aborts one side of each race between them, because none
//! has a serial order. A writer that adds a holder has read the copy, while the collector or a merge scans the
//! holders. A writer with an old log time precedes a tick, yet the scan of the delete queue, or of an expired
//! session's replies, that follows the tick has missed its row.

use std::collections::BTreeSet;
use std::sync::Arc;

use deadpool_postgres::ClientWrapper;
use futures::future::try_join_all;
use futures::join;
use hay_common::error::Failure;
use hay_namespace::apply::apply;
use hay_namespace::command::metering::Metering;
use hay_namespace::command::{ClientCommand, Op, Reply, client_command};
use hay_namespace::rows::{Batch, Rows, RowsError};
use hay_namespace::schema::keys::{self, Key};
use hay_namespace::schema::values::{ContentRefRow, Row};
use tokio::runtime::Handle;

use super::prefetch::{new_copies, predicted_keys};
use super::proposal::TenantProposal;
use crate::limits::SHARED_INDEX_PAGE_FILES;
use crate::postgres::access::changes::{Changes, evicts_session, log_ms, take_expired_replies, writes};
use crate::postgres::access::fence::{Fence, IS_ACTIVE, inactive_error, lease_lost_error};
use crate::postgres::access::fetch::Fetch;
use crate::postgres::access::locks::{ContendedTenants, Isolation, LockMode, UNKNOWN_TENANT, UNLOCK};
use crate::postgres::access::marks::PendingMark;
use crate::postgres::access::rows::{Purpose, ReadCache, TransactionRows, prepare, run_statement};
use crate::postgres::connect::{Object, with_connection};
use crate::postgres::error::describe;
use crate::postgres::failure::TransactionError;
use crate::postgres::shared_content::files::Updater;
use crate::postgres::shared_content::write_path::{Affected, IS_DEPLOYED};
use crate::postgres::sql::statements::Statement;

/// Locks a row that is never changed, which writes a WAL record and so makes the commit wait for durability.
///
/// A command that changes nothing gets its reply from what others committed, such as a duplicate from its
/// first attempt. That attempt may have lost its connection while waiting for a synchronous standby, and is
/// then visible but not yet replicated. A transaction without writes would not wait for the standby. With
/// this statement it waits for all earlier writes.
const FORCE_DURABLE_COMMIT: &str = "SELECT 1 FROM cluster FOR KEY SHARE";

/// Commits, and begins a transaction that may be lost in a crash, so its commit does not wait for the disk.
const COMMIT_AND_BEGIN_ASYNC: &str =
    "COMMIT; BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off";

/// One reply per command, or an error if its rows could not be read.
pub(crate) type Replies = Vec<Result<Reply, Failure>>;

/// The context of one transaction attempt.
#[derive(Clone)]
pub(crate) struct Transaction {
    pub items: Arc<[TenantProposal]>,
    pub runtime: Handle,
    pub isolation: Isolation,
    pub lock_mode: LockMode,
    pub contended: ContendedTenants,
    /// If set, the transaction fails unless this filer still holds the lease.
    pub fence: Option<Fence>,
    /// The highest state-machine version that this filer supports.
    pub supported_version: u8,
    /// Written with the changes, so that a failover cannot lose them unnoticed.
    pub mark: Arc<PendingMark>,
}

/// What a transaction learns as it begins.
struct Begun {
    cache: ReadCache,
    /// Whether the shared-content index is deployed.
    has_index: bool,
    /// The row of the counters that the transaction has locked.
    stripe: i64,
}

/// Applied commands, and what remains to be sent with the commit.
struct Applied {
    replies: Replies,
    last_write: Option<Statement>,
    expired_replies: Option<Statement>,
    is_marked: bool,
}

impl Transaction {
    /// Applies the commands in order. The future must not be cancelled, because the connection would return to
    /// the pool inside the transaction.
    ///
    /// # Errors
    /// After an error nothing was applied, except that after `TransactionError::Disconnected` the outcome is
    /// unknown.
    pub async fn run(self, connection: Object) -> Result<Replies, TransactionError> {
        let (connection, applied) = match self.begin(&connection).await {
            Ok(begun) => self.apply_on_any_thread(connection, begun).await?,
            Err(error) => (connection, Err(error)),
        };
        let mut result = match applied {
            Ok(applied) => commit(&connection, applied, &self.mark).await,
            Err(error) => Err(error),
        };
        if result.is_err()
            && let Err(error) = connection.batch_execute(&format!("ROLLBACK; {UNLOCK}")).await
        {
            result = Err(TransactionError::Disconnected(describe(&error)));
        }
        if matches!(result, Err(TransactionError::Disconnected(_))) {
            // The connection's state is unknown, so close it.
            drop(Object::take(connection));
        }
        result
    }

    fn is_exclusive(&self) -> bool {
        self.lock_mode == LockMode::Exclusive
    }

    fn is_tenant(&self) -> bool {
        matches!(self.lock_mode, LockMode::Tenant(_))
    }

    fn predicted_keys(&self) -> BTreeSet<Key> {
        predicted_keys(&self.items)
    }

    fn commands(&self) -> impl Iterator<Item = &ClientCommand> {
        self.items.iter().filter_map(|item| client_command(&item.proposal))
    }

    /// Takes the locks, begins the transaction and prefetches the predicted rows, in one pipeline.
    ///
    /// Sessions and stored replies are read before the transaction begins. Every command of a gateway inserts
    /// a reply next to the previous one, so reading them inside the transaction would make all commands
    /// conflict. That is safe, because a session is evicted exclusively, and is removed only after its expiry in
    /// log time, which is read inside the transaction. A duplicate command waits for the same lock as the original
    /// and finds its reply. If two different commands have the same sequence number, the second fails to insert
    /// its reply.
    async fn begin(&self, connection: &ClientWrapper) -> Result<Begun, TransactionError> {
        let (mut sessions, mut rows) = (BTreeSet::new(), BTreeSet::new());
        if !self.is_exclusive() {
            for ClientCommand { session, sequence, .. } in self.commands() {
                sessions.extend([keys::session(*session), keys::answer(*session, *sequence)]);
            }
        }
        // Citus, on which all transactions are exclusive, cannot run a `Fetch`.
        if !self.isolation.is_citus {
            rows = self.predicted_keys();
        }
        let (sessions, rows) = (Fetch::new(sessions), Fetch::new(rows));
        let tenants = self.items.iter().flat_map(|item| [item.tenant, item.tree()]);
        let tenants = match self.is_tenant() {
            true => tenants.map(|tenant| tenant.unwrap_or(UNKNOWN_TENANT)).collect(),
            false => self.contended.get(),
        };
        let (lock, stripe) = (self.lock_mode.lock_with(tenants), self.lock_mode.lock_stripe());
        let status = Statement::plain(format!(
            "SELECT EXISTS ({IS_ACTIVE}), EXISTS ({IS_DEPLOYED}), ({stripe})::bigint"
        ));
        let fence = self.fence.as_ref().map(Fence::check);
        let (select_sessions, select_rows) = (sessions.statement(), rows.statement());
        let read_status = prepare(connection, Some(&status)).await?;
        let read_sessions = prepare(connection, select_sessions.as_ref()).await?;
        let check_fence = prepare(connection, fence.as_ref()).await?;
        let read_rows = prepare(connection, select_rows.as_ref()).await?;
        let (locked, status, found_sessions, begun, fenced, found_rows) = join!(
            connection.batch_execute(&lock),
            read_status,
            read_sessions,
            connection.batch_execute(self.isolation.begin()),
            check_fence,
            read_rows,
        );
        locked.and(begun)?;
        let status = match status?.pop() {
            Some(status) if status.try_get(0)? => status,
            _ => return Err(TransactionError::Fatal(inactive_error())),
        };
        if fenced?.is_empty() && fence.is_some() {
            return Err(TransactionError::Fatal(lease_lost_error()));
        }
        let mut cache = rows.decode(&found_rows?)?;
        cache.extend(sessions.decode(&found_sessions?)?);
        Ok(Begun { cache, has_index: status.try_get(1)?, stripe: status.try_get(2)? })
    }

    /// Applies the commands on this thread if the prefetched rows suffice, and otherwise on a blocking thread.
    async fn apply_on_any_thread(
        &self,
        mut connection: Object,
        begun: Begun,
    ) -> Result<(Object, Result<Applied, TransactionError>), TransactionError> {
        if self.is_tenant() && !begun.has_index {
            let applied;
            (connection, applied) = with_connection(connection, |c| self.apply_prefetched(c, &begun));
            if let Some(applied) = applied {
                return Ok((connection, applied));
            }
        }
        let transaction = self.clone();
        let apply = move || with_connection(connection, |c| transaction.apply_blocking(c, &begun));
        Ok(tokio::task::spawn_blocking(apply).await?)
    }

    /// Returns `None` if a command reads a row that was not prefetched.
    fn apply_prefetched(
        &self,
        connection: &ClientWrapper,
        begun: &Begun,
    ) -> Option<Result<Applied, TransactionError>> {
        let view = self.view(connection, begun).ok()?.with_blocking(false);
        let outcome = self.apply_commands(&view);
        if view.has_missed() {
            return None;
        }
        Some(outcome.and_then(|(replies, changes)| {
            self.write_changes(connection, begun, replies, changes, view.into_cache())
        }))
    }

    fn apply_blocking(&self, connection: &ClientWrapper, begun: &Begun) -> Result<Applied, TransactionError> {
        let view = self.view(connection, begun)?;
        if self.isolation.is_citus {
            view.prefetch(self.predicted_keys().into_iter().collect())?;
        }
        let (outcome, cache) = (self.apply_commands(&view), view.into_cache());
        if self.lock_mode == LockMode::Background {
            self.contended.add_owners(cache.keys());
        }
        let (replies, changes) = outcome?;
        if self.lock_mode == LockMode::Sessions && evicts_session(&changes, &cache) {
            return Err(TransactionError::DuplicateKey("a session must be evicted".to_owned()));
        }
        self.write_changes(connection, begun, replies, changes, cache)
    }

    fn view<'v>(
        &'v self,
        connection: &'v ClientWrapper,
        begun: &Begun,
    ) -> Result<TransactionRows<'v>, RowsError> {
        let purpose = match self.lock_mode {
            LockMode::Tenant(_) | LockMode::Background => Purpose::Concurrent,
            LockMode::Sessions | LockMode::Exclusive => Purpose::Exclusive,
        };
        let mut view =
            TransactionRows::in_transaction(connection, &self.runtime, purpose, begun.cache.clone());
        view.assume_absent(self.new_copies(&begun.cache)?);
        Ok(view)
    }

    fn apply_commands(&self, view: &TransactionRows<'_>) -> Result<(Replies, Changes), TransactionError> {
        let mut batch = Batch::over(view).with_max_version(self.supported_version);
        let mut replies = Vec::with_capacity(self.items.len());
        for TenantProposal { proposal, .. } in self.items.iter() {
            view.take_assumed();
            replies.push(match apply(&mut batch, proposal) {
                // A rejected command may not write the keys that it assumed absent, so no insert would verify
                // the assumption.
                Ok(Reply::Client(Err(failure)))
                    if view.take_assumed().iter().any(|assumed| !batch.sets(assumed)) =>
                {
                    return Err(TransactionError::DuplicateKey(failure.message));
                }
                Ok(reply) => Ok(reply),
                // After a database error, the other commands cannot read either. After a miss, all are applied
                // again.
                Err(error @ (RowsError::Engine(_) | RowsError::NotCached)) => return Err(error.into()),
                Err(error) => {
                    tracing::error!(%error, "cannot read metadata");
                    Err(TransactionError::from(error).into_failure())
                }
            });
        }
        Ok((replies, batch.into_changes()))
    }

    /// Returns the keys of the commands' new copies, which are assumed absent because their ids are random. A
    /// lookup would read index pages that others insert into, and cause conflicts. A copy that its tenant
    /// already references is not new.
    fn new_copies(&self, cache: &ReadCache) -> Result<Vec<Key>, RowsError> {
        let mut new = Vec::new();
        if self.is_exclusive() {
            return Ok(new);
        }
        for item in self.items.iter() {
            let uploaded = client_command(&item.proposal)
                .zip(item.tree())
                .map(|(command, tenant)| new_copies(command, tenant));
            for (copy, reference) in uploaded.unwrap_or_default() {
                let reference = cache
                    .get(&reference)
                    .and_then(Option::as_ref)
                    .map(|row| ContentRefRow::decode(row))
                    .transpose()?;
                if reference.is_none_or(|reference| !copy.ends_with(reference.copy.as_bytes())) {
                    new.push(copy);
                }
            }
        }
        Ok(new)
    }

    /// Leaves the changes of concurrent commands for the commit, as one statement. Those of an exclusive command,
    /// and those that the shared-content index must see, are written now, which blocks the thread.
    fn write_changes(
        &self,
        connection: &ClientWrapper,
        begun: &Begun,
        replies: Replies,
        mut changes: Changes,
        mut cache: ReadCache,
    ) -> Result<Applied, TransactionError> {
        let expired_replies = if self.is_tenant() { take_expired_replies(&mut changes) } else { None };
        let log_ms = log_ms(&changes, &cache)?;
        let mut writes = writes(&changes, &cache, self.lock_mode, begun.stripe, log_ms)?;
        let is_deferred = writes.is_empty() || !(self.is_exclusive() || begun.has_index);
        // A duplicate of a client's command writes nothing, but acknowledges its first attempt.
        let is_marked = self.commands().next().is_some()
            || (!writes.is_empty() && !self.items.iter().all(|item| is_expendable(item.proposal.op.inner())));
        writes.extend(is_marked.then(|| self.mark.statement()));
        if is_deferred {
            let write = Statement::combine(writes).unwrap_or_else(|| Statement::plain(FORCE_DURABLE_COMMIT));
            return Ok(Applied { replies, last_write: Some(write), expired_replies, is_marked });
        }
        let runtime = &self.runtime;
        runtime.block_on(write(connection, &writes))?;
        if begun.has_index {
            let proposals = self.items.iter().map(|item| &item.proposal);
            let affected = Affected::from_changes(proposals.clone(), &changes, &cache)?;
            let now_ms = proposals.map(|proposal| proposal.wall_ms).fold(log_ms, u64::max);
            cache.extend(changes);
            let rows = TransactionRows::in_transaction(connection, runtime, Purpose::Exclusive, cache);
            affected.apply(&Updater {
                connection,
                runtime,
                rows: &rows,
                now_ms,
                page_files: SHARED_INDEX_PAGE_FILES,
            })?;
        }
        Ok(Applied { replies, last_write: None, expired_replies, is_marked })
    }
}

/// Whether the command is upkeep that is simply repeated if it is lost, or traffic, whose loss only lowers an invoice. A
/// store without writes commits these too, and a failover that lost nothing else must need no operator.
fn is_expendable(op: &Op) -> bool {
    matches!(
        op,
        Op::Tick
            | Op::Expire
            | Op::OpenSessions { .. }
            | Op::RecordKeyUses(_)
            | Op::RecordTraffic(_)
            | Op::Meter(Metering::EstimateTiers { .. })
            | Op::RefreshHints { .. }
    )
}

/// Sends the last write, commits, deletes the expired replies and releases the locks, in one pipeline. If the
/// write fails, `COMMIT` rolls back.
///
/// The expired replies are too old for their commands to be retried. Overlapping transactions see the same
/// newest reply and thus the same old ones, so deleting them inside the transaction would abort all but the
/// first. They are needed until the new reply is committed, so they are deleted after the commit. Any that a crash
/// leaves behind are deleted with the session.
async fn commit(
    connection: &ClientWrapper,
    applied: Applied,
    mark: &PendingMark,
) -> Result<Replies, TransactionError> {
    let Applied { replies, last_write, expired_replies, is_marked } = applied;
    let write = prepare(connection, last_write.as_ref()).await?;
    let remove = prepare(connection, expired_replies.as_ref()).await?;
    let unlock = format!("COMMIT; {UNLOCK}");
    let commit = async {
        match expired_replies {
            Some(_) => connection.batch_execute(COMMIT_AND_BEGIN_ASYNC).await,
            // The next statement commits.
            None => Ok(()),
        }
    };
    let (written, committed, removed, unlocked) =
        join!(write, commit, remove, connection.batch_execute(&unlock));
    written.and(committed).and(unlocked)?;
    if is_marked {
        mark.acknowledge();
    }
    if let Err(error) = removed {
        tracing::debug!(
            error = describe(&error),
            "cannot delete old stored replies; they remain until the session ends"
        );
    }
    Ok(replies)
}

/// Runs `writes` as a pipeline.
pub(crate) async fn write(connection: &ClientWrapper, writes: &[Statement]) -> Result<(), TransactionError> {
    try_join_all(writes.iter().map(|write| run_statement(connection, write))).await?;
    Ok(())
}
