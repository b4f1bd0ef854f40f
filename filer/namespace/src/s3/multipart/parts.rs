//! Stores and reads the parts of an upload, and the part list of an object.

use hay_common::error::ErrorCode;
use hay_common::ids::{TenantId, UploadId};
use hay_common::model::Chunk;
use hay_metadata::s3::{
    ObjectData, ObjectEncryption, PART_BYTES_MAX, PART_NUMBER_MAX, PartInfo, PutPart, S3Action, S3Code,
    UploadedPart, Written,
};

use super::{Upload, written};
use crate::access::buckets::Bucket;
use crate::command::Context;
use crate::contents::manifest::drop_content;
use crate::contents::{duplicates, leaves, loans, open_uploads, quota};
use crate::limits::MULTIPART_DIGEST_BYTES_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, read, refuse};
use crate::s3::data::required_mode;
use crate::schema::keys::Family;
use crate::schema::s3::multipart::{self as schema, MultipartRow, PartList, PartListRow, PartRow};
use crate::schema::values::{Content, EntryRow, Row};
use crate::tree::put;

/// A part with its number.
pub(super) type Part = (u16, PartRow);

/// Adds a part, or replaces the one that has its number.
pub(crate) fn put_part(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    request: &PutPart,
) -> OpResult<Written> {
    let tenant = bucket.tenant;
    let mut upload = Upload::open(context.batch, bucket, &request.upload, S3Action::PutObject)?;
    check_part(&upload.row, request)?;
    let ObjectData::Stored(content) = &request.data else {
        return S3Code::InvalidArgument.fail("the data of a part cannot be staged");
    };
    let usage_before = quota::usage(context.batch, tenant)?;
    let wants_encryption = upload.row.settings.encryption == ObjectEncryption::Server;
    let path = bucket.path(&request.upload.key)?;
    let required = required_mode(context.batch, bucket, &path, wants_encryption)?;
    let (content, _) = put::reference_content(context, tenant, content, required)?;
    if content.size() > PART_BYTES_MAX {
        return S3Code::EntityTooLarge.fail(format_args!("a part can have at most {PART_BYTES_MAX} bytes"));
    }
    let key = schema::part(tenant, request.upload.id, request.number);
    let replaced = context.read::<PartRow>(&key)?;
    // Even an empty part takes a row.
    open_uploads::count_items(context, tenant, &mut upload.row.counted, replaced.is_none().into(), 0)?;
    let replaced = replaced.map_or(Content::Empty, |row| row.content);
    drop_content(context, tenant, &replaced)?;
    let adjusted = |bytes: u64| bytes.saturating_sub(replaced.size()).saturating_add(content.size());
    context.update_usage(tenant, |usage| usage.uploading_bytes = adjusted(usage.uploading_bytes))?;
    upload.row.bytes = adjusted(upload.row.bytes);
    duplicates::count(context, tenant, request.upload.id.as_bytes(), upload.row.bytes, &usage_before)?;
    loans::take(context, tenant, &upload.key, &path, None)?;

    upload.row.revision += 1;
    let (digests, revision) = (request.digests.clone(), upload.row.revision);
    context.batch.put(key, &PartRow { content, digests, modified_ms: context.wall_ms, revision });
    let written = written(context, &upload.row);
    context.batch.remove(schema::expiry(upload.row.expires_ms, &upload.key));
    upload.renew(context);
    quota::enforce(context, tenant, &usage_before)?;
    Ok(written)
}

/// Checks a part's number, and that its digests fit the upload.
fn check_part(upload: &MultipartRow, PutPart { number, digests, .. }: &PutPart) -> OpResult<()> {
    if !(1..=PART_NUMBER_MAX).contains(number) {
        return S3Code::InvalidArgument.fail(format_args!("a part number must be 1 to {PART_NUMBER_MAX}"));
    }
    let checksum = digests.checksum.as_ref();
    let algorithm = checksum.map(|checksum| checksum.algorithm);
    if upload.checksum.is_some_and(|wanted| Some(wanted.algorithm) != algorithm)
        || checksum.is_some_and(|checksum| checksum.digest.len() > MULTIPART_DIGEST_BYTES_MAX)
    {
        return S3Code::InvalidRequest.fail("the part's checksum must use the algorithm of its upload");
    }
    if digests.nonce.is_some() != matches!(upload.settings.encryption, ObjectEncryption::Customer(_)) {
        return S3Code::InvalidRequest.fail("a part must use a customer's key exactly if its upload does");
    }
    Ok(())
}

