//! Binds the links of earlier releases, in the command that activates [`FILES_SINCE`].
//!
//! It binds a link only if its path still has the file or directory for which it was made. Every other link keeps its
//! row, which from that version on means that it is suspended. The limits on the work therefore never widen access.
//!
//! [`FILES_SINCE`]: crate::schema::public_links::FILES_SINCE
//!
//! An older link is bound if its path has the entry that the audit log recorded at its creation. Without that record,
//! the entry and the renames of its directories must be older than the link. That misses an older file that was moved
//! to the path, and renames that have left the change feed.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::audit::{Action, Chain, Record, Stream};
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::presigned::{LinkBinding, PresignedMethod};
use hay_metadata::undo::Address;

use super::binding::{BindingState, bind_to_directory, bind_to_file, bound_path, state_at};
use crate::command::Context;
use crate::limits::{UPGRADED_LINK_RECORDS_MAX, UPGRADED_LINKS_MAX};
use crate::rows::origin::{directories_in, directory_entries};
use crate::rows::{Order, RenameOverlay, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Family};
use crate::schema::moves;
use crate::schema::public_links::{FILES_SINCE, PublicLinkRow, link};
use crate::schema::values::{AuditRow, ChangeRow, LastRenameRow, Row, last_rename};
use crate::tree::saved::addressed_entry;

pub(crate) fn bind_links(context: &mut Context<'_, '_>) -> Result<(), RowsError> {
    let mut records_left = UPGRADED_LINK_RECORDS_MAX;
    for (tree, links) in links_by_tree(context)? {
        let originals = original_entries(context.batch, tree, &links, &mut records_left)?;
        let overlay = RenameOverlay::load(context.batch, tree)?;
        context.batch.set_overlay(overlay);
        prefetch_entries(context.batch, tree, &links)?;
        for row in links {
            let is_suspended = state_at(context.batch, &row, FILES_SINCE)? == BindingState::Suspended;
            if is_suspended && has_original(context.batch, &row, originals.get(&row.url.id).copied())? {
                let row = bind_to_directory(context, row)?;
                bind_to_file(context, row)?;
            }
        }
        context.batch.set_overlay(None);
    }
    Ok(())
}

fn links_by_tree(context: &Context<'_, '_>) -> Result<BTreeMap<TenantId, Vec<PublicLinkRow>>, RowsError> {
    let mut trees: BTreeMap<TenantId, Vec<PublicLinkRow>> = BTreeMap::new();
    let mut count = 0;
    context.batch.walk(&keys::all(Family::PublicLink), Order::Forward, &mut |key, value| {
        let row = PublicLinkRow::decode(value)?;
        let lacks_binding = match row.binding {
            LinkBinding::Unbound => true,
            LinkBinding::Directory(_) => row.is_for_file(),
            LinkBinding::Name | LinkBinding::File => false,
        };
        // A link is also stored under its creator's tenant.
        if lacks_binding && key == link(row.tree, row.url.id).as_slice() {
            count += 1;
            trees.entry(row.tree).or_default().push(row);
        }
        Ok(if count < UPGRADED_LINKS_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(trees)
}

/// Spares a SQL database several round trips for each link.
fn prefetch_entries(rows: &dyn Rows, tree: TenantId, links: &[PublicLinkRow]) -> Result<(), RowsError> {
    let paths = links.iter().map(|row| row.url.path.as_str()).filter(|path| !Address::has_prefix(path));
    let paths: BTreeSet<&str> = paths.flat_map(|path| directories_in(path).chain([path])).collect();
    rows.prefetch(paths.into_iter().map(|path| keys::entry(tree, path.as_bytes())).collect())
}

/// Finds the entry for which each download link was made, as far as the audit log still has its creation.
fn original_entries(
    rows: &dyn Rows,
    tree: TenantId,
    links: &[PublicLinkRow],
    records_left: &mut usize,
) -> Result<BTreeMap<u64, EntryId>, RowsError> {
    let downloads = links.iter().filter(|row| row.url.method == PresignedMethod::Download);
    let mut wanted: BTreeSet<u64> = downloads.map(|row| row.url.id).collect();
    let mut originals = BTreeMap::new();
    let chain = Chain { tenant: tree, stream: Stream::CrossTenantReads };
    let records = keys::audit_record(chain, 0)..keys::audit_record(chain, u64::MAX);
    // Newest first, because a later link can have the id of a revoked one.
    rows.walk(&records, Order::Reverse, &mut |_, value| {
        if wanted.is_empty() || *records_left == 0 {
            return Ok(Walk::Stop);
        }
        *records_left -= 1;
        if let Some((id, entry)) = parse_creation(value)
            && wanted.remove(&id)
        {
            originals.insert(id, entry);
        }
        Ok(Walk::Continue)
    })?;
    Ok(originals)
}

/// Returns the link and the entry of an audit record, if it is about a download link's creation.
fn parse_creation(value: &[u8]) -> Option<(u64, EntryId)> {
    let row = AuditRow::decode(value).ok()?;
    let event = Record::decode(&row.chained.record).ok()?.event;
    let (id, _) = event.detail.strip_prefix("public download link ")?.split_once(' ')?;
    let entry = event.entry.filter(|_| event.action == Action::CreateShare)?;
    Some((u64::from_str_radix(id, 16).ok()?, entry))
}

/// Whether the path has the entry for which the link was made. Without its id, times decide.
fn has_original(rows: &dyn Rows, row: &PublicLinkRow, original: Option<EntryId>) -> Result<bool, RowsError> {
    let path = if row.is_for_file() { row.url.path.as_str() } else { bound_path(row) };
    if path.is_empty() {
        return Ok(true);
    }
    let Some(entry) = addressed_entry(rows, row.tree, path)? else { return Ok(false) };
    if let Some(original) = original {
        return Ok(entry.id == original);
    }
    // A later snapshot of the same name has entries with earlier times.
    if Address::has_prefix(path) || entry.modified_ms > row.created_ms {
        return Ok(false);
    }
    for directory in directory_entries(rows, row.tree, path)? {
        if may_have_moved(rows, row, directory.id)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a directory may have been renamed since the link's creation. A rename's time expires with the change feed.
fn may_have_moved(rows: &dyn Rows, row: &PublicLinkRow, directory: EntryId) -> Result<bool, RowsError> {
    let rename: Option<ChangeRow> = match read(rows, &last_rename(row.tree, directory))? {
        Some(LastRenameRow { number }) => read(rows, &keys::change(row.tree, number))?,
        None => None,
    };
    match rename {
        Some(rename) => Ok(rename.ms > row.created_ms),
        None => Ok(rows.get(&moves::of_directory(row.tree, directory))?.is_some()),
    }
}
