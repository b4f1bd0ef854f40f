//! Keys and values for usage metering, charging and imported contents. See [`super::keys`] and
//! [`super::values`].

use std::ops::Range;

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, CopyId, ShareId, TenantId};
use hay_common::prefixed::encode_after;
use serde::{Deserialize, Serialize};

use super::keys::{Family, HASH_BYTES, ID_BYTES, Key, key, under};
use super::values::{DecodeRowError, Row, decode_current};

pub use hay_metadata::usage::{DailyUsage, Side};

/// The key of the `ChargingRow`.
pub fn charging() -> Key {
    key(Family::Charging, &[])
}

/// The key of a tenant's usage for the day that began at `day_ms`.
pub fn usage_day(day_ms: u64, tenant: TenantId) -> Key {
    super::invoices::tenant_day(Family::UsageDay, day_ms, tenant)
}

/// All contents that a tenant references.
pub fn owned(tenant: TenantId) -> Range<Key> {
    under(key(Family::ContentRef, &[tenant.as_bytes()]))
}

/// The content hash in a key of [`super::keys::content_ref`].
pub fn owned_content(key: &[u8]) -> Option<ContentHash> {
    ContentHash::from_slice(key.get(1 + ID_BYTES..)?)
}

/// The index key of a content imported between `tenant` and `other`. With `Side::From`, `tenant` imported it
/// from `other`. With `Side::To`, `tenant` exported it to `other`.
pub fn shared_content(tenant: TenantId, side: Side, hash: &ContentHash, other: TenantId) -> Key {
    key(Family::SharedContent, &[tenant.as_bytes(), &[side as u8], &hash.0, other.as_bytes()])
}

/// All of a tenant's index keys in one direction, optionally for one content.
pub fn shared_contents(tenant: TenantId, side: Side, hash: Option<&ContentHash>) -> Range<Key> {
    let hash = hash.map_or(&[][..], |hash| &hash.0);
    under(key(Family::SharedContent, &[tenant.as_bytes(), &[side as u8], hash]))
}

/// The part of a [`shared_content`] key after the direction, used as a cursor.
pub fn shared_cursor(key: &[u8]) -> &[u8] {
    key.get(1 + ID_BYTES + 1..).unwrap_or_default()
}

/// The content and the other tenant in a key of [`shared_content`].
pub fn shared_with(key: &[u8]) -> Option<(ContentHash, TenantId)> {
    let (hash, other) = shared_cursor(key).split_at_checked(HASH_BYTES)?;
    Some((ContentHash::from_slice(hash)?, TenantId::from_slice(other)?))
}

/// A tenant's references to one content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentRefRow {
    /// Number of entries and manifest chunks that reference the content. Never 0.
    pub references: u64,
    /// Size of the content in bytes.
    pub size: u32,
    /// The copy that the tenant reads.
    pub copy: CopyId,
    /// When the tenant acquired the content, in ms. 0 if that was before the time was recorded.
    pub since_ms: u64,
    /// The tenant from which the content was imported, if any.
    pub from: Option<TenantId>,
}

impl ContentRefRow {
    /// A row with one reference.
    pub fn new(size: u32, copy: CopyId, since_ms: u64) -> Self {
        Self { references: 1, size, copy, since_ms, from: None }
    }
}

impl Row for ContentRefRow {
    const NAME: &'static str = "content-reference";
    const VERSION: u8 = 2;

    /// A row without an acquisition time or origin is still encoded as version 1, so that old logs
    /// replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let Self { references, size, copy, since_ms, from } = self;
        let start = |version| {
            let mut bytes = Vec::with_capacity(64);
            bytes.push(version);
            bytes
        };
        let encoded = match (since_ms, from) {
            (0, None) => encode_after(start(1), &(references, size, copy)),
            _ => encode_after(start(Self::VERSION), self),
        };
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((references, size, copy), [])) => Ok(Self { references, ..Self::new(size, copy, 0) }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}

/// A tenant's usage meter. Part of its usage row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meter {
    /// The log time up to which usage has been counted.
    pub until_ms: u64,
    /// Usage since the start of the day that contains `until_ms`.
    pub day: DailyUsage,
    /// The chargeable bytes. `None` means the bytes of the tenant's own files.
    pub chargeable_bytes: Option<u64>,
    /// The charging round that produced `chargeable_bytes`, or 0 for none.
    pub round: u64,
    /// The partial result of a later round.
    pub pending: Option<PartialCharge>,
}

impl Meter {
    /// A meter that starts at log time `ms`.
    pub fn since(ms: u64) -> Self {
        Self { until_ms: ms, day: DailyUsage::default(), chargeable_bytes: None, round: 0, pending: None }
    }
}

/// A tenant's chargeable bytes so far in a charging round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartialCharge {
    pub round: u64,
    pub bytes: u64,
}

/// The charging mode and the progress of the charging rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChargingRow {
    /// The mode that administrators have set.
    pub mode: Charging,
    /// The number of the last round that was started.
    pub last_started: u64,
    /// The last round that completed, or a number allocated when the mode was set to `full`. Tenants are
    /// charged by its result.
    pub effective_round: u64,
    /// The mode of round `effective_round`.
    pub effective_mode: Charging,
    /// When round `effective_round` completed, on the replicated clock.
    pub effective_since_ms: u64,
    /// The cursor of the round in progress.
    pub cursor: Option<RoundCursor>,
}

