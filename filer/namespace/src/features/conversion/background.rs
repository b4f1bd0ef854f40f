//! The queues from which gateways encrypt files that have arrived under a policy, and erase the old bytes.
//!
//! A move, a restore or an import adds a row to a queue. A file is queued by its content, so that it is found wherever
//! it goes next. A directory is queued by its path, and again if part of it is renamed before the scan ends. The filer
//! gives the work to one gateway at a time. A gateway starts these jobs only once it knows of a secret.

use hay_common::ids::TenantId;
use hay_metadata::conversion::{
    Backlog, ConversionCursor, ConversionPage, ConversionStep, Pending, Residue, ResidueSite,
};

use super::{Scan, replace_in_tree};
use crate::command::Context;
use crate::contents::encryption::residue::on_compacted;
use crate::contents::{gc, references};
use crate::limits::{CONVERSION_BACKLOG_ROWS_MAX, CONVERSION_TASKS_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, collect_keys, read};
use crate::schema::conversion::{PendingRow, Subject, parse_pending, pending, residue, weak_copy_in};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{Content, ManifestRow, ManifestState, Row};

pub use crate::schema::conversion::SINCE;

pub(crate) fn apply(context: &mut Context<'_, '_>, step: &ConversionStep) -> OpResult<()> {
    match step {
        ConversionStep::Replace { tenant, chunk } => replace_in_tree(context, *tenant, chunk),
        ConversionStep::Encrypted(done) => {
            let key = pending(done.tenant, &done.name);
            if context.read::<PendingRow>(&key)?.is_some_and(|row| row.change == done.change) {
                context.batch.remove(key);
            }
            Ok(())
        }
        ConversionStep::Compacted(seen) => Ok(on_compacted(context, seen)?),
    }
}

/// Queues the new copy of a refused step for garbage collection.
pub(crate) fn collect_refused(context: &mut Context<'_, '_>, step: &ConversionStep) -> Result<(), RowsError> {
    if let ConversionStep::Replace { chunk, .. } = step {
        references::queue_unused(context, chunk, context.log_ms)?;
    }
    Ok(())
}

/// Returns the next files and directories that wait to be encrypted.
pub fn list_pending(rows: &dyn Rows, after: Option<&Pending>) -> Result<Vec<Pending>, RowsError> {
    let after = after.map(|after| pending(after.tenant, &after.name));
    list(rows, Family::PendingEncryption, after, |key, value| {
        let (tenant, name) =
            parse_pending(key).ok_or_else(|| RowsError::truncated_key(Family::PendingEncryption))?;
        Ok(Pending { tenant, name: name.to_vec(), change: PendingRow::decode(value)?.change })
    })
}

/// Returns the next residues.
pub fn list_residues(rows: &dyn Rows, after: Option<ResidueSite>) -> Result<Vec<Residue>, RowsError> {
    list(rows, Family::Residue, after.map(residue), |_, value| Ok(Residue::decode(value)?))
}

fn list<T>(
    rows: &dyn Rows,
    family: Family,
    after: Option<Key>,
    parse: fn(&[u8], &[u8]) -> Result<T, RowsError>,
) -> Result<Vec<T>, RowsError> {
    let mut range = keys::all(family);
    if let Some(after) = after {
        range.start = [after.as_slice(), &[0]].concat();
    }
    let mut found = Vec::new();
    rows.walk(&range, Order::Forward, &mut |key, value| {
        found.push(parse(key, value)?);
        Ok(if found.len() < CONVERSION_TASKS_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(found)
}

/// Returns a page of the scan of what is pending. A deleted directory may still have files in the trash.
pub fn scan(rows: &dyn Rows, task: &Pending, from: Option<&ConversionCursor>) -> OpResult<ConversionPage> {
    let tenant = task.tenant;
    let row = read::<PendingRow>(rows, &pending(tenant, &task.name))?;
    let has_tenant = rows.get(&keys::tenant(tenant))?.is_some();
    let Some(row) = row.filter(|_| has_tenant) else { return Ok(ConversionPage::default()) };
    let tree = TreeView::new(rows, tenant)?;
    match row.subject {
        Subject::Directory(path) => Scan::new(&tree, tenant, &path, from).of_directory(),
        Subject::File { content, mode } if is_in_use(rows, tenant, content)? => {
            Scan::new(&tree, tenant, "", from).of_content(content, mode)
        }
        Subject::File { .. } => Ok(ConversionPage::default()),
    }
}

/// The chunk list of a deleted file cannot be read.
fn is_in_use(rows: &dyn Rows, tenant: TenantId, content: Content) -> Result<bool, RowsError> {
    let Content::Manifest { id, .. } = content else { return Ok(true) };
    let row = read::<ManifestRow>(rows, &keys::manifest(tenant, id))?;
    Ok(row.is_some_and(|row| matches!(row.state, ManifestState::Published { .. })))
}

/// Counts what is left.
pub fn backlog(rows: &dyn Rows) -> Result<Backlog, RowsError> {
    let keys_of =
        |family| collect_keys(rows, &keys::all(family), Order::Forward, CONVERSION_BACKLOG_ROWS_MAX);
    let pending = keys_of(Family::PendingEncryption)?;
    let copies = keys_of(Family::WeakCopy)?;
    let residues = keys_of(Family::Residue)?;
    let metadata = residue(ResidueSite::Metadata);
    let mut backlog = Backlog {
        pending: pending.len() as u64,
        volumes: residues.iter().filter(|key| **key != metadata).count() as u64,
        has_metadata_residue: rows.get(&metadata)?.is_some(),
        more: [&pending, &copies, &residues].iter().any(|found| found.len() == CONVERSION_BACKLOG_ROWS_MAX),
        ..Backlog::default()
    };
    for key in copies {
        let copy = weak_copy_in(&key).ok_or_else(|| RowsError::truncated_key(Family::WeakCopy))?;
        match gc::is_held(rows, copy)? {
            true => backlog.held_by_others += 1,
            false => backlog.awaiting_deletion += 1,
        }
    }
    Ok(backlog)
}
