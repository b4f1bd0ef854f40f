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
//! The body is written last and in one system call, which a kill does not interrupt. A killed process thus
//! leaves a partial append only if the kill arrives during the two short writes before it. Meanwhile readahead
//! may cache the unwritten body as zeros, but the kernel drops those pages when the direct write completes.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use rustix::fs::OFlags;

use super::real::write_vectored;
use super::uncached::{ALIGN_BYTES, is_unsupported};

/// A file that is open for both direct and ordinary writes.
pub(super) struct DirectAppend<'a> {
    cached: &'a File,
    direct: File,
    /// A multiple of both the page size and the file system's block size.
    block_bytes: usize,
    /// Each is aligned in memory, and a whole number of blocks long.
    buffers: Vec<&'a mut [u8]>,
}

impl<'a> DirectAppend<'a> {
    /// Returns `None` if direct I/O is unavailable, or if the aligned blocks of `scratch` cannot hold `len`
    /// bytes.
    pub fn open(
        cached: &'a File,
        block_bytes: usize,
        scratch: &'a mut [Vec<u8>],
        len: usize,
    ) -> Option<Self> {
        let aligned_blocks = |buffer: &'a mut Vec<u8>| {
            let start = buffer.as_ptr().align_offset(ALIGN_BYTES);
            let aligned = buffer.get_mut(start..)?;
            let end = aligned.len() - aligned.len().checked_rem(block_bytes)?;
            aligned.get_mut(..end)
        };
        let buffers: Vec<_> = scratch.iter_mut().filter_map(aligned_blocks).collect();
        if buffers.iter().map(|buffer| buffer.len()).sum::<usize>() < len.max(1) {
            return None;
        }
        // `O_DIRECT` on the existing descriptor would affect its readers, and the file's name may change.
        let path = format!("/proc/self/fd/{}", cached.as_raw_fd());
        let flags = i32::try_from(OFlags::DIRECT.bits()).ok()?;
        let direct = File::options().write(true).custom_flags(flags).open(path).ok()?;
        Some(Self { cached, direct, block_bytes, buffers })
    }

    /// Writes `parts` at `offset`, which must be the end of the file.
    pub fn write(self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let head_len = len.min((offset.next_multiple_of(self.block_bytes as u64) - offset) as usize);
        let tail_len = (len - head_len) % self.block_bytes;
        let (mut head, mut body, mut tail) = (vec![0; head_len], Vec::new(), vec![0; tail_len]);
        let mut parts = parts.to_vec();
        let mut parts = parts.as_mut_slice();
        gather(&mut parts, &mut head);
        let mut remaining = len - head_len - tail_len;
        for buffer in self.buffers {
            let (piece, _) = buffer.split_at_mut(remaining.min(buffer.len()));
            gather(&mut parts, piece);
            remaining -= piece.len();
            body.push(IoSlice::new(piece));
        }
        gather(&mut parts, &mut tail);

        self.cached.write_all_at(&head, offset)?;
        self.cached.write_all_at(&tail, offset + (len - tail_len) as u64)?;
        let body_offset = offset + head_len as u64;
        match write_vectored(&self.direct, &body, body_offset) {
            // The device needs a larger alignment, or a short write left an unaligned remainder.
            Err(error) if is_unsupported(&error) => write_vectored(self.cached, &body, body_offset),
            written => written,
        }
    }
}

/// Moves the first bytes of `parts` into `target`, which they must fill.
fn gather(parts: &mut &mut [IoSlice<'_>], mut target: &mut [u8]) {
    let moved = target.len();
    for part in parts.iter() {
        let len = part.len().min(target.len());
        let (front, rest) = target.split_at_mut(len);
        front.copy_from_slice(part.split_at(len).0);
        if rest.is_empty() {
            break;
        }
        target = rest;
    }
    IoSlice::advance_slices(parts, moved);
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
            let (mut expected, mut scratch) = (Vec::new(), vec![vec![0xff; 20_000]; 5]);
            for start in [0, 1, 8, 512, 4088, 4095] {
                for (len, buffers) in [0, 1, 4095, 4096, 4097, 8192, 12_280, 50_001]
                    .into_iter()
                    .flat_map(|len| [(len, 1), (len, 5)])
                {
                    let padding = vec![7; (start + 4096 - expected.len() % 4096) % 4096];
                    file.write_all_at(&[IoSlice::new(&padding)], expected.len() as u64).unwrap();
                    expected.extend(padding);
                    let (offset, bytes) = (expected.len() as u64, noise(expected.len() as u64, len));
                    let parts: Vec<_> =
                        bytes.chunks(3_001).flat_map(|part| [&part[..0], part]).map(IoSlice::new).collect();
                    file.append_at(&parts, offset, &mut scratch[..buffers]).unwrap();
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
        let (bytes, mut scratch) = (noise(1, 30_000), [vec![0; 40_000]]);
        // No device accepts blocks of this size. Skip the test if the file system has no direct I/O.
        let Some(append) = DirectAppend::open(file.as_file(), 1_001, &mut scratch, bytes.len()) else {
            return;
        };
        append.write(&[IoSlice::new(&bytes)], 0).unwrap();
        assert!(std::fs::read(file.path()).unwrap() == bytes);
    }

    #[test]
    fn head_and_tail_are_written_before_the_body() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (bytes, mut buffer) = (noise(1, 10_000), vec![0; 12_288]);
        let read_only = File::open(file.path()).unwrap();
        let buffers = vec![buffer.as_mut_slice()];
        let append = DirectAppend { cached: file.as_file(), direct: read_only, block_bytes: 4096, buffers };
        append.write(&[IoSlice::new(&bytes)], 96).unwrap_err();
        let expected = [&[0; 96][..], &bytes[..4_000], &[0; 4096], &bytes[8_096..]].concat();
        assert!(std::fs::read(file.path()).unwrap() == expected);
    }
}
