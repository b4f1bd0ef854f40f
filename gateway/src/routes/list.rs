//! Paginated directory listings.

use std::collections::BTreeMap;
use std::sync::Arc;

use hay_api as api;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX, STORED_PATH_BYTES_MAX};
use hay_common::model::{EntryInfo, EntryKind};
use http::StatusCode;
use http::request::Parts;

use super::table::{AccessLevel, LIMIT, Operation, Parameter, handler};
use super::tree;
use crate::app::App;
use crate::auth::Authenticated;
use crate::meters::RouteLabel;
use crate::operations::entries::{ListParams, Listing, list_directory};
use crate::reply::entry::entry_json;
use crate::reply::{self, HttpError, Reply};
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/list/{*path}", "listDirectory", AccessLevel::Viewer)
            .handler(handler!(call => list(call.app, call.caller, call.params.0, &call.request.head)))
            .json_response::<api::EntryPage<api::IdentifiedEntry>>(200)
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
    let (path, caller) = tree::open(app, caller, TreePath::parse(raw_path)?).await?;
    let (tree_prefix, directory) = (path.tree_prefix(), path.into_directory());
    let query = Query::parse(head.uri.query())?;
    let recursive = query.flag("recursive")?;
    let with_metadata = query.flag("metadata")?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = query.text("after").filter(|a| !a.is_empty());
    if after.is_some_and(|a| a.len() > STORED_PATH_BYTES_MAX || a.contains('\0')) {
        return Err(
            Failure::new(ErrorCode::InvalidArgument, "parameter \"after\" is not a valid path").into()
        );
    }
    let prefix = query.text("prefix").unwrap_or_default();
    let params = ListParams { directory: directory.as_str(), prefix, recursive, limit, after };
    let Listing { entries, next } = list_directory(app, &caller, params).await?;
    // The filer's limit on the bytes of a page always counts the user metadata.
    let entries = entries.into_iter().map(|mut entry| {
        let metadata = if with_metadata { take_readable_metadata(&mut entry) } else { None };
        let mut json = entry_json(entry, &tree_prefix);
        json.entry.metadata = metadata;
        json
    });
    Ok(reply::json(StatusCode::OK, &api::EntryPage { entries: entries.collect(), next }))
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
