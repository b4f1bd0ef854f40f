//! Downloads: chunks are located, read from volume servers that verify them, and streamed with bounded
//! read-ahead.
//!
//! A *part* is the data of one internal RPC message. A *piece* is one buffer handed to the HTTP connection:
//! a whole part for a fast client, and at most `DOWNLOAD_PIECE_BYTES` for a slow one or when memory is scarce.

pub(crate) mod cache;
pub(crate) mod cold;
pub(crate) mod downloader;
pub(crate) mod path;
pub(crate) mod plan;
pub(crate) mod prefetch;
pub(crate) mod producer;
pub(crate) mod reader;
pub(crate) mod stream;
pub(crate) mod tiers;
pub(crate) mod weights;
