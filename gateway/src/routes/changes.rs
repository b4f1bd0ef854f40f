//! The change feed route, with pagination and long polling.
//!
//! A grantee's pages are *private*: it must not learn of the changes that the filer left out. Its cursors are
//! therefore encrypted afresh for each reply and expire by age, and its pages end only when they are full.
//!
//! While a client waits, the gateway repeats its call every two seconds, because a longer silence looks like a
//! failed filer. The gateway fills a page from up to 100 filer calls, each of which examines about 10,000 records
//! or 2,000 entries and grants.
//!
//! A grantee that is further behind gets a short page with the flag `more`, and asks again. The tenant's own keys
//! and managers keep plain cursors, even if a bucket policy hides changes from them.

use std::time::Duration;

use hay_api as api;
use hay_cluster_client::filer::requests::NextChanges;
use hay_cluster_client::filer::{
    ChangeCursor, ChangeKind, ChangesQuery, FeedChange, FeedPage, NamedActor, Since, Withheld,
    cursor_expired, foreign_cursor,
};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHANGE_CURSOR_BYTES, CHANGES_PAGE_DEFAULT, CHANGES_POLL_INTERVAL};
use hay_common::model::EntryKind;

use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::admission::Admission;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::message::reply::HttpError;
use crate::message::request::conditions::entity_tag;
use crate::message::request::path::TreePath;

/// The label of the key for private cursors. It must never change.
const CURSOR_KEY: &str = "cursors of the change feed";
/// Version, nonce, cursor, expiry and authentication tag.
const PRIVATE_CURSOR_BYTES: usize = 1 + 12 + CHANGE_CURSOR_BYTES + 8 + 16;
/// Filer calls that may be spent on filling one private page.
pub(super) const FILL_CALLS_MAX: usize = 100;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(LIST_CHANGES, changes(call))]
}

pub(super) fn actor_json(NamedActor { kind, tenant, principal, name }: NamedActor) -> api::ChangeActor {
    api::ChangeActor {
        kind: kind.name().to_owned(),
        tenant,
        principal: principal.map(|id| id.to_string()),
        name,
    }
}

fn change_json(change: FeedChange, cursor: String, tree_prefix: &str) -> api::ChangeEvent {
    let prefixed = |path: String| format!("{tree_prefix}{path}");
    api::ChangeEvent {
        change: change.kind.name().to_owned(),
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
        cursor,
        path: prefixed(change.path),
        actor: change.actor.map(actor_json),
    }
}

async fn changes(call: Call<'_>) -> Result<api::ChangePage, HttpError> {
    let Call { app, caller, .. } = call;
    let prefix = TreePath::parse_unencoded(call.query.text(api::PATH_PREFIX))?;
    let (prefix, caller) = tree::open(app, caller, prefix).await?;
    let limit = call.query.number(api::LIMIT);
    let wait = call.query.duration(api::WAIT);
    let feed_query = ChangesQuery {
        since: since(app, &caller, prefix.as_str(), call.query.text(api::AFTER)).await?,
        prefix: prefix.as_str().to_owned(),
        limit,
    };
    let page = next_page(app, &Admission::current(), &caller, feed_query, wait).await?;
    let tree_prefix = prefix.tree_prefix();
    let withheld = page.withheld.clone().into_path().map(|path| format!("{tree_prefix}{path}"));
    let more = page.more;
    let (changes, next) = encode_page(app, page, |change, cursor| change_json(change, cursor, &tree_prefix));
    Ok(api::ChangePage { changes, next, more, withheld })
}

/// Encodes a page's cursors for the client, and passes each change with its cursor to `convert`. Returns the
/// changes and the next page's cursor.
pub(crate) fn encode_page<C>(
    app: &App,
    page: FeedPage,
    convert: impl Fn(FeedChange, String) -> C,
) -> (Vec<C>, String) {
    let private = page.private_ttl_ms.map(|ttl_ms| (app.deps.key.cipher(CURSOR_KEY), ttl_ms));
    // No change after the cursor is older than `ms`, so the cursor expires before any of them.
    let encode = |cursor: ChangeCursor, ms: u64| match &private {
        Some((cipher, ttl_ms)) => {
            let fields = [&cursor.0[..], &ms.saturating_add(*ttl_ms).to_be_bytes()].concat();
            hex::encode(cipher.encrypt(&[], &fields, app.deps.random.as_ref()))
        }
        None => hex::encode(cursor.0),
    };
    let next_ms = page.changes.last().filter(|_| page.more).map_or(app.deps.clock.wall_ms(), |last| last.ms);
    let changes = page.changes.into_iter().map(|change| {
        let cursor = encode(change.cursor, change.ms);
        convert(change, cursor)
    });
    (changes.collect(), encode(page.next, next_ms))
}

