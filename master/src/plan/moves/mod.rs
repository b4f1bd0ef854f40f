//! Decides which volumes change tier, and advances and ends all moves.
//!
//! Repairs go first, then drains, moves out of full directories, other tier moves, and placement and balance moves.
//! Repairs and drains abort copies of lower priority whose servers they need.

pub(crate) mod cleanup;
pub(crate) mod jobs;
pub(crate) mod progress;
pub(crate) mod tiers;
