//! What is kept of what tenants used, of who pays for what, and of contents that came by shares. See [`super::keys`] and [`super::values`].

use std::ops::Range;

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, HASH_BYTES, ID_BYTES, Key, key, under};
use super::values::{DecodeRowError, Row, decode_current};

/// How tenants are charged.
pub fn charging() -> Key {
    key(Family::Charging, &[])
}

/// What a tenant used on the day that began at `day_ms`.
pub fn usage_day(day_ms: u64, tenant: TenantId) -> Key {
    key(Family::UsageDay, &[&day_ms.to_be_bytes(), tenant.as_bytes()])
}

/// All contents that a tenant has.
pub fn owned(tenant: TenantId) -> Range<Key> {
    under(key(Family::Own, &[tenant.as_bytes()]))
}

/// The content in a key of [`super::keys::own`].
pub fn owned_content(key: &[u8]) -> Option<ContentHash> {
    ContentHash::from_slice(key.get(1 + ID_BYTES..)?)
}

/// From which side a tenant sees a content that came by a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Side {
    /// It has it from another tenant.
    From = 0,
    /// Another tenant has it from it.
    To = 1,
}

/// A content that `tenant` has in common with another one, by a share.
pub fn shared_content(tenant: TenantId, side: Side, hash: &ContentHash, other: TenantId) -> Key {
    key(Family::SharedContent, &[tenant.as_bytes(), &[side as u8], &hash.0, other.as_bytes()])
}

/// All of them from one side, or those with one content.
pub fn shared_contents(tenant: TenantId, side: Side, hash: Option<&ContentHash>) -> Range<Key> {
    let hash = hash.map_or(&[][..], |hash| &hash.0);
    under(key(Family::SharedContent, &[tenant.as_bytes(), &[side as u8], hash]))
}

/// What comes after the side in a key of [`shared_content`]: a place among them.
pub fn shared_place(key: &[u8]) -> &[u8] {
    key.get(1 + ID_BYTES + 1..).unwrap_or_default()
}

/// The content and the other tenant in a key of [`shared_content`].
pub fn shared_with(key: &[u8]) -> Option<(ContentHash, TenantId)> {
    let (hash, other) = shared_place(key).split_at_checked(HASH_BYTES)?;
    Some((ContentHash::from_slice(hash)?, TenantId::from_slice(other)?))
}

/// What a tenant has of a content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnRow {
    /// Entries and chunks of manifests that count on it. Never 0.
    pub references: u64,
    /// Bytes of the content.
    pub size: u32,
    /// The copy that is read.
    pub copy: CopyId,
    /// Since when the tenant has it, in ms. 0: since before anybody noted that.
    pub since_ms: u64,
    /// The tenant that it was imported from, if it was.
    pub from: Option<TenantId>,
}

impl OwnRow {
    /// With one reference.
    pub fn new(size: u32, copy: CopyId, since_ms: u64) -> Self {
        Self { references: 1, size, copy, since_ms, from: None }
    }
}

impl Row for OwnRow {
    const NAME: &'static str = "own";
    const VERSION: u8 = 2;

    /// Where nobody noted since when it is version 1 as ever: older filers beside this one write the same.
    fn encode(&self) -> Vec<u8> {
        let Self { references, size, copy, since_ms, from } = self;
        let start = |version| {
            let mut bytes = Vec::with_capacity(64);
            bytes.push(version);
            bytes
        };
        let encoded = match (since_ms, from) {
            (0, None) => postcard::to_extend(&(references, size, copy), start(1)),
            _ => postcard::to_extend(self, start(Self::VERSION)),
        };
        // Growing a Vec can't fail, and postcard refuses none of these types.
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

/// What a tenant used on a day, or has since it began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Day {
    /// Bytes of its files, times the milliseconds for which it had them.
    pub stored: u128,
    /// The same of bytes that it pays for.
    pub charged: u128,
    /// Bytes of its files when the day ended.
    pub bytes: u64,
    /// Its files when the day ended.
    pub files: u64,
    /// Bytes that it imported from others.
    pub shared_in: u64,
    /// Bytes that others imported from it.
    pub shared_out: u64,
}

/// Counts what a tenant uses. Stands in the row of its usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meter {
    /// Up to this log time all is counted.
    pub until_ms: u64,
    /// Since the day of that began.
    pub day: Day,
    /// So many bytes it pays for; `None`: for those of its files.
    pub paid: Option<u64>,
    /// Which reckoning that is from. 0: none.
    pub round: u64,
    /// What a further one has found so far.
    pub found: Option<Found>,
}

