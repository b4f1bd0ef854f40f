//! Lists a bucket's objects, versions and uploads.
//!
//! Rows are stored in the byte order of their keys, so a page is one forward scan. Each common prefix costs
//! one seek, whatever the delimiter and however many keys it stands for.

mod entries;
mod page;
#[cfg(test)]
mod tests;
mod versions;

use hay_common::ids::UploadId;
use hay_metadata::s3::{KeyRange, Listed, ListingRead, ListingReply, S3Action};

use self::entries::Lister;
use self::page::PageBuilder;
use crate::access::buckets::Bucket;
use crate::rows::{OpResult, Order, Rows, RowsError};
use crate::schema::keys::Family;
use crate::schema::path::escape::escape;
use crate::schema::s3::multipart::{MultipartRow, upload_in, upload_prefix};
use crate::schema::values::Row;

/// Returns one page. `rows` must have the rename overlay of the bucket's tree.
pub(crate) fn query(rows: &dyn Rows, bucket: &Bucket, read: &ListingRead) -> OpResult<ListingReply> {
    let (action, range) = match read {
        ListingRead::Objects(range) => (S3Action::ListBucket, range),
        ListingRead::Versions(range, _) => (S3Action::ListBucketVersions, range),
        ListingRead::Uploads(range, _) => (S3Action::ListBucketMultipartUploads, range),
    };
    bucket.authorize(rows, action, Some(&range.prefix), None)?;
    let objects = bucket.objects(rows);
    let mut lister = Lister::new(&objects, bucket.tenant, &bucket.directory, bucket.is_foreign());
    let mut page = match read {
        ListingRead::Objects(_) => lister.objects(range)?,
        ListingRead::Versions(_, after) => lister.versions(range, *after)?,
        ListingRead::Uploads(_, after) => uploads(rows, bucket, range, *after)?,
    };
    page.owner = bucket.owner_name(rows)?;
    Ok(page)
}

/// Lists open uploads: by key, and for each key from the oldest.
fn uploads(
    rows: &dyn Rows,
    bucket: &Bucket,
    range: &KeyRange,
    after: Option<UploadId>,
) -> Result<ListingReply, RowsError> {
    let linked = escape(&bucket.settings_key("")).into_owned();
    let base = upload_prefix(bucket.tenant, bucket.uploads_id(), linked.as_bytes());
    let resume = after.map(|id| [&base, escape(&range.after).as_bytes(), &[0], id.as_bytes(), &[0]].concat());
    let mut page = PageBuilder::new(base, range);
    let Some(row_range) = page.range(resume) else { return Ok(page.finish()) };
    rows.walk(&row_range, Order::Forward, &mut |row_key, value| {
        let (key, id) = upload_in(row_key).ok_or_else(|| RowsError::truncated_key(Family::Multipart))?;
        page.add(key.get(linked.len()..).unwrap_or_default(), || {
            let MultipartRow { initiator, created_ms, settings, .. } = MultipartRow::decode(value)?;
            Ok(Listed::Upload {
                id,
                initiator: bucket.visible_initiator(initiator),
                initiated_ms: created_ms,
            }
            .with_class(&settings.headers))
        })
    })?;
    Ok(page.finish())
}
