//! Keys and values of location hints. See [`crate::tree::hints`].

use hay_common::ids::{Cookie, CopyId, TenantId, VolumeId};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::values::{Attribute, EntryRow, Row};
use crate::limits::HINTED_READ_BYTES_MAX;

/// The copy that held a single-chunk file's content when the hint was written. The id and the cookie are
/// random, so they are shortest as plain bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocationHint {
    copy: [u8; 16],
    volume: VolumeId,
    cookie: [u8; 4],
    codec: Codec,
    stored_bytes: u32,
}

impl LocationHint {
    /// Returns `None` unless the copy is live, unencrypted, in a volume and read in one part.
    pub fn of(chunk: &Chunk, copy: &Copy) -> Option<Self> {
        let Copy { id, location, codec, stored_bytes, state } = *copy;
        let Location::Volume { volume, cookie } = location else { return None };
        let hint = Self { copy: *id.as_bytes(), volume, cookie: cookie.0.to_be_bytes(), codec, stored_bytes };
        let is_usable = state == CopyState::Live && codec.encryption_params().is_none();
        (is_usable && is_read_in_one_part(chunk, copy)).then_some(hint)
    }

    fn to_copy(self) -> Option<Copy> {
        let Self { copy, volume, cookie, codec, stored_bytes } = self;
        let location = Location::Volume { volume, cookie: Cookie(u32::from_be_bytes(cookie)) };
        Some(Copy { id: CopyId::from_slice(&copy)?, location, codec, stored_bytes, state: CopyState::Live })
    }
}

/// A part of a compressed chunk counts both its stored and its decoded bytes.
pub(crate) fn is_read_in_one_part(chunk: &Chunk, copy: &Copy) -> bool {
    let compressed_bytes = if copy.codec == Codec::PLAIN { 0 } else { copy.stored_bytes };
    chunk.size.saturating_add(compressed_bytes) as usize <= HINTED_READ_BYTES_MAX
}

impl EntryRow {
    pub fn hint(&self) -> Option<LocationHint> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::LocationHint(hint) => Some(*hint),
            _ => None,
        })
    }

    /// The copy that the hint describes. It may have been deleted since.
    pub fn hinted_copy(&self) -> Option<Copy> {
        self.hint()?.to_copy()
    }

    /// Replaces or removes the hint.
    pub fn set_hint(&mut self, hint: Option<LocationHint>) {
        self.attributes.retain(|attribute| !matches!(attribute, Attribute::LocationHint(_)));
        self.attributes.extend(hint.map(Attribute::LocationHint));
    }
}

/// Identifies a file among all trees.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FilePath {
    pub tenant: TenantId,
    pub path: String,
}

impl FilePath {
    /// The key of the file's entry, unless a rename is pending.
    pub fn key(&self) -> Key {
        super::keys::entry(self.tenant, self.path.as_bytes())
    }
}

/// The cursor of the scan that adds hints to older entries. The row is removed when the scan ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintScanRow {
    /// The entry key at which the scan continues.
    pub next: Key,
}

impl Row for HintScanRow {
    const NAME: &'static str = "hint-scan";
}

/// The key of [`HintScanRow`].
pub fn hint_scan() -> Key {
    key(Family::HintScan, &[])
}