/// The cursor of a charging round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundCursor {
    pub round: u64,
    /// All contents before this hash have been processed.
    pub from: ContentHash,
    /// Number of commands that have already recorded charges for the page that starts at `from`.
    pub part: u32,
}

/// Who may import from a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareType {
    /// Any tenant that has the reference.
    Public,
    /// Only the tenants that the share names.
    Explicit,
    /// The members of a shared namespace. No row has this type, because the namespace holds the content
    /// itself.
    Consortium,
}

impl ShareType {
    /// The name shown to users.
    pub fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Explicit => "explicit",
            Self::Consortium => "consortium",
        }
    }
}

/// A content that one tenant imported from another. Both tenants have such a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedContentRow {
    /// Size of the content in bytes.
    pub size: u32,
    /// The type of the share.
    pub share_type: ShareType,
    /// The time of the import, in ms.
    pub since_ms: u64,
}

/// A share through which a content was imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// The share's id, or `None` if importers keep their files after a revocation.
    pub revocable_share: Option<ShareId>,
    pub share_type: ShareType,
}

/// The value of a [`shared_content`] key. Version 1 is a bare [`SharedContentRow`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedRow {
    /// The first import.
    pub first: SharedContentRow,
    /// The shares of all imports. Empty if they are unknown.
    pub sources: Vec<Source>,
}

impl Row for ImportedRow {
    const NAME: &'static str = SharedContentRow::NAME;
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        if self.sources.is_empty() {
            return self.first.encode();
        }
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encode_after(vec![Self::VERSION], self).unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.first() {
            Some(1) => Ok(Self { first: SharedContentRow::decode(bytes)?, sources: Vec::new() }),
            _ => decode_current(bytes),
        }
    }
}

impl Row for DailyUsage {
    const NAME: &'static str = "usage-day";
}

impl Row for ChargingRow {
    const NAME: &'static str = "charging";
}

impl Row for SharedContentRow {
    const NAME: &'static str = "shared-content";
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::keys::content_ref;

    /// The first sample tenant id, in hex.
    const T: &str = "11111111111141119111111111111111";
    /// The second sample tenant id, also used as a copy and share id, in hex.
    const M: &str = "2222222222224222a222222222222222";

    /// The sample ids. `u128::MAX / 15 * digit` repeats one hex digit.
    fn ids() -> [TenantId; 2] {
        [1, 2].map(|digit| TenantId::from_random(u128::MAX / 15 * digit))
    }

    fn hex(bytes: impl AsRef<[u8]>) -> String {
        bytes.as_ref().iter().map(|b| format!("{b:02x}")).collect()
    }

    #[track_caller]
    fn check<R: Row + PartialEq + std::fmt::Debug>(row: R, expected: &str) {
        let encoded = row.encode();
        assert_eq!(hex(&encoded), expected.replace(' ', ""));
        for cut in 0..encoded.len() {
            assert!(R::decode(&encoded[..cut]).is_err(), "cut to {cut} bytes");
        }
        assert_eq!(R::decode(&encoded), Ok(row));
    }

    #[test]
    fn golden_charges() {
        let ([tenant, other], hash) = (ids(), ContentHash([0xab; 32]));
        let h = "ab".repeat(32);
        assert_eq!(hex(charging()), "1f");
        assert_eq!(hex(usage_day(0x0102_0304_0506, tenant)), format!("740000010203040506{T}"));
        let shared = shared_content(tenant, Side::To, &hash, other);
        assert_eq!(hex(&shared), format!("75{T}01{h}{M}"));
        assert_eq!(
            (hex(shared_cursor(&shared)), shared_with(&shared)),
            (format!("{h}{M}"), Some((hash, other)))
        );
        assert!(shared_contents(tenant, Side::To, Some(&hash)).contains(&shared));
        assert!(!shared_contents(tenant, Side::From, None).contains(&shared));
        assert_eq!(owned_content(&content_ref(tenant, &hash)), Some(hash));

        let day =
            DailyUsage { stored: 1 << 70, charged: 300, bytes: 5, files: 2, shared_in: 7, shared_out: 1 };
        check(day, "01 8080808080808080808001 ac02 05 02 07 01");
        check(ChargingRow::default(), "01 00 00 00 00 00 00");
        let cursor = Some(RoundCursor { round: 3, from: hash, part: 1 });
        let row = ChargingRow {
            mode: Charging::Split,
            last_started: 3,
            effective_round: 2,
            effective_mode: Charging::FirstOwner,
            effective_since_ms: 300,
            cursor,
        };
        check(row, &format!("01 02 03 02 01 ac02 01 03 {h} 01"));
        let first = SharedContentRow { size: 300, share_type: ShareType::Explicit, since_ms: 5 };
        check(first, "01 ac02 01 05");
        check(ImportedRow { first, sources: Vec::new() }, "01 ac02 01 05");
        let sources = vec![Source { revocable_share: Some(ShareId(other.0)), share_type: ShareType::Public }];
        check(ImportedRow { first, sources }, &format!("02 ac02 01 05 01 01 10{M} 00"));

        let copy = CopyId::from_random(u128::MAX / 15 * 2);
        let row = ContentRefRow { references: 2, ..ContentRefRow::new(300, copy, 0) };
        check(row, &format!("01 02 ac02 10{M}"));
        check(
            ContentRefRow { since_ms: 5, from: Some(tenant), ..row },
            &format!("02 02 ac02 10{M} 05 01 10{T}"),
        );
    }
}
