//! Reads that bypass the page cache, for scrubbing. A cached page proves nothing about the disk, and a scrub
//! that filled the cache would evict data that readers need.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;

use super::DiskFile;

/// Alignment of direct I/O, both in the file and in memory. No disk requires more.
pub(super) const ALIGN_BYTES: usize = 4096;

/// A read-only file that uses direct I/O where possible.
pub(super) struct UncachedFile {
    /// `None` if the file system does not support direct I/O.
    direct: Option<File>,
    cached: File,
}

impl UncachedFile {
    pub fn open(path: &Path) -> io::Result<Self> {
        let cached = File::open(path)?;
        let flags = i32::try_from(OFlags::DIRECT.bits()).unwrap_or_default();
        let direct = match File::options().read(true).custom_flags(flags).open(path) {
            Err(error) if is_unsupported(&error) => None,
            opened => Some(opened?),
        };
        Ok(Self { direct, cached })
    }
}

pub(super) fn is_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

/// Reads through a temporary buffer that is aligned for direct I/O.
fn read_direct(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
    let start = offset - offset % ALIGN_BYTES as u64;
    let skip = (offset - start) as usize;
    let len = (skip + buf.len()).next_multiple_of(ALIGN_BYTES);
    let mut scratch = vec![0; len + ALIGN_BYTES];
    let from = scratch.as_ptr().align_offset(ALIGN_BYTES);
    let aligned = scratch.get_mut(from..from.saturating_add(len)).ok_or(io::ErrorKind::InvalidInput)?;
    let read = file.read_at(aligned, start)?;
    let found = aligned.get(skip..read).unwrap_or_default();
    let count = found.len().min(buf.len());
    if let (Some(to), Some(from)) = (buf.get_mut(..count), found.get(..count)) {
        to.copy_from_slice(from);
    }
    Ok(count)
}

fn read_only<T>() -> io::Result<T> {
    Err(io::ErrorKind::PermissionDenied.into())
}

impl DiskFile for UncachedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            let read = match &self.direct {
                Some(direct) => match read_direct(direct, buf, offset) {
                    Err(error) if is_unsupported(&error) => self.cached.read_at(buf, offset),
                    read => read,
                },
                None => self.cached.read_at(buf, offset),
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }

    fn try_read_cached(&self, _: &mut [u8], _: u64) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        read_only()
    }

    fn sync_data(&self) -> io::Result<()> {
        read_only()
    }

    fn preallocate_zeros(&self, _: u64, _: u64) -> io::Result<()> {
        read_only()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only()
    }

    fn len(&self) -> io::Result<u64> {
        self.cached.metadata().map(|metadata| metadata.len())
    }
}

#[cfg(test)]
mod tests {
    use crate::disk::{Disk, RealDisk, read_exact_at};

    #[test]
    fn unaligned_ranges_read_correctly() {
        // A memory file system either lacks direct I/O or has its own implementation.
        let in_memory = tempfile::tempdir_in("/dev/shm").ok();
        for dir in in_memory.into_iter().chain([tempfile::tempdir().unwrap()]) {
            let path = dir.path().join("f");
            let all: Vec<u8> = (0..100_001usize).map(|i| (i * 7 % 251) as u8).collect();
            std::fs::write(&path, &all).unwrap();
            let file = RealDisk.open_uncached(&path).unwrap();
            assert_eq!(file.len().unwrap(), all.len() as u64);
            for (from, to) in
                [(0, 1), (0, 4096), (5, 100_001), (4095, 4097), (8192, 65_536), (99_999, 100_001)]
            {
                let mut part = vec![0; to - from];
                read_exact_at(file.as_ref(), &mut part, from as u64).unwrap();
                assert!(part == all[from..to], "{from}..{to}");
            }
            let mut beyond = [0; 10];
            assert_eq!(file.read_at(&mut beyond, 99_998).unwrap(), 3);
            assert_eq!(file.read_at(&mut beyond, 100_001).unwrap(), 0);
            assert_eq!(file.read_at(&mut beyond, 1 << 30).unwrap(), 0);
            assert!(file.set_len(0).is_err());
            // Writes through another descriptor are visible immediately.
            std::fs::write(&path, vec![9; 5000]).unwrap();
            let mut part = [0; 100];
            read_exact_at(file.as_ref(), &mut part, 4500).unwrap();
            assert_eq!(part, [9; 100]);
        }
    }
}
