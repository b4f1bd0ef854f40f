//! The steps by which a gateway stores an upload's data again, in the chunks that a PUT would make.
//!
//! Each step needs only the right to write the object. The data never reaches the caller.

use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::model::{CopyState, LocatedChunk};
use hay_metadata::files::AddReferences;
use hay_metadata::s3::{
    ChunkBatch, CompletionPlan, NewObject, ObjectSettings, S3Code, UploadRef, Versioning, WriteCondition,
    WriteTarget, Written,
};

use super::complete::{append, check_online, manifest_lost, required_mode};
use super::{parts, upload_for, with_conditions};
use crate::access::buckets::Bucket;
use crate::command::Context;
use crate::contents::quota;
use crate::features::query::locate::locate_chunk;
use crate::rows::log_state::is_agreement_active;
use crate::rows::{OpResult, Rows};
use crate::s3::{objects, transfer};

/// Says how the object is to be stored. Checks the preconditions, so that a refusal comes before the work.
pub(super) fn plan(
    rows: &dyn Rows,
    bucket: &Bucket,
    upload: &UploadRef,
    condition: &WriteCondition,
) -> OpResult<CompletionPlan> {
    let row = upload_for(rows, bucket, upload)?;
    let object = NewObject {
        key: upload.key.clone(),
        settings: ObjectSettings::default(),
        condition: condition.clone(),
        entry_id: bucket.id,
        directory_seed: 0,
    };
    objects::check_new_object(rows, &with_conditions(bucket, &row.conditions), &object)?;
    let target = WriteTarget { key: object.key, upload: Some(upload.id), wants_encryption: false };
    let check = transfer::check_write(rows, bucket, &target, None, None)?;
    // New chunks are new contents, which count as distinct bytes alongside the parts.
    let has_room = quota::check_full_size(&quota::usage(rows, bucket.tenant)?, row.bytes).is_ok();
    Ok(CompletionPlan {
        chunking: (is_agreement_active(rows)? && !check.needs_secret && has_room).then_some(check.chunking),
        required_encryption: check.required_encryption,
        is_versioned: bucket.settings.versioning != Versioning::Off,
    })
}

/// Returns the first page of a batch, with the copies to read.
pub(super) fn locate(rows: &dyn Rows, bucket: &Bucket, batch: &ChunkBatch) -> OpResult<Vec<LocatedChunk>> {
    let tenant = bucket.tenant;
    upload_for(rows, bucket, &batch.upload)?;
    let parts = parts::select(rows, tenant, batch.upload.id, &batch.parts, batch.revision)?;
    let mut page = Vec::new();
    for chunk in parts::chunks(rows, tenant, &parts, batch.skip, REFS_PER_ROW_MAX)? {
        check_online(rows, tenant, &chunk)?;
        let located = locate_chunk(rows, tenant, 0, 0, chunk)?;
        if located.copy.state != CopyState::Live {
            return S3Code::InvalidPart.fail("a part is damaged; upload the parts again");
        }
        page.push(located);
    }
    Ok(page)
}

/// Appends the next chunks to the object's manifest. The size of the parts bounds it in place of a logical quota.
pub(super) fn add(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    upload: &UploadRef,
    request: &AddReferences,
) -> OpResult<Written> {
    let AddReferences { manifest, first_number, chunks, .. } = request;
    if chunks.len() > REFS_PER_ROW_MAX {
        return S3Code::InvalidArgument
            .fail(format_args!("a batch can have at most {REFS_PER_ROW_MAX} chunks"));
    }
    let row = upload_for(context.batch, bucket, upload)?;
    let required = required_mode(context, bucket, upload, &row)?;
    let usage_before = quota::usage(context.batch, bucket.tenant)?;
    let (count, size) = append(context, bucket.tenant, *manifest, chunks, required, false)?;
    if count != first_number.saturating_add(chunks.len() as u32) || size > row.bytes {
        return manifest_lost();
    }
    quota::enforce(context, bucket.tenant, &usage_before)?;
    Ok(Written::default())
}
