//! Exports a snapshot's rows to a backup file, and restores a filer's directory from one.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use hay_common::disk::SharedDisk;
use hay_common::ids::{BackupId, ClusterId};
use hay_consensus::{GroupConfig, StateError, begin_with};
use hay_namespace::rows::{Order, Rows, Walk};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{
    BackupRow, Counters, DecodeRowError, FORMAT_VERSION, FormatRow, RestoredRow, Row,
};
use sha2::{Digest, Sha256};

use super::engine::{
    Blocks, Changes, Database, EngineError, PathIndexMode, ROWS_FILE, RowsWriter, everything, read_rows,
};
use super::layout::{LayoutError, sync_tree};
use super::machine::snapshot_of;
use super::{OpenStoreError, open};

/// Size of the block cache during a restore.
const CACHE_BYTES: usize = 32 << 20;
/// Bytes of rows per write batch.
const WRITTEN_AT_ONCE_BYTES: usize = 1 << 20;

/// The description of an export file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exported {
    /// The file's length.
    pub bytes: u64,
    /// The file's SHA-256.
    pub digest: [u8; 32],
}

/// A free-space check that runs before each write, because the export shares a disk with the log and the
/// engine.
pub type Room<'r> = dyn Fn() -> io::Result<()> + 'r;

/// A writer that checks free space, and counts and hashes the bytes.
struct Summed<'r, W> {
    to: W,
    room: &'r Room<'r>,
    sum: Sha256,
    bytes: u64,
}

impl<W: Write> Write for Summed<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.room)()?;
        let written = self.to.write(bytes)?;
        self.sum.update(bytes.get(..written).unwrap_or_default());
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Durably exports all rows of a snapshot directory to the new file `to`, blocking the thread.
pub fn export(snapshot: &Path, to: &Path, room: &Room<'_>) -> Result<Exported, EngineError> {
    let there = |mode: &PathIndexMode| snapshot.join(snapshot_of(*mode)).exists();
    let Some(mode) = PathIndexMode::ALL.into_iter().find(there) else {
        return Err(format!("{} holds no snapshot", snapshot.display()).into());
    };
    let from = snapshot.join(snapshot_of(mode));
    if mode != PathIndexMode::Memory {
        return export_rows(&Database::open_to_read(mode, &from)?.latest(), to, room);
    }
    let mut writer = begin(to, room)?;
    // Stream the file, because the running engine already holds all rows in memory.
    read_rows(&from.join(ROWS_FILE), &mut |key, value| Ok(writer.push(key, value)?))?;
    end(writer)
}

/// Durably exports all rows to the new file `to`, blocking the thread.
pub(crate) fn export_rows(rows: &dyn Rows, to: &Path, room: &Room<'_>) -> Result<Exported, EngineError> {
    let mut writer = begin(to, room)?;
    let mut failed = None;
    rows.walk(&everything(), Order::Forward, &mut |key, value| {
        failed = writer.push(key, value).err();
        Ok(if failed.is_none() { Walk::On } else { Walk::Stop })
    })?;
    match failed {
        // Return the I/O error itself instead of an engine error, so that the operator sees that the disk is
        // full.
        Some(error) => Err(error.into()),
        None => end(writer),
    }
}

type ToFile<'r> = RowsWriter<Summed<'r, BufWriter<File>>>;

fn begin<'r>(to: &Path, room: &'r Room<'r>) -> Result<ToFile<'r>, EngineError> {
    let file = BufWriter::new(File::create_new(to)?);
    Ok(RowsWriter::begin(Summed { to: file, room, sum: Sha256::new(), bytes: 0 })?)
}

fn end(writer: ToFile<'_>) -> Result<Exported, EngineError> {
    let Summed { to, sum, bytes, .. } = writer.end()?;
    to.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
    Ok(Exported { bytes, digest: sum.finalize().into() })
}

/// The parameters of a restore.
#[derive(Debug, Clone)]
pub struct Restore {
    /// The export file.
    pub rows: PathBuf,
    /// The id of the backup in that file.
    pub backup: BackupId,
    /// The filer's directory to create. It must not exist.
    pub dir: PathBuf,
    /// The engine to restore into.
    pub mode: PathIndexMode,
    pub cluster: ClusterId,
    /// A random number that invalidates earlier change-feed cursors.
    pub incarnation: u128,
}

