//! Verifies part of a volume's file, bypassing the page cache, and finds the live needles that corruption
//! affects.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use hay_common::disk::DiskFile;
use hay_needle::{CorruptRange, HEADER_BYTES, Header, SUPERBLOCK_BYTES, Superblock, Verified, verify};

use crate::store::volume::Volume;

/// Bytes read at a time, unless a record is longer.
const WINDOW_BYTES: usize = 1 << 20;
/// The smallest unit that a disk fails to read.
const SECTOR_BYTES: u64 = 4096;
/// Corruption counts only if this many consecutive reads find it, because one read may fail transiently.
pub(super) const VERIFY_ATTEMPTS: usize = 3;

/// The result of verifying one window.
pub(super) struct VerifiedWindow {
    /// The offset of the next window.
    pub next: u64,
    pub corrupt_ranges: Vec<CorruptRange>,
}

/// Reads a volume's file, bypassing the page cache.
pub(super) struct Reader {
    pub volume: Arc<Volume>,
    file: Arc<dyn DiskFile>,
    window: Vec<u8>,
}

impl Reader {
    pub fn open(volume: Arc<Volume>) -> io::Result<Self> {
        let file = volume.shared.disk.open_uncached(&volume.paths.data)?;
        Ok(Self { volume, file, window: Vec::new() })
    }

    /// Verifies one window, or one longer record, from `at` up to at most `end`. `at` is 0 or the offset of a
    /// record.
    ///
    /// # Errors
    /// Fails if the disk cannot be read at another offset either.
    pub fn verify_window(&mut self, at: u64, end: u64) -> io::Result<VerifiedWindow> {
        let mut verified = self.verify_once(at, end)?;
        for _ in 1..VERIFY_ATTEMPTS {
            if verified.corrupt_ranges.is_empty() {
                break;
            }
            verified = self.verify_once(at, end)?;
        }
        Ok(verified)
    }

    fn verify_once(&mut self, at: u64, end: u64) -> io::Result<VerifiedWindow> {
        self.window.clear();
        if at < SUPERBLOCK_BYTES as u64 {
            return self.superblock();
        }
        let mut window_bytes = WINDOW_BYTES;
        loop {
            let bytes =
                usize::try_from(end - at).map_or(window_bytes, |bytes_left| bytes_left.min(window_bytes));
            let failed = self.extend_window(at, bytes);
            let is_last = failed.is_none() && at + bytes as u64 == end;
            let mut corrupt_ranges = Vec::new();
            let verified = verify(self.volume.seeds, at, &self.window, is_last, &mut corrupt_ranges);
            let Verified { bytes: done, next_bytes_min } = verified;
            match failed {
                // Most of the window is the start of a long record, so extend it to the whole record.
                None if !is_last && done < bytes / 2 => window_bytes = (done + next_bytes_min).max(bytes + 1),
                // If a read failed after these records, the next window meets it again from the start of the
                // affected record.
                _ if done > 0 => return Ok(VerifiedWindow { next: at + done as u64, corrupt_ranges }),
                Some(error) => {
                    let corrupt_range = self.unreadable(at, end, error)?;
                    return Ok(VerifiedWindow {
                        next: corrupt_range.range.end,
                        corrupt_ranges: vec![corrupt_range],
                    });
                }
                // Nothing was consumed, not even an invalid range, so there was nothing to verify.
                None => return Ok(VerifiedWindow { next: end, corrupt_ranges }),
            }
        }
    }

    /// Describes the record at `at` after a read error. The window holds the bytes before the error.
    fn unreadable(&self, at: u64, end: u64, error: io::Error) -> io::Result<CorruptRange> {
        let is_truncated = error.kind() == io::ErrorKind::UnexpectedEof;
        self.probe_disk(at, error)?;
        let head = self.window.first_chunk::<HEADER_BYTES>();
        let header = head.and_then(|head| Header::decode(head, self.volume.seeds, at).ok());
        Ok(match header {
            Some((header @ Header::Needle(needle), _)) => {
                CorruptRange { range: at..end.min(at + header.record_len()), needle: Some(needle) }
            }
            // The file is shorter than it should be.
            _ if is_truncated => CorruptRange { range: at..end, needle: None },
            _ => {
                let following = (at + self.window.len() as u64 + 1).next_multiple_of(SECTOR_BYTES);
                CorruptRange { range: at..end.min(following), needle: None }
            }
        })
    }

