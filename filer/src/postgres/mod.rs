//! Metadata storage in PostgreSQL, for deployments that outgrow one machine.
//!
//! The state machine is the same as on every other engine: it reads rows and returns changes, so the same
//! commands give the same replies. The difference is that the database orders the commands. There is no
//! replicated log. A command, or a batch of waiting commands, is one transaction, and any number of filers
//! share the database. A filer caches nothing that another filer could change.
//!
//! `tables` and `statements` map rows to tables, `rows` reads them and `changes` writes them. `transaction`
//! applies commands between the read and the write. `turn` and `lanes` control concurrency, `lease` elects
//! the filer that runs background jobs, and `news` polls for changes on behalf of waiting clients.

mod ahead;
mod bulk;
mod changes;
mod connect;
mod counters;
mod failure;
mod lanes;
mod lease;
mod migrations;
mod news;
mod rows;
mod shared;
mod statements;
mod tables;
mod transaction;
mod turn;
mod value;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, TenantId};
use hay_common::limits::PROPOSAL_TIMEOUT;
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot, watch};

use crate::limits::{HOT_ROWS_MAX, POSTGRES_CONFLICTS_MAX, POSTGRES_READS_MAX, POSTGRES_WRITES_MAX};

pub(crate) use self::bulk::{Bulk, Holds};
pub use self::connect::{Address, AddressError};
use self::connect::{Object, Pool, worked_on};
use self::failure::{Failed, told};
use self::lanes::{Lanes, Waiting};
use self::lease::Fence;
pub(crate) use self::lease::Standing;
use self::rows::Moment;
pub use self::shared::{SharedContent, StepError, Steps};
use hay_namespace::apply::Refusal;
use hay_namespace::audit::GuestRead;
use hay_namespace::command::{Action, Op, Proposal, Reply, TokenHash};
use hay_namespace::rows::{Rows, RowsError, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{STATE_VERSION, TokenRow};

use self::transaction::{AS_DURABLE, Asked, Isolation, Replies, Transaction};
use self::turn::{Turn, UNLOCK, lock_to_look};
use crate::awaited::Awaited;
use crate::store::to_failure;

/// Conflicts after which a transaction runs exclusively, where it cannot conflict again.
const ALONE_AFTER: u32 = 2;
/// Attempts per query, each on a different connection.
const LOOKS_MAX: u32 = 3;
/// Backoff between transaction attempts. The retry loop limits their number itself.
const AGAIN: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    pause_first: Duration::from_millis(2),
    pause_max: Duration::from_millis(500),
};

/// Why a metadata database cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The database is unreachable or returned an error.
    #[error("the metadata's database can't be used: {0}")]
    Database(String),
    /// A newer release has migrated the schema.
    #[error(
        "the metadata's tables have version {found}; this program knows versions up to {known}: use the newer program"
    )]
    Newer {
        /// The database's schema version.
        found: i32,
        /// The newest version that this release supports.
        known: i32,
    },
    /// The database belongs to another cluster.
    #[error("the database holds the metadata of cluster {found}, not of {wanted}: name another one")]
    Foreign {
        /// The cluster that owns the database.
        found: ClusterId,
        /// The expected cluster.
        wanted: ClusterId,
    },
    /// The metadata was moved to a filer's directory.
    #[error(
        "the metadata of this database is in the files of a filer: use those. If they say that it is here, a move was cut off: run \
         `hay filer convert` once more, as before. (Where the files are lost, `UPDATE cluster SET left_at = NULL` has the database used \
         as it was)"
    )]
    Left,
    /// The filer at this address is using the database.
    #[error("the filer at {0} works on this database: stop all of them first")]
    InUse(String),
    /// The database already holds metadata.
    #[error("the database holds metadata already: name an empty one")]
    NotEmpty,
    /// The database holds no metadata.
    #[error("the database holds no metadata of a filer: name another one")]
    Empty,
}

impl From<tokio_postgres::Error> for OpenError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(told(&error))
    }
}

/// The metadata in a database that several filers may share.
pub(crate) struct Postgres {
    pool: Pool,
    runtime: Handle,
    isolation: Isolation,
    clock: SharedClock,
    random: SharedRandom,
    reads: Arc<Semaphore>,
    writes: Semaphore,
    lanes: Lanes,
    /// Cache of each token's tenant, used only to choose a lane and to prefetch. Permissions are always read
    /// from the database.
    tenants: Mutex<HashMap<TokenHash, TenantId>>,
    /// This filer's id among those that share the database.
    me: i64,
    address: String,
    term: watch::Sender<Option<u64>>,
    standing: Mutex<Standing>,
    /// True if the metadata was moved to a filer's directory, so the database is stale.
    is_left: AtomicBool,
    /// Rows that this filer's clients are watching. See [`Postgres::look_for_news`].
    awaited: Awaited,
    known: AtomicU8,
}

