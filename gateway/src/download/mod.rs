//! Downloads: chunks are located, read from volume servers that verify them, and streamed with bounded
//! read-ahead.
//!
//! A *part* is the data of one internal RPC message. A *piece* is one buffer handed to the HTTP connection:
//! a whole part, or a smaller copy from it when memory is scarce.

pub(crate) mod cache;
pub(crate) mod downloader;
pub(crate) mod multipart;
pub(crate) mod plan;
pub(crate) mod prefetch;
pub(crate) mod producer;
pub(crate) mod reader;
pub(crate) mod stream;
pub(crate) mod tiers;
pub(crate) mod weights;
