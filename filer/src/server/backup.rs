//! Backups of the metadata: made of a snapshot while all goes on, read piece by piece, kept in mind until they are released.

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

/// The file from which a backup is read, in the filer's directory.
const FILE: &str = "backup.rows";
/// Rows that nobody reads any more, until they are gone.
const DISCARDED: &str = "backup.rows.old";

/// What can be read of a backup here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Rows {
    /// They are being written.
    Coming,
    /// They are there.
    There(Exported),
    /// They have been read to the end, and are removed.
    Read(Exported),
    /// They will not come.
    Failed(String),
}

/// The backup that was begun last at this filer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    pub id: BackupId,
    pub rows: Rows,
    /// How often some of them were read.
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

/// Removes what an earlier run has left.
pub(super) fn remove_leftovers(dir: &Path) {
    for name in [FILE, DISCARDED] {
        if let Err(error) = std::fs::remove_file(dir.join(name))
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, dir = %dir.display(), "the rows of an old backup could not be removed");
        }
    }
}

/// Has the rows go that nobody reads any more. Called under the lock, as the next backup is written to the same file; a large file takes
/// its time to go, so only its name does at once.
fn discard(dir: &Path) {
    match std::fs::rename(dir.join(FILE), dir.join(DISCARDED)) {
        Ok(()) => {
            let path = dir.join(DISCARDED);
            // Where that fails, the next start or backup does it.
            drop(tokio::task::spawn_blocking(move || std::fs::remove_file(path)));
        }
        Err(error) => {
            tracing::warn!(%error, dir = %dir.display(), "the rows of an old backup could not be removed");
        }
    }
}

impl Filer {
    /// Begins a backup of what is there now. What it refers to is kept for `keep`. May be asked for again.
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
            // Begun while this one was: both would be written to the same file.
            if source.as_ref().is_some_and(is_coming) {
                return Err(busy());
            }
            *source = Some(Source::new(id, Rows::Coming));
        }
        let making = make(self.core.clone(), self.config.dir.join(FILE), id);
        self.tasks.lock().push(tokio::spawn(until_stop(self.stop.subscribe(), making)));
        Ok(())
    }

    /// Keeps nothing more for a backup.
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

    /// Records where a part of a backup stands. May be asked for again.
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

    /// Those of some backups of which all stands in volumes.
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

    /// The backups that are kept, and which of them can be read here.
    pub(crate) async fn kept_backups(&self) -> Result<(Vec<Kept>, Option<Source>), Failure> {
        self.core.group.check_leads()?;
        self.core.group.read_barrier().await?;
        let kept = self.core.reader.query(Effort::Small, |rows| backups(rows).map_err(Refusal::from)).await?;
        Ok((kept, self.core.backup.lock().clone()))
    }

    /// The rows of a backup from byte `offset` on, as many as go into one answer. Whoever asks behind the last has all of them.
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

/// The file of a backup's rows, for one who has the first `offset` bytes of them; `None` where that is all: then the file goes.
///
/// The next backup is written under the same name as soon as this one is no longer there. So it is asked which one is there, and its file
/// opened or removed, under one lock.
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
            // A part is of no use, and may have taken the last room.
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

/// Removes the rows of a backup once nobody has read any of them for `patience`, or up to twice as long: who began it is gone. Comes back
/// when they are gone, for whichever reason.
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

/// Whether a backup may go on to grow. Below the reserve the disk is left to the log.
fn has_room(core: &Core) -> io::Result<()> {
    core.reserve.look();
    core.reserve.check().map_err(|failure| io::Error::other(failure.message))
}

/// Writes rows of one moment, of which the backup itself is one.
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
        // A newer snapshot may come meanwhile; this one stays as long as it is held.
        export(&snapshot.dir(), &path, &|| has_room(&writer))
    });
    written.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
