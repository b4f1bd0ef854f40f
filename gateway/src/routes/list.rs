//! Paginated directory listings.

use std::sync::Arc;

use hay_client::filer::List;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX, PATH_BYTES_MAX};
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::table::{LIMIT, Operation, Parameter, Who, run};
use super::tree;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::meters::RouteLabel;
use crate::reply::entry::EntryJson;
use crate::reply::{self, Refusal, Reply};
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/list/{*path}", "listDirectory", Who::Viewer)
            .to(run!(call => list(call.app, call.caller, call.names.0, &call.ask.head)))
            .answers::<EntriesPageJson>(200)
            .about("Lists a directory, sorted bytewise by path.")
            .query([
                Parameter::flag("recursive", "Includes all descendants."),
                Parameter::text("prefix", "Selects direct children by name prefix."),
                LIMIT,
                Parameter::text(
                    "after",
                    "The previous page's `next`: the path of its last entry, relative to the directory.",
                ),
            ])
            .fails([ErrorCode::NotDirectory])
            .label(RouteLabel::List),
    ]
}

#[derive(Serialize, JsonSchema)]
struct EntriesPageJson {
    entries: Vec<EntryJson>,
    /// The last entry's path relative to the directory, to pass as `after`. Null on the last page.
    next: Option<String>,
}

pub(super) async fn list(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    head: &Parts,
) -> Result<Reply, Refusal> {
    let (path, caller) = tree::open(app, caller, TreePath::parse(raw_path)?).await?;
    let (front, directory) = (path.front(), path.into_directory());
    let query = Query::parse(head.uri.query())?;
    let recursive = query.flag("recursive")?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let after = query.text("after").filter(|a| !a.is_empty()).map(str::to_owned);
    if after.as_ref().is_some_and(|a| a.len() > PATH_BYTES_MAX || a.contains('\0')) {
        return Err(Failure::new(ErrorCode::InvalidArgument, "the parameter \"after\" is no path").into());
    }
    let ask = List {
        directory: directory.as_str().to_owned(),
        prefix: query.text("prefix").unwrap_or_default().to_owned(),
        recursive,
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        after,
    };
    let page = app.deps.filer.list(token(&caller), ask).await?;
    let next = match page.more {
        true => page.entries.last().map(|last| relative(&last.path, directory.as_str())),
        false => None,
    };
    let entries = page.entries.into_iter().map(|entry| EntryJson::from(entry).below(&front)).collect();
    Ok(reply::json(StatusCode::OK, &EntriesPageJson { entries, next }))
}

fn relative(path: &str, directory: &str) -> String {
    path.strip_prefix(directory).unwrap_or(path).to_owned()
}
