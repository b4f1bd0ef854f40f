//! The routes of the access review: who can open what, open files, and the acceptance of links.

use hay_api as api;
use hay_cluster_client::filer::review::{
    AccessItem, OpenFile, OpenKind, Reason, ReviewChange, ReviewQuery, ReviewReply,
};
use hay_cluster_client::filer::{Action, Intent};
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::changes::actor_json;
use super::open_files::unexpected_reply;
use super::permissions::required_path;
use super::shared_with_me::Cursors;
use super::table::{AFTER, AccessLevel, Call, Operation, Parameter, handler};
use super::{tenants, tree};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;
use crate::message::{json, reply};

const PATH: Parameter = Parameter::text("path", "A file or directory, or `/` for the whole tree.").required();
const PRINCIPAL: Parameter = Parameter::text("principal", "`user:NAME` or `key:NAME`.").required();
const TENANT: Parameter = Parameter::text("tenant", "Lets an administrator name the principal's tenant.");
const PATH_ERRORS: [ErrorCode; 2] = [ErrorCode::NotFound, ErrorCode::InvalidPath];

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/permissions/readers", "listReaders", AccessLevel::Tenant)
            .handler(handler!(call => readers(call)))
            .json_response::<api::AccessPage>(200)
            .summary("Lists who can open a file or directory, with the reason for each.")
            .query([PATH, AFTER])
            .errors(PATH_ERRORS)
            .errors([
                ErrorCode::TooLarge,
                ErrorCode::NotDirectory,
                ErrorCode::LinkRevoked,
                ErrorCode::LinkDangling,
            ]),
        Operation::get("/api/nfs/permissions/reachable", "listReachable", AccessLevel::Tenant)
            .handler(handler!(call => reachable(call)))
            .json_response::<api::AccessPage>(200)
            .summary("Lists what a user or key can open, with the reason for each.")
            .query([PRINCIPAL, TENANT, AFTER])
            .errors([ErrorCode::NotFound]),
        Operation::get("/api/nfs/open-files", "listOpenFiles", AccessLevel::Tenant)
            .handler(handler!(call => open_files(call)))
            .json_response::<api::OpenFilePage>(200)
            .summary("Lists the locks and handles at and below a path.")
            .query([PATH, AFTER])
            .errors(PATH_ERRORS),
        Operation::post("/api/nfs/open-files/end", "endOpenFiles", AccessLevel::TenantWriter)
            .handler(handler!(call => end_open_files(call)))
            .json_body::<api::EndOpenFilesRequest>()
            .empty_response(204)
            .summary("Ends locks and handles. A holder who still has access can take new ones.")
            .errors(PATH_ERRORS)
            .errors([ErrorCode::TooLarge]),
        Operation::post("/api/nfs/symlinks/accept", "acceptLink", AccessLevel::TenantWriter)
            .handler(handler!(call => accept_link(call)))
            .json_body::<api::AcceptLinkRequest>()
            .empty_response(204)
            .summary("Allows writes through a link that another tenant or an ordinary user has created.")
            .errors(PATH_ERRORS)
            .errors([ErrorCode::PreconditionFailed]),
    ]
}

async fn ask(app: &App, caller: &Authenticated, query: ReviewQuery) -> Result<ReviewReply, Failure> {
    app.deps.filer.call(token(caller), query).await
}

