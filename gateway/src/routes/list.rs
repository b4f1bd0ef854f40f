//! Paginated directory listings and searches.

use std::collections::BTreeMap;

use hay_api as api;
use hay_cluster_client::filer::SearchQuery;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::STORED_PATH_BYTES_MAX;
use hay_common::model::{EntryInfo, EntryKind};

use super::call::Call;
use super::entries::check_anchor;
use super::table::{Operation, serve};
use super::tree;
use crate::identity::auth::token;
use crate::message::reply::HttpError;
use crate::message::reply::entry::{entry_json, is_revocable};
use crate::message::request::path::{TreePath, public_path};
use crate::message::request::query::Query;
use crate::meters::RouteLabel;
use crate::operations::entries::{ListParams, Listing, list_directory};

pub(super) fn operations() -> Vec<Operation> {
    vec![
        serve!(LIST_DIRECTORY, list(call, path)).label(RouteLabel::List),
        serve!(SEARCH_DIRECTORY, search(call, path)).label(RouteLabel::List),
    ]
}

async fn list(call: Call<'_>, requested: TreePath) -> Result<api::EntryPage, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, tree_caller) = tree::open(app, caller, requested.clone()).await?;
    let (tree_prefix, directory) = (path.tree_prefix(), path.into_directory());
    let recursive = call.query.flag(api::RECURSIVE);
    let with_metadata = call.query.flag(api::WITH_METADATA);
    let limit = call.query.number(api::LIMIT);
    let after = cursor(call.query)?;
    let prefix = call.query.text(api::NAME_PREFIX);
    let params = ListParams { directory: directory.as_str(), prefix, recursive, limit, after };
    let listing = list_directory(app, &tree_caller, params).await;
    if let Some(anchor) = call.query.optional(api::ANCHOR) {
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
    Ok(api::EntryPage { entries: entries.collect(), next })
}

async fn search(call: Call<'_>, path: TreePath) -> Result<api::SearchPage, HttpError> {
    let Call { app, caller, .. } = call;
    let (path, caller) = tree::open(app, caller, path).await?;
    let tree_prefix = path.tree_prefix();
    let search = SearchQuery {
        directory: path.into_directory().into_string(),
        name: call.query.text(api::SEARCH_TEXT).to_owned(),
        limit: call.query.number(api::LIMIT),
        after: cursor(call.query)?.unwrap_or_default().to_owned(),
    };
    let page = app.deps.filer.call(token(&caller), search).await?;
    let entries = page.entries.into_iter().map(|entry| entry_json(entry, &tree_prefix)).collect();
    let mounts = page.mounts.iter().map(|mount| public_path(&tree_prefix, mount)).collect();
    Ok(api::SearchPage { entries, mounts, next: page.next })
}

fn cursor(query: &Query) -> Result<Option<&str>, Failure> {
    let after = query.non_empty(api::AFTER);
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
