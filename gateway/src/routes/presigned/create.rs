//! Creates presigned URLs.

use std::time::Duration;

use hay_api::{self as api, PresignMethod};
use hay_cluster_client::filer::requests::LinkAllowanceAt;
use hay_cluster_client::filer::{Action, Intent, PresignedEvent, Whoami};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::model::EntryKind;
use http::HeaderMap;
use percent_encoding::utf8_percent_encode;

use super::{PREFIX, SIGNATURE};
use crate::app::{App, Lifetime};
use crate::identity::auth::{Authenticated, bearer_token, token};
use crate::identity::presigned::{Grant, Purpose, Salt, UrlKind};
use crate::limits::{PRESIGNED_TTL_DEFAULT, PRESIGNED_TTL_MAX};
use crate::message::reply::HttpError;
use crate::message::reply::entry::ESCAPED;
use crate::message::request::path::TreePath;
use crate::operations::read::{ChunkPage, Lookup, directory_id, look_up, refuse_ciphertext};
use crate::routes::call::Call;
use crate::routes::tree;
use crate::transfer::ingest::links::follow_link;

pub(super) async fn create(
    call: Call<'_>,
    identity: Whoami,
    params: api::PresignRequest,
) -> Result<api::PresignedUrl, HttpError> {
    let Call { app, caller, .. } = call;
    let (caller, end_ms) = creator(app, caller, &call.head.headers).await?;
    let lifetime_s = params.expires_in.unwrap_or(PRESIGNED_TTL_DEFAULT.as_secs());
    let expires_ms = expiry(lifetime_s, PRESIGNED_TTL_MAX, app.deps.clock.wall_ms(), end_ms)?;
    let (mut grant, caller) = prepare(app, caller, identity.principal.tenant, &params, expires_ms).await?;
    let allowed = app.deps.filer.call(token(&caller), LinkAllowanceAt { path: grant.path.clone() }).await?;
    shorten(&mut grant, allowed.presigned_s_max, app.deps.clock.wall_ms());
    let caller = commit(app, caller, &mut grant, Action::Presigned).await?;
    if grant.path.is_empty() || grant.path.ends_with('/') {
        let directory = directory_id(app, caller, &grant.path).await?;
        grant.kind = UrlKind::Archive { deadline_ms: expires_ms, directory };
    }
    Ok(api::PresignedUrl {
        url: url_of(app, &grant),
        id: format!("{:016x}", grant.id()),
        method: params.method,
        expires_at: api::Timestamp::from_unix_ms(grant.expires_ms),
    })
}

/// Limits a new URL's lifetime to what the link policy allows.
pub(super) fn shorten(grant: &mut Grant, lifetime_s_max: Option<u64>, now_ms: u64) {
    if let Some(lifetime_s) = lifetime_s_max {
        grant.expires_ms = grant.expires_ms.min(now_ms.saturating_add(lifetime_s.saturating_mul(1_000)));
    }
}

/// Returns the requested grant, and the caller in the path's tree.
pub(super) async fn prepare(
    app: &App,
    caller: Authenticated,
    own_tenant: TenantId,
    params: &api::PresignRequest,
    expires_ms: u64,
) -> Result<(Grant, Authenticated), HttpError> {
    let (purpose, intent) = match (params.method, params.inline) {
        (PresignMethod::Download, false) => (Purpose::Download, Intent::Read),
        (PresignMethod::Download, true) => (Purpose::View, Intent::Read),
        (PresignMethod::Upload, false) => (Purpose::Upload, Intent::Write),
        (PresignMethod::Upload, true) => {
            return Err(HttpError::new(ErrorCode::InvalidArgument, "`inline` applies only to downloads"));
        }
    };
    let (path, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&params.path)?, intent).await?;
    let (path, caller) = match purpose {
        Purpose::Upload => (path.into_string(), caller),
        Purpose::Download | Purpose::View => resolve(app, caller, path).await?,
    };
    // An external identity can be moved to another tenant, and its URLs must not follow it.
    let tree = caller.tree().or(caller.is_external().then_some(own_tenant));
    let salt = Salt::generate(app.deps.random.as_ref());
    let token_hash = caller.token_hash();
    Ok((Grant { salt, token_hash, tree, path, purpose, expires_ms, kind: UrlKind::Presigned }, caller))
}

