//! Appends that bypass the page cache. For a large write that is synced at once, allocating and clearing
//! page-cache pages costs more than all other work on its bytes.
//!
//! ```text
//! end of file
//!      | head |         body          | tail |
//! ---+--------+--------+-----+--------+--------+--- blocks
//! ```
//!
//! Only the body, which consists of whole new blocks, is written directly. The head and the tail go through
//! the page cache, so earlier bytes are rewritten no more than by an ordinary write, no page is written both
//! ways, and the next append finds its first page cached.
//!
//! The three are written in file order, each at the end of the file. Readahead stops at that end, so a
//! concurrent reader cannot cache a block of the body before it is written.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use rustix::fs::OFlags;

use super::uncached::{ALIGN_BYTES, is_unsupported};

/// A file that is open for both direct and ordinary writes.
pub(super) struct DirectAppend<'a> {
    cached: &'a File,
    direct: File,
    /// A multiple of both the page size and the file system's block size.
    block_bytes: usize,
    /// Aligned in memory, and a whole number of blocks long.
    buffer: &'a mut [u8],
}

impl<'a> DirectAppend<'a> {
    /// Returns `None` if direct I/O is unavailable or `scratch` holds no aligned block.
    pub fn open(cached: &'a File, block_bytes: usize, scratch: &'a mut [u8]) -> Option<Self> {
        let aligned = scratch.get_mut(scratch.as_ptr().align_offset(ALIGN_BYTES)..)?;
        let len = aligned.len() - aligned.len().checked_rem(block_bytes)?;
        let buffer = aligned.get_mut(..len).filter(|buffer| !buffer.is_empty())?;
        // `O_DIRECT` on the existing descriptor would affect its readers, and the file's name may change.
        let path = format!("/proc/self/fd/{}", cached.as_raw_fd());
        let flags = i32::try_from(OFlags::DIRECT.bits()).ok()?;
        let direct = File::options().write(true).custom_flags(flags).open(path).ok()?;
        Some(Self { cached, direct, block_bytes, buffer })
    }

    /// Writes `parts` at `offset`, which must be the end of the file.
    pub fn write(self, parts: &[IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        let mut parts = parts.to_vec();
        let mut parts = parts.as_mut_slice();
        let mut remaining: usize = parts.iter().map(|part| part.len()).sum();
        while remaining > 0 {
            let within_block = (offset % self.block_bytes as u64) as usize;
            let is_body = within_block == 0 && remaining >= self.block_bytes;
            let len = match is_body {
                true => self.buffer.len().min(remaining - remaining % self.block_bytes),
                false => remaining.min(self.block_bytes - within_block),
            };
            let piece = self.buffer.get_mut(..len).ok_or(io::ErrorKind::InvalidInput)?;
            gather(parts, piece);
            let file = if is_body { &self.direct } else { self.cached };
            match file.write_all_at(piece, offset) {
                // The device needs a larger alignment, or a short write left an unaligned remainder.
                Err(error) if is_body && is_unsupported(&error) => self.cached.write_all_at(piece, offset)?,
                written => written?,
            }
            IoSlice::advance_slices(&mut parts, len);
            offset += len as u64;
            remaining -= len;
        }
        Ok(())
    }
}

/// Fills `target` with the first bytes of `parts`.
fn gather(parts: &[IoSlice<'_>], mut target: &mut [u8]) {
    for part in parts {
        let len = part.len().min(target.len());
        let (front, rest) = target.split_at_mut(len);
        front.copy_from_slice(part.split_at(len).0);
        if rest.is_empty() {
            return;
        }
        target = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, OpenMode, RealDisk, read_exact_at};
    use crate::random::SeededRandom;

    fn noise(seed: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        SeededRandom::shared(seed).fill(&mut bytes);
        bytes
    }

    #[test]
    fn appends_read_back_at_any_alignment() {
        // A memory file system takes the ordinary path.
        let in_memory = tempfile::tempdir_in("/dev/shm").ok();
        for dir in in_memory.into_iter().chain([tempfile::tempdir().unwrap()]) {
            let (created, path) = (dir.path().join("created"), dir.path().join("renamed"));
            let file = RealDisk.open(&created, OpenMode::CreateNew).unwrap();
            RealDisk.rename(&created, &path).unwrap();
            let (mut expected, mut scratch) = (Vec::new(), vec![0xff; 20_000]);
            for start in [0, 1, 8, 512, 4088, 4095] {
                for (len, scratch_bytes) in [0, 1, 4095, 4096, 4097, 8192, 12_280, 50_001]
                    .into_iter()
                    .flat_map(|len| [(len, 100), (len, 20_000)])
                {
                    let padding = vec![7; (start + 4096 - expected.len() % 4096) % 4096];
                    file.write_all_at(&[IoSlice::new(&padding)], expected.len() as u64).unwrap();
                    expected.extend(padding);
                    let (offset, bytes) = (expected.len() as u64, noise(expected.len() as u64, len));
                    let parts: Vec<_> =
                        bytes.chunks(3_001).flat_map(|part| [&part[..0], part]).map(IoSlice::new).collect();
                    file.append_at(&parts, offset, Some(&mut scratch[..scratch_bytes])).unwrap();
                    expected.extend(bytes);
                    assert_eq!(file.len().unwrap(), expected.len() as u64);
                }
            }
            file.sync_data().unwrap();
            for reader in [RealDisk.open_uncached(&path).unwrap(), file] {
                let mut found = vec![0; expected.len()];
                read_exact_at(reader.as_ref(), &mut found, 0).unwrap();
                assert!(found == expected);
            }
        }
    }

    #[test]
    fn rejected_direct_write_goes_through_the_cache() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (bytes, mut scratch) = (noise(1, 30_000), vec![0; 10_000]);
        // No device accepts blocks of this size. Skip the test if the file system has no direct I/O.
        let Some(append) = DirectAppend::open(file.as_file(), 1_001, &mut scratch) else { return };
        append.write(&[IoSlice::new(&bytes)], 0).unwrap();
        assert!(std::fs::read(file.path()).unwrap() == bytes);
    }
}