pub(super) fn describe(number: u16, row: PartRow) -> UploadedPart {
    let info = PartInfo { number, size: row.content.size(), digests: row.digests };
    UploadedPart { info, chunk_count: row.content.chunk_count(), modified_ms: row.modified_ms }
}

fn number_in(key: &[u8]) -> Result<u16, RowsError> {
    schema::part_number(key).ok_or_else(|| RowsError::truncated_key(Family::MultipartPart))
}

/// Returns up to `limit` parts whose numbers follow `after`, and whether there are more.
pub(super) fn page(
    rows: &dyn Rows,
    tenant: TenantId,
    upload: UploadId,
    after: u16,
    limit: usize,
) -> Result<(Vec<UploadedPart>, bool), RowsError> {
    let range = schema::part(tenant, upload, after.saturating_add(1))..schema::parts(tenant, upload).end;
    let (mut parts, mut is_truncated) = (Vec::new(), false);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        is_truncated = parts.len() == limit;
        if is_truncated {
            return Ok(Walk::Stop);
        }
        parts.push(describe(number_in(key)?, PartRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok((parts, is_truncated))
}

/// Returns the parts with these numbers, none of which may be newer than `revision`.
pub(super) fn select(
    rows: &dyn Rows,
    tenant: TenantId,
    upload: UploadId,
    numbers: &[u16],
    revision: u64,
) -> OpResult<Vec<Part>> {
    let (Some(first), Some(last), true) =
        (numbers.first(), numbers.last(), numbers.is_sorted_by(|a, b| a < b))
    else {
        return S3Code::InvalidPartOrder.fail("list each part once, in ascending order of part numbers");
    };
    // One scan is cheaper than a lookup for each part, above all in PostgreSQL.
    let range = schema::part(tenant, upload, *first)..schema::part(tenant, upload, last.saturating_add(1));
    let mut parts: Vec<Part> = Vec::new();
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let number = number_in(key)?;
        if numbers.get(parts.len()) == Some(&number) {
            parts.push((number, PartRow::decode(value)?));
        }
        Ok(Walk::Continue)
    })?;
    if let Some(missing) = numbers.get(parts.len()) {
        return S3Code::InvalidPart.fail(format_args!("part {missing} has not been uploaded"));
    }
    if let Some((number, _)) = parts.iter().find(|(_, row)| row.revision > revision) {
        let text = format!("part {number} was replaced while the upload was being completed; try again");
        return refuse(ErrorCode::SourceChanged, text);
    }
    Ok(parts)
}

/// Returns up to `max` of the parts' chunks, without the first `skip`.
pub(super) fn chunks(
    rows: &dyn Rows,
    tenant: TenantId,
    parts: &[Part],
    mut skip: u32,
    max: usize,
) -> Result<Vec<Chunk>, RowsError> {
    let mut found = Vec::new();
    for (_, PartRow { content, .. }) in parts {
        let wanted = max.saturating_sub(found.len());
        match content {
            _ if wanted == 0 => break,
            _ if skip >= content.chunk_count() => {}
            Content::Chunk(chunk) => found.push(*chunk),
            Content::Manifest { id, .. } => {
                let chunks = leaves::chunks_from(rows, tenant, *id, skip, wanted)?;
                found.extend(chunks.into_iter().map(|(_, _, chunk)| chunk));
            }
            Content::Empty | Content::Directory | Content::Link | Content::Mount => {}
        }
        skip = skip.saturating_sub(content.chunk_count());
    }
    Ok(found)
}

/// Returns the parts from which an object was made, in order.
pub(crate) fn parts_of(
    rows: &dyn Rows,
    tenant: TenantId,
    entry: &EntryRow,
) -> Result<Vec<PartInfo>, RowsError> {
    match entry.object().map(|object| &object.parts) {
        None | Some(PartList::None) => Ok(Vec::new()),
        Some(PartList::Inline(parts)) => Ok(parts.clone()),
        Some(PartList::Stored(_)) => {
            let key = entry.content.manifest().map(|manifest| schema::part_list(tenant, manifest));
            match key.map(|key| read(rows, &key)).transpose()?.flatten() {
                Some(PartListRow(parts)) => Ok(parts),
                None => Err(RowsError::Contradiction(format!("entry {} has no part list", entry.id))),
            }
        }
    }
}
