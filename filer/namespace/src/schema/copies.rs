//! The row of a copy, with the state of its shipment to the off-site bucket.

use hay_common::ids::ContentHash;
use hay_common::model::Copy;
use hay_common::offsite::Placement;
use hay_metadata::offsite::PlacedContent;
use serde::{Deserialize, Serialize};

use super::values::{DecodeRowError, Row, decode_current, decode_fields, encode_fields};

/// A copy of a content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyRow {
    /// The copy's location, encoding and state.
    pub copy: Copy,
    /// The secret's id, if the copy is encrypted with a tenant's own secret.
    pub key: Option<u128>,
    pub shipment: Option<Shipment>,
}

/// How far a copy has got on its way to the off-site bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shipment {
    /// It has a row in the shipping queue, under this epoch.
    Queued(u64),
    Placed(Placement),
}

impl CopyRow {
    pub fn new(copy: Copy) -> Self {
        Self { copy, key: None, shipment: None }
    }

    /// The copy's bytes in the bucket that the store ships to, or has shipped to.
    pub fn placed(&self, hash: ContentHash) -> Option<PlacedContent> {
        let Some(Shipment::Placed(placement)) = self.shipment else { return None };
        Some(PlacedContent { hash, placement, stored_bytes: self.copy.stored_bytes })
    }
}

impl Row for CopyRow {
    const NAME: &'static str = "copy";
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        match self.shipment {
            None => encode_fields(1, &(self.copy, self.key), 0),
            Some(_) => encode_fields(Self::VERSION, self, 0),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes {
            [1, rest @ ..] => {
                decode_fields(Self::NAME, rest).map(|(copy, key)| Self { copy, key, shipment: None })
            }
            _ => decode_current(bytes),
        }
    }
}
