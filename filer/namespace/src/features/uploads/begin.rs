//! Starts a resumable upload. Error messages call a piece (the unit that the client sends) a chunk, as the
//! HTTP API does.

use std::time::Duration;

use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{
    FILE_BYTES_MAX, FILE_CHUNKS_MAX, UPLOAD_PIECE_BYTES_MAX, UPLOAD_PIECE_BYTES_MIN, UPLOAD_TTL_MAX,
};

use super::{BeginUpload, borrow, chunks_of_piece, store_totals};
use crate::command::{Context, NewContent, PutFile};
use crate::contents::{directory_quota, open_uploads, quota};
use crate::limits::{UPLOAD_METADATA_BYTES_MAX, UPLOADS_PER_PRINCIPAL_MAX};
use crate::rows::{OpResult, Order, collect_keys, refuse};
use crate::schema::tenants::UploadUsage;
use crate::schema::uploads::{self, UploadKey, UploadMode, UploadRow};
use crate::schema::values::{Answer, EmptyValue};
use crate::tree::mirror_fences;
use crate::tree::put;

pub(super) fn begin(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    request: &BeginUpload,
) -> OpResult<Answer> {
    if context.exists(&upload_key.upload())? || context.exists(&upload_key.done())? {
        return refuse(ErrorCode::InvalidArgument, format!("id {} has already been used", upload_key.id));
    }
    check(request)?;
    let may_replace = admit(context, upload_key.tenant, request)?;
    let principal_uploads = uploads::uploads(upload_key.tenant, Some(upload_key.principal));
    if collect_keys(context.batch, &principal_uploads, Order::Forward, UPLOADS_PER_PRINCIPAL_MAX)?.len()
        == UPLOADS_PER_PRINCIPAL_MAX
    {
        let text = format!(
            "limit of {UPLOADS_PER_PRINCIPAL_MAX} uploads in progress reached; complete or abort some"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    let expires_ms = context.expiry_after(Duration::from_millis(request.ttl_ms));
    let mut row = UploadRow {
        file: PutFile { idempotency: None, content: NewContent::Empty, ..request.file.clone() },
        size: request.size,
        mode: request.mode,
        digest: request.digest,
        client_metadata: request.client_metadata.clone(),
        started_ms: context.wall_ms,
        ttl_ms: request.ttl_ms,
        expires_ms,
        replaced: 0,
        counted: UploadUsage::default(),
    };
    row.counted = open_uploads::open(context, upload_key.tenant, &upload_key.upload(), &row, may_replace)?;
    context.batch.put(upload_key.upload(), &row);
    context.batch.put(upload_key.expiry(expires_ms), &EmptyValue);
    store_totals(context, upload_key, 0, 0, Encryption::None);
    context.update_counters(|c| c.manifests_unpublished += 1)?;
    Ok(Answer::Upload { id: upload_key.id })
}

/// Checks the target, and that the declared size fits the quota. Returns whether the upload may replace a file.
fn admit(context: &Context<'_, '_>, tenant: TenantId, request: &BeginUpload) -> OpResult<bool> {
    if !request.file.path.is_empty() {
        let target = put::check_target(context.batch, tenant, &request.file)?;
        mirror_fences::admit(context.batch, tenant, &request.file.path, mirror_fences::run_of(context))?;
        let existing = target.existing.as_ref();
        let (parents, borrower) = (target.missing.len(), borrow::declared(context, request));
        quota::admit(context.batch, tenant, existing, parents, request.size, Chunking::Fixed, borrower)?;
        let growth = request.size.unwrap_or_default();
        directory_quota::admit_growth(context.batch, tenant, &request.file.path, growth, borrower)?;
        return Ok(existing.is_some());
    }
    // A part for later concatenation has no path, so only the concatenation shows whether it adds a file.
    if context.version < open_uploads::SINCE {
        quota::admit(context.batch, tenant, None, 0, request.size, Chunking::Fixed, None)?;
    } else {
        let usage = quota::usage(context.batch, tenant)?;
        let usage_after = quota::with_upload(usage, 0, request.size.unwrap_or_default());
        quota::check_hard_limits(context.batch, tenant, &usage, &usage_after, None)?;
    }
    Ok(true)
}

fn check(request: &BeginUpload) -> OpResult<()> {
    if request.size.is_some_and(|size| size > FILE_BYTES_MAX) {
        return refuse(ErrorCode::TooLarge, format!("a file can have at most {FILE_BYTES_MAX} bytes"));
    }
    if request.client_metadata.len() > UPLOAD_METADATA_BYTES_MAX {
        let text = format!("upload metadata must be at most {UPLOAD_METADATA_BYTES_MAX} bytes");
        return refuse(ErrorCode::TooLarge, text);
    }
    if request.ttl_ms == 0 || request.ttl_ms > UPLOAD_TTL_MAX.as_millis() as u64 {
        let text = format!(
            "an upload's lifetime must be positive and at most {} days",
            UPLOAD_TTL_MAX.as_secs() / 86_400
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    match request.mode {
        UploadMode::Sequential => Ok(()),
        UploadMode::Pieces { .. } if request.file.path.is_empty() => {
            refuse(ErrorCode::InvalidArgument, "only a sequential upload can be a part for concatenation")
        }
        UploadMode::Pieces { bytes } => {
            if !(UPLOAD_PIECE_BYTES_MIN..=UPLOAD_PIECE_BYTES_MAX).contains(&(bytes as usize)) {
                let text = format!(
                    "chunk size must be between {UPLOAD_PIECE_BYTES_MIN} and {UPLOAD_PIECE_BYTES_MAX} \
                     bytes, got {bytes}"
                );
                return refuse(ErrorCode::InvalidArgument, text);
            }
            match request.size.map(|size| size.div_ceil(u64::from(bytes))) {
                Some(pieces) if pieces * chunks_of_piece(bytes) > u64::from(FILE_CHUNKS_MAX) => refuse(
                    ErrorCode::TooLarge,
                    format!(
                        "the upload would have {pieces} chunks, but a file can have at most \
                         {FILE_CHUNKS_MAX}; use a larger chunk size"
                    ),
                ),
                _ => Ok(()),
            }
        }
    }
}
