//! Directory creation, and the checks before an entry is created: missing parents, name conflicts and
//! preconditions.

use std::collections::BTreeSet;

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};

use crate::command::{Condition, Context, MakeDirectory};
use crate::contents::quota;
use crate::rows::Order;
use crate::rows::Walk;
use crate::rows::{OpResult, Rows, RowsError, entry_at, refuse};
use crate::schema::path::EntryPath;
use crate::schema::shares::ShareRow;
use crate::schema::shares::shares;
use crate::schema::values::Row;
use crate::schema::values::{Answer, Attribute, EntryRow, TenantRow, TokenRow, TreeChange};
use crate::schema::{keys, leases};
use crate::tree::arrival;
use crate::tree::feed::append_changes;
use crate::tree::pending_renames::check_name_available;

/// Returns the missing ancestors of `path`, from the innermost outwards.
///
/// # Errors
/// `not_directory` if a file has the name of an ancestor.
pub(crate) fn missing_parents<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'p>,
) -> OpResult<Vec<&'p str>> {
    let mut missing_directories = Vec::new();
    for parent in path.parents() {
        if rows.get(&keys::entry(tenant, parent.as_bytes()))?.is_some() {
            // All ancestors of an existing entry exist.
            break;
        }
        check_no_file_conflict(rows, tenant, parent)?;
        missing_directories.push(parent);
    }
    Ok(missing_directories)
}

/// Checks that no file or link has the name of a directory.
///
/// # Errors
/// `not_directory` if a file has the path of `directory` without its slash; `is_link` if a link does.
pub(crate) fn check_no_file_conflict(rows: &dyn Rows, tenant: TenantId, directory: &str) -> OpResult<()> {
    let file = directory.trim_end_matches('/');
    let existing = if file.is_empty() { None } else { entry_at(rows, tenant, file)? };
    match existing {
        None => Ok(()),
        Some(row) if row.is_link() => is_link_error(file),
        Some(_) => refuse(ErrorCode::NotDirectory, format!("{file:?} is a file, not a directory")),
    }
}

/// Checks that no directory has the name of a file.
///
/// # Errors
/// `is_directory` if a directory has the path of `file` plus a slash.
pub(crate) fn check_no_directory_conflict(rows: &dyn Rows, tenant: TenantId, file: &str) -> OpResult<()> {
    let mut directory = keys::entry(tenant, file.as_bytes());
    directory.push(b'/');
    if rows.get(&directory)?.is_some() {
        return refuse(ErrorCode::IsDirectory, format!("{file:?} is a directory, not a file"));
    }
    Ok(())
}

/// Checks that the name `target` is free for a new file or directory, and returns it without any trailing
/// slash.
///
/// # Errors
/// `already_exists` if a file or directory has the name; `invalid_path`.
pub(crate) fn check_unused_name<'p>(rows: &dyn Rows, tenant: TenantId, target: &'p str) -> OpResult<&'p str> {
    let file = target.strip_suffix('/').unwrap_or(target);
    EntryPath::file(file)?;
    for path in [file, &format!("{file}/")] {
        if entry_at(rows, tenant, path)?.is_some() {
            return refuse(ErrorCode::AlreadyExists, format!("{path:?} already exists; choose another name"));
        }
    }
    Ok(file)
}

/// Creates the directories that [`missing_parents`] returned, with consecutive ids from `id_base`.
pub(crate) fn make_parents(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    missing_directories: &[&str],
    id_base: u128,
) -> Result<(), RowsError> {
    make_parents_with(context, tenant, missing_directories, id_base, &[])
}

/// Like [`make_parents`], and gives each directory `attributes`.
pub(crate) fn make_parents_with(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    missing_directories: &[&str],
    id_base: u128,
    attributes: &[Attribute],
) -> Result<(), RowsError> {
    let mut created = Vec::with_capacity(missing_directories.len());
    for (index, parent) in missing_directories.iter().enumerate() {
        let id = EntryId::from_random(id_base.wrapping_add(index as u128));
        let mut row =
            EntryRow { attributes: attributes.to_vec(), ..EntryRow::directory(id, context.wall_ms) };
        arrival::stamp_write(context, tenant, &mut row)?;
        context.batch.put(keys::entry(tenant, parent.as_bytes()), &row);
        created.push(TreeChange::DirectoryCreated { id, path: (*parent).to_owned() });
    }
    if !missing_directories.is_empty() {
        context.update_usage(tenant, |u| u.directories += missing_directories.len() as u64)?;
    }
    // Write the feed records from the outermost inwards, so that each parent precedes its child.
    append_changes(context, tenant, created.into_iter().rev())
}

/// Checks `If-Match` and `If-None-Match` preconditions.
///
/// # Errors
/// `precondition_failed` if the condition does not hold for the entry `existing`.
pub(crate) fn check_condition(
    condition: &Condition,
    path: &str,
    existing: Option<&EntryRow>,
) -> OpResult<()> {
    let hash = existing.and_then(|entry| entry.content.hash());
    let has_one_of = |hashes: &[_]| hash.is_some_and(|hash| hashes.contains(&hash));
    let must_match = condition.if_match_any || !condition.if_match.is_empty();
    let matches = existing.is_some() && (condition.if_match_any || has_one_of(&condition.if_match));
    if must_match && !matches {
        let reason = if existing.is_none() { "does not exist" } else { "has a different ETag" };
        return refuse(ErrorCode::PreconditionFailed, format!("If-Match failed: {path:?} {reason}"));
    }
    if condition.if_none_match_any && existing.is_some() || has_one_of(&condition.if_none_match) {
        return refuse(ErrorCode::PreconditionFailed, format!("If-None-Match failed: {path:?} exists"));
    }
    Ok(())
}