impl Postgres {
    /// Opens the metadata of `cluster` in `database`, creating or migrating the tables. `address` is this
    /// filer's advertised address.
    pub async fn open(
        database: &Address,
        cluster: ClusterId,
        durability: Durability,
        address: &str,
        (clock, random): (SharedClock, SharedRandom),
    ) -> Result<Arc<Self>, OpenError> {
        let client = database.connect().await?;
        let is_distributed = migrations::is_distributed(&client).await?;
        migrations::migrate(&client, cluster, is_distributed).await?;
        drop(client);
        Self::over(database, durability, address, Isolation { is_distributed }, (clock, random))
    }

    fn over(
        database: &Address,
        durability: Durability,
        address: &str,
        isolation: Isolation,
        (clock, random): (SharedClock, SharedRandom),
    ) -> Result<Arc<Self>, OpenError> {
        let pool = database.pool(durability).map_err(|error| OpenError::Database(error.to_string()))?;
        Ok(Arc::new(Self {
            pool,
            runtime: Handle::current(),
            isolation,
            reads: Arc::new(Semaphore::new(POSTGRES_READS_MAX)),
            writes: Semaphore::new(POSTGRES_WRITES_MAX),
            lanes: Lanes::default(),
            tenants: Mutex::default(),
            // Limited to 52 bits, like a Raft member id, so that it is exact as a JSON number.
            me: i64::try_from(random.u64() >> 12).unwrap_or(1),
            address: address.to_owned(),
            term: watch::Sender::new(None),
            standing: Mutex::default(),
            is_left: AtomicBool::new(false),
            awaited: Awaited::default(),
            known: AtomicU8::new(STATE_VERSION),
            clock,
            random,
        }))
    }

