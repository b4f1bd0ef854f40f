//! Tracks whether the file of a public download link is still at its path (docs/design/tenants.md).
//!
//! An entry's id cannot tell, because editors save by giving the name to a new file. So each link has a row under its
//! path, which notes when the name was vacated. A file that takes the name within [`LINKED_FILE_GRACE`] is the same one.
//!
//! The code that appends to the change feed updates the row, so no way of deleting or moving can miss it. Two times in
//! the feed's row spare other writes the lookup.

use std::ops::Range;

use hay_common::ids::{EntryId, TenantId};

use crate::command::Context;
use crate::limits::LINKED_FILE_GRACE;
use crate::rows::{Order, Rows, RowsError, Walk, entry_at, read};
use crate::schema::keys::{self, Key};
use crate::schema::public_links::{LinkedFileRow, PublicLinkRow, linked_files, linked_path};
use crate::schema::values::{EntryRow, FeedRow, LinkedUntil, Row, TreeChange};
use crate::tree::versioning::history;

const GRACE_MS: u64 = LINKED_FILE_GRACE.as_millis() as u64;

/// Starts to track `file`, which is at the link's path in `directory`.
pub(crate) fn begin(
    context: &mut Context<'_, '_>,
    link: &PublicLinkRow,
    directory: EntryId,
    file: &EntryRow,
) -> Result<(), RowsError> {
    let version_number = history::number_of_current(context.batch, link.tree, &link.url.path, file)?;
    context.batch.put(link.file_key(), &LinkedFileRow { directory, version_number, left_ms: None });
    let key = keys::feed(link.tree);
    let mut feed: FeedRow = context.read(&key)?.unwrap_or_default();
    feed.linked.expiry_ms = feed.linked.expiry_ms.max(link.url.expires_ms);
    context.batch.put(key, &feed);
    Ok(())
}

pub(crate) fn is_in_place(rows: &dyn Rows, link: &PublicLinkRow) -> Result<bool, RowsError> {
    Ok(read::<LinkedFileRow>(rows, &link.file_key())?.is_some_and(|row| row.left_ms.is_none()))
}

/// Applies a change of the tree. A directory's rename is recorded before its rows move.
pub(super) fn on_change(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    until: &mut LinkedUntil,
    change: &TreeChange,
) -> Result<(), RowsError> {
    if until.expiry_ms <= context.log_ms {
        return Ok(());
    }
    if let TreeChange::Removed { path, .. } | TreeChange::Renamed { from: path, .. } = change {
        vacate(context, tenant, until, path)?;
    }
    // An entry that points to another path may have replaced the file.
    if let TreeChange::Linked { path, .. } | TreeChange::Renamed { path, file: None, .. } = change {
        vacate(context, tenant, until, path)?;
    }
    if until.return_ms < context.timestamp_ms() {
        return Ok(());
    }
    let is_moved_directory = change.old_path().is_some_and(|from| from.ends_with('/'));
    if is_moved_directory || change.file().is_some() {
        continue_links(context, tenant, change)?;
    }
    Ok(())
}

fn vacate(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    until: &mut LinkedUntil,
    path: &str,
) -> Result<(), RowsError> {
    let now_ms = context.timestamp_ms();
    for (key, row) in load(context.batch, &linked_files(tenant, path))? {
        if row.left_ms.is_none() {
            context.batch.put(key, &LinkedFileRow { left_ms: Some(now_ms), ..row });
            until.return_ms = until.return_ms.max(now_ms.saturating_add(GRACE_MS));
        }
    }
    Ok(())
}

/// Continues the links whose names `change` fills again in time, in the same directory.
fn continue_links(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    change: &TreeChange,
) -> Result<(), RowsError> {
    let now_ms = context.timestamp_ms();
    for (key, row) in load(context.batch, &linked_files(tenant, change.path()))? {
        let is_in_time = row.left_ms.is_some_and(|left_ms| now_ms.saturating_sub(left_ms) <= GRACE_MS);
        if is_in_time && directory_of_arrival(context.batch, tenant, change, &key)? == Some(row.directory) {
            context.batch.put(key, &LinkedFileRow { left_ms: None, ..row });
        }
    }
    Ok(())
}

/// Returns the directory of the file that `change` brings to the path of `file_key`, if it brings one.
fn directory_of_arrival(
    rows: &dyn Rows,
    tenant: TenantId,
    change: &TreeChange,
    file_key: &[u8],
) -> Result<Option<EntryId>, RowsError> {
    let mut path = change.path().to_owned();
    if let Some(moved) = change.old_path().filter(|from| from.ends_with('/')) {
        let relative_path = linked_path(file_key).get(path.len()..).unwrap_or_default();
        path = format!("{moved}{}", String::from_utf8_lossy(relative_path));
        if entry_at(rows, tenant, &path)?.is_none_or(|entry| entry.content.hash().is_none()) {
            return Ok(None);
        }
    }
    let parent = path.trim_end_matches(|c| c != '/');
    Ok(entry_at(rows, tenant, parent)?.map(|directory| directory.id))
}

/// Ends the links that were made for a later version than the one that a delete makes the current one.
pub(crate) fn on_uncovered(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    version_number: u64,
) -> Result<(), RowsError> {
    let feed: FeedRow = context.read(&keys::feed(tenant))?.unwrap_or_default();
    if feed.linked.expiry_ms <= context.log_ms {
        return Ok(());
    }
    for (key, row) in load(context.batch, &linked_files(tenant, path))? {
        if version_number < row.version_number {
            context.batch.remove(key);
        }
    }
    Ok(())
}

/// The limits on a tree's links bound the result.
fn load(rows: &dyn Rows, range: &Range<Key>) -> Result<Vec<(Key, LinkedFileRow)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(range, Order::Forward, &mut |key, value| {
        found.push((key.to_vec(), LinkedFileRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok(found)
}
