//! Bearer tokens of tenants and their users, for administrators; those of users also for whoever manages the tenant.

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
            .about("The keys of a tenant, without their secrets.")
            .query([TENANT, AFTER, LIMIT])
            .fails([ErrorCode::NotFound]),
        Operation::post("/api/nfs/keys", "createKey", Who::Manager)
            .to(run!(call => create(call.app, &call.caller, call.ask)))
            .takes::<NewKey>()
            .answers::<MadeKeyJson>(201)
            .about(
                "Makes a key of a user, or of the tenant's own, which takes an administrator. Its \
                token is in this answer alone.",
            )
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::AlreadyExists, ErrorCode::TooLarge]),
        Operation::post("/api/nfs/keys/{name}/rotate", "rotateKey", Who::Manager)
            .to(run!(call => rotate(call.app, &call.caller, call.names.0, call.ask)))
            .takes::<Rotation>()
            .answers::<RotatedKeyJson>(201)
            .about("Gives a key another token, which is in this answer alone.")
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
            .about("Revokes a key: its token opens nothing from then on.")
            .query([TENANT])
            .once()
            .fails([ErrorCode::NotFound, ErrorCode::PreconditionFailed]),
        Operation::post("/api/nfs/tokens", "issueToken", Who::Anybody)
            .to(run!(call => issue(call.app, &call.caller, call.query())))
            .answers::<IssuedJson>(201)
            .about(
                "Issues a token of a short life that stands for the caller's key. Such a token has \
                none issued itself.",
            )
            .query([Parameter::number(
                "ttl",
                (1, ttl_max),
                "For how many seconds; an hour unless it is said.",
            )]),
    ]
}

/// What a key may do in its tenant's tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Access {
    Read,
    Write,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewKey {
    /// The tenant's name or id; without it the caller's own.
    tenant: Option<String>,
    name: String,
    access: Access,
    /// The user whose it is; without it the key is the tenant's own.
    user: Option<String>,
    expires_at: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Rotation {
    /// So long what the key had before is still good.
    overlap_s: Option<u64>,
}

/// The keys of `tenant=`, paged by `after` and `limit`.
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

/// A secret that a key had before, and until when that is good.
#[derive(Serialize, JsonSchema)]
struct ReplacedJson {
    access_key_id: Option<String>,
    good_until: Moment,
}

/// A key, without its secret.
#[derive(Serialize, JsonSchema)]
struct KeyJson {
    /// Whom it stands for.
    id: PrincipalId,
    name: String,
    /// The user whose it is; null: it is the tenant's own.
    user: Option<String>,
    access: Access,
    /// Whether it administers the cluster.
    administrator: bool,
    created: Moment,
    /// What signatures name it by.
    access_key_id: Option<String>,
    /// It opens nothing from then on.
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

/// A new key. Its token stands in this answer alone.
#[derive(Serialize, JsonSchema)]
struct MadeKeyJson {
    /// Whom it stands for; null for a user's, whose keys are all he himself.
    id: Option<PrincipalId>,
    tenant: TenantId,
    name: String,
    user: Option<String>,
    access: Access,
    expires_at: Option<Moment>,
    access_key_id: String,
    token: String,
}

/// The new secret of a key. Its token stands in this answer alone.
#[derive(Serialize, JsonSchema)]
struct RotatedKeyJson {
    tenant: TenantId,
    name: String,
    access_key_id: String,
    token: String,
}

/// A token that stands for a key.
#[derive(Serialize, JsonSchema)]
struct IssuedJson {
    token: String,
    expires_at: Moment,
}

/// An access key id as clients write it: some take no dashes.
fn shown(id: KeyId) -> String {
    id.0.simple().to_string()
}

/// A new secret for people, and what the filer keeps of it.
fn draw(app: &App) -> (String, NewSecret) {
    let random = app.deps.random.as_ref();
    let mut secret = [0; 32];
    random.fill(&mut secret);
    let (secret, id) = (format!("hay_{}", hex::encode(secret)), KeyId::from_random(random.u128()));
    let sealed = app.seals.seal(id.as_bytes(), secret.as_bytes(), random);
    let token_hash = Sha256::digest(secret.as_bytes()).into();
    (secret, NewSecret { id, token_hash, sealed })
}

/// Refuses to answer a request that was done before: only the first answer had the secret.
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

/// Makes a key. The answer is the only place where its token ever stands.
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

/// Gives a key of `tenant=` another secret, which stands in the answer alone.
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

/// Issues a bearer token that stands for the caller's key, for `ttl=` seconds.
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
