//! Keeps a filer's commit marks at the masters, so that a failover of PostgreSQL cannot lose commits unnoticed while
//! the filer is down.

use std::sync::Arc;

use hay_cluster_client::CommitMarkClient;
use hay_common::error::{ErrorCode, Failure};
use hay_common::model::Durability;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::backend::Backend;
use super::filer::Filer;
use crate::limits::{POSTGRES_FAILOVER_POLL_INTERVAL, POSTGRES_MARKS_INTERVAL, POSTGRES_MARKS_START_WAIT};
use crate::postgres::access::marks::Marks;
use crate::postgres::database::Postgres;
use crate::postgres::{OnLostCommits, OpenError};

/// How a filer in the PostgreSQL mode deals with a failover that loses commits.
#[derive(Clone, Default)]
pub struct FailoverConfig {
    /// What the filer does about a loss.
    pub on_lost_commits: OnLostCommits,
    /// Without masters, a filer knows only the commits since its start.
    pub masters: Option<CommitMarkClient>,
}

impl FailoverConfig {
    /// Fetches the marks and checks the database. If the masters stay silent, the filer starts without their marks,
    /// which are checked when they arrive.
    pub(super) async fn enable(&self, postgres: &Postgres, durability: Durability) -> Result<(), OpenError> {
        if let Some(masters) = &self.masters {
            let fetch = async {
                while exchange(masters, &postgres.failover.marks).await.is_err() {
                    sleep(POSTGRES_FAILOVER_POLL_INTERVAL).await;
                }
            };
            if timeout(POSTGRES_MARKS_START_WAIT, fetch).await.is_err() {
                tracing::warn!(
                    "the masters are unavailable; the check for lost commits is incomplete until they answer"
                );
            }
        }
        let policy = match durability {
            Durability::Sync => self.on_lost_commits,
            // The operator has accepted that every crash of the database loses commits.
            Durability::Async => OnLostCommits::Continue,
        };
        postgres.guard_against_failovers(policy).await
    }
}

async fn exchange(masters: &CommitMarkClient, marks: &Marks) -> Result<(), Failure> {
    marks.set_from_masters(masters.exchange(marks.own()).await?);
    Ok(())
}

/// Exchanges marks with the masters until `stop` is set, and once more then.
pub(super) async fn share_marks(
    masters: CommitMarkClient,
    marks: Arc<Marks>,
    mut stop: watch::Receiver<bool>,
) {
    let periodically = async {
        loop {
            sleep(POSTGRES_MARKS_INTERVAL).await;
            if let Err(failure) = exchange(&masters, &marks).await {
                tracing::debug!(%failure, "cannot exchange commit marks with the masters");
            }
        }
    };
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = periodically => {}
    }
    if !matches!(timeout(POSTGRES_MARKS_INTERVAL, exchange(&masters, &marks)).await, Ok(Ok(()))) {
        tracing::debug!("the masters did not get the last commit marks");
    }
}

impl Filer {
    /// Describes the acknowledged commits that the database lacks, until an operator accepts their loss.
    pub(crate) fn lost_commits(&self) -> Option<String> {
        match &self.core.backend {
            Backend::Raft(_) => None,
            Backend::Postgres(postgres) => postgres.failover.warning(),
        }
    }

    /// Fails while the filer refuses service because its database lacks acknowledged commits.
    ///
    /// # Errors
    /// Returns `unavailable`, with the period and the next step.
    pub fn check_commits(&self) -> Result<(), Failure> {
        let Backend::Postgres(postgres) = &self.core.backend else { return Ok(()) };
        postgres.failover.refusal().map_or(Ok(()), |text| Err(Failure::new(ErrorCode::Unavailable, text)))
    }
}
