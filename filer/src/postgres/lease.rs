//! Which filers there are on one database, and which of them does the background's work: the one that holds a lease there.
//!
//! The lease is kept by the database's clock. Whoever works in the background shows it in each transaction, and holds it there until that
//! ends: one that was replaced and does not know it yet changes nothing.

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

/// Takes the lease from another filer once it is over, and once no transaction is under way that shows it: `FOR UPDATE` waits for these. To change
/// the row would not, since its key stays. The update then counts for as much as that lock: whoever began before, and sees the row as it was,
/// can't show it any more.
const TAKE_OVER: &str = "UPDATE leases SET holder = $1, term = term + 1 \
     WHERE name = (SELECT name FROM leases WHERE name = 'background' AND holder <> $1 AND ends_at < clock_timestamp() FOR UPDATE)";
/// Renews one's own lease, or makes the first. It takes none over, not even one that has ended meanwhile: it waits for nobody.
const TAKE: &str = "INSERT INTO leases AS held (name, holder, term, ends_at) \
     VALUES ('background', $1, 1, clock_timestamp() + $2::bigint * interval '1 millisecond') \
     ON CONFLICT (name) DO UPDATE SET ends_at = excluded.ends_at WHERE held.holder = excluded.holder RETURNING held.term";
/// Shows the lease, by the weakest lock. A transaction that waits for a standby keeps it, and each [`TAKE`] locks the row as well, also where it changes nothing.
const SHOW: &str =
    "SELECT 1 FROM leases WHERE name = 'background' AND holder = $1 AND term = $2 FOR KEY SHARE";
const GIVE_BACK: &str =
    "UPDATE leases SET ends_at = clock_timestamp() WHERE name = 'background' AND holder = $1";
const COME: &str = "INSERT INTO filers (filer_id, address, state_version, seen_at) VALUES ($1, $2, $3, clock_timestamp()) \
     ON CONFLICT (filer_id) DO UPDATE \
     SET address = excluded.address, state_version = excluded.state_version, seen_at = excluded.seen_at";
const GO: &str = "DELETE FROM filers WHERE filer_id = $1 OR seen_at < clock_timestamp() - interval '1 day'";
/// Those that were seen within some minutes.
const LIST: &str = "SELECT filer_id, address, (extract(epoch FROM clock_timestamp() - seen_at) * 1000)::bigint, \
         EXISTS (SELECT 1 FROM leases WHERE name = 'background' AND holder = filer_id AND ends_at > clock_timestamp()), state_version \
     FROM filers WHERE seen_at > clock_timestamp() - interval '5 minutes' ORDER BY address, filer_id LIMIT 64";

/// Begins what holds for some seconds, and is said again before they are over. It waits for no standby: while one is away filers would not be
/// seen any more, though they read, and each try would take a connection. What a database that takes over does not know of it does no harm:
/// a transaction shows who holds the lease, and in which term. Only [`TAKE_OVER`] may wait for a transaction that waits for one.
const BRIEFLY: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local";

async fn briefly(link: &ClientWrapper, statement: &Statement) -> Result<Vec<Row>, Error> {
    link.batch_execute(BRIEFLY).await?;
    let rows = ask(link, statement).await?;
    link.batch_execute("COMMIT").await?;
    Ok(rows)
}

/// A lease as a transaction shows it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fence {
    holder: i64,
    term: u64,
}

impl Fence {
    /// Finds a row while the lease is held, and keeps it from being taken.
    pub fn check(&self) -> Statement {
        Statement { sql: SHOW.to_owned(), values: vec![Value::Number(self.holder), Value::number(self.term)] }
    }
}

/// How things stand, as one filer knows it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Standing {
    /// All filers that were seen lately.
    pub filers: Vec<GroupMember>,
    /// The one that does the background's work.
    pub leader: Option<MemberId>,
    /// The newest version of what commands do that all of them know; 0 while that is not known.
    pub state_version: u8,
    /// Why the database does not answer, if it does not.
    pub problem: Option<String>,
}

impl Postgres {
    /// The lease, while this filer holds it.
    pub(super) fn fence(&self) -> Option<Fence> {
        let term = *self.term.borrow();
        term.map(|term| Fence { holder: self.me, term })
    }

    /// Says that this filer is there and takes the lease when it is free, until `stop`.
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
                    // Others can't have taken the lease before it was over.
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
                // What one has written the others have.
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
