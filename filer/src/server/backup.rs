//! Online metadata backups. A backup is exported from a snapshot, downloaded in pieces, and stays registered
//! until it is released.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::BackupId;
use hay_common::limits::BACKUP_PIECE_BYTES;
use hay_common::model::Copy;
use hay_namespace::apply::Refusal;
use hay_namespace::backup::{Kept, backups};
use hay_namespace::command::{Op, Reply, TokenHash};
use hay_namespace::limits::BACKUPS_MAX;
use hay_namespace::stored_backup::is_in_volumes;
use parking_lot::Mutex;

use super::Filer;
use super::background::until_stop;
use super::core::{Core, unexpected};
use super::log::Log;
use crate::limits::{BACKUP_SNAPSHOT_WAIT, BACKUP_UNREAD};
use crate::store::{Effort, Exported, export, export_rows};

/// The export file, in the filer's directory.
const FILE: &str = "backup.rows";
/// Temporary name of an export file that is being deleted.
const DISCARDED: &str = "backup.rows.old";

/// The state of a backup's export file on this filer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rows {
    /// The file is being written.
    Coming,
    /// The file is ready to download.
    There(Exported),
    /// The file was downloaded to the end and then deleted.
    Read(Exported),
    /// The export failed.
    Failed(String),
}

/// The backup most recently started on this filer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    pub id: BackupId,
    pub rows: Rows,
    /// Number of read calls so far, used to detect an abandoned download.
    pub reads: u64,
}

impl Source {
    fn new(id: BackupId, rows: Rows) -> Self {
        Self { id, rows, reads: 0 }
    }
}

fn none_here(id: BackupId) -> Failure {
    let text = format!(
        "backup {id} can't be read here: another one was begun since, nobody read it for hours, or another filer leads now. \
         Begin a new one"
    );
    Failure::new(ErrorCode::NotFound, text)
}

/// Removes export files left by an earlier run or backup.
pub(super) fn remove_leftovers(dir: &Path) {
    for name in [FILE, DISCARDED] {
        if let Err(error) = std::fs::remove_file(dir.join(name))
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, dir = %dir.display(), "the rows of an old backup could not be removed");
        }
    }
}

/// Deletes the export file. The caller holds the lock, because the next backup uses the same name. Deleting a
/// large file is slow, so it is renamed first and deleted in the background.
fn discard(dir: &Path) {
    match std::fs::rename(dir.join(FILE), dir.join(DISCARDED)) {
        Ok(()) => {
            let path = dir.join(DISCARDED);
            // If this fails, the next startup or backup removes the file.
            drop(tokio::task::spawn_blocking(move || std::fs::remove_file(path)));
        }
        Err(error) => {
            tracing::warn!(%error, dir = %dir.display(), "the rows of an old backup could not be removed");
        }
    }
}

impl Filer {
    /// Starts a backup of the current state and pins the contents that it references for `keep`. Idempotent.
    pub(crate) async fn begin_backup(
        &self,
        by: Option<TokenHash>,
        id: BackupId,
        keep: Duration,
    ) -> Result<(), Failure> {
        self.core.reserve.check()?;
        let is_coming = |source: &Source| source.rows == Rows::Coming && source.id != id;
        let busy =
            || Failure::new(ErrorCode::Overloaded, "another backup is being made: try again in a moment");
        if self.core.backup.lock().as_ref().is_some_and(is_coming) {
            return Err(busy());
        }
        let keep_ms = u64::try_from(keep.as_millis()).unwrap_or(u64::MAX);
        let op = self.for_whom(by, Op::BeginBackup { id, keep_ms }).await?;
        match self.core.propose(op).await? {
            Reply::Swept { done: 0, .. } => {
                let text = format!("{BACKUPS_MAX} backups are kept already: release some");
                return Err(Failure::new(ErrorCode::PreconditionFailed, text));
            }
            Reply::Swept { .. } => {}
            _ => return Err(unexpected()),
        }
        {
            let mut source = self.core.backup.lock();
            if source.as_ref().is_some_and(|known| known.id == id) {
                return Ok(());
            }
            // Another backup started in the meantime, and both would write to the same file.
            if source.as_ref().is_some_and(is_coming) {
                return Err(busy());
            }
            *source = Some(Source::new(id, Rows::Coming));
        }
        let making = make(self.core.clone(), self.config.dir.join(FILE), id);
        self.tasks.lock().push(tokio::spawn(until_stop(self.stop.subscribe(), making)));
        Ok(())
    }

