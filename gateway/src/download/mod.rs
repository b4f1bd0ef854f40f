//! Downloads: chunks are located, read from volume servers that verify them, and streamed with bounded
//! read-ahead.

pub(crate) mod ahead;
pub(crate) mod multipart;
pub(crate) mod needle;
pub(crate) mod plan;
pub(crate) mod pump;
pub(crate) mod relay;
pub(crate) mod tiers;
pub(crate) mod weights;
