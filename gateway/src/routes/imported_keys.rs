//! Routes for imported keys. They need an administrator: ids are unique in the cluster, so a manager would learn
//! other tenants' ids.

use std::sync::Arc;

use hay_api::{self as api, ImportState};
use hay_cluster_client::filer::requests::WasCreated;
use hay_cluster_client::filer::{Change, Idempotency, InitialItem, KeyInfo, KeyQuery, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::KEYS_PER_TENANT_MAX;
use hay_s3::access_key::AccessKey;
use http::StatusCode;

use super::keys::{KeyBody, key_fingerprint, new_key, parse_policy};
use super::table::{AccessLevel, HttpRequest, Operation, handler};
use super::tenants::managed_tenant;
use crate::app::App;
use crate::identity::access_keys::{encrypt_imported, fetch};
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::idempotency;
use crate::message::{json, reply};
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::post("/api/nfs/imported-keys", "importKey", AccessLevel::Administrator)
            .handler(handler!(call => import(call.app, &call.caller, call.request, KeyBody::Plain)))
            .json_body::<api::ImportKeyRequest>()
            .json_response::<api::ImportedKey>(201)
            .summary("Creates a key with an existing access key ID and secret, which only sign S3 requests.")
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::post("/api/nfs/policy-keys/import", "importKeyWithPolicy", AccessLevel::Administrator)
            .handler(handler!(call => import(call.app, &call.caller, call.request, KeyBody::WithPolicy)))
            .json_body::<api::ImportKeyWithPolicyRequest>()
            .json_response::<api::ImportedKey>(201)
            .summary("Imports a key that signs only the S3 requests that a policy allows.")
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::post("/api/nfs/imported-keys/check", "checkImport", AccessLevel::Administrator)
            .handler(handler!(call => check(call.app, &call.caller, call.request)))
            .json_body::<api::ImportKeyRequest>()
            .json_response::<api::ImportCheck>(200)
            .summary("Tells whether a key has been imported, and with this secret. Changes nothing."),
        Operation::post("/api/nfs/imported-keys/replace", "replaceSecret", AccessLevel::Administrator)
            .handler(handler!(call => replace(call.app, &call.caller, call.request)))
            .json_body::<api::ReplaceSecretRequest>()
            .empty_response(204)
            .summary("Replaces an imported key's secret, which ends its sessions and presigned URLs.")
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::PreconditionFailed]),
    ]
}

async fn import(
    app: &Arc<App>,
    caller: &Authenticated,
    request: HttpRequest,
    body: KeyBody,
) -> Result<Reply, HttpError> {
    let identity = app.administrator(caller).await?;
    caller.require_api_key()?;
    let idempotency_key = idempotency::key(&request.head.headers)?;
    let (request, policy) = match body {
        KeyBody::Plain => (json::read(request.body).await?, None),
        KeyBody::WithPolicy => {
            let api::ImportKeyWithPolicyRequest { key, policy, .. } = json::read(request.body).await?;
            (key, Some(parse_policy(policy)?))
        }
    };
    let api::ImportKeyRequest { tenant, name, access, user, expires_at, access_key_id, secret_access_key } =
        request;
    let imported = AccessKey { id: access_key_id.clone(), secret: secret_access_key };
    let secret = encrypt_imported(&imported, &app.deps.key, app.deps.random.as_ref())?;
    let request = api::CreateKeyRequest { tenant, name, access, user, expires_at };
    let key = new_key(app, caller, &identity, &request, secret).await?;
    let fingerprint = key_fingerprint(Fingerprint::new("import key"), &key, policy.as_deref())
        .with(&key.secret.token.0)
        .finish();
    let idempotency_key = idempotency_key.map(|key| Idempotency { key, fingerprint });
    let (tenant, expires_at) = (key.tenant, key.ends_ms.map(api::Timestamp::from_unix_ms));
    let api::CreateKeyRequest { name, user, .. } = request;
    tracing::info!(by = %identity.principal.id, %tenant, name, "key import requested");
    let change = match policy {
        Some(policy) => Change::MakeKeyWithPolicy { key, access_key_id: Some(imported.id), policy },
        None => Change::ImportKey { key, access_key_id: imported.id },
    };
    app.deps.filer.administer(token(caller), change, idempotency_key).await?;
    let imported = api::ImportedKey { tenant, name, user, access, expires_at, access_key_id };
    Ok(reply::json(StatusCode::CREATED, &imported))
}

