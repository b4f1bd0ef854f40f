//! Per-directory chunking policies (docs/design/contents.md). The filer stores the policies, and gateways
//! do the chunking.

use hay_common::chunking::Chunking;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::CDC_CHUNK_BYTES_MIN;

use crate::access::authentication::require_tenant_access;
use crate::access::permissions::authorize_full;
use crate::command::{Caller, Context};
use crate::contents::policy;
use crate::limits::CHUNKING_POLICIES_MAX;
use crate::rows::{OpResult, Rows, RowsError, read, refuse};
use crate::schema::chunking::{ChunkingRow, chunking};
use crate::schema::keys;
use crate::schema::policy::{DirectoryPolicy, nearest};
use crate::schema::values::{Answer, TokenRow};

pub use hay_metadata::policies::SetChunking;

/// First state-machine version with chunking policies.
pub const SINCE: u8 = 4;

/// Returns the chunking policy for a new file at `path`. `size` is its length in bytes, if known. Most files
/// are too small to be split, and need no lookup.
pub(crate) fn policy_for(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    size: Option<u64>,
) -> Result<Chunking, RowsError> {
    if size.is_some_and(|size| size <= CDC_CHUNK_BYTES_MIN as u64) {
        return Ok(Chunking::Fixed);
    }
    let row: Option<ChunkingRow> = read(rows, &chunking(tenant))?;
    Ok(row.and_then(|row| nearest(&row.directories, path).map(|policy| policy.value)).unwrap_or_default())
}

/// The policy that applies to a path, and all policies of its tree.
pub type ChunkingAtPath = (Option<DirectoryPolicy<Chunking>>, Vec<DirectoryPolicy<Chunking>>);

/// Returns the chunking policy that applies to a path.
///
/// # Errors
/// `unauthenticated`; `forbidden` for users who do not manage their tenant; `not_found` for other tenants.
pub fn at_path(rows: &dyn Rows, caller: Caller, path: &str) -> OpResult<ChunkingAtPath> {
    let auth = authorize_full(rows, caller)?;
    require_tenant_access(&auth)?;
    let ChunkingRow { directories } = read(rows, &chunking(auth.tenant))?.unwrap_or_default();
    Ok((nearest(&directories, path).cloned(), directories))
}

/// Sets a directory's chunking policy. Existing files are not changed.
pub(crate) fn set(context: &mut Context<'_, '_>, auth: &TokenRow, request: &SetChunking) -> OpResult<Answer> {
    let tenant = request.tenant;
    if !context.exists(&keys::tenant(tenant))? {
        return refuse(ErrorCode::NotFound, format!("tenant {tenant} not found"));
    }
    let path = policy::check_directory(context, auth, tenant, &request.path)?;
    let mut row: ChunkingRow = context.read(&chunking(tenant))?.unwrap_or_default();
    let now_ms = context.timestamp_ms();
    policy::set(&mut row.directories, path, request.chunking, now_ms, CHUNKING_POLICIES_MAX)?;
    store_row(context, tenant, &row);
    Ok(Answer::Done)
}

fn store_row(context: &mut Context<'_, '_>, tenant: TenantId, row: &ChunkingRow) {
    match row.directories.is_empty() {
        true => context.batch.remove(chunking(tenant)),
        false => context.batch.put(chunking(tenant), row),
    }
}

/// Moves the policies of a renamed directory to its new path.
pub(crate) fn on_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: &str,
    to: &str,
) -> Result<(), RowsError> {
    if from.ends_with('/')
        && let Some(mut row) = context.read::<ChunkingRow>(&chunking(tenant))?
        && policy::on_rename(&mut row.directories, from, to)
    {
        store_row(context, tenant, &row);
    }
    Ok(())
}

/// Removes the policies of deleted directories.
pub(crate) fn on_delete(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    deleted: &[Vec<u8>],
) -> Result<(), RowsError> {
    if let Some(mut row) = context.read::<ChunkingRow>(&chunking(tenant))?
        && policy::on_delete(&mut row.directories, deleted)
    {
        store_row(context, tenant, &row);
    }
    Ok(())
}

/// Removes all policies of a deleted tenant.
pub(crate) fn on_tenant_deleted(context: &mut Context<'_, '_>, tenant: TenantId) {
    context.batch.remove(chunking(tenant));
}