    /// Releases a backup, which unpins its contents.
    pub(crate) async fn release_backup(&self, by: Option<TokenHash>, id: BackupId) -> Result<(), Failure> {
        let op = self.for_whom(by, Op::ReleaseBackup { id }).await?;
        self.core.propose(op).await.map(drop)
    }

    async fn for_whom(&self, by: Option<TokenHash>, op: Op) -> Result<Op, Failure> {
        match by {
            Some(by) => self.core.audited(by, op).await,
            None => Ok(op),
        }
    }

    /// Records the location of a backup part that is stored in a volume. Idempotent.
    pub(crate) async fn store_backup_part(
        &self,
        id: BackupId,
        number: u32,
        copy: Copy,
    ) -> Result<(), Failure> {
        match self.core.propose(Op::StoreBackupPart { id, number, copy }).await? {
            Reply::Swept { done: 0, .. } => {
                let text = format!("backup {id} is not kept, or was begun a day ago: begin a new one");
                Err(Failure::new(ErrorCode::PreconditionFailed, text))
            }
            _ => Ok(()),
        }
    }

    /// Returns those of `ids` that are completely stored in volumes.
    pub(crate) async fn backups_in_volumes(&self, ids: Vec<BackupId>) -> Result<Vec<BackupId>, Failure> {
        let look = move |rows: &dyn hay_namespace::rows::Rows| -> Result<Vec<BackupId>, Refusal> {
            let mut stored = Vec::new();
            for id in &ids {
                stored.extend(is_in_volumes(rows, *id)?.then_some(*id));
            }
            Ok(stored)
        };
        self.core.reader.query(Effort::Small, look).await
    }

    /// Returns the retained backups, and the one whose export file is on this filer.
    pub(crate) async fn kept_backups(&self) -> Result<(Vec<Kept>, Option<Source>), Failure> {
        self.core.group.check_leads()?;
        self.core.group.read_barrier().await?;
        let kept = self.core.reader.query(Effort::Small, |rows| backups(rows).map_err(Refusal::from)).await?;
        Ok((kept, self.core.backup.lock().clone()))
    }

    /// Returns one piece of the export file, starting at `offset`. A read at or past the end signals that the
    /// download is complete.
    pub(crate) async fn read_backup_piece(&self, id: BackupId, offset: u64) -> Result<Vec<u8>, Failure> {
        self.core.group.check_leads()?;
        self.core.group.read_barrier().await?;
        let Some(file) = hand_out(&self.core.backup, &self.config.dir, id, offset)? else {
            return Ok(Vec::new());
        };
        let piece = tokio::task::spawn_blocking(move || read_piece(file, offset)).await;
        piece.unwrap_or_else(|ended| Err(io::Error::other(ended))).map_err(|error| unreadable(id, &error))
    }
}

fn unreadable(id: BackupId, error: &io::Error) -> Failure {
    Failure::new(ErrorCode::Internal, format!("backup {id}: {error}"))
}

