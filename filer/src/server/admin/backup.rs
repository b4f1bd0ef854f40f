//! Online metadata backups. A backup is exported from a snapshot, downloaded in byte ranges, and stays
//! registered until it is released.

use std::io;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::BackupId;
use hay_common::model::{Copy, Location};
use hay_namespace::command::{Op, Reply, TokenHash};
use hay_namespace::limits::BACKUPS_MAX;
use hay_namespace::refusal::Refusal;
use hay_namespace::stored_backup::is_in_volumes;

use crate::server::core::unexpected_reply;
use crate::server::filer::Filer;
use crate::server::losses::fences;
use crate::server::requests::audit::audited;
use crate::server::state::backup_export::{
    BackupExport, ExportState, discard, open_for_download, read_piece, unreadable,
};
use crate::store::Effort;

impl Filer {
    /// Starts a backup of the current state and pins the contents that it references for `retention`.
    /// Idempotent.
    pub(crate) async fn begin_backup(
        &self,
        token: Option<TokenHash>,
        id: BackupId,
        retention: Duration,
    ) -> Result<(), Failure> {
        self.core.reserve.check()?;
        let is_other_exporting =
            |export: &BackupExport| export.state == ExportState::Exporting && export.id != id;
        let busy =
            || Failure::new(ErrorCode::Overloaded, "another backup is being exported; try again later");
        if self.core.backup.lock().as_ref().is_some_and(is_other_exporting) {
            return Err(busy());
        }
        let keep_ms = u64::try_from(retention.as_millis()).unwrap_or(u64::MAX);
        let op = audited_if_known(token, Op::BeginBackup { id, keep_ms });
        match self.core.propose(op).await? {
            Reply::Progress { done: 0, .. } => {
                let text = format!("limit of {BACKUPS_MAX} retained backups reached; release one first");
                return Err(Failure::new(ErrorCode::PreconditionFailed, text));
            }
            Reply::Progress { .. } => {}
            _ => return Err(unexpected_reply()),
        }
        {
            let mut export = self.core.backup.lock();
            if export.as_ref().is_some_and(|current| current.id == id) {
                return Ok(());
            }
            // Another backup started in the meantime, and both would write to the same file.
            if export.as_ref().is_some_and(is_other_exporting) {
                return Err(busy());
            }
            *export = Some(BackupExport::new(id, ExportState::Exporting));
        }
        self.core.backup_wakeup.notify_one();
        Ok(())
    }

    /// Releases a backup, which unpins its contents.
    pub(crate) async fn release_backup(&self, token: Option<TokenHash>, id: BackupId) -> Result<(), Failure> {
        let op = audited_if_known(token, Op::ReleaseBackup { id });
        self.core.propose(op).await?;
        // An export that was not downloaded would keep deleted rows on the disk for hours.
        let mut export = self.core.backup.lock();
        if export.take_if(|export| export.id == id && matches!(export.state, ExportState::Ready(_))).is_some()
        {
            discard(&self.config.dir);
        }
        Ok(())
    }

    /// Records the location of a backup part that is stored in a volume. Idempotent.
    pub(crate) async fn store_backup_part(
        &self,
        id: BackupId,
        number: u32,
        copy: Copy,
    ) -> Result<(), Failure> {
        match self.core.propose(Op::StoreBackupPart { id, number, copy }).await? {
            Reply::Progress { done: 0, .. } => {
                if let Location::Volume { volume, .. } = copy.location
                    && self.core.is_fenced(volume).await?
                {
                    return Err(Failure { code: ErrorCode::CopyGone, ..fences::refusal(volume) });
                }
                let text = format!(
                    "backup {id} is not retained or was started more than a day ago; start a new backup"
                );
                Err(Failure::new(ErrorCode::PreconditionFailed, text))
            }
            _ => Ok(()),
        }
    }

    /// Returns those of `ids` that are completely stored in volumes.
    pub(crate) async fn backups_in_volumes(&self, ids: Vec<BackupId>) -> Result<Vec<BackupId>, Failure> {
        let query = move |rows: &dyn hay_namespace::rows::Rows| -> Result<Vec<BackupId>, Refusal> {
            let mut stored = Vec::new();
            for id in &ids {
                stored.extend(is_in_volumes(rows, *id)?.then_some(*id));
            }
            Ok(stored)
        };
        self.core.reader.query(Effort::Small, query).await
    }

    /// Returns one piece of the export file, starting at `offset`. A read at or past the end signals that the
    /// download is complete.
    pub(crate) async fn read_backup_piece(&self, id: BackupId, offset: u64) -> Result<Vec<u8>, Failure> {
        self.core.backend.check_leader()?;
        self.core.backend.read_barrier().await?;
        let Some(file) = open_for_download(&self.core.backup, &self.config.dir, id, offset)? else {
            return Ok(Vec::new());
        };
        let piece = tokio::task::spawn_blocking(move || read_piece(file, offset)).await;
        piece.unwrap_or_else(|error| Err(io::Error::other(error))).map_err(|error| unreadable(id, &error))
    }
}

fn audited_if_known(token: Option<TokenHash>, op: Op) -> Op {
    match token {
        Some(token) => audited(token, op),
        None => op,
    }
}
