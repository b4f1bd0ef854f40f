//! A command that waits for its transaction.

use std::sync::Arc;

use hay_common::ids::TenantId;
use hay_namespace::command::Proposal;
use hay_namespace::s3::prefetch::BucketLocation;

/// A command and the tenant whose tree it addresses, if known.
#[derive(Debug, Clone)]
pub(crate) struct TenantProposal {
    pub proposal: Proposal,
    /// For an S3 command, the caller's own tenant.
    pub tenant: Option<TenantId>,
    /// For an S3 command, where its bucket was last found. That may have changed, and filers may disagree, so
    /// the transaction locks `tenant` too: a duplicate must wait for the same lock as the original.
    pub bucket: Option<Arc<BucketLocation>>,
}

impl TenantProposal {
    /// The tree that the command is expected to change.
    pub fn tree(&self) -> Option<TenantId> {
        self.bucket.as_ref().map(|bucket| bucket.tenant).or(self.tenant)
    }
}
