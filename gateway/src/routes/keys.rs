//! Routes for API keys and temporary tokens. Administrators manage all keys; managers manage their users'
//! keys.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use hay_api as api;
use hay_cluster_client::filer::requests::{KeyPolicyText, KeyStates, KeysWithPolicies};
use hay_cluster_client::filer::{
    Access, Change, EncryptedSecret, Idempotency, KeyInfo, KeyPolicy, KeyQuery, KeyState, NewKey, NewSecret,
    TokenHash, Whoami,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{KeyId, PrincipalId};
use hay_common::limits::{ISSUED_TOKEN_TTL_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_s3::documents::policy::session::parse_for_key;
use http::StatusCode;
use http::request::Parts;
use sha2::{Digest, Sha256};

use super::table::{AFTER, AccessLevel, Call, HttpRequest, LIMIT, Operation, Parameter, TENANT, handler};
use super::tenants::managed_tenant;
use crate::app::App;
use crate::identity::access_keys::{generated_id, key_id};
use crate::identity::auth::{Authenticated, token};
use crate::limits::{ISSUED_TOKEN_TTL_DEFAULT, KEY_OVERLAP_DEFAULT};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::expiry::parse_expiry;
use crate::message::request::query::Query;
use crate::message::request::{idempotency, path};
use crate::message::{json, reply};
use crate::operations::fingerprint::Fingerprint;

/// The body of a request for a new key. A policy has routes of its own, because an older gateway would ignore a
/// new field of a gRPC message, and create an unlimited key.
#[derive(Clone, Copy)]
pub(super) enum KeyBody {
    Plain,
    WithPolicy,
}

pub(super) fn access_json(access: Access) -> api::Access {
    if access == Access::Read { api::Access::Read } else { api::Access::Write }
}

pub(super) fn operations() -> Vec<Operation> {
    let ttl_max = usize::try_from(ISSUED_TOKEN_TTL_MAX.as_secs()).unwrap_or(usize::MAX);
    vec![
        Operation::get("/api/nfs/keys", "listKeys", AccessLevel::Manager)
            .handler(handler!(call => list(call.app, &call.caller, call.query())))
            .json_response::<api::KeyPage>(200)
            .summary("Lists a tenant's keys, without their secrets.")
            .query([TENANT, AFTER, LIMIT])
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/keys", "createKey", AccessLevel::Manager)
            .handler(handler!(call => create(call.app, &call.caller, call.request, KeyBody::Plain)))
            .json_body::<api::CreateKeyRequest>()
            .json_response::<api::CreatedKey>(201)
            .summary(
                "Creates a key for a user or, as an administrator, for the tenant itself. The token is \
                 shown only in this response.",
            )
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::post("/api/nfs/policy-keys", "createKeyWithPolicy", AccessLevel::Manager)
            .handler(handler!(call => create(call.app, &call.caller, call.request, KeyBody::WithPolicy)))
            .json_body::<api::CreateKeyWithPolicyRequest>()
            .json_response::<api::CreatedKey>(201)
            .summary("Creates a key that signs only the S3 requests that a policy allows.")
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::get("/api/nfs/keys/{name}/policy", "getKeyPolicy", AccessLevel::Manager)
            .handler(handler!(call => get_policy(call)))
            .json_response::<api::KeyPolicy>(200)
            .summary("Returns the policy that narrows a key's access.")
            .query([TENANT])
            .errors([ErrorCode::NotFound]),
        Operation::post("/api/nfs/keys/{name}/rotate", "rotateKey", AccessLevel::Manager)
            .handler(handler!(call => rotate(call.app, &call.caller, call.params.0, call.request)))
            .json_body::<api::RotateKeyRequest>()
            .json_response::<api::RotatedKey>(201)
            .summary("Gives a key a new token, which is shown only in this response.")
            .query([TENANT])
            .idempotent()
            .errors([
                ErrorCode::NotFound,
                ErrorCode::AlreadyExists,
                ErrorCode::PreconditionFailed,
                ErrorCode::TooLarge,
            ]),
        Operation::post("/api/nfs/keys/{name}/disable", "disableKey", AccessLevel::Manager)
            .handler(handler!(call => set_disabled(call, true)))
            .empty_response(204)
            .summary("Disables a key, whose secrets, tokens, sessions and links are then refused.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/keys/{name}/enable", "enableKey", AccessLevel::Manager)
            .handler(handler!(call => set_disabled(call, false)))
            .empty_response(204)
            .summary("Enables a disabled key. Credentials that have not expired work again.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound]),
        Operation::delete("/api/nfs/keys/{name}", "revokeKey", AccessLevel::Manager)
            .handler(handler!(call => revoke(call.app, &call.caller, call.params.0, &call.request.head)))
            .empty_response(204)
            .summary("Revokes a key and invalidates its token.")
            .query([TENANT])
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/tokens", "issueToken", AccessLevel::Authenticated)
            .handler(handler!(call => issue(call.app, &call.caller, call.query())))
            .json_response::<api::IssuedToken>(201)
            .summary(
                "Issues a temporary token for the caller's key. A temporary token cannot issue further \
                 tokens.",
            )
            .query([Parameter::number("ttl", 1, ttl_max, "Lifetime in seconds. Default: one hour.")]),
    ]
}

/// Lists the keys of `tenant=`, paginated by `after` and `limit`.
pub(super) async fn list(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let identity = app.manager(caller).await?;
    let tenant = managed_tenant(app, caller, &identity, query.text("tenant")).await?;
    let after = query.text("after").unwrap_or_default().to_owned();
    let (keys, more) = app.deps.filer.call(token(caller), KeyQuery { tenant, after, limit }).await?;
    let next = keys.last().filter(|_| more).map(|last| last.name.clone());
    let states = app.deps.filer.call(token(caller), KeyStates { tenant }).await?;
    let states: HashMap<_, _> = states.iter().map(|state| (state.name.as_str(), state)).collect();
    let with_policies = app.deps.filer.call(token(caller), KeysWithPolicies { tenant }).await?;
    let with_policies: HashSet<_> = with_policies.into_iter().collect();
    let to_json = |key: &KeyInfo| key_json(key, states.get(key.name.as_str()).copied(), &with_policies);
    let keys = keys.iter().map(to_json).collect();
    Ok(reply::json(StatusCode::OK, &api::KeyPage { tenant, keys, next }))
}

async fn get_policy(call: Call<'_>) -> Result<Reply, HttpError> {
    let Call { app, caller, params, request } = call;
    let identity = app.manager(&caller).await?;
    let name = path::decode(params.0)?.into_owned();
    let query = Query::parse(request.head.uri.query())?;
    let tenant = managed_tenant(app, &caller, &identity, query.text("tenant")).await?;
    let query = KeyPolicyText { tenant, name };
    let policy = app.deps.filer.call(token(&caller), query).await?;
    Ok(reply::json(StatusCode::OK, &api::KeyPolicy { policy }))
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
pub(super) async fn create(
    app: &Arc<App>,
    caller: &Authenticated,
    request: HttpRequest,
    body: KeyBody,
) -> Result<Reply, HttpError> {
    let identity = app.manager(caller).await?;
    caller.require_api_key()?;
    let idempotency_key = idempotency::key(&request.head.headers)?;
    let (request, policy) = match body {
        KeyBody::Plain => (json::read(request.body).await?, None),
        KeyBody::WithPolicy => {
            let api::CreateKeyWithPolicyRequest { key, policy, .. } = json::read(request.body).await?;
            (key, Some(parse_policy(policy)?))
        }
    };
    let (token_text, secret) = generate_secret(app);
    let key = new_key(app, caller, &identity, &request, secret).await?;
    let api::CreateKeyRequest { name, access, user, .. } = request;
    let NewKey { tenant, principal, ends_ms, secret: NewSecret { id, .. }, .. } = key;
    let fingerprint = key_fingerprint(Fingerprint::new("create key"), &key, policy.as_deref()).finish();
    let idempotency_key = idempotency_key.map(|key| Idempotency { key, fingerprint });
    tracing::info!(by = %identity.principal.id, %tenant, name, read_only = access == api::Access::Read, "key creation requested");
    let change = match policy {
        Some(policy) => Change::MakeKeyWithPolicy { key, access_key_id: None, policy },
        None => Change::MakeKey(key),
    };
    let created = app.deps.filer.administer(token(caller), change, idempotency_key).await?;
    reject_replay(created, id, &name)?;
    let created = api::CreatedKey {
        id: user.is_none().then_some(principal),
        tenant,
        name,
        user,
        access,
        expires_at: ends_ms.map(api::Timestamp::from_unix_ms),
        access_key_id: format_key_id(id),
        token: token_text,
    };
    Ok(reply::json(StatusCode::CREATED, &created))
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
pub(super) async fn rotate(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let identity = app.manager(caller).await?;
    caller.require_api_key()?;
    let name = path::decode(encoded_name)?.into_owned();
    let query = Query::parse(request.head.uri.query())?;
    let tenant = managed_tenant(app, caller, &identity, query.text("tenant")).await?;
    let api::RotateKeyRequest { overlap_s } = json::read(request.body).await?;
    let overlap_s = overlap_s.unwrap_or(KEY_OVERLAP_DEFAULT.as_secs());
    let (token_text, secret) = generate_secret(app);
    let id = secret.id;
    let fingerprint = Fingerprint::new("rotate key").with(tenant.as_bytes()).with(name.as_bytes());
    let fingerprint = fingerprint.with(&overlap_s.to_be_bytes()).finish();
    let idempotency_key =
        idempotency::key(&request.head.headers)?.map(|key| Idempotency { key, fingerprint });
    tracing::info!(by = %identity.principal.id, %tenant, name, overlap_s, "key rotation requested");
    let overlap_ms = overlap_s.saturating_mul(1_000);
    let change = Change::RotateKey { tenant, name: name.clone(), secret, overlap_ms };
    reject_replay(app.deps.filer.administer(token(caller), change, idempotency_key).await?, id, &name)?;
    let rotated = api::RotatedKey { tenant, name, access_key_id: format_key_id(id), token: token_text };
    Ok(reply::json(StatusCode::CREATED, &rotated))
}

/// Issues a temporary token for the caller's key, valid for `ttl=` seconds.
pub(super) async fn issue(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let identity = app.whoami(caller).await?;
    caller.require_api_key()?;
    let seconds = |time: Duration| usize::try_from(time.as_secs()).unwrap_or(usize::MAX);
    let (default_ttl, max_ttl) = (seconds(ISSUED_TOKEN_TTL_DEFAULT), seconds(ISSUED_TOKEN_TTL_MAX));
    let ttl_s = Query::parse(query)?.seconds("ttl", default_ttl, 1, max_ttl)? as u64;
    let expires_ms = app.deps.clock.wall_ms().saturating_add(ttl_s * 1_000);
    let issued = app.credentials.tokens.issue(caller.token_hash(), expires_ms, app.deps.random.as_ref());
    tracing::info!(to = %identity.principal.id, ttl_s, "temporary token issued");
    let issued = api::IssuedToken { token: issued, expires_at: api::Timestamp::from_unix_ms(expires_ms) };
    Ok(reply::json(StatusCode::CREATED, &issued))
}

/// Disables or enables a key of `tenant=`.
async fn set_disabled(call: Call<'_>, is_disabled: bool) -> Result<Reply, HttpError> {
    let Call { app, caller, params, request } = call;
    let identity = app.manager(&caller).await?;
    let name = path::decode(params.0)?.into_owned();
    let query = Query::parse(request.head.uri.query())?;
    let tenant = managed_tenant(app, &caller, &identity, query.text("tenant")).await?;
    tracing::info!(by = %identity.principal.id, %tenant, name, is_disabled, "key state change requested");
    let fingerprint = Fingerprint::new("set key disabled").with(tenant.as_bytes()).with(name.as_bytes());
    let fingerprint = fingerprint.with(&[u8::from(is_disabled)]).finish();
    let idempotency_key =
        idempotency::key(&request.head.headers)?.map(|key| Idempotency { key, fingerprint });
    let change = Change::SetKeyDisabled { tenant, name, is_disabled };
    app.deps.filer.administer(token(&caller), change, idempotency_key).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Revokes a key of `tenant=`.
pub(super) async fn revoke(
    app: &Arc<App>,
    caller: &Authenticated,
    encoded_name: &str,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let identity = app.manager(caller).await?;
    let name = path::decode(encoded_name)?.into_owned();
    let query = Query::parse(head.uri.query())?;
    let tenant = managed_tenant(app, caller, &identity, query.text("tenant")).await?;
    tracing::info!(by = %identity.principal.id, %tenant, name, "key revocation requested");
    let fingerprint = Fingerprint::new("revoke key").with(tenant.as_bytes()).with(name.as_bytes()).finish();
    let idempotency_key = idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint });
    app.deps.filer.administer(token(caller), Change::RevokeKey { tenant, name }, idempotency_key).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
