//! What is kept of small contents that are in no volume yet. See [`super::values`].

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::Codec;
use hay_common::staged::StagedData;
use serde::{Deserialize, Serialize};

use super::often::often;
use super::values::Row;

/// How much is staged, changed in the same write as what it counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StagingRow {
    /// The number that the next copy gets. None is used twice.
    pub next: u64,
    /// Copies.
    pub contents: u64,
    /// The sum of their stored bytes.
    pub bytes: u64,
}

/// A copy that is in no volume yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedRow {
    /// Of which content.
    pub hash: ContentHash,
    /// Which copy.
    pub copy: CopyId,
    /// How its data are coded.
    pub codec: Codec,
    /// What its needle will hold.
    pub data: StagedData,
}

impl Row for StagingRow {
    const NAME: &'static str = "staging";
    often!(Staging);
}

impl Row for StagedRow {
    const NAME: &'static str = "staged";

    fn content_bytes(&self) -> usize {
        self.data.length() as usize
    }
}
