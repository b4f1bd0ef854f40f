//! What the trash and snapshots share: see [`crate::schema::saved`].
//!
//! A saved entry holds a reference to its content, and the set's header holds its share of the usage. Discarding a
//! set therefore frees quota at once, while its references are released in the background.

pub(crate) mod capture;
pub(crate) mod moves;
pub mod sweep;
pub(crate) mod trash;

use std::ops::Range;

use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::s3::Acl;
use hay_metadata::undo::{SavedKind, Source, Totals};

use crate::command::Context;
use crate::contents::manifest::keep_content;
use crate::limits::SAVED_BATCH_BYTES_MAX;
use crate::rows::saved::SavedView;
use crate::rows::{Order, Rows, RowsError, Walk, entry_at};
use crate::schema::keys::{self, Key};
use crate::schema::leases::{HoldingsRow, holdings};
use crate::schema::saved::{
    self, Accounting, FormerGrants, PURGE, SavedStateRow, SetNameRow, SetRow, Task, TaskRow,
};
use crate::schema::values::{Attribute, Content, EntryRow, Row, TenantRow, UsageRow};
use crate::tree::versioning::history::find_version;

/// Returns the entry at a path or an address.
pub(crate) fn addressed_entry(
    rows: &dyn Rows,
    tenant: TenantId,
    text: &str,
) -> Result<Option<EntryRow>, RowsError> {
    match Source::split(text) {
        Some((Source::Version(id), path)) => Ok(find_version(rows, tenant, path, Some(id))?
            .map(|found| found.entry)
            .filter(|entry| !entry.delete_marker && entry.content.hash().is_some())),
        _ => entry_at(&SavedView::at(rows, tenant, text)?, tenant, text),
    }
}

/// The rows that one command or query handles.
pub(crate) struct Scanned<R> {
    /// Their keys lack the prefix that [`scan`] was given.
    pub rows: Vec<(Vec<u8>, R)>,
    /// The key of the next row, in the same form.
    pub next: Option<Vec<u8>>,
}

