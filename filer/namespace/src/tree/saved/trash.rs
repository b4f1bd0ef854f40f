//! Copies entries to the trash. The caller then removes them as it would without one.
//!
//! The period for which the trash keeps files is in the tenant's row, which every write reads anyway, so a disabled
//! trash costs nothing. An item's expiry is fixed at the delete, so a mistaken change of the period destroys nothing.
//! Emptying the trash needs a manager, so that a user who can delete files cannot make that final.
//!
//! A recursive delete takes several commands, which find their common item by the directory's id. Renaming into a
//! hidden directory would be simpler, but would miss overwrites and keep grants in force.
//!
//! A trash item stores its own actor, the principal that deleted it, because it can outlast the feed's records.
//!
//! A mount's `rm -r` reaches the filer as single deletes, so the filer cannot refuse it. It keeps what another tenant
//! deletes with the option `edit` for a day, in sets that are exempt from the quota. A shared namespace keeps every
//! client's deletes in this way, because a file does not record which member wrote it.
//!
//! The contents of exempt sets are still among the tenant's distinct bytes, and finding those that nothing else uses
//! would need a second reference count. A quota on distinct bytes therefore subtracts the exempt bytes, up to the size
//! of the quota, and meanwhile counts no more than the logical bytes. For that day, the quota can admit too much.
//!
//! Exempt sets stay readable, so together they may hold at most four times the quota. Refusing further deletes instead
//! would stop a job that only replaces its checkpoints.
//!
//! The trash omits mounted namespaces, S3's folder markers, what a bucket keeps as a version, and the placeholders and
//! appends of mounts, mirrors and deltas. It records the grants that end with a delete, up to 4,000 for each batch.

use std::time::Duration;

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::undo::{SavedKind, SavedList, Totals};

use super::{count, discard, new_set, prefetch_contents, save, scan, store, totals_of, unlink};
use crate::access::permissions::object_of;
use crate::command::Context;
use crate::contents::{encryption, quota};
use crate::limits::{
    DELETE_BATCH_MAX, ENCRYPTION_POLICIES_MAX, EXEMPT_QUOTAS_MAX, FOREIGN_DELETE_KEPT, FORMER_GRANTS_MAX,
};
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::grants::{GrantRow, grants_on};
use crate::schema::keys::{self, Key};
use crate::schema::saved::{self, Accounting, FormerGrants, SetNameRow, SetRow};
use crate::schema::values::{Actor, Content, EntryRow, Row, SAFEGUARDS_SINCE, TenantRow};

/// When an item that is created now expires, and what it counts against. `None` if it is not kept.
/// An exempt item may displace older ones.
fn retention(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    kind: &SavedKind,
) -> Result<Option<(u64, Accounting)>, RowsError> {
    let Some(tree) = context.read::<TenantRow>(&keys::tenant(tenant))? else { return Ok(None) };
    let period = tree.trash_keep_ms.map(Duration::from_millis);
    if *kind == SavedKind::Deleted
        && period < Some(FOREIGN_DELETE_KEPT)
        && may_be_of_others(context, tenant, &tree)
    {
        limit_exempt(context, tenant)?;
        return Ok(Some((context.expiry_after(FOREIGN_DELETE_KEPT), Accounting::Exempt)));
    }
    Ok(period.map(|period| (context.expiry_after(period), Accounting::Quota)))
}

/// How long the trash keeps what a caller deletes without the option `edit`. See [`retention`].
pub(crate) fn deleted_keep_ms(tree: &TenantRow) -> Option<u64> {
    let least_ms = tree.is_shared_namespace().then_some(FOREIGN_DELETE_KEPT.as_secs() * 1000);
    tree.trash_keep_ms.max(least_ms)
}

/// Whether a delete may remove another tenant's files without its caller having noticed.
fn may_be_of_others(context: &Context<'_, '_>, tenant: TenantId, tree: &TenantRow) -> bool {
    if tree.is_shared_namespace() {
        // A file does not record which member wrote it, so this also covers the deletes of the namespace's owners.
        return context.version >= saved::SHARED_DELETES_SINCE && context.actor != Actor::Lifecycle;
    }
    // Only a delete with the option `edit` follows a link, and the gateway then sends it to the target's tree.
    context.version >= SAFEGUARDS_SINCE
        && context.options.is_edit
        && matches!(context.actor, Actor::Foreign(home, _) if home != tenant)
}

