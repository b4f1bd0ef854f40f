//! Lists the names of a volume's needles, in pages and in file order. The index stores no names, so they are
//! read from the record headers.

use std::io;

use hay_common::disk::{DiskFile, read_exact_at};
use hay_common::ids::{Cookie, Incarnation, NeedleKey, VolumeId};
use hay_needle::{HEADER_BYTES, Header, Seeds, Slot, resync};

use super::Store;
use super::error::ReadError;
use super::volume::Volume;
use crate::limits::{LIST_PAGE_TIME, LIST_SCAN_BYTES, PAGE_FAILED_READS_MAX};

/// A needle's key, cookie and data length.
pub type Name = (NeedleKey, Cookie, u32);

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    /// In file order.
    pub names: Vec<Name>,
    /// For each needle, the latest time at which it can have been stored, in milliseconds since 1970 by the
    /// writing server's clock. 0 if unknown.
    pub stored_ms: Vec<u64>,
    /// The offset of the next page, or `None` on the last page.
    pub next: Option<u64>,
    /// The time of the batch in which the next page begins, or 0 if unknown.
    pub next_ms: u64,
    /// The file that was listed. Its offsets are meaningless in another incarnation.
    pub incarnation: Incarnation,
    /// Whether needles with unknown names may have been lost.
    pub incomplete: bool,
}

impl Store {
    /// Lists the names of at most `limit` live needles at offset `from` or later, by reading their headers.
    /// Blocks.
    pub fn names(&self, id: VolumeId, from: u64, limit: usize) -> Result<Names, ReadError> {
        self.names_with_times(id, from, 0, limit)
    }

    /// Like `names`, but takes the previous page's `next_ms` along with the offset.
    pub fn names_with_times(
        &self,
        id: VolumeId,
        from: u64,
        from_ms: u64,
        limit: usize,
    ) -> Result<Names, ReadError> {
        let volume = self.readable(id)?;
        let end = volume.content.read().end;
        let mut headers = Headers::new(volume.data.as_ref(), volume.seeds, from, end);
        let (mut names, mut stored_ms) = (Vec::new(), Vec::new());
        let (mut next, mut batch_ms, mut skipped) = (None, from_ms, false);
        let clock = &volume.shared.clock;
        let started_at = clock.monotonic();
        while let Some((offset, header)) = headers.next().map_err(|source| read_error(&volume, source))? {
            if std::mem::take(&mut headers.skipped) {
                // The skipped range may have held a batch header.
                (batch_ms, skipped) = (0, true);
            }
            if let Header::Batch(batch) = header {
                batch_ms = batch.time_ms;
            }
            let Header::Needle(needle) = header else { continue };
            if offset > from && clock.monotonic().saturating_sub(started_at) > LIST_PAGE_TIME {
                next = Some(offset);
                break;
            }
            // A deleted needle has a record but no index entry.
            if !volume
                .holds(needle.key, needle.cookie, offset)
                .map_err(|source| read_error(&volume, source))?
            {
                continue;
            }
            if names.len() == limit {
                next = Some(offset);
                break;
            }
            names.push((needle.key, needle.cookie, needle.length));
            stored_ms.push(batch_ms);
        }
        let incomplete = volume.state.load().incomplete || headers.skipped || skipped;
        let next_ms = if next.is_some() { batch_ms } else { 0 };
        Ok(Names { names, stored_ms, next, next_ms, incarnation: volume.incarnation, incomplete })
    }

    /// Whether the needle is stored here, even with corrupt data. During a rebuild, checks the new file.
    /// Returns false on a read error. Blocks.
    pub fn has(&self, id: VolumeId, key: NeedleKey, cookie: Cookie) -> bool {
        let found_slots = self.fill_target(id).map(|volume| volume.find_slots(key, cookie));
        found_slots.is_some_and(|found_slots| found_slots.is_ok_and(|found_slots| !found_slots.is_empty()))
    }
}

fn read_error(volume: &Volume, source: io::Error) -> ReadError {
    ReadError::Io { volume: volume.id, offset: 0, source }
}

impl Volume {
    /// Reads the name of the needle at `slot`. Returns `None` if there is no valid needle header. Blocks.
    pub(super) fn name_at(&self, slot: Slot) -> io::Result<Option<(NeedleKey, Cookie)>> {
        let mut head = [0; HEADER_BYTES];
        match read_exact_at(self.data.as_ref(), &mut head, slot.offset) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        Ok(match Header::decode(&head, self.seeds, slot.offset) {
            Ok((Header::Needle(needle), _)) => Some((needle.key, needle.cookie)),
            _ => None,
        })
    }

