//! Notices that the database has lost acknowledged commits (docs/design/partitioning.md).
//!
//! A connection is *checked* before its first use: the database must have every [mark](Marks) that the filer knows.
//! A filer that misses one records the loss there, for the other filers and for later starts.
//!
//! A row of marks that lacks its last acknowledged number is not advanced, so later commits cannot hide a loss.
//! Ticks, sessions, location hints and the times of key use get no mark, because their loss is harmless.
//!
//! A starting filer deletes the week-old marks of ended processes, and records up to which time, so that these are
//! not missed. The distributed mode has no marks.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use deadpool_postgres::ClientWrapper;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use parking_lot::Mutex;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;

use crate::limits::{POSTGRES_FAILOVER_POLL_INTERVAL, POSTGRES_FAILOVER_WAIT};
use crate::postgres::access::history::{LOCAL_COMMIT, LOSS_COLUMNS, Loss, LostPeriod, last_commit_ms};
use crate::postgres::access::marks::{Expected, Found, Marks};
use crate::postgres::connect::{Object, Pool};
use crate::postgres::error::describe;
use crate::postgres::failure::TransactionError;

/// What a filer does while its database lacks acknowledged commits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnLostCommits {
    /// It serves no request and runs no job.
    #[default]
    Refuse,
    /// It serves the older metadata, with a warning.
    Continue,
}

/// The first eight digits of a WAL file's name are the timeline, which every promotion raises.
const READ_TIMELINE: &str = "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint";

/// The stored number of each mark in `$1` and `$2`; whether this filer (`$3`) has yet to report the timeline `$4`;
/// and a filer at another address than `$5` that was running at the failover and has not reported it.
const CHECK_COLUMNS: &str = "generation, pruned_ms, \
     ARRAY(SELECT coalesce((SELECT number FROM commit_marks WHERE filer_id = known.filer AND slot = known.slot), 0) \
         FROM unnest($1::bigint[], $2::bigint[]) WITH ORDINALITY AS known (filer, slot, n) ORDER BY n) AS numbers, \
     EXISTS (SELECT 1 FROM filers WHERE filer_id = $3 AND coalesce(timeline, 0) <> $4::bigint) AS is_unreported, \
     (SELECT address FROM filers WHERE timeline < $4::bigint AND address <> $5 \
         AND seen_at > (SELECT max(seen_at) FROM filers) - interval '15 seconds' LIMIT 1) AS awaited";

/// One snapshot of what the check reads.
struct Report {
    found: Found,
    recorded: Option<Loss>,
    is_unreported: bool,
    awaited: Option<String>,
}

#[derive(Default)]
struct State {
    /// Checks run concurrently, and may reach different servers. This therefore ends only with a later generation,
    /// never because a check has found nothing.
    loss: Option<Loss>,
    /// A loss that the server has not recorded. After a switchover, the read-only old primary lacks the commits of
    /// filers that have moved on. So this also ends when a later check finds every mark.
    unrecorded_loss: Option<Loss>,
    /// The timeline of the newest connection, if the database reveals it.
    timeline: Option<i64>,
    /// While other filers may have yet to look for their commits on `timeline`: when the wait for them ends.
    wait_until: Option<Duration>,
}

impl State {
    fn any_loss(&self) -> Option<Loss> {
        self.loss.or(self.unrecorded_loss)
    }

    fn forget_losses_before(&mut self, generation: u64) {
        for loss in [&mut self.loss, &mut self.unrecorded_loss] {
            loss.take_if(|loss| loss.generation < generation);
        }
    }
}

/// Stands between a filer and its connections.
pub(crate) struct FailoverGuard {
    pub marks: Arc<Marks>,
    /// Nothing is checked until this is set, which it never is in the distributed mode.
    policy: OnceLock<OnLostCommits>,
    state: Mutex<State>,
    filer_id: i64,
    address: String,
    clock: SharedClock,
}

impl FailoverGuard {
    pub(super) fn new(filer_id: i64, address: &str, clock: SharedClock) -> Arc<Self> {
        Arc::new(Self {
            marks: Marks::new(filer_id.unsigned_abs()),
            policy: OnceLock::new(),
            state: Mutex::default(),
            filer_id,
            address: address.to_owned(),
            clock,
        })
    }

