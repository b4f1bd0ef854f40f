//! Accounting for refused and interrupted uploads. Their bytes belong to no file, but occupy disk space until garbage
//! collection. They therefore count against a separate limit for a while, and a tenant that exceeds it cannot upload.
//!
//! The filer keeps the count, because each gateway would allow the full amount and forget it on restart.
//!
//! A gateway can retry a commit until its session expires after 24 hours, so the data is kept that long. After a final
//! rejection it is queued for collection at once, but not deleted directly, because another file may now share it.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_permissions::Relation;

use crate::access::authentication::require_write;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::{Caller, Context, TokenHash};
use crate::contents::loans::Borrower;
use crate::contents::quota::{bytes, check_hard_limits, usage, with_upload};
use crate::contents::{directory_quota, manifest, references};
use crate::limits::REFUSED_BYTES_MIN;
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Rows, RowsError, TreeView, entry_at, read, refuse};
use crate::schema::keys;
use crate::schema::refused::{RefusedRow, refused_uploads_key};
use crate::schema::values::{Answer, TokenRow, UsageRow};

pub use hay_metadata::files::Discard;
pub use hay_metadata::lookup::IncomingBytes;

/// First state-machine version that counts refused uploads.
pub const SINCE: u8 = 4;

/// Discards an upload that the gateway abandoned: queues its chunks and manifest for garbage collection.
pub(crate) fn discard(
    context: &mut Context<'_, '_>,
    token: &TokenHash,
    auth: &TokenRow,
    request: &Discard,
) -> OpResult<Answer> {
    let bytes = queue_discarded(context, auth, request)?;
    count_refused(context, token, bytes)?;
    Ok(Answer::Abandoned)
}

/// Like `discard`, but returns the number of refused bytes instead of counting them.
pub(crate) fn queue_discarded(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &Discard,
) -> OpResult<u64> {
    if request.chunks.len() > 2 * REFS_PER_ROW_MAX {
        let text = format!("at most {} chunks can be discarded per command", 2 * REFS_PER_ROW_MAX);
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let mut bytes = request.stored_bytes;
    for chunk in &request.chunks {
        bytes = bytes.saturating_add(references::queue_unused(context, chunk, context.log_ms)?);
    }
    if let Some(manifest) = request.manifest {
        manifest::abandon(context, auth, manifest)?;
    }
    Ok(bytes)
}

/// Counts refused bytes against the sender's own tenant, whichever tree they were for. Otherwise any
/// restricted caller could block the owner's uploads. Only tenants with a hard byte quota are tracked.
pub(crate) fn count_refused(
    context: &mut Context<'_, '_>,
    token: &TokenHash,
    bytes: u64,
) -> Result<(), RowsError> {
    let Some(TokenRow { tenant, .. }) = context.read(&keys::token(token))? else { return Ok(()) };
    count_against(context, tenant, bytes)
}

/// Counts refused bytes against `tenant`, if it has a hard byte quota.
pub(crate) fn count_against(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    bytes: u64,
) -> Result<(), RowsError> {
    if bytes == 0 || usage(context.batch, tenant)?.quota.hard_bytes.is_none() {
        return Ok(());
    }
    let row: RefusedRow = context.read(&refused_uploads_key(tenant))?.unwrap_or_default();
    let row = row.at(context.log_ms);
    context
        .batch
        .put(refused_uploads_key(tenant), &RefusedRow { bytes: row.bytes.saturating_add(bytes), ..row });
    Ok(())
}

/// Checks that the caller may upload data that would bring the tree's usage to `usage_after`.
///
/// # Errors
/// `quota_exceeded` while the caller's own tenant has too many refused bytes.
pub(crate) fn check_refused_limit(
    rows: &dyn Rows,
    requester: &Requester,
    usage_after: UsageRow,
) -> OpResult<()> {
    let tenant = requester.restricted_home.unwrap_or(requester.auth.tenant);
    let usage_after = if tenant == requester.auth.tenant { usage_after } else { usage(rows, tenant)? };
    let Some(quota_bytes) = usage_after.quota.hard_bytes else { return Ok(()) };
    let Some(row) = read::<RefusedRow>(rows, &refused_uploads_key(tenant))? else { return Ok(()) };
    let refused_bytes = row.at(log_time(rows)?).sum();
    let limit = quota_bytes.saturating_add(quota_bytes.max(REFUSED_BYTES_MIN));
    if refused_bytes == 0 || bytes(&usage_after).saturating_add(refused_bytes) <= limit {
        return Ok(());
    }
    // The message has no numbers, because not all of a tenant's users may know its usage.
    let text = "your tenant has too much data from refused or interrupted uploads awaiting garbage \
         collection; try again in an hour or two";
    refuse(ErrorCode::QuotaExceeded, text)
}

/// Checks, before bytes are stored, that their commit would not be refused.
///
/// # Errors
/// `quota_exceeded`, `forbidden`; those of [`identify`].
pub fn check_incoming(
    rows: &dyn Rows,
    caller: Caller,
    path: Option<&str>,
    incoming: IncomingBytes,
) -> OpResult<()> {
    let requester = identify(rows, caller)?;
    requester.authorize_now(
        rows,
        path.map_or(RequiredAccess::AnywhereInTree(Relation::EDITOR), RequiredAccess::Write),
    )?;
    require_write(&requester.auth)?;
    let tenant = requester.auth.tenant;
    if let Some(path) = path {
        directory_quota::admit_put(&TreeView::new(rows, tenant)?, tenant, path, Some(incoming.bytes))?;
    }
    let usage_before = usage(rows, tenant)?;
    let replaced_bytes = match path.filter(|_| incoming.replaces && usage_before.quota.hard_bytes.is_some()) {
        Some(path) => {
            entry_at(&TreeView::new(rows, tenant)?, tenant, path)?.map_or(0, |row| row.content.size())
        }
        None => 0,
    };
    let usage_after = with_upload(usage_before, replaced_bytes, incoming.bytes);
    let borrower = path.filter(|_| incoming.may_borrow).map(|path| Borrower {
        path,
        bytes: incoming.bytes,
        is_new: false,
    });
    requester.redact(check_hard_limits(rows, tenant, &usage_before, &usage_after, borrower))?;
    check_refused_limit(rows, &requester, usage_after)
}
