//! Keeps each quota's counter equal to the bytes of its directory's rows.
//!
//! At the end of a command, the old and new values of its rows are compared, so no operation can forget the counter.
//! A scan counts the rows that existed before the quota, and writes adjust the counter only behind its cursor. Both use
//! stored keys, below the pending-rename overlay. That is exact because no pending rename crosses a quota's boundary.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::TenantId;

use super::{depth_max, exceeded, find, fits, is_used, key_of};
use crate::command::Context;
use crate::contents::loans;
use crate::rows::{Batch, OpResult, Rows, RowsError, TreeView, scan};
use crate::schema::directory_quotas::{QuotaRow, in_family};
use crate::schema::keys::{self, Family, Key};
use crate::schema::s3::multipart::{MultipartRow, tenant_in, tenant_prefix};
use crate::schema::s3::objects::history_under;
use crate::schema::uploads::{UploadKey, UploadRow, uploads};
use crate::schema::values::{EmptyValue, EntryRow, ManifestRow, ManifestState, Row};

const COUNTED_FAMILIES: [Family; 4] = [Family::Entry, Family::Upload, Family::History, Family::Multipart];

fn counted_family(key: &[u8]) -> Option<Family> {
    COUNTED_FAMILIES.into_iter().find(|family| key.first() == Some(&(*family as u8)))
}

/// A state of the rows, relative to the current command.
#[derive(Clone, Copy)]
enum Moment {
    Before,
    After,
}

/// The bytes that a row of [`COUNTED_FAMILIES`] stands for.
fn bytes_of(batch: &Batch<'_>, key: &[u8], value: &[u8], moment: Moment) -> Result<u64, RowsError> {
    match counted_family(key) {
        Some(Family::Upload) => uploaded_bytes(batch, key, moment),
        Some(Family::Multipart) => Ok(MultipartRow::decode(value)?.bytes),
        _ => Ok(EntryRow::decode(value)?.content.size()),
    }
}

/// A resumable upload's bytes are in its manifest. A command that changes them also writes the upload's row.
fn uploaded_bytes(batch: &Batch<'_>, key: &[u8], moment: Moment) -> Result<u64, RowsError> {
    let upload = UploadKey::in_key(key).ok_or_else(|| RowsError::truncated_key(Family::Upload))?;
    let manifest = keys::manifest(upload.tenant, upload.manifest());
    let replaced = match moment {
        Moment::Before => batch.committed_values(&manifest)?.remove(&manifest),
        Moment::After => None,
    };
    let value = replaced.map_or_else(|| batch.get(&manifest), Ok)?;
    match value.as_deref().map(ManifestRow::decode).transpose()? {
        Some(ManifestRow { state: ManifestState::Unpublished { bytes, .. }, .. }) => Ok(bytes),
        _ => Ok(0),
    }
}

/// The quota that covers a row of [`COUNTED_FAMILIES`].
pub(crate) fn quota_of(
    rows: &dyn Rows,
    tenant: TenantId,
    key: &[u8],
    value: &[u8],
) -> Result<Option<(Key, QuotaRow)>, RowsError> {
    // The path of a version or multipart upload is followed by a NUL, which no directory's name contains.
    let position = match counted_family(key) {
        Some(Family::Upload) => key_of(rows, tenant, UploadRow::decode(value)?.file.path.as_bytes())?,
        Some(Family::Multipart) => Some(in_family(Family::DirectoryQuota, key)),
        _ => key_of(rows, tenant, keys::entry_path(key))?,
    };
    let Some(position) = position else { return Ok(None) };
    find(rows, &position, depth_max(rows, tenant)?)
}

/// What a command does to one quota, in bytes.
struct Effect {
    row: QuotaRow,
    growth: i128,
    /// The part of `growth` that lies behind the cursor of the first count.
    counted_growth: i128,
    /// The bytes of uploads whose loan has ended. They may not have fitted, so their files count as growth.
    repaid: i128,
}

