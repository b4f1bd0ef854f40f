//! Routes for imported keys. They need an administrator: ids are unique in the cluster, so a manager would learn
//! other tenants' ids.

use hay_api::{self as api, ImportState};
use hay_cluster_client::filer::requests::WasCreated;
use hay_cluster_client::filer::{Change, InitialItem, KeyInfo, KeyQuery, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::KEYS_PER_TENANT_MAX;
use hay_s3::access_key::AccessKey;

use super::call::Call;
use super::keys::{key_fingerprint, new_key, parse_policy};
use super::table::{Operation, serve};
use super::tenants::managed_tenant;
use crate::app::App;
use crate::identity::access_keys::{encrypt_imported, fetch};
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(IMPORT_KEY, |call, identity, body| import(call, identity, body, None)),
        serve!(IMPORT_KEY_WITH_POLICY, |call, identity, body| import(
            call,
            identity,
            body.key,
            Some(body.policy)
        )),
        serve!(CHECK_IMPORT, check(call, identity, body)),
        serve!(REPLACE_SECRET, replace(call, identity, body)),
    ]
}

async fn import(
    call: Call<'_>,
    identity: Whoami,
    request: api::ImportKeyRequest,
    policy: Option<String>,
) -> Result<api::ImportedKey, HttpError> {
    let Call { app, caller, .. } = call;
    let policy = policy.map(parse_policy).transpose()?;
    let api::ImportKeyRequest { tenant, name, access, user, expires_at, access_key_id, secret_access_key } =
        request;
    let imported = AccessKey { id: access_key_id.clone(), secret: secret_access_key };
    let secret = encrypt_imported(&imported, &app.deps.key, app.deps.random.as_ref())?;
    let request = api::CreateKeyRequest { tenant, name, access, user, expires_at, create_user: false };
    let key = new_key(app, &caller, &identity, &request, secret).await?;
    let fingerprint = key_fingerprint(Fingerprint::new("import key"), &key, policy.as_deref())
        .with(&key.secret.token.0)
        .finish();
    let idempotency_key = call.idempotency(fingerprint);
    let (tenant, expires_at) = (key.tenant, key.ends_ms.map(api::Timestamp::from_unix_ms));
    let api::CreateKeyRequest { name, user, .. } = request;
    tracing::info!(by = %identity.principal.id, %tenant, name, "key import requested");
    let change = match policy {
        Some(policy) => Change::MakeKeyWithPolicy { key, access_key_id: Some(imported.id), policy },
        None => Change::ImportKey { key, access_key_id: imported.id },
    };
    app.deps.filer.administer(token(&caller), change, idempotency_key).await?;
    Ok(api::ImportedKey { tenant, name, user, access, expires_at, access_key_id })
}

async fn replace(call: Call<'_>, identity: Whoami, body: api::ReplaceSecretRequest) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let api::ReplaceSecretRequest { tenant, name, user, access_key_id, secret_access_key, .. } = body;
    let key = AccessKey { id: access_key_id, secret: secret_access_key };
    let secret = encrypt_imported(&key, &app.deps.key, app.deps.random.as_ref())?;
    let tenant = managed_tenant(app, &caller, &identity, tenant.as_deref()).await?;
    let fingerprint = Fingerprint::new("replace secret")
        .with(tenant.as_bytes())
        .with(name.as_bytes())
        .with(user.as_deref().unwrap_or_default().as_bytes())
        .with(&secret.token.0)
        .finish();
    let idempotency_key = call.idempotency(fingerprint);
    tracing::info!(by = %identity.principal.id, %tenant, name, "secret replacement requested");
    let change = Change::ReplaceSecret { tenant, name, user, secret };
    app.deps.filer.administer(token(&caller), change, idempotency_key).await?;
    Ok(())
}

async fn check(
    call: Call<'_>,
    identity: Whoami,
    request: api::ImportKeyRequest,
) -> Result<api::ImportCheck, HttpError> {
    let Call { app, caller, .. } = call;
    let state = import_state(app, &caller, &identity, &request).await?;
    Ok(api::ImportCheck { state })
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
