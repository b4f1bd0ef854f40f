//! The file to which a backup is exported, and from which its client downloads it.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::BackupId;
use hay_common::limits::BACKUP_PIECE_BYTES;
use parking_lot::Mutex;

use crate::store::Exported;

/// The export file, in the filer's directory.
pub(crate) const FILE: &str = "backup.rows";
/// Temporary name of an export file that is being deleted.
const DISCARDED: &str = "backup.rows.old";

/// The state of a backup's export file on this filer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExportState {
    /// The file is being written.
    Exporting,
    /// The file is ready to download.
    Ready(Exported),
    /// The file was downloaded to the end and then deleted.
    Downloaded(Exported),
    /// The export failed.
    Failed(String),
}

/// The backup most recently started on this filer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BackupExport {
    pub id: BackupId,
    pub state: ExportState,
    /// Number of read calls so far, used to detect an abandoned download.
    pub reads: u64,
}

impl BackupExport {
    pub(crate) fn new(id: BackupId, state: ExportState) -> Self {
        Self { id, state, reads: 0 }
    }
}

fn not_available(id: BackupId) -> Failure {
    let text = format!(
        "backup {id} is not available on this filer: a newer backup replaced it, its download timed out, or the \
         leader changed; start a new backup"
    );
    Failure::new(ErrorCode::NotFound, text)
}

/// Removes export files left by an earlier run or backup.
pub(crate) fn remove_leftovers(dir: &Path) {
    for name in [FILE, DISCARDED] {
        if let Err(error) = std::fs::remove_file(dir.join(name))
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(%error, dir = %dir.display(), "cannot remove old backup export file");
        }
    }
}

/// Deletes the export file. The caller holds the lock on the [`BackupExport`], because the next backup uses
/// the same name. Deleting a large file is slow, so it is renamed first and deleted in the background.
pub(crate) fn discard(dir: &Path) {
    match std::fs::rename(dir.join(FILE), dir.join(DISCARDED)) {
        Ok(()) => {
            let path = dir.join(DISCARDED);
            // If this fails, the next startup or backup removes the file.
            drop(tokio::task::spawn_blocking(move || std::fs::remove_file(path)));
        }
        Err(error) => {
            tracing::warn!(%error, dir = %dir.display(), "cannot remove old backup export file");
        }
    }
}

pub(crate) fn unreadable(id: BackupId, error: &io::Error) -> Failure {
    Failure::new(ErrorCode::Internal, format!("cannot read backup {id}: {error}"))
}

/// Opens the export file for a client that has its first `offset` bytes. If that is the entire file, deletes
/// it and returns `None`.
///
/// The next backup reuses the file name, so checking the id and opening or deleting the file happen under one
/// lock.
pub(crate) fn open_for_download(
    current: &Mutex<Option<BackupExport>>,
    dir: &Path,
    id: BackupId,
    offset: u64,
) -> Result<Option<File>, Failure> {
    let mut current = current.lock();
    let export = current.as_mut().filter(|export| export.id == id).ok_or_else(|| not_available(id))?;
    export.reads += 1;
    match &export.state {
        ExportState::Failed(reason) => Err(Failure::new(ErrorCode::Internal, reason)),
        ExportState::Exporting => {
            Err(Failure::new(ErrorCode::Unavailable, "the backup is still being exported; try again later"))
        }
        ExportState::Downloaded(file) if offset >= file.bytes => Ok(None),
        ExportState::Downloaded(_) => Err(not_available(id)),
        ExportState::Ready(file) if offset >= file.bytes => {
            discard(dir);
            export.state = ExportState::Downloaded(file.clone());
            Ok(None)
        }
        ExportState::Ready(_) => File::open(dir.join(FILE)).map(Some).map_err(|error| unreadable(id, &error)),
    }
}

pub(crate) fn read_piece(mut file: File, offset: u64) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(offset))?;
    let mut piece = Vec::new();
    file.take(BACKUP_PIECE_BYTES as u64).read_to_end(&mut piece)?;
    Ok(piece)
}
