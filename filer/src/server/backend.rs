//! Abstracts over the two backends that order commands: a Raft group with embedded engines, or a shared
//! PostgreSQL database.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::cluster::GroupMember;
use hay_common::error::{ErrorCode, Failure};
use hay_consensus::{Group, GroupCounters, GroupStatus};
use hay_fair::FairPool;
use hay_namespace::command::{Action, Proposal, Reply, decode, encode};
use tokio::sync::watch;

use crate::fair_queue::FairQueue;
use crate::postgres::access::fence::LeaseStatus;
use crate::postgres::database::Postgres;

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

    /// Whether the action stops all other writes while it is applied, although it is not large.
    pub fn is_exclusive(&self, action: &Action) -> bool {
        matches!(self, Self::Postgres(postgres) if postgres.is_exclusive(action))
    }

    /// Returns a queue in front of `running`. With several filers its waits are limited, because a gateway takes
    /// one late reply for the failure of the filer, which would disturb all tenants.
    pub fn fair_queue(&self, work: &'static str, running: FairPool, clock: &SharedClock) -> FairQueue {
        match self {
            Self::Raft(group) => {
                let group = group.clone();
                FairQueue::new(work, running, clock.clone())
                    .limiting_waits_if(move || group.status().members.len() > 1)
            }
            Self::Postgres(postgres) => postgres.fair_queue(work, running),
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

    /// Watches the term in which this filer is the leader, or `None` while it is not. For background jobs: a short
    /// stall of the quorum changes nothing.
    pub fn leading(&self) -> watch::Receiver<Option<u64>> {
        match self {
            Self::Raft(group) => group.tenure(),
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
        faults: Vec::new(),
        counters: GroupCounters::default(),
    }
}
