//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

/// Damaged needles of one volume whose places are remembered; there may be more.
pub const DAMAGED_NEEDLES_MAX: usize = 1_024;
