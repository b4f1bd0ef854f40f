//! Routes for API keys and temporary tokens. Administrators manage all keys, provisioners those of their
//! tenants, and managers those of their users.

use std::collections::{HashMap, HashSet};

use hay_api as api;
use hay_cluster_client::filer::requests::{KeyPolicyText, KeyStates, KeysWithPolicies};
use hay_cluster_client::filer::{
    Access, Change, EncryptedSecret, KeyInfo, KeyPolicy, KeyQuery, KeyState, NewKey, NewSecret, TokenHash,
    Whoami,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{KeyId, PrincipalId};
use hay_s3::documents::policy::session::parse_for_key;
use sha2::{Digest, Sha256};

use super::call::Call;
use super::table::{Operation, serve};
use super::tenants::{managed_tenant, selected_tenant};
use crate::app::App;
use crate::identity::access_keys::{generated_id, key_id};
use crate::identity::auth::{Authenticated, token};
use crate::limits::KEY_OVERLAP_DEFAULT;
use crate::message::reply::HttpError;
use crate::message::request::expiry::parse_expiry;
use crate::operations::fingerprint::Fingerprint;

pub(super) fn access_json(access: Access) -> api::Access {
    if access == Access::Read { api::Access::Read } else { api::Access::Write }
}

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_KEYS, list(call)),
        serve!(CREATE_KEY, |call, identity, body| create(call, identity, body, None)),
        serve!(CREATE_KEY_WITH_POLICY, |call, identity, body| create(
            call,
            identity,
            body.key,
            Some(body.policy)
        )),
        serve!(GET_KEY_POLICY, get_policy(call)),
        serve!(ROTATE_KEY, rotate(call, identity, body)),
        serve!(DISABLE_KEY, set_disabled(call, true)),
        serve!(ENABLE_KEY, set_disabled(call, false)),
        serve!(REVOKE_KEY, revoke(call)),
        serve!(ISSUE_TOKEN, issue(call, identity)),
    ]
}

/// Lists the keys of `tenant=`, paginated by `after` and `limit`.
async fn list(call: Call<'_>) -> Result<api::KeyPage, HttpError> {
    let Call { app, caller, .. } = call;
    let limit = call.query.number(api::LIMIT);
    let identity = app.key_manager(&caller).await?;
    let tenant = selected_tenant(call, &identity).await?;
    let after = call.query.text(api::AFTER).to_owned();
    let (keys, more) = app.deps.filer.call(token(&caller), KeyQuery { tenant, after, limit }).await?;
    let next = keys.last().filter(|_| more).map(|last| last.name.clone());
    let states = app.deps.filer.call(token(&caller), KeyStates { tenant }).await?;
    let states: HashMap<_, _> = states.iter().map(|state| (state.name.as_str(), state)).collect();
    let with_policies = app.deps.filer.call(token(&caller), KeysWithPolicies { tenant }).await?;
    let with_policies: HashSet<_> = with_policies.into_iter().collect();
    let to_json = |key: &KeyInfo| key_json(key, states.get(key.name.as_str()).copied(), &with_policies);
    let keys = keys.iter().map(to_json).collect();
    Ok(api::KeyPage { tenant, keys, next })
}

async fn get_policy(call: Call<'_>) -> Result<api::KeyPolicy, HttpError> {
    let Call { app, caller, .. } = call;
    let identity = app.key_manager(&caller).await?;
    let name = call.name.to_owned();
    let tenant = selected_tenant(call, &identity).await?;
    let query = KeyPolicyText { tenant, name };
    let policy = app.deps.filer.call(token(&caller), query).await?;
    Ok(api::KeyPolicy { policy })
}

pub(super) fn parse_policy(text: String) -> Result<Box<KeyPolicy>, Failure> {
    Ok(Box::new(KeyPolicy { policy: parse_for_key(&text)?, text }))
}

