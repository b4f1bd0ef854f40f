//! Accounting for refused and interrupted uploads. Their bytes belong to no file, but occupy disk space until
//! garbage collection. They therefore count against a separate limit for a while, and a tenant that exceeds
//! it cannot upload (docs/design/gateway-and-rpc.md).

use hay_common::error::ErrorCode;
use hay_common::ids::ManifestId;
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_permissions::Relation;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, log_time, may_write, refuse};
use super::command::{Caller, ChunkRef, TokenHash};
use super::directory::entry_at;
use super::moves::Tree;
use super::permissions::{Need, Visitor, visit};
use super::quota::{bytes, usage, within};
use super::rows::{Rows, RowsError, read};
use super::{content, manifest};
use crate::limits::REFUSED_BYTES_MIN;
use crate::schema::keys;
use crate::schema::refused::{RefusedRow, refused};
use crate::schema::values::{Answer, TokenRow, UsageRow};

/// First state-machine version that counts refused uploads.
pub const SINCE: u8 = 4;

/// Discards the stored chunks of a failed upload. The gateway sends no further commands that reference them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Discard {
    /// The upload's unpublished manifest, if it has one.
    pub manifest: Option<ManifestId>,
    /// Bytes that were stored for that manifest.
    pub stored_bytes: u64,
    /// Further stored chunks that are not in the manifest.
    pub chunks: Vec<ChunkRef>,
}

/// Bytes that a gateway is about to store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Coming {
    /// The size as it will count against the quota.
    pub bytes: u64,
    /// Whether the bytes may be the whole file, and so replace the existing file in one commit.
    pub replaces: bool,
}

pub(super) fn discard(
    context: &mut Context<'_, '_>,
    (token, who): (&TokenHash, &TokenRow),
    wanted: &Discard,
) -> Applied<Answer> {
    if wanted.chunks.len() > 2 * REFS_PER_ROW_MAX {
        let text = format!("at most {} chunks are given up at once", 2 * REFS_PER_ROW_MAX);
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let mut bytes = wanted.stored_bytes;
    for chunk in &wanted.chunks {
        bytes = bytes.saturating_add(content::spare(context, chunk, context.log_ms)?);
    }
    if let Some(manifest) = wanted.manifest {
        manifest::abandon(context, who, manifest)?;
    }
    note(context, token, bytes)?;
    Ok(Answer::Abandoned)
}

/// Counts refused bytes against the sender's own tenant, whichever tree they were for. Otherwise any
/// restricted caller could block the owner's uploads. Only tenants with a hard byte quota are tracked.
pub(super) fn note(context: &mut Context<'_, '_>, token: &TokenHash, bytes: u64) -> Result<(), RowsError> {
    let Some(TokenRow { tenant, .. }) = context.read(&keys::token(token))? else { return Ok(()) };
    if bytes == 0 || usage(context.batch, tenant)?.quota.hard_bytes.is_none() {
        return Ok(());
    }
    let row: RefusedRow = context.read(&refused(tenant))?.unwrap_or_default();
    let row = row.at(context.log_ms);
    context.batch.put(refused(tenant), &RefusedRow { bytes: row.bytes.saturating_add(bytes), ..row });
    Ok(())
}

/// Checks that the caller may upload data that would bring the tree's usage to `after`.
///
/// # Errors
/// `quota_exceeded` while the caller's own tenant has too many refused bytes.
pub(super) fn may_send(rows: &dyn Rows, visitor: &Visitor, after: UsageRow) -> Applied<()> {
    let tenant = visitor.guest_of.unwrap_or(visitor.who.tenant);
    let after = if tenant == visitor.who.tenant { after } else { usage(rows, tenant)? };
    let Some(max) = after.quota.hard_bytes else { return Ok(()) };
    let Some(row) = read::<RefusedRow>(rows, &refused(tenant))? else { return Ok(()) };
    let held = row.at(log_time(rows)?).sum();
    let most = max.saturating_add(max.max(REFUSED_BYTES_MIN));
    if held == 0 || bytes(&after).saturating_add(held) <= most {
        return Ok(());
    }
    // The message has no numbers, because not all of a tenant's users may know its usage.
    let text = "too much that your tenant sent was refused or broke off, and takes room until it is removed: try again in an hour or two";
    refuse(ErrorCode::QuotaExceeded, text)
}

/// Checks, before bytes are stored, that their commit would not be refused.
///
/// # Errors
/// `quota_exceeded`, `forbidden`; those of [`visit`].
pub fn may_come(rows: &dyn Rows, caller: Caller, path: Option<&str>, coming: Coming) -> Applied<()> {
    let visitor = visit(rows, caller)?;
    visitor.may_now(rows, path.map_or(Need::Part(Relation::EDITOR), Need::Write))?;
    may_write(&visitor.who)?;
    let tenant = visitor.who.tenant;
    let before = usage(rows, tenant)?;
    let there = match path.filter(|_| coming.replaces && before.quota.hard_bytes.is_some()) {
        Some(path) => entry_at(&Tree::of(rows, tenant)?, tenant, path)?.map_or(0, |row| row.content.size()),
        None => 0,
    };
    let logical_bytes = before.logical_bytes.saturating_sub(there).saturating_add(coming.bytes);
    let after = UsageRow { logical_bytes, ..before };
    visitor.told(within(&before, &after))?;
    may_send(rows, &visitor, after)
}
