//! A volume server's part in erasure coding. See docs/design/volumes.md.
//!
//! - A *stripe* is the set of shards that one attempt to code a volume has produced.
//! - A *row* is the same range of every shard.
//! - An *index server* holds a coded volume's stubs, which point into the shards, and serves its reads.

mod check;
mod client;
mod encode;
mod index;
pub(crate) mod jobs;
mod rebuild;
mod scan;

pub(crate) use client::ShardClient;
pub(crate) use encode::{Encoding, stub_needle};
pub(crate) use index::Coded;
pub(crate) use rebuild::rebuild;
pub(crate) use scan::StripeScan;

use hay_common::error::{ErrorCode, Failure};

fn unavailable(cause: impl ToString) -> Failure {
    Failure::new(ErrorCode::Unavailable, cause.to_string())
}
