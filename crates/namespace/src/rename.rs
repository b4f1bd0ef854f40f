//! Renames of files and directories.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{PATH_BYTES_MAX, PATH_DEPTH_MAX, RENAME_AT_ONCE_MAX};

use super::apply::{Applied, Context, refuse};
use super::command::Rename;
use super::delete::{last_entries, remove_all};
use super::directory::{
    check_condition, entry_at, make_parents, missing_parents, no_directory_in_the_way, no_file_in_the_way,
};
use super::feed::tell;
use super::links::none_above;
use super::moves::{name_is_free, names_are_free, pending};
use super::path::EntryPath;
use super::rows::{Order, Rows, RowsError, Walk};
use super::{chunking, encryption, quota, spaces};
use crate::limits::{RENAME_AT_ONCE_BYTES, RENAME_CHECKED_MAX, RENAMES_UNDER_WAY_MAX};
use crate::schema::keys::{self, Key};
use crate::schema::values::{Answer, FileSummary, Move, TenantRow, TokenRow, TreeChange};

/// Renames a file or directory atomically, whatever its size: see [`super::moves`].
pub(super) fn rename(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &Rename) -> Applied<Answer> {
    // A rename can create parent directories, which count against the quota.
    let before = quota::usage(context.batch, who.tenant)?;
    let answer = give_name(context, who, wanted)?;
    quota::settle(context, who.tenant, &before)?;
    Ok(answer)
}

fn give_name(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &Rename) -> Applied<Answer> {
    let tenant = who.tenant;
    let (from, to) = (EntryPath::parse(&wanted.from)?, EntryPath::parse(&wanted.to)?);
    if from.is_root() || to.is_root() {
        return refuse(
            ErrorCode::InvalidPath,
            "the root of a tree is not renamed, and nothing takes its place",
        );
    }
    let there = entry_at(context.batch, tenant, from.as_str())?;
    if there.is_none() {
        nothing_else_in_the_way(context.batch, tenant, from)?;
    }
    check_condition(&wanted.condition, from.as_str(), there.as_ref())?;
    let Some(there) = there else {
        none_above(context.batch, tenant, from)?;
        return refuse(ErrorCode::NotFound, format!("nothing is at {:?}", wanted.from));
    };
    check_names(from, to)?;
    spaces::stays(context.batch, tenant, from, &there)?;
    match to.is_directory() {
        true => names_are_free(context.batch, tenant, to.as_str())?,
        false => name_is_free(context.batch, tenant, to.as_str())?,
    }
    let replaced = make_room(context, tenant, to, wanted.replace)?;
    let missing = missing_parents(context.batch, tenant, to)?;
    make_parents(context, tenant, &missing, wanted.directory_seed)?;
    let renamed = TreeChange::Renamed {
        id: there.id,
        from: wanted.from.clone(),
        path: wanted.to.clone(),
        file: FileSummary::of(&there.content),
    };
    tell(context, tenant, [renamed])?;
    encryption::renamed(context, tenant, (from.as_str(), to.as_str()))?;
    chunking::renamed(context, tenant, (from.as_str(), to.as_str()))?;
    let at_once = (wanted.at_once as usize).clamp(1, RENAME_AT_ONCE_MAX);
    let old = keys::entry(tenant, from.as_str().as_bytes());
    let range = match from.is_directory() {
        true => keys::under(old.clone()),
        false => old.clone()..[old.as_slice(), &[0]].concat(),
    };
    let (mut entries, mut bytes): (Vec<(Key, Vec<u8>)>, _) = (Vec::new(), 0);
    let mut is_large = false;
    context.batch.walk(&range, Order::Forward, &mut |key, value| {
        is_large = entries.len() == at_once || bytes >= RENAME_AT_ONCE_BYTES;
        bytes += key.len() + value.len();
        entries.push((key.to_vec(), value.to_vec()));
        Ok(if is_large { Walk::Stop } else { Walk::On })
    })?;
    if is_large {
        begin_move(context, tenant, from, to)?;
        return Ok(Answer::Renamed { id: there.id, replaced });
    }
    for (key, value) in entries {
        let below = String::from_utf8_lossy(key.get(old.len()..).unwrap_or_default()).into_owned();
        let path = format!("{}{below}", to.as_str());
        EntryPath::parse(&path)?;
        context.batch.carry(key, keys::entry(tenant, path.as_bytes()), value);
        note_path(context, tenant, &path)?;
    }
    Ok(Answer::Renamed { id: there.id, replaced })
}

fn check_names(from: EntryPath<'_>, to: EntryPath<'_>) -> Applied<()> {
    let (old, new) = (from.as_str(), to.as_str());
    let wrong = match (from.is_directory(), to.is_directory()) {
        (true, false) => format!("{old:?} is a directory: its new name ends in a slash, too"),
        (false, true) => format!("{old:?} is a file: its new name does not end in a slash"),
        _ if old == new => format!("{old:?} is renamed to itself"),
        (true, true) if new.starts_with(old) => {
            format!("directory {old:?} can't be moved into itself, to {new:?}")
        }
        _ => return Ok(()),
    };
    refuse(ErrorCode::InvalidArgument, wrong)
}

/// # Errors
/// `not_directory` or `is_directory` if an entry of the other kind has the name.
fn nothing_else_in_the_way(rows: &dyn Rows, tenant: TenantId, path: EntryPath<'_>) -> Applied<()> {
    match path.is_directory() {
        true => no_file_in_the_way(rows, tenant, path.as_str()),
        false => no_directory_in_the_way(rows, tenant, path.as_str()),
    }
}