    /// Starts the checks, and runs the first. A loss is no error here.
    pub(super) async fn enable(&self, policy: OnLostCommits, pool: &Pool) -> Result<(), TransactionError> {
        self.policy.get_or_init(|| policy);
        let connection = pool.get().await?;
        self.read_timeline(&connection).await?;
        Ok(self.check(&connection).await?)
    }

    /// Describes the loss, if there is one.
    pub fn warning(&self) -> Option<String> {
        self.state.lock().any_loss().map(|loss| loss.to_string())
    }

    /// Describes the loss, if the filer refuses service because of one.
    pub fn refusal(&self) -> Option<String> {
        self.warning().filter(|_| self.policy.get() == Some(&OnLostCommits::Refuse))
    }

    pub(super) fn check_serving(&self) -> Result<(), TransactionError> {
        let refuse = |text| Err(TransactionError::Fatal(Failure::new(ErrorCode::Unavailable, text)));
        self.refusal().map_or(Ok(()), refuse)
    }

    /// Takes a connection that may be used. The future must not be cancelled, because an unchecked connection would
    /// return to the pool.
    pub(super) async fn checkout(&self, pool: &Pool) -> Result<Object, TransactionError> {
        self.check_serving()?;
        let connection = pool.get().await?;
        match self.admit(&connection).await {
            Ok(()) => Ok(connection),
            Err(error) => {
                drop(Object::take(connection));
                Err(error)
            }
        }
    }

    /// Succeeds if a connection from the pool may be used. Otherwise the caller must close it.
    pub(super) async fn admit(&self, connection: &Object) -> Result<(), TransactionError> {
        if is_new(connection) || self.is_waiting() {
            return Box::pin(self.verify(connection)).await;
        }
        self.check_serving()
    }

    /// Like [`FailoverGuard::admit`], but also checks a connection that has been used. This finds what other filers
    /// and `hay filer restored` have recorded, and a failover that a proxy has hidden.
    pub(super) async fn verify(&self, connection: &Object) -> Result<(), TransactionError> {
        if self.policy.get().is_none() {
            return Ok(());
        }
        if is_new(connection) {
            self.read_timeline(connection).await?;
        }
        loop {
            self.check(connection).await?;
            self.check_serving()?;
            if !self.is_waiting() {
                return Ok(());
            }
            tokio::time::sleep(POSTGRES_FAILOVER_POLL_INTERVAL).await;
        }
    }

    fn is_waiting(&self) -> bool {
        self.state.lock().wait_until.is_some()
    }

    /// After a promotion, starts the wait for the other filers. Only they know their latest commits, and one of
    /// those may be a revocation.
    async fn read_timeline(&self, connection: &ClientWrapper) -> Result<(), Error> {
        let timeline = match connection.query_one(READ_TIMELINE, &[]).await {
            Ok(row) => row.try_get(0)?,
            // Some derivatives of PostgreSQL have no such WAL.
            Err(error) if error.code().is_some() => return Ok(()),
            Err(error) => return Err(error),
        };
        let mut state = self.state.lock();
        if state.timeline.replace(timeline) != Some(timeline)
            && self.policy.get() == Some(&OnLostCommits::Refuse)
        {
            state.wait_until = Some(self.clock.monotonic() + POSTGRES_FAILOVER_WAIT);
        }
        Ok(())
    }

    async fn check(&self, connection: &ClientWrapper) -> Result<(), Error> {
        // Only a check that begins after a loss was noticed is sure to look for the missing marks.
        let had_unrecorded_loss = self.state.lock().unrecorded_loss.is_some();
        let expected = self.marks.expected();
        let timeline = self.state.lock().timeline;
        let Some(report) = self.read_report(connection, &expected, timeline).await? else {
            // The database is from before the tables, or a dump is being loaded.
            let period = LostPeriod { after_ms: 0, before_ms: self.clock.wall_ms() };
            let loss = Loss { generation: expected.generation, period };
            self.update_loss(|state| state.loss = state.loss.or(Some(loss)));
            return Ok(());
        };
        self.marks.observe(&report.found);
        let missing = expected.missing_from(&report.found);
        self.update_loss(|state| {
            state.loss = state.loss.or(report.recorded);
            if had_unrecorded_loss && missing.is_none() {
                state.unrecorded_loss = None;
            }
        });
        if let Some(missing) = missing
            && report.recorded.is_none_or(|recorded| recorded.generation < missing.generation)
        {
            let before_ms = self.clock.wall_ms();
            let after_ms = last_commit_ms(connection, missing.first_ms.unwrap_or(before_ms)).await?;
            let loss = Loss { generation: missing.generation, period: LostPeriod { after_ms, before_ms } };
            self.update_loss(|state| state.unrecorded_loss = state.unrecorded_loss.or(Some(loss)));
            // The other filers must not stop waiting before they can see the loss.
            if !is_written(loss.record(connection).await)? {
                return Ok(());
            }
            self.update_loss(|state| state.loss = state.loss.or(Some(loss)));
        }
        if let Some(timeline) = timeline.filter(|_| report.is_unreported) {
            let filer_id = self.filer_id;
            let sql = format!(
                "{LOCAL_COMMIT}; UPDATE filers SET timeline = {timeline} WHERE filer_id = {filer_id}"
            );
            is_written(connection.batch_execute(&sql).await)?;
        }
        self.update_wait(timeline, report.awaited);
        Ok(())
    }

