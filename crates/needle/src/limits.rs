//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

/// Maximum number of corrupt needles whose offsets are recorded per volume. The volume may have more.
pub const DAMAGED_NEEDLES_MAX: usize = 1_024;
