//! Pending renames of large directories.
//!
//! A rename is atomic: from its commit on, all clients see the directory under its new name, whatever its
//! size. Rows are keyed by path, however, and moving millions of them takes many commands. Until then the
//! tenant has a list of pending renames, and all reads and writes of its tree go through an overlay that maps
//! each path to its stored key. Rows are moved in path order, so one cursor shows which have been moved.
//!
//! Requests that must wait for the move get `overloaded`, because gateways would conclude from `unavailable` that
//! the leader is down.
//!
//! A rename can make the paths below the directory too long or too deep. Each tenant records its greatest path
//! length and depth, which usually proves that the new paths fit. Otherwise the filer checks up to 10,000 paths,
//! and refuses the rename if there are more.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::RENAME_BATCH_ENTRIES_MAX;

use crate::command::{Context, Reply};
use crate::limits::RENAME_BATCH_BYTES_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, first, just_after, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{PendingRenamesRow, TenantRow};

/// Checks that an entry may be created at `path`.
///
/// # Errors
/// `overloaded` if the path lies under the old name of a pending rename. The code is not `unavailable`, which
/// means that the filer is unusable and makes gateways switch to another.
pub(crate) fn check_name_available(rows: &dyn Rows, tenant: TenantId, path: &str) -> OpResult<()> {
    check_available(rows, tenant, |old| path.starts_with(old))
}

/// Like `check_name_available`, for a directory that is renamed to `directory` with its descendants.
pub(crate) fn check_subtree_available(rows: &dyn Rows, tenant: TenantId, directory: &str) -> OpResult<()> {
    check_available(rows, tenant, |old| directory.starts_with(old) || old.starts_with(directory))
}

fn check_available(rows: &dyn Rows, tenant: TenantId, is_taken: impl Fn(&str) -> bool) -> OpResult<()> {
    match pending(rows, tenant)?.moves.iter().find(|m| is_taken(&m.from)) {
        None => Ok(()),
        Some(mapping) => refuse(
            ErrorCode::Overloaded,
            format!(
                "the rename of directory {:?} to {:?} is still in progress, so the old name cannot be \
                 reused yet; try again shortly",
                mapping.from, mapping.to
            ),
        ),
    }
}

/// Returns a tenant's pending renames.
pub(crate) fn pending(rows: &dyn Rows, tenant: TenantId) -> Result<PendingRenamesRow, RowsError> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if row.has_pending_renames => {
            Ok(read(rows, &keys::pending_renames(tenant))?.unwrap_or_default())
        }
        Some(_) | None => Ok(PendingRenamesRow::default()),
    }
}

/// Returns the next tenant after `last` that has pending renames, wrapping around at the end.
pub fn next_pending_tenant(rows: &dyn Rows, last: Option<TenantId>) -> Result<Option<TenantId>, RowsError> {
    let all = keys::all(Family::PendingRenames);
    let after_last = last.map(|last| just_after(&keys::pending_renames(last))..all.end.clone());
    for range in after_last.into_iter().chain([all]) {
        if let Some((key, _)) = first(rows, &range, Order::Forward)? {
            return keys::tenant_in(&key)
                .map(Some)
                .ok_or_else(|| RowsError::truncated_key(Family::PendingRenames));
        }
    }
    Ok(None)
}

/// Moves up to `entries` rows of a tenant's oldest pending rename.
pub(crate) fn move_entries(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    entries: u32,
) -> Result<Reply, RowsError> {
    let key = keys::pending_renames(tenant);
    let Some(mut row) = context.read::<PendingRenamesRow>(&key)? else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let max = (entries.max(1) as usize).min(RENAME_BATCH_ENTRIES_MAX);
    let (mut unmoved, mut bytes): (Vec<(Key, Vec<u8>)>, _) = (Vec::new(), 0);
    let mut is_finished = true;
    if let Some(mapping) = row.moves.first_mut() {
        let old_prefix = keys::entry(tenant, mapping.from.as_bytes());
        let range = [old_prefix.as_slice(), &mapping.next].concat()..keys::under(old_prefix.clone()).end;
        context.batch.walk(&range, Order::Forward, &mut |key, value| {
            unmoved.push((key.to_vec(), value.to_vec()));
            bytes += key.len() + value.len();
            // A scan that stops at a limit may have left rows, so the rename is then not finished.
            is_finished = unmoved.len() < max && bytes < RENAME_BATCH_BYTES_MAX;
            Ok(if is_finished { Walk::Continue } else { Walk::Stop })
        })?;
        for (key, value) in &unmoved {
            let suffix =
                key.get(old_prefix.len()..).ok_or_else(|| RowsError::truncated_key(Family::Entry))?;
            let new_key = [keys::entry(tenant, mapping.to.as_bytes()).as_slice(), suffix].concat();
            context.batch.move_row(key.clone(), new_key, value.clone());
            mapping.next = just_after(&suffix.to_vec());
        }
    }
    if is_finished && !row.moves.is_empty() {
        row.moves.remove(0);
    }
    if row.moves.is_empty() {
        context.batch.remove(key);
        if let Some(mut tenant_row) = context.read::<TenantRow>(&keys::tenant(tenant))? {
            tenant_row.has_pending_renames = false;
            context.batch.put(keys::tenant(tenant), &tenant_row);
        }
    } else {
        context.batch.put(key, &row);
    }
    Ok(Reply::Progress { done: unmoved.len() as u64, more: true })
}
