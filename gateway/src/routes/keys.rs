//! Routes for API keys and temporary tokens. Administrators manage all keys; managers manage their users'
//! keys.

use std::sync::Arc;
use std::time::Duration;

use hay_client::filer::{Change, Idempotency, Key, NewSecret};
use hay_common::error::ErrorCode;
use hay_common::ids::{KeyId, PrincipalId, TenantId};
use hay_common::limits::{ISSUED_TOKEN_TTL_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::Ask;
use super::table::{AFTER, LIMIT, Operation, Parameter, TENANT, Who, run};
use super::tenants::managed;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::{ISSUED_TOKEN_TTL_DEFAULT, KEY_OVERLAP_DEFAULT};
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::idempotency::{self, Fingerprint};
use crate::request::moment::moment;
use crate::request::query::Query;
use crate::request::{json, path};

pub(super) fn calls() -> Vec<Operation> {
    let ttl_max = usize::try_from(ISSUED_TOKEN_TTL_MAX.as_secs()).unwrap_or(usize::MAX);
    vec![
        Operation::get("/api/nfs/keys", "listKeys", Who::Manager)
            .to(run!(call => list(call.app, &call.caller, call.query())))
            .answers::<KeysPageJson>(200)
            .about("Lists a tenant's keys, without their secrets.")
            .query([TENANT, AFTER, LIMIT])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/keys", "createKey", Who::Manager)
            .to(run!(call => create(call.app, &call.caller, call.ask)))
            .takes::<NewKey>()
            .answers::<MadeKeyJson>(201)
            .about(
                "Creates a key for a user or, as an administrator, for the tenant itself. The token is \
                 shown only in this response.",
            )
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::post("/api/nfs/keys/{name}/rotate", "rotateKey", Who::Manager)
            .to(run!(call => rotate(call.app, &call.caller, call.names.0, call.ask)))
            .takes::<Rotation>()
            .answers::<RotatedKeyJson>(201)
            .about("Gives a key a new token, which is shown only in this response.")
            .query([TENANT])
            .once()
            .fails([
                ErrorCode::NotFound,
                ErrorCode::AlreadyExists,
                ErrorCode::PreconditionFailed,
                ErrorCode::TooLarge,
            ]),
        Operation::delete("/api/nfs/keys/{name}", "revokeKey", Who::Manager)
            .to(run!(call => revoke(call.app, &call.caller, call.names.0, &call.ask.head)))
            .gives_nothing(204)
            .about("Revokes a key and invalidates its token.")
            .query([TENANT])
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/tokens", "issueToken", Who::Anybody)
            .to(run!(call => issue(call.app, &call.caller, call.query())))
            .answers::<IssuedJson>(201)
            .about(
                "Issues a temporary token for the caller's key. A temporary token cannot issue further \
                 tokens.",
            )
            .query([Parameter::number("ttl", (1, ttl_max), "Lifetime in seconds. Default: one hour.")]),
    ]
}

/// A key's access level in its tenant's tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Access {
    Read,
    Write,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewKey {
    /// The tenant's name or ID. Default: the caller's tenant.
    tenant: Option<String>,
    name: String,
    access: Access,
    /// The user who will own the key. Omit it for a tenant's own key.
    user: Option<String>,
    expires_at: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rotation {
    /// Seconds for which the old token remains valid. Default: one day.
    overlap_s: Option<u64>,
}

/// Lists the keys of `tenant=`, paginated by `after` and `limit`.
pub(super) async fn list(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let who = app.manager(caller).await?;
    let tenant = managed(app, caller, &who, query.text("tenant")).await?;
    let after = query.text("after").unwrap_or_default().to_owned();
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let (keys, more) = app.deps.filer.tenant_keys(token(caller), tenant, after, limit).await?;
    let next = keys.last().filter(|_| more).map(|last| last.name.clone());
    let keys = keys.iter().map(KeyJson::from).collect();
    Ok(reply::json(StatusCode::OK, &KeysPageJson { tenant, keys, next }))
}

/// A key's previous secret, and the time until which it remains valid.
#[derive(Serialize, JsonSchema)]
struct ReplacedJson {
    access_key_id: Option<String>,
    good_until: Moment,
}

/// An API key, without its secret.
#[derive(Serialize, JsonSchema)]
struct KeyJson {
    /// The principal that the key authenticates as.
    id: PrincipalId,
    name: String,
    /// The user who owns the key, or null for a tenant's own key.
    user: Option<String>,
    access: Access,
    /// Whether the key has cluster administrator rights.
    administrator: bool,
    created: Moment,
    /// The public ID that identifies the key's secret in signatures.
    access_key_id: Option<String>,
    /// When the key expires, or null if it never does.
    expires_at: Option<Moment>,
    replaced: Vec<ReplacedJson>,
}

impl From<&Key> for KeyJson {
    fn from(key: &Key) -> Self {
        let replaced = |(id, until_ms): &(Option<KeyId>, u64)| ReplacedJson {
            access_key_id: id.map(shown),
            good_until: Moment::of(*until_ms),
        };
        Self {
            id: key.principal,
            name: key.name.clone(),
            user: key.user.clone(),
            access: if key.read_only { Access::Read } else { Access::Write },
            administrator: key.administrator,
            created: Moment::of(key.created_ms),
            access_key_id: key.access_key.map(shown),
            expires_at: key.expires_ms.map(Moment::of),
            replaced: key.replaced.iter().map(replaced).collect(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
struct KeysPageJson {
    tenant: TenantId,
    keys: Vec<KeyJson>,
    next: Option<String>,
}

/// A new key. Its token is shown only in this response.
#[derive(Serialize, JsonSchema)]
struct MadeKeyJson {
    /// The key's principal ID. Null for a user's key, which authenticates as the user.
    id: Option<PrincipalId>,
    tenant: TenantId,
    name: String,
    user: Option<String>,
    access: Access,
    expires_at: Option<Moment>,
    access_key_id: String,
    token: String,
}

/// A key's new secret. The token is shown only in this response.
#[derive(Serialize, JsonSchema)]
struct RotatedKeyJson {
    tenant: TenantId,
    name: String,
    access_key_id: String,
    token: String,
}

/// A temporary token with the access of the key that requested it.
#[derive(Serialize, JsonSchema)]
struct IssuedJson {
    token: String,
    expires_at: Moment,
}

/// Formats an access key ID without dashes, which some clients reject.
fn shown(id: KeyId) -> String {
    id.0.simple().to_string()
}

/// Generates a token, and the hashed and encrypted forms that the filer stores.
fn draw(app: &App) -> (String, NewSecret) {
    let random = app.deps.random.as_ref();
    let mut secret = [0; 32];
    random.fill(&mut secret);
    let (secret, id) = (format!("hay_{}", hex::encode(secret)), KeyId::from_random(random.u128()));
    let sealed = app.seals.seal(id.as_bytes(), secret.as_bytes(), random);
    let token_hash = Sha256::digest(secret.as_bytes()).into();
    (secret, NewSecret { id, token_hash, sealed })
}

/// Rejects an idempotent retry, because only the first response contained the secret.
fn is_first(made: Option<[u8; 16]>, id: KeyId, name: &str) -> Result<(), Refusal> {
    match made.as_ref() == Some(id.as_bytes()) {
        true => Ok(()),
        false => Err(Refusal::new(
            ErrorCode::AlreadyExists,
            format!(
                "an earlier try gave key {name:?} its secret, which stood in the answer to that alone: rotate or revoke the key"
            ),
        )),
    }
}

/// Creates a key. Its token appears only in this response.
pub(super) async fn create(app: &Arc<App>, caller: &Authenticated, ask: Ask) -> Result<Reply, Refusal> {
    let who = app.manager(caller).await?;
    caller.may_get_secrets()?;
    let once = idempotency::key(&ask.head.headers)?;
    let NewKey { tenant, name, access, user, expires_at } = json::read(ask.body).await?;
    if user.as_deref() == Some("") {
        let text = "`user` names nobody: leave it out for a key of the tenant's own";
        return Err(Refusal::new(ErrorCode::InvalidArgument, text));
    }
    let tenant = managed(app, caller, &who, tenant.as_deref()).await?;
    let expires_ms = expires_at.as_deref().map(moment).transpose()?;
    let principal = PrincipalId::from_random(app.deps.random.u128());
    let (token_text, secret) = draw(app);
    let id = secret.id;
    let change = Change::CreateKey {
        tenant,
        name: name.clone(),
        user: user.clone(),
        principal,
        secret,
        read_only: access == Access::Read,
        expires_ms,
    };
    let print = Fingerprint::of("create key").with(tenant.as_bytes()).with(name.as_bytes());
    let print = print.with(&[u8::from(access == Access::Read)]);
    let print = print.with(user.as_deref().unwrap_or_default().as_bytes());
    let fingerprint = print.with(&expires_ms.unwrap_or_default().to_be_bytes()).finish();
    let once = once.map(|key| Idempotency { key, fingerprint });
    tracing::info!(by = %who.principal.id, %tenant, name, ?access, "a key is made");
    let made = app.deps.filer.administer(token(caller), change, once).await?;
    is_first(made, id, &name)?;
    let made = MadeKeyJson {
        id: user.is_none().then_some(principal),
        tenant,
        name,
        user,
        access,
        expires_at: expires_ms.map(Moment::of),
        access_key_id: shown(id),
        token: token_text,
    };
    Ok(reply::json(StatusCode::CREATED, &made))
}

/// Rotates a key of `tenant=`. The new token appears only in this response.
pub(super) async fn rotate(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    ask: Ask,
) -> Result<Reply, Refusal> {
    let who = app.manager(caller).await?;
    caller.may_get_secrets()?;
    let name = path::decode(raw)?.into_owned();
    let query = Query::parse(ask.head.uri.query())?;
    let tenant = managed(app, caller, &who, query.text("tenant")).await?;
    let Rotation { overlap_s } = json::read(ask.body).await?;
    let overlap_s = overlap_s.unwrap_or(KEY_OVERLAP_DEFAULT.as_secs());
    let (token_text, secret) = draw(app);
    let id = secret.id;
    let print = Fingerprint::of("rotate key").with(tenant.as_bytes()).with(name.as_bytes());
    let fingerprint = print.with(&overlap_s.to_be_bytes()).finish();
    let once = idempotency::key(&ask.head.headers)?.map(|key| Idempotency { key, fingerprint });
    tracing::info!(by = %who.principal.id, %tenant, name, overlap_s, "a key gets another secret");
    let overlap_ms = overlap_s.saturating_mul(1_000);
    let change = Change::RotateKey { tenant, name: name.clone(), secret, overlap_ms };
    is_first(app.deps.filer.administer(token(caller), change, once).await?, id, &name)?;
    let rotated = RotatedKeyJson { tenant, name, access_key_id: shown(id), token: token_text };
    Ok(reply::json(StatusCode::CREATED, &rotated))
}

/// Issues a temporary token for the caller's key, valid for `ttl=` seconds.
pub(super) async fn issue(
    app: &Arc<App>,
    caller: &Authenticated,
    query: Option<&str>,
) -> Result<Reply, Refusal> {
    let who = app.whoami(caller).await?;
    caller.may_get_secrets()?;
    let seconds = |time: Duration| usize::try_from(time.as_secs()).unwrap_or(usize::MAX);
    let (usual, most) = (seconds(ISSUED_TOKEN_TTL_DEFAULT), seconds(ISSUED_TOKEN_TTL_MAX));
    let ttl_s = Query::parse(query)?.count("ttl", usual, most)? as u64;
    let expires_ms = app.deps.clock.wall_ms().saturating_add(ttl_s * 1_000);
    let issued = app.tokens.issue(caller.token_hash(), expires_ms, app.deps.random.as_ref());
    tracing::info!(to = %who.principal.id, ttl_s, "a bearer token is issued");
    let issued = IssuedJson { token: issued, expires_at: Moment::of(expires_ms) };
    Ok(reply::json(StatusCode::CREATED, &issued))
}

/// Revokes a key of `tenant=`.
pub(super) async fn revoke(
    app: &Arc<App>,
    caller: &Authenticated,
    raw: &str,
    head: &Parts,
) -> Result<Reply, Refusal> {
    let who = app.manager(caller).await?;
    let name = path::decode(raw)?.into_owned();
    let query = Query::parse(head.uri.query())?;
    let tenant = managed(app, caller, &who, query.text("tenant")).await?;
    tracing::info!(by = %who.principal.id, %tenant, name, "a key is revoked");
    let fingerprint = Fingerprint::of("revoke key").with(tenant.as_bytes()).with(name.as_bytes()).finish();
    let once = idempotency::key(&head.headers)?.map(|key| Idempotency { key, fingerprint });
    app.deps.filer.administer(token(caller), Change::RevokeKey { tenant, name }, once).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
