//! Downloads: chunks are located, read from volume servers that verify them, and streamed with bounded
//! read-ahead.

pub(crate) mod multipart;
pub(crate) mod plan;
pub(crate) mod prefetch;
pub(crate) mod producer;
pub(crate) mod reader;
pub(crate) mod stream;
pub(crate) mod tiers;
pub(crate) mod weights;
