//! Exports a snapshot's rows to a backup file, and restores a filer's directory from one.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use hay_common::disk::SharedDisk;
use hay_common::hashing::Sha256;
use hay_common::ids::{BackupId, ClusterId};
use hay_consensus::{GroupConfig, StateError, create_from_state};
use hay_namespace::rows::{Order, Rows, Walk};
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::{
    BackupRow, Counters, DecodeRowError, FORMAT_VERSION, FormatRow, RestoredRow, Row,
};

use super::engine::{
    BlockCache, Changes, Database, EngineError, PathIndexMode, ROWS_FILE, RowSink, RowsWriter, all_keys,
    read_rows,
};
use super::error::OpenStoreError;
use super::layout::{LayoutError, snapshot_subdir, sync_tree};
use super::open::open;
use super::verify::snapshot_database;

/// Size of the block cache during a restore.
pub(super) const CACHE_BYTES: usize = 32 << 20;
/// Bytes of rows per write batch.
const BATCH_BYTES: usize = 1 << 20;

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
pub type SpaceCheck<'r> = dyn Fn() -> io::Result<()> + 'r;

/// A writer that checks free space, and counts and hashes the bytes.
struct HashingWriter<'r, W> {
    to: W,
    check_space: &'r SpaceCheck<'r>,
    hasher: Sha256,
    bytes: u64,
}

impl<W: Write> Write for HashingWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (self.check_space)()?;
        let written = self.to.write(bytes)?;
        self.hasher.update(bytes.get(..written).unwrap_or_default());
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Durably exports all rows of a snapshot directory to the new file `to`, blocking the thread.
pub fn export(snapshot: &Path, to: &Path, check_space: &SpaceCheck<'_>) -> Result<Exported, EngineError> {
    let mut writer = create_writer(to, check_space)?;
    read_snapshot(snapshot, &mut |key, value| Ok(writer.push(key, value)?))?;
    finish_writer(writer)
}

/// Passes all rows of a snapshot directory to `sink`, blocking the thread.
pub(crate) fn read_snapshot(snapshot: &Path, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
    match snapshot_database(snapshot)? {
        // Stream the file, because the running engine already holds all rows in memory.
        (PathIndexMode::Memory, from) => read_rows(&from.join(ROWS_FILE), sink),
        (mode, from) => read_all(&Database::open_read_only(mode, &from)?.latest(), sink),
    }
}

/// Durably exports all rows to the new file `to`, blocking the thread.
pub(crate) fn export_rows(
    rows: &dyn Rows,
    to: &Path,
    check_space: &SpaceCheck<'_>,
) -> Result<Exported, EngineError> {
    let mut writer = create_writer(to, check_space)?;
    read_all(rows, &mut |key, value| Ok(writer.push(key, value)?))?;
    finish_writer(writer)
}

fn read_all(rows: &dyn Rows, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
    let mut outcome = Ok(());
    rows.walk(&all_keys(), Order::Forward, &mut |key, value| {
        outcome = sink(key, value);
        Ok(if outcome.is_ok() { Walk::Continue } else { Walk::Stop })
    })?;
    // Return the sink's own error, so that the operator sees that the disk is full.
    outcome
}

type ExportWriter<'r> = RowsWriter<HashingWriter<'r, BufWriter<File>>>;

fn create_writer<'r>(to: &Path, check_space: &'r SpaceCheck<'r>) -> Result<ExportWriter<'r>, EngineError> {
    let file = BufWriter::new(File::create_new(to)?);
    Ok(RowsWriter::new(HashingWriter { to: file, check_space, hasher: Sha256::new(), bytes: 0 })?)
}

fn finish_writer(writer: ExportWriter<'_>) -> Result<Exported, EngineError> {
    let HashingWriter { to, hasher, bytes, .. } = writer.finish()?;
    to.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
    Ok(Exported { bytes, digest: hasher.finalize() })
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
    #[error("{} already exists; restore into a new directory", .0.display())]
    AlreadyExists(PathBuf),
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
    request: &Restore,
    disk: &SharedDisk,
    progress: &mut dyn FnMut(u64),
) -> Result<(), RestoreError> {
    create_directory(&request.dir, request.mode, request.cluster, disk, |state| {
        load_rows(request, &state.join(snapshot_subdir(request.mode)), state, progress)
    })
}

