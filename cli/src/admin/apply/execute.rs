//! Sends the request of a step. A step that a concurrent run has already taken succeeds.

use hay_api::DeclareAction::{Disable, Enable};
use hay_api::{self as api, DeclareAction};
use hay_command::CommandError;
use hay_common::error::ErrorCode::{self, AlreadyExists, NotFound};
use hay_http_client::{ApiError, Client, Grantee};
use hay_metadata::declarations::Item;

use super::change::{Change, Record, Step, directory};
use super::document::is_same_policy;

/// Few enough for the limit on a request's body, whatever their names.
const RECORDS_PER_REQUEST_MAX: usize = 100;

/// `document` is the document's name.
pub async fn execute(client: &Client, document: &str, step: &Step) -> Result<(), CommandError> {
    let tenant = step.tenant.as_deref().unwrap_or_default();
    let bucket = step.bucket.as_deref();
    let path = &directory(tenant, bucket)?;
    let declare_one = |action, item: Item| api::DeclareRequest {
        document: document.to_owned(),
        action,
        items: vec![item.to_string()],
    };
    let result = match &step.change {
        Change::CreateTenant => accept(AlreadyExists, client.create_tenant(tenant).await),
        Change::SetTarget { name, request } => client.set_webhook_target(name, request).await.map(drop),
        Change::SetQuota(quota) => client.set_quota(tenant, quota).await.map(drop),
        Change::SetQuotaCount(count) => client.set_quota_count(tenant, *count).await.map(drop),
        Change::SetTrash { period_s } => client.set_trash(path, *period_s).await,
        Change::SetLinks(links) => {
            let mut request = api::LinkPolicyChange::default();
            request.creators = links.creators;
            request.max_lifetime = links.lifetime_s_max;
            client.set_link_policy(path, &request).await.map(drop)
        }
        Change::SetEncryption(mode) => client.set_encryption(path, *mode).await.map(drop),
        Change::SetChunking(mode) => client.set_chunking(path, *mode).await.map(drop),
        Change::CreateUser { name, role } => {
            accept(AlreadyExists, client.create_user(tenant, name, *role).await)
        }
        Change::SetRole { user, role } => client.set_role(tenant, user, *role).await,
        Change::DisableUser { name } => {
            client.declare(tenant, &declare_one(Disable, Item::User(name.clone()))).await
        }
        Change::EnableUser { name } => {
            client.declare(tenant, &declare_one(Enable, Item::User(name.clone()))).await
        }
        Change::CreateGroup { name } => accept(AlreadyExists, client.create_group(tenant, name).await),
        Change::AddMember { group, member } => {
            accept(AlreadyExists, client.add_group_member(tenant, group, member).await)
        }
        Change::RemoveMember { group, member } => {
            accept(NotFound, client.remove_group_member(tenant, group, member).await)
        }
        Change::ImportKey { key, policy } => import(client, tenant, key, policy.as_deref()).await,
        Change::DisableKey { name, .. } => {
            client.declare(tenant, &declare_one(Disable, Item::Key(name.clone()))).await
        }
        Change::EnableKey { name } => {
            client.declare(tenant, &declare_one(Enable, Item::Key(name.clone()))).await
        }
        Change::RemovePublicAccess { new, .. } => {
            client.set_bucket_setting(tenant, bucket.unwrap_or_default(), "policy", new.as_deref()).await
        }
        Change::CreateBucket => client.make_directory(path).await,
        Change::SetBucketQuota { limit_bytes } => client.set_directory_quota(path, *limit_bytes).await,
        Change::SetBucket(setting) => {
            let document = setting.document.as_deref();
            client.set_bucket_setting(tenant, bucket.unwrap_or_default(), &setting.name, document).await
        }
        Change::SetRule(rule) => client.set_webhook_rule(rule).await,
        Change::Grant { to, permission } => {
            client.grant(path, Grantee { to, principal: None }, permission, None).await.map(drop)
        }
        Change::Revoke(grant) => {
            let principal = grant.principal.map(|id| id.to_string());
            let grantee = Grantee { to: &grant.to, principal: principal.as_deref() };
            accept(NotFound, client.revoke(path, grantee, Some(&grant.permission)).await)
        }
    };
    Ok(result?)
}

/// The records of each tenant must be adjacent.
pub async fn record(
    client: &Client,
    document: &str,
    action: DeclareAction,
    records: &[Record],
) -> Result<(), CommandError> {
    let by_tenant = records.chunk_by(|one, other| one.tenant == other.tenant);
    let batches: Vec<&[Record]> =
        by_tenant.flat_map(|records| records.chunks(RECORDS_PER_REQUEST_MAX)).collect();
    for batch in batches {
        let Some(Record { tenant, .. }) = batch.first() else { continue };
        let items = batch.iter().map(|record| record.item.to_string()).collect();
        let request = api::DeclareRequest { document: document.to_owned(), action, items };
        client.declare(tenant, &request).await.map_err(|error| {
            CommandError::from(error).about(&format!("cannot record what the file lists in {tenant}"))
        })?;
    }
    Ok(())
}

fn accept<T>(code: ErrorCode, result: Result<T, ApiError>) -> Result<(), ApiError> {
    match result {
        Err(error) if error.code() == Some(code) => Ok(()),
        result => result.map(drop),
    }
}

async fn import(
    client: &Client,
    tenant: &str,
    key: &api::ImportKeyRequest,
    policy: Option<&str>,
) -> Result<(), ApiError> {
    let Err(error) = client.import_key_with_policy(key, policy).await else { return Ok(()) };
    let is_imported = error.code() == Some(AlreadyExists)
        && client.check_import(key).await?.state == api::ImportState::SameSecret
        && (policy.is_none()
            || is_same_policy(policy, client.key_policy(tenant, &key.name).await?.policy.as_deref()));
    if is_imported { Ok(()) } else { Err(error) }
}