/// The tenants with quotas whose counted rows the command has changed.
fn changed_tenants(batch: &Batch<'_>) -> Result<BTreeSet<TenantId>, RowsError> {
    let mut tenants = BTreeSet::new();
    let mut last = None;
    for key in batch.uncommitted_keys().filter(|key| counted_family(key).is_some()) {
        if let Some(tenant) = tenant_in(key)
            && last.replace(tenant) != Some(tenant)
            && is_used(batch, tenant)?
        {
            tenants.insert(tenant);
        }
    }
    Ok(tenants)
}

fn effects(batch: &Batch<'_>, tenant: TenantId) -> Result<BTreeMap<Key, Effect>, RowsError> {
    let mut effects = BTreeMap::new();
    for family in COUNTED_FAMILIES {
        for (key, old) in batch.committed_values(&tenant_prefix(family, tenant))? {
            let new = batch.get(&key)?;
            let bytes = |value: &Option<Vec<u8>>, moment| {
                value.as_ref().map_or(Ok(0), |value| bytes_of(batch, &key, value, moment)).map(i128::from)
            };
            let growth = bytes(&new, Moment::After)? - bytes(&old, Moment::Before)?;
            let Some(value) = new.or(old).filter(|_| growth != 0) else { continue };
            let Some((quota_key, row)) = quota_of(batch, tenant, &key, &value)? else { continue };
            let effect =
                effects.entry(quota_key).or_insert(Effect { row, growth: 0, counted_growth: 0, repaid: 0 });
            effect.growth += growth;
            if matches!(family, Family::Upload | Family::Multipart)
                && loans::has_just_ended(batch, tenant, &key)?
            {
                effect.repaid -= growth;
            }
            if effect.row.covers(&key) {
                effect.counted_growth += growth;
            }
        }
    }
    Ok(effects)
}

/// Ends a command: adds its changes to the counters. Returns a quota whose directory has grown beyond its limit.
/// Leaves the batch without a pending-rename overlay.
pub(crate) fn update(context: &mut Context<'_, '_>) -> Result<Option<QuotaRow>, RowsError> {
    context.batch.set_overlay(None);
    let mut overfull = None;
    for tenant in changed_tenants(context.batch)? {
        for (key, Effect { mut row, growth, counted_growth, repaid }) in effects(context.batch, tenant)? {
            row.bytes = u64::try_from(i128::from(row.bytes) + counted_growth).unwrap_or_default();
            context.batch.put(key, &row);
            let has_grown_beyond = growth + repaid > 0 && row.bytes > row.limit_bytes;
            if has_grown_beyond && !fits(&TreeView::new(context.batch, tenant)?, tenant, &row, 0, None)? {
                overfull = Some(row);
            }
        }
    }
    Ok(overfull)
}

/// Like [`update`], for a client's command. A directory above its limit accepts changes that do not add to it.
///
/// # Errors
/// `quota_exceeded`.
pub(crate) fn enforce(context: &mut Context<'_, '_>) -> OpResult<()> {
    update(context)?.map_or(Ok(()), |row| exceeded(&row))
}

/// Continues a quota's first count by up to `rows_max` rows, and stores the quota. The batch must have no
/// pending-rename overlay, and the command must not change the size of any row.
pub(crate) fn count_existing(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    quota_key: Key,
    mut row: QuotaRow,
    rows_max: usize,
) -> Result<(), RowsError> {
    if let Some(start) = row.next.take() {
        let ranges = [
            keys::under(keys::entry(tenant, row.path.as_bytes())),
            uploads(tenant, None),
            history_under(tenant, row.path.as_bytes()),
            keys::under(in_family(Family::Multipart, &quota_key)),
        ];
        let mut found = Vec::new();
        row.next = scan::ranges(context.batch, ranges, &start, rows_max, |key, value| {
            let is_upload = counted_family(key) == Some(Family::Upload);
            if !is_upload || UploadRow::decode(value)?.file.path.starts_with(&row.path) {
                found.push((key.to_vec(), value.to_vec()));
            }
            Ok(())
        })?;
        for (key, value) in found {
            row.bytes = row.bytes.saturating_add(bytes_of(context.batch, &key, &value, Moment::After)?);
        }
    }
    let scan_key = in_family(Family::QuotaScan, &quota_key);
    match row.next {
        Some(_) => context.batch.put(scan_key, &EmptyValue),
        None => context.batch.remove(scan_key),
    }
    context.batch.put(quota_key, &row);
    Ok(())
}