    /// Applies a command durably. Once queued, the command is applied even if the caller stops waiting.
    ///
    /// # Errors
    /// Returns `not_leader` for a background command if this filer does not hold the lease.
    pub async fn propose(self: &Arc<Self>, proposal: Proposal) -> Result<Reply, Failure> {
        let is_client = matches!(proposal.op.bare(), Op::Client(_) | Op::ClientIn { .. });
        let of_any = matches!(
            proposal.op.bare(),
            Op::OpenSessions { .. }
                | Op::Bootstrap(_)
                | Op::NoteDenials { .. }
                | Op::RecordDenials { .. }
                | Op::NoteRead(_)
                | Op::NoteReads { .. }
                | Op::KeepKeys(_)
        );
        let fence = if is_client || of_any {
            None
        } else {
            let text = "another filer does the background's work";
            Some(self.fence().ok_or_else(|| Failure::new(ErrorCode::NotLeader, text))?)
        };
        let tenant = match proposal.op.bare() {
            Op::Client(command) => self.tenant_of(command.token).await?,
            Op::ClientIn { tree, .. } | Op::NoteRead(GuestRead { tree, .. }) | Op::NoteReads { tree, .. } => {
                Some(*tree)
            }
            // These affect only one tenant, so they run in its lane.
            Op::Carry { tenant, .. } | Op::Fold { tenant, .. } => Some(*tenant),
            _ => None,
        };
        // Some of these commands affect several tenants, and all write the audit log, which allows one writer
        // at a time.
        let is_everybodys = ahead::client(&proposal)
            .is_some_and(|c| matches!(c.action, Action::Administer(_) | Action::Sharing(_)));
        let turn = match tenant {
            _ if is_everybodys || self.isolation.is_distributed => Turn::Alone,
            Some(tenant) => Turn::of(tenant),
            // The token is unknown, so the command will be rejected.
            None if is_client => Turn::Lane(0),
            None => Turn::Alone,
        };
        let (reply, answer) = oneshot::channel();
        if self.lanes.push(turn, Waiting { asked: Asked { proposal, tenant }, fence, reply })? {
            tokio::spawn(self.clone().work(turn));
        }
        answer.await.map_err(|_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down"))?
    }

    /// Processes a lane until its queue is empty.
    async fn work(self: Arc<Self>, turn: Turn) {
        loop {
            let waiting = self.lanes.next(turn);
            let Some(first) = waiting.first() else { return };
            let fence = first.fence;
            let (asked, replies): (Vec<_>, Vec<_>) = waiting.into_iter().map(|w| (w.asked, w.reply)).unzip();
            // Send errors are ignored: the caller has stopped waiting.
            match self.apply(asked.into(), turn, fence).await {
                Ok(given) => {
                    given.into_iter().zip(replies).for_each(|(given, reply)| drop(reply.send(given)))
                }
                Err(failure) => replies.into_iter().for_each(|reply| drop(reply.send(Err(failure.clone())))),
            }
        }
    }

    /// Applies commands in one transaction, with retries. Retrying is safe: client commands are deduplicated
    /// by sequence number, and background commands continue from the stored state.
    async fn apply(
        self: &Arc<Self>,
        asked: Arc<[Asked]>,
        mut turn: Turn,
        fence: Option<Fence>,
    ) -> Result<Replies, Failure> {
        let ending = |_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down");
        let _place = self.writes.acquire().await.map_err(ending)?;
        let (began, mut conflicts, mut attempt) = (self.clock.monotonic(), 0, 0);
        loop {
            let failed = match self.clone().once(asked.clone(), turn, fence).await {
                Ok(replies) => return Ok(replies),
                Err(failed) => failed,
            };
            attempt += 1;
            match &failed {
                Failed::Refused(_) => return Err(failed.into_failure()),
                Failed::Conflict(why) => {
                    tracing::debug!(why, conflicts, "a transaction is tried again");
                    metrics::counter!("hay_filer_postgres_conflicts_total").increment(1);
                    conflicts += 1;
                    if conflicts >= POSTGRES_CONFLICTS_MAX {
                        return Err(failed.into_failure());
                    }
                    if conflicts >= ALONE_AFTER {
                        turn = Turn::Alone;
                    }
                }
                Failed::Known(why) => {
                    // An exclusive transaction assumes nothing, so a rerun would not help.
                    if turn == Turn::Alone {
                        return Err(failed.into_failure());
                    }
                    tracing::debug!(why, "a transaction is run again, alone");
                    turn = Turn::Alone;
                    continue;
                }
                Failed::Gone(why) => {
                    if self.clock.monotonic().saturating_sub(began) > PROPOSAL_TIMEOUT {
                        let text = format!(
                            "whether it was done is not known: the metadata's database went away: {why}"
                        );
                        return Err(Failure::new(ErrorCode::DeadlineExceeded, text));
                    }
                }
            }
            tokio::time::sleep(AGAIN.pause(attempt, self.random.as_ref()).unwrap_or(AGAIN.pause_max)).await;
        }
    }

    async fn once(
        self: Arc<Self>,
        asked: Arc<[Asked]>,
        turn: Turn,
        fence: Option<Fence>,
    ) -> Result<Replies, Failed> {
        let work = tokio::task::spawn_blocking(move || {
            let link = self.runtime.block_on(self.pool.get())?;
            let (runtime, isolation) = (&self.runtime, self.isolation);
            let known = self.known();
            let (link, done) = worked_on(link, |link| {
                Transaction { link, runtime, isolation, turn, fence, known }.run(&asked)
            });
            if matches!(done, Err(Failed::Gone(_))) {
                // The connection's state is unknown, so close it.
                drop(Object::take(link));
            }
            done
        });
        work.await.unwrap_or_else(|error| {
            tracing::error!(%error, "a transaction ended early");
            Err(Failed::Refused(Failure::new(
                ErrorCode::Internal,
                "a command ended early: see the filer's log",
            )))
        })
    }

    /// Waits until everything that was visible before the call is as durable as an acknowledged write,
    /// including on standbys.
    pub async fn settled(self: &Arc<Self>) -> Result<(), Failure> {
        let ending = || Failure::new(ErrorCode::Unavailable, "the filer is shutting down");
        let postgres = self.clone();
        // Like a command, this holds a write permit and continues if the caller is cancelled, because the
        // database keeps waiting for its standby.
        let settling = tokio::spawn(async move {
            let _place = postgres.writes.acquire().await.map_err(|_| ending())?;
            let link = postgres.pool.get().await.map_err(|error| Failed::from(error).into_failure())?;
            link.batch_execute(AS_DURABLE).await.map_err(|error| Failed::from(error).into_failure())
        });
        settling.await.map_err(|_| ending())?
    }

    /// Runs `query` on one snapshot. After a lost connection it may run again on another snapshot.
    pub async fn query<T, Q>(self: &Arc<Self>, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        if self.is_left.load(Ordering::Relaxed) {
            return Err(bulk::left());
        }
        let ending = |_| Failure::new(ErrorCode::Unavailable, "the filer is shutting down");
        let place = self.reads.clone().acquire_owned().await.map_err(ending)?;
        let postgres = self.clone();
        let work = tokio::task::spawn_blocking(move || {
            let _place = place;
            postgres.look(&query)
        });
        work.await.unwrap_or_else(|error| {
            tracing::error!(%error, "a metadata query ended early");
            Err(Failure::new(ErrorCode::Internal, "a metadata query ended early: see the filer's log"))
        })
    }

    /// Runs `query` on the current thread, which blocks.
    fn look<T>(&self, query: &dyn Fn(&dyn Rows) -> Result<T, Refusal>) -> Result<T, Failure> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let seen = self.look_once(query);
            match seen {
                Ok(seen) => return seen.map_err(to_failure),
                Err(Failed::Gone(_) | Failed::Conflict(_)) if attempt < LOOKS_MAX => {}
                Err(failed) => return Err(failed.into_failure()),
            }
        }
    }

    fn look_once<T>(
        &self,
        query: &dyn Fn(&dyn Rows) -> Result<T, Refusal>,
    ) -> Result<Result<T, Refusal>, Failed> {
        let link = self.runtime.block_on(self.pool.get())?;
        let (opening, end) = match self.isolation.is_distributed {
            false => ("BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY".to_owned(), "COMMIT"),
            true => (lock_to_look(), UNLOCK),
        };
        let (link, (seen, failed)) = worked_on(link, |link| {
            let moment = Moment::opened_by(link, &self.runtime, opening);
            (query(&moment), moment.into_failed())
        });
        // Fail even if the query continued past a failed read, as a batch with one result per item does.
        if let Some(failed) = failed {
            drop(Object::take(link));
            return Err(failed);
        }
        if let Err(Refusal::Rows(error @ RowsError::Engine(_))) = seen {
            drop(Object::take(link));
            return Err(error.into());
        }
        // End the read transaction in the background, so that the caller does not wait for it.
        self.runtime.spawn(async move {
            if link.batch_execute(end).await.is_err() {
                drop(Object::take(link));
            }
        });
        Ok(seen)
    }

    /// Returns the token's tenant, or `None` if the token is unknown.
    async fn tenant_of(self: &Arc<Self>, token: TokenHash) -> Result<Option<TenantId>, Failure> {
        let known = self.tenants.lock().get(&token).copied();
        if known.is_some() {
            return Ok(known);
        }
        let look =
            move |rows: &dyn Rows| Ok(read::<TokenRow>(rows, &keys::token(&token))?.map(|row| row.tenant));
        let tenant = self.query(look).await?;
        if let Some(tenant) = tenant {
            let mut tenants = self.tenants.lock();
            if tenants.len() >= HOT_ROWS_MAX {
                tenants.clear();
            }
            tenants.insert(token, tenant);
        }
        Ok(tenant)
    }

    /// Returns the highest state-machine version that this filer supports.
    fn known(&self) -> u8 {
        self.known.load(Ordering::Relaxed)
    }

    /// Makes this filer behave like a release that supports state-machine versions up to `known`.
    pub fn know(&self, known: u8) {
        self.known.store(known, Ordering::Relaxed);
    }

    /// Returns the rows that this filer's clients are watching.
    pub fn awaited(&self) -> &Awaited {
        &self.awaited
    }

    /// Takes all read permits, so that queries block.
    #[cfg(test)]
    pub async fn occupy(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.reads.clone().acquire_many_owned(POSTGRES_READS_MAX as u32).await.unwrap()
    }

    /// Watches this filer's lease term, which is `None` while it does not hold the lease.
    pub fn leading(&self) -> watch::Receiver<Option<u64>> {
        self.term.subscribe()
    }

    /// Returns the latest view of the filers and the lease holder.
    pub fn standing(&self) -> Standing {
        self.standing.lock().clone()
    }

    /// Returns this filer's id.
    pub fn member(&self) -> hay_common::ids::MemberId {
        hay_common::ids::MemberId(self.me.unsigned_abs())
    }
}
