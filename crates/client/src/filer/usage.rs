//! Queries of usage, charging, the holders of a content, and contents imported through shares.

use hay_common::charging::Charging;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::Copy;

use super::{Caller, FilerClient};
use crate::grpc::usage as grpc;

/// A range of days for one tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsagePeriod {
    /// If `None`, the caller's tenant.
    pub tenant: Option<TenantId>,
    /// Any time in the first day, in ms since the Unix epoch.
    pub from_ms: u64,
    /// Any time in the last day.
    pub to_ms: u64,
}

/// A tenant's usage over a period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageReport {
    pub tenant: TenantId,
    /// `None` if the tenant has been completely deleted.
    pub name: Option<String>,
    /// The current charging mode.
    pub charging: Charging,
    /// The days that have records.
    pub days: Vec<UsageDay>,
}

/// A tenant's usage on one day. Today's covers the time until now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsageDay {
    /// Start of the day, in ms since the Unix epoch.
    pub begin_ms: u64,
    /// File bytes multiplied by the milliseconds for which they were stored.
    pub stored_byte_ms: u128,
    /// The same for the bytes that the tenant is charged for.
    pub charged_byte_ms: u128,
    /// Total size of the files at the end of the day.
    pub bytes: u64,
    /// Number of files at the end of the day.
    pub files: u64,
    /// Bytes imported from other tenants.
    pub shared_in_bytes: u64,
    /// Bytes imported by other tenants.
    pub shared_out_bytes: u64,
}

/// The charging mode and the state of the job that computes charges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChargingState {
    /// The configured mode.
    pub mode: Charging,
    /// The mode that applies until the next computation of charges finishes.
    pub in_force: Charging,
    /// When charges were last computed, in ms of log time. `None` if never.
    pub since_ms: Option<u64>,
    /// Whether charges are being computed now.
    pub is_reckoning: bool,
}

/// A content and the tenants that hold it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentReport {
    /// In bytes.
    pub size: u32,
    pub charging: Charging,
    /// In the order in which they acquired the content.
    pub tenants: Vec<ContentTenant>,
    pub copies: Vec<Copy>,
}

/// A tenant that holds a content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentTenant {
    pub tenant: TenantId,
    /// `None` if the tenant has been completely deleted.
    pub name: Option<String>,
    /// Number of the tenant's files and chunks that reference the content.
    pub references: u64,
    /// The copy that the tenant uses.
    pub copy: CopyId,
    /// Bytes charged to the tenant.
    pub pays: u64,
}

/// A query for contents imported through shares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedContents {
    /// Lists contents that others imported from the caller's tenant, instead of those that it imported.
    pub to_others: bool,
    /// Lists only this content.
    pub hash: Option<ContentHash>,
    /// The previous page's cursor. Empty for the first page.
    pub after: Vec<u8>,
    /// Maximum page size.
    pub limit: u32,
}

/// A content that one tenant imported from another.
#[derive(Debug, Clone, PartialEq, Eq)]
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

impl FilerClient {
    /// Returns a tenant's usage over a period. Only administrators may query another tenant.
    pub async fn usage_report(&self, caller: Caller, period: UsagePeriod) -> Result<UsageReport, Failure> {
        self.once_more((), |()| grpc::report(&self.0.filer, caller, period)).await
    }

    /// Returns the charging state. For administrators.
    pub async fn charging(&self, caller: Caller) -> Result<ChargingState, Failure> {
        self.once_more((), |()| grpc::charging(&self.0.filer, caller)).await
    }

    /// Returns the tenants that hold a content. For administrators.
    pub async fn content(&self, caller: Caller, hash: ContentHash) -> Result<ContentReport, Failure> {
        self.once_more((), |()| grpc::content(&self.0.filer, caller, hash)).await
    }

    /// Returns a page of the contents that the caller's tenant has in common with others through imports, and
    /// the next page's cursor.
    pub async fn shared_contents(
        &self,
        caller: Caller,
        wanted: SharedContents,
    ) -> Result<(Vec<SharedContent>, Option<Vec<u8>>), Failure> {
        self.once_more(wanted, |wanted| grpc::shared(&self.0.filer, caller, wanted)).await
    }
}
