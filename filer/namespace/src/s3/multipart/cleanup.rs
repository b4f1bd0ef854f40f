//! Closes uploads, and removes their parts and results in bounded batches.

use hay_common::ids::{ManifestId, TenantId};

use super::change_count;
use crate::command::Context;
use crate::contents::manifest::drop_content;
use crate::contents::{duplicates, loans, open_uploads};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys};
use crate::s3::SINCE;
use crate::schema::keys::{self, Family, Key};
use crate::schema::s3::multipart::{self as schema, MultipartResultRow, MultipartRow, PartRow};
use crate::schema::values::{EmptyValue, Row};

fn tenant_in(key: &[u8]) -> Result<TenantId, RowsError> {
    schema::tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::Multipart))
}

/// Removes an open upload, takes it off the quota and queues its parts for release.
pub(super) fn close(context: &mut Context<'_, '_>, key: &[u8], row: &MultipartRow) -> Result<(), RowsError> {
    let tenant = tenant_in(key)?;
    let (_, id) = schema::upload_in(key).ok_or_else(|| RowsError::truncated_key(Family::Multipart))?;
    context.batch.remove(key.to_vec());
    context.batch.remove(schema::expiry(row.expires_ms, key));
    change_count(context, tenant, -1)?;
    open_uploads::close(context, tenant, row.counted)?;
    loans::end(context, tenant, id)?;
    if row.revision > 0 {
        context.update_usage(tenant, |u| u.uploading_bytes = u.uploading_bytes.saturating_sub(row.bytes))?;
        duplicates::release(context, tenant, id.as_bytes())?;
        context.batch.put(schema::expiry(context.log_ms, &schema::parts(tenant, id).start), &EmptyValue);
    }
    Ok(())
}

/// Aborts the upload whose row has this key. Returns `false` if it is not open.
pub(crate) fn abort_upload(context: &mut Context<'_, '_>, key: &[u8]) -> Result<bool, RowsError> {
    let Some(row) = context.read::<MultipartRow>(key)? else { return Ok(false) };
    close(context, key, &row)?;
    Ok(true)
}

/// Removes the part list of a drained manifest.
pub(crate) fn on_manifest_removed(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    manifest: ManifestId,
) -> Result<(), RowsError> {
    let key = schema::part_list(tenant, manifest);
    if context.version >= SINCE && context.exists(&key)? {
        context.batch.remove(key);
    }
    Ok(())
}

/// Removes idle uploads, those of deleted buckets, the parts of closed uploads, and expired results.
pub(crate) fn expire(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let due = keys::until(Family::MultipartExpiry, context.log_ms);
    for key in collect_keys(context.batch, &due, Order::Forward, *remaining)? {
        let prefix =
            schema::expiring_prefix(&key).ok_or_else(|| RowsError::truncated_key(Family::MultipartExpiry))?;
        *remaining -= remove_under(context, prefix.to_vec(), *remaining)?;
        // The queue row goes last, so that the next command continues with whatever remains.
        if *remaining == 0 {
            break;
        }
        context.batch.remove(key);
        *remaining -= 1;
    }
    Ok(())
}

/// Removes up to `max` uploads, results and parts of a deleted tenant. Returns the number removed.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut removed = 0;
    for family in [Family::Multipart, Family::MultipartResult, Family::MultipartPart] {
        removed += remove_under(context, schema::tenant_prefix(family, tenant), max - removed)?;
    }
    Ok(removed)
}

/// Removes up to `max` uploads, results or parts whose key starts with `prefix`. Returns the number removed.
fn remove_under(context: &mut Context<'_, '_>, prefix: Key, max: usize) -> Result<usize, RowsError> {
    let mut rows: Vec<(Key, Vec<u8>)> = Vec::new();
    context.batch.walk(&keys::under(prefix), Order::Forward, &mut |key, value| {
        if rows.len() == max {
            return Ok(Walk::Stop);
        }
        rows.push((key.to_vec(), value.to_vec()));
        Ok(Walk::Continue)
    })?;
    let count = rows.len();
    for (key, value) in rows {
        let is_in = |family: Family| key.first() == Some(&(family as u8));
        if is_in(Family::Multipart) {
            close(context, &key, &MultipartRow::decode(&value)?)?;
            continue;
        }
        if is_in(Family::MultipartPart) {
            drop_content(context, tenant_in(&key)?, &PartRow::decode(&value)?.content)?;
        } else {
            context.batch.remove(schema::expiry(MultipartResultRow::decode(&value)?.expires_ms, &key));
        }
        context.batch.remove(key);
    }
    Ok(count)
}
