//! Tracks the filers that share a database, and elects the one that runs background jobs by means of a lease.
//!
//! Lease expiry uses the database's clock. Every background transaction checks the lease and locks its row
//! until the transaction ends. A deposed holder therefore cannot change anything, even before it notices.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use deadpool_postgres::ClientWrapper;
use hay_common::ids::MemberId;
use hay_consensus::GroupMember;
use tokio::sync::watch;
use tokio_postgres::{Error, Row};

use super::Postgres;
use super::bulk::{IS_HERE, left};
use super::connect::Lent;
use super::failure::{Failed, told};
use super::rows::ask;
use super::statements::Statement;
use super::value::Value;
use crate::limits::{POSTGRES_LEASE, POSTGRES_LEASE_RENEWED};

/// Takes over another filer's expired lease. `FOR UPDATE` waits for transactions that have checked the lease;
/// a plain update would not, because the key is unchanged. The update then inherits that lock strength, so an
/// older transaction that still sees the previous row fails its check.
const TAKE_OVER: &str = "UPDATE leases SET holder = $1, term = term + 1 \
     WHERE name = (SELECT name FROM leases WHERE name = 'background' AND holder <> $1 AND ends_at < clock_timestamp() FOR UPDATE)";
/// Renews this filer's lease, or creates the first one. It never takes over a lease, even an expired one,
/// because it does not wait for the holder's transactions.
const TAKE: &str = "INSERT INTO leases AS held (name, holder, term, ends_at) \
     VALUES ('background', $1, 1, clock_timestamp() + $2::bigint * interval '1 millisecond') \
     ON CONFLICT (name) DO UPDATE SET ends_at = excluded.ends_at WHERE held.holder = excluded.holder RETURNING held.term";
/// Checks the lease with the weakest row lock. A transaction keeps its lock while it waits for a standby, and
/// must not block [`TAKE`], which locks the row even when it changes nothing.
const SHOW: &str =
    "SELECT 1 FROM leases WHERE name = 'background' AND holder = $1 AND term = $2 FOR KEY SHARE";
const GIVE_BACK: &str =
    "UPDATE leases SET ends_at = clock_timestamp() WHERE name = 'background' AND holder = $1";
const COME: &str = "INSERT INTO filers (filer_id, address, state_version, seen_at) VALUES ($1, $2, $3, clock_timestamp()) \
     ON CONFLICT (filer_id) DO UPDATE \
     SET address = excluded.address, state_version = excluded.state_version, seen_at = excluded.seen_at";
const GO: &str = "DELETE FROM filers WHERE filer_id = $1 OR seen_at < clock_timestamp() - interval '1 day'";
/// Lists the filers seen in the last five minutes.
const LIST: &str = "SELECT filer_id, address, (extract(epoch FROM clock_timestamp() - seen_at) * 1000)::bigint, \
         EXISTS (SELECT 1 FROM leases WHERE name = 'background' AND holder = filer_id AND ends_at > clock_timestamp()), state_version \
     FROM filers WHERE seen_at > clock_timestamp() - interval '5 minutes' ORDER BY address, filer_id LIMIT 64";

/// Begins a transaction for heartbeats and lease renewals, which repeat every few seconds. It does not wait
/// for a synchronous standby. Otherwise, while the standby is down, filers that still serve reads would
/// appear dead, and each attempt would tie up a connection. Losing these writes in a failover is harmless,
/// because transactions check the holder and term. Only [`TAKE_OVER`] can block, on a transaction that is
/// waiting for a standby.
const BRIEFLY: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local";

async fn briefly(link: &ClientWrapper, statement: &Statement) -> Result<Vec<Row>, Error> {
    link.batch_execute(BRIEFLY).await?;
    let rows = ask(link, statement).await?;
    link.batch_execute("COMMIT").await?;
    Ok(rows)
}

/// The fencing token (lease holder and term) that a background transaction checks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fence {
    holder: i64,
    term: u64,
}

impl Fence {
    /// Returns a statement that finds a row only while the lease is held, and blocks a takeover until the
    /// transaction ends.
    pub fn check(&self) -> Statement {
        Statement { sql: SHOW.to_owned(), values: vec![Value::Number(self.holder), Value::number(self.term)] }
    }
}