/// Like [`make_directory`], for one that a user has named. It stays when S3 deletes its last object.
pub(crate) fn make_permanent_directory(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &MakeDirectory,
) -> OpResult<Answer> {
    let answer = make_directory(context, auth, request)?;
    if context.version >= leases::SINCE
        && !request.path.is_empty()
        && let Some(mut row) = entry_at(context.batch, auth.tenant, &request.path)?
        && !row.attributes.contains(&Attribute::Permanent)
    {
        row.attributes.push(Attribute::Permanent);
        context.batch.put(keys::entry(auth.tenant, request.path.as_bytes()), &row);
    }
    Ok(answer)
}

/// Creates a directory and its missing parents.
pub(crate) fn make_directory(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &MakeDirectory,
) -> OpResult<Answer> {
    let tenant = auth.tenant;
    let path = EntryPath::directory(&request.path)?;
    if let Some(existing) = entry_at(context.batch, tenant, path.as_str())? {
        if !request.exist_ok {
            return refuse(ErrorCode::IsDirectory, format!("directory {:?} already exists", request.path));
        }
        make_explicit(context, tenant, path.as_str(), &existing);
        return Ok(Answer::Directory { id: existing.id, created: false, modified_ms: existing.modified_ms });
    }
    check_name_available(context.batch, tenant, path.as_str())?;
    check_no_file_conflict(context.batch, tenant, path.as_str())?;
    let usage_before = quota::usage(context.batch, tenant)?;
    let missing_directories = missing_parents(context.batch, tenant, path)?;
    make_parents(context, tenant, &missing_directories, request.directory_seed)?;
    let mut row = EntryRow::directory(request.entry_id, context.wall_ms);
    arrival::stamp_write(context, tenant, &mut row)?;
    context.batch.put(keys::entry(tenant, path.as_str().as_bytes()), &row);
    context.update_usage(tenant, |u| u.directories += 1)?;
    quota::enforce(context, tenant, &usage_before)?;
    track_path_size(context, tenant, path.as_str())?;
    append_changes(
        context,
        tenant,
        [TreeChange::DirectoryCreated { id: row.id, path: request.path.clone() }],
    )?;
    Ok(Answer::Directory { id: row.id, created: true, modified_ms: row.modified_ms })
}

/// Refuses an operation whose path contains a link. For a write, the gateway resolves the link and retries at
/// the target.
pub(crate) fn is_link_error<T>(link: &str) -> OpResult<T> {
    refuse(
        ErrorCode::IsLink,
        format!(
            "{link:?} is a link to another tenant's files; to delete or rename the link, name it \
             without a trailing slash; to change the files, use their paths in the target tree"
        ),
    )
}

/// Returns the error that explains why a path has no entry.
pub(crate) fn not_found<T>(rows: &dyn Rows, tenant: TenantId, path: EntryPath<'_>) -> OpResult<T> {
    if path.is_directory() {
        check_no_file_conflict(rows, tenant, path.as_str())?;
    } else {
        check_no_directory_conflict(rows, tenant, path.as_str())?;
    }
    refuse(ErrorCode::NotFound, format!("{:?} not found", path.as_str()))
}

pub(crate) fn segments(path: &str) -> usize {
    path.trim_end_matches('/').split('/').count()
}

/// Tracks the tenant's greatest path length and depth, so that a large rename need not scan all paths.
pub(crate) fn track_path_size(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
) -> Result<(), RowsError> {
    let key = keys::tenant(tenant);
    let Some(mut row) = context.read::<TenantRow>(&key)? else { return Ok(()) };
    let (bytes, depth) = (path.len() as u16, segments(path) as u16);
    if bytes > row.path_bytes_max || depth > row.path_depth_max {
        row.path_bytes_max = row.path_bytes_max.max(bytes);
        row.path_depth_max = row.path_depth_max.max(depth);
        context.batch.put(key, &row);
    }
    Ok(())
}

/// Makes an implicit directory a native one. Does nothing to other entries.
pub(crate) fn make_explicit(context: &mut Context<'_, '_>, tenant: TenantId, path: &str, entry: &EntryRow) {
    if entry.is_implicit() {
        let mut entry = entry.clone();
        entry.attributes.retain(|attribute| *attribute != Attribute::Implicit);
        context.batch.put(keys::entry(tenant, path.as_bytes()), &entry);
    }
}

/// The entries of all shares, whose number is limited for each tenant.
pub(crate) fn shared_entries(rows: &dyn Rows, tenant: TenantId) -> Result<BTreeSet<EntryId>, RowsError> {
    let mut entries = BTreeSet::new();
    rows.walk(&shares(tenant), Order::Forward, &mut |_, value| {
        entries.insert(ShareRow::decode(value)?.entry);
        Ok(Walk::Continue)
    })?;
    Ok(entries)
}
