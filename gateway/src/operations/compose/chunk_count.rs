//! Limits the number of chunks in a composed file.

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_CHUNKS_MAX, UPLOAD_PIECE_BYTES_MIN};

use super::source::Segment;
use crate::limits::DELTA_SHORT_CHUNKS_MAX;

/// A delta's chunks are never merged, so they could otherwise take far more metadata than the quota accounts for.
pub(super) fn delta_chunks_max(size: u64) -> u64 {
    (size.div_ceil(UPLOAD_PIECE_BYTES_MIN as u64) + DELTA_SHORT_CHUNKS_MAX).min(FILE_CHUNKS_MAX.into())
}

pub(super) fn check_chunk_count(count: u64, count_max: u64) -> Result<(), Failure> {
    if count > count_max {
        let message = format!("the file exceeds the limit of {count_max} chunks");
        return Err(Failure::new(ErrorCode::TooLarge, message));
    }
    Ok(())
}

/// Refuses a delta that is certain to have too many chunks, because no two of its segments share one. The sources'
/// own chunks may add more, which only building the file shows.
pub(crate) fn check_delta_segments(segments: &[Segment]) -> Result<(), Failure> {
    let size = segments.iter().map(Segment::size).fold(0, u64::saturating_add);
    let count_min: u64 = segments.iter().map(|segment| segment.size().div_ceil(CHUNK_BYTES_MAX as u64)).sum();
    check_chunk_count(count_min, delta_chunks_max(size))
}
