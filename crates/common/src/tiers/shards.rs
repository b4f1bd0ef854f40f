//! What masters and volume servers exchange about the shards of erasure-coded volumes.
//!
//! A *stripe* is the set of shards that one attempt to code a volume has produced.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Scheme;
use crate::ids::VolumeId;
use crate::model::SizeClass;

/// Identifies a stripe. It is never reused, not even by new masters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StripeId(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId {
    pub volume: VolumeId,
    pub stripe: StripeId,
    /// The data shards come first.
    pub number: u8,
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shard {} of volume {}", self.number, self.volume)
    }
}

/// What every shard records about its stripe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StripeSummary {
    pub scheme: Scheme,
    pub class: SizeClass,
    /// The total length of the needles' data.
    pub data_bytes: u64,
}

/// Where the shards of a stripe are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StripeLayout {
    pub volume: VolumeId,
    pub stripe: StripeId,
    pub scheme: Scheme,
    /// As in [`StripeSummary`]. 0 while the volume is being coded.
    pub data_bytes: u64,
    /// The address of each shard's server.
    pub addresses: Vec<String>,
}

impl StripeLayout {
    pub fn shard(&self, number: usize) -> ShardId {
        ShardId { volume: self.volume, stripe: self.stripe, number: number as u8 }
    }
}

/// How the new replica of a coded volume's index gets its stubs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexSource {
    /// It copies another replica of the index.
    Copy,
    /// It writes the shards from the full replicas.
    Encode,
    /// It reads the shards, because no other index is intact.
    Restore,
}

/// A server's report of one shard file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardReport {
    pub id: ShardId,
    /// The number of the rebuild that wrote the file. 0 for the original.
    pub generation: u64,
    pub size_bytes: u64,
    /// `None` if the file is unfinished or its header is corrupt.
    pub summary: Option<StripeSummary>,
    pub is_corrupt: bool,
    /// The generation of the last rebuild on this server, and its error, if it failed.
    pub failed_rebuild: Option<(u64, String)>,
}

impl ShardReport {
    pub fn is_intact(&self) -> bool {
        self.summary.is_some() && !self.is_corrupt
    }
}

/// A master's command about a shard. It is repeated until a report shows its effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardCommand {
    /// Copy the shard to this server, and reconstruct what cannot be copied. Without a rate limit, use idle capacity.
    Rebuild { layout: StripeLayout, number: u8, generation: u64, bytes_per_s: Option<u64> },
    /// Delete the shard's files, except those of a later generation.
    Delete { id: ShardId, generation: u64 },
}
