//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

/// Maximum number of corrupt needles whose offsets are recorded per volume. The volume may have more.
pub const DAMAGED_NEEDLES_MAX: usize = 1_024;
/// Maximum number of corrupt ranges that a replay lists. The rest are only counted.
pub(crate) const LISTED_RANGES_MAX: usize = 16;
