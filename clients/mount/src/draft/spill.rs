//! The sparse local file with a draft's changed bytes, each at its own offset.
//!
//! It has no name unless a commit fails, so a killed mount leaves nothing behind. Writes only reach the page
//! cache, which costs less than a switch to a blocking thread.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::FallocateFlags;

use crate::limits::SPILL_HEADROOM;

pub struct Spill {
    pub file: Arc<File>,
}

impl Spill {
    pub fn new(directory: &Path) -> io::Result<Self> {
        Ok(Self { file: Arc::new(tempfile::tempfile_in(directory)?) })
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
}
