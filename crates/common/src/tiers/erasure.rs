//! The settings of erasure coding, and its status as operators see it. See docs/design/volumes.md.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::NodeId;

/// The most data shards of a volume. The encoder buffers up to one needle for each.
const DATA_SHARDS_MAX: u8 = 16;
/// The most parity shards of a volume.
const PARITY_SHARDS_MAX: u8 = 4;

/// The numbers of data and parity shards, written `K+M`. Any K shards hold all data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Scheme {
    data: u8,
    parity: u8,
}

impl Scheme {
    /// Returns `None` if a number is out of range.
    pub fn new(data: u8, parity: u8) -> Option<Self> {
        ((2..=DATA_SHARDS_MAX).contains(&data) && (1..=PARITY_SHARDS_MAX).contains(&parity))
            .then_some(Self { data, parity })
    }

    pub fn data(self) -> usize {
        self.data.into()
    }

    pub fn parity(self) -> usize {
        self.parity.into()
    }

    pub fn shards(self) -> usize {
        self.data() + self.parity()
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.data, self.parity)
    }
}

/// The setting `tiering.erasure`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Erasure {
    #[default]
    Off,
    /// The number of hosts decides the scheme.
    Auto,
    Fixed(Scheme),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "write off, auto, or a scheme such as 4+2, with 2 to {DATA_SHARDS_MAX} data shards and 1 to \
     {PARITY_SHARDS_MAX} parity shards"
)]
pub struct ParseErasureError;

impl FromStr for Erasure {
    type Err = ParseErasureError;

    fn from_str(text: &str) -> Result<Self, ParseErasureError> {
        let scheme = || {
            let (data, parity) = text.split_once('+')?;
            Scheme::new(data.trim().parse().ok()?, parity.trim().parse().ok()?)
        };
        match text.trim().to_ascii_lowercase().as_str() {
            // YAML 1.1 tools, such as Helm, turn an unquoted `off` into `false`.
            "off" | "false" => Ok(Self::Off),
            "auto" => Ok(Self::Auto),
            _ => scheme().map(Self::Fixed).ok_or(ParseErasureError),
        }
    }
}

impl fmt::Display for Erasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::Auto => f.write_str("auto"),
            Self::Fixed(scheme) => scheme.fmt(f),
        }
    }
}

/// The totals of all erasure-coded volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErasureStatus {
    /// `off`, `auto` or a scheme such as `4+2`.
    pub setting: String,
    /// The scheme that the next volume would get. Null if coding is off or no scheme fits.
    pub scheme: Option<String>,
    /// Why volumes stay replicated although coding is on.
    pub blocker: Option<String>,
    pub volumes: u32,
    /// Volumes that lack an intact shard, including the unreadable ones.
    pub volumes_degraded: u32,
    /// Volumes with fewer intact shards than data shards.
    pub volumes_unreadable: u32,
    pub shards: u32,
    /// Shards that are unavailable, missing or corrupt.
    pub shards_lost: u32,
    /// Shards that are being rebuilt or moved.
    pub shards_rebuilding: u32,
    /// How many more shards the most endangered volume can lose. Null if no volume is coded.
    pub tolerated_failures: Option<u32>,
    /// The size of the coded contents, counted once.
    pub data_bytes: u64,
    /// The size of all shards and indexes.
    pub stored_bytes: u64,
    /// How much more the volumes would occupy as replicas.
    pub saved_bytes: u64,
}

/// The shards of one erasure-coded volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeCoding {
    pub data_shards: u32,
    pub parity_shards: u32,
    /// How many more shards the volume can lose. Null if it has lost too many.
    pub tolerated_failures: Option<u32>,
    /// The size of all shards and indexes.
    pub stored_bytes: u64,
    /// How much more the volume would occupy as replicas.
    pub saved_bytes: u64,
    /// The data shards, then the parity shards.
    pub shards: Vec<ShardStatus>,
}

/// One shard of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ShardStatus {
    pub server: NodeId,
    pub address: String,
    pub host: String,
    /// 0 if unknown.
    pub size_bytes: u64,
    /// Null if the shard is intact.
    pub problem: Option<String>,
    /// The address of the server to which the shard is being rebuilt or moved.
    pub rebuilding_on: Option<String>,
}
