//! The change feed route, with pagination and long polling.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_client::filer::{ChangeKind, Changes, ChangesPage, Since, TreeChange};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHANGE_CURSOR_BYTES, CHANGES_PAGE_DEFAULT, CHANGES_WAIT_STEP, LIST_PAGE_MAX};
use hay_common::model::EntryKind;
use http::StatusCode;
use http::request::Parts;
use schemars::JsonSchema;
use serde::Serialize;

use super::table::{LIMIT, Operation, Parameter, Who, run};
use super::tree;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::CHANGES_WAIT_MAX;
use crate::reply::moment::Moment;
use crate::reply::{self, Refusal, Reply};
use crate::request::conditions::entity_tag;
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/changes", "listChanges", Who::Tenant)
            .to(run!(call => changes(call.app, call.caller, &call.ask.head)))
            .answers::<ChangesPageJson>(200)
            .about("Returns a tree's change feed in commit order.")
            .query([
                Parameter::text(
                    "after",
                    "A previous `next`, a change's `cursor`, or `oldest` for all \
                    retained changes. Default: start now.",
                ),
                Parameter::text("prefix", "Selects changes by path prefix."),
                Parameter::number(
                    "wait",
                    (0, CHANGES_WAIT_MAX.as_secs() as usize),
                    "Seconds to wait for \
                    a change if none is ready.",
                ),
                LIMIT,
            ])
            .fails([ErrorCode::ChangesGone, ErrorCode::Overloaded]),
    ]
}

#[derive(Serialize, JsonSchema)]
struct ChangesPageJson {
    changes: Vec<ChangeJson>,
    /// Pass this as `after` to continue.
    next: String,
    more: bool,
}

#[derive(Serialize, JsonSchema)]
struct ChangeJson {
    change: &'static str,
    #[serde(rename = "type")]
    kind: EntryKind,
    path: String,
    from: Option<String>,
    id: String,
    size: Option<u64>,
    etag: Option<String>,
    time: Moment,
    /// Pass this as `after` to resume after this change.
    cursor: String,
}

impl ChangeJson {
    fn of(change: TreeChange, front: &str) -> Self {
        let below = |path: String| format!("{front}{path}");
        Self {
            change: match change.kind {
                ChangeKind::Created => "created",
                ChangeKind::Replaced => "replaced",
                ChangeKind::Removed => "removed",
                ChangeKind::Renamed => "renamed",
            },
            kind: match change.kind {
                _ if change.path.ends_with('/') => EntryKind::Directory,
                _ if change.is_mount => EntryKind::Mount,
                // A created or renamed file always has a content hash. For removals, files and links look the
                // same.
                ChangeKind::Created | ChangeKind::Renamed if change.file.is_none() => EntryKind::Symlink,
                _ => EntryKind::File,
            },
            from: change.from.map(below),
            id: change.id.to_string(),
            size: change.file.map(|(_, size)| size),
            etag: change.file.map(|(hash, _)| entity_tag(hash)),
            time: Moment::of(change.ms),
            cursor: hex::encode(&change.cursor),
            path: below(change.path),
        }
    }
}

pub(super) async fn changes(app: &Arc<App>, caller: Authenticated, head: &Parts) -> Result<Reply, Refusal> {
    let query = Query::parse(head.uri.query())?;
    let prefix = TreePath::of_json(query.text("prefix").unwrap_or(""))?;
    let (prefix, caller) = tree::open(app, caller, prefix).await?;
    let limit = query.count("limit", CHANGES_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let wait = query.number("wait", CHANGES_WAIT_MAX.as_secs() as usize)?;
    let wanted = Changes {
        since: since(query.text("after").unwrap_or(""))?,
        prefix: prefix.as_str().to_owned(),
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        wait: Duration::from_secs(wait as u64),
    };
    let page = next_page(app, &caller, wanted).await?;
    let front = prefix.front();
    let changes = page.changes.into_iter().map(|change| ChangeJson::of(change, &front)).collect();
    let page = ChangesPageJson { changes, next: hex::encode(&page.next), more: page.more };
    Ok(reply::json(StatusCode::OK, &page))
}

/// Parses the `after` parameter into a feed position.
pub(crate) fn since(after: &str) -> Result<Since, Failure> {
    match after {
        "" => Ok(Since::Now),
        "oldest" => Ok(Since::Oldest),
        cursor => match hex::decode(cursor) {
            Ok(cursor) if cursor.len() == CHANGE_CURSOR_BYTES => Ok(Since::Cursor(Bytes::from(cursor))),
            _ => {
                let hint = "`after` takes `next` or a `cursor` of an earlier answer, or `oldest`";
                Err(Failure::new(ErrorCode::InvalidArgument, hint))
            }
        },
    }
}

/// Returns the next non-empty page, or an empty one when the wait ends. Polls the filer in short steps,
/// because a long unanswered call would look like a dead filer.
pub(crate) async fn next_page(
    app: &App,
    caller: &Authenticated,
    mut wanted: Changes,
) -> Result<ChangesPage, Failure> {
    let until = app.deps.clock.monotonic() + wanted.wait;
    let _place = match wanted.wait.is_zero() {
        true => None,
        false => Some((app.place(&app.portions.watchers, caller).await?, App::enter(&app.watchers)?)),
    };
    loop {
        let left = until.saturating_sub(app.deps.clock.monotonic());
        let ask = Changes { wait: left.min(CHANGES_WAIT_STEP), ..wanted.clone() };
        let page = app.deps.filer.changes(token(caller), ask).await?;
        // During shutdown, return early so that the client resumes from its cursor on another gateway.
        if !page.changes.is_empty() || left.is_zero() || app.is_stopping() {
            return Ok(page);
        }
        wanted.since = Since::Cursor(page.next);
    }
}
