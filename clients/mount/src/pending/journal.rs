//! The files of a deferred commit. All functions block.
//!
//! ```text
//! unsaved-TIME-RANDOM        the spill file; locked by the process that works on it
//! unsaved-TIME-RANDOM.json   a `Record`; replaced atomically, after the data is durable
//! ```
//!
//! The record names each attempt before it is sent, so that the next process can ask for its outcome.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::ids::ContentHash;
use rustix::fs::{AtFlags, CWD};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::draft::SavedDraft;
use crate::publish::Plan;

const PREFIX: &str = "unsaved-";
const RECORD_EXTENSION: &str = "json";

/// Later releases must read this. An earlier one leaves a record with new fields alone.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Record {
    pub principal: String,
    pub plan: Plan,
    pub draft: SavedDraft,
    /// The paths and addresses that may have the base version.
    pub base_sources: Vec<String>,
    /// For a copy, the ETag of its source, which `base_sources` then has instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_etag: Option<ContentHash>,
    /// The draft goes beside its file.
    pub is_conflict: bool,
    pub refused: Option<String>,
}

impl Record {
    pub(super) fn read(data: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(data.with_extension(RECORD_EXTENSION))?)?)
    }
}

/// The spill files that have names, oldest first.
pub(super) fn data_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(PREFIX) && entry.path().extension().is_none() {
            files.push(entry.path());
        }
    }
    files.sort();
    Ok(files)
}

/// The right to work on one deferred commit.
pub(crate) struct Journal {
    pub data: PathBuf,
    locked: Option<File>,
}

impl Journal {
    pub fn new(directory: &Path, wall_ms: u64, random: u32) -> Self {
        Self { data: directory.join(format!("{PREFIX}{wall_ms:013}-{random:08x}")), locked: None }
    }

    /// Fails with `WouldBlock` while another process or an open file has the commit.
    pub(super) fn open(data: &Path) -> io::Result<(Self, Record, Arc<File>)> {
        let file = File::options().read(true).write(true).open(data)?;
        // Another user must not be able to plant a write.
        for metadata in
            [fs::symlink_metadata(data)?, fs::symlink_metadata(data.with_extension(RECORD_EXTENSION))?]
        {
            if metadata.uid() != rustix::process::geteuid().as_raw() {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
        }
        file.try_lock()?;
        Ok((
            Self { data: data.to_owned(), locked: Some(file.try_clone()?) },
            Record::read(data)?,
            Arc::new(file),
        ))
    }

    pub fn save(&mut self, spill: &File, record: &Record) -> io::Result<()> {
        let directory = self.data.parent().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
        let inode = spill.metadata()?.ino();
        if !fs::metadata(&self.data).is_ok_and(|named| named.ino() == inode) {
            self.locked = Some(self.name(spill, &directory)?);
        }
        spill.sync_all()?;
        let mut next = NamedTempFile::new_in(&directory)?;
        next.write_all(&serde_json::to_vec(record)?)?;
        next.as_file().sync_all()?;
        next.persist(self.data.with_extension(RECORD_EXTENSION))?;
        File::open(directory)?.sync_all()
    }

    /// Links the spill file, or copies it where that is impossible. Returns it locked.
    fn name(&self, mut spill: &File, directory: &Path) -> io::Result<File> {
        let source = format!("/proc/self/fd/{}", spill.as_raw_fd());
        if rustix::fs::linkat(CWD, &source, CWD, &self.data, AtFlags::SYMLINK_FOLLOW).is_ok() {
            let linked = File::options().write(true).open(&self.data)?;
            return linked.lock().map(|()| linked);
        }
        let mut copy = NamedTempFile::new_in(directory)?;
        spill.rewind()?;
        io::copy(&mut spill, &mut copy)?;
        copy.as_file().sync_all()?;
        copy.as_file().lock()?;
        Ok(copy.persist(&self.data)?)
    }

    /// If the files survive a crash, their attempt shows that they are done.
    pub fn remove(self) {
        let _ = fs::remove_file(&self.data);
        self.remove_record();
        drop(self.locked);
    }

    pub fn remove_record(&self) {
        let _ = fs::remove_file(self.data.with_extension(RECORD_EXTENSION));
    }
}
