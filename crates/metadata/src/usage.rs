//! Usage reports, charging, the tenants that reference a content, and contents imported through shares.

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::Copy;
use serde::{Deserialize, Serialize};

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
    /// The current charging mode.
    pub charging: Charging,
    /// The start time and usage of each day that has a record. Today's entry covers the time until now.
    pub days: Vec<(u64, DailyUsage)>,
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
