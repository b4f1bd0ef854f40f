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
use hay_namespace::schema::values::{OwnRow, Row, SessionRow};
use tokio::runtime::Handle;

use super::ahead::{client, new_copies, wanted};
use super::bulk::{IS_HERE, left};
use super::changes::{Changes, Write, counted, log_ms, take_old_answers, writes};
use super::failure::{Failed, told};
use super::lease::Fence;
use super::rows::{Known, Moment, Purpose, ask};
use super::shared::files::Updater;
use super::shared::write_path::{Affected, IS_DEPLOYED};
use super::statements::{Statement, engine, latest};
use super::tables::table_of;
use super::turn::{Turn, UNLOCK};
use super::value::Value;
use crate::limits::SHARED_INDEX_PAGE_FILES;

/// Selects each command's stored reply, if any, and the newest reply of its session.
const ANSWERED: &str = "SELECT asked.session_id, asked.sequence, said.value, latest.sequence, latest.at_ms \
     FROM unnest($1::uuid[], $2::bytea[]) AS asked (session_id, sequence) \
     LEFT JOIN answers AS said ON said.session_id = asked.session_id AND said.sequence = asked.sequence \
     LEFT JOIN LATERAL (SELECT sequence, at_ms FROM answers WHERE answers.session_id = asked.session_id \
                        ORDER BY sequence DESC LIMIT 1) AS latest ON true";

/// Locks a row that is never changed, which writes a WAL record and so makes the commit wait for durability.
///
/// A command that changes nothing gets its reply from what others committed, such as a duplicate from its
/// first attempt. That attempt may have lost its connection while waiting for a synchronous standby, and is
/// then visible but not yet replicated. A transaction without writes would not wait for the standby. With
/// this statement it waits for all earlier writes.
pub(super) const AS_DURABLE: &str = "SELECT 1 FROM cluster FOR KEY SHARE";

/// Begins a transaction that may be lost in a crash, so its commit does not wait for the disk.
const IN_PASSING: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off";

/// A command and the tenant whose tree it addresses, if known.
#[derive(Debug, Clone)]
pub(super) struct Asked {
    pub proposal: Proposal,
    pub tenant: Option<TenantId>,
}

/// Selects the isolation level for this database.
#[derive(Debug, Clone, Copy)]
pub(super) struct Isolation {
    /// True if the database distributes tables over nodes that have no common snapshot.
    pub is_distributed: bool,
}

impl Isolation {
    pub fn begin(self) -> &'static str {
        match self.is_distributed {
            false => "BEGIN ISOLATION LEVEL SERIALIZABLE",
            // All transactions are exclusive there, and each statement sees all earlier commits.
            true => "BEGIN ISOLATION LEVEL READ COMMITTED",
        }
    }
}

/// One reply per command, or an error if its rows could not be read.
pub(super) type Replies = Vec<Result<Reply, Failure>>;

/// The context of one transaction attempt.
pub(super) struct Transaction<'t> {
    pub link: &'t ClientWrapper,
    pub runtime: &'t Handle,
    pub isolation: Isolation,
    pub turn: Turn,
    /// If set, the transaction fails unless this filer still holds the lease.
    pub fence: Option<Fence>,
    /// The highest state-machine version that this filer supports.
    pub known: u8,
}