/// Opens the export file for a client that has its first `offset` bytes. If that is the entire file, deletes
/// it and returns `None`.
///
/// The next backup reuses the file name, so checking the id and opening or deleting the file happen under one
/// lock.
pub(super) fn hand_out(
    known: &Mutex<Option<Source>>,
    dir: &Path,
    id: BackupId,
    offset: u64,
) -> Result<Option<File>, Failure> {
    let mut known = known.lock();
    let source = known.as_mut().filter(|source| source.id == id).ok_or_else(|| none_here(id))?;
    source.reads += 1;
    match &source.rows {
        Rows::Failed(why) => Err(Failure::new(ErrorCode::Internal, why)),
        Rows::Coming => {
            Err(Failure::new(ErrorCode::Unavailable, "the backup is still being made: try again in a moment"))
        }
        Rows::Read(rows) if offset >= rows.bytes => Ok(None),
        Rows::Read(_) => Err(none_here(id)),
        Rows::There(rows) if offset >= rows.bytes => {
            discard(dir);
            source.rows = Rows::Read(rows.clone());
            Ok(None)
        }
        Rows::There(_) => File::open(dir.join(FILE)).map(Some).map_err(|error| unreadable(id, &error)),
    }
}

fn read_piece(mut file: File, offset: u64) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(offset))?;
    let mut piece = Vec::new();
    file.take(BACKUP_PIECE_BYTES as u64).read_to_end(&mut piece)?;
    Ok(piece)
}

async fn make(core: Arc<Core>, path: PathBuf, id: BackupId) {
    let dir = path.parent().map(Path::to_owned);
    let rows = match write(&core, path).await {
        Ok(rows) => Rows::There(rows),
        Err(why) => {
            // A partial file is useless and may have used up the free space.
            let dir = dir.clone();
            let removing = tokio::task::spawn_blocking(move || dir.as_deref().map(remove_leftovers));
            drop(removing.await);
            tracing::error!(%id, why, "a backup could not be made");
            Rows::Failed(format!("backup {id} could not be made: {why}"))
        }
    };
    core.backup.lock().replace(Source::new(id, rows));
    if let Some(dir) = dir {
        remove_unread(&core, &dir, id, BACKUP_UNREAD).await;
    }
}

/// Deletes the export file after it has gone unread for one to two times `patience`, because its client has
/// presumably gone. Returns once the file is gone for any reason.
pub(super) async fn remove_unread(core: &Core, dir: &Path, id: BackupId, patience: Duration) {
    let mut seen = 0;
    loop {
        tokio::time::sleep(patience).await;
        let mut source = core.backup.lock();
        match source.as_ref() {
            Some(Source { id: there, rows: Rows::There(_), reads }) if *there == id => {
                if *reads == seen {
                    discard(dir);
                    *source = None;
                    tracing::warn!(%id, "nobody came for the rows of a backup: they were removed");
                    return;
                }
                seen = *reads;
            }
            _ => return,
        }
    }
}

/// Fails if free space is below the reserve, which is kept for the log.
fn has_room(core: &Core) -> io::Result<()> {
    core.reserve.look();
    core.reserve.check().map_err(|failure| io::Error::other(failure.message))
}

/// Exports a consistent snapshot that includes the row that registers this backup.
async fn write(core: &Arc<Core>, path: PathBuf) -> Result<Exported, String> {
    let writer = core.clone();
    let Log::Group(group) = &core.group else {
        let look = move |rows: &dyn hay_namespace::rows::Rows| -> Result<_, Refusal> {
            path.parent().into_iter().for_each(remove_leftovers);
            Ok(export_rows(rows, &path, &|| has_room(&writer)).map_err(|error| error.to_string()))
        };
        return core.reader.query(Effort::Large, look).await.map_err(|failure| failure.message)?;
    };
    let snapshot = tokio::time::timeout(BACKUP_SNAPSHOT_WAIT, group.snapshot_of_now()).await;
    let snapshot = snapshot.map_err(|_| "no snapshot could be made: is the disk full?".to_owned())?;
    let snapshot = snapshot.map_err(|error| error.to_string())?;
    let written = tokio::task::spawn_blocking(move || {
        if let Some(dir) = path.parent() {
            remove_leftovers(dir);
        }
        // A newer snapshot may be taken meanwhile. This one is kept as long as its handle is held.
        export(&snapshot.dir(), &path, &|| has_room(&writer))
    });
    written.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
