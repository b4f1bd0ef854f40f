//! Decodes one needle's record, verifying its checksums and its name.

use hay_common::ids::{Cookie, NeedleKey};

use crate::checksums::{StoredChecksums, prefix_len};
use crate::{HEADER_BYTES, Header, HeaderError, NeedleHeader, Seeds};

/// Why the bytes read are not the requested needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NeedleError {
    /// The header is invalid.
    #[error("{0}")]
    Header(HeaderError),
    /// The header is valid but belongs to another record: a hash collision in the index.
    #[error("the offset holds a different record")]
    DifferentNeedle,
    /// The record is shorter than its header specifies.
    #[error("the record is truncated")]
    Short,
    /// A block checksum does not match.
    #[error("the data's checksum does not match")]
    Data,
}

/// The part of a needle's record before the data: the header and block checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedlePrefix<'a> {
    pub needle: NeedleHeader,
    pub checksums: StoredChecksums<'a>,
}

impl<'a> NeedlePrefix<'a> {
    /// Decodes the header and block checksums of the named needle. `record` holds the bytes at file offset
    /// `offset`.
    ///
    /// # Errors
    /// Returns `Other` for a valid header of another record, and `Header` or `Short` for corruption.
    #[inline]
    pub fn decode(
        record: &'a [u8],
        seeds: Seeds,
        offset: u64,
        key: NeedleKey,
        cookie: Cookie,
    ) -> Result<Self, NeedleError> {
        let (head, rest) = record.split_first_chunk::<HEADER_BYTES>().ok_or(NeedleError::Short)?;
        let (header, checksum) = Header::decode(head, seeds, offset).map_err(NeedleError::Header)?;
        match header {
            Header::Needle(needle) if needle.key == key && needle.cookie == cookie => {
                let checksums =
                    StoredChecksums::new(checksum, needle.length, rest).ok_or(NeedleError::Short)?;
                Ok(Self { needle, checksums })
            }
            _ => Err(NeedleError::DifferentNeedle),
        }
    }

    /// Verifies and returns the needle's data. `record` must hold the whole record.
    #[inline]
    pub fn data(&self, record: &'a [u8]) -> Result<&'a [u8], NeedleError> {
        let start = prefix_len(self.needle.length);
        let data = record.get(start..start + self.needle.length as usize).ok_or(NeedleError::Short)?;
        if self.checksums.verify(0, data) { Ok(data) } else { Err(NeedleError::Data) }
    }
}
