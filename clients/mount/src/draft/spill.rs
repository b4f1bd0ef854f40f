//! The sparse local file with a draft's changed bytes, each at its own offset.
//!
//! It has no name unless a commit fails, so a killed mount leaves nothing behind. Writes only reach the page
//! cache, which costs less than a switch to a blocking thread.

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, FallocateFlags};

use crate::limits::SPILL_HEADROOM;

const DESCRIPTION_EXTENSION: &str = "txt";

pub struct Spill {
    file: File,
    kept: Option<PathBuf>,
}

impl Spill {
    pub fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self { file: tempfile::tempfile_in(directory)?, kept: None })
    }

    pub fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    /// Appends a range to `bytes`.
    pub fn read(&self, range: Range<u64>, bytes: &mut Vec<u8>) -> io::Result<()> {
        // Unlike `resize`, this gets zeroed memory without writing to it.
        let mut piece = vec![0; (range.end - range.start) as usize];
        self.file.read_exact_at(&mut piece, range.start)?;
        if bytes.is_empty() {
            *bytes = piece;
        } else {
            bytes.append(&mut piece);
        }
        Ok(())
    }

    pub fn reader(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    pub fn resize(&self, size: u64) -> io::Result<()> {
        self.file.set_len(size)
    }

    /// Whether the file takes more than its share of the disk's free space.
    pub fn is_too_large(&self) -> bool {
        let used = self.file.metadata().map_or(0, |metadata| metadata.blocks() * 512);
        rustix::fs::fstatvfs(&self.file)
            .is_ok_and(|disk| used > disk.f_bavail.saturating_mul(disk.f_frsize) / SPILL_HEADROOM)
    }

    /// Frees the range's disk space, if the local file system can.
    pub fn free(&self, range: Range<u64>) {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        let _ = rustix::fs::fallocate(&self.file, flags, range.start, range.end - range.start);
    }

    /// Names the file `path`, unless it has a name, and writes `description` beside it. Returns the name.
    pub fn keep(&mut self, path: PathBuf, description: &str) -> io::Result<PathBuf> {
        if self.kept.is_none() {
            let source = format!("/proc/self/fd/{}", self.file.as_raw_fd());
            if rustix::fs::linkat(CWD, &source, CWD, &path, AtFlags::SYMLINK_FOLLOW).is_err() {
                let mut copy =
                    File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
                io::Seek::rewind(&mut self.file)?;
                io::copy(&mut self.file, &mut copy)?;
                self.file = copy;
            }
        }
        let path = self.kept.get_or_insert(path);
        // The data is worth reporting even if the disk has no room for more.
        let _ = fs::write(path.with_extension(DESCRIPTION_EXTENSION), description);
        let _ = self.file.sync_all();
        Ok(path.clone())
    }

    pub fn remove_kept(&mut self) {
        if let Some(path) = self.kept.take() {
            let _ = fs::remove_file(path.with_extension(DESCRIPTION_EXTENSION));
            let _ = fs::remove_file(path);
        }
    }
}
