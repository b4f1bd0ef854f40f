//! Decides which volumes change tier, and advances and ends all moves.

pub(crate) mod cleanup;
pub(crate) mod jobs;
pub(crate) mod progress;
pub(crate) mod tiers;
