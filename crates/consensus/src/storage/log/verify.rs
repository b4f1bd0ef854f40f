//! The scrub of an open log, and the notices that the log has for the operator.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use hay_common::disk::{Disk, read_exact_at};
use hay_common::ids::ClusterId;
use hay_common::limits::MIB;
use parking_lot::Mutex;

use super::cut::CutFile;
use super::hard_state::STATE_FILE;
use super::index::Location;
use super::record::HEADER_BYTES;
use super::segment::{self, FIRST_RECORD, HeaderState, Segment};
use super::store::decode_entry;
use super::writer::{LogConfig, LogHandle, Request};
use crate::storage::checked_file;
use crate::storage::types::LogId;

/// The warnings and repairs of one log.
pub(crate) struct Notices {
    dir: PathBuf,
    cluster: ClusterId,
    warnings: Mutex<Vec<String>>,
    repairs: Mutex<Vec<String>>,
}

impl Notices {
    pub(super) fn new(config: &LogConfig, disk: &dyn Disk, repairs: Vec<String>) -> io::Result<Self> {
        let (dir, cluster) = (config.dir.clone(), config.cluster);
        let notices = Self { dir, cluster, warnings: Mutex::default(), repairs: Mutex::new(repairs) };
        notices.refresh(disk)?;
        Ok(notices)
    }

    fn refresh(&self, disk: &dyn Disk) -> io::Result<()> {
        let warnings = CutFile::list_losses(disk, &self.dir)?.iter().map(CutFile::warning).collect();
        *self.warnings.lock() = warnings;
        Ok(())
    }
}

impl LogHandle {
    /// One warning for each accepted loss whose file existed at startup or at the last [`verify`](Self::verify).
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.shared.notices.warnings.lock().clone()
    }

    /// Describes the damage that startup and [`verify`](Self::verify) have repaired since the last call.
    pub(crate) fn take_repairs(&self) -> Vec<String> {
        std::mem::take(&mut *self.shared.notices.repairs.lock())
    }

    /// Reads every entry from the disk, and has damaged segment headers and a damaged hard state rewritten.
    /// `pace` gets the size of each read, and cancels the rest by returning false. Blocks.
    ///
    /// # Errors
    /// The kind `InvalidData` means that an entry is corrupt.
    pub(crate) fn verify(&self, pace: &mut dyn FnMut(u64) -> bool) -> io::Result<()> {
        let (disk, notices) = (self.disk.as_ref(), &self.shared.notices);
        notices.refresh(disk)?;
        let state = notices.dir.join(STATE_FILE);
        if checked_file::is_damaged(disk, &state)? {
            self.send(Request::RewriteState)?;
            notices.repairs.lock().push(format!("{}: checksum mismatch", state.display()));
        }
        // Stop at the present end, because appends may be faster than the scrub.
        let end = self.shared.index.lock().last().map_or(0, |id| id.index + 1);
        let (mut next, mut generation) = (0, None);
        loop {
            let batch = self.shared.index.lock().written_run(next..end, MIB as u64);
            let (Some((first_id, first)), Some((last_id, last))) = (batch.first(), batch.last()) else {
                return Ok(());
            };
            // A purge or truncation may recycle the segment at any time, which is not damage.
            let is_current = |id: LogId, location: &Location| {
                let index = self.shared.index.lock();
                let is_same = |now: Location| now.segment.generation == location.segment.generation;
                index.contains_entry(id) && index.location(id.index).is_some_and(is_same)
            };
            let segment = &first.segment;
            if generation.replace(segment.generation) != Some(segment.generation)
                && matches!(self.has_intact_header(segment), Ok(false))
                && is_current(*first_id, first)
            {
                self.send(Request::RewriteHeader(segment.generation))?;
                notices.repairs.lock().push(format!("{}: the header is damaged", segment.path.display()));
            }
            let length = last.offset - first.offset + HEADER_BYTES as u64 + u64::from(last.length);
            let bytes = self.read_uncached(segment, first.offset, length);
            for (id, location) in &batch {
                let from = usize::try_from(location.offset - first.offset).unwrap_or(0);
                let verified = match &bytes {
                    Ok(bytes) => {
                        let record = bytes.slice(from..from + HEADER_BYTES + location.length as usize);
                        decode_entry(*id, location, &record).map(drop)
                    }
                    Err(error) => Err(unreadable(segment, error)),
                };
                if verified.is_err() && is_current(*id, location) {
                    return verified;
                }
            }
            next = last_id.index + 1;
            if !pace(length) {
                return Ok(());
            }
        }
    }

    fn has_intact_header(&self, segment: &Segment) -> io::Result<bool> {
        let bytes = self.read_uncached(segment, 0, FIRST_RECORD)?;
        let header =
            segment::read_header(&segment.path, &bytes, self.shared.notices.cluster, segment.generation);
        Ok(matches!(header, Ok((_, HeaderState::Intact))))
    }

    fn read_uncached(&self, segment: &Segment, offset: u64, length: u64) -> io::Result<Bytes> {
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        read_exact_at(self.disk.open_uncached(&segment.path)?.as_ref(), &mut bytes, offset)?;
        Ok(bytes.into())
    }
}

/// A segment that is missing, too short or on a bad sector is damage. Other errors keep their kind.
fn unreadable(segment: &Segment, error: &io::Error) -> io::Error {
    let kind = match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof => io::ErrorKind::InvalidData,
        _ if segment::is_device_error(error) => io::ErrorKind::InvalidData,
        other => other,
    };
    io::Error::new(kind, format!("cannot read {}: {error}", segment.path.display()))
}
