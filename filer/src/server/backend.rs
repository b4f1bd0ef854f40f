//! Abstracts over the two backends for commands and reads: a Raft group with embedded engines, or a shared
//! PostgreSQL database.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::cluster::GroupMember;
use hay_common::error::{ErrorCode, Failure};
use hay_consensus::{Group, GroupCounters, GroupStatus};
use hay_namespace::command::{Proposal, Reply, TokenHash, decode, encode};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{ClockedRows, Rows};
use hay_namespace::s3::prefetch::BucketLocation;
use tokio::sync::watch;

use crate::postgres::{LeaseStatus, Postgres, Prediction};
use crate::row_watch::RowWatches;
use crate::store::{self, Effort};

/// On a shared database, how often the lease holder polls for work left by other filers' commands.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The backend that orders commands.
pub(crate) enum Backend {
    /// A Raft group. Only its leader accepts commands.
    Raft(Group),
    /// A shared database. Every filer accepts commands. The one that runs the background jobs is called the
    /// leader.
    Postgres(Arc<Postgres>),
}

impl Backend {
    /// Applies a command durably.
    pub async fn propose(&self, proposal: Proposal) -> Result<Reply, Failure> {
        match self {
            Self::Raft(group) => {
                let reply = group.propose(encode(&proposal)).await?;
                let undecodable = |error| {
                    Failure::new(
                        ErrorCode::Internal,
                        format!("cannot decode the state machine's reply: {error}"),
                    )
                };
                decode(&reply).map_err(undecodable)
            }
            Self::Postgres(postgres) => Box::pin(postgres.propose(proposal)).await,
        }
    }

    /// Waits until subsequent reads see every write that was acknowledged before the call.
    pub async fn read_barrier(&self) -> Result<(), Failure> {
        match self {
            Self::Raft(group) => Ok(group.read_barrier().await?),
            // Every query starts from the latest committed state.
            Self::Postgres(_) => Ok(()),
        }
    }

    /// Waits until everything read so far is as durable as an acknowledged write, so that a stored reply can
    /// be returned again.
    pub async fn wait_durable(&self) -> Result<(), Failure> {
        match self {
            // Every applied command is already on a quorum.
            Self::Raft(_) => Ok(()),
            Self::Postgres(postgres) => postgres.wait_durable().await,
        }
    }

    /// Watches the term in which this filer is the leader, or `None` while it is not.
    pub fn leading(&self) -> watch::Receiver<Option<u64>> {
        match self {
            Self::Raft(group) => group.leading(),
            Self::Postgres(postgres) => postgres.leading(),
        }
    }

    /// Waits until it is time to check for background work that other filers' commands have created. In a
    /// Raft group it never returns.
    pub async fn poll_other_filers(&self) {
        match self {
            Self::Raft(_) => std::future::pending().await,
            Self::Postgres(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }

    /// Returns the highest state-machine version that all filers currently report.
    pub async fn min_state_version(&self) -> Result<u8, Failure> {
        match self {
            Self::Raft(group) => {
                let unavailable = |reason: String| Failure::new(ErrorCode::Unavailable, reason);
                group.min_state_version().await.map_err(unavailable)
            }
            Self::Postgres(postgres) => Ok(postgres.lease_status().state_version),
        }
    }

    /// Returns true if status requests must be redirected to the leader.
    pub fn redirects_status(&self) -> bool {
        match self {
            Self::Raft(group) => {
                let status = group.status();
                !status.leading && status.has_other_leader()
            }
            Self::Postgres(_) => false,
        }
    }

    /// Returns the leader's address, if known.
    pub fn leader_address(&self) -> Option<String> {
        match self {
            Self::Raft(group) => group.leader_address(),
            Self::Postgres(postgres) => {
                lease_holder(&postgres.lease_status()).map(|filer| filer.address.clone())
            }
        }
    }

    /// On PostgreSQL, fails unless this filer holds the lease. Some calls must reach the same filer every
    /// time.
    pub fn check_leader(&self) -> Result<(), Failure> {
        match self {
            Self::Postgres(postgres) if postgres.leading().borrow().is_none() => {
                Err(Failure::new(ErrorCode::NotLeader, "another filer holds the background-job lease"))
            }
            // In a Raft group, the read barrier performs this check.
            _ => Ok(()),
        }
    }

    /// Returns a human-readable reason if this filer cannot work.
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Raft(group) => group.status().problem(),
            Self::Postgres(postgres) => postgres.lease_status().problem,
        }
    }

    /// Returns the status of the filers.
    pub fn status(&self) -> GroupStatus {
        match self {
            Self::Raft(group) => group.status(),
            Self::Postgres(postgres) => postgres_status(postgres),
        }
    }

