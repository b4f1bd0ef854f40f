//! Values for staged contents: small contents kept in the metadata until they are moved to a volume. See
//! [`super::values`].

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::Codec;
use hay_common::prefixed::encode_after;
use hay_common::staged::StagedData;
use serde::{Deserialize, Serialize};

use super::hints::FilePath;
use super::hot_rows::hot_row;
use super::values::{DecodeRowError, Row, decode_current};

/// The encoded size of a [`StagedRow`] without its data and path, rounded up.
const OTHER_FIELDS_BYTES_MAX: usize = 192;

/// The totals of the staged contents, updated in the same write as their rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StagingRow {
    /// The next staging number. Numbers are never reused.
    pub next: u64,
    /// Number of staged copies.
    pub contents: u64,
    /// The sum of their stored bytes.
    pub bytes: u64,
}

/// A staged copy with its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedRow {
    pub hash: ContentHash,
    pub copy: CopyId,
    /// The encoding of `data`.
    pub codec: Codec,
    /// The bytes that the copy's needle will hold.
    pub data: StagedData,
    /// The file that staged the copy, and that gets a location hint when the copy is packed.
    pub file: Option<FilePath>,
}

impl Row for StagingRow {
    const NAME: &'static str = "staging";
    hot_row!(Staging);
}

impl Row for StagedRow {
    const NAME: &'static str = "staged";
    const VERSION: u8 = 2;

    /// Uses version 1 for a row without a file, so that old logs replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let Self { hash, copy, codec, data, file } = self;
        let path_bytes = file.as_ref().map_or(0, |file| file.path.len());
        let mut bytes = Vec::with_capacity(OTHER_FIELDS_BYTES_MAX + data.length() as usize + path_bytes);
        let encoded = if file.is_some() {
            bytes.push(Self::VERSION);
            encode_after(bytes, self)
        } else {
            bytes.push(1);
            encode_after(bytes, &(hash, copy, codec, data))
        };
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((hash, copy, codec, data), [])) => Ok(Self { hash, copy, codec, data, file: None }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}
