//! Creates, lists and revokes public links. They are served like any presigned URL.

use hay_api as api;
use hay_cluster_client::filer::requests::{LinkAllowanceAt, ListPublicLinks};
use hay_cluster_client::filer::review::ReviewChange;
use hay_cluster_client::filer::{
    Action, Idempotency, LinkBinding, LinkTerms, PresignedMethod, PublicLinkInfo, PublicLinkQuery,
    PublicLinkSelector, PublicLinkState,
};
use hay_common::error::{ErrorCode, Failure};
use hay_fair::Owner;
use http::StatusCode;

use super::create::{CREATION_ERRORS, commit, creator, expiry, prepare, shorten, url_of};
use super::{password, upload_path};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::identity::presigned::UrlKind;
use crate::limits::{PUBLIC_LINK_TTL_DEFAULT, PUBLIC_LINK_TTL_MAX};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::idempotency;
use crate::message::request::path::{TreePath, public_path};
use crate::message::request::query::Query;
use crate::message::{json, reply};
use crate::operations::fingerprint::Fingerprint;
use crate::routes::changes::actor_json;
use crate::routes::table::{AFTER, AccessLevel, Call, Operation, Parameter, handler};
use crate::routes::{review, tree};

const FILTER: Parameter = Parameter::text(
    "path",
    "Selects the links at, below and above this path, in its tree. Default: the links to the files of the \
     caller's tenant and of the shared namespaces that it owns, and those that the tenant has created elsewhere.",
);
const TREE: Parameter = Parameter::text(
    "path",
    "The link's path or tree, if neither its file nor its creator belongs to the caller's tenant.",
);

const FOLLOW_NAME: Parameter =
    Parameter::flag("follow_name", "Lets the link pass to any file or directory that later takes its path.");

pub(super) fn operations() -> [Operation; 4] {
    [
        Operation::post("/api/nfs/public-links", "createPublicLink", AccessLevel::Editor)
            .handler(handler!(call => create(call)))
            .json_body::<api::PublicLinkRequest>()
            .json_response::<api::CreatedPublicLink>(201)
            .summary(
                "Creates a presigned URL that can be listed and revoked. Uploads require `editor` access. An \
                 upload link for a directory accepts any number of files. A new path names a directory if it ends \
                 in a slash or has no extension.",
            )
            .query([FOLLOW_NAME])
            .idempotent()
            .errors(CREATION_ERRORS)
            .errors([ErrorCode::TooLarge, ErrorCode::AlreadyExists, ErrorCode::QuotaExceeded]),
        Operation::get("/api/nfs/public-links", "listPublicLinks", AccessLevel::Authenticated)
            .handler(handler!(call => list(call)))
            .json_response::<api::PublicLinkPage>(200)
            .summary("Lists unexpired public links, newest first. Ordinary users see only their own.")
            .query([FILTER, AFTER])
            .errors([ErrorCode::NotFound, ErrorCode::InvalidPath]),
        Operation::delete("/api/nfs/public-links/{id}", "revokePublicLink", AccessLevel::Authenticated)
            .handler(handler!(call => revoke(call)))
            .empty_response(204)
            .summary("Revokes a public link that the caller can list. A read-only key revokes only its own.")
            .query([TREE])
            .idempotent()
            .errors([ErrorCode::NotFound, ErrorCode::InvalidPath, ErrorCode::Forbidden]),
        Operation::post("/api/nfs/public-links/{id}/resume", "resumePublicLink", AccessLevel::Authenticated)
            .handler(handler!(call => resume(call)))
            .empty_response(204)
            .summary("Resumes a suspended public link that the caller can revoke, with what its path has now.")
            .query([TREE])
            .errors([ErrorCode::NotFound, ErrorCode::InvalidPath, ErrorCode::Forbidden])
            .errors([ErrorCode::PreconditionFailed, ErrorCode::NotDirectory, ErrorCode::IsLink, ErrorCode::QuotaExceeded]),
    ]
}

async fn create(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let home = app.whoami(&caller).await?.principal.tenant;
    let key = idempotency::key(&request.head.headers)?;
    let follows_name = Query::parse(request.head.uri.query())?.flag(FOLLOW_NAME.name)?;
    let (caller, end_ms) = creator(app, caller, &request.head.headers).await?;
    let api::PublicLinkRequest { path, method, expires_in, inline, label, password } =
        json::read(request.body).await?;
    let lifetime_s = expires_in.unwrap_or(PUBLIC_LINK_TTL_DEFAULT.as_secs());
    let expires_ms = expiry(lifetime_s, PUBLIC_LINK_TTL_MAX, app.deps.clock.wall_ms(), end_ms)?;
    let params = api::PresignRequest { path, method, expires_in, inline };
    let (mut grant, caller) = prepare(app, caller, home, &params, expires_ms).await?;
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
    let fingerprint = if follows_name { fingerprint.with(FOLLOW_NAME.name.as_bytes()) } else { fingerprint };
    let idempotency = key.map(|key| Idempotency { key, fingerprint: fingerprint.finish() });
    if let Some(idempotency) = &idempotency {
        grant.salt = app.credentials.url_signer.repeatable_salt(idempotency);
    }
    let password = match password {
        Some(text) => Some(password::hash(app, Owner::tenant(home), &grant, &text).await?),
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
    let created = api::CreatedPublicLink { url: url_of(app, &grant), details: link_json(link, &terms) };
    Ok(reply::json(StatusCode::CREATED, &created))
}

async fn list(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let query = Query::parse(request.head.uri.query())?;
    let after = query.text(AFTER.name).filter(|text| !text.is_empty()).map(str::parse::<u128>);
    let Ok(after) = after.transpose() else {
        let text = "parameter \"after\" is invalid; use the previous response's `next`";
        return Err(HttpError::new(ErrorCode::InvalidArgument, text));
    };
    let (selector, caller) = select(app, caller, &query).await?;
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
    Ok(reply::json(StatusCode::OK, &page))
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

async fn resume(Call { app, caller, params: (id, _), request }: Call<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let id = parse_id(id)?;
    let (_, caller) = select(app, caller, &Query::parse(request.head.uri.query())?).await?;
    review::commit(app, &caller, ReviewChange::ResumePublicLink { id }).await
}

async fn revoke(Call { app, caller, params: (id, _), request }: Call<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let id = parse_id(id)?;
    let (_, caller) = select(app, caller, &Query::parse(request.head.uri.query())?).await?;
    let fingerprint = Fingerprint::new("revoke public link").with(&id.to_be_bytes()).finish();
    let idempotency = idempotency::key(&request.head.headers)?.map(|key| Idempotency { key, fingerprint });
    app.deps.filer.commit(token(&caller), Action::RevokePublicLink { id, idempotency }).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Applies the parameter `path`.
async fn select(
    app: &App,
    caller: Authenticated,
    query: &Query,
) -> Result<(PublicLinkSelector, Authenticated), Failure> {
    let Some(path) = query.text(FILTER.name).filter(|path| !path.is_empty()) else {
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
