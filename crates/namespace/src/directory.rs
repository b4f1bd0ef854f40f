//! Directory creation, and the checks before an entry is created: missing parents, name conflicts and
//! preconditions.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};

use super::apply::{Applied, Context, refuse};
use super::command::{Condition, MakeDirectory};
use super::feed::tell;
use super::moves::name_is_free;
use super::path::EntryPath;
use super::rename::note_path;
use super::rows::{Rows, RowsError, read};
use super::{links, quota};
use crate::schema::keys;
use crate::schema::values::{Answer, EntryRow, TokenRow, TreeChange};

/// Returns the entry at a path.
pub(super) fn entry_at(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Option<EntryRow>, RowsError> {
    read(rows, &keys::entry(tenant, path.as_bytes()))
}

/// Returns the missing ancestors of `path`, from the innermost outwards.
///
/// # Errors
/// `not_directory` if a file has the name of an ancestor.
pub(super) fn missing_parents<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    path: EntryPath<'p>,
) -> Applied<Vec<&'p str>> {
    let mut missing = Vec::new();
    for parent in path.parents() {
        if rows.get(&keys::entry(tenant, parent.as_bytes()))?.is_some() {
            // All ancestors of an existing entry exist.
            break;
        }
        no_file_in_the_way(rows, tenant, parent)?;
        missing.push(parent);
    }
    Ok(missing)
}

/// # Errors
/// `not_directory` if a file has the path of `directory` without its slash; `is_link` if a link does.
pub(super) fn no_file_in_the_way(rows: &dyn Rows, tenant: TenantId, directory: &str) -> Applied<()> {
    let file = directory.trim_end_matches('/');
    let there = if file.is_empty() { None } else { entry_at(rows, tenant, file)? };
    match there {
        None => Ok(()),
        Some(row) if row.is_link() => links::in_the_way(file),
        Some(_) => refuse(ErrorCode::NotDirectory, format!("{file:?} is a file, not a directory")),
    }
}

/// # Errors
/// `is_directory` if a directory has the path of `file` plus a slash.
pub(super) fn no_directory_in_the_way(rows: &dyn Rows, tenant: TenantId, file: &str) -> Applied<()> {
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
pub(super) fn free_name<'p>(rows: &dyn Rows, tenant: TenantId, target: &'p str) -> Applied<&'p str> {
    let file = target.strip_suffix('/').unwrap_or(target);
    EntryPath::file(file)?;
    for path in [file, &format!("{file}/")] {
        if entry_at(rows, tenant, path)?.is_some() {
            return refuse(ErrorCode::AlreadyExists, format!("{path:?} is there already: take another name"));
        }
    }
    Ok(file)
}

/// Creates the directories that [`missing_parents`] returned.
pub(super) fn make_parents(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    missing: &[&str],
    seed: u128,
) -> Result<(), RowsError> {
    let mut made = Vec::with_capacity(missing.len());
    for (nth, parent) in missing.iter().enumerate() {
        let id = EntryId::from_random(seed.wrapping_add(nth as u128));
        let row = EntryRow::directory(id, context.wall_ms);
        context.batch.put(keys::entry(tenant, parent.as_bytes()), &row);
        made.push(TreeChange::Made { id, path: (*parent).to_owned() });
    }
    if !missing.is_empty() {
        context.account(tenant, |u| u.directories += missing.len() as u64)?;
    }
    // Write the feed records from the outermost inwards, so that each parent precedes its child.
    tell(context, tenant, made.into_iter().rev())
}

/// # Errors
/// `precondition_failed` if the condition does not hold for the entry `there`.
pub(super) fn check_condition(condition: &Condition, path: &str, there: Option<&EntryRow>) -> Applied<()> {
    let hash = there.and_then(|entry| entry.content.hash());
    let has_one_of = |hashes: &[_]| hash.is_some_and(|hash| hashes.contains(&hash));
    let must_match = condition.if_match_any || !condition.if_match.is_empty();
    let matches = there.is_some() && (condition.if_match_any || has_one_of(&condition.if_match));
    if must_match && !matches {
        let what = if there.is_none() { "is not there" } else { "has another ETag" };
        return refuse(ErrorCode::PreconditionFailed, format!("If-Match does not hold: {path:?} {what}"));
    }
    if condition.if_none_match_any && there.is_some() || has_one_of(&condition.if_none_match) {
        return refuse(
            ErrorCode::PreconditionFailed,
            format!("If-None-Match does not hold: {path:?} is there"),
        );
    }
    Ok(())
}

/// Creates a directory and its missing parents.
pub(super) fn make_directory(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &MakeDirectory,
) -> Applied<Answer> {
    let tenant = who.tenant;
    let path = EntryPath::directory(&wanted.path)?;
    if let Some(there) = entry_at(context.batch, tenant, path.as_str())? {
        if !wanted.exist_ok {
            return refuse(ErrorCode::IsDirectory, format!("directory {:?} exists already", wanted.path));
        }
        return Ok(Answer::Directory { id: there.id, created: false, modified_ms: there.modified_ms });
    }
    name_is_free(context.batch, tenant, path.as_str())?;
    no_file_in_the_way(context.batch, tenant, path.as_str())?;
    let before = quota::usage(context.batch, tenant)?;
    let missing = missing_parents(context.batch, tenant, path)?;
    make_parents(context, tenant, &missing, wanted.directory_seed)?;
    let row = EntryRow::directory(wanted.entry_id, context.wall_ms);
    context.batch.put(keys::entry(tenant, path.as_str().as_bytes()), &row);
    context.account(tenant, |u| u.directories += 1)?;
    quota::settle(context, tenant, &before)?;
    note_path(context, tenant, path.as_str())?;
    tell(context, tenant, [TreeChange::Made { id: row.id, path: wanted.path.clone() }])?;
    Ok(Answer::Directory { id: row.id, created: true, modified_ms: row.modified_ms })
}