/// Why a restore failed. The directory is not created in that case.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory already exists.
    #[error("{} is there already: what is restored goes into a new directory", .0.display())]
    NotNew(PathBuf),
    /// The metadata store could not be created.
    #[error(transparent)]
    Store(#[from] OpenStoreError),
    /// The log could not be created, or the rows could not be loaded.
    #[error(transparent)]
    Group(#[from] hay_consensus::StartError),
}

/// Creates a filer's directory from a backup, as a Raft group of one. Blocks the thread, and calls `progress`
/// with the row count of each batch.
pub fn restore(
    wanted: &Restore,
    disk: &SharedDisk,
    progress: &mut dyn FnMut(u64),
) -> Result<(), RestoreError> {
    let Restore { dir, mode, .. } = wanted;
    if dir.exists() {
        return Err(RestoreError::NotNew(dir.clone()));
    }
    let io = |what, path: &Path| {
        let path = path.to_owned();
        move |source| OpenStoreError::from(LayoutError::Io { what, path, source })
    };
    // Build under a temporary name. A partial directory would start as a new, empty filer.
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(".restoring");
    let part = dir.with_file_name(name);
    if part.exists() {
        fs::remove_dir_all(&part).map_err(io("remove", &part))?;
    }
    // Create an empty store. The first start installs the snapshot as if a leader had sent it.
    drop(open(&part, *mode, CACHE_BYTES, disk.clone())?);
    let config = GroupConfig::sole("filer", part.join("raft"), wanted.cluster);
    begin_with(&config, disk, |state| fill(wanted, &state.join(snapshot_of(*mode)), state, progress))?;
    disk.sync_dir(&part).map_err(io("sync", &part))?;
    disk.rename(&part, dir).map_err(io("rename", &part))?;
    let above = dir.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(disk.sync_dir(above).map_err(io("sync", above))?)
}

fn corrupt(error: DecodeRowError) -> EngineError {
    error.into()
}

fn fill(wanted: &Restore, to: &Path, state: &Path, progress: &mut dyn FnMut(u64)) -> Result<(), StateError> {
    let db = Database::open(wanted.mode, to, &Blocks::new(CACHE_BYTES)).map_err(StateError::Engine)?;
    let (mut changes, mut bytes, mut has_itself) = (Changes::new(), 0, false);
    let source = keys::backup(wanted.backup);
    read_rows(&wanted.rows, &mut |key, value| {
        has_itself |= key == source;
        let Some(value) = restored(wanted, key, value)? else { return Ok(()) };
        bytes += key.len() + value.len();
        changes.insert(key.to_vec(), Some(value));
        if bytes >= WRITTEN_AT_ONCE_BYTES {
            progress(changes.len() as u64);
            db.write(&std::mem::take(&mut changes))?;
            bytes = 0;
        }
        Ok(())
    })
    .map_err(StateError::Engine)?;
    if !has_itself {
        let what = format!("{} holds no rows of backup {}", wanted.rows.display(), wanted.backup);
        return Err(StateError::Corrupt(what));
    }
    let row = RestoredRow { backup: wanted.backup, incarnation: wanted.incarnation };
    changes.insert(keys::restored(), Some(row.encode()));
    // A backup from PostgreSQL has no format row, because the database versions its own schema.
    changes.insert(keys::format(), Some(FormatRow { version: FORMAT_VERSION }.encode()));
    progress(changes.len() as u64);
    db.write(&changes).and_then(|()| db.flush()).map_err(StateError::Engine)?;
    drop(db);
    sync_tree(state).map_err(|error| StateError::Engine(error.into()))
}

/// Returns a row's value after a restore, or `None` to omit the row.
fn restored(wanted: &Restore, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
    // The applied position belongs to another log. Sessions must not continue, because their last commands
    // are missing here.
    const LEFT_OUT: [Family; 5] =
        [Family::Applied, Family::Restored, Family::Session, Family::SessionExpiry, Family::Answer];
    let of = |family: Family| key.first() == Some(&(family as u8));
    if LEFT_OUT.into_iter().any(of) {
        return Ok(None);
    }
    if key == keys::format() {
        let found = FormatRow::decode(value).map_err(corrupt)?.version;
        if found != FORMAT_VERSION {
            let text = format!(
                "the backup has format {found}, this program uses {FORMAT_VERSION}: use the one that made it"
            );
            return Err(text.into());
        }
    }
    if key == keys::counters() {
        let counters = Counters { sessions: 0, ..Counters::decode(value).map_err(corrupt)? };
        return Ok(Some(counters.encode()));
    }
    let source: Key = keys::backup(wanted.backup);
    if key == source {
        // Keep the backup until an operator releases it, because contents stored after it have no metadata.
        let row = BackupRow { expires_ms: None, ..BackupRow::decode(value).map_err(corrupt)? };
        return Ok(Some(row.encode()));
    }
    Ok(Some(value.to_vec()))
}