impl Meter {
    /// One that begins at a log time.
    pub fn since(ms: u64) -> Self {
        Self { until_ms: ms, day: Day::default(), paid: None, round: 0, found: None }
    }
}

/// What a tenant pays for by a reckoning that is under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    /// Which reckoning.
    pub round: u64,
    /// Bytes.
    pub bytes: u64,
}

/// How tenants are charged, and how far it is known what that comes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChargingRow {
    /// What administrators want.
    pub mode: Charging,
    /// Reckonings have numbers: the last that was begun.
    pub begun: u64,
    /// The last that came to its end, or what took its place. Tenants pay what it says.
    pub done: u64,
    /// How that charges.
    pub by: Charging,
    /// When that was, in log time.
    pub done_ms: u64,
    /// Where the one is that is under way.
    pub at: Option<Place>,
}

/// Where a reckoning is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// Which.
    pub round: u64,
    /// What comes before this content is reckoned.
    pub from: ContentHash,
    /// So many commands have told already what those from there on cost.
    pub part: u32,
}

/// Whom a share lets in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShareType {
    /// Any tenant that has the reference.
    Public,
    /// Those that it names.
    Explicit,
    /// The members of a shared namespace. No row says so: the namespace has the content itself.
    Consortium,
}

impl ShareType {
    /// What people call it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Explicit => "explicit",
            Self::Consortium => "consortium",
        }
    }
}

/// A content that one tenant has from another. Either has such a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedContentRow {
    /// Bytes of the content.
    pub size: u32,
    /// By what share it came.
    pub by: ShareType,
    /// When, in ms.
    pub since_ms: u64,
}

impl Row for Day {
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
    use crate::schema::keys::own;

    const T: &str = "11111111111141119111111111111111";
    const M: &str = "2222222222224222a222222222222222";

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
            (hex(shared_place(&shared)), shared_with(&shared)),
            (format!("{h}{M}"), Some((hash, other)))
        );
        assert!(shared_contents(tenant, Side::To, Some(&hash)).contains(&shared));
        assert!(!shared_contents(tenant, Side::From, None).contains(&shared));
        assert_eq!(owned_content(&own(tenant, &hash)), Some(hash));

        let day = Day { stored: 1 << 70, charged: 300, bytes: 5, files: 2, shared_in: 7, shared_out: 1 };
        check(day, "01 8080808080808080808001 ac02 05 02 07 01");
        check(ChargingRow::default(), "01 00 00 00 00 00 00");
        let at = Some(Place { round: 3, from: hash, part: 1 });
        let row = ChargingRow {
            mode: Charging::Split,
            begun: 3,
            done: 2,
            by: Charging::FirstOwner,
            done_ms: 300,
            at,
        };
        check(row, &format!("01 02 03 02 01 ac02 01 03 {h} 01"));
        check(SharedContentRow { size: 300, by: ShareType::Explicit, since_ms: 5 }, "01 ac02 01 05");

        let copy = CopyId::from_random(u128::MAX / 15 * 2);
        let row = OwnRow { references: 2, ..OwnRow::new(300, copy, 0) };
        check(row, &format!("01 02 ac02 10{M}"));
        check(OwnRow { since_ms: 5, from: Some(tenant), ..row }, &format!("02 02 ac02 10{M} 05 01 10{T}"));
    }
}
