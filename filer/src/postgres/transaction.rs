//! Commands as transactions: the namespace applies them to rows that are read in one, and what it changed is written before that ends.

use std::collections::HashMap;

use deadpool_postgres::ClientWrapper;
use futures::future::{join_all, try_join_all};
use futures::{TryStreamExt, join};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, SessionId, TenantId};
use hay_namespace::apply::apply;
use hay_namespace::command::{Action, Op, Proposal, Reply};
use hay_namespace::rows::{Batch, RowsError};
use hay_namespace::schema::keys::{self, Family, ID_BYTES, Key};
use hay_namespace::schema::values::{OwnRow, Row, SessionRow};
use hay_namespace::shares::SharingChange;
use tokio::runtime::Handle;

use super::ahead::{client, new_copies, wanted};
use super::bulk::{IS_HERE, left};
use super::changes::{Changes, Write, counted, log_ms, take_old_answers, writes};
use super::failure::{Failed, told};
use super::lease::Fence;
use super::rows::{Known, Moment, Purpose, ask};
use super::shared;
use super::statements::{Statement, engine, latest};
use super::tables::table_of;
use super::turn::{Turn, UNLOCK};
use super::value::Value;

/// Asks which answers were given in sessions, and which was the last.
const ANSWERED: &str = "SELECT asked.session_id, asked.sequence, said.value, latest.sequence, latest.at_ms \
     FROM unnest($1::uuid[], $2::bytea[]) AS asked (session_id, sequence) \
     LEFT JOIN answers AS said ON said.session_id = asked.session_id AND said.sequence = asked.sequence \
     LEFT JOIN LATERAL (SELECT sequence, at_ms FROM answers WHERE answers.session_id = asked.session_id \
                        ORDER BY sequence DESC LIMIT 1) AS latest ON true";

/// Locks a row that nobody changes, which is written to the database's log.
///
/// A command that changes nothing is answered from what others committed: one that is sent twice from its own first time. Where a standby has
/// to confirm, the first may have lost its connection while it waited for that, and everybody sees it all the same. A transaction that
/// has written nothing would not wait; this one does, and for all that was written before it.
pub(super) const AS_DURABLE: &str = "SELECT 1 FROM cluster FOR KEY SHARE";

/// Begins what nobody needs after a crash, and nobody waits for the disk for.
const IN_PASSING: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = off";

/// A command and in whose tree it works, as far as that is known.
#[derive(Debug, Clone)]
pub(super) struct Asked {
    pub proposal: Proposal,
    pub tenant: Option<TenantId>,
}

/// How transactions run on this database.
#[derive(Debug, Clone, Copy)]
pub(super) struct Isolation {
    /// Whether the database spreads tables over nodes that have no snapshot in common.
    pub is_distributed: bool,
}

impl Isolation {
    fn begin(self) -> &'static str {
        match self.is_distributed {
            false => "BEGIN ISOLATION LEVEL SERIALIZABLE",
            // All transactions run alone there, and each statement sees what was done before.
            true => "BEGIN ISOLATION LEVEL READ COMMITTED",
        }
    }
}

/// For each command what it gave, or that its rows can't be read.
pub(super) type Replies = Vec<Result<Reply, Failure>>;

/// One transaction.
pub(super) struct Transaction<'t> {
    pub link: &'t ClientWrapper,
    pub runtime: &'t Handle,
    pub isolation: Isolation,
    pub turn: Turn,
    /// Has it fail when another filer does the background's work.
    pub fence: Option<Fence>,
    /// The newest version of what commands do that is known.
    pub known: u8,
}

