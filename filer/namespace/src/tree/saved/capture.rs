//! Copies a directory into a snapshot while the tree keeps changing.
//!
//! A cursor moves through the directory. When a command first changes a row ahead of the cursor, the row's old value
//! is saved, or a *gap*, which records that it had none. This works on stored rows, below the pending-rename overlay,
//! so no command needs to know about snapshots and renames need not wait.
//!
//! Links, and the entries through which shared namespaces appear in the tree, are left out, because their targets keep
//! changing.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::undo::{SavedKind, SavedList, Totals};

use super::{
    adjust, count, discard, new_set, prefetch_contents, save, scan_entries, state_of, store, store_state,
    totals_of, unlink,
};
use crate::command::Context;
use crate::contents::manifest::release_content;
use crate::contents::{encryption, quota};
use crate::limits::{CAPTURES_MAX, SNAPSHOTS_MAX, TENANT_BYTES_MAX};
use crate::rows::{OpResult, RenameOverlay, Rows, RowsError, refuse, unless_refused};
use crate::schema::keys::{self, Family, ID_BYTES, Key};
use crate::schema::saved::{self, CAPTURE, Capture, SetRow};
use crate::schema::values::{EntryRow, Row};
use crate::tree::pending_renames::pending;

/// Fixes the instant of a snapshot of the directory at `path`, and returns its id.
pub(crate) fn begin(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    name: &str,
    path: &str,
) -> OpResult<u64> {
    let set = new_set(context, tenant, SavedKind::Snapshot(name.to_owned()), path)?;
    let (id, mut state) = (set.id, state_of(context, tenant)?);
    if state.snapshots >= SNAPSHOTS_MAX {
        return refuse(
            ErrorCode::TooLarge,
            format!("limit of {SNAPSHOTS_MAX} snapshots reached; delete one first"),
        );
    }
    if state.captures.len() >= CAPTURES_MAX {
        return refuse(
            ErrorCode::Overloaded,
            format!("{CAPTURES_MAX} snapshots are already being created; try again shortly"),
        );
    }
    let renames = pending(context.batch, tenant)?.moves;
    state.snapshots += 1;
    state.captures.push(Capture { id, path: path.to_owned(), next: Vec::new(), renames });
    store_state(context, tenant, &state)?;
    let policies = encryption::tree_row(context.batch, tenant)?.unwrap_or_default().directories.into_iter();
    let policies =
        policies.filter(|policy| policy.path.starts_with(path)).map(|policy| (policy.path, policy.value));
    store(context, tenant, &SetRow { due_ms: Some(CAPTURE), policies: policies.collect(), ..set });
    Ok(id)
}

/// Moves the cursor over up to `max` paths, and returns the number of rows read. Discards a snapshot that exceeds the
/// quota. Leaves the batch without a pending-rename overlay.
pub(crate) fn advance(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: u64,
    max: usize,
) -> Result<usize, RowsError> {
    let mut state = state_of(context, tenant)?;
    let set = context.read::<SetRow>(&saved::set(tenant, SavedList::Snapshots, id))?;
    let Some((mut set, capture)) = set.zip(state.captures.iter_mut().find(|capture| capture.id == id)) else {
        return Ok(0);
    };
    context.batch.set_overlay(Some(RenameOverlay::new(tenant, &capture.renames)));
    let mut live = scan_entries(context.batch, &keys::entry(tenant, b""), &capture.path, &capture.next, max)?;
    context.batch.set_overlay(None);
    let mut early = scan_entries(context.batch, &saved::entry(tenant, id, b""), "", &capture.next, max)?;
    let work = live.rows.len() + early.rows.len();

    // Both scans are complete up to `next`. A row that was saved early takes precedence.
    let next = live.next.into_iter().chain(early.next).min();
    let is_reached = |path: &Vec<u8>| next.as_ref().is_none_or(|next| path < next);
    early.rows.retain(|(path, _)| is_reached(path));
    let changed: BTreeSet<_> = early.rows.iter().map(|(path, _)| path).collect();
    live.rows.retain(|(path, entry)| is_reached(path) && !changed.contains(path) && !entry.is_link());
    let entries = live.rows.iter().chain(&early.rows).filter(|(_, entry)| !entry.delete_marker);
    let added = entries.map(|(_, entry)| totals_of(entry)).fold(Totals::default(), Totals::plus);
    if !fits(context, tenant, added)? {
        tracing::warn!(%tenant, snapshot = id, "snapshot discarded: quota exceeded");
        discard(context, tenant, &set)?;
        return Ok(work);
    }

    prefetch_contents(context.batch, tenant, &live.rows)?;
    for (path, entry) in live.rows {
        save(context, tenant, id, &path, entry, None)?;
    }
    for (path, _) in early.rows.iter().filter(|(_, entry)| entry.delete_marker) {
        context.batch.remove(saved::entry(tenant, id, path));
    }
    count(context, tenant, &mut set, Totals::plus, added)?;
    match next {
        Some(next) => capture.next = next,
        None => {
            state.captures.retain(|capture| capture.id != id);
            unlink(context, tenant, &set);
            set.due_ms = None;
        }
    }
    store(context, tenant, &set);
    store_state(context, tenant, &state)?;
    Ok(work)
}

