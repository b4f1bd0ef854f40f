//! Finds the records of one segment, intact or not.

use super::payload;
use super::record::{ALIGN, HEADER_BYTES, Header, ParsedHeader};
use super::segment::FIRST_RECORD;
use crate::limits::LOG_RECORD_BYTES_MAX;

/// A write that a signal interrupts stops at a multiple of this.
const PAGE_BYTES: usize = 4096;
/// Fewer zeros at the end of a record may well be its data.
const UNWRITTEN_BYTES_MIN: usize = 16;

/// A record, or what remains of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) offset: u64,
    /// The offset just past the record. Without a header, the furthest that the record could reach.
    pub(super) end: u64,
    /// `None` if the header is damaged.
    pub(super) header: Option<Header>,
    /// The entry's index. Without a header, it is inferred from the preceding record.
    pub(super) index: Option<u64>,
    pub(super) condition: Condition,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Intact {
        is_membership: bool,
    },
    /// The record's last pages are still zero, as after an interrupted write.
    Partial,
    /// The record looks complete, but a checksum fails.
    Damaged,
    /// Stands for a whole segment whose header is destroyed. It may have held any number of records.
    UnreadableSegment,
}

impl Found {
    pub(super) fn is_intact(&self) -> bool {
        matches!(self.condition, Condition::Intact { .. })
    }

    pub(super) fn unreadable_segment(bytes: u64) -> Self {
        Self { offset: 0, end: bytes, header: None, index: None, condition: Condition::UnreadableSegment }
    }
}

/// Returns the records that carry `mark`, in file order. The scan continues past damage.
///
/// # Errors
/// Returns the format of a record that this program does not support.
pub(super) fn scan(bytes: &[u8], mark: u64) -> Result<Vec<Found>, u16> {
    let mut found: Vec<Found> = Vec::new();
    let mut at = FIRST_RECORD as usize;
    // The only offset at which a damaged header can be recognized.
    let mut next_record = at;
    while let Some(rest) = bytes.get(at..).filter(|rest| rest.len() >= HEADER_BYTES) {
        match Header::find(rest, mark) {
            ParsedHeader::Newer(format) => return Err(format),
            ParsedHeader::Header(header) => {
                let length = HEADER_BYTES + header.length as usize;
                let condition = match rest.get(HEADER_BYTES..length) {
                    Some(data) if header.matches_data(data) => {
                        Condition::Intact { is_membership: payload::is_membership(data) }
                    }
                    Some(_) | None => unreadable(bytes, at, length),
                };
                let (offset, index) = (at as u64, Some(header.index));
                at += length.next_multiple_of(ALIGN);
                next_record = at;
                found.push(Found { offset, end: at as u64, header: Some(header), index, condition });
            }
            ParsedHeader::Invalid => {
                if at == next_record && Header::is_damaged(rest, mark) {
                    found.push(Found {
                        offset: at as u64,
                        end: bytes.len().min(at + HEADER_BYTES + LOG_RECORD_BYTES_MAX) as u64,
                        header: None,
                        index: found.last().and_then(|previous| previous.index?.checked_add(1)),
                        condition: unreadable(bytes, at, HEADER_BYTES),
                    });
                }
                at += ALIGN;
            }
        }
    }
    Ok(found)
}

/// Classifies the `length` bytes at `at`, whose checksum failed.
fn unreadable(bytes: &[u8], at: usize, length: usize) -> Condition {
    let last_page = (at + length - UNWRITTEN_BYTES_MIN) / PAGE_BYTES * PAGE_BYTES;
    // Comparing blocks is much faster than comparing bytes, and a segment ends in megabytes of zeros.
    static ZEROS: [u8; 4096] = [0; 4096];
    let is_zero = |rest: &[u8]| rest.chunks(ZEROS.len()).all(|block| ZEROS.starts_with(block));
    match last_page > at && bytes.get(last_page..at + length).is_some_and(is_zero) {
        true => Condition::Partial,
        false => Condition::Damaged,
    }
}
