//! The segment format. A segment is a preallocated file that is filled with records and later reused under a
//! new generation.
//!
//! ```text
//!  0 magic "hayRaftL" 8 | 8 format u32: 2 | 12 zero u32 | 16 cluster id 16 | 32 generation u64
//! 40 CRC32C of bytes 0..40 u32 | 44 salt u64 | 52 CRC32C of bytes 0..52 u32 | 56 zeros up to 64
//! 64 records
//! ```
//! Each use of the file gets a random salt. Salt + generation (modulo 2^64) is the segment's *mark*, which
//! every record carries. Records contain client data, and the file's previous contents remain after the last
//! record. A client that does not know the salt cannot make such data look like a record
//! (docs/design/consensus.md).
//!
//! Format 1 has no salt and is zero from offset 44, so its mark is the easily guessed generation. Such
//! segments are read but never appended to.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{Disk, DiskFile};
use hay_common::ids::ClusterId;

use crate::error::StartError;
use crate::types::LogId;

use super::record::{ALIGN, HEADER_BYTES, Header, ParsedHeader};

/// Offset of the first record.
pub(crate) const FIRST_RECORD: u64 = 64;
const MAGIC: [u8; 8] = *b"hayRaftL";
const FORMAT: u32 = 2;

pub(crate) struct Segment {
    pub(crate) generation: u64,
    /// `None` for a format 1 segment, written by an older release.
    pub(crate) salt: Option<u64>,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) path: PathBuf,
    /// Preallocated size in bytes. Records beyond it extend the file, which is slower but correct.
    pub(crate) capacity: u64,
}

impl Segment {
    /// The `mark` in the headers of this segment's records. Generations are never reused, so the tag differs
    /// even if a salt repeats.
    pub(crate) fn record_tag(&self) -> u64 {
        self.salt.unwrap_or_default().wrapping_add(self.generation)
    }
}

/// File name of a segment in use.
pub(crate) fn live_name(generation: u64) -> String {
    format!("log-{generation:016x}")
}

/// File name of an empty segment kept for reuse.
pub(crate) fn spare_name(generation: u64) -> String {
    format!("spare-{generation:016x}")
}

/// The kind of file that a name in the log directory denotes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Live(u64),
    Spare(u64),
    /// An incomplete file left by a crash.
    Unfinished,
    Other,
}

pub(crate) fn parse_name(name: &Path) -> Name {
    let Some(name) = name.to_str() else { return Name::Other };
    if name.ends_with(".new") {
        return Name::Unfinished;
    }
    let number = |text: &str| (text.len() == 16).then(|| u64::from_str_radix(text, 16).ok()).flatten();
    let live = name.strip_prefix("log-").and_then(number).map(Name::Live);
    live.or_else(|| name.strip_prefix("spare-").and_then(number).map(Name::Spare)).unwrap_or(Name::Other)
}

/// Writes a segment's header without syncing it.
pub(crate) fn write_header(
    file: &dyn DiskFile,
    cluster: ClusterId,
    generation: u64,
    salt: u64,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(FIRST_RECORD as usize);
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&FORMAT.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(cluster.as_bytes());
    bytes.extend_from_slice(&generation.to_le_bytes());
    // This checksum lets an older release distinguish a newer format from corruption.
    let crc = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes.extend_from_slice(&salt.to_le_bytes());
    let crc = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes.resize(FIRST_RECORD as usize, 0);
    file.write_all_at(&[IoSlice::new(&bytes)], 0)
}

/// Validates a segment's header and returns its salt.
pub(crate) fn check_header(
    path: &Path,
    bytes: &[u8],
    cluster: ClusterId,
    generation: u64,
) -> Result<Option<u64>, StartError> {
    let corrupt = |what: &str| StartError::Corrupt { path: path.to_owned(), what: what.to_owned() };
    let head = bytes.first_chunk::<64>().ok_or_else(|| corrupt("the file is shorter than its header"))?;
    let (covered, rest) = head.split_at(40);
    if !covered.starts_with(&MAGIC) || rest.get(..4) != Some(&crc32c::crc32c(covered).to_le_bytes()) {
        return Err(corrupt("header checksum mismatch"));
    }
    let format = covered.get(8..12).and_then(|b| b.try_into().ok()).map_or(0, u32::from_le_bytes);
    let salt = match format {
        1 => None,
        // The salt needs a checksum, because a corrupt salt would hide all records.
        FORMAT => Some(read_salt(head).ok_or_else(|| corrupt("salt checksum mismatch in the header"))?),
        _ => return Err(StartError::NewerVersion { path: path.to_owned(), found: format, known: FORMAT }),
    };
    if covered.get(16..32) != Some(cluster.as_bytes().as_slice()) {
        let found =
            covered.get(16..32).and_then(ClusterId::from_slice).map(|c| c.to_string()).unwrap_or_default();
        return Err(StartError::Foreign {
            path: path.to_owned(),
            found: format!("cluster {found}"),
            expected: format!("cluster {cluster}"),
        });
    }
    if covered.get(32..40) != Some(generation.to_le_bytes().as_slice()) {
        return Err(corrupt("the generation in the header differs from the file name"));
    }
    Ok(salt)
}

