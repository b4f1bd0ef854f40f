//! Paginated directory listings and searches.

use std::collections::BTreeMap;
use std::sync::Arc;

use hay_api as api;
use hay_cluster_client::filer::SearchQuery;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX, STORED_PATH_BYTES_MAX};
use hay_common::model::{EntryInfo, EntryKind};
use http::StatusCode;
use http::request::Parts;

use super::entries::{ANCHOR, check_anchor};
use super::table::{AccessLevel, LIMIT, Operation, Parameter, handler};
use super::tree;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply;
use crate::message::reply::entry::{entry_json, is_revocable};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path::{TreePath, public_path};
use crate::message::request::query::Query;
use crate::meters::RouteLabel;
use crate::operations::entries::{ListParams, Listing, list_directory};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/list/{*path}", "listDirectory", AccessLevel::Viewer)
            .handler(handler!(call => list(call.app, call.caller, call.params.0, &call.request.head)))
            .json_response::<api::EntryPage>(200)
            .summary("Lists a directory, sorted bytewise by path.")
            .query([
                Parameter::flag("recursive", "Includes all descendants."),
                Parameter::text("prefix", "Selects direct children by name prefix."),
                Parameter::flag("metadata", "Includes the user metadata of each file and directory."),
                LIMIT,
                Parameter::text(
                    "after",
                    "The previous page's `next`: the path of its last entry, relative to the directory.",
                ),
                ANCHOR,
            ])
            .errors([ErrorCode::NotDirectory, ErrorCode::PreconditionFailed])
            .label(RouteLabel::List),
        Operation::get("/api/nfs/search/{*path}", "searchDirectory", AccessLevel::Viewer)
            .handler(handler!(call => search(call.app, call.caller, call.params.0, &call.request.head)))
            .json_response::<api::SearchPage>(200)
            .summary("Finds the entries below a directory whose names contain a text.")
            .query([
                Parameter::text("name", "Any part of a name. Letter case and accents are ignored.")
                    .required(),
                LIMIT,
                Parameter::text("after", "The previous page's `next`."),
            ])
            .errors([ErrorCode::NotDirectory])
            .label(RouteLabel::List),
    ]
}

pub(super) async fn list(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let requested = TreePath::parse(raw_path)?;
    let (path, tree_caller) = tree::open(app, caller, requested.clone()).await?;
    let (tree_prefix, directory) = (path.tree_prefix(), path.into_directory());
    let query = Query::parse(head.uri.query())?;
    let recursive = query.flag("recursive")?;
    let with_metadata = query.flag("metadata")?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = cursor(&query)?;
    let prefix = query.text("prefix").unwrap_or_default();
    let params = ListParams { directory: directory.as_str(), prefix, recursive, limit, after };
    let listing = list_directory(app, &tree_caller, params).await;
    if let Some(anchor) = query.text("anchor") {
        Box::pin(check_anchor(app, caller, requested.into_directory(), anchor)).await?;
    }
    let Listing { entries, next } = listing?;
    // The filer's limit on the bytes of a page always counts the user metadata.
    let entries = entries.into_iter().map(|mut entry| {
        let metadata = if with_metadata { take_readable_metadata(&mut entry) } else { None };
        let revocable = is_revocable(&entry);
        let mut json = entry_json(entry, &tree_prefix);
        json.revocable = revocable;
        json.metadata = metadata;
        json
    });
    Ok(reply::json(StatusCode::OK, &api::EntryPage { entries: entries.collect(), next }))
}

async fn search(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    head: &Parts,
) -> Result<Reply, HttpError> {
    let (path, caller) = tree::open(app, caller, TreePath::parse(raw_path)?).await?;
    let (tree_prefix, query) = (path.tree_prefix(), Query::parse(head.uri.query())?);
    let search = SearchQuery {
        directory: path.into_directory().into_string(),
        name: query.required("name", "give a part of the name to find, as in ?name=report")?.to_owned(),
        limit: query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?,
        after: cursor(&query)?.unwrap_or_default().to_owned(),
    };
    let page = app.deps.filer.call(token(&caller), search).await?;
    let entries = page.entries.into_iter().map(|entry| entry_json(entry, &tree_prefix)).collect();
    let mounts = page.mounts.iter().map(|mount| public_path(&tree_prefix, mount)).collect();
    Ok(reply::json(StatusCode::OK, &api::SearchPage { entries, mounts, next: page.next }))
}

fn cursor(query: &Query) -> Result<Option<&str>, Failure> {
    let after = query.text("after").filter(|after| !after.is_empty());
    if after.is_some_and(|after| after.len() > STORED_PATH_BYTES_MAX || after.contains('\0')) {
        return Err(Failure::new(ErrorCode::InvalidArgument, "parameter \"after\" is not a valid path"));
    }
    Ok(after)
}

/// Returns the user metadata of a file that the caller may read, or of a directory that has any. The filer
/// lists an unreadable file, such as an import from a revoked share, without its content hash.
fn take_readable_metadata(entry: &mut EntryInfo) -> Option<BTreeMap<String, String>> {
    let is_shown = match entry.kind {
        EntryKind::Directory => !entry.user_metadata.is_empty(),
        _ => entry.content_hash.is_some(),
    };
    is_shown.then(|| std::mem::take(&mut entry.user_metadata).into_iter().collect())
}
