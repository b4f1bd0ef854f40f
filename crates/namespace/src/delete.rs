//! Deletion of files and directories.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};

use super::apply::{Applied, Context, refuse};
use super::command::Delete;
use super::directory::{check_condition, entry_at, no_directory_in_the_way, no_file_in_the_way};
use super::feed::tell;
use super::links::none_above;
use super::path::EntryPath;
use super::permissions::forget_entry;
use super::put::drop_content;
use super::rows::{Order, Rows, RowsError, Walk};
use super::{chunking, encryption, spaces};
use crate::limits::DELETE_BATCH_MAX;
use crate::schema::keys::{self, Key};
use crate::schema::values::{Answer, Content, EntryRow, Row, TokenRow, TreeChange};

/// First state-machine version in which a partial recursive delete returns the directory's id, which the next
/// command must name.
pub const SINCE: u8 = 5;

/// Removes a file, an empty directory, or the next batch of entries of a recursive delete, last key first.
/// `begun` is the directory that an earlier command partly deleted.
pub(super) fn delete(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &Delete,
    begun: Option<EntryId>,
) -> Applied<Answer> {
    let tenant = who.tenant;
    let path = EntryPath::parse(&wanted.path)?;
    if path.is_root() {
        return refuse(ErrorCode::InvalidPath, "the root of a tree can't be removed");
    }
    let there = entry_at(context.batch, tenant, path.as_str())?;
    if begun.is_some_and(|begun| there.as_ref().is_none_or(|there| there.id != begun)) {
        // The directory was renamed, or another client removed the rest. Do not delete whatever has its path
        // now.
        return Ok(Answer::Deleted { removed: 0, more: false });
    }
    if there.is_none() {
        if path.is_directory() {
            no_file_in_the_way(context.batch, tenant, path.as_str())?;
        } else {
            no_directory_in_the_way(context.batch, tenant, path.as_str())?;
        }
    }
    check_condition(&wanted.condition, path.as_str(), there.as_ref())?;
    let Some(there) = there else {
        none_above(context.batch, tenant, path)?;
        return refuse(ErrorCode::NotFound, format!("nothing is at {:?}", wanted.path));
    };
    spaces::stays(context.batch, tenant, path, &there)?;
    let id = there.id;
    let range = keys::under(keys::entry(tenant, path.as_str().as_bytes()));
    let doomed = match (path.is_directory(), wanted.recursive) {
        (false, _) => vec![(range.start, there)],
        // Delete in reverse order, so that a directory goes after everything below it and every remaining
        // entry always has its parents.
        (true, true) => last_entries(context.batch, &range, DELETE_BATCH_MAX)?,
        (true, false) => last_entries(context.batch, &range, 2)?,
    };
    if path.is_directory() && !wanted.recursive && doomed.len() > 1 {
        return refuse(ErrorCode::DirectoryNotEmpty, format!("directory {:?} is not empty", wanted.path));
    }
    let more = !doomed.iter().any(|(key, _)| keys::entry_path(key) == path.as_str().as_bytes());
    let removed = u32::try_from(doomed.len()).unwrap_or(u32::MAX);
    if more {
        // The client may never continue, which leaves the rest in place. Each removed entry therefore gets
        // its own feed record.
        let gone = |(key, entry): &(Key, EntryRow)| {
            let path = String::from_utf8_lossy(keys::entry_path(key)).into_owned();
            TreeChange::Removed { id: entry.id, path }
        };
        tell(context, tenant, doomed.iter().map(gone))?;
    } else {
        tell(context, tenant, [TreeChange::Removed { id, path: wanted.path.clone() }])?;
    }
    remove_all(context, tenant, doomed)?;
    Ok(match more {
        true if context.version >= SINCE => Answer::DeletedSome(id, removed),
        _ => Answer::Deleted { removed, more },
    })
}

pub(super) fn last_entries(
    rows: &dyn Rows,
    range: &std::ops::Range<Key>,
    max: usize,
) -> Result<Vec<(Key, EntryRow)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(range, Order::Reverse, &mut |key, value| {
        found.push((key.to_vec(), EntryRow::decode(value)?));
        Ok(if found.len() == max { Walk::Stop } else { Walk::On })
    })?;
    Ok(found)
}

pub(super) fn remove_all(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    doomed: Vec<(Key, EntryRow)>,
) -> Result<(), RowsError> {
    let (mut files, mut directories, mut bytes) = (0u64, 0u64, 0u64);
    let mut gone = Vec::new();
    for (key, entry) in doomed {
        match entry.content {
            Content::Directory => {
                directories += 1;
                gone.push(keys::entry_path(&key).to_vec());
            }
            Content::Empty
            | Content::Chunk(_)
            | Content::Manifest { .. }
            | Content::Link
            | Content::Mount => files += 1,
        }
        bytes += entry.content.size();
        context.batch.remove(key);
        forget_entry(context, tenant, &entry);
        drop_content(context, tenant, &entry.content)?;
    }
    if !gone.is_empty() {
        encryption::removed(context, tenant, &gone)?;
        chunking::removed(context, tenant, &gone)?;
    }
    context.account(tenant, |u| {
        u.files = u.files.saturating_sub(files);
        u.directories = u.directories.saturating_sub(directories);
        u.logical_bytes = u.logical_bytes.saturating_sub(bytes);
    })
}