    /// Waits until the backend has stopped for good. On PostgreSQL it never returns, because a database can
    /// always recover.
    pub async fn stopped(&self) {
        match self {
            Self::Raft(group) => group.wait_stopped().await,
            Self::Postgres(_) => std::future::pending().await,
        }
    }

    /// Finishes the commands in flight and stops.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        match self {
            Self::Raft(group) => {
                let result = group.shutdown().await;
                result.map_err(|error| Failure::new(ErrorCode::Unavailable, error.to_string()))
            }
            Self::Postgres(_) => Ok(()),
        }
    }
}

fn lease_holder(lease_status: &LeaseStatus) -> Option<&GroupMember> {
    lease_status.filers.iter().find(|filer| Some(filer.id) == lease_status.leader)
}

/// Describes the filers of a shared database as a `GroupStatus`.
fn postgres_status(postgres: &Postgres) -> GroupStatus {
    let (lease_status, term) = (postgres.lease_status(), *postgres.leading().borrow());
    let leader = lease_holder(&lease_status);
    GroupStatus {
        member: postgres.member(),
        leading: term.is_some(),
        leader: lease_status.leader,
        leader_address: leader.map(|filer| filer.address.clone()).unwrap_or_default(),
        group_id: None,
        bootstrap_wait: None,
        disk_full: false,
        term: term.unwrap_or_default(),
        applied: None,
        last_log_index: None,
        snapshot: None,
        members: lease_status.filers,
        stopped: None,
        integrity: hay_consensus::Integrity::default(),
        counters: GroupCounters::default(),
    }
}

/// Runs metadata queries, each on one snapshot and with this filer's wall clock. Expired credentials and
/// grants are thus denied even when the log time lags.
pub(crate) struct Reader {
    pub rows: Storage,
    pub clock: SharedClock,
}

/// The storage behind a [`Reader`].
pub(crate) enum Storage {
    /// This filer's embedded engine.
    Store(store::Reader),
    /// A shared database.
    Postgres(Arc<Postgres>),
}

impl Reader {
    /// Returns the rows that this filer's clients are watching.
    pub fn watches(&self) -> &RowWatches {
        match &self.rows {
            Storage::Store(reader) => reader.watches(),
            Storage::Postgres(postgres) => postgres.watches(),
        }
    }

    /// On a shared database, polls the watched rows. An embedded engine notifies watchers as it writes.
    pub async fn poll_watched_rows(&self) {
        match &self.rows {
            // Called for its side effect of removing rows without watchers.
            Storage::Store(reader) => drop(reader.watches().keys()),
            Storage::Postgres(postgres) => postgres.poll_watched_rows().await,
        }
    }

    /// On a shared database, returns where the caller's bucket was last found, to predict a lookup's rows.
    pub async fn known_bucket(&self, token: TokenHash, name: &str) -> Option<Arc<BucketLocation>> {
        match &self.rows {
            Storage::Store(_) => None,
            Storage::Postgres(postgres) => Box::pin(postgres.known_bucket(token, name)).await,
        }
    }

    /// Blocks every query that is not served from memory.
    #[cfg(test)]
    pub async fn block_reads(&self) -> tokio::sync::OwnedSemaphorePermit {
        match &self.rows {
            Storage::Store(reader) => reader.block_reads().await,
            Storage::Postgres(postgres) => postgres.block_reads().await,
        }
    }

    /// Runs a small `query` on one snapshot. It may be rerun on another snapshot. `predict` names the rows that
    /// it will probably read, so that a shared database can read them together with those of other lookups.
    ///
    /// # Errors
    /// As [`Reader::query`].
    pub async fn lookup<T, Q>(&self, predict: impl Fn(&mut Prediction<'_>), query: Q) -> Result<T, Failure>
    where
        T: Send + 'static,
        Q: Fn(&dyn Rows) -> Result<T, Refusal> + Send + 'static,
    {
        let clock_ms = self.clock.wall_ms();
        let query = move |rows: &dyn Rows| query(&ClockedRows { rows, clock_ms });
        match &self.rows {
            Storage::Store(reader) => reader.query(Effort::Small, query).await,
            Storage::Postgres(postgres) => Box::pin(postgres.lookup(predict, query)).await,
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
        let query = move |rows: &dyn Rows| query(&ClockedRows { rows, clock_ms });
        match &self.rows {
            Storage::Store(reader) => reader.query(effort, query).await,
            Storage::Postgres(postgres) => postgres.query(query).await,
        }
    }
}