async fn decrypt_cursor(
    app: &App,
    caller: &Authenticated,
    prefix: &str,
    encrypted: &[u8],
) -> Result<Since, Failure> {
    let fields = app.deps.key.cipher(CURSOR_KEY).decrypt(&[], encrypted).unwrap_or_default();
    let (cursor, expires_ms) = fields.first_chunk().zip(fields.last_chunk()).ok_or_else(foreign_cursor)?;
    let since = Since::Cursor(ChangeCursor(*cursor));
    if u64::from_be_bytes(*expires_ms) <= app.deps.clock.wall_ms() {
        // Only the filer can tell that the cursor is also from before a restore, which a mirror must not miss.
        let query = ChangesQuery { since, prefix: prefix.to_owned(), limit: 1 };
        let query = NextChanges { query, wait: Duration::ZERO };
        app.deps.filer.call(token(caller), query).await?;
        return Err(cursor_expired());
    }
    Ok(since)
}

/// Parses the `after` parameter into a feed position.
pub(crate) async fn since(
    app: &App,
    caller: &Authenticated,
    prefix: &str,
    after: &str,
) -> Result<Since, Failure> {
    match after {
        "" => Ok(Since::Now),
        "oldest" => Ok(Since::Oldest),
        cursor => match hex::decode(cursor).map(<[u8; CHANGE_CURSOR_BYTES]>::try_from) {
            Ok(Ok(cursor)) => Ok(Since::Cursor(ChangeCursor(cursor))),
            Ok(Err(bytes)) if bytes.len() == PRIVATE_CURSOR_BYTES => {
                decrypt_cursor(app, caller, prefix, &bytes).await
            }
            _ => {
                let hint = "`after` must be a `next` or `cursor` from an earlier response, or `oldest`";
                Err(Failure::new(ErrorCode::InvalidArgument, hint))
            }
        },
    }
}

/// Reads one page. The filer also ends a page after many hidden changes, so a private one is continued.
async fn read_page(
    app: &App,
    caller: &Authenticated,
    query: &ChangesQuery,
    wait: Duration,
) -> Result<FeedPage, Failure> {
    let mut page = app.deps.filer.call(token(caller), NextChanges { query: query.clone(), wait }).await?;
    let Some(ttl_ms) = page.private_ttl_ms else { return Ok(page) };
    let limit = query.limit.min(CHANGES_PAGE_DEFAULT);
    for calls in 1.. {
        if query.since == Since::Oldest {
            // These changes are about to expire, and their cursors already have.
            let oldest_ms = app.deps.clock.wall_ms().saturating_sub(ttl_ms);
            page.changes.retain(|change| change.ms > oldest_ms);
        }
        if !page.more || page.changes.len() >= limit || calls == FILL_CALLS_MAX {
            break;
        }
        let rest = ChangesQuery {
            since: Since::Cursor(page.next),
            limit: limit - page.changes.len(),
            ..query.clone()
        };
        let query = NextChanges { query: rest, wait: Duration::ZERO };
        let rest = app.deps.filer.call(token(caller), query).await?;
        page.changes.extend(rest.changes);
        page.withheld.merge(rest.withheld);
        (page.next, page.more) = (rest.next, rest.more);
    }
    page.changes.truncate(limit);
    if let Some(last) = page.changes.last().filter(|_| page.changes.len() == limit) {
        (page.next, page.more) = (last.cursor, true);
    }
    Ok(page)
}

/// Returns the next non-empty page, or an empty one when the wait ends. Polls the filer in short steps,
/// because a long unanswered call would look like a dead filer.
pub(crate) async fn next_page(
    app: &App,
    admission: &Admission,
    caller: &Authenticated,
    mut feed_query: ChangesQuery,
    wait: Duration,
) -> Result<FeedPage, Failure> {
    let deadline = app.deps.clock.monotonic() + wait;
    let _watcher_permit = match wait.is_zero() {
        true => None,
        false => {
            admission.notes.lock().is_long_poll = true;
            let permit = app.admission.watchers.try_take(admission.owner(), 1)?;
            app.admission.begin_transfer(admission, 1)?;
            Some(permit)
        }
    };
    let mut withheld = Withheld::default();
    loop {
        let remaining = deadline.saturating_sub(app.deps.clock.monotonic());
        let page = read_page(app, caller, &feed_query, remaining.min(CHANGES_POLL_INTERVAL)).await?;
        withheld.merge(page.withheld);
        // During shutdown, return early so that the client resumes from its cursor on another gateway.
        if !page.changes.is_empty() || remaining.is_zero() || app.is_stopping() {
            return Ok(FeedPage { withheld, ..page });
        }
        feed_query.since = Since::Cursor(page.next);
    }
}