/// Creates a filer's directory, whose first snapshot comes from `write_state`.
pub(super) fn create_directory(
    dir: &Path,
    mode: PathIndexMode,
    cluster: ClusterId,
    disk: &SharedDisk,
    write_state: impl FnOnce(&Path) -> Result<(), StateError>,
) -> Result<(), RestoreError> {
    if dir.exists() {
        return Err(RestoreError::AlreadyExists(dir.to_owned()));
    }
    let io = |operation, path: &Path| {
        let path = path.to_owned();
        move |source| OpenStoreError::from(LayoutError::Io { operation, path, source })
    };
    // Build under a temporary name. A partial directory would start as a new, empty filer.
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(".restoring");
    let temp_dir = dir.with_file_name(name);
    if temp_dir.exists() {
        fs::remove_dir_all(&temp_dir).map_err(io("remove", &temp_dir))?;
    }
    // Create an empty store. The first start installs the snapshot as if a leader had sent it.
    drop(open(&temp_dir, mode, CACHE_BYTES, disk.clone())?);
    let config = GroupConfig::standalone("filer", temp_dir.join("raft"), cluster);
    create_from_state(&config, disk, write_state)?;
    disk.sync_dir(&temp_dir).map_err(io("sync", &temp_dir))?;
    disk.rename(&temp_dir, dir).map_err(io("rename", &temp_dir))?;
    let parent_dir =
        dir.parent().filter(|parent_dir| !parent_dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    Ok(disk.sync_dir(parent_dir).map_err(io("sync", parent_dir))?)
}

fn corrupt(error: DecodeRowError) -> EngineError {
    error.into()
}

fn load_rows(
    request: &Restore,
    to: &Path,
    state: &Path,
    progress: &mut dyn FnMut(u64),
) -> Result<(), StateError> {
    let db = Database::open(request.mode, to, &BlockCache::new(CACHE_BYTES)).map_err(StateError::Engine)?;
    let (mut changes, mut bytes, mut has_backup_row) = (Changes::new(), 0, false);
    let backup_key = keys::backup(request.backup);
    read_rows(&request.rows, &mut |key, value| {
        has_backup_row |= key == backup_key;
        let Some(value) = restored_value(request, key, value)? else { return Ok(()) };
        bytes += key.len() + value.len();
        changes.insert(key.to_vec(), Some(value));
        if bytes >= BATCH_BYTES {
            progress(changes.len() as u64);
            db.write(&std::mem::take(&mut changes))?;
            bytes = 0;
        }
        Ok(())
    })
    .map_err(StateError::Engine)?;
    if !has_backup_row {
        let text = format!("{} does not contain backup {}", request.rows.display(), request.backup);
        return Err(StateError::Engine(text.into()));
    }
    let row = RestoredRow { backup: request.backup, incarnation: request.incarnation };
    changes.insert(keys::restored(), Some(row.encode()));
    // A backup from PostgreSQL has no format row, because the database versions its own schema.
    changes.insert(keys::format(), Some(FormatRow { version: FORMAT_VERSION }.encode()));
    progress(changes.len() as u64);
    db.write(&changes).and_then(|()| db.flush()).map_err(StateError::Engine)?;
    drop(db);
    sync_tree(state).map_err(|error| StateError::Engine(error.into()))
}

/// Returns a row's value after a restore, or `None` to omit the row.
fn restored_value(request: &Restore, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
    // The applied position belongs to another log. Sessions must not continue, because their last commands
    // are missing here.
    const OMITTED: [Family; 5] =
        [Family::Applied, Family::Restored, Family::Session, Family::SessionExpiry, Family::Answer];
    let is_family = |family: Family| key.first() == Some(&(family as u8));
    if OMITTED.into_iter().any(is_family) {
        return Ok(None);
    }
    if key == keys::format() {
        let found = FormatRow::decode(value).map_err(corrupt)?.version;
        if found != FORMAT_VERSION {
            let text = format!(
                "the backup has format {found}, but this release uses {FORMAT_VERSION}; use the release that created it"
            );
            return Err(text.into());
        }
    }
    if key == keys::counters() {
        let counters = Counters { sessions: 0, ..Counters::decode(value).map_err(corrupt)? };
        return Ok(Some(counters.encode()));
    }
    let backup_key: Key = keys::backup(request.backup);
    if key == backup_key {
        // Keep the backup until an operator releases it, because contents stored after it have no metadata.
        let row = BackupRow { expires_ms: None, ..BackupRow::decode(value).map_err(corrupt)? };
        return Ok(Some(row.encode()));
    }
    Ok(Some(value.to_vec()))
}
