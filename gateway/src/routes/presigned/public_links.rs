//! Creates, lists and revokes public links. They are served like any presigned URL.

use hay_api as api;
use hay_cluster_client::filer::requests::{LinkAllowanceAt, ListPublicLinks};
use hay_cluster_client::filer::review::ReviewChange;
use hay_cluster_client::filer::{
    Action, LinkBinding, LinkTerms, PresignedMethod, PublicLinkInfo, PublicLinkQuery, PublicLinkSelector,
    PublicLinkState, Whoami,
};
use hay_common::error::{ErrorCode, Failure};
use hay_fair::Owner;

use super::create::{commit, creator, expiry, prepare, shorten, url_of};
use super::{password, upload_path};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::identity::presigned::UrlKind;
use crate::limits::{PUBLIC_LINK_TTL_DEFAULT, PUBLIC_LINK_TTL_MAX};
use crate::message::reply::HttpError;
use crate::message::request::path::{TreePath, public_path};
use crate::message::request::query::Query;
use crate::operations::fingerprint::Fingerprint;
use crate::routes::call::Call;
use crate::routes::changes::actor_json;
use crate::routes::table::{Operation, serve};
use crate::routes::{review, tree};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(CREATE_PUBLIC_LINK, create(call, identity, body)),
        serve!(LIST_PUBLIC_LINKS, list(call)),
        serve!(REVOKE_PUBLIC_LINK, revoke(call)),
        serve!(RESUME_PUBLIC_LINK, resume(call)),
    ]
}

async fn create(
    call: Call<'_>,
    identity: Whoami,
    body: api::PublicLinkRequest,
) -> Result<api::CreatedPublicLink, HttpError> {
    let Call { app, caller, .. } = call;
    let follows_name = call.query.flag(api::FOLLOW_NAME);
    let (caller, end_ms) = creator(app, caller, &call.head.headers).await?;
    let api::PublicLinkRequest { path, method, expires_in, inline, label, password } = body;
    let lifetime_s = expires_in.unwrap_or(PUBLIC_LINK_TTL_DEFAULT.as_secs());
    let expires_ms = expiry(lifetime_s, PUBLIC_LINK_TTL_MAX, app.deps.clock.wall_ms(), end_ms)?;
    let params = api::PresignRequest { path, method, expires_in, inline };
    let (mut grant, caller) = prepare(app, caller, identity.principal.tenant, &params, expires_ms).await?;
    upload_path::complete(app, caller, &mut grant).await?;
    grant.kind = if password.is_some() { UrlKind::ProtectedLink } else { UrlKind::PublicLink };
    if expires_in.is_none() {
        let allowed =
            app.deps.filer.call(token(&caller), LinkAllowanceAt { path: grant.path.clone() }).await?;
        shorten(&mut grant, allowed.policy.lifetime_s_max, app.deps.clock.wall_ms());
    }
    // The fingerprint is a fast hash that is stored, so it must not depend on the password.
    let operation = if password.is_some() { "create protected link" } else { "create public link" };
    let fingerprint = Fingerprint::new(operation)
        .with(&grant.token_hash)
        .with(&end_ms.unwrap_or_default().to_be_bytes())
        .with(&lifetime_s.to_be_bytes())
        .with(&[grant.purpose as u8])
        .with(label.as_bytes())
        .with(grant.path.as_bytes())
        .in_tree(grant.tree);
    let fingerprint = if follows_name { fingerprint.with(b"follow_name") } else { fingerprint };
    let idempotency = call.idempotency(fingerprint.finish());
    if let Some(idempotency) = &idempotency {
        grant.salt = app.credentials.url_signer.repeatable_salt(idempotency);
    }
    let password = match password {
        Some(text) => {
            Some(password::hash(app, Owner::tenant(identity.principal.tenant), &grant, &text).await?)
        }
        None => None,
    };
    let action = |event| {
        let label = label.clone();
        let idempotency = idempotency.clone();
        match password {
            Some(password) => Action::CreateProtectedLink { event, label, password, idempotency },
            None => Action::CreatePublicLink { event, label, idempotency },
        }
    };
    let caller = commit(app, caller, &mut grant, action).await?;

    // A repeated request returns the first one's link, which expires earlier.
    let (mut found, _) = find(app, &caller, PublicLinkSelector::Id(grant.id()), None).await?;
    let Some((link, (terms, binding))) = found.pop().filter(|(link, _)| link.url.path == grant.path) else {
        let text = "the public link of this request has already ended; use a new Idempotency-Key";
        return Err(HttpError::new(ErrorCode::NotFound, text));
    };
    if terms.password != password {
        let text = "this Idempotency-Key was used for a link with another password; use a new key";
        return Err(HttpError::new(ErrorCode::IdempotencyConflict, text));
    }
    if follows_name && binding != LinkBinding::Name {
        review::commit(app, &caller, ReviewChange::FollowName { id: grant.id() }).await?;
    }
    grant.expires_ms = link.url.expires_ms;
    Ok(api::CreatedPublicLink { url: url_of(app, &grant), details: link_json(link, &terms) })
}

