//! The routes of the access review: who can open what, open files, and the acceptance of links.

use hay_api as api;
use hay_cluster_client::filer::review::{
    AccessItem, OpenFile, OpenKind, Reason, ReviewChange, ReviewQuery, ReviewReply,
};
use hay_cluster_client::filer::{Action, Intent, Whoami};
use hay_common::error::Failure;

use super::call::Call;
use super::changes::actor_json;
use super::open_files::unexpected_reply;
use super::shared_with_me::Cursors;
use super::table::{Operation, serve};
use super::{tenants, tree};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::invalid_argument;
use crate::message::request::path::TreePath;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_READERS, readers(call)),
        serve!(LIST_REACHABLE, reachable(call)),
        serve!(LIST_OPEN_FILES, open_files(call)),
        serve!(END_OPEN_FILES, end_open_files(call, body)),
        serve!(ACCEPT_LINK, accept_link(call, identity, body)),
    ]
}

async fn ask(app: &App, caller: &Authenticated, query: ReviewQuery) -> Result<ReviewReply, Failure> {
    app.deps.filer.call(token(caller), query).await
}

pub(super) async fn commit(app: &App, caller: &Authenticated, change: ReviewChange) -> Result<(), HttpError> {
    app.deps.filer.commit(token(caller), Action::Review(change)).await?;
    Ok(())
}

async fn readers(call: Call<'_>) -> Result<api::AccessPage, HttpError> {
    let Call { app, caller, .. } = call;
    app.whoami(&caller).await?;
    let (path, caller) = tree::open_for(app, caller, call.selected_path()?, Intent::Administer).await?;
    let cursors = Cursors::new(app, &caller, "cursors of readers");
    let question = ReviewQuery::Readers {
        path: path.into_string(),
        after: cursors.after(call.query)?,
        idle_ms_max: app.credentials.link_idle_ms_max(),
        serves_anonymous: app.config.s3.allow_anonymous,
    };
    access_page(ask(app, &caller, question).await?, &cursors)
}

async fn reachable(call: Call<'_>) -> Result<api::AccessPage, HttpError> {
    let Call { app, caller, .. } = call;
    let identity = app.whoami(&caller).await?;
    let principal = call.query.text(api::USER_OR_KEY);
    let tenant = tenants::selected_tenant(call, &identity).await?;
    let cursors = Cursors::new(app, &caller, "cursors of reachable entries");
    let question =
        ReviewQuery::Reachable { tenant, principal: principal.to_owned(), after: cursors.after(call.query)? };
    access_page(ask(app, &caller, question).await?, &cursors)
}

fn access_page(answer: ReviewReply, cursors: &Cursors<'_>) -> Result<api::AccessPage, HttpError> {
    let ReviewReply::Access { items, next } = answer else { return Err(unexpected_reply().into()) };
    let mut page = api::AccessPage::default();
    page.items = items.into_iter().map(access_json).collect();
    page.next = cursors.next(next);
    Ok(page)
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
    json.admits_users = item.admits_users;
    json.public_link =
        item.public_link.map(|link| api::LinkOrigin { label: link.label, creator: actor_json(link.creator) });
    json
}

async fn open_files(call: Call<'_>) -> Result<api::OpenFilePage, HttpError> {
    let Call { app, caller, .. } = call;
    app.whoami(&caller).await?;
    let (path, caller) = tree::open_for(app, caller, call.selected_path()?, Intent::Administer).await?;
    let prefix = path.tree_prefix();
    let cursors = Cursors::new(app, &caller, "cursors of open files");
    let question = ReviewQuery::OpenFiles { path: path.into_string(), after: cursors.after(call.query)? };
    let ReviewReply::OpenFiles { items, next } = ask(app, &caller, question).await? else {
        return Err(unexpected_reply().into());
    };
    let mut page = api::OpenFilePage::default();
    page.items = items.into_iter().map(|file| open_file_json(file, &prefix)).collect();
    page.next = cursors.next(next);
    Ok(page)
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

async fn end_open_files(call: Call<'_>, body: api::EndOpenFilesRequest) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let api::EndOpenFilesRequest { path, ids, .. } = body;
    let ids = ids.iter().map(hex::decode).collect::<Result<_, _>>();
    let ids = ids.map_err(|_| invalid_argument("`ids` must be IDs from GET /api/nfs/open-files"))?;
    let (_, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&path)?, Intent::Administer).await?;
    commit(app, &caller, ReviewChange::EndLeases(ids)).await
}

async fn accept_link(
    call: Call<'_>,
    identity: Whoami,
    body: api::AcceptLinkRequest,
) -> Result<(), HttpError> {
    let Call { app, caller, .. } = call;
    let api::AcceptLinkRequest { source, target, .. } = body;
    let (source, source_caller) = tree::open(app, caller, TreePath::parse_unencoded(&source)?).await?;
    let (link, caller) =
        tree::open_for(app, caller, TreePath::parse_unencoded(&target)?, Intent::Write).await?;
    let change = ReviewChange::AcceptLink {
        path: link.into_string(),
        target_tree: source_caller.tree().unwrap_or(identity.principal.tenant),
        target_path: source.into_string(),
    };
    commit(app, &caller, change).await
}
