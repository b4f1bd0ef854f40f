//! The filer calls that tell who does what, and who did.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;

use super::activity::{ActivityRow, ClusterActivity, Sender};
use super::s3::ANONYMOUS;
use super::undo_calls::wrong_reply;
use super::{
    Caller, CallerTenant, DirectoryPolicy, FilerClient, HistoryPage, HistoryQuery, KeyState, KeyUse,
    MetadataQuery, MetadataReply, Whoami, is_from_older_filer,
};

/// The owner of the key or identity that signed an S3 request.
pub struct Signer {
    pub tenant: TenantId,
    pub tenant_name: String,
    pub user: Option<String>,
    /// The principal's id. For a key with a policy, it is `user:NAME` or `key:NAME`.
    pub id: String,
}

impl FilerClient {
    /// Like [`Self::whoami`], which refuses a key with a policy because it guards the native API.
    pub async fn signer(&self, caller: Caller) -> Result<Signer, Failure> {
        let refusal = match self.whoami(caller).await {
            Ok(Whoami { principal, tenant_name, user, .. }) => {
                return Ok(Signer {
                    tenant: principal.tenant,
                    tenant_name,
                    user,
                    id: principal.id.to_string(),
                });
            }
            Err(failure) if failure.code == ErrorCode::Forbidden => failure,
            Err(failure) => return Err(failure),
        };
        match self.named_caller(caller, None).await {
            Ok(Some((tenant, Sender { tenant_name: Some(tenant_name), caller: Some(id), .. }))) => {
                let user = id.strip_prefix("user:").map(str::to_owned);
                Ok(Signer { tenant: tenant.id, tenant_name, user, id })
            }
            Err(failure) if !is_from_older_filer(&failure) => Err(failure),
            _ => Err(refusal),
        }
    }

    /// See [`MetadataQuery::NamedCaller`].
    pub async fn named_caller(
        &self,
        caller: Caller,
        bucket: Option<String>,
    ) -> Result<Option<(CallerTenant, Sender)>, Failure> {
        match self.query(caller, &MetadataQuery::NamedCaller { bucket }).await? {
            MetadataReply::NamedCaller(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn report_activity(&self, gateway: u64, rows: Vec<ActivityRow>) -> Result<(), Failure> {
        self.query(Caller::from(&ANONYMOUS), &MetadataQuery::ReportActivity { gateway, rows }).await.map(drop)
    }

    /// Like [`Self::named_caller`], with the caller's key if it has one and the filer can tell.
    pub async fn keyed_caller(
        &self,
        caller: Caller,
        bucket: Option<String>,
    ) -> Result<Option<(CallerTenant, Sender, Option<KeyState>)>, Failure> {
        let reply = match bucket {
            Some(_) => None,
            None => self.query_if_known(caller, &MetadataQuery::KeyedCaller).await?,
        };
        let (named, key) = match reply {
            Some(MetadataReply::KeyedCaller(named, key)) => (named, key),
            Some(_) => return Err(wrong_reply()),
            None => (self.named_caller(caller, bucket).await?, None),
        };
        Ok(named.map(|(tenant, sender)| (tenant, sender, key)))
    }

    /// Returns the states of all keys of a tenant. An older filer has none.
    pub async fn key_states(&self, caller: Caller, tenant: TenantId) -> Result<Vec<KeyState>, Failure> {
        match self.query_if_known(caller, &MetadataQuery::KeyStates(tenant)).await? {
            Some(MetadataReply::KeyStates(states)) => Ok(states),
            Some(_) => Err(wrong_reply()),
            None => Ok(Vec::new()),
        }
    }

    /// The names of a tenant's keys that have a policy. An older filer has none.
    pub async fn keys_with_policies(&self, caller: Caller, tenant: TenantId) -> Result<Vec<String>, Failure> {
        match self.query_if_known(caller, &MetadataQuery::KeysWithPolicies(tenant)).await? {
            Some(MetadataReply::KeysWithPolicies(names)) => Ok(names),
            Some(_) => Err(wrong_reply()),
            None => Ok(Vec::new()),
        }
    }

    /// The text of a key's policy.
    pub async fn key_policy(
        &self,
        caller: Caller,
        tenant: TenantId,
        name: String,
    ) -> Result<Option<String>, Failure> {
        match self.query(caller, &MetadataQuery::KeyPolicy { tenant, name }).await? {
            MetadataReply::KeyPolicy(text) => Ok(text),
            _ => Err(wrong_reply()),
        }
    }

    /// See [`MetadataQuery::ReportKeyUses`].
    pub async fn report_key_uses(&self, uses: Vec<KeyUse>) -> Result<(), Failure> {
        self.query(Caller::from(&ANONYMOUS), &MetadataQuery::ReportKeyUses(uses)).await.map(drop)
    }

    /// See [`MetadataQuery::ReportForwarding`].
    pub async fn report_forwarding(&self) -> Result<(), Failure> {
        self.query(Caller::from(&ANONYMOUS), &MetadataQuery::ReportForwarding).await.map(drop)
    }

    /// See [`MetadataQuery::BucketBehindProxy`].
    pub async fn bucket_behind_proxy(&self, caller: Caller) -> Result<Option<String>, Failure> {
        match self.query(caller, &MetadataQuery::BucketBehindProxy).await? {
            MetadataReply::BucketBehindProxy(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn activity(&self, caller: Caller) -> Result<ClusterActivity, Failure> {
        match self.query(caller, &MetadataQuery::Activity).await? {
            MetadataReply::Activity(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn history(&self, caller: Caller, query: HistoryQuery) -> Result<HistoryPage, Failure> {
        match self.query(caller, &MetadataQuery::History(query)).await? {
            MetadataReply::History(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn audited_directories(&self, caller: Caller) -> Result<Vec<DirectoryPolicy<()>>, Failure> {
        match self.query(caller, &MetadataQuery::AuditedDirectories).await? {
            MetadataReply::AuditedDirectories(found) => Ok(found),
            _ => Err(wrong_reply()),
        }
    }
}