    /// Returns the slots of the needles with this name, confirmed by reading their headers. There is normally
    /// at most one, but a crash can leave two. Blocks.
    pub(super) fn find_slots(&self, key: NeedleKey, cookie: Cookie) -> io::Result<Vec<Slot>> {
        let mut found_slots = Vec::new();
        for slot in self.slots(key, cookie)? {
            if self.name_at(slot)? == Some((key, cookie)) {
                found_slots.push(slot);
            }
        }
        Ok(found_slots)
    }
}

/// Iterates over a file's record headers. Data beyond the current window is skipped without being read.
struct Headers<'a> {
    file: &'a dyn DiskFile,
    seeds: Seeds,
    at: u64,
    end: u64,
    window: Vec<u8>,
    window_at: u64,
    /// Set when bytes without a valid record were skipped.
    skipped: bool,
    /// The number of failed reads.
    unreadable: u32,
}

/// The smallest unit that a disk fails to read.
const SECTOR_BYTES: u64 = 4096;

impl<'a> Headers<'a> {
    fn new(file: &'a dyn DiskFile, seeds: Seeds, from: u64, end: u64) -> Self {
        let at =
            from.max(hay_needle::SUPERBLOCK_BYTES as u64).next_multiple_of(hay_needle::ALIGN_BYTES as u64);
        Self { file, seeds, at, end, window: Vec::new(), window_at: 0, skipped: false, unreadable: 0 }
    }

    /// Returns the current offset and the buffered bytes from there, at least one header's worth. Skips
    /// unreadable sectors. Returns `None` at the end.
    fn rest(&mut self) -> io::Result<Option<(u64, &[u8])>> {
        let skip = loop {
            let inside = self.at.checked_sub(self.window_at).map(|skip| skip as usize);
            if let Some(skip) = inside.filter(|skip| skip + HEADER_BYTES <= self.window.len()) {
                break skip;
            }
            if self.end.saturating_sub(self.at) < HEADER_BYTES as u64 {
                return Ok(None);
            }
            self.read_next()?;
        };
        Ok(self.window.get(skip..).map(|rest| (self.at, rest)))
    }

    /// Reads the next window, up to the first read error. An unreadable sector at its start is skipped. If
    /// the file is shorter than expected, the scan ends there.
    fn read_next(&mut self) -> io::Result<()> {
        self.window.resize(LIST_SCAN_BYTES.min((self.end - self.at) as usize), 0);
        self.window_at = self.at;
        let (mut bytes_read, mut failed) = (0, None);
        while let Some(rest) = self.window.get_mut(bytes_read..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(rest, self.at + bytes_read as u64) {
                Ok(0) => break,
                Ok(read) => bytes_read += read,
                Err(error) => {
                    failed = Some(error);
                    break;
                }
            }
        }
        self.window.truncate(bytes_read);
        if bytes_read >= HEADER_BYTES {
            return Ok(());
        }
        self.skipped = true;
        let Some(error) = failed else {
            self.end = self.at;
            return Ok(());
        };
        self.unreadable += 1;
        if self.unreadable > PAGE_FAILED_READS_MAX {
            return Err(error);
        }
        self.at = (self.at + 1).next_multiple_of(SECTOR_BYTES);
        Ok(())
    }

    fn next(&mut self) -> io::Result<Option<(u64, Header)>> {
        loop {
            let seeds = self.seeds;
            let Some((at, rest)) = self.rest()? else { return Ok(None) };
            let Some(head) = rest.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
            match Header::decode(head, seeds, at) {
                Ok((header, _)) => {
                    self.at += header.record_len();
                    return Ok(Some((at, header)));
                }
                Err(_) => {
                    let step = hay_needle::ALIGN_BYTES;
                    let following = rest.get(step..).unwrap_or_default();
                    let ahead = resync(seeds, at + step as u64, following).map(|distance| distance + step);
                    // A header may begin in the last bytes of the window.
                    let all = (rest.len() - (HEADER_BYTES - step)) / step * step;
                    self.at += ahead.unwrap_or(all.max(step)) as u64;
                    self.skipped = true;
                }
            }
        }
    }
}
