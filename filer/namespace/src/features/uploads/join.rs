//! Concatenates several uploads into one file. Only their manifest rows move; bytes and reference counts are
//! untouched.
//!
//! The file may therefore contain short chunks, and its hash equals only that of files made of the same
//! parts.
//!
//! A *part* is an upload without a path, which is later concatenated with others.

use std::collections::BTreeSet;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::limits::{FILE_BYTES_MAX, FILE_CHUNKS_MAX};

use super::complete::{content_of, publish_file, store_result};
use super::{UploadProgress, load_in_progress, received_totals, store_totals};
use crate::command::Context;
use crate::contents::duplicates;
use crate::contents::leaves::row_before;
use crate::contents::manifest::STRICTEST_ENCRYPTION;
use crate::limits::{UPLOAD_JOINED_ROWS_MAX, UPLOAD_PARTS_MAX};
use crate::rows::{OpResult, Order, Rows, Walk, refuse};
use crate::schema::keys::{self, Key};
use crate::schema::tenants::UploadUsage;
use crate::schema::uploads::{UploadDoneRow, UploadKey};
use crate::schema::values::{Answer, RefsRow, Row, TokenRow};

pub use hay_metadata::uploads::{ConcatPart, JoinUploads};

/// Creates the file in one commit.
pub(super) fn join(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &JoinUploads,
) -> OpResult<Answer> {
    let key_of = |id| UploadKey { tenant: auth.tenant, principal: auth.principal, id };
    let upload_key = key_of(request.upload);
    if let Some(stored_result) = context.read::<UploadDoneRow>(&upload_key.done())? {
        return Ok(stored_result.answer);
    }
    let distinct_uploads: BTreeSet<_> = request.parts.iter().map(|part| *part.upload.as_bytes()).collect();
    if distinct_uploads.len() != request.parts.len() || !(1..=UPLOAD_PARTS_MAX).contains(&request.parts.len())
    {
        let text = format!("a concatenation needs 1 to {UPLOAD_PARTS_MAX} distinct uploads");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    store_totals(context, &upload_key, 0, 0, Encryption::None);
    context.update_counters(|c| c.manifests_unpublished += 1)?;
    let (mut total, mut rows_left) =
        (UploadProgress { chunks: 0, bytes: 0, replaced: 0 }, UPLOAD_JOINED_ROWS_MAX);
    let mut min_encryption = STRICTEST_ENCRYPTION;
    let mut counted = UploadUsage::default();
    for part in &request.parts {
        let (part_encryption, part_counted);
        (rows_left, part_encryption, part_counted) =
            append_part(context, &upload_key, &key_of(part.upload), &part.progress, &mut total, rows_left)?;
        min_encryption = min_encryption.min(part_encryption);
        counted = counted.plus(part_counted);
    }
    if total.bytes > FILE_BYTES_MAX || total.chunks > FILE_CHUNKS_MAX {
        let text = format!("a file can have at most {FILE_BYTES_MAX} bytes and {FILE_CHUNKS_MAX} chunks");
        return refuse(ErrorCode::TooLarge, text);
    }
    store_totals(context, &upload_key, total.chunks, total.bytes, min_encryption);
    let last_row = row_before(context.batch, upload_key.tenant, upload_key.manifest(), u32::MAX)?;
    let only_chunk = last_row.and_then(|(_, row)| row.chunks.first().copied()).filter(|_| total.chunks == 1);
    let content = content_of(&upload_key, only_chunk, &total, request.root);
    let answer =
        publish_file(context, auth, upload_key.manifest(), &request.file, &content, min_encryption, counted)?;
    store_result(context, &upload_key, &request.file, request.client_metadata.clone(), answer);
    Ok(answer)
}

/// Moves a part's rows to the end of the file, whose totals are in `total`. Returns the remaining row budget,
/// the part's weakest encryption mode, and what it counts against the quota.
fn append_part(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    part: &UploadKey,
    progress: &UploadProgress,
    total: &mut UploadProgress,
    rows_left: usize,
) -> OpResult<(usize, Encryption, UploadUsage)> {
    let row = load_in_progress(context.batch, part)?;
    let (chunks, bytes, min_encryption) = received_totals(context.batch, part)?;
    if !row.file.path.is_empty() {
        let text = "an upload with its own path cannot be a part of a concatenation";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if row.size != Some(bytes) {
        return refuse(
            ErrorCode::UploadIncomplete,
            format!("a part is incomplete: it has only {bytes} bytes"),
        );
    }
    if *progress != (UploadProgress { chunks, bytes, replaced: row.replaced }) {
        return refuse(
            ErrorCode::UploadConflict,
            "a part received more data during the concatenation; try again",
        );
    }
    let mut part_rows: Vec<(Key, RefsRow)> = Vec::new();
    context.batch.walk(
        &keys::all_refs(part.tenant, part.manifest()),
        Order::Forward,
        &mut |key, value| {
            part_rows.push((key.to_vec(), RefsRow::decode(value)?));
            Ok(if part_rows.len() <= rows_left { Walk::Continue } else { Walk::Stop })
        },
    )?;
    let Some(rows_left) = rows_left.checked_sub(part_rows.len()) else {
        let text = "the parts have too many chunks to concatenate; send the file as one upload";
        return refuse(ErrorCode::TooLarge, text);
    };
    for (key, mut refs) in part_rows {
        context.batch.remove(key);
        (refs.offset, total.bytes) = (total.bytes, total.bytes + refs.end_offset() - refs.offset);
        context.batch.put(keys::refs(upload_key.tenant, upload_key.manifest(), total.chunks), &refs);
        total.chunks = total.chunks.saturating_add(refs.chunks.len() as u32);
    }
    context.batch.remove(keys::manifest(part.tenant, part.manifest()));
    duplicates::release(context, part.tenant, part.manifest().as_bytes())?;
    context.update_counters(|c| c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1))?;
    context.batch.remove(part.upload());
    context.batch.remove(part.expiry(row.expires_ms));
    // A client that retries after a lost reply finds the result through the part.
    store_result(context, part, &row.file, row.client_metadata, Answer::Upload { id: upload_key.id });
    Ok((rows_left, min_encryption, row.counted))
}
