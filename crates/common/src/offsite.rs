//! Names of the off-site copy that the metadata and the services share (docs/design/offsite.md).

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a data object, or a stream of metadata objects. Ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectId {
    /// The number of the next recovery point at the time of the upload. No earlier point needs the object.
    pub point: u32,
    pub nonce: [u8; 12],
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{}", self.point, hex::encode(self.nonce))
    }
}

impl ObjectId {
    pub fn parse(text: &str) -> Option<Self> {
        let (point, nonce) = text.split_once('-')?;
        Some(Self { point: point.parse().ok()?, nonce: hex::decode(nonce).ok()?.try_into().ok()? })
    }
}

/// Where a copy's bytes start in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub object: ObjectId,
    pub offset: u32,
}
