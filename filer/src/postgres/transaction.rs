//! Runs commands as a transaction: reads rows, applies the state machine, writes the changes and commits.

use std::collections::HashMap;

use deadpool_postgres::ClientWrapper;
use futures::future::{join_all, try_join_all};
use futures::{TryStreamExt, join};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{SessionId, TenantId};
use hay_namespace::apply::apply;
use hay_namespace::command::{Proposal, Reply};
use hay_namespace::rows::{Batch, RowsError};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{ContentRefRow, Row, SessionRow};
use tokio::runtime::Handle;

use super::changes::{Changes, Write, counter_update, log_ms, take_expired_replies, writes};
use super::error::describe;
use super::failure::TransactionError;
use super::fence::{Fence, IS_ACTIVE, inactive_error};
use super::locks::{Isolation, LockMode, UNLOCK};
use super::prefetch::{client_command, new_copies, predicted_keys};
use super::rows::{Purpose, ReadCache, TransactionRows, run_statement};
use super::shared_content::files::Updater;
use super::shared_content::write_path::{Affected, IS_DEPLOYED};
use super::statements::{Statement, engine_error, with_latest_reply};
use super::tables::table_of;
use super::value::Value;
use crate::limits::SHARED_INDEX_PAGE_FILES;

/// Selects each command's stored reply, if any, and the newest reply of its session.
const SELECT_REPLIES: &str = "SELECT command.session_id, command.sequence, stored.value, latest.sequence, latest.at_ms \
     FROM unnest($1::uuid[], $2::bytea[]) AS command (session_id, sequence) \
     LEFT JOIN answers AS stored ON stored.session_id = command.session_id AND stored.sequence = command.sequence \
     LEFT JOIN LATERAL (SELECT sequence, at_ms FROM answers WHERE answers.session_id = command.session_id \
                        ORDER BY sequence DESC LIMIT 1) AS latest ON true";

/// Locks a row that is never changed, which writes a WAL record and so makes the commit wait for durability.
///
/// A command that changes nothing gets its reply from what others committed, such as a duplicate from its
/// first attempt. That attempt may have lost its connection while waiting for a synchronous standby, and is
/// then visible but not yet replicated. A transaction without writes would not wait for the standby. With
/// this statement it waits for all earlier writes.
pub(super) const FORCE_DURABLE_COMMIT: &str = "SELECT 1 FROM cluster FOR KEY SHARE";

/// Begins a transaction that may be lost in a crash, so its commit does not wait for the disk.
const BEGIN_ASYNC: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off";

/// A command and the tenant whose tree it addresses, if known.
#[derive(Debug, Clone)]
pub(super) struct TenantProposal {
    pub proposal: Proposal,
    pub tenant: Option<TenantId>,
}

/// One reply per command, or an error if its rows could not be read.
pub(super) type Replies = Vec<Result<Reply, Failure>>;

/// The context of one transaction attempt.
pub(super) struct Transaction<'t> {
    pub connection: &'t ClientWrapper,
    pub runtime: &'t Handle,
    pub isolation: Isolation,
    pub lock_mode: LockMode,
    /// If set, the transaction fails unless this filer still holds the lease.
    pub fence: Option<Fence>,
    /// The highest state-machine version that this filer supports.
    pub supported_version: u8,
}