fn key_json(key: &KeyInfo, state: Option<&KeyState>, with_policies: &HashSet<String>) -> api::Key {
    let id_text =
        |id| key.imported_id.clone().filter(|text| key_id(text) == id).unwrap_or_else(|| format_key_id(id));
    let replaced = |(id, until_ms): &(Option<KeyId>, u64)| api::ReplacedSecret {
        access_key_id: id.map(id_text),
        valid_until: api::Timestamp::from_unix_ms(*until_ms),
    };
    api::Key {
        id: key.principal,
        name: key.name.clone(),
        user: key.user.clone(),
        access: access_json(key.access),
        administrator: key.administrator,
        created: api::Timestamp::from_unix_ms(key.created_ms),
        access_key_id: key.id.map(id_text),
        expires_at: key.ends_ms.map(api::Timestamp::from_unix_ms),
        replaced: key.previous.iter().map(replaced).collect(),
        disabled: state.is_some_and(|state| state.is_disabled),
        last_used: state.and_then(|state| state.last_used_ms).map(api::Timestamp::from_unix_ms),
        has_policy: with_policies.contains(&key.name),
    }
}

/// Formats an access key ID without dashes, which some clients reject.
fn format_key_id(id: KeyId) -> String {
    id.0.simple().to_string()
}

/// Generates a token, and the hashed and encrypted forms that the filer stores.
fn generate_secret(app: &App) -> (String, NewSecret) {
    let random = app.deps.random.as_ref();
    let mut secret = [0; 32];
    random.fill(&mut secret);
    let (secret, id) = (format!("hay_{}", hex::encode(secret)), generated_id(&app.deps.key, random.u128()));
    let encrypted = app.credentials.key_secret_cipher.encrypt(id.as_bytes(), secret.as_bytes(), random);
    let token = TokenHash(Sha256::digest(secret.as_bytes()).into());
    (secret, NewSecret { id, token, encrypted: EncryptedSecret(encrypted) })
}

/// Rejects an idempotent retry, because only the first response contained the secret.
fn reject_replay(created: Option<[u8; 16]>, id: KeyId, name: &str) -> Result<(), HttpError> {
    match created.as_ref() == Some(id.as_bytes()) {
        true => Ok(()),
        false => Err(HttpError::new(
            ErrorCode::AlreadyExists,
            format!(
                "an earlier attempt already issued the token of key {name:?}, and it cannot be shown again; rotate or revoke the key"
            ),
        )),
    }
}

/// Creates a key. Its token appears only in this response.
async fn create(
    call: Call<'_>,
    identity: Whoami,
    request: api::CreateKeyRequest,
    policy: Option<String>,
) -> Result<api::CreatedKey, HttpError> {
    let Call { app, caller, .. } = call;
    let policy = policy.map(parse_policy).transpose()?;
    let (token_text, secret) = generate_secret(app);
    let key = new_key(app, &caller, &identity, &request, secret).await?;
    let api::CreateKeyRequest { name, access, user, create_user, .. } = request;
    let NewKey { tenant, principal, ends_ms, secret: NewSecret { id, .. }, .. } = key;
    let operation = Fingerprint::new(if create_user { "create user and key" } else { "create key" });
    let fingerprint = key_fingerprint(operation, &key, policy.as_deref()).finish();
    let idempotency_key = call.idempotency(fingerprint);
    tracing::info!(by = %identity.principal.id, %tenant, name, read_only = access == api::Access::Read, "key creation requested");
    let change = match policy {
        policy if create_user => Change::MakeUserWithKey { key, policy },
        Some(policy) => Change::MakeKeyWithPolicy { key, access_key_id: None, policy },
        None => Change::MakeKey(key),
    };
    let created = app.deps.filer.administer(token(&caller), change, idempotency_key).await?;
    reject_replay(created, id, &name)?;
    Ok(api::CreatedKey {
        id: user.is_none().then_some(principal),
        tenant,
        name,
        user,
        access,
        expires_at: ends_ms.map(api::Timestamp::from_unix_ms),
        access_key_id: format_key_id(id),
        token: token_text,
    })
}

pub(super) async fn new_key(
    app: &App,
    caller: &Authenticated,
    identity: &Whoami,
    request: &api::CreateKeyRequest,
    secret: NewSecret,
) -> Result<NewKey, HttpError> {
    if request.user.as_deref() == Some("") {
        let text = "`user` is empty; omit it to create a key for the tenant itself";
        return Err(HttpError::new(ErrorCode::InvalidArgument, text));
    }
    Ok(NewKey {
        tenant: managed_tenant(app, caller, identity, request.tenant.as_deref()).await?,
        name: request.name.clone(),
        user: request.user.clone(),
        principal: PrincipalId::from_random(app.deps.random.u128()),
        secret,
        access: if request.access == api::Access::Read { Access::Read } else { Access::Write },
        ends_ms: request.expires_at.as_deref().map(parse_expiry).transpose()?,
    })
}