impl Transaction<'_> {
    /// Applies the commands in order, blocking the thread.
    ///
    /// # Errors
    /// After an error nothing was applied, except that after `Failed::Gone` the outcome is unknown.
    pub fn run(&self, asked: &[Asked]) -> Result<Replies, Failed> {
        let done = self.attempt(asked);
        if done.is_err() {
            let back = self.runtime.block_on(self.link.batch_execute(&format!("ROLLBACK; {UNLOCK}")));
            // If the rollback fails, the connection's state is unknown.
            back.map_err(|error| Failed::Gone(told(&error)))?;
        }
        done
    }

    fn attempt(&self, asked: &[Asked]) -> Result<Replies, Failed> {
        let (known, has_index) = self.runtime.block_on(self.begin(asked))?;
        let purpose = if self.turn == Turn::Alone { Purpose::Alone } else { Purpose::Beside };
        let new = self.new_copies(asked, &known)?;
        let mut moment = Moment::begun(self.link, self.runtime, purpose, known);
        moment.assume_absent(new);
        let mut batch = Batch::over(&moment).knowing(self.known);
        let mut replies = Vec::with_capacity(asked.len());
        for Asked { proposal, .. } in asked {
            moment.take_assumed();
            replies.push(match apply(&mut batch, proposal) {
                // A rejected command may not write the keys that it assumed absent, so no insert would verify
                // the assumption.
                Ok(Reply::Client(Err(failure)))
                    if moment.take_assumed().iter().any(|assumed| !batch.sets(assumed)) =>
                {
                    return Err(Failed::Known(failure.message));
                }
                Ok(reply) => Ok(reply),
                // After a database error, the other commands cannot read either.
                Err(error @ RowsError::Engine(_)) => return Err(error.into()),
                Err(error) => {
                    tracing::error!(%error, "the metadata can't be read");
                    Err(Failed::from(error).into_failure())
                }
            });
        }
        let changes = batch.into_changes();
        self.commit(changes, moment.into_known(), has_index.then_some(asked))?;
        Ok(replies)
    }

    /// Returns the keys of the commands' new copies, which are assumed absent because their ids are random. A
    /// lookup would read index pages that others insert into, and cause conflicts. A copy that its tenant
    /// already uses is not new.
    fn new_copies(&self, asked: &[Asked], known: &Known) -> Result<Vec<Key>, RowsError> {
        let mut new = Vec::new();
        if self.turn == Turn::Alone {
            return Ok(new);
        }
        for Asked { proposal, tenant } in asked {
            let brought = client(proposal).zip(*tenant).map(|(command, tenant)| new_copies(command, tenant));
            for (copy, own) in brought.unwrap_or_default() {
                let own =
                    known.get(&own).and_then(Option::as_ref).map(|row| OwnRow::decode(row)).transpose()?;
                if own.is_none_or(|own| !copy.ends_with(own.copy.as_bytes())) {
                    new.push(copy);
                }
            }
        }
        Ok(new)
    }

    /// Takes the locks, begins the transaction and prefetches rows. The statements are pipelined and run in
    /// this order. Also returns whether the shared-content index is deployed.
    async fn begin(&self, asked: &[Asked]) -> Result<(Known, bool), Failed> {
        let wanted = wanted(asked.iter().map(|asked| (&asked.proposal, asked.tenant)));
        let lock = self.turn.lock();
        let fence = self.fence.as_ref().map(Fence::check);
        let is_here = Statement { sql: IS_HERE.to_owned(), values: Vec::new() };
        let is_deployed = Statement { sql: IS_DEPLOYED.to_owned(), values: Vec::new() };
        let rows = wanted.into_iter().map(async |key| {
            let table = table_of(key.first().copied().unwrap_or_default());
            let found = ask(self.link, &table.one(&key, false)).await.map_err(engine)?;
            let value = found.first().map(|row| table.read_value(row, 0)).transpose()?;
            Ok::<_, RowsError>((key, value))
        });
        let (locked, here, deployed, answered, begun, fenced, rows) = join!(
            self.link.batch_execute(&lock),
            ask(self.link, &is_here),
            ask(self.link, &is_deployed),
            self.answered(asked),
            self.link.batch_execute(self.isolation.begin()),
            async {
                match &fence {
                    None => Ok(true),
                    Some(fence) => ask(self.link, fence).await.map(|found| !found.is_empty()),
                }
            },
            join_all(rows),
        );
        locked.and(begun)?;
        if here?.is_empty() {
            return Err(Failed::Refused(left()));
        }
        if !fenced? {
            let text = "another filer does the background's work by now";
            return Err(Failed::Refused(Failure::new(ErrorCode::NotLeader, text)));
        }
        let mut known = rows.into_iter().collect::<Result<Known, _>>()?;
        known.extend(answered?);
        Ok((known, !deployed?.is_empty()))
    }

    /// Reads the sessions and stored replies of concurrent commands, before the transaction begins.
    ///
    /// Every command of a gateway inserts a reply next to the previous one, so reading them inside the
    /// transaction would make all commands conflict. The locks give the same guarantee. Sessions are opened
    /// and closed exclusively. A duplicate command waits in the same lane as the original and finds its
    /// reply. If two different commands have the same sequence number, the second fails to insert its reply.
    async fn answered(&self, asked: &[Asked]) -> Result<Known, Failed> {
        let mut known = Known::new();
        if self.turn == Turn::Alone {
            return Ok(known);
        }
        let commands = || asked.iter().filter_map(|asked| client(&asked.proposal));
        let lists = [
            commands().map(|command| Value::Id(command.session.0)).collect::<Vec<_>>(),
            commands().map(|command| Value::Bytes(command.sequence.to_be_bytes().to_vec())).collect(),
        ];
        let prepared = self.link.prepare_cached(ANSWERED).await?;
        let sessions = commands().map(async |command| {
            let key = keys::session(command.session);
            let row = ask(self.link, &table_of(Family::Session as u8).one(&key, true)).await?;
            Ok::<_, tokio_postgres::Error>((key, row))
        });
        let (answers, sessions) = join!(
            async { self.link.query_raw(&prepared, &lists).await?.try_collect::<Vec<_>>().await },
            try_join_all(sessions),
        );
        let mut last: HashMap<Key, (Vec<u8>, i64)> = HashMap::new();
        for answer in answers? {
            let id = SessionId(answer.try_get(0)?);
            let sequence: &[u8] = answer.try_get(1)?;
            let said: Option<&[u8]> = answer.try_get(2)?;
            if let Ok(sequence) = sequence.try_into() {
                known.insert(keys::answer(id, u64::from_be_bytes(sequence)), said.map(<[u8]>::to_vec));
            }
            if let Some(sequence) = answer.try_get(3)? {
                last.insert(keys::session(id), (sequence, answer.try_get(4)?));
            }
        }
        for (key, row) in sessions? {
            let row = row.first().map(|row| row.try_get::<_, &[u8]>(0)).transpose()?;
            let row = row.map(SessionRow::decode).transpose().map_err(RowsError::from)?;
            let last = last.get(&key).map(|(sequence, at_ms)| (sequence.as_slice(), *at_ms));
            known.insert(key, row.map(|row| latest(row, last).encode()));
        }
        Ok(known)
    }

    /// Writes the changes and then commits. `indexed` holds the commands if the shared-content index is
    /// deployed.
    fn commit(
        &self,
        mut changes: Changes,
        mut known: Known,
        indexed: Option<&[Asked]>,
    ) -> Result<(), Failed> {
        let Self { link, runtime, turn, .. } = *self;
        let old = if turn == Turn::Alone { None } else { take_old_answers(&mut changes) };
        let log_ms = log_ms(&changes, &known)?;
        runtime.block_on(write(link, &changes, &known, (turn, log_ms)))?;
        if changes.is_empty() {
            runtime.block_on(ask(link, &Statement { sql: AS_DURABLE.to_owned(), values: Vec::new() }))?;
        } else if let Some(asked) = indexed {
            let proposals = asked.iter().map(|asked| &asked.proposal);
            let affected = Affected::by(proposals.clone(), &changes, &known)?;
            let now_ms = proposals.map(|proposal| proposal.wall_ms).fold(log_ms, u64::max);
            known.extend(changes);
            let rows = Moment::begun(link, runtime, Purpose::Alone, known);
            affected.apply(&Updater {
                link,
                runtime,
                rows: &rows,
                now_ms,
                page_files: SHARED_INDEX_PAGE_FILES,
            })?;
        }
        runtime.block_on(self.end(old))
    }

    /// Commits, deletes the `old` stored replies and releases the locks.
    ///
    /// Those replies have left their session's window. Overlapping transactions see the same newest reply and
    /// thus the same old ones, so deleting them inside the transaction would abort all but the first. They
    /// are needed until the new reply is committed, and closing a session takes the exclusive lock, so they
    /// are deleted between the commit and the unlock. Any that a crash leaves behind are deleted with the
    /// session.
    async fn end(&self, old: Option<Write>) -> Result<(), Failed> {
        let Some(old) = old else {
            let (committed, unlocked) =
                join!(self.link.batch_execute("COMMIT"), self.link.batch_execute(UNLOCK));
            return Ok(committed.and(unlocked)?);
        };
        // Prepare first, so that the pipelined statements below run in order.
        let remove = self.link.prepare_cached(&old.sql).await?;
        self.link.batch_execute("COMMIT").await?;
        let unlock = format!("COMMIT; {UNLOCK}");
        let (_, removed, unlocked) = join!(
            self.link.batch_execute(IN_PASSING),
            self.link.execute_raw(&remove, &old.lists),
            self.link.batch_execute(&unlock),
        );
        if let Err(error) = removed {
            tracing::debug!(error = told(&error), "old answers stay until their session ends");
        }
        Ok(unlocked?)
    }
}

/// Writes the changes with pipelined statements, batched by table.
pub(super) async fn write(
    link: &ClientWrapper,
    changes: &Changes,
    known: &Known,
    (turn, log_ms): (Turn, u64),
) -> Result<(), Failed> {
    let writes = writes(changes, known, (turn, log_ms))?;
    let counted = counted(changes, known, turn)?;
    let written = writes.iter().map(async |write| {
        let prepared = link.prepare_cached(&write.sql).await?;
        link.execute_raw(&prepared, &write.lists).await.map(drop)
    });
    let (written, counted) = join!(try_join_all(written), async {
        match &counted {
            None => Ok(()),
            Some(counted) => ask(link, counted).await.map(drop),
        }
    });
    written?;
    counted?;
    Ok(())
}
