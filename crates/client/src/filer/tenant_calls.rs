//! The filer calls with which a gateway attributes requests to tenants and learns their limits.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_metadata::caller::Caller;
use hay_metadata::query::{MetadataQuery, MetadataReply};
use hay_metadata::s3::ANONYMOUS;
use hay_metadata::tenants::{CallerTenant, TenantState};

use super::FilerClient;

fn invalid_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the filer's reply about tenants does not match the query")
}

impl FilerClient {
    /// Returns the caller's tenant, or `None` if its token is refused. Unlike `whoami`, this audits no denial.
    /// Fails with `overloaded`, without retries, if the filer is too old.
    pub async fn caller_tenant(&self, caller: Caller) -> Result<Option<CallerTenant>, Failure> {
        match self.query(caller, &MetadataQuery::CallerTenant).await? {
            MetadataReply::CallerTenant(tenant) => Ok(tenant),
            _ => Err(invalid_reply()),
        }
    }

    /// Returns the states of at most [`super::TENANT_STATES_MAX`] tenants, in order. An id that names no tenant
    /// is not suspended and has no limits. Fails with `overloaded`, without retries, if the filer is too old.
    pub async fn tenant_states(&self, tenants: &[TenantId]) -> Result<Vec<TenantState>, Failure> {
        match self.query(Caller::from(&ANONYMOUS), &MetadataQuery::TenantStates(tenants.to_vec())).await? {
            MetadataReply::TenantStates(states) if states.len() == tenants.len() => Ok(states),
            _ => Err(invalid_reply()),
        }
    }

    /// Returns the tenant whose bucket an unsigned S3 request for this name reaches. Fails with `overloaded`,
    /// without retries, if the filer is too old.
    pub async fn bucket_owner(&self, bucket: &str) -> Result<Option<TenantId>, Failure> {
        match self.query(Caller::from(&ANONYMOUS), &MetadataQuery::BucketOwner(bucket.to_owned())).await? {
            MetadataReply::BucketOwner(owner) => Ok(owner),
            _ => Err(invalid_reply()),
        }
    }
}