impl Transaction<'_> {
    /// Applies the commands in order, blocking the thread.
    ///
    /// # Errors
    /// After an error nothing was applied, except that after `TransactionError::Disconnected` the outcome is
    /// unknown.
    pub fn run(&self, items: &[TenantProposal]) -> Result<Replies, TransactionError> {
        let result = self.attempt(items);
        if result.is_err() {
            let rolled_back =
                self.runtime.block_on(self.connection.batch_execute(&format!("ROLLBACK; {UNLOCK}")));
            // If the rollback fails, the connection's state is unknown.
            rolled_back.map_err(|error| TransactionError::Disconnected(describe(&error)))?;
        }
        result
    }

    fn attempt(&self, items: &[TenantProposal]) -> Result<Replies, TransactionError> {
        let (cache, has_index) = self.runtime.block_on(self.begin(items))?;
        let purpose =
            if self.lock_mode == LockMode::Exclusive { Purpose::Exclusive } else { Purpose::Concurrent };
        let new_keys = self.new_copies(items, &cache)?;
        let mut view = TransactionRows::in_transaction(self.connection, self.runtime, purpose, cache);
        view.assume_absent(new_keys);
        let mut batch = Batch::over(&view).with_max_version(self.supported_version);
        let mut replies = Vec::with_capacity(items.len());
        for TenantProposal { proposal, .. } in items {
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
                // After a database error, the other commands cannot read either.
                Err(error @ RowsError::Engine(_)) => return Err(error.into()),
                Err(error) => {
                    tracing::error!(%error, "cannot read metadata");
                    Err(TransactionError::from(error).into_failure())
                }
            });
        }
        let changes = batch.into_changes();
        self.commit(changes, view.into_cache(), has_index.then_some(items))?;
        Ok(replies)
    }

    /// Returns the keys of the commands' new copies, which are assumed absent because their ids are random. A
    /// lookup would read index pages that others insert into, and cause conflicts. A copy that its tenant
    /// already references is not new.
    fn new_copies(&self, items: &[TenantProposal], cache: &ReadCache) -> Result<Vec<Key>, RowsError> {
        let mut new = Vec::new();
        if self.lock_mode == LockMode::Exclusive {
            return Ok(new);
        }
        for TenantProposal { proposal, tenant } in items {
            let uploaded =
                client_command(proposal).zip(*tenant).map(|(command, tenant)| new_copies(command, tenant));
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

    /// Takes the locks, begins the transaction and prefetches rows. The statements are pipelined and run in
    /// this order. Also returns whether the shared-content index is deployed.
    async fn begin(&self, items: &[TenantProposal]) -> Result<(ReadCache, bool), TransactionError> {
        let predicted = predicted_keys(items.iter().map(|item| (&item.proposal, item.tenant)));
        let lock = self.lock_mode.lock();
        let fence = self.fence.as_ref().map(Fence::check);
        let is_active = Statement { sql: IS_ACTIVE.to_owned(), values: Vec::new() };
        let is_deployed = Statement { sql: IS_DEPLOYED.to_owned(), values: Vec::new() };
        let rows = predicted.into_iter().map(async |key| {
            let table = table_of(key.first().copied().unwrap_or_default());
            let found =
                run_statement(self.connection, &table.select_one(&key, false)).await.map_err(engine_error)?;
            let value = found.first().map(|row| table.read_value(row, 0)).transpose()?;
            Ok::<_, RowsError>((key, value))
        });
        let (locked, active, deployed, sessions, begun, fenced, rows) = join!(
            self.connection.batch_execute(&lock),
            run_statement(self.connection, &is_active),
            run_statement(self.connection, &is_deployed),
            self.read_sessions(items),
            self.connection.batch_execute(self.isolation.begin()),
            async {
                match &fence {
                    None => Ok(true),
                    Some(fence) => run_statement(self.connection, fence).await.map(|found| !found.is_empty()),
                }
            },
            join_all(rows),
        );
        locked.and(begun)?;
        if active?.is_empty() {
            return Err(TransactionError::Fatal(inactive_error()));
        }
        if !fenced? {
            let text = "another filer has taken over the background-job lease";
            return Err(TransactionError::Fatal(Failure::new(ErrorCode::NotLeader, text)));
        }
        let mut cache = rows.into_iter().collect::<Result<ReadCache, _>>()?;
        cache.extend(sessions?);
        Ok((cache, !deployed?.is_empty()))
    }

    /// Reads the sessions and stored replies of concurrent commands, before the transaction begins.
    ///
    /// Every command of a gateway inserts a reply next to the previous one, so reading them inside the
    /// transaction would make all commands conflict. The locks give the same guarantee. Sessions are opened
    /// and closed exclusively. A duplicate command waits in the same lane as the original and finds its
    /// reply. If two different commands have the same sequence number, the second fails to insert its reply.
    async fn read_sessions(&self, items: &[TenantProposal]) -> Result<ReadCache, TransactionError> {
        let mut cache = ReadCache::new();
        if self.lock_mode == LockMode::Exclusive {
            return Ok(cache);
        }
        let commands = || items.iter().filter_map(|item| client_command(&item.proposal));
        let arrays = [
            commands().map(|command| Value::Id(command.session.0)).collect::<Vec<_>>(),
            commands().map(|command| Value::Bytes(command.sequence.to_be_bytes().to_vec())).collect(),
        ];
        let prepared = self.connection.prepare_cached(SELECT_REPLIES).await?;
        let sessions = commands().map(async |command| {
            let key = keys::session(command.session);
            let row = run_statement(self.connection, &table_of(Family::Session as u8).select_one(&key, true))
                .await?;
            Ok::<_, tokio_postgres::Error>((key, row))
        });
        let (reply_rows, sessions) = join!(
            async { self.connection.query_raw(&prepared, &arrays).await?.try_collect::<Vec<_>>().await },
            try_join_all(sessions),
        );
        let mut latest_reply: HashMap<Key, (Vec<u8>, i64)> = HashMap::new();
        for reply_row in reply_rows? {
            let id = SessionId(reply_row.try_get(0)?);
            let sequence: &[u8] = reply_row.try_get(1)?;
            let stored: Option<&[u8]> = reply_row.try_get(2)?;
            if let Ok(sequence) = sequence.try_into() {
                cache.insert(keys::answer(id, u64::from_be_bytes(sequence)), stored.map(<[u8]>::to_vec));
            }
            if let Some(sequence) = reply_row.try_get(3)? {
                latest_reply.insert(keys::session(id), (sequence, reply_row.try_get(4)?));
            }
        }
        for (key, row) in sessions? {
            let row = row.first().map(|row| row.try_get::<_, &[u8]>(0)).transpose()?;
            let row = row.map(SessionRow::decode).transpose().map_err(RowsError::from)?;
            let latest_reply = latest_reply.get(&key).map(|(sequence, at_ms)| (sequence.as_slice(), *at_ms));
            cache.insert(key, row.map(|row| with_latest_reply(row, latest_reply).encode()));
        }
        Ok(cache)
    }

    /// Writes the changes and then commits. `commands_to_index` holds the commands if the shared-content
    /// index is deployed.
    fn commit(
        &self,
        mut changes: Changes,
        mut cache: ReadCache,
        commands_to_index: Option<&[TenantProposal]>,
    ) -> Result<(), TransactionError> {
        let Self { connection, runtime, lock_mode, .. } = *self;
        let expired_replies =
            if lock_mode == LockMode::Exclusive { None } else { take_expired_replies(&mut changes) };
        let log_ms = log_ms(&changes, &cache)?;
        runtime.block_on(write(connection, &changes, &cache, (lock_mode, log_ms)))?;
        if changes.is_empty() {
            runtime.block_on(run_statement(
                connection,
                &Statement { sql: FORCE_DURABLE_COMMIT.to_owned(), values: Vec::new() },
            ))?;
        } else if let Some(items) = commands_to_index {
            let proposals = items.iter().map(|item| &item.proposal);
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
        runtime.block_on(self.end(expired_replies))
    }

    /// Commits, deletes `expired_replies` and releases the locks.
    ///
    /// Those replies are too old for their commands to be retried. Overlapping transactions see the same
    /// newest reply and thus the same old ones, so deleting them inside the transaction would abort all but
    /// the first. They are needed until the new reply is committed, and closing a session takes the exclusive
    /// lock, so they are deleted between the commit and the unlock. Any that a crash leaves behind are
    /// deleted with the session.
    async fn end(&self, expired_replies: Option<Write>) -> Result<(), TransactionError> {
        let Some(expired_replies) = expired_replies else {
            let (committed, unlocked) =
                join!(self.connection.batch_execute("COMMIT"), self.connection.batch_execute(UNLOCK));
            return Ok(committed.and(unlocked)?);
        };
        // Prepare first, so that the pipelined statements below run in order.
        let remove = self.connection.prepare_cached(&expired_replies.sql).await?;
        self.connection.batch_execute("COMMIT").await?;
        let unlock = format!("COMMIT; {UNLOCK}");
        let (_, removed, unlocked) = join!(
            self.connection.batch_execute(BEGIN_ASYNC),
            self.connection.execute_raw(&remove, &expired_replies.arrays),
            self.connection.batch_execute(&unlock),
        );
        if let Err(error) = removed {
            tracing::debug!(
                error = describe(&error),
                "cannot delete old stored replies; they remain until the session ends"
            );
        }
        Ok(unlocked?)
    }
}

/// Writes the changes with pipelined statements, batched by table.
pub(super) async fn write(
    connection: &ClientWrapper,
    changes: &Changes,
    cache: &ReadCache,
    (lock_mode, log_ms): (LockMode, u64),
) -> Result<(), TransactionError> {
    let writes = writes(changes, cache, (lock_mode, log_ms))?;
    let counter_statement = counter_update(changes, cache, lock_mode)?;
    let written = writes.iter().map(async |write| {
        let prepared = connection.prepare_cached(&write.sql).await?;
        connection.execute_raw(&prepared, &write.arrays).await.map(drop)
    });
    let (written, counted) = join!(try_join_all(written), async {
        match &counter_statement {
            None => Ok(()),
            Some(statement) => run_statement(connection, statement).await.map(drop),
        }
    });
    written?;
    counted?;
    Ok(())
}
