//! Usage reports, charging, the tenants that reference a content, and contents imported through shares.

use std::collections::BTreeMap;

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::Copy;
use serde::{Deserialize, Serialize};

/// The tenants in one [`TrafficReport`].
pub const TRAFFIC_REPORT_TENANTS_MAX: usize = 256;

/// The tenant and range of days to report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Period {
    /// `None` means the caller's own tenant.
    pub tenant: Option<TenantId>,
    /// Any time within the first day, in ms.
    pub from_ms: u64,
    /// Any time within the last day, in ms.
    pub to_ms: u64,
}

/// A tenant's daily usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    pub tenant: TenantId,
    /// The tenant's name. `None` once a deleted tenant's data is all gone.
    pub name: Option<String>,
    /// The last charging mode that was in force in the period. If that is unknown, the one in force now.
    pub charging: Charging,
    /// The start time and usage of each day that has a record. Today's entry covers the time until now.
    pub days: Vec<(u64, DailyUsage)>,
    /// The details of each of these days, by its start time.
    pub details: BTreeMap<u64, DayDetails>,
}

/// What a report states about a day besides the tenant's meter.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DayDetails {
    /// The charging modes that were in force, in order. `None` stands for a time without a record.
    pub modes: Vec<Option<Charging>>,
    pub traffic: Traffic,
    /// Only administrators get it.
    pub tiers: Option<TierEstimate>,
}

/// A tenant's requests, and the bytes of their bodies as the gateways see them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Traffic {
    pub requests: u64,
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

impl Traffic {
    pub fn add(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.sent_bytes = self.sent_bytes.saturating_add(other.sent_bytes);
        self.received_bytes = self.received_bytes.saturating_add(other.received_bytes);
    }
}

/// The traffic that a gateway has served and not reported before. It counts once, however often it is sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// A random id of the gateway's process.
    pub gateway: u64,
    /// Starts at 1. A gateway sends the next report only after the filer has confirmed this one.
    pub sequence: u64,
    /// When the gateway made the report, by its own clock.
    pub made_ms: u64,
    pub tenants: Vec<(TenantId, Traffic)>,
}

/// A tenant's file bytes, divided between the tiers in the proportions of a sample of its contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TierEstimate {
    pub hot_bytes: u64,
    pub warm_bytes: u64,
    pub cold_bytes: u64,
}

/// A query for a page of the usage of all tenants and shared namespaces that the caller may export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportQuery {
    /// Any time within the first day, in ms.
    pub from_ms: u64,
    /// Any time within the last day, in ms.
    pub to_ms: u64,
    /// The previous page's [`ExportPage::next`].
    pub after: Option<TenantId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportPage {
    /// Ordered by id.
    pub tenants: Vec<ExportedTenant>,
    pub next: Option<TenantId>,
}

/// A tenant or a shared namespace in an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportedTenant {
    /// Its name is `None` only if an older release removed the tenant.
    pub report: UsageReport,
    pub is_deleted: bool,
}

/// A tenant's usage for one day, or for the day so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DailyUsage {
    /// File bytes integrated over time, in byte-milliseconds.
    pub stored: u128,
    /// Chargeable bytes integrated over time, in byte-milliseconds.
    pub charged: u128,
    /// File bytes at the end of the day.
    pub bytes: u64,
    /// Number of files at the end of the day.
    pub files: u64,
    /// Bytes that the tenant imported from others.
    pub shared_in: u64,
    /// Bytes that others imported from the tenant.
    pub shared_out: u64,
}

/// The charging mode and the state of the job that computes charges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargingState {
    /// The configured mode.
    pub mode: Charging,
    /// The mode that applies until the next computation of charges finishes.
    pub effective_mode: Charging,
    /// When charges were last computed, in ms by the filers' replicated clock. `None` if never.
    pub since_ms: Option<u64>,
    /// Whether charges are being computed now.
    pub is_computing: bool,
}

/// An administrator's view of a content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentReport {
    /// Size in bytes.
    pub size: u32,
    /// The cluster's charging mode.
    pub charging: Charging,
    /// The tenants that reference the content.
    pub tenants: Vec<ReferencingTenant>,
    /// All copies of the content. Some may be unreferenced.
    pub copies: Vec<Copy>,
}

/// A tenant that references a content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferencingTenant {
    pub tenant: TenantId,
    pub name: Option<String>,
    /// Number of the tenant's files and chunks that reference the content.
    pub references: u64,
    /// The copy that the tenant reads.
    pub copy: CopyId,
    pub charged_bytes: u64,
}

/// A query for contents imported through shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedQuery {
    /// Whether to list imports or exports.
    pub side: Side,
    /// Only this content.
    pub hash: Option<ContentHash>,
    /// Cursor: start after this position. Empty for the first page.
    pub after: Vec<u8>,
    /// Maximum number of results.
    pub limit: usize,
}

/// The direction of an import, from one tenant's point of view.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u8)]
pub enum Side {
    /// This tenant imported the content from the other.
    From = 0,
    /// The other tenant imported the content from this one.
    To = 1,
}

/// A content that one tenant imported from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedContent {
    pub hash: ContentHash,
    /// In bytes.
    pub size: u32,
    /// The other tenant.
    pub tenant: TenantId,
    /// `public`, `explicit` or `consortium`.
    pub share_type: String,
    /// In ms since the Unix epoch.
    pub since_ms: u64,
}