pub(super) async fn commit(
    app: &App,
    caller: &Authenticated,
    change: ReviewChange,
) -> Result<Reply, HttpError> {
    app.deps.filer.commit(token(caller), Action::Review(change)).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

async fn readers(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let query = Query::parse(request.head.uri.query())?;
    let (path, caller) = tree::open_for(app, caller, required_path(&query)?, Intent::Administer).await?;
    let cursors = Cursors::new(app, &caller, "cursors of readers");
    let question = ReviewQuery::Readers {
        path: path.into_string(),
        after: cursors.after(&query)?,
        idle_ms_max: app.credentials.link_idle_ms_max(),
        serves_anonymous: app.config.s3.allow_anonymous,
    };
    access_page(ask(app, &caller, question).await?, &cursors)
}

async fn reachable(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let identity = app.whoami(&caller).await?;
    let query = Query::parse(request.head.uri.query())?;
    let principal =
        query.required(PRINCIPAL.name, "the parameter `principal` is required: user:NAME or key:NAME")?;
    let tenant = tenants::managed_tenant(app, &caller, &identity, query.text(TENANT.name)).await?;
    let cursors = Cursors::new(app, &caller, "cursors of reachable entries");
    let question =
        ReviewQuery::Reachable { tenant, principal: principal.to_owned(), after: cursors.after(&query)? };
    access_page(ask(app, &caller, question).await?, &cursors)
}

fn access_page(answer: ReviewReply, cursors: &Cursors<'_>) -> Result<Reply, HttpError> {
    let ReviewReply::Access { items, next } = answer else { return Err(unexpected_reply().into()) };
    let mut page = api::AccessPage::default();
    page.items = items.into_iter().map(access_json).collect();
    page.next = cursors.next(next);
    Ok(reply::json(StatusCode::OK, &page))
}

fn access_json(item: AccessItem) -> api::AccessItem {
    let reason = match item.reason {
        Reason::Role => "role",
        Reason::Grant => "grant",
        Reason::Group => "group",
        Reason::Link | Reason::UploadLink => "link",
        Reason::Share => "share",
        Reason::Namespace => "namespace",
        Reason::Policy => "policy",
    };
    let mut json = api::AccessItem::default();
    json.who = item.reader.name;
    json.tenant = item.reader.tenant;
    json.principal = item.reader.id;
    json.reason = reason.to_owned();
    json.via = item.via;
    json.path = item.path;
    json.permission = match item.reason {
        Reason::UploadLink => "upload".to_owned(),
        _ => item.relation.to_string(),
    };
    json.expires_at = item.expires_ms.map(api::Timestamp::from_unix_ms);
    json.condition = item.condition;
    json
}

async fn open_files(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let query = Query::parse(request.head.uri.query())?;
    let (path, caller) = tree::open_for(app, caller, required_path(&query)?, Intent::Administer).await?;
    let prefix = path.tree_prefix();
    let cursors = Cursors::new(app, &caller, "cursors of open files");
    let question = ReviewQuery::OpenFiles { path: path.into_string(), after: cursors.after(&query)? };
    let ReviewReply::OpenFiles { items, next } = ask(app, &caller, question).await? else {
        return Err(unexpected_reply().into());
    };
    let mut page = api::OpenFilePage::default();
    page.items = items.into_iter().map(|file| open_file_json(file, &prefix)).collect();
    page.next = cursors.next(next);
    Ok(reply::json(StatusCode::OK, &page))
}

fn open_file_json(file: OpenFile, tree_prefix: &str) -> api::OpenFile {
    let kind = match file.kind {
        OpenKind::Handle => "handle",
        OpenKind::SharedLock => "shared_lock",
        OpenKind::ExclusiveLock => "exclusive_lock",
    };
    let mut json = api::OpenFile::default();
    json.id = hex::encode(file.id);
    json.kind = kind.to_owned();
    json.path = format!("{tree_prefix}{}", file.path);
    json.holder = Some(actor_json(file.holder));
    json.quota_bytes = file.quota_bytes;
    json
}

async fn end_open_files(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    app.whoami(&caller).await?;
    let api::EndOpenFilesRequest { path, ids, .. } = json::read(request.body).await?;
    let ids = ids.iter().map(hex::decode).collect::<Result<_, _>>();
    let ids = ids.map_err(|_| invalid_argument("`ids` must be IDs from GET /api/nfs/open-files"))?;
    let (_, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&path)?, Intent::Administer).await?;
    commit(app, &caller, ReviewChange::EndLeases(ids)).await
}

async fn accept_link(Call { app, caller, request, .. }: Call<'_>) -> Result<Reply, HttpError> {
    let own_tenant = app.whoami(&caller).await?.principal.tenant;
    let api::AcceptLinkRequest { source, target, .. } = json::read(request.body).await?;
    let (source, source_caller) = tree::open(app, caller, TreePath::parse_unencoded(&source)?).await?;
    let (link, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&target)?, Intent::Write).await?;
    let change = ReviewChange::AcceptLink {
        path: link.into_string(),
        target_tree: source_caller.tree().unwrap_or(own_tenant),
        target_path: source.into_string(),
    };
    commit(app, &caller, change).await
}