impl Transaction<'_> {
    /// Applies commands, one after the other. Blocks.
    ///
    /// # Errors
    /// Nothing was done then, unless the database is gone.
    pub fn run(&self, asked: &[Asked]) -> Result<Replies, Failed> {
        let done = self.attempt(asked);
        if done.is_err() {
            let back = self.runtime.block_on(self.link.batch_execute(&format!("ROLLBACK; {UNLOCK}")));
            // What is still open on the connection nobody knows.
            back.map_err(|error| Failed::Gone(told(&error)))?;
        }
        done
    }

    fn attempt(&self, asked: &[Asked]) -> Result<Replies, Failed> {
        let known = self.runtime.block_on(self.begin(asked))?;
        let purpose = if self.turn == Turn::Alone { Purpose::Alone } else { Purpose::Beside };
        let new = self.new_copies(asked, &known)?;
        let mut moment = Moment::begun(self.link, self.runtime, purpose, known);
        moment.assume_absent(new);
        let mut batch = Batch::over(&moment).knowing(self.known);
        let mut replies = Vec::with_capacity(asked.len());
        for Asked { proposal, .. } in asked {
            moment.take_assumed();
            replies.push(match apply(&mut batch, proposal) {
                // What is refused may write nothing of it, and then nobody finds out whether what was assumed is so.
                Ok(Reply::Client(Err(failure)))
                    if moment.take_assumed().iter().any(|assumed| !batch.sets(assumed)) =>
                {
                    return Err(Failed::Known(failure.message));
                }
                Ok(reply) => Ok(reply),
                // The others can't be read either.
                Err(error @ RowsError::Engine(_)) => return Err(error.into()),
                Err(error) => {
                    tracing::error!(%error, "the metadata can't be read");
                    Err(Failed::from(error).into_failure())
                }
            });
        }
        let changes = batch.into_changes();
        let joined = asked.iter().filter_map(|asked| match &asked.proposal.op {
            Op::Merge(merge) => Some(merge.hash),
            _ => None,
        });
        let mut joined: Vec<ContentHash> = joined.collect();
        if asked.iter().any(|asked| is_import(&asked.proposal)) {
            // Whoever imports has the contents in common with the owner.
            let owned = changes.range(keys::all(Family::Own)).filter(|(_, row)| row.is_some());
            joined.extend(owned.filter_map(|(key, _)| ContentHash::from_slice(key.get(1 + ID_BYTES..)?)));
        }
        self.runtime.block_on(self.commit(changes, &moment.into_known(), &joined))?;
        Ok(replies)
    }

    /// Copies that commands bring, which are taken to be new: each has a random id. To look for them would read the index where others
    /// write theirs, and conflict. One that its tenant uses already was brought before.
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

    /// Takes the locks, begins and reads ahead: all of it is sent at once, and done in this order.
    async fn begin(&self, asked: &[Asked]) -> Result<Known, Failed> {
        let wanted = wanted(asked.iter().map(|asked| (&asked.proposal, asked.tenant)));
        let lock = self.turn.lock();
        let fence = self.fence.as_ref().map(Fence::check);
        let is_here = Statement { sql: IS_HERE.to_owned(), values: Vec::new() };
        let rows = wanted.into_iter().map(async |key| {
            let table = table_of(key.first().copied().unwrap_or_default());
            let found = ask(self.link, &table.one(&key, false)).await.map_err(engine)?;
            let value = found.first().map(|row| table.read_value(row, 0)).transpose()?;
            Ok::<_, RowsError>((key, value))
        });
        let (locked, here, answered, begun, fenced, rows) = join!(
            self.link.batch_execute(&lock),
            ask(self.link, &is_here),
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
        Ok(known)
    }

    /// The sessions of commands that run beside others, and what was answered in them.
    ///
    /// They are not read within the transaction: every command of a gateway writes an answer where the last one stands, and all would
    /// conflict. The locks make it come to the same. Sessions begin and end alone. A command that is sent twice waits for itself in its
    /// lane, and finds the answer; and of two commands under one number the second can't write its own.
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

    /// Writes what changed, and only then ends the transaction. `joined`: contents of which copies were joined.
    async fn commit(
        &self,
        mut changes: Changes,
        known: &Known,
        joined: &[ContentHash],
    ) -> Result<(), Failed> {
        let old = if self.turn == Turn::Alone { None } else { take_old_answers(&mut changes) };
        write(self.link, &changes, known, (self.turn, log_ms(&changes, known)?)).await?;
        if !joined.is_empty() {
            shared::joined(self.link, joined).await?;
        }
        if changes.is_empty() {
            ask(self.link, &Statement { sql: AS_DURABLE.to_owned(), values: Vec::new() }).await?;
        }
        self.end(old).await
    }

    /// Ends the transaction, removes `old` answers and gives the locks back.
    ///
    /// Those are what leaves a session's window. Transactions that overlap find the same last answer there, and so the same old ones: if they removed
    /// them themselves, only the first would come through. Nobody looks for them once the new answer is there, but not before, and whoever ends the
    /// session is alone: so they go in between. What a crash leaves of them goes with the session.
    async fn end(&self, old: Option<Write>) -> Result<(), Failed> {
        let Some(old) = old else {
            let (committed, unlocked) =
                join!(self.link.batch_execute("COMMIT"), self.link.batch_execute(UNLOCK));
            return Ok(committed.and(unlocked)?);
        };
        // Before, so that what is sent at once is done in its order.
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

fn is_import(proposal: &Proposal) -> bool {
    let change = client(proposal).and_then(|command| match &command.action {
        Action::Sharing(sharing) => Some(&sharing.change),
        _ => None,
    });
    matches!(change, Some(SharingChange::Import(_) | SharingChange::GoOn { .. }))
}

/// Writes what changed, each table by one statement, and all of them at once.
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
