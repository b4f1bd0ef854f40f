//! Usage reports, charges and references to contents.

use std::collections::BTreeMap;

use hay_common::charging::Charging;
use hay_common::ids::{CopyId, TenantId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};

use crate::timestamp::Timestamp;
use crate::volumes::TierBytes;

/// Usage over a period, rounded down to integers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Used")]
pub struct PeriodUsage {
    /// Bytes stored, multiplied by the hours for which they were stored.
    pub stored_byte_hours: u128,
    /// The byte-hours that the tenant is charged for under the charging policy.
    pub charged_byte_hours: u128,
    /// Size of the tenant's files at the end of the period.
    pub bytes: u64,
    pub files: u64,
    /// Bytes imported from other tenants.
    pub shared_in_bytes: u64,
    /// Bytes imported by other tenants.
    pub shared_out_bytes: u64,
    /// The charging policy that was in force: `full`, `first_owner`, `split`, or `unknown` for a time without a record.
    /// Several are joined in their order, as in `full+split`.
    pub charging: String,
    pub requests: u64,
    /// Bytes in the bodies of responses.
    pub sent_bytes: u64,
    /// Bytes in the bodies of requests.
    pub received_bytes: u64,
    /// An estimate of the size of the tenant's files in each tier, made once a day. A total has the latest one. Null if
    /// there is none, or the caller is no administrator.
    pub tier_bytes: Option<TierBytes>,
}

/// Usage on one day in UTC.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "UsedDay")]
pub struct DailyUsage {
    pub day: String,
    #[serde(flatten)]
    pub usage: PeriodUsage,
}

// Written by hand because serde cannot deserialize a `u128` inside a flattened field.
impl<'de> Deserialize<'de> for DailyUsage {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Flat {
            day: String,
            stored_byte_hours: u128,
            charged_byte_hours: u128,
            bytes: u64,
            files: u64,
            shared_in_bytes: u64,
            shared_out_bytes: u64,
            charging: String,
            requests: u64,
            sent_bytes: u64,
            received_bytes: u64,
            tier_bytes: Option<TierBytes>,
        }
        let flat = Flat::deserialize(deserializer)?;
        let usage = PeriodUsage {
            stored_byte_hours: flat.stored_byte_hours,
            charged_byte_hours: flat.charged_byte_hours,
            bytes: flat.bytes,
            files: flat.files,
            shared_in_bytes: flat.shared_in_bytes,
            shared_out_bytes: flat.shared_out_bytes,
            charging: flat.charging,
            requests: flat.requests,
            sent_bytes: flat.sent_bytes,
            received_bytes: flat.received_bytes,
            tier_bytes: flat.tier_bytes,
        };
        Ok(Self { day: flat.day, usage })
    }
}

/// A tenant's usage report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageReport {
    pub tenant: TenantId,
    /// The tenant's name, or null if the tenant has been deleted and fully removed.
    pub name: Option<String>,
    /// The last policy that was in force in the period, or the current one if that is unknown. Each day states its own.
    pub charging: Charging,
    pub from: String,
    pub to: String,
    pub days: Vec<DailyUsage>,
    /// The total over all days, summed before rounding.
    pub total: PeriodUsage,
}

/// A page of the usage of all tenants and shared namespaces, ordered by ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsageExport {
    pub from: String,
    pub to: String,
    pub tenants: Vec<ExportedUsage>,
    /// Pass this as `after`, with this page's `from` and `to`, to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// The usage of one tenant or shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExportedUsage {
    pub tenant: TenantId,
    /// The last name. That of a shared namespace is `shared/NAME`. Null if an older release removed the tenant.
    pub name: Option<String>,
    /// `tenant`, `namespace`, or `unknown` without a name.
    pub kind: String,
    pub deleted: bool,
    pub days: Vec<DailyUsage>,
    /// The total over all days, summed before rounding.
    pub total: PeriodUsage,
}

/// The charging policy, and the state of the job that calculates each tenant's charges under it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "HowCharged")]
pub struct ChargingStatus {
    /// The configured policy.
    pub charging: Charging,
    /// The policy that applies now. After a change, the old one applies until the charges are recalculated.
    pub in_force: Charging,
    /// When the charges were last calculated.
    #[serde(rename = "reckoned")]
    pub calculated_at: Option<Timestamp>,
    /// Whether the charges are being recalculated.
    #[serde(rename = "reckoning")]
    pub calculating: bool,
}

/// Sets the charging policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewCharging")]
#[serde(deny_unknown_fields)]
pub struct SetChargingRequest {
    pub charging: Charging,
}

/// A page of a file's content hashes, one per chunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FileContents")]
pub struct ContentHashPage {
    pub contents: Vec<String>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A content (the data of one chunk) and the tenants that reference it. `content_hash`, `ref_count` and
/// `tenant_refs` match the columns of the PostgreSQL view `content_refs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Content {
    pub content_hash: String,
    pub ref_count: u64,
    /// Reference counts, keyed by `tenant:NAME` or by a shared namespace's path.
    pub tenant_refs: BTreeMap<String, u64>,
    pub size: u32,
    pub charging: Charging,
    /// Bytes charged to each tenant or namespace.
    pub charged_bytes: BTreeMap<String, u64>,
    pub copies: Vec<ContentCopy>,
}

/// A separately stored instance of a content. The replicas of its volume count as one copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Copy")]
pub struct ContentCopy {
    pub id: CopyId,
    /// The volume that holds the copy, or null while it is held in the filer's metadata.
    pub volume: Option<VolumeId>,
    pub stored_bytes: u32,
    /// `live`, `condemned` (marked for deletion) or `damaged`.
    pub state: String,
    /// The tenants and namespaces that use this copy.
    pub tenants: Vec<String>,
}

/// A content that one tenant imported from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedContent {
    pub content_hash: String,
    pub size: u32,
    /// The ID of the other tenant, or of the shared namespace.
    pub tenant: TenantId,
    /// `explicit` if the share is restricted to certain tenants, `public` if it is not, or `consortium` for a
    /// shared namespace.
    pub share_type: String,
    pub since: Timestamp,
}

/// A page of contents exchanged through shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SharedContents")]
pub struct SharedContentPage {
    pub contents: Vec<SharedContent>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daily_usage_round_trips_beyond_64_bits() {
        let usage = PeriodUsage {
            stored_byte_hours: (1 << 65) + 1,
            charged_byte_hours: 2,
            bytes: 3,
            files: 4,
            shared_in_bytes: 5,
            shared_out_bytes: 6,
            charging: "full".to_owned(),
            requests: 7,
            sent_bytes: 8,
            received_bytes: 9,
            tier_bytes: Some(TierBytes { hot: 1, warm: 0, cold: 2 }),
        };
        let day = DailyUsage { day: "2026-01-31".to_owned(), usage };
        let text = serde_json::to_string(&day).unwrap();
        assert_eq!(serde_json::from_str::<DailyUsage>(&text).unwrap(), day);
    }
}