    /// Returns `None` if the database lacks the tables or their row.
    async fn read_report(
        &self,
        connection: &ClientWrapper,
        expected: &Expected,
        timeline: Option<i64>,
    ) -> Result<Option<Report>, Error> {
        let filers: Vec<i64> = expected.marks.iter().map(|mark| mark.filer.cast_signed()).collect();
        let slots: Vec<i64> = expected.marks.iter().map(|mark| mark.slot.into()).collect();
        let sql = format!("SELECT {CHECK_COLUMNS}, {LOSS_COLUMNS} FROM commit_history");
        let read = async {
            let statement = connection.prepare_cached(&sql).await?;
            connection
                .query_opt(&statement, &[&filers, &slots, &self.filer_id, &timeline, &self.address])
                .await
        };
        let row = match read.await {
            Ok(Some(row)) => row,
            Err(error) if !is_undefined(&error) => return Err(error),
            Ok(None) | Err(_) => return Ok(None),
        };
        let found = Found {
            generation: row.try_get::<_, i64>("generation")?.unsigned_abs(),
            pruned_ms: row.try_get::<_, i64>("pruned_ms")?.unsigned_abs(),
            numbers: row.try_get::<_, Vec<i64>>("numbers")?.into_iter().map(i64::unsigned_abs).collect(),
        };
        let (is_unreported, awaited) = (row.try_get("is_unreported")?, row.try_get("awaited")?);
        Ok(Some(Report { found, recorded: Loss::read(&row)?, is_unreported, awaited }))
    }

    /// Applies `change`, ignoring the losses of earlier generations, and reports the result.
    fn update_loss(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let (previous, generation) = (state.any_loss(), self.marks.generation());
        state.forget_losses_before(generation);
        change(&mut state);
        state.forget_losses_before(generation);
        let loss = state.any_loss();
        match (previous, loss) {
            (None, Some(loss)) => tracing::error!(problem = %loss, "acknowledged commits are lost"),
            (Some(_), None) => tracing::info!("the missing commits were found, or their loss was accepted"),
            _ => {}
        }
        metrics::gauge!("hay_filer_postgres_commits_lost").set(f64::from(u8::from(loss.is_some())));
    }

    fn update_wait(&self, timeline: Option<i64>, awaited: Option<String>) {
        let mut state = self.state.lock();
        let Some(wait_until) = state.wait_until.filter(|_| state.timeline == timeline) else { return };
        if let Some(filer) = awaited {
            if self.clock.monotonic() < wait_until {
                return;
            }
            tracing::warn!(
                filer,
                "a filer has not checked its commits since the failover; continuing without it"
            );
        }
        state.wait_until = None;
    }
}

fn is_new(connection: &Object) -> bool {
    Object::metrics(connection).recycle_count == 0
}

fn is_undefined(error: &Error) -> bool {
    error.code().is_some_and(|code| [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_COLUMN].contains(code))
}

/// Tolerates a write that the server refuses, because a read-only or full primary still serves reads. The next check
/// repeats it.
fn is_written(result: Result<(), Error>) -> Result<bool, Error> {
    match result {
        Err(error) if error.code().is_some() => {
            tracing::debug!(error = describe(&error), "cannot record the result of the failover check");
            Ok(false)
        }
        result => result.map(|()| true),
    }
}
