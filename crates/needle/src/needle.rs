//! Reading one needle's record: every checksum, and that it is the one asked for.

use hay_common::ids::{Cookie, NeedleKey};

use crate::sums::{StoredSums, front_len};
use crate::{HEADER_BYTES, Header, HeaderError, NeedleHeader, Seeds};

/// Why the bytes read for a needle are not that needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NeedleError {
    /// The header can't be used.
    #[error("{0}")]
    Header(HeaderError),
    /// A whole record, but of something else: what the index held was the hash of another name.
    #[error("another record stands there")]
    Other,
    /// Shorter than the header says.
    #[error("the record is cut short")]
    Short,
    /// A checksum of the data does not fit.
    #[error("the data's checksum does not match")]
    Data,
}

/// The beginning of a needle's record, with what its data are checked by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Front<'a> {
    /// Its header.
    pub needle: NeedleHeader,
    /// Its sums.
    pub sums: StoredSums<'a>,
}

impl<'a> Front<'a> {
    /// Reads header and sums of the needle of that name, whose record begins at `offset` and with `record`.
    ///
    /// # Errors
    /// Damage, and a record of another identity, are told apart.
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
                let sums = StoredSums::new(checksum, needle.length, rest).ok_or(NeedleError::Short)?;
                Ok(Self { needle, sums })
            }
            _ => Err(NeedleError::Other),
        }
    }

    /// The whole data, checked, where `record` holds them.
    ///
    /// # Errors
    /// `Short`, `Data`.
    #[inline]
    pub fn data(&self, record: &'a [u8]) -> Result<&'a [u8], NeedleError> {
        let start = front_len(self.needle.length);
        let data = record.get(start..start + self.needle.length as usize).ok_or(NeedleError::Short)?;
        if self.sums.fit(0, data) { Ok(data) } else { Err(NeedleError::Data) }
    }
}
