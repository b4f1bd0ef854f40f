//! The filer calls with which a gateway attributes requests to tenants and learns their limits.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_metadata::caller::Caller;
use hay_metadata::query::{MetadataQuery, MetadataReply};
use hay_metadata::s3::ANONYMOUS;
use hay_metadata::tenants::{CallerTenant, TenantState};

use super::FilerClient;

/// Released filers refuse an unknown query as `overloaded`, so only the text tells that from real overload.
pub fn is_from_older_filer(failure: &Failure) -> bool {
    failure.code == ErrorCode::Overloaded && failure.message.contains("retry after upgrading")
}

fn invalid_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the filer's reply about tenants does not match the query")
}

impl FilerClient {
    /// Returns the caller's tenant, or `None` if its token is refused or the filer is too old to say. Unlike
    /// `whoami`, this audits no denial.
    pub async fn caller_tenant(&self, caller: Caller) -> Result<Option<CallerTenant>, Failure> {
        match self.query_if_known(caller, &MetadataQuery::CallerTenant).await? {
            Some(MetadataReply::CallerTenant(tenant)) => Ok(tenant),
            Some(_) => Err(invalid_reply()),
            None => Ok(None),
        }
    }

    /// Returns the states of at most [`super::TENANT_STATES_MAX`] tenants, in order. Returns none if the filer is too
    /// old to know them.
    pub async fn tenant_states(&self, tenants: &[TenantId]) -> Result<Vec<TenantState>, Failure> {
        let query = MetadataQuery::TenantStates(tenants.to_vec());
        match self.query_if_known(Caller::from(&ANONYMOUS), &query).await? {
            Some(MetadataReply::TenantStates(states)) if states.len() == tenants.len() => Ok(states),
            Some(_) => Err(invalid_reply()),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the tenant whose bucket an unsigned S3 request for this name reaches, or `None` if there is none or
    /// the filer is too old to say.
    pub async fn bucket_owner(&self, bucket: &str) -> Result<Option<TenantId>, Failure> {
        let query = MetadataQuery::BucketOwner(bucket.to_owned());
        match self.query_if_known(Caller::from(&ANONYMOUS), &query).await? {
            Some(MetadataReply::BucketOwner(owner)) => Ok(owner),
            Some(_) => Err(invalid_reply()),
            None => Ok(None),
        }
    }

    pub(super) async fn query_if_known(
        &self,
        caller: Caller,
        query: &MetadataQuery,
    ) -> Result<Option<MetadataReply>, Failure> {
        match self.query(caller, query).await {
            Err(failure) if is_from_older_filer(&failure) => Ok(None),
            reply => reply.map(Some),
        }
    }
}
