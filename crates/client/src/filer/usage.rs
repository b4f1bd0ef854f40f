//! What tenants have used and how they are charged, who has a content, and what tenants have from each other by shares.

use hay_common::charging::Charging;
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::Copy;

use super::{Caller, FilerClient};
use crate::grpc::usage as grpc;

/// Days of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsagePeriod {
    /// Whose; `None`: the caller's own.
    pub tenant: Option<TenantId>,
    /// A moment of the first day, in ms since 1970.
    pub from_ms: u64,
    /// A moment of the last.
    pub to_ms: u64,
}

/// What a tenant has used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageReport {
    /// Which.
    pub tenant: TenantId,
    /// Its name, as long as something of it is left.
    pub name: Option<String>,
    /// How tenants are charged now.
    pub charging: Charging,
    /// Each day of which something is known.
    pub days: Vec<UsageDay>,
}

/// A day of it. Today's is what was until now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsageDay {
    /// When it began, in ms since 1970.
    pub begin_ms: u64,
    /// Bytes of its files, times the milliseconds for which it had them.
    pub stored_byte_ms: u128,
    /// The same of bytes that it pays for.
    pub charged_byte_ms: u128,
    /// Bytes of its files when the day ended.
    pub bytes: u64,
    /// Its files when the day ended.
    pub files: u64,
    /// Bytes that it imported from others.
    pub shared_in_bytes: u64,
    /// Bytes that others imported from it.
    pub shared_out_bytes: u64,
}

/// How tenants are charged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChargingState {
    /// What administrators want.
    pub mode: Charging,
    /// By what tenants pay until the next reckoning is through.
    pub in_force: Charging,
    /// When that was reckoned, in ms of log time; `None`: never.
    pub since_ms: Option<u64>,
    /// Whether the next one is under way.
    pub is_reckoning: bool,
}

/// A content, and who has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentReport {
    /// Bytes.
    pub size: u32,
    /// How tenants are charged.
    pub charging: Charging,
    /// Who has it, in the order in which they came to.
    pub tenants: Vec<ContentTenant>,
    /// Where it is.
    pub copies: Vec<Copy>,
}

/// A tenant that has a content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentTenant {
    /// Which.
    pub tenant: TenantId,
    /// Its name, as long as something of it is left.
    pub name: Option<String>,
    /// Files, and chunks of files, that count on it.
    pub references: u64,
    /// The copy that it reads.
    pub copy: CopyId,
    /// So many bytes it pays for.
    pub pays: u64,
}

/// Which contents that came by shares are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedContents {
    /// Those that others have from the caller's tenant, in the place of those that it has from others.
    pub to_others: bool,
    /// Only this one.
    pub hash: Option<ContentHash>,
    /// Empty, or what came with the page before.
    pub after: Vec<u8>,
    /// At most so many.
    pub limit: u32,
}

/// One of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedContent {
    /// Which.
    pub hash: ContentHash,
    /// Bytes.
    pub size: u32,
    /// The other tenant.
    pub tenant: TenantId,
    /// public, explicit or consortium.
    pub share_type: String,
    /// Since when, in ms since 1970.
    pub since_ms: u64,
}

impl FilerClient {
    /// What a tenant has used on some days. Of another than the caller's own only administrators are told.
    pub async fn usage_report(&self, caller: Caller, period: UsagePeriod) -> Result<UsageReport, Failure> {
        self.once_more((), |()| grpc::report(&self.0.filer, caller, period)).await
    }

    /// How tenants are charged, for administrators.
    pub async fn charging(&self, caller: Caller) -> Result<ChargingState, Failure> {
        self.once_more((), |()| grpc::charging(&self.0.filer, caller)).await
    }

    /// Who has a content, for administrators.
    pub async fn content(&self, caller: Caller, hash: ContentHash) -> Result<ContentReport, Failure> {
        self.once_more((), |()| grpc::content(&self.0.filer, caller, hash)).await
    }

    /// A page of contents that the caller's tenant has in common with others by shares, and where the next one begins.
    pub async fn shared_contents(
        &self,
        caller: Caller,
        wanted: SharedContents,
    ) -> Result<(Vec<SharedContent>, Option<Vec<u8>>), Failure> {
        self.once_more(wanted, |wanted| grpc::shared(&self.0.filer, caller, wanted)).await
    }
}
