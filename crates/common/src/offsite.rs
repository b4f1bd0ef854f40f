//! Names of the off-site copy that the metadata and the services share (docs/design/recovery.md).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ids::VolumeId;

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

/// Where lost data was kept. Rows and JSON have only a volume id, so the off-site copy is written as an id that
/// masters never assign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossSite {
    Volume(VolumeId),
    /// The bucket from which the store was restored.
    Offsite,
}

impl LossSite {
    const OFFSITE_ID: VolumeId = VolumeId(u32::MAX);
    const OFFSITE_NAME: &str = "offsite";
}

impl From<VolumeId> for LossSite {
    fn from(id: VolumeId) -> Self {
        if id == Self::OFFSITE_ID { Self::Offsite } else { Self::Volume(id) }
    }
}

impl From<LossSite> for VolumeId {
    fn from(site: LossSite) -> Self {
        match site {
            LossSite::Volume(id) => id,
            LossSite::Offsite => LossSite::OFFSITE_ID,
        }
    }
}

impl fmt::Display for LossSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(id) => id.0.fmt(f),
            Self::Offsite => f.pad(Self::OFFSITE_NAME),
        }
    }
}

impl FromStr for LossSite {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.eq_ignore_ascii_case(Self::OFFSITE_NAME) {
            return Ok(Self::Offsite);
        }
        text.parse().map(|id| VolumeId(id).into()).map_err(|_| "expected a volume id, or `offsite`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsite_site_has_a_name_and_keeps_its_number() {
        for text in ["offsite", "Offsite", "4294967295"] {
            assert_eq!(text.parse(), Ok(LossSite::Offsite));
        }
        assert_eq!(VolumeId::from(LossSite::Offsite), VolumeId(4_294_967_295));
        assert_eq!(LossSite::Offsite.to_string(), "offsite");
        assert_eq!("7".parse(), Ok(LossSite::Volume(VolumeId(7))));
        assert!("4294967296".parse::<LossSite>().is_err());
    }
}
