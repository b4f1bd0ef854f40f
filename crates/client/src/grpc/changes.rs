//! Filer calls for the change feed.

use hay_common::error::Failure;
use hay_common::ids::EntryId;
use hay_proto::convert::{ConvertError, WireId, optional, text};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, changes_request};
use tonic::Request;

use super::filer::caller;
use crate::filer::{Caller, ChangeKind, Changes, ChangesPage, Since, TreeChange};

pub(crate) async fn changes(filer: &DynFiler, from: Caller, wanted: Changes) -> Result<ChangesPage, Failure> {
    let since = match wanted.since {
        Since::Now => None,
        Since::Oldest => Some(changes_request::Since::Oldest(v1::Empty {})),
        Since::Cursor(cursor) => Some(changes_request::Since::Cursor(cursor)),
    };
    let request = v1::ChangesRequest {
        caller: caller(from),
        prefix: wanted.prefix.into(),
        since,
        limit: wanted.limit,
        wait_ms: u32::try_from(wanted.wait.as_millis()).unwrap_or(u32::MAX),
    };
    let reply = filer.changes(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::ChangesReply { changes, next, more } = reply.into_inner();
    let changes = changes.into_iter().map(change).collect::<Result<_, _>>()?;
    Ok(ChangesPage { changes, next, more })
}

fn change(change: v1::Change) -> Result<TreeChange, ConvertError> {
    let kind = match v1::ChangeKind::try_from(change.kind) {
        Ok(v1::ChangeKind::Created) => ChangeKind::Created,
        Ok(v1::ChangeKind::Replaced) => ChangeKind::Replaced,
        Ok(v1::ChangeKind::Removed) => ChangeKind::Removed,
        Ok(v1::ChangeKind::Renamed) => ChangeKind::Renamed,
        Ok(v1::ChangeKind::Unspecified) | Err(_) => {
            return Err(ConvertError::Unknown { field: "change.kind", value: u64::from(change.kind as u32) });
        }
    };
    let hash = optional("change.content_hash", &change.content_hash)?;
    Ok(TreeChange {
        cursor: change.cursor,
        ms: change.ms,
        kind,
        id: EntryId::from_wire("change.id", &change.id)?,
        path: text("change.path", change.path)?,
        from: Some(text("change.from", change.from)?).filter(|from| !from.is_empty()),
        file: hash.map(|hash| (hash, change.size)),
        is_mount: change.is_mount,
    })
}
