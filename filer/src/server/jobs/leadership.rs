//! Support for jobs that run only on the leader, or on the holders of partitions.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_jobs::Next;
use hay_namespace::schema::jobs::Partition;
use tokio::sync::watch;

use crate::partitions::Partitions;
use crate::server::backend::Backend;
use crate::server::core::Core;

/// Suspends a job until its wakeup, which must include [`Leadership::changed`].
pub(in crate::server) const STANDBY: Next = Next::Standby(Duration::MAX);
/// Delay before a job retries after a failure, unless it has a delay of its own.
pub(in crate::server) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Tracks whether this filer is the leader.
pub(in crate::server) struct Leadership(watch::Receiver<Option<u64>>);

impl Leadership {
    pub fn watch(core: &Core) -> Self {
        Self(core.backend.leading())
    }

    pub fn is_leader(&mut self) -> bool {
        self.0.borrow_and_update().is_some()
    }

    /// Waits until leadership was gained or lost since the last call of [`Leadership::is_leader`].
    pub async fn changed(&mut self) {
        if self.0.changed().await.is_err() {
            // The backend has stopped, so nothing changes any more.
            std::future::pending().await
        }
    }
}

/// Tracks the partitions of background work that this filer holds.
pub(in crate::server) enum Assignment {
    /// The leader holds all of them.
    Leader(Leadership),
    Leased(watch::Receiver<Partitions>),
}

impl Assignment {
    pub fn watch(core: &Core) -> Self {
        let leased = match &core.backend {
            Backend::Raft(_) => None,
            Backend::Postgres(postgres) => postgres.partitions(),
        };
        leased.map_or_else(|| Self::Leader(Leadership::watch(core)), Self::Leased)
    }

    pub fn held(&mut self) -> Partitions {
        match self {
            Self::Leader(leadership) => {
                if leadership.is_leader() {
                    Partition::all().collect()
                } else {
                    Partitions::default()
                }
            }
            Self::Leased(held) => *held.borrow_and_update(),
        }
    }

    /// Waits until the partitions have changed since the last call of [`Assignment::held`].
    pub async fn changed(&mut self) {
        match self {
            Self::Leader(leadership) => leadership.changed().await,
            Self::Leased(held) => {
                if held.changed().await.is_err() {
                    std::future::pending().await
                }
            }
        }
    }
}

/// Turns a `not_leader` failure into a standby for `delay`, because a change of leader is normal.
pub(in crate::server) fn standby_if_deposed(
    result: Result<Next, Failure>,
    delay: Duration,
) -> Result<Next, Failure> {
    match result {
        Err(failure) if failure.code == ErrorCode::NotLeader => Ok(Next::Standby(delay)),
        other => other,
    }
}