/// Reads up to `max` rows of `range`, whose keys start with `prefix`.
pub(crate) fn scan<R: Row>(
    rows: &dyn Rows,
    prefix: &[u8],
    range: &Range<Key>,
    max: usize,
) -> Result<Scanned<R>, RowsError> {
    let (mut found, mut bytes) = (Scanned { rows: Vec::new(), next: None }, 0);
    if range.is_empty() {
        return Ok(found);
    }
    rows.walk(range, Order::Forward, &mut |key, value| {
        let suffix = key.get(prefix.len()..).unwrap_or_default().to_vec();
        if found.rows.len() >= max || bytes >= SAVED_BATCH_BYTES_MAX {
            found.next = Some(suffix);
            return Ok(Walk::Stop);
        }
        bytes += key.len() + value.len();
        found.rows.push((suffix, R::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok(found)
}

/// Reads the entries in `directory` from the path `from` on. `root` is the key of the root of a tree or set.
pub(crate) fn scan_entries(
    rows: &dyn Rows,
    root: &[u8],
    directory: &str,
    from: &[u8],
    max: usize,
) -> Result<Scanned<EntryRow>, RowsError> {
    let all = keys::under([root, directory.as_bytes()].concat());
    scan(rows, root, &(all.start.max([root, from].concat())..all.end), max)
}

/// Loads the rows that count the entries' references, because a lookup may cost a round trip.
pub(crate) fn prefetch_contents(
    rows: &dyn Rows,
    tenant: TenantId,
    entries: &[(Vec<u8>, EntryRow)],
) -> Result<(), RowsError> {
    let key_of = |entry: &EntryRow| match entry.content {
        Content::Chunk(chunk) => Some(keys::content_ref(tenant, &chunk.hash)),
        content => content.manifest().map(|id| keys::manifest(tenant, id)),
    };
    rows.prefetch(entries.iter().filter_map(|(_, entry)| key_of(entry)).collect())
}

pub(crate) fn totals_of(entry: &EntryRow) -> Totals {
    let directories = u64::from(entry.content == Content::Directory);
    Totals { files: 1 - directories, directories, bytes: entry.content.size() }
}

/// Removes what belongs to an entry's place in the tree. In particular, an old ACL must not give access again.
pub(crate) fn detached(mut entry: EntryRow) -> EntryRow {
    entry.version = None;
    entry.attributes.retain_mut(|attribute| {
        if let Attribute::Object(object) = attribute {
            (object.acl, object.retention, object.legal_hold) = (Acl::default(), None, None);
        }
        !matches!(
            attribute,
            Attribute::HasGrants
                | Attribute::HasSettings
                | Attribute::FormerGrants(_)
                | Attribute::Placeholder
                | Attribute::BoundUntil(_)
                | Attribute::Arrived(_)
                | Attribute::LocationHint(_)
        )
    });
    entry
}

/// Adds a copy of an entry to a set, without counting it in the usage.
pub(crate) fn save(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    set: u64,
    path: &[u8],
    entry: EntryRow,
    grants: Option<FormerGrants>,
) -> Result<(), RowsError> {
    keep_content(context, tenant, &entry.content)?;
    let id = saved::convert_id(entry.id, set);
    let mut entry = EntryRow { id, ..detached(entry) };
    entry.attributes.extend(grants.map(Attribute::FormerGrants));
    context.batch.put(saved::entry(tenant, set, path), &entry);
    Ok(())
}

/// Applies [`Totals::plus`] or [`Totals::minus`] to a usage row.
fn adjust(usage: &mut UsageRow, op: fn(Totals, Totals) -> Totals, amount: Totals) {
    let before = Totals { files: usage.files, directories: usage.directories, bytes: usage.logical_bytes };
    Totals { files: usage.files, directories: usage.directories, bytes: usage.logical_bytes } =
        op(before, amount);
}

/// Applies [`Totals::plus`] or [`Totals::minus`] to a set's totals and to its tree's usage.
pub(crate) fn count(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    set: &mut SetRow,
    op: fn(Totals, Totals) -> Totals,
    amount: Totals,
) -> Result<(), RowsError> {
    set.totals = op(set.totals, amount);
    account(context, tenant, set.accounting, op, amount)
}

fn account(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    accounting: Accounting,
    op: fn(Totals, Totals) -> Totals,
    amount: Totals,
) -> Result<(), RowsError> {
    let adjusted = |bytes| op(Totals { bytes, ..Totals::default() }, amount).bytes;
    if let Accounting::Viewer(viewer) = accounting {
        update_holdings(context, tenant, viewer, |row| row.displaced = op(row.displaced, amount))?;
    }
    context.update_usage(tenant, |usage| match accounting {
        Accounting::Exempt => usage.exempt_bytes = adjusted(usage.exempt_bytes),
        Accounting::Quota | Accounting::Viewer(_) => adjust(usage, op, amount),
    })
}

/// Changes what a principal holds in a tree, and returns the result.
pub(crate) fn update_holdings(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    principal: PrincipalId,
    change: impl FnOnce(&mut HoldingsRow),
) -> Result<HoldingsRow, RowsError> {
    let key = holdings(tenant, principal);
    let mut row: HoldingsRow = context.read(&key)?.unwrap_or_default();
    change(&mut row);
    if row == HoldingsRow::default() {
        context.batch.remove(key);
    } else {
        context.batch.put(key, &row);
    }
    Ok(row)
}

fn state_of(context: &Context<'_, '_>, tenant: TenantId) -> Result<SavedStateRow, RowsError> {
    Ok(context.read(&saved::state(tenant))?.unwrap_or_default())
}

fn store_state(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    state: &SavedStateRow,
) -> Result<(), RowsError> {
    context.batch.put(saved::state(tenant), state);
    let (key, is_capturing) = (keys::tenant(tenant), !state.captures.is_empty());
    if let Some(row) = context.read::<TenantRow>(&key)?.filter(|row| row.is_capturing != is_capturing) {
        context.batch.put(key, &TenantRow { is_capturing, ..row });
    }
    Ok(())
}

/// Allocates an empty set, which the caller must [`store`].
pub(crate) fn new_set(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    kind: SavedKind,
    path: &str,
) -> Result<SetRow, RowsError> {
    let mut state = state_of(context, tenant)?;
    state.last_id += 1;
    context.batch.put(saved::state(tenant), &state);
    Ok(SetRow {
        id: state.last_id,
        kind,
        path: path.to_owned(),
        created_ms: context.timestamp_ms(),
        due_ms: None,
        totals: Totals::default(),
        deleting: None,
        policies: Vec::new(),
        restores: Vec::new(),
        directories: moves::directory_ids(context, tenant, path)?,
        actor: (context.version >= crate::schema::moves::SINCE).then_some(context.actor),
        accounting: Accounting::Quota,
    })
}

/// Writes a header with its name and its task. To change either, first call [`unlink`].
pub(crate) fn store(context: &mut Context<'_, '_>, tenant: TenantId, set: &SetRow) {
    context.batch.put(set.key(tenant), set);
    if let Some(key) = set.name_key(tenant) {
        context.batch.put(key, &SetNameRow { id: set.id });
    }
    if let Some(key) = set.task_key(tenant) {
        context.batch.put(key, &TaskRow::default());
    }
}

/// Removes the rows that [`store`] wrote.
pub(crate) fn unlink(context: &mut Context<'_, '_>, tenant: TenantId, set: &SetRow) {
    for key in [Some(set.key(tenant)), set.name_key(tenant), set.task_key(tenant)].into_iter().flatten() {
        context.batch.remove(key);
    }
}

/// Removes a set, and queues its entries to be released.
pub(crate) fn discard(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    set: &SetRow,
) -> Result<(), RowsError> {
    unlink(context, tenant, set);
    context.batch.put(Task { due_ms: PURGE, id: set.id }.key(tenant), &TaskRow::default());
    if matches!(set.kind, SavedKind::Snapshot(_)) {
        let mut state = state_of(context, tenant)?;
        state.snapshots = state.snapshots.saturating_sub(1);
        state.captures.retain(|capture| capture.id != set.id);
        store_state(context, tenant, &state)?;
    }
    account(context, tenant, set.accounting, Totals::minus, set.totals)
}
