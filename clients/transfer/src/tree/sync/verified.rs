//! Remembers which local files were found equal to stored ones, so that a later sync need not read them.
//!
//! A record is a digest of the stored content hash and of the local file's path, inode, size and times. It
//! includes the change time, which every write updates and no program can set. A record that is lost or
//! damaged only causes another comparison, so errors are ignored.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use parking_lot::Mutex;

use crate::limits::{SYNC_CACHE_AGE_MAX, SYNC_ENTRIES_MAX, SYNC_FILE_AGE_MIN};
use crate::plan::sync::FileState;

const RECORD_BYTES: usize = 16;
type Record = [u8; RECORD_BYTES];

/// The records of one sync command.
pub struct Verified {
    file: Option<PathBuf>,
    started: SystemTime,
    earlier: BTreeSet<Record>,
    current: Mutex<BTreeSet<Record>>,
}

impl Verified {
    /// Loads the records that were saved in `file`. No file may have been listed before `started_ms`.
    pub fn load(file: Option<PathBuf>, started_ms: u64) -> Self {
        Self {
            earlier: file.as_deref().and_then(|file| read(file).ok()).unwrap_or_default(),
            file,
            started: SystemTime::UNIX_EPOCH + Duration::from_millis(started_ms),
            current: Mutex::default(),
        }
    }

    pub fn contains(&self, relative: &str, local: &FileState, stored: ContentHash) -> bool {
        self.earlier.contains(&record(relative, local, stored))
    }

    /// Records that the files are equal, unless another write could still get the same change time.
    pub fn insert(&self, relative: &str, local: &FileState, stored: ContentHash) {
        let age = local.changed.and_then(|changed| self.started.duration_since(changed).ok());
        if age.is_some_and(|age| age >= SYNC_FILE_AGE_MIN) {
            self.current.lock().insert(record(relative, local, stored));
        }
    }

    /// Replaces the saved records with those of this run, and deletes old files of other commands.
    pub fn save(&self) -> io::Result<()> {
        let current = self.current.lock();
        let Some(file) = self.file.as_deref().filter(|_| *current != self.earlier) else { return Ok(()) };
        let directory = file.parent().unwrap_or(file);
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        fs::write(file, current.iter().flatten().copied().collect::<Vec<u8>>())?;
        for entry in fs::read_dir(directory)?.flatten() {
            let age = self.started.duration_since(entry.metadata()?.modified()?);
            if age.is_ok_and(|age| age > SYNC_CACHE_AGE_MAX) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}

fn read(file: &Path) -> io::Result<BTreeSet<Record>> {
    let mut bytes = Vec::new();
    File::open(file)?.take((SYNC_ENTRIES_MAX * RECORD_BYTES) as u64).read_to_end(&mut bytes)?;
    Ok(bytes.as_chunks().0.iter().copied().collect())
}

fn record(relative: &str, local: &FileState, stored: ContentHash) -> Record {
    let FileState { size, inode, changed, attributes, .. } = local;
    let text = format!("{stored} {size} {inode} {changed:?} {:?} {relative}", attributes.modified);
    content_hash(text.as_bytes()).0.first_chunk().copied().unwrap_or_default()
}
