//! Exports a requested backup to a file, and deletes the file if its client stops downloading it.

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hay_common::ids::BackupId;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::refusal::Refusal;

use crate::limits::{BACKUP_DOWNLOAD_IDLE_TIMEOUT, BACKUP_SNAPSHOT_TIMEOUT};
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::server::state::backup_export::{BackupExport, ExportState, FILE, discard, remove_leftovers};
use crate::store::{Effort, Exported, corruption, export, export_rows};

pub(in crate::server) struct BackupExporter {
    core: Arc<Core>,
    dir: PathBuf,
    /// The export file's number of reads at the previous check.
    reads_at_last_check: u64,
}

impl Job for BackupExporter {
    const NAME: &'static str = "backup-export";
    /// A failed export is reported to the backup's client and is not retried.
    type Error = Infallible;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Infallible> {
        let has_file = match self.requested() {
            Some(id) => {
                progress.set_detail(format!("exporting backup {id}"));
                self.export(id).await;
                self.reads_at_last_check = 0;
                true
            }
            None => self.discard_if_unread(),
        };
        Ok(Next::Idle(if has_file { BACKUP_DOWNLOAD_IDLE_TIMEOUT } else { Duration::MAX }))
    }

    async fn wakeup(&mut self) {
        // Ignore notifications without a pending backup. An early run would delete a file that is unread so
        // far.
        while self.requested().is_none() {
            self.core.backup_wakeup.notified().await;
        }
    }
}

impl BackupExporter {
    pub fn new(core: Arc<Core>, dir: PathBuf) -> Self {
        Self { core, dir, reads_at_last_check: 0 }
    }

    /// Returns the backup that waits to be exported.
    fn requested(&self) -> Option<BackupId> {
        self.core
            .backup
            .lock()
            .as_ref()
            .filter(|backup| backup.state == ExportState::Exporting)
            .map(|backup| backup.id)
    }

    async fn export(&self, id: BackupId) {
        let state = match write(&self.core, self.dir.join(FILE)).await {
            Ok(exported) => ExportState::Ready(exported),
            Err(error) => {
                // A partial file is useless and may have used up the free space.
                let dir = self.dir.clone();
                drop(tokio::task::spawn_blocking(move || remove_leftovers(&dir)).await);
                tracing::error!(%id, error, "backup export failed");
                ExportState::Failed(format!("cannot export backup {id}: {error}"))
            }
        };
        self.core.backup.lock().replace(BackupExport::new(id, state));
    }

    /// Deletes the export file if it has not been read since the previous check, because its client has
    /// presumably gone. Returns true if the file still exists.
    pub fn discard_if_unread(&mut self) -> bool {
        let mut backup = self.core.backup.lock();
        let Some(&BackupExport { id, state: ExportState::Ready(_), reads }) = backup.as_ref() else {
            return false;
        };
        if std::mem::replace(&mut self.reads_at_last_check, reads) != reads {
            return true;
        }
        discard(&self.dir);
        *backup = None;
        tracing::warn!(%id, "backup was not downloaded; export file deleted");
        false
    }
}

/// Fails if free space is below the reserve, which is kept for the log.
fn check_free_space(core: &Core) -> io::Result<()> {
    core.reserve.measure();
    core.reserve.check().map_err(|failure| io::Error::other(failure.message))
}

/// Exports a consistent snapshot that includes the row that registers this backup.
async fn write(core: &Arc<Core>, path: PathBuf) -> Result<Exported, String> {
    let writer = core.clone();
    let Backend::Raft(group) = &core.backend else {
        let query = move |rows: &dyn hay_namespace::rows::Rows| -> Result<_, Refusal> {
            path.parent().into_iter().for_each(remove_leftovers);
            Ok(export_rows(rows, &path, &|| check_free_space(&writer)).map_err(|error| error.to_string()))
        };
        return core.reader.query(Effort::Large, query).await.map_err(|failure| failure.message)?;
    };
    let snapshot = tokio::time::timeout(BACKUP_SNAPSHOT_TIMEOUT, group.fresh_snapshot()).await;
    let snapshot = snapshot
        .map_err(|_| "timed out waiting for a snapshot; check whether the disk is full".to_owned())?;
    let snapshot = snapshot.map_err(|error| error.to_string())?;
    let written = tokio::task::spawn_blocking(move || {
        if let Some(dir) = path.parent() {
            remove_leftovers(dir);
        }
        // A newer snapshot may be taken meanwhile. This one is kept as long as its handle is held.
        export(&snapshot.dir(), &path, &|| check_free_space(&writer))
    });
    written.await.map_err(|error| error.to_string())?.map_err(|error| match corruption(&error) {
        Some(cause) => {
            // A fresh snapshot shares its files with the database.
            group.report_damage(cause.clone());
            cause
        }
        None => error.to_string(),
    })
}
