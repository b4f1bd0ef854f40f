//! The change feed route, with pagination and long polling.

use std::sync::Arc;
use std::time::Duration;

use hay_api as api;
use hay_client::filer::{ChangeCursor, ChangeKind, ChangesQuery, FeedChange, FeedPage, Since};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHANGE_CURSOR_BYTES, CHANGES_PAGE_DEFAULT, CHANGES_POLL_INTERVAL, LIST_PAGE_MAX};
use hay_common::model::EntryKind;
use http::StatusCode;
use http::request::Parts;

use super::table::{AccessLevel, LIMIT, Operation, Parameter, handler};
use super::tree;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::CHANGES_WAIT_MAX;
use crate::reply::{self, HttpError, Reply};
use crate::request::conditions::entity_tag;
use crate::request::path::TreePath;
use crate::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/changes", "listChanges", AccessLevel::Tenant)
            .handler(handler!(call => changes(call.app, call.caller, &call.request.head)))
            .json_response::<api::ChangePage>(200)
            .summary("Returns the changes to a tenant's or shared namespace's files, in commit order.")
            .query([
                Parameter::text(
                    "after",
                    "A previous `next`, a change's `cursor`, or `oldest` for all \
                    retained changes. Default: start now.",
                ),
                Parameter::text("prefix", "Selects changes by path prefix."),
                Parameter::number(
                    "wait",
                    0,
                    CHANGES_WAIT_MAX.as_secs() as usize,
                    "Seconds to wait for \
                    a change if none is ready.",
                ),
                LIMIT,
            ])
            .errors([ErrorCode::ChangesGone, ErrorCode::Overloaded]),
    ]
}

fn change_event_json(change: FeedChange, tree_prefix: &str) -> api::ChangeEvent {
    let prefixed = |path: String| format!("{tree_prefix}{path}");
    api::ChangeEvent {
        change: match change.kind {
            ChangeKind::Created => "created",
            ChangeKind::Replaced => "replaced",
            ChangeKind::Removed => "removed",
            ChangeKind::Renamed => "renamed",
        }
        .to_owned(),
        kind: match change.kind {
            _ if change.path.ends_with('/') => EntryKind::Directory,
            _ if change.is_mount => EntryKind::Mount,
            // A created or renamed file always has a content hash. For removals, files and links look the
            // same.
            ChangeKind::Created | ChangeKind::Renamed if change.file.is_none() => EntryKind::Symlink,
            _ => EntryKind::File,
        },
        from: change.from.map(prefixed),
        id: change.id.to_string(),
        size: change.file.map(|(_, size)| size),
        etag: change.file.map(|(hash, _)| entity_tag(hash)),
        time: api::Timestamp::from_unix_ms(change.ms),
        cursor: hex::encode(change.cursor.0),
        path: prefixed(change.path),
    }
}

pub(super) async fn changes(app: &Arc<App>, caller: Authenticated, head: &Parts) -> Result<Reply, HttpError> {
    let query = Query::parse(head.uri.query())?;
    let prefix = TreePath::parse_unencoded(query.text("prefix").unwrap_or(""))?;
    let (prefix, caller) = tree::open(app, caller, prefix).await?;
    let limit = query.count("limit", CHANGES_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let wait = query.seconds("wait", 0, 0, CHANGES_WAIT_MAX.as_secs() as usize)?;
    let feed_query = ChangesQuery {
        since: since(query.text("after").unwrap_or(""))?,
        prefix: prefix.as_str().to_owned(),
        limit,
    };
    let page = next_page(app, &caller, feed_query, Duration::from_secs(wait as u64)).await?;
    let tree_prefix = prefix.tree_prefix();
    let changes = page.changes.into_iter().map(|change| change_event_json(change, &tree_prefix)).collect();
    let page = api::ChangePage { changes, next: hex::encode(page.next.0), more: page.more };
    Ok(reply::json(StatusCode::OK, &page))
}

/// Parses the `after` parameter into a feed position.
pub(crate) fn since(after: &str) -> Result<Since, Failure> {
    match after {
        "" => Ok(Since::Now),
        "oldest" => Ok(Since::Oldest),
        cursor => match hex::decode(cursor).map(<[u8; CHANGE_CURSOR_BYTES]>::try_from) {
            Ok(Ok(cursor)) => Ok(Since::Cursor(ChangeCursor(cursor))),
            _ => {
                let hint = "`after` must be a `next` or `cursor` from an earlier response, or `oldest`";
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
    mut feed_query: ChangesQuery,
    wait: Duration,
) -> Result<FeedPage, Failure> {
    let deadline = app.deps.clock.monotonic() + wait;
    let _permits = match wait.is_zero() {
        true => None,
        false => Some((
            app.acquire_share(&app.fair_limits.watchers, caller).await?,
            crate::fair_share::try_acquire(&app.watchers)?,
        )),
    };
    loop {
        let remaining = deadline.saturating_sub(app.deps.clock.monotonic());
        let page = app
            .deps
            .filer
            .changes(token(caller), feed_query.clone(), remaining.min(CHANGES_POLL_INTERVAL))
            .await?;
        // During shutdown, return early so that the client resumes from its cursor on another gateway.
        if !page.changes.is_empty() || remaining.is_zero() || app.is_stopping() {
            return Ok(page);
        }
        feed_query.since = Since::Cursor(page.next);
    }
}