/// This filer's view of the filers that share the database.
#[derive(Debug, Clone, Default)]
pub(crate) struct Standing {
    /// All recently seen filers.
    pub filers: Vec<GroupMember>,
    /// The lease holder, which runs the background jobs.
    pub leader: Option<MemberId>,
    /// The highest state-machine version that all of them support, or 0 if not yet known.
    pub state_version: u8,
    /// The error, if the database is unavailable.
    pub problem: Option<String>,
}

impl Postgres {
    /// Returns the fencing token if this filer holds the lease.
    pub(super) fn fence(&self) -> Option<Fence> {
        let term = *self.term.borrow();
        term.map(|term| Fence { holder: self.me, term })
    }

    /// Sends heartbeats and acquires or renews the lease until `stop` is set.
    pub(crate) async fn attend(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let mut held_since = self.clock.monotonic();
        loop {
            let asked_at = self.clock.monotonic();
            let known = tokio::time::timeout(POSTGRES_LEASE_RENEWED * 2, self.renew()).await;
            match known.unwrap_or_else(|_| Err(Failed::Gone("it does not answer in time".to_owned()))) {
                Ok((term, standing)) => {
                    held_since = asked_at;
                    self.hold(term);
                    *self.standing.lock() = standing;
                }
                Err(failed) => {
                    let problem = failed.into_failure().message;
                    let before = self.standing.lock().problem.replace(problem.clone());
                    if before.is_none() {
                        tracing::warn!(problem, "the metadata's database can't be used");
                    }
                    // No other filer can take the lease before it expires, so keep it until shortly before
                    // then.
                    if self.clock.monotonic().saturating_sub(held_since)
                        > POSTGRES_LEASE - POSTGRES_LEASE_RENEWED
                    {
                        self.hold(None);
                    }
                }
            }
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => break,
                () = tokio::time::sleep(POSTGRES_LEASE_RENEWED) => {}
            }
        }
        self.hold(None);
        if let Err(error) = self.leave().await {
            tracing::debug!(error = ?error, "the lease of the background's work runs out by itself");
        }
    }

    fn hold(&self, term: Option<u64>) {
        let changed = self.term.send_if_modified(|now| std::mem::replace(now, term) != term);
        if changed && let Some(term) = term {
            tracing::info!(term, "this filer does the background's work");
        }
    }

    pub(super) async fn renew(&self) -> Result<(Option<u64>, Standing), Failed> {
        let mut lent = Lent::default();
        let link = lent.take_from(&self.pool).await?;
        let me = Value::Number(self.me);
        let statement = |sql: &str, values| Statement { sql: sql.to_owned(), values };
        let is_left = ask(link, &statement(IS_HERE, Vec::new())).await?.is_empty();
        self.is_left.store(is_left, Ordering::Relaxed);
        if is_left {
            return Err(Failed::Refused(left()));
        }
        let known = Value::Number(self.known().into());
        briefly(link, &statement(COME, vec![me.clone(), Value::Text(self.address.clone()), known])).await?;
        briefly(link, &statement(TAKE_OVER, vec![me.clone()])).await?;
        let lease_ms = Value::number(POSTGRES_LEASE.as_millis() as u64);
        let taken = briefly(link, &statement(TAKE, vec![me, lease_ms])).await?;
        let term = taken.first().map(|row| row.try_get::<_, i64>(0)).transpose()?.map(i64::unsigned_abs);
        let mut standing = Standing { state_version: self.known(), ..Standing::default() };
        for row in ask(link, &statement(LIST, Vec::new())).await? {
            let id = MemberId(row.try_get::<_, i64>(0)?.unsigned_abs());
            let known = u8::try_from(row.try_get::<_, i64>(4)?).unwrap_or(u8::MAX);
            standing.state_version = standing.state_version.min(known);
            if row.try_get(3)? {
                standing.leader = Some(id);
            }
            standing.filers.push(GroupMember {
                id,
                address: row.try_get(1)?,
                voter: false,
                // All filers read the same database, so none lags.
                lag: Some(0),
                heard_ago: Some(Duration::from_millis(row.try_get::<_, i64>(2)?.unsigned_abs())),
                problem: None,
            });
        }
        lent.give_back();
        Ok((term, standing))
    }

    async fn leave(&self) -> Result<(), String> {
        let mut lent = Lent::default();
        let link = lent.take_from(&self.pool).await.map_err(|error| error.to_string())?;
        for sql in [GIVE_BACK, GO] {
            let statement = Statement { sql: sql.to_owned(), values: vec![Value::Number(self.me)] };
            briefly(link, &statement).await.map_err(|error| told(&error))?;
        }
        lent.give_back();
        Ok(())
    }
}
