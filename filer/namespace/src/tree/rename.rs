//! Renames of files and directories.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{PATH_BYTES_MAX, PATH_DEPTH_MAX, RENAME_BATCH_ENTRIES_MAX};
use hay_metadata::s3::Versioning;
use hay_metadata::undo::SavedKind;

use crate::access::membership::check_removable;
use crate::command::{Context, Rename};
use crate::contents::{chunking, directory_quota, encryption, quota};
use crate::limits::{PENDING_RENAMES_MAX, RENAME_BATCH_BYTES_MAX, RENAME_CHECKED_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, entry_at, last_entries, refuse};
use crate::schema::keys::{self, Key};
use crate::schema::path::EntryPath;
use crate::schema::values::{
    Answer, FileSummary, ObjectEvent, PendingRename, TenantRow, TokenRow, TreeChange,
};
use crate::tree::arrival;
use crate::tree::buckets::{self, check_renamable};
use crate::tree::delete::remove_all;
use crate::tree::directory::{
    check_condition, check_no_directory_conflict, check_no_file_conflict, make_parents, missing_parents,
    segments, track_path_size,
};
use crate::tree::feed::append_events;
use crate::tree::follow::check_no_link;
use crate::tree::former_paths;
use crate::tree::pending_encryption;
use crate::tree::pending_renames::{check_name_available, check_subtree_available, pending};
use crate::tree::save_by_rename::save_by_rename;
use crate::tree::saved::{moves, trash};
use crate::tree::versioning::native::{check_rename, versioning_at};

/// Renames a file or directory atomically, whatever its size: see [`crate::tree::pending_renames`].
pub(crate) fn rename(context: &mut Context<'_, '_>, auth: &TokenRow, request: &Rename) -> OpResult<Answer> {
    // A rename can create parent directories, which count against the quota.
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    let answer = rename_entry(context, auth, request)?;
    quota::enforce(context, auth.tenant, &usage_before)?;
    Ok(answer)
}

fn rename_entry(context: &mut Context<'_, '_>, auth: &TokenRow, request: &Rename) -> OpResult<Answer> {
    let tenant = auth.tenant;
    let (from, to) = (EntryPath::stored(&request.from)?, EntryPath::parse(&request.to)?);
    if from.is_root() || to.is_root() {
        return refuse(ErrorCode::InvalidPath, "the root directory cannot be renamed or replaced");
    }
    let existing = entry_at(context.batch, tenant, from.as_str())?;
    if existing.is_none() {
        check_no_kind_conflict(context.batch, tenant, from)?;
    }
    check_condition(&request.condition, from.as_str(), existing.as_ref())?;
    let Some(mut existing) = existing else {
        check_no_link(context.batch, tenant, from)?;
        return refuse(ErrorCode::NotFound, format!("{:?} not found", request.from));
    };
    check_names(from, to)?;
    check_renamable(from.as_str(), &existing)?;
    if from.is_directory() {
        directory_quota::check_renamable(context.batch, tenant, from.as_str())?;
        directory_quota::check_renamable(context.batch, tenant, to.as_str())?;
    }
    check_rename(context, tenant, from.as_str(), to.as_str(), &existing)?;
    check_removable(context.batch, tenant, from, &existing)?;
    match to.is_directory() {
        true => check_subtree_available(context.batch, tenant, to.as_str())?,
        false => check_name_available(context.batch, tenant, to.as_str())?,
    }
    check_encryption(context, tenant, request)?;
    let writes_file =
        context.options.is_edit || versioning_at(context.batch, tenant, &request.to)? != Versioning::Off;
    let writes_file = writes_file && existing.content.hash().is_some();
    let old_file = entry_at(context.batch, tenant, &request.to)?
        .filter(|old| writes_file && request.replace && old.content.hash().is_some());
    let replaced = old_file.is_some() || remove_target(context, tenant, to, request.replace)?;
    let missing_directories = missing_parents(context.batch, tenant, to)?;
    make_parents(context, tenant, &missing_directories, request.directory_seed)?;
    pending_encryption::add_file(context, tenant, to.as_str(), existing.content)?;
    if writes_file {
        return Ok(Answer::Renamed {
            id: save_by_rename(context, tenant, request, existing, old_file)?,
            replaced,
        });
    }
    let old_key = keys::entry(tenant, from.as_str().as_bytes());
    arrival::stamp(context, tenant, &mut existing)?;
    if existing.stamp().is_some() {
        // The stamp moves with the row, at once or in the background.
        context.batch.put(old_key.clone(), &existing);
    }
    let renamed = TreeChange::Renamed {
        id: existing.id,
        from: request.from.clone(),
        path: request.to.clone(),
        file: FileSummary::of(&existing.content),
    };
    let event = renamed
        .file()
        .filter(|_| !existing.is_placeholder())
        .map(|_| ObjectEvent::created(context.operation, &existing));
    append_events(context, tenant, [(renamed, event)])?;
    encryption::on_rename(context, tenant, from.as_str(), to.as_str())?;
    chunking::on_rename(context, tenant, from.as_str(), to.as_str())?;
    buckets::on_rename(context, tenant, from, to, existing.id)?;
    if from.is_directory() {
        pending_encryption::add_directory(context, tenant, from.as_str(), to.as_str())?;
        former_paths::on_rename(context, tenant, from.as_str(), to.as_str())?;
    }
    moves::on_rename(context, tenant, existing.id, to.as_str())?;
    let batch_size = (request.batch_size as usize).clamp(1, RENAME_BATCH_ENTRIES_MAX);
    let range = match from.is_directory() {
        true => keys::under(old_key.clone()),
        false => old_key.clone()..[old_key.as_slice(), &[0]].concat(),
    };
    let (mut entries, mut bytes): (Vec<(Key, Vec<u8>)>, _) = (Vec::new(), 0);
    let mut is_large = false;
    context.batch.walk(&range, Order::Forward, &mut |key, value| {
        is_large = entries.len() == batch_size || bytes >= RENAME_BATCH_BYTES_MAX;
        bytes += key.len() + value.len();
        entries.push((key.to_vec(), value.to_vec()));
        Ok(if is_large { Walk::Stop } else { Walk::Continue })
    })?;
    if is_large {
        begin_pending_rename(context, tenant, from, to)?;
        return Ok(Answer::Renamed { id: existing.id, replaced });
    }
    for (key, value) in entries {
        let relative_path =
            String::from_utf8_lossy(key.get(old_key.len()..).unwrap_or_default()).into_owned();
        let path = format!("{}{relative_path}", to.as_str());
        // A path that S3 created beyond the native limits may stay beyond them.
        match EntryPath::parse(&format!("{}{relative_path}", from.as_str())) {
            Ok(_) => EntryPath::parse(&path)?,
            Err(_) => EntryPath::stored(&path)?,
        };
        context.batch.move_row(key, keys::entry(tenant, path.as_bytes()), value);
        track_path_size(context, tenant, &path)?;
    }
    Ok(Answer::Renamed { id: existing.id, replaced })
}