fn read_salt(head: &[u8; 64]) -> Option<u64> {
    let (covered, rest) = head.split_at(52);
    let salt = covered.last_chunk::<8>().map(|salt| u64::from_le_bytes(*salt));
    salt.filter(|_| rest.starts_with(&crc32c::crc32c(covered).to_le_bytes()))
}

/// The location of one entry within a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordInfo {
    pub(crate) id: LogId,
    pub(crate) offset: u64,
    /// Length of the record's data, in bytes.
    pub(crate) length: u32,
    /// Bytes of the segment that were durable before this record was written.
    pub(crate) synced: u64,
}

/// The result of scanning a segment.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// The intact records from the start of the segment, with consecutive indexes.
    pub(crate) records: Vec<RecordInfo>,
    /// The offset just past the last of those records.
    pub(crate) end: u64,
    /// The highest commit index stored in those records.
    pub(crate) committed: Option<u64>,
    /// The highest `synced` value in any header at or after `end`.
    pub(crate) synced_after_end: u64,
    /// The offset just past the last header at or after `end`, or `end` if there is none.
    pub(crate) stale_end: u64,
    /// The format of the record at `end`, if this program does not support it.
    pub(crate) newer: Option<u16>,
}

/// Scans the records that carry `mark`. Never fails: the caller interprets the result together with the other
/// segments.
pub(crate) fn scan(bytes: &[u8], mark: u64) -> Scan {
    let mut scan = Scan { end: FIRST_RECORD, ..Scan::default() };
    while let Some(header) = intact_record(bytes, scan.end, mark, &mut scan.newer) {
        if scan.records.last().is_some_and(|last| last.id.index.checked_add(1) != Some(header.index)) {
            break;
        }
        let leader = openraft::CommittedLeaderId::new(header.term, header.leader);
        scan.records.push(RecordInfo {
            id: LogId::new(leader, header.index),
            offset: scan.end,
            length: header.length,
            synced: header.synced,
        });
        scan.committed = scan.committed.max(header.committed);
        scan.end += header.record_bytes();
    }
    scan_after_end(bytes, mark, &mut scan);
    scan
}

fn intact_record(bytes: &[u8], at: u64, mark: u64, newer: &mut Option<u16>) -> Option<Header> {
    let rest = bytes.get(usize::try_from(at).ok()?..)?;
    match Header::find(rest, mark) {
        ParsedHeader::Header(header) => {
            let data = rest.get(HEADER_BYTES..HEADER_BYTES + header.length as usize)?;
            header.matches_data(data).then_some(header)
        }
        ParsedHeader::Newer(format) => {
            *newer = Some(format);
            None
        }
        ParsedHeader::Invalid => None,
    }
}

/// Searches for this segment's headers after the last intact record. They distinguish a torn tail from
/// corruption, and must be erased before the next append.
fn scan_after_end(bytes: &[u8], mark: u64, scan: &mut Scan) {
    scan.stale_end = scan.end;
    let mut at = scan.end as usize;
    while let Some(rest) = bytes.get(at..).filter(|rest| rest.len() >= HEADER_BYTES) {
        if let ParsedHeader::Header(header) = Header::find(rest, mark) {
            scan.synced_after_end = scan.synced_after_end.max(header.synced);
            scan.stale_end = (at + HEADER_BYTES) as u64;
        }
        at += ALIGN;
    }
}

/// Opens an existing segment and reads all of it.
pub(crate) fn read_all(disk: &dyn Disk, path: &Path) -> io::Result<(Arc<dyn DiskFile>, Vec<u8>)> {
    let file = disk.open(path, hay_common::disk::OpenMode::ReadWrite)?;
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    hay_common::disk::read_exact_at(file.as_ref(), &mut bytes, 0)?;
    Ok((file, bytes))
}
