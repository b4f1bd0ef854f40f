//! Per-directory chunking policies (docs/design/large-files.md). The filer stores the policies, and gateways
//! do the chunking.

use hay_common::chunking::Chunking;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::CUT_BYTES_MIN;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, refuse};
use super::command::Caller;
use super::people::acts_for_tenant;
use super::permissions::enter;
use super::rows::{Rows, RowsError, read};
use super::said;
use crate::limits::CUT_DIRECTORIES_MAX;
use crate::schema::chunking::{ChunkingRow, chunking};
use crate::schema::keys;
use crate::schema::said::{Said, nearest};
use crate::schema::values::{Answer, TokenRow};

/// First state-machine version with chunking policies.
pub const SINCE: u8 = 4;

/// Sets the chunking policy for new files in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetChunking {
    /// The tenant or shared namespace that contains the directory.
    pub tenant: TenantId,
    /// Empty for the root; otherwise ends in a slash.
    pub path: String,
    /// `None` inherits the parent directory's policy.
    pub chunking: Option<Chunking>,
}

/// Returns the chunking policy for a new file at `path`. `size` is its length in bytes, if known. Most files
/// are too small to be split, and need no lookup.
pub(super) fn wanted(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    size: Option<u64>,
) -> Result<Chunking, RowsError> {
    if size.is_some_and(|size| size <= CUT_BYTES_MIN as u64) {
        return Ok(Chunking::Fixed);
    }
    let row: Option<ChunkingRow> = read(rows, &chunking(tenant))?;
    Ok(row.and_then(|row| nearest(&row.directories, path).map(|said| said.how)).unwrap_or_default())
}

/// The policy that applies to a path, and all policies of its tree.
pub type ChunkingAtPath = (Option<Said<Chunking>>, Vec<Said<Chunking>>);

/// Returns the chunking policy that applies to a path.
///
/// # Errors
/// `unauthenticated`; `forbidden` for users who do not manage their tenant; `not_found` for other tenants.
pub fn at_path(rows: &dyn Rows, caller: Caller, path: &str) -> Applied<ChunkingAtPath> {
    let who = enter(rows, caller)?;
    acts_for_tenant(&who)?;
    let ChunkingRow { directories } = read(rows, &chunking(who.tenant))?.unwrap_or_default();
    Ok((nearest(&directories, path).cloned(), directories))
}

/// Sets a directory's chunking policy. Existing files are not changed.
pub(super) fn set(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &SetChunking) -> Applied<Answer> {
    let tenant = wanted.tenant;
    if !context.exists(&keys::tenant(tenant))? {
        return refuse(ErrorCode::NotFound, format!("there is no tenant {tenant}"));
    }
    let path = said::directory(context, who, (tenant, &wanted.path))?;
    let mut row: ChunkingRow = context.read(&chunking(tenant))?.unwrap_or_default();
    let moment = context.moment();
    said::say(&mut row.directories, (path, wanted.chunking), moment, CUT_DIRECTORIES_MAX)?;
    keep(context, tenant, &row);
    Ok(Answer::Done)
}

fn keep(context: &mut Context<'_, '_>, tenant: TenantId, row: &ChunkingRow) {
    match row.directories.is_empty() {
        true => context.batch.remove(chunking(tenant)),
        false => context.batch.put(chunking(tenant), row),
    }
}

/// Moves the policies of a renamed directory to its new path.
pub(super) fn renamed(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (from, to): (&str, &str),
) -> Result<(), RowsError> {
    if from.ends_with('/')
        && let Some(mut row) = context.read::<ChunkingRow>(&chunking(tenant))?
        && said::renamed(&mut row.directories, (from, to))
    {
        keep(context, tenant, &row);
    }
    Ok(())
}

/// Removes the policies of deleted directories.
pub(super) fn removed(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    gone: &[Vec<u8>],
) -> Result<(), RowsError> {
    if let Some(mut row) = context.read::<ChunkingRow>(&chunking(tenant))?
        && said::removed(&mut row.directories, gone)
    {
        keep(context, tenant, &row);
    }
    Ok(())
}

/// Removes all policies of a deleted tenant.
pub(super) fn end(context: &mut Context<'_, '_>, tenant: TenantId) {
    context.batch.remove(chunking(tenant));
}