/// A rename moves no data, so its files are encrypted only later.
fn check_encryption(context: &Context<'_, '_>, tenant: TenantId, request: &Rename) -> OpResult<()> {
    let mode = |path: &str| encryption::required_mode(context.batch, tenant, Some(path));
    if context.options.requires_encryption && mode(&request.to)? > mode(&request.from)? {
        let text = format!(
            "{:?} requires encryption, which a rename does not add; copy and delete instead",
            request.to
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    Ok(())
}

fn check_names(from: EntryPath<'_>, to: EntryPath<'_>) -> OpResult<()> {
    let (old, new) = (from.as_str(), to.as_str());
    let message = match (from.is_directory(), to.is_directory()) {
        (true, false) => format!("{old:?} is a directory, so the new name must end in a slash"),
        (false, true) => format!("{old:?} is a file, so the new name must not end in a slash"),
        _ if old == new => format!("cannot rename {old:?} to itself"),
        (true, true) if new.starts_with(old) => {
            format!("cannot move directory {old:?} into itself, to {new:?}")
        }
        _ => return Ok(()),
    };
    refuse(ErrorCode::InvalidArgument, message)
}

/// Checks that a name is not used by a file where a directory is expected, or the reverse.
///
/// # Errors
/// `not_directory` or `is_directory` if an entry of the other kind has the name.
fn check_no_kind_conflict(rows: &dyn Rows, tenant: TenantId, path: EntryPath<'_>) -> OpResult<()> {
    match path.is_directory() {
        true => check_no_file_conflict(rows, tenant, path.as_str()),
        false => check_no_directory_conflict(rows, tenant, path.as_str()),
    }
}

/// Removes the entry at the new path, if it may be replaced. Returns whether there was one.
fn remove_target(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    to: EntryPath<'_>,
    replace: bool,
) -> OpResult<bool> {
    let Some(existing) = entry_at(context.batch, tenant, to.as_str())? else {
        check_no_kind_conflict(context.batch, tenant, to)?;
        return Ok(false);
    };
    check_removable(context.batch, tenant, to, &existing)?;
    check_renamable(to.as_str(), &existing)?;
    let key = keys::entry(tenant, to.as_str().as_bytes());
    let range = match to.is_directory() {
        true => keys::under(key),
        false => key.clone()..[key.as_slice(), &[0]].concat(),
    };
    // Two entries are enough to tell whether a directory holds anything besides its own row.
    let to_remove = last_entries(context.batch, &range, 2)?;
    if to_remove.len() > 1 {
        return refuse(ErrorCode::DirectoryNotEmpty, format!("directory {:?} is not empty", to.as_str()));
    }
    if !replace {
        return refuse(ErrorCode::AlreadyExists, format!("{:?} already exists", to.as_str()));
    }
    trash::keep_file(context, tenant, SavedKind::Overwritten, to.as_str(), &existing)?;
    remove_all(context, tenant, to_remove)?;
    Ok(true)
}

/// Records a pending rename. The new name is visible immediately, and the rows move in the background.
fn begin_pending_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: EntryPath<'_>,
    to: EntryPath<'_>,
) -> OpResult<()> {
    let (from, to) = (from.as_str(), to.as_str());
    directory_quota::check_large_rename(context.batch, tenant, from, to)?;
    let mut pending_row = pending(context.batch, tenant)?;
    let overlap = |a: &str, b: &str| a.starts_with(b) || b.starts_with(a);
    let overlaps =
        |m: &&PendingRename| [from, to].iter().any(|name| overlap(&m.from, name) || overlap(&m.to, name));
    if let Some(other) = pending_row.moves.iter().find(overlaps) {
        return refuse(
            ErrorCode::Overloaded,
            format!(
                "the rename of directory {:?} to {:?} is still in progress; try again shortly",
                other.from, other.to
            ),
        );
    }
    if pending_row.moves.len() >= PENDING_RENAMES_MAX {
        return refuse(
            ErrorCode::Overloaded,
            format!(
                "{PENDING_RENAMES_MAX} renames of large directories are already in progress; try \
                 again shortly"
            ),
        );
    }
    let Some(mut row) = context.read::<TenantRow>(&keys::tenant(tenant))? else {
        return refuse(ErrorCode::NotFound, format!("tenant {tenant} not found"));
    };
    let (bytes, depth) = match path_size_after(from, to, row.path_bytes_max.into(), row.path_depth_max.into())
    {
        Some(limits) => limits,
        // The tenant's longest path would not fit, but it may lie outside this directory.
        None => {
            let longest = max_path_size_below(context.batch, tenant, from)?;
            match longest.and_then(|(bytes, depth)| path_size_after(from, to, bytes, depth)) {
                Some(limits) => limits,
                None => return path_too_long_error(from, to, longest.is_none()),
            }
        }
    };
    row.path_bytes_max = row.path_bytes_max.max(bytes as u16);
    row.path_depth_max = row.path_depth_max.max(depth as u16);
    row.has_pending_renames = true;
    pending_row.moves.push(PendingRename { from: from.to_owned(), to: to.to_owned(), next: Vec::new() });
    context.batch.put(keys::tenant(tenant), &row);
    context.batch.put(keys::pending_renames(tenant), &pending_row);
    Ok(())
}

fn path_too_long_error(from: &str, to: &str, is_uncertain: bool) -> OpResult<()> {
    let verb = if is_uncertain { "might" } else { "would" };
    refuse(
        ErrorCode::InvalidPath,
        format!(
            "renaming {from:?} to {to:?} {verb} create paths of more than {PATH_BYTES_MAX} bytes \
             or {PATH_DEPTH_MAX} segments; choose a name that is no longer and no deeper"
        ),
    )
}

/// The greatest path length and depth after renaming `from` to `to`, or `None` if either grows beyond its limit.
fn path_size_after(from: &str, to: &str, bytes: usize, depth: usize) -> Option<(usize, usize)> {
    let (bytes_max, depth_max) = (bytes.max(PATH_BYTES_MAX), depth.max(PATH_DEPTH_MAX));
    let bytes = (bytes + to.len()).saturating_sub(from.len());
    let depth = (depth + segments(to)).saturating_sub(segments(from));
    (bytes <= bytes_max && depth <= depth_max).then_some((bytes, depth))
}

/// The greatest path length and depth in a directory, or `None` if it has too many entries to scan.
fn max_path_size_below(
    rows: &dyn Rows,
    tenant: TenantId,
    directory: &str,
) -> Result<Option<(usize, usize)>, RowsError> {
    let (mut bytes, mut depth, mut scanned) = (0, 0, 0);
    let range = keys::under(keys::entry(tenant, directory.as_bytes()));
    rows.walk(&range, Order::Forward, &mut |key, _| {
        let path = keys::entry_path(key);
        let inner = path.strip_suffix(b"/").unwrap_or(path);
        bytes = bytes.max(path.len());
        depth = depth.max(1 + inner.iter().filter(|b| **b == b'/').count());
        scanned += 1;
        Ok(if scanned > RENAME_CHECKED_MAX { Walk::Stop } else { Walk::Continue })
    })?;
    Ok((scanned <= RENAME_CHECKED_MAX).then_some((bytes, depth)))
}
