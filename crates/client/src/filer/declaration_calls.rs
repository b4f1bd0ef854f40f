//! Queries for what the documents of `hay apply` and a server's configuration list.

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_metadata::declarations::{DeclarationPage, InitialKey};

use super::undo_calls::wrong_reply;
use super::{Caller, FilerClient, MetadataQuery, MetadataReply};

impl FilerClient {
    /// See [`MetadataQuery::Declarations`].
    pub async fn declarations(
        &self,
        caller: Caller,
        tenant: TenantId,
        after: String,
    ) -> Result<DeclarationPage, Failure> {
        match self.query(caller, &MetadataQuery::Declarations { tenant, after }).await? {
            MetadataReply::Declarations(page) => Ok(page),
            _ => Err(wrong_reply()),
        }
    }

    /// See [`MetadataQuery::InitialKeys`].
    pub async fn initial_keys(&self, caller: Caller, tenant: &str) -> Result<Vec<InitialKey>, Failure> {
        match self.query(caller, &MetadataQuery::InitialKeys(tenant.to_owned())).await? {
            MetadataReply::InitialKeys(keys) => Ok(keys),
            _ => Err(wrong_reply()),
        }
    }
}