/// Removes the entry at the new path, if it may be replaced. Returns whether there was one.
fn make_room(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    to: EntryPath<'_>,
    replace: bool,
) -> Applied<bool> {
    let Some(there) = entry_at(context.batch, tenant, to.as_str())? else {
        nothing_else_in_the_way(context.batch, tenant, to)?;
        return Ok(false);
    };
    spaces::stays(context.batch, tenant, to, &there)?;
    let key = keys::entry(tenant, to.as_str().as_bytes());
    let range = match to.is_directory() {
        true => keys::under(key),
        false => key.clone()..[key.as_slice(), &[0]].concat(),
    };
    let doomed = last_entries(context.batch, &range, 2)?;
    if doomed.len() > 1 {
        return refuse(ErrorCode::DirectoryNotEmpty, format!("directory {:?} is not empty", to.as_str()));
    }
    if !replace {
        return refuse(ErrorCode::AlreadyExists, format!("{:?} is there already", to.as_str()));
    }
    remove_all(context, tenant, doomed)?;
    Ok(true)
}

/// Records a pending rename. The new name is visible immediately, and the rows move in the background.
fn begin_move(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: EntryPath<'_>,
    to: EntryPath<'_>,
) -> Applied<()> {
    let (from, to) = (from.as_str(), to.as_str());
    let mut moves = pending(context.batch, tenant)?;
    let overlap = |a: &str, b: &str| a.starts_with(b) || b.starts_with(a);
    let touches = |m: &&Move| [from, to].iter().any(|name| overlap(&m.from, name) || overlap(&m.to, name));
    if let Some(other) = moves.moves.iter().find(touches) {
        return refuse(
            ErrorCode::Overloaded,
            format!(
                "directory {:?}, which was renamed to {:?}, is still being carried over: try again in a moment",
                other.from, other.to
            ),
        );
    }
    if moves.moves.len() >= RENAMES_UNDER_WAY_MAX {
        return refuse(
            ErrorCode::Overloaded,
            format!(
                "{RENAMES_UNDER_WAY_MAX} large directories are being carried over: try again in a moment"
            ),
        );
    }
    let Some(mut row) = context.read::<TenantRow>(&keys::tenant(tenant))? else {
        return refuse(ErrorCode::NotFound, format!("there is no tenant {tenant}"));
    };
    let (bytes, depth) = match longest_after(from, to, (row.path_bytes_max.into(), row.path_depth_max.into()))
    {
        Some(fits) => fits,
        // The tenant's longest path would not fit, but it may lie outside this directory.
        None => {
            let longest = longest_below(context.batch, tenant, from)?;
            match longest.and_then(|longest| longest_after(from, to, longest)) {
                Some(fits) => fits,
                None => return too_long(from, to, longest.is_none()),
            }
        }
    };
    row.path_bytes_max = row.path_bytes_max.max(bytes as u16);
    row.path_depth_max = row.path_depth_max.max(depth as u16);
    row.moving = true;
    moves.moves.push(Move { from: from.to_owned(), to: to.to_owned(), next: Vec::new() });
    context.batch.put(keys::tenant(tenant), &row);
    context.batch.put(keys::moves(tenant), &moves);
    Ok(())
}

fn too_long(from: &str, to: &str, unknown: bool) -> Applied<()> {
    let may = if unknown { "might get" } else { "would get" };
    refuse(
        ErrorCode::InvalidPath,
        format!(
            "what is below {from:?} {may} paths of more than {PATH_BYTES_MAX} bytes or {PATH_DEPTH_MAX} segments under \
             {to:?}: take a name that is no longer and no deeper"
        ),
    )
}

/// The greatest path length and depth after renaming `from` to `to`, or `None` if either exceeds its limit.
fn longest_after(from: &str, to: &str, (bytes, depth): (usize, usize)) -> Option<(usize, usize)> {
    let bytes = (bytes + to.len()).saturating_sub(from.len());
    let depth = (depth + segments(to)).saturating_sub(segments(from));
    (bytes <= PATH_BYTES_MAX && depth <= PATH_DEPTH_MAX).then_some((bytes, depth))
}

/// The greatest path length and depth in a directory, or `None` if it has too many entries to scan.
fn longest_below(
    rows: &dyn Rows,
    tenant: TenantId,
    directory: &str,
) -> Result<Option<(usize, usize)>, RowsError> {
    let (mut bytes, mut depth, mut seen) = (0, 0, 0);
    let range = keys::under(keys::entry(tenant, directory.as_bytes()));
    rows.walk(&range, Order::Forward, &mut |key, _| {
        let path = keys::entry_path(key);
        let inner = path.strip_suffix(b"/").unwrap_or(path);
        bytes = bytes.max(path.len());
        depth = depth.max(1 + inner.iter().filter(|b| **b == b'/').count());
        seen += 1;
        Ok(if seen > RENAME_CHECKED_MAX { Walk::Stop } else { Walk::On })
    })?;
    Ok((seen <= RENAME_CHECKED_MAX).then_some((bytes, depth)))
}

fn segments(path: &str) -> usize {
    path.trim_end_matches('/').split('/').count()
}

/// Tracks the tenant's greatest path length and depth, so that a large rename need not scan all paths.
pub(super) fn note_path(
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
