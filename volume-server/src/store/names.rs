//! The names of a volume's needles, in pages in the order of the file. The index has no names: they stand in the records.

use std::io;

use hay_common::disk::{DiskFile, read_exact_at};
use hay_common::ids::{Cookie, Incarnation, NeedleKey, VolumeId};
use hay_needle::{HEADER_BYTES, Header, Seeds, Slot, resync};

use super::Store;
use super::error::ReadError;
use super::volume::Volume;
use crate::limits::{LIST_PAGE_TIME, LIST_SCAN_BYTES};

/// (key, cookie, bytes of data)
pub type Name = (NeedleKey, Cookie, u32);

/// One page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    /// In the order of the file.
    pub names: Vec<Name>,
    /// For each, at the latest when it was stored, in ms since 1970 by the clock of whoever stored it; 0 where that can't be told.
    pub stored_ms: Vec<u64>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<u64>,
    /// When the batch was written in which the next page begins; 0 where that can't be told.
    pub next_ms: u64,
    /// Of which file: places in another one say nothing.
    pub incarnation: Incarnation,
    /// Whether needles may be lost whose names nobody knows.
    pub incomplete: bool,
}

impl Store {
    /// Names of the needles whose records begin at `from` or later, at most `limit`. Reads their headers. Blocks.
    ///
    /// # Errors
    /// `NoVolume`, `Broken`, I/O.
    pub fn names(&self, id: VolumeId, from: u64, limit: usize) -> Result<Names, ReadError> {
        self.names_and_ages(id, (from, 0), limit)
    }

    /// The same; `from` says with the place when its batch was written, as the last page did.
    ///
    /// # Errors
    /// `NoVolume`, `Broken`, I/O.
    pub fn names_and_ages(
        &self,
        id: VolumeId,
        (from, from_ms): (u64, u64),
        limit: usize,
    ) -> Result<Names, ReadError> {
        let volume = self.readable(id)?;
        let end = volume.content.read().end;
        let mut headers = Headers::new(volume.data.as_ref(), volume.seeds, from, end);
        let (mut names, mut stored_ms) = (Vec::new(), Vec::new());
        let (mut next, mut batch_ms, mut skipped) = (None, from_ms, false);
        let clock = &volume.shared.clock;
        let began = clock.monotonic();
        while let Some((offset, header)) = headers.next().map_err(|source| failed(&volume, source))? {
            if std::mem::take(&mut headers.skipped) {
                // A batch may have begun there.
                (batch_ms, skipped) = (0, true);
            }
            if let Header::Batch(batch) = header {
                batch_ms = batch.time_ms;
            }
            let Header::Needle(needle) = header else { continue };
            if offset > from && clock.monotonic().saturating_sub(began) > LIST_PAGE_TIME {
                next = Some(offset);
                break;
            }
            // One that is deleted has a record, and no place in the index.
            if !volume.holds(needle.key, needle.cookie, offset).map_err(|source| failed(&volume, source))? {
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

    /// Whether a needle is held here, its data whole or not; of a volume that is written anew, whether the new file has it.
    /// False where that can't be read. Blocks.
    pub fn has(&self, id: VolumeId, key: NeedleKey, cookie: Cookie) -> bool {
        let places = self.growing(id).map(|volume| volume.places(key, cookie));
        places.is_some_and(|places| places.is_ok_and(|places| !places.is_empty()))
    }
}

fn failed(volume: &Volume, source: io::Error) -> ReadError {
    ReadError::Io { volume: volume.id, offset: 0, source }
}

impl Volume {
    /// Whose needle's record begins at a slot; `None` where none can be read. Blocks.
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

    /// Where needles of that name stand: one place, or none; two after some crashes. The index leads to records, and they say
    /// whose they are. Blocks.
    pub(super) fn places(&self, key: NeedleKey, cookie: Cookie) -> io::Result<Vec<Slot>> {
        let mut places = Vec::new();
        for slot in self.slots(key, cookie)? {
            if self.name_at(slot)? == Some((key, cookie)) {
                places.push(slot);
            }
        }
        Ok(places)
    }
}

/// The headers of a file's records, one after the other. Data are skipped where they are longer than a window.
struct Headers<'a> {
    file: &'a dyn DiskFile,
    seeds: Seeds,
    at: u64,
    end: u64,
    window: Vec<u8>,
    window_at: u64,
    /// Something that is no record was passed over.
    skipped: bool,
    /// Places that could not be read.
    unreadable: u32,
}

/// What a disk loses at once, at least.
const SECTOR_BYTES: u64 = 4096;
/// After so many places that can't be read in one page, the disk is gone.
const UNREADABLE_MAX: u32 = 64;

impl<'a> Headers<'a> {
    fn new(file: &'a dyn DiskFile, seeds: Seeds, from: u64, end: u64) -> Self {
        let at =
            from.max(hay_needle::SUPERBLOCK_BYTES as u64).next_multiple_of(hay_needle::ALIGN_BYTES as u64);
        Self { file, seeds, at, end, window: Vec::new(), window_at: 0, skipped: false, unreadable: 0 }
    }

    /// Where the next record is looked for, and what stands from there on, at least a header; `None` at the end. What can't be
    /// read is passed over first.
    fn rest(&mut self) -> io::Result<Option<(u64, &[u8])>> {
        let skip = loop {
            let inside = self.at.checked_sub(self.window_at).map(|skip| skip as usize);
            if let Some(skip) = inside.filter(|skip| skip + HEADER_BYTES <= self.window.len()) {
                break skip;
            }
            if self.end.saturating_sub(self.at) < HEADER_BYTES as u64 {
                return Ok(None);
            }
            self.read_on()?;
        };
        Ok(self.window.get(skip..).map(|rest| (self.at, rest)))
    }

    /// The next window, or what of it stands in front of a place that can't be read; such a place is passed over. A file that
    /// is shorter than it should be ends there.
    fn read_on(&mut self) -> io::Result<()> {
        self.window.resize(LIST_SCAN_BYTES.min((self.end - self.at) as usize), 0);
        self.window_at = self.at;
        let (mut got, mut failed) = (0, None);
        while let Some(rest) = self.window.get_mut(got..).filter(|rest| !rest.is_empty()) {
            match self.file.read_at(rest, self.at + got as u64) {
                Ok(0) => break,
                Ok(read) => got += read,
                Err(error) => {
                    failed = Some(error);
                    break;
                }
            }
        }
        self.window.truncate(got);
        if got >= HEADER_BYTES {
            return Ok(());
        }
        self.skipped = true;
        let Some(error) = failed else {
            self.end = self.at;
            return Ok(());
        };
        self.unreadable += 1;
        if self.unreadable > UNREADABLE_MAX {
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
                    let behind = rest.get(step..).unwrap_or_default();
                    let ahead = resync(seeds, at + step as u64, behind).map(|distance| distance + step);
                    // A header may begin in the last bytes of the window.
                    let all = (rest.len() - (HEADER_BYTES - step)) / step * step;
                    self.at += ahead.unwrap_or(all.max(step)) as u64;
                    self.skipped = true;
                }
            }
        }
    }
}
