//! The audit log.

use bytes::Bytes;
use hay_common::audit::Part;
use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, TenantId};

use super::{Caller, FilerClient};
use crate::grpc::audit as grpc;

/// Which records are asked for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Audit {
    /// Of this tenant; `None`: of the caller's own, for an administrator of all and of the cluster.
    pub tenant: Option<TenantId>,
    /// Where the page before ended; empty: from the first on.
    pub after: Bytes,
    /// At most so many.
    pub limit: u32,
    /// Only what this principal did.
    pub principal: Option<PrincipalId>,
    /// Only from this moment on, in ms since 1970.
    pub since_ms: u64,
    /// Only up to this moment.
    pub until_ms: Option<u64>,
    /// Only what was done to something whose name begins so.
    pub prefix: String,
}

/// A page of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditPage {
    /// Chain by chain.
    pub parts: Vec<Part>,
    /// Where to go on; empty after the last page.
    pub next: Bytes,
}

impl FilerClient {
    /// A page of the audit log.
    pub async fn audit(&self, caller: Caller, wanted: Audit) -> Result<AuditPage, Failure> {
        self.once_more(wanted, |wanted| grpc::audit(&self.0.filer, caller, wanted)).await
    }
}
