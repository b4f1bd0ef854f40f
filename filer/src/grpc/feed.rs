//! Wire conversions for the change feed.

use std::time::Duration;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_namespace::command::Caller;
use hay_namespace::feed::query::{ChangeCursor, ChangesPage, ChangesQuery, Since, Told};
use hay_namespace::schema::values::{FileSummary, TreeChange};
use hay_proto::convert::{WireId, array, text};
use hay_proto::v1::{self, changes_request};

use super::inbound;

/// Decodes the caller, the query, and how long to wait for a change.
pub(super) fn query(request: v1::ChangesRequest) -> Result<(Caller, ChangesQuery, Duration), Failure> {
    let since = match request.since {
        None => Since::Now,
        Some(changes_request::Since::Oldest(_)) => Since::Oldest,
        Some(changes_request::Since::Cursor(cursor)) => {
            Since::Cursor(ChangeCursor(array("changes.cursor", &cursor)?))
        }
    };
    let prefix = text("changes.prefix", request.prefix)?;
    let query = ChangesQuery { since, prefix, limit: request.limit as usize };
    Ok((inbound::caller(request.caller)?, query, Duration::from_millis(request.wait_ms.into())))
}

fn cursor(cursor: ChangeCursor) -> Bytes {
    Bytes::copy_from_slice(&cursor.0)
}

/// Encodes a page of changes.
pub(super) fn page(page: ChangesPage) -> v1::ChangesReply {
    v1::ChangesReply {
        changes: page.changes.into_iter().map(told).collect(),
        next: cursor(page.next),
        more: page.more,
    }
}

fn told(told: Told) -> v1::Change {
    let id = told.row.change.id().to_wire();
    let is_mount = matches!(told.row.change, TreeChange::Mounted { .. });
    let (kind, path, from, file) = match told.row.change {
        TreeChange::Put { path, created: true, file, .. } => {
            (v1::ChangeKind::Created, path, None, Some(file))
        }
        TreeChange::Put { path, created: false, file, .. } => {
            (v1::ChangeKind::Replaced, path, None, Some(file))
        }
        TreeChange::Made { path, .. }
        | TreeChange::Linked { path, .. }
        | TreeChange::Mounted { path, .. } => (v1::ChangeKind::Created, path, None, None),
        TreeChange::Removed { path, .. } => (v1::ChangeKind::Removed, path, None, None),
        TreeChange::Renamed { from, path, file, .. } => (v1::ChangeKind::Renamed, path, Some(from), file),
    };
    v1::Change {
        cursor: cursor(told.cursor),
        ms: told.row.ms,
        kind: kind.into(),
        id,
        path: path.into(),
        from: from.unwrap_or_default().into(),
        content_hash: file.map(|file: FileSummary| file.hash.to_wire()).unwrap_or_default(),
        size: file.map_or(0, |file| file.size),
        is_mount,
    }
}