pub(super) fn key_fingerprint(
    operation: Fingerprint,
    key: &NewKey,
    policy: Option<&KeyPolicy>,
) -> Fingerprint {
    let operation = match policy {
        Some(policy) => operation.with(policy.text.as_bytes()),
        None => operation,
    };
    operation
        .with(key.tenant.as_bytes())
        .with(key.name.as_bytes())
        .with(&[u8::from(key.access == Access::Read)])
        .with(key.user.as_deref().unwrap_or_default().as_bytes())
        .with(&key.ends_ms.unwrap_or_default().to_be_bytes())
}

/// Rotates a key of `tenant=`. The new token appears only in this response.
async fn rotate(
    call: Call<'_>,
    identity: Whoami,
    body: api::RotateKeyRequest,
) -> Result<api::RotatedKey, HttpError> {
    let Call { app, caller, .. } = call;
    let name = call.name.to_owned();
    let tenant = selected_tenant(call, &identity).await?;
    let api::RotateKeyRequest { overlap_s } = body;
    let overlap_s = overlap_s.unwrap_or(KEY_OVERLAP_DEFAULT.as_secs());
    let (token_text, secret) = generate_secret(app);
    let id = secret.id;
    let fingerprint = Fingerprint::new("rotate key").with(tenant.as_bytes()).with(name.as_bytes());
    let fingerprint = fingerprint.with(&overlap_s.to_be_bytes()).finish();
    let idempotency_key = call.idempotency(fingerprint);
    tracing::info!(by = %identity.principal.id, %tenant, name, overlap_s, "key rotation requested");
    let overlap_ms = overlap_s.saturating_mul(1_000);
    let change = Change::RotateKey { tenant, name: name.clone(), secret, overlap_ms };
    reject_replay(app.deps.filer.administer(token(&caller), change, idempotency_key).await?, id, &name)?;
    Ok(api::RotatedKey { tenant, name, access_key_id: format_key_id(id), token: token_text })
}

/// Issues a temporary token for the caller's key, valid for `ttl=` seconds.
async fn issue(call: Call<'_>, identity: Whoami) -> Result<api::IssuedToken, HttpError> {
    let Call { app, caller, .. } = call;
    let ttl_s = call.query.duration(api::TTL).as_secs();
    let expires_ms = app.deps.clock.wall_ms().saturating_add(ttl_s * 1_000);
    let issued = app.credentials.tokens.issue(caller.token_hash(), expires_ms, app.deps.random.as_ref());
    tracing::info!(to = %identity.principal.id, ttl_s, "temporary token issued");
    Ok(api::IssuedToken { token: issued, expires_at: api::Timestamp::from_unix_ms(expires_ms) })
}

/// Disables or enables a key of `tenant=`.
async fn set_disabled(call: Call<'_>, is_disabled: bool) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let identity = app.key_manager(&caller).await?;
    let name = call.name.to_owned();
    let tenant = selected_tenant(call, &identity).await?;
    tracing::info!(by = %identity.principal.id, %tenant, name, is_disabled, "key state change requested");
    let fingerprint = Fingerprint::new("set key disabled").with(tenant.as_bytes()).with(name.as_bytes());
    let fingerprint = fingerprint.with(&[u8::from(is_disabled)]).finish();
    let idempotency_key = call.idempotency(fingerprint);
    let change = Change::SetKeyDisabled { tenant, name, is_disabled };
    app.deps.filer.administer(token(&caller), change, idempotency_key).await?;
    Ok(())
}

/// Revokes a key of `tenant=`.
async fn revoke(call: Call<'_>) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let identity = app.key_manager(&caller).await?;
    let name = call.name.to_owned();
    let tenant = selected_tenant(call, &identity).await?;
    tracing::info!(by = %identity.principal.id, %tenant, name, "key revocation requested");
    let fingerprint = Fingerprint::new("revoke key").with(tenant.as_bytes()).with(name.as_bytes()).finish();
    let idempotency_key = call.idempotency(fingerprint);
    app.deps.filer.administer(token(&caller), Change::RevokeKey { tenant, name }, idempotency_key).await?;
    Ok(())
}