async fn list(call: Call<'_>) -> Result<api::PublicLinkPage, HttpError> {
    let Call { app, caller, .. } = call;
    let after = call.query.non_empty(api::AFTER).map(str::parse::<u128>);
    let Ok(after) = after.transpose() else {
        let text = "parameter \"after\" is invalid; use the previous response's `next`";
        return Err(HttpError::new(ErrorCode::InvalidArgument, text));
    };
    let (selector, caller) = select(app, caller, call.query).await?;
    let (links, next) = find(app, &caller, selector, after).await?;
    let mut page = api::PublicLinkPage { links: Vec::new(), next: next.map(|next| next.to_string()) };
    for (link, (terms, binding)) in links {
        let binding = match binding {
            LinkBinding::Name => api::LinkBinding::Name,
            _ if is_file_download(&link) => api::LinkBinding::File,
            _ => api::LinkBinding::Folder,
        };
        page.links.push(api::PublicLink { details: link_json(link, &terms), binding });
    }
    Ok(page)
}

fn is_file_download(link: &PublicLinkInfo) -> bool {
    let url = &link.url;
    url.method == PresignedMethod::Download && !url.path.is_empty() && !url.path.ends_with('/')
}

fn parse_id(id: &str) -> Result<u64, Failure> {
    u64::from_str_radix(id, 16).map_err(|_| {
        Failure::new(ErrorCode::NotFound, "public link not found; its id has 16 hexadecimal digits")
    })
}

async fn resume(call: Call<'_>) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    app.whoami(&caller).await?;
    let id = parse_id(call.name)?;
    let (_, caller) = select(app, caller, call.query).await?;
    review::commit(app, &caller, ReviewChange::ResumePublicLink { id }).await
}

async fn revoke(call: Call<'_>) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    app.whoami(&caller).await?;
    let id = parse_id(call.name)?;
    let (_, caller) = select(app, caller, call.query).await?;
    let fingerprint = Fingerprint::new("revoke public link").with(&id.to_be_bytes()).finish();
    let idempotency = call.idempotency(fingerprint);
    app.deps.filer.commit(token(&caller), Action::RevokePublicLink { id, idempotency }).await?;
    Ok(())
}

/// Applies the parameter `path`.
async fn select(
    app: &App,
    caller: Authenticated,
    query: &Query,
) -> Result<(PublicLinkSelector, Authenticated), Failure> {
    let Some(path) = query.non_empty(api::PATH) else {
        return Ok((PublicLinkSelector::All, caller));
    };
    let (path, caller) = tree::open(app, caller, TreePath::parse_unencoded(path)?).await?;
    Ok((PublicLinkSelector::Path(path.into_string()), caller))
}

async fn find(
    app: &App,
    caller: &Authenticated,
    selector: PublicLinkSelector,
    after: Option<u128>,
) -> Result<(Vec<(PublicLinkInfo, (LinkTerms, LinkBinding))>, Option<u128>), Failure> {
    let query = PublicLinkQuery { selector, after };
    let (page, terms) = app
        .deps
        .filer
        .call(token(caller), ListPublicLinks { query, idle_ms_max: app.credentials.link_idle_ms_max() })
        .await?;
    Ok((page.links.into_iter().zip(terms).collect(), page.next))
}

fn link_json(link: PublicLinkInfo, terms: &LinkTerms) -> api::PublicLinkDetails {
    api::PublicLinkDetails {
        id: format!("{:016x}", link.url.id),
        path: public_path(&link.tree_prefix, &link.url.path),
        method: match link.url.method {
            PresignedMethod::Download => api::PresignMethod::Download,
            PresignedMethod::Upload => api::PresignMethod::Upload,
        },
        label: link.label,
        state: match link.state {
            PublicLinkState::Active => api::PublicLinkState::Active,
            PublicLinkState::NoAccess => api::PublicLinkState::NoAccess,
            PublicLinkState::Missing => api::PublicLinkState::Missing,
            PublicLinkState::Suspended => api::PublicLinkState::Suspended,
        },
        creator: actor_json(link.creator),
        created_at: api::Timestamp::from_unix_ms(link.created_ms),
        expires_at: api::Timestamp::from_unix_ms(terms.expires_ms),
        password: terms.password.is_some(),
    }
}
