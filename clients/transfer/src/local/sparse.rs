//! Leaves holes where a downloaded file has blocks of zeros, so that a sparse file fits the disk that it came from.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The smallest hole of common file systems.
const BLOCK_BYTES: usize = 4096;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// Writes `data` at `offset`, without the blocks of zeros that the file already reads as zeros. At `stale_bytes` and
/// beyond, the range must be unwritten. The caller sets the file's length, since the end of `data` may be left out.
pub fn write_at(file: &File, data: &[u8], offset: u64, stale_bytes: u64) -> io::Result<()> {
    // The start of the data that is neither written nor left out yet.
    let mut pending = 0;
    let mut start = 0;
    while start < data.len() {
        let position = offset + start as u64;
        let end = data.len().min(start + BLOCK_BYTES - (position % BLOCK_BYTES as u64) as usize);
        let block = data.get(start..end).unwrap_or_default();
        if ZEROS.starts_with(block) && (position >= stale_bytes || has_zeros(file, position, block.len())) {
            file.write_all_at(data.get(pending..start).unwrap_or_default(), offset + pending as u64)?;
            pending = end;
        }
        start = end;
    }
    file.write_all_at(data.get(pending..).unwrap_or_default(), offset + pending as u64)
}

/// Adds `data` to the end of a file.
pub fn append(file: &File, data: &[u8]) -> io::Result<()> {
    let length = file.metadata()?.len();
    write_at(file, data, length, length)?;
    if data.last() == Some(&0) {
        file.set_len(length + data.len() as u64)?;
    }
    Ok(())
}

fn has_zeros(file: &File, offset: u64, length: usize) -> bool {
    let mut block = vec![0; length];
    file.read_exact_at(&mut block, offset).is_ok() && ZEROS.starts_with(&block)
}

/// The ranges below `length` in which any of `files` has no hole, in ascending order. Moves the files' offsets.
pub fn data_ranges(files: &[&File], length: u64) -> io::Result<Vec<Range<u64>>> {
    let mut ranges = Vec::new();
    for file in files {
        // Versions of ZFS and APFS have reported data that was still in the cache as a hole.
        file.sync_data()?;
        let mut offset = 0;
        while let Some(range) = next_data(file, offset, length)? {
            offset = range.end;
            ranges.push(range);
        }
    }
    ranges.sort_unstable_by_key(|range| range.start);
    let mut merged: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        match merged.last_mut() {
            Some(last) if range.start <= last.end => last.end = last.end.max(range.end),
            _ => merged.push(range),
        }
    }
    Ok(merged)
}

fn next_data(file: &File, offset: u64, length: u64) -> io::Result<Option<Range<u64>>> {
    let range = match seek(file, SeekFrom::Data(offset)) {
        Ok(start) => start..seek(file, SeekFrom::Hole(start))?.min(length),
        Err(Errno::NXIO) => return Ok(None),
        // The file system does not report holes.
        Err(_) => offset..length,
    };
    Ok(Some(range).filter(|range| !range.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_replace_stale_data_at_any_alignment() {
        let data = [vec![0; 9000], vec![7; 10], vec![0; 9000]].concat();
        for (offset, stale_bytes) in [(0, 0), (1, 0), (4095, 5000), (100, 30_000)] {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(&vec![1; stale_bytes], 0).unwrap();
            write_at(&file, &data, offset as u64, stale_bytes as u64).unwrap();
            file.set_len((offset + data.len()) as u64).unwrap();
            let mut written = vec![2; data.len()];
            file.read_exact_at(&mut written, offset as u64).unwrap();
            assert!(written == data, "{offset} {stale_bytes}");
        }
    }
}