fn fits(context: &Context<'_, '_>, tenant: TenantId, added: Totals) -> Result<bool, RowsError> {
    let before = quota::usage(context.batch, tenant)?;
    let mut after = before;
    adjust(&mut after, Totals::plus, added);
    let checked = unless_refused(quota::check_hard_limits(context.batch, tenant, &before, &after, None))?;
    Ok(after.logical_bytes <= TENANT_BYTES_MAX && checked.is_some())
}

/// Ends every command: saves the entries that it has changed ahead of a cursor, and only then releases their contents.
/// The batch must have no pending-rename overlay.
pub(crate) fn preserve_changed(context: &mut Context<'_, '_>) -> Result<(), RowsError> {
    let (mut capturing, mut last) = (BTreeSet::new(), None);
    for key in context.batch.uncommitted_keys().filter(|key| key.first() == Some(&(Family::Entry as u8))) {
        if let Some(tenant) = key.get(1..=ID_BYTES).and_then(TenantId::from_slice)
            && last.replace(tenant) != Some(tenant)
            && context.is_capturing(tenant)?
        {
            capturing.insert(tenant);
        }
    }
    for tenant in capturing {
        let old_rows = context.batch.committed_values(&keys::entry(tenant, b""))?;
        for capture in state_of(context, tenant)?.captures {
            preserve(context, tenant, &capture, &old_rows)?;
        }
    }
    let released = std::mem::take(&mut context.deferred_releases);
    released.iter().try_for_each(|(tenant, content)| release_content(context, *tenant, content))
}

fn preserve(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    capture: &Capture,
    old_rows: &BTreeMap<Key, Option<Vec<u8>>>,
) -> Result<(), RowsError> {
    let overlay = RenameOverlay::new(tenant, &capture.renames);
    let ahead: Vec<_> = old_rows
        .iter()
        .filter_map(|(key, old)| Some((keys::entry_path(&overlay.visible_key(key)?).to_vec(), old)))
        .filter(|(path, _)| path.starts_with(capture.path.as_bytes()) && *path >= capture.next)
        .collect();
    context.batch.prefetch(ahead.iter().map(|(path, _)| saved::entry(tenant, capture.id, path)).collect())?;
    for (path, old) in ahead {
        if !context.exists(&saved::entry(tenant, capture.id, &path))? {
            let old = old.as_deref().map(EntryRow::decode).transpose()?.filter(|entry| !entry.is_link());
            let gap = EntryRow { delete_marker: true, ..EntryRow::directory(EntryId::from_random(0), 0) };
            save(context, tenant, capture.id, &path, old.unwrap_or(gap), None)?;
        }
    }
    Ok(())
}