/// Discards the oldest exempt items while they exceed [`EXEMPT_QUOTAS_MAX`]. Two tenants could otherwise store any amount.
fn limit_exempt(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    let usage = quota::usage(context.batch, tenant)?;
    let max = usage.quota.hard_bytes.unwrap_or(u64::MAX).saturating_mul(EXEMPT_QUOTAS_MAX);
    // Under a quota on distinct bytes, a project can be many times larger than what it stores.
    let stored = usage.exempt_bytes.min(usage.distinct.map_or(u64::MAX, |distinct| distinct.bytes));
    let mut excess = stored.saturating_sub(max);
    if excess == 0 {
        return Ok(());
    }
    let mut oldest = Vec::new();
    let mut scanned = 0;
    context.batch.walk(&saved::sets(tenant, SavedList::Trash, None), Order::Reverse, &mut |_, value| {
        let set = SetRow::decode(value)?;
        if set.accounting == Accounting::Exempt {
            excess = excess.saturating_sub(set.totals.bytes);
            oldest.push(set);
        }
        scanned += 1;
        Ok(if excess > 0 && scanned < DELETE_BATCH_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    oldest.iter().try_for_each(|set| discard(context, tenant, set))
}

/// Reads up to `max` grants of an entry that is about to be deleted.
fn former_grants(
    context: &Context<'_, '_>,
    tenant: TenantId,
    entry: &EntryRow,
    max: usize,
) -> Result<Option<FormerGrants>, RowsError> {
    if !entry.has_grants() || context.version < saved::SAFE_RESTORE_SINCE {
        return Ok(None);
    }
    let mut found = scan::<GrantRow>(context.batch, b"", &grants_on(tenant, &object_of(entry)), max)?;
    found.rows.iter_mut().for_each(|(_, row)| row.path.clear());
    Ok(Some(FormerGrants { rows: found.rows, is_incomplete: found.next.is_some() }))
}

/// Keeps a file or link as an item of its own. Ignores other entries.
pub(crate) fn keep_file(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    kind: SavedKind,
    path: &str,
    entry: &EntryRow,
) -> Result<(), RowsError> {
    let Some((due_ms, accounting)) = retention(context, tenant, &kind)? else { return Ok(()) };
    if entry.delete_marker
        || entry.is_placeholder()
        || matches!(entry.content, Content::Directory | Content::Mount)
    {
        return Ok(());
    }
    let mut set = SetRow { due_ms: Some(due_ms), accounting, ..new_set(context, tenant, kind, path)? };
    let grants = former_grants(context, tenant, entry, FORMER_GRANTS_MAX)?;
    save(context, tenant, set.id, path.as_bytes(), entry.clone(), grants)?;
    count(context, tenant, &mut set, Totals::plus, totals_of(entry))?;
    store(context, tenant, &set);
    Ok(())
}

/// Keeps the entries that one command removes from the directory `id` at `path`. All commands that delete this
/// directory add to one item, even those of different requests.
pub(crate) fn keep_directory(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    id: EntryId,
    entries: &[(Key, EntryRow)],
    more: bool,
) -> Result<(), RowsError> {
    let Some((due_ms, accounting)) = retention(context, tenant, &SavedKind::Deleted)? else { return Ok(()) };
    let mut set = match take_unfinished(context, tenant, path, id)? {
        Some(set) => set,
        None => SetRow { accounting, ..new_set(context, tenant, SavedKind::Deleted, path)? },
    };
    let saved_keys: Vec<Key> =
        entries.iter().map(|(key, _)| saved::entry(tenant, set.id, keys::entry_path(key))).collect();
    context.batch.prefetch(saved_keys.clone())?;
    prefetch_contents(context.batch, tenant, entries)?;
    let policies = encryption::tree_row(context.batch, tenant)?.unwrap_or_default().directories;
    let mut grants_left = FORMER_GRANTS_MAX;
    for ((key, entry), saved_key) in entries.iter().zip(saved_keys) {
        let path = String::from_utf8_lossy(keys::entry_path(key));
        if context.exists(&saved_key)? {
            // The path was written again after an earlier command had deleted it.
            keep_file(context, tenant, SavedKind::Deleted, &path, entry)?;
        } else if !entry.is_mount() && !entry.is_placeholder() {
            let grants = former_grants(context, tenant, entry, grants_left)?;
            grants_left -= grants.as_ref().map_or(0, |grants| grants.rows.len());
            save(context, tenant, set.id, path.as_bytes(), entry.clone(), grants)?;
            count(context, tenant, &mut set, Totals::plus, totals_of(entry))?;
            let policy = policies
                .iter()
                .find(|policy| policy.path == path)
                .filter(|_| set.policies.len() < ENCRYPTION_POLICIES_MAX);
            set.policies.extend(policy.map(|policy| (policy.path.clone(), policy.value)));
        }
    }
    store(
        context,
        tenant,
        &SetRow { due_ms: set.due_ms.max(Some(due_ms)), deleting: more.then_some(id), ..set },
    );
    Ok(())
}

/// Unlinks and returns the item that holds the part of a directory which is already deleted.
fn take_unfinished(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    directory: EntryId,
) -> Result<Option<SetRow>, RowsError> {
    let Some(SetNameRow { id }) = context.read(&saved::deletion(tenant, directory))? else { return Ok(None) };
    let Some(set) = context.read::<SetRow>(&saved::set(tenant, SavedList::Trash, id))? else {
        return Ok(None);
    };
    unlink(context, tenant, &set);
    if set.path == path {
        return Ok(Some(set));
    }
    // The rest of the directory has been renamed.
    store(context, tenant, &SetRow { deleting: None, ..set });
    Ok(None)
}
