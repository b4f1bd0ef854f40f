//! Reads from the off-site copy.

use std::ops::Range;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_metadata::offsite::PlacedContent;
use hay_metadata::requests::ReadOffsite;

use super::{FilerClient, NO_CALLER};

impl FilerClient {
    /// Reads a range of a restored copy from the bucket. The range must fit one RPC part.
    pub async fn read_offsite(&self, content: PlacedContent, range: Range<u32>) -> Result<Bytes, Failure> {
        let data = self.call(NO_CALLER, ReadOffsite { content, range }).await?;
        let text = "the filer's reply about the off-site copy is invalid; try again";
        data.verified().cloned().ok_or_else(|| Failure::new(ErrorCode::Unavailable, text))
    }
}
