//! Lists and aborts the uploads that count against a tree's quota but are not resumable: S3's multipart uploads, and
//! the data of single requests. Their rows name no principal, so only the tree's managers reach them.
//!
//! The data of a single request is an unpublished manifest, which records no path or principal. The listing for
//! managers finds these in the expiry index, so a PUT writes no further row. An abort drains the manifest, and the late
//! commit is refused because the manifest is gone or lacks its first chunks.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{ManifestId, TenantId};
use hay_common::limits::LIST_PAGE_MAX;
use hay_metadata::uploads::{OtherUpload, OtherUploadId};

use crate::access::permissions::{RequiredAccess, authorize_for};
use crate::command::{Caller, Context};
use crate::contents::{manifest, quota};
use crate::features::uploads::{EXPIRES_WITH_UPLOAD, upload_not_found};
use crate::limits::{BUCKETS_SCANNED_MAX, LIST_PAGE_BYTES_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, read};
use crate::s3::bucket_list::children;
use crate::s3::multipart::abort_upload;
use crate::schema::keys::{self, Family, ID_BYTES, Key};
use crate::schema::s3::multipart::{MultipartRow, tenant_prefix, upload_in};
use crate::schema::values::{Answer, ManifestRow, ManifestState, Row};

/// Lists the multipart uploads and then the requests that follow `after`. Also returns whether there are more.
///
/// # Errors
/// `forbidden` or `not_found` unless the caller manages the tree.
pub fn list_others(
    rows: &dyn Rows,
    caller: Caller,
    after: Option<&OtherUploadId>,
    limit: usize,
) -> OpResult<(Vec<OtherUpload>, bool)> {
    let tenant = authorize_for(rows, caller, RequiredAccess::Manage)?.tenant;
    let limit = limit.clamp(1, LIST_PAGE_MAX);
    let (mut page, has_more) = match after {
        None => multipart_uploads(rows, tenant, None, limit)?,
        Some(OtherUploadId::Multipart(position)) => multipart_uploads(rows, tenant, Some(position), limit)?,
        Some(OtherUploadId::Request(_)) => (Vec::new(), false),
    };
    if has_more {
        return Ok((page, true));
    }
    for id in expiring_manifests(rows, tenant)? {
        if matches!(after, Some(OtherUploadId::Request(last)) if id.as_bytes() <= last.as_bytes()) {
            continue;
        }
        let Some((expires_ms, bytes)) = request_data(rows, tenant, id)? else { continue };
        if page.len() == limit {
            return Ok((page, true));
        }
        let id = OtherUploadId::Request(id);
        page.push(OtherUpload { id, path: None, bytes, started_ms: None, expires_ms });
    }
    Ok((page, false))
}

/// Aborts an upload and takes its bytes off the quota. The commit of a request then finds its manifest abandoned or
/// incomplete, and is refused.
pub(crate) fn abort(context: &mut Context<'_, '_>, tenant: TenantId, id: &OtherUploadId) -> OpResult<Answer> {
    match id {
        OtherUploadId::Multipart(position) => {
            let key = multipart_key(tenant, position);
            if upload_in(&key).is_none() || !abort_upload(context, &key)? {
                return upload_not_found();
            }
        }
        OtherUploadId::Request(id) => {
            let Some((expires_ms, _)) = request_data(context.batch, tenant, *id)? else {
                return upload_not_found();
            };
            manifest::discard_unpublished(context, tenant, *id, expires_ms)?;
        }
    }
    Ok(Answer::Abandoned)
}

fn multipart_key(tenant: TenantId, position: &[u8]) -> Key {
    [tenant_prefix(Family::Multipart, tenant).as_slice(), position].concat()
}

fn multipart_uploads(
    rows: &dyn Rows,
    tenant: TenantId,
    after: Option<&[u8]>,
    limit: usize,
) -> Result<(Vec<OtherUpload>, bool), RowsError> {
    let prefix = tenant_prefix(Family::Multipart, tenant);
    let mut range = keys::under(prefix.clone());
    if let Some(position) = after {
        range.start = [multipart_key(tenant, position).as_slice(), &[0]].concat();
    }
    let (mut found, mut bytes, mut has_more) = (Vec::new(), 0, false);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        has_more = found.len() == limit || bytes >= LIST_PAGE_BYTES_MAX;
        if has_more {
            return Ok(Walk::Stop);
        }
        bytes += key.len() + value.len();
        found.push((key.to_vec(), MultipartRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    let buckets = if found.is_empty() { BTreeMap::new() } else { top_directories(rows, tenant)? };
    let mut page = Vec::new();
    for (key, row) in found {
        let (object, _) = upload_in(&key).ok_or_else(|| RowsError::truncated_key(Family::Multipart))?;
        let position = key.get(prefix.len()..).unwrap_or_default();
        // The bucket of a shared namespace is its root.
        let bucket = position.first_chunk::<ID_BYTES>().and_then(|id| buckets.get(id));
        page.push(OtherUpload {
            id: OtherUploadId::Multipart(position.to_vec()),
            path: Some([bucket.map_or("", String::as_str), object].concat()),
            bytes: row.bytes,
            started_ms: Some(row.created_ms),
            expires_ms: row.expires_ms,
        });
    }
    Ok((page, has_more))
}

/// The paths of the top-level directories, by their ids.
fn top_directories(rows: &dyn Rows, tenant: TenantId) -> Result<BTreeMap<[u8; ID_BYTES], String>, RowsError> {
    let (mut paths, mut budget) = (BTreeMap::new(), BUCKETS_SCANNED_MAX);
    children(
        &TreeView::new(rows, tenant)?,
        keys::entry(tenant, b""),
        "",
        &mut budget,
        &mut |name, entry| {
            if name.ends_with('/') {
                paths.insert(*entry.id.as_bytes(), name.to_owned());
            }
        },
    )?;
    Ok(paths)
}

/// The tenant's manifests that expire by themselves, in the order of their ids. The index of all tenants has only
/// a row for each large request that is running or was lost, whereas the tenant has a manifest for each large file.
fn expiring_manifests(rows: &dyn Rows, tenant: TenantId) -> Result<Vec<ManifestId>, RowsError> {
    let mut ids = BTreeSet::new();
    if quota::usage(rows, tenant)?.uploading_bytes > 0 {
        rows.walk(&keys::all(Family::ManifestExpiry), Order::Forward, &mut |key, _| {
            ids.extend(keys::timed_manifest(key).filter(|(owner, _)| *owner == tenant).map(|(_, id)| id.0));
            Ok(Walk::Continue)
        })?;
    }
    Ok(ids.into_iter().map(ManifestId).collect())
}

/// The expiry and the bytes of a manifest that holds a request's data, and counts against the quota.
fn request_data(rows: &dyn Rows, tenant: TenantId, id: ManifestId) -> Result<Option<(u64, u64)>, RowsError> {
    match read::<ManifestRow>(rows, &keys::manifest(tenant, id))?.map(|row| row.state) {
        Some(ManifestState::Unpublished { expires_ms, bytes, .. })
            if expires_ms != EXPIRES_WITH_UPLOAD && bytes > 0 =>
        {
            Ok(Some((expires_ms, bytes)))
        }
        _ => Ok(None),
    }
}
