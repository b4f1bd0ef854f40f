//! Chooses the parts of a multipart copy. Equal parts give an equal ETag.

use std::ops::Range;

use hay_metadata::s3::{PART_BYTES_MAX, PART_BYTES_MIN, PART_NUMBER_MAX};

/// A multiple of the target's chunk size, so that the completion need not store the data again.
const DEFAULT_PART_BYTES: u64 = 64 << 20;

/// Returns the source's own parts, if they add up to `size` and the target accepts them.
pub(crate) fn original(size: u64, part_sizes: &[u64]) -> Option<Vec<Range<u64>>> {
    let (_, leading) = part_sizes.split_last()?;
    let is_valid = part_sizes.len() <= PART_NUMBER_MAX.into()
        && part_sizes.iter().all(|bytes| *bytes <= PART_BYTES_MAX)
        && leading.iter().all(|bytes| *bytes >= PART_BYTES_MIN)
        && part_sizes.iter().sum::<u64>() == size;
    let mut end = 0;
    let ranges = part_sizes.iter().map(|bytes| {
        end += bytes;
        end - bytes..end
    });
    is_valid.then(|| ranges.collect())
}

/// Returns at least one part, all but the last of one size.
pub(crate) fn even(size: u64) -> Vec<Range<u64>> {
    let part_bytes = size.div_ceil(PART_NUMBER_MAX.into()).max(1).next_multiple_of(DEFAULT_PART_BYTES);
    let starts = (0..size.div_ceil(part_bytes).max(1)).map(|index| index * part_bytes);
    starts.map(|start| start..size.min(start.saturating_add(part_bytes))).collect()
}
