//! Deletion of files and directories.

use std::collections::BTreeMap;

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::Versioning;
use hay_metadata::undo::SavedKind;

use crate::access::membership::check_removable;
use crate::access::permissions::queue_grant_removal;
use crate::command::{Context, Delete};
use crate::contents::manifest::drop_content;
use crate::contents::{chunking, directory_quota, encryption};
use crate::limits::DELETE_BATCH_MAX;
use crate::rows::{OpResult, RowsError, entry_at, has_marker, last_entries, refuse};
use crate::schema::keys::{self, Key};
use crate::schema::path::EntryPath;
use crate::schema::values::{Answer, Content, EntryRow, ObjectEvent, TokenRow, TreeChange};
use crate::tree::buckets::{self, record_bucket_deleted};
use crate::tree::directory::{check_condition, check_no_directory_conflict, check_no_file_conflict};
use crate::tree::feed::append_events;
use crate::tree::follow::check_no_link;
use crate::tree::mirror_fences;
use crate::tree::saved::trash;
use crate::tree::versioning::native::{retain_versions, versioning_at};

/// First state-machine version in which a partial recursive delete returns the directory's id, which the next
/// command must name.
pub const SINCE: u8 = 5;

/// Removes a file, an empty directory, or the next batch of entries of a recursive delete, last key first.
/// `expected_directory` is the directory that an earlier command partly deleted.
pub(crate) fn delete(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &Delete,
    expected_directory: Option<EntryId>,
) -> OpResult<Answer> {
    let tenant = auth.tenant;
    let path = EntryPath::stored(&request.path)?;
    if path.is_root() {
        return refuse(ErrorCode::InvalidPath, "the root directory cannot be deleted");
    }
    let existing = entry_at(context.batch, tenant, path.as_str())?;
    if expected_directory.is_some_and(|expected_directory| {
        existing.as_ref().is_none_or(|existing| existing.id != expected_directory)
    }) {
        // The directory was renamed, or another client removed the rest. Do not delete whatever has its path
        // now.
        return Ok(Answer::Deleted { removed: 0, more: false });
    }
    if existing.is_none() {
        if path.is_directory() {
            check_no_file_conflict(context.batch, tenant, path.as_str())?;
        } else {
            check_no_directory_conflict(context.batch, tenant, path.as_str())?;
        }
    }
    check_condition(&request.condition, path.as_str(), existing.as_ref())?;
    let Some(existing) = existing else {
        check_no_link(context.batch, tenant, path)?;
        return refuse(ErrorCode::NotFound, format!("{:?} not found", request.path));
    };
    check_removable(context.batch, tenant, path, &existing)?;
    let (id, has_settings) = (existing.id, existing.has_settings());
    let range = keys::under(keys::entry(tenant, path.as_str().as_bytes()));
    let to_remove = match (path.is_directory(), request.recursive) {
        (false, _) => vec![(range.start, existing)],
        // Delete in reverse order, so that a directory goes after everything below it and every remaining
        // entry always has its parents.
        (true, true) => last_entries(context.batch, &range, DELETE_BATCH_MAX)?,
        // Two entries are enough to tell whether the directory holds anything besides its own row.
        (true, false) => last_entries(context.batch, &range, 2)?,
    };
    if path.is_directory() && !request.recursive && to_remove.len() > 1 {
        return refuse(ErrorCode::DirectoryNotEmpty, format!("directory {:?} is not empty", request.path));
    }
    let more = !to_remove.iter().any(|(key, _)| keys::entry_path(key) == path.as_str().as_bytes());
    let removed = u32::try_from(to_remove.len()).unwrap_or(u32::MAX);
    // The client may never continue a partial delete, so each of its entries is a change to the tree.
    let mut records: Vec<_> = to_remove
        .iter()
        .map(|(key, entry)| removal(key, entry, more || keys::entry_path(key) == request.path.as_bytes()))
        .collect();
    if path.is_directory() {
        // The directory itself goes last, but the delete must not begin if a fence would stop it there.
        let below = records.iter().map(|(change, _)| change.path());
        mirror_fences::admit_removal(context, tenant, [path.as_str()].into_iter().chain(below))?;
    }
    let mut markers = BTreeMap::new();
    let to_remove = retain_versions(context, tenant, path, to_remove, &mut markers)?;
    for (change, event) in &mut records {
        *event = markers.remove(&change.id()).map(ObjectEvent::marker_created).or(*event);
    }
    append_events(context, tenant, records)?;
    match to_remove.as_slice() {
        [(_, file)] if !path.is_directory() => {
            trash::keep_file(context, tenant, SavedKind::Deleted, path.as_str(), file)?
        }
        // The history has the files, and an item without them would mislead.
        _ if versioning_at(context.batch, tenant, path.as_str())? != Versioning::Off => {}
        entries => trash::keep_directory(context, tenant, path.as_str(), id, entries, more)?,
    }
    remove_all(context, tenant, to_remove)?;
    if has_settings && !more {
        record_bucket_deleted(context, auth, path.as_str(), id)?;
    }
    Ok(match more {
        true if context.version >= SINCE => Answer::PartlyDeleted(id, removed),
        _ => Answer::Deleted { removed, more },
    })
}

/// The feed record of a removed entry. Unless `is_change`, the record of a directory above it implies it.
fn removal(key: &Key, entry: &EntryRow, is_change: bool) -> (TreeChange, Option<ObjectEvent>) {
    let (id, path) = (entry.id, String::from_utf8_lossy(keys::entry_path(key)).into_owned());
    let change =
        if is_change { TreeChange::Removed { id, path } } else { TreeChange::ObjectOnly { id, path } };
    let is_object = (entry.content.hash().is_some() || has_marker(entry)) && !entry.is_placeholder();
    (change, is_object.then(|| ObjectEvent::deleted(None)))
}

/// Removes entries for good, whatever their versioning and locks.
pub(crate) fn remove_all(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    to_remove: Vec<(Key, EntryRow)>,
) -> Result<(), RowsError> {
    let (mut files, mut directories, mut bytes) = (0u64, 0u64, 0u64);
    let mut deleted_directories = Vec::new();
    for (key, entry) in to_remove {
        match entry.content {
            Content::Directory => {
                directories += 1;
                buckets::on_delete(context, tenant, keys::entry_path(&key), &entry)?;
                directory_quota::remove(context, tenant, keys::entry_path(&key))?;
                deleted_directories.push(keys::entry_path(&key).to_vec());
            }
            Content::Empty
            | Content::Chunk(_)
            | Content::Manifest { .. }
            | Content::Link
            | Content::Mount => files += 1,
        }
        bytes += entry.content.size();
        context.batch.remove(key);
        queue_grant_removal(context, tenant, &entry);
        drop_content(context, tenant, &entry.content)?;
    }
    if !deleted_directories.is_empty() {
        encryption::on_delete(context, tenant, &deleted_directories)?;
        chunking::on_delete(context, tenant, &deleted_directories)?;
    }
    context.update_usage(tenant, |u| {
        u.files = u.files.saturating_sub(files);
        u.directories = u.directories.saturating_sub(directories);
        u.logical_bytes = u.logical_bytes.saturating_sub(bytes);
    })
}