async fn replace(app: &Arc<App>, caller: &Authenticated, request: HttpRequest) -> Result<Reply, HttpError> {
    let identity = app.administrator(caller).await?;
    caller.require_api_key()?;
    let idempotency_key = idempotency::key(&request.head.headers)?;
    let api::ReplaceSecretRequest { tenant, name, user, access_key_id, secret_access_key, .. } =
        json::read(request.body).await?;
    let key = AccessKey { id: access_key_id, secret: secret_access_key };
    let secret = encrypt_imported(&key, &app.deps.key, app.deps.random.as_ref())?;
    let tenant = managed_tenant(app, caller, &identity, tenant.as_deref()).await?;
    let fingerprint = Fingerprint::new("replace secret")
        .with(tenant.as_bytes())
        .with(name.as_bytes())
        .with(user.as_deref().unwrap_or_default().as_bytes())
        .with(&secret.token.0)
        .finish();
    let idempotency_key = idempotency_key.map(|key| Idempotency { key, fingerprint });
    tracing::info!(by = %identity.principal.id, %tenant, name, "secret replacement requested");
    let change = Change::ReplaceSecret { tenant, name, user, secret };
    app.deps.filer.administer(token(caller), change, idempotency_key).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn check(app: &Arc<App>, caller: &Authenticated, request: HttpRequest) -> Result<Reply, HttpError> {
    let identity = app.administrator(caller).await?;
    caller.require_api_key()?;
    let request = json::read(request.body).await?;
    let state = import_state(app, caller, &identity, &request).await?;
    Ok(reply::json(StatusCode::OK, &api::ImportCheck { state }))
}

/// Reads the id's reservation, its secret and its key. In this order, an import between two of the reads is not
/// mistaken for a revoked key or for another's.
async fn import_state(
    app: &App,
    caller: &Authenticated,
    identity: &Whoami,
    request: &api::ImportKeyRequest,
) -> Result<ImportState, Failure> {
    let key = AccessKey { id: request.access_key_id.clone(), secret: request.secret_access_key.clone() };
    let wanted = match encrypt_imported(&key, &app.deps.key, app.deps.random.as_ref()) {
        Err(failure) if failure.code == ErrorCode::AlreadyExists => return Ok(ImportState::Taken),
        result => result?,
    };
    let query = WasCreated { item: InitialItem::Key(wanted.id) };
    let was_imported = app.deps.filer.call(token(caller), query).await? == Some(true);
    let stored = match fetch(&app.deps.filer, &app.deps.key, wanted.id).await {
        Err(failure) if matches!(failure.code, ErrorCode::NotFound | ErrorCode::Unauthenticated) => {
            return Ok(if was_imported { ImportState::Revoked } else { ImportState::Absent });
        }
        result => result?,
    };
    Ok(match named_import(app, caller, identity, request).await? {
        Some(named) if named.id == Some(wanted.id) => match stored {
            Some(stored) if stored.token_hash == wanted.token.0 => ImportState::SameSecret,
            _ => ImportState::DifferentSecret,
        },
        Some(named) if named.previous.iter().any(|(id, _)| *id == Some(wanted.id)) => ImportState::Revoked,
        _ => ImportState::Taken,
    })
}

/// Returns the imported key that has the request's tenant, name and user.
async fn named_import(
    app: &App,
    caller: &Authenticated,
    identity: &Whoami,
    request: &api::ImportKeyRequest,
) -> Result<Option<KeyInfo>, Failure> {
    let tenant = match managed_tenant(app, caller, identity, request.tenant.as_deref()).await {
        Err(failure) if failure.code == ErrorCode::NotFound => return Ok(None),
        result => result?,
    };
    let query = KeyQuery { tenant, after: String::new(), limit: KEYS_PER_TENANT_MAX };
    let (keys, _) = app.deps.filer.call(token(caller), query).await?;
    let named = keys.into_iter().find(|key| key.name == request.name);
    Ok(named.filter(|key| key.user == request.user && key.imported_id.is_some()))
}
