//! Abstracts over the two backends for commands and reads: a Raft group with embedded engines, or a shared
//! PostgreSQL database.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_consensus::{Group, GroupCounters, GroupMember, GroupStatus};
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Proposal, Reply, decode, encode};
use hay_namespace::rows::{At, Rows};
use tokio::sync::watch;

use crate::awaited::Awaited;
use crate::postgres::{Postgres, Standing};
use crate::store::{self, Effort};

/// On a shared database, how often the lease holder polls for work left by other filers' commands.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The backend that orders commands.
pub(crate) enum Log {
    /// A Raft group. Only its leader accepts commands.
    Group(Group),
    /// A shared database. Every filer accepts commands. The one that runs the background jobs is called the
    /// leader.
    Postgres(Arc<Postgres>),
}

impl Log {
    /// Applies a command durably.
    pub async fn propose(&self, proposal: Proposal) -> Result<Reply, Failure> {
        match self {
            Self::Group(group) => {
                let reply = group.propose(encode(&proposal)).await?;
                let unread = |error| Failure::new(ErrorCode::Internal, format!("the log's reply: {error}"));
                decode(&reply).map_err(unread)
            }
            Self::Postgres(postgres) => Box::pin(postgres.propose(proposal)).await,
        }
    }

    /// Waits until subsequent reads see every write that was acknowledged before the call.
    pub async fn read_barrier(&self) -> Result<(), Failure> {
        match self {
            Self::Group(group) => Ok(group.read_barrier().await?),
            // Every query starts from the latest committed state.
            Self::Postgres(_) => Ok(()),
        }
    }

    /// Waits until everything read so far is as durable as an acknowledged write, so that a stored reply can
    /// be returned again.
    pub async fn settled(&self) -> Result<(), Failure> {
        match self {
            // Every applied command is already on a quorum.
            Self::Group(_) => Ok(()),
            Self::Postgres(postgres) => postgres.settled().await,
        }
    }

    /// Watches the term in which this filer is the leader, or `None` while it is not.
    pub fn leading(&self) -> watch::Receiver<Option<u64>> {
        match self {
            Self::Group(group) => group.leading(),
            Self::Postgres(postgres) => postgres.leading(),
        }
    }

    /// Returns when other filers may have left work for the background jobs. In a Raft group it never
    /// returns.
    pub async fn others_at_work(&self) {
        match self {
            Self::Group(_) => std::future::pending().await,
            Self::Postgres(_) => tokio::time::sleep(LOOK_EVERY).await,
        }
    }

    /// Returns the highest state-machine version that all filers currently report.
    pub async fn state_version_of_all(&self) -> Result<u8, Failure> {
        match self {
            Self::Group(group) => {
                let silent = |why: String| Failure::new(ErrorCode::Unavailable, why);
                group.state_version_of_all().await.map_err(silent)
            }
            Self::Postgres(postgres) => Ok(postgres.standing().state_version),
        }
    }

    /// Returns true if status requests must be redirected to the leader.
    pub fn is_told_elsewhere(&self) -> bool {
        match self {
            Self::Group(group) => {
                let status = group.status();
                !status.leading && status.is_led_by_another()
            }
            Self::Postgres(_) => false,
        }
    }

    /// Returns the leader's address, if known.
    pub fn leader_address(&self) -> Option<String> {
        match self {
            Self::Group(group) => group.leader_address(),
            Self::Postgres(postgres) => leading(&postgres.standing()).map(|filer| filer.address.clone()),
        }
    }

    /// On PostgreSQL, fails unless this filer holds the lease. Some calls must reach the same filer every
    /// time.
    pub fn check_leads(&self) -> Result<(), Failure> {
        match self {
            Self::Postgres(postgres) if postgres.leading().borrow().is_none() => {
                Err(Failure::new(ErrorCode::NotLeader, "another filer does the background's work"))
            }
            // In a Raft group, the read barrier performs this check.
            _ => Ok(()),
        }
    }

    /// Returns a human-readable reason if this filer cannot work.
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Group(group) => group.status().problem(),
            Self::Postgres(postgres) => postgres.standing().problem,
        }
    }

    /// Returns the status of the filers.
    pub fn status(&self) -> GroupStatus {
        match self {
            Self::Group(group) => group.status(),
            Self::Postgres(postgres) => shared(postgres),
        }
    }

    /// Waits until the backend has stopped for good. On PostgreSQL it never returns, because a database can
    /// always recover.
    pub async fn gone(&self) {
        match self {
            Self::Group(group) => group.gone().await,
            Self::Postgres(_) => std::future::pending().await,
        }
    }

    /// Finishes the commands in flight and stops.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        match self {
            Self::Group(group) => {
                let ended = group.shutdown().await;
                ended.map_err(|error| Failure::new(ErrorCode::Unavailable, error.to_string()))
            }
            Self::Postgres(_) => Ok(()),
        }
    }
}

fn leading(standing: &Standing) -> Option<&GroupMember> {
    standing.filers.iter().find(|filer| Some(filer.id) == standing.leader)
}

/// Describes the filers of a shared database as a `GroupStatus`.
fn shared(postgres: &Postgres) -> GroupStatus {
    let (standing, term) = (postgres.standing(), *postgres.leading().borrow());
    let leader = leading(&standing);
    GroupStatus {
        member: postgres.member(),
        leading: term.is_some(),
        leader: standing.leader,
        leader_address: leader.map(|filer| filer.address.clone()).unwrap_or_default(),
        formation: None,
        forming: None,
        full: false,
        term: term.unwrap_or_default(),
        applied: None,
        last_log_index: None,
        snapshot: None,
        members: standing.filers,
        stopped: None,
        counters: GroupCounters::default(),
    }
}

/// Runs metadata queries, each on one snapshot and with this filer's wall clock. Expired credentials and
/// grants are thus denied even when the log time lags.
pub(crate) struct Reader {
    pub rows: Source,
    pub clock: SharedClock,
}

/// The storage behind a [`Reader`].
pub(crate) enum Source {
    /// This filer's embedded engine.
    Store(store::Reader),
    /// A shared database.
    Postgres(Arc<Postgres>),
}

impl Reader {
    /// Returns the rows that this filer's clients are watching.
    pub fn awaited(&self) -> &Awaited {
        match &self.rows {
            Source::Store(reader) => reader.awaited(),
            Source::Postgres(postgres) => postgres.awaited(),
        }
    }

    /// On a shared database, polls the watched rows. An embedded engine notifies watchers as it writes.
    pub async fn look_for_news(&self) {
        match &self.rows {
            // Called for its side effect of removing rows without watchers.
            Source::Store(reader) => drop(reader.awaited().keys()),
            Source::Postgres(postgres) => postgres.look_for_news().await,
        }
    }

    /// Blocks every query that is not served from memory.
    #[cfg(test)]
    pub async fn occupy(&self) -> tokio::sync::OwnedSemaphorePermit {
        match &self.rows {
            Source::Store(reader) => reader.occupy().await,
            Source::Postgres(postgres) => postgres.occupy().await,
        }
    }

    /// Runs `query` on one snapshot. It may be rerun on another snapshot.
    ///
    /// # Errors
    /// Those of the query. Unreadable rows are logged and reported as `corrupt` or `internal`.
    pub async fn query<T, Q>(&self, effort: Effort, query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        let clock_ms = self.clock.wall_ms();
        let query = move |rows: &dyn Rows| query(&At { rows, clock_ms });
        match &self.rows {
            Source::Store(reader) => reader.query(effort, query).await,
            Source::Postgres(postgres) => postgres.query(query).await,
        }
    }
}