    /// Reads another offset, to distinguish a bad sector from a failed disk.
    fn probe_disk(&self, at: u64, error: io::Error) -> io::Result<()> {
        let other_offset = if at < SUPERBLOCK_BYTES as u64 { SUPERBLOCK_BYTES as u64 } else { 0 };
        match self.file.read_at(&mut [0; 512], other_offset) {
            Ok(_) => Ok(()),
            Err(_) => Err(io::Error::new(error.kind(), format!("the disk is unreadable: {error}"))),
        }
    }

    /// Extends the window, which begins at `at`, to `bytes`. After a read error, the window ends before it
    /// and the error is returned.
    fn extend_window(&mut self, at: u64, bytes: usize) -> Option<io::Error> {
        let (mut bytes_read, mut by_sector) = (self.window.len(), false);
        self.window.resize(bytes, 0);
        let failed = loop {
            let Some(rest) = self.window.get_mut(bytes_read..).filter(|rest| !rest.is_empty()) else {
                break None;
            };
            let from = at + bytes_read as u64;
            let limit = if by_sector { (SECTOR_BYTES - from % SECTOR_BYTES) as usize } else { rest.len() };
            let len = limit.min(rest.len());
            match self.file.read_at(rest.get_mut(..len).unwrap_or_default(), from) {
                Ok(0) => break Some(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => bytes_read += read,
                // One bad sector fails a whole long read, so continue one sector at a time.
                Err(_) if !by_sector => by_sector = true,
                Err(error) => break Some(error),
            }
        };
        self.window.truncate(bytes_read);
        failed
    }

    /// Verifies the superblock, which startup needs to open the volume.
    fn superblock(&mut self) -> io::Result<VerifiedWindow> {
        let range = 0..SUPERBLOCK_BYTES as u64;
        let failed = self.extend_window(0, SUPERBLOCK_BYTES);
        let volume = &self.volume;
        let is_ours =
            |block: Superblock| block.volume == volume.id && block.incarnation == volume.incarnation;
        let is_intact = failed.is_none() && Superblock::decode(&self.window).is_ok_and(is_ours);
        if let Some(error) = failed {
            self.probe_disk(0, error)?;
        }
        let corrupt_ranges =
            if is_intact { Vec::new() } else { vec![CorruptRange { range: range.clone(), needle: None }] };
        Ok(VerifiedWindow { next: range.end, corrupt_ranges })
    }
}

impl Volume {
    /// Returns the offsets of the live needles in these corrupt ranges, and 0 for the superblock.
    pub(super) fn live(&self, corrupt_ranges: &[CorruptRange]) -> Vec<u64> {
        let (mut live, mut names_unknown): (Vec<u64>, Vec<&Range<u64>>) = (Vec::new(), Vec::new());
        for CorruptRange { range, needle } in corrupt_ranges {
            let is_live = match needle {
                // If the lookup fails, assume that the needle is live.
                Some(needle) => self.holds(needle.key, needle.cookie, range.start).unwrap_or(true),
                None => {
                    names_unknown.push(range);
                    range.start == 0
                }
            };
            live.extend(is_live.then_some(range.start));
        }
        // The index is not sorted by offset, so scan all of it, once per window.
        if let (Some(first), Some(last)) = (names_unknown.first(), names_unknown.last()) {
            let all = first.start..last.end;
            let scanned = self.for_each_offset(&mut |offset| {
                if all.contains(&offset) && names_unknown.iter().any(|range| range.contains(&offset)) {
                    live.push(offset);
                }
            });
            if scanned.is_err() {
                live.extend(names_unknown.iter().map(|range| range.start));
            }
        }
        live
    }
}
