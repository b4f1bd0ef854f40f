//! An embedded database that is filled in batches, and then becomes a filer's first snapshot.

use std::fs;
use std::path::{Path, PathBuf};

use hay_common::disk::SharedDisk;
use hay_common::ids::ClusterId;
use hay_consensus::StateError;
use hay_namespace::rows::Rows;
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{FORMAT_VERSION, FormatRow, Row};

use super::backup::{CACHE_BYTES, create_directory};
use super::engine::{BlockCache, Changes, Database, EngineError, PathIndexMode};
use super::layout::{Layout, copy_database, snapshot_subdir, sync_tree};

pub(crate) struct Incoming {
    db: Database,
    path: PathBuf,
    mode: PathIndexMode,
}

impl Incoming {
    /// Opens or creates the database below `work_dir`.
    pub fn open(work_dir: &Path, mode: PathIndexMode) -> Result<Self, EngineError> {
        let path = work_dir.join("state");
        Ok(Self { db: Database::open(mode, &path, &BlockCache::new(CACHE_BYTES))?, path, mode })
    }

    pub fn rows(&self) -> impl Rows + '_ {
        self.db.latest()
    }

    /// The changes are durable after the next flush.
    pub fn write(&self, changes: &Changes) -> Result<(), EngineError> {
        self.db.write(changes)
    }

    pub fn flush(&self) -> Result<(), EngineError> {
        self.db.flush()
    }

    /// Replaces the metadata in the inactive directory `dir` with a Raft group of one that has these rows. The
    /// database stays as it is, so an interrupted call can be repeated.
    pub fn install(self, dir: &Path, cluster: ClusterId, disk: &SharedDisk) -> Result<(), EngineError> {
        let Self { db, path, mode } = self;
        db.write(&[(keys::format(), Some(FormatRow { version: FORMAT_VERSION }.encode()))].into())?;
        db.flush()?;
        drop(db);
        let built = path.with_file_name("filer");
        if built.exists() {
            fs::remove_dir_all(&built)?;
        }
        create_directory(&built, mode, cluster, disk, |state| {
            let copied = copy_database(&path, &state.join(snapshot_subdir(mode)));
            copied.and_then(|()| sync_tree(state)).map_err(|error| StateError::Engine(error.into()))
        })?;
        Layout::new(dir).archive_local_state(disk.as_ref())?;
        for entry in fs::read_dir(&built)?.collect::<Result<Vec<_>, _>>()? {
            disk.rename(&entry.path(), &dir.join(entry.file_name()))?;
        }
        Ok(disk.sync_dir(dir)?)
    }
}