/// Commits the creation of a URL. If its path contains a link, the grant and the returned caller move to the target.
pub(super) async fn commit(
    app: &App,
    caller: Authenticated,
    grant: &mut Grant,
    action: impl Fn(PresignedEvent) -> Action,
) -> Result<Authenticated, Failure> {
    let Err(failure) = app.deps.filer.commit(token(&caller), action(grant.event(false))).await else {
        return Ok(caller);
    };
    let (path, caller) = follow_link(&app.writes, &caller, &grant.path, failure).await?;
    (grant.path, grant.tree) = (path, caller.tree());
    app.deps.filer.commit(token(&caller), action(grant.event(false))).await?;
    Ok(caller)
}

pub(super) fn url_of(app: &App, grant: &Grant) -> String {
    let (path, signature) =
        (utf8_percent_encode(&grant.path, ESCAPED), app.credentials.url_signer.sign(grant));
    format!("{PREFIX}{path}?{}={signature}", SIGNATURE.name)
}

/// Returns the exact path of an existing entry, after following any link, and the caller in its tree.
async fn resolve(
    app: &App,
    caller: Authenticated,
    path: TreePath,
) -> Result<(String, Authenticated), Failure> {
    let find = |path: &TreePath| {
        look_up(app, Lookup::new(path.as_str().to_owned(), caller), ChunkPage::at(0).limit(0))
    };
    let found = match find(&path).await? {
        None => find(&path.clone().into_directory()).await?,
        found => found,
    };
    let Some(mut found) = found else { return Ok((path.into_string(), caller)) };
    refuse_ciphertext(&found.entry)?;
    if found.entry.kind == EntryKind::Directory && !found.path.is_empty() && !found.path.ends_with('/') {
        found.path.push('/');
    }
    Ok((found.path, found.caller))
}

/// Returns the caller as which a new URL acts, and the URL's latest expiry. A URL ends with the token that requests
/// it. Single sign-on is exempt, because its tokens last only minutes.
pub(super) async fn creator(
    app: &App,
    caller: Authenticated,
    headers: &HeaderMap,
) -> Result<(Authenticated, Option<u64>), Failure> {
    let issuers = &app.credentials.issuers;
    let Some(verified) = issuers.read(bearer_token(headers)?).await? else {
        return Ok((caller, caller.expires_ms()));
    };
    let is_sign_in = app.credentials.sso.as_ref().is_some_and(|sso| sso.is_client_of(&verified));
    let end_ms = (!is_sign_in).then_some(verified.expires_ms);
    // Unlike the identity itself, the result never passes to another user.
    let user = app
        .sign_in_admitted(
            &verified,
            issuers.select_rule(&verified, None),
            end_ms.map_or(Lifetime::OfLink, Lifetime::Until),
        )
        .await?;
    Ok((caller.signed_in_as(&user), end_ms))
}

/// Returns a new URL's expiry in Unix milliseconds. It is never later than `token_expires_ms`.
pub(super) fn expiry(
    lifetime_s: u64,
    max: Duration,
    now_ms: u64,
    token_expires_ms: Option<u64>,
) -> Result<u64, Failure> {
    let (max_s, max_days) = (max.as_secs(), max.as_secs() / 86_400);
    if !(1..=max_s).contains(&lifetime_s) {
        let text =
            format!("the URL must expire after 1 to {max_s} seconds ({max_days} days), not {lifetime_s}");
        return Err(Failure::new(ErrorCode::InvalidArgument, text));
    }
    Ok(now_ms.saturating_add(lifetime_s * 1_000).min(token_expires_ms.unwrap_or(u64::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_bounded_by_the_limit_and_the_token() {
        assert_eq!(expiry(604_800, PRESIGNED_TTL_MAX, 5, None), Ok(604_800_005));
        assert_eq!(expiry(60, PRESIGNED_TTL_MAX, 5, Some(900)), Ok(900));
        for lifetime_s in [0, 604_801, u64::MAX] {
            assert!(expiry(lifetime_s, PRESIGNED_TTL_MAX, 5, None).is_err(), "{lifetime_s}");
        }
    }
}
