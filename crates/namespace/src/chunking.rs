//! How files are cut into chunks, by directory (docs/design/large-files.md). The filer says what is wanted where; gateways cut.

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

/// From this version of what commands do on there is this.
pub const SINCE: u8 = 4;

/// Says how files are cut that come to a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetChunking {
    /// The tenant or the shared namespace in whose tree it is.
    pub tenant: TenantId,
    /// Empty for the root, else with a slash at the end.
    pub path: String,
    /// `None`: as in the directory above.
    pub chunking: Option<Chunking>,
}

/// How a file is to be cut that comes to a path. `size`: its bytes, if that is known. Few are large enough to be cut at all.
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

/// What is said of a path, and all that is said in its tree.
pub type ChunkingAtPath = (Option<Said<Chunking>>, Vec<Said<Chunking>>);

/// What holds at a path.
///
/// # Errors
/// `unauthenticated`; `forbidden` to users who do not manage their tenant; `not_found` to guests.
pub fn at_path(rows: &dyn Rows, caller: Caller, path: &str) -> Applied<ChunkingAtPath> {
    let who = enter(rows, caller)?;
    acts_for_tenant(&who)?;
    let ChunkingRow { directories } = read(rows, &chunking(who.tenant))?.unwrap_or_default();
    Ok((nearest(&directories, path).cloned(), directories))
}

/// Says how files are cut that come to a directory. What is there stays as it is.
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

/// What is said of a directory goes with it to its new name.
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

/// Directories of these paths are gone, and what was said of them.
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

/// Forgets what is said of the tree of a tenant that ends.
pub(super) fn end(context: &mut Context<'_, '_>, tenant: TenantId) {
    context.batch.remove(chunking(tenant));
}
