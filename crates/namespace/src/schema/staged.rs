//! Values for staged contents: small contents kept in the metadata until they are moved to a volume. See
//! [`super::values`].
//!
//! A *content* is a chunk of file data, identified by its hash; a *copy* is one stored instance of it.

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::Codec;
use hay_common::staged::StagedData;
use serde::{Deserialize, Serialize};

use super::hot_rows::hot_row;
use super::values::Row;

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
}

impl Row for StagingRow {
    const NAME: &'static str = "staging";
    hot_row!(Staging);
}

impl Row for StagedRow {
    const NAME: &'static str = "staged";

    fn content_bytes(&self) -> usize {
        self.data.length() as usize
    }
}
