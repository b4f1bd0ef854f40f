//! A running filer and its background tasks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use hay_common::error::Failure;
use hay_common::ids::BackupId;
use hay_consensus::Group;
use hay_jobs::{Job, JobBoard};
use hay_namespace::backup::{RetainedBackup, backups};
use hay_namespace::refusal::Refusal;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::backend::Backend;
use super::config::FilerConfig;
use super::core::Core;
use super::state::backup_export::BackupExport;
use crate::store::Effort;

/// A running filer. It implements the gRPC `Filer` trait (see `grpc`).
pub struct Filer {
    pub(crate) core: Arc<Core>,
    pub(crate) config: FilerConfig,
    pub(crate) jobs: JobBoard,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) tasks: Mutex<Vec<JoinHandle<()>>>,
    pub(crate) awaits_administrator: AtomicBool,
}

impl Filer {
    /// Starts `job` once the state-machine version is active. Before that, it could miss rows that the activation adds.
    pub(super) fn start_job(&self, job: impl Job) {
        let core = self.core.clone();
        let runs = self.jobs.run(job, self.stop.subscribe());
        self.spawn_until_stop(async move {
            core.activation_of(core.base_version()).await;
            runs.await;
        });
    }

    /// Runs `task` until it ends or the filer stops.
    pub(super) fn spawn_until_stop(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut stop = self.stop.subscribe();
        self.tasks.lock().push(tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => {}
                () = task => {}
            }
        }));
    }

    /// Starts a job that must run before the state-machine version is active.
    pub(super) fn start_job_at_once(&self, job: impl Job) {
        self.tasks.lock().push(tokio::spawn(self.jobs.run(job, self.stop.subscribe())));
    }

    /// Returns the Raft group, for the peer endpoint and for membership changes. Returns `None` on
    /// PostgreSQL.
    pub fn group(&self) -> Option<&Group> {
        match &self.core.backend {
            Backend::Raft(group) => Some(group),
            Backend::Postgres(_) => None,
        }
    }

    /// Returns the leader's address, if known.
    pub fn leader_address(&self) -> Option<String> {
        self.core.backend.leader_address()
    }

    /// Waits until the Raft group has stopped for any reason. The filer can then no longer read or write.
    pub async fn stopped(&self) {
        self.core.backend.stopped().await;
    }

    /// Returns the backup from which the metadata was restored, unless an operator has released it.
    pub(crate) async fn restored_from(&self) -> Result<Option<BackupId>, Failure> {
        let (retained, _) = self.retained_backups().await?;
        // Only a restored backup has no expiry. This also finds one from an earlier restore.
        Ok(retained.iter().find(|backup| backup.row.expires_ms.is_none()).map(|backup| backup.id))
    }

    /// Returns the retained backups, and the one whose export file is on this filer.
    pub(crate) async fn retained_backups(
        &self,
    ) -> Result<(Vec<RetainedBackup>, Option<BackupExport>), Failure> {
        self.core.backend.check_leader()?;
        self.core.backend.read_barrier().await?;
        let retained =
            self.core.reader.query(Effort::Small, |rows| backups(rows).map_err(Refusal::from)).await?;
        Ok((retained, self.core.backup.lock().clone()))
    }
}
