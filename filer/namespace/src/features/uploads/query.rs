//! Queries on uploads. Another principal's uploads appear nonexistent, except to the tree's managers.

use std::ops::Range;

use hay_common::ids::{ManifestId, PrincipalId, UploadId};
use hay_common::limits::LIST_PAGE_MAX;
use hay_permissions::Relation;

use super::{load_in_progress, received_totals, upload_not_found};
use crate::access::permissions::{RequiredAccess, authorize_for};
use crate::access::scope::as_uploader;
use crate::command::Caller;
use crate::contents::leaves::refs_number;
use crate::limits::{LIST_PAGE_BYTES_MAX, UPLOAD_PAGE_CHUNKS};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Family, Key};
use crate::schema::uploads::{self, UploadDoneRow, UploadKey, UploadRow};
use crate::schema::values::{RefsRow, Row, TokenRow};

pub use hay_metadata::uploads::{ChunksPage, Run};

/// An upload in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    pub id: UploadId,
    /// The principal that started the upload.
    pub started_by: PrincipalId,
    pub row: UploadRow,
    /// Chunks received so far.
    pub chunks: u32,
    /// Their total size.
    pub bytes: u64,
}

/// The state of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadState {
    /// In progress.
    Open(Box<Upload>),
    /// Completed.
    Done(Box<UploadDoneRow>),
}

fn authorize_uploader(rows: &dyn Rows, caller: Caller) -> OpResult<TokenRow> {
    let auth = authorize_for(rows, caller, RequiredAccess::AnywhereInTree(Relation::EDITOR))?;
    Ok(as_uploader(caller.scope, &auth))
}

/// Returns one of the caller's uploads.
///
/// # Errors
/// `not_found`, also if the upload belongs to another principal.
pub fn find(rows: &dyn Rows, caller: Caller, id: UploadId) -> OpResult<UploadState> {
    let auth = authorize_uploader(rows, caller)?;
    let upload_key = UploadKey { tenant: auth.tenant, principal: auth.principal, id };
    if let Some(row) = read::<UploadRow>(rows, &upload_key.upload())? {
        return Ok(UploadState::Open(Box::new(with_totals(rows, &upload_key, row)?)));
    }
    match read(rows, &upload_key.done())? {
        Some(done) => Ok(UploadState::Done(Box::new(done))),
        None => upload_not_found(),
    }
}

/// Lists the caller's uploads in progress in a tree, up to `limit` and the page size limit. Also returns
/// whether there are more.
pub fn list(
    rows: &dyn Rows,
    caller: Caller,
    after: Option<UploadId>,
    limit: usize,
) -> OpResult<(Vec<Upload>, bool)> {
    let auth = authorize_uploader(rows, caller)?;
    let after = after.map(|id| UploadKey { tenant: auth.tenant, principal: auth.principal, id });
    page(rows, uploads::uploads(auth.tenant, Some(auth.principal)), after, limit)
}

/// Lists all uploads in progress in a tree for its managers, since they count against its quota. `after` is
/// the principal and id of the last upload on the previous page.
///
/// # Errors
/// `forbidden` or `not_found` for other callers.
pub fn list_all(
    rows: &dyn Rows,
    caller: Caller,
    after: Option<(PrincipalId, UploadId)>,
    limit: usize,
) -> OpResult<(Vec<Upload>, bool)> {
    let tenant = authorize_for(rows, caller, RequiredAccess::Manage)?.tenant;
    let after = after.map(|(principal, id)| UploadKey { tenant, principal, id });
    page(rows, uploads::uploads(tenant, None), after, limit)
}

fn page(
    rows: &dyn Rows,
    mut range: Range<Key>,
    after: Option<UploadKey>,
    limit: usize,
) -> OpResult<(Vec<Upload>, bool)> {
    let limit = limit.clamp(1, LIST_PAGE_MAX);
    if let Some(last) = after {
        range.start = [last.upload().as_slice(), &[0]].concat();
    }
    let (mut found, mut bytes, mut more) = (Vec::new(), 0, false);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if found.len() == limit || bytes >= LIST_PAGE_BYTES_MAX {
            more = true;
            return Ok(Walk::Stop);
        }
        bytes += key.len() + value.len();
        let upload_key = UploadKey::in_key(key).ok_or_else(|| RowsError::truncated_key(Family::Upload))?;
        found.push((upload_key, UploadRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    let found = found.into_iter().map(|(upload_key, row)| with_totals(rows, &upload_key, row));
    Ok((found.collect::<Result<_, _>>()?, more))
}

fn with_totals(rows: &dyn Rows, upload_key: &UploadKey, row: UploadRow) -> Result<Upload, RowsError> {
    let (chunks, bytes, _) = received_totals(rows, upload_key)?;
    Ok(Upload { id: upload_key.id, started_by: upload_key.principal, row, chunks, bytes })
}

/// Returns a page of an upload's received chunks, starting at chunk `first_chunk`.
///
/// # Errors
/// As [`find`]; `upload_conflict` if the upload is complete.
pub fn chunks(
    rows: &dyn Rows,
    caller: Caller,
    id: UploadId,
    first_chunk: u32,
    with_chunks: bool,
) -> OpResult<ChunksPage> {
    let auth = authorize_uploader(rows, caller)?;
    let upload_key = UploadKey { tenant: auth.tenant, principal: auth.principal, id };
    load_in_progress(rows, &upload_key)?;
    let mut page = ChunksPage::default();
    let mut scanned = 0;
    let range = keys::refs(upload_key.tenant, upload_key.manifest(), first_chunk)
        ..keys::all_refs(upload_key.tenant, upload_key.manifest()).end;
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let first = refs_number(key)?;
        if scanned >= UPLOAD_PAGE_CHUNKS {
            page.next = Some(first);
            return Ok(Walk::Stop);
        }
        let row = RefsRow::decode(value)?;
        scanned += row.chunks.len();
        add_run(&mut page.runs, first, &row);
        if with_chunks {
            page.chunks.extend(row.chunks);
        }
        Ok(Walk::Continue)
    })?;
    Ok(page)
}

/// Adds a row, whose first chunk has the number `first`, to the runs of consecutive chunks. Extends the last
/// run if the row continues it.
fn add_run(runs: &mut Vec<Run>, first: u32, row: &RefsRow) {
    let (chunks, bytes) = (row.chunks.len() as u32, row.end_offset() - row.offset);
    match runs.last_mut() {
        Some(run) if run.first + run.chunks == first && run.offset + run.bytes == row.offset => {
            run.chunks += chunks;
            run.bytes += bytes;
        }
        _ => runs.push(Run { first, chunks, offset: row.offset, bytes }),
    }
}

/// Whether an unpublished manifest belongs to one of the caller's uploads. A caller may read back what it has
/// sent.
pub(crate) fn is_own(rows: &dyn Rows, auth: &TokenRow, id: ManifestId) -> Result<bool, RowsError> {
    let upload_key = UploadKey { tenant: auth.tenant, principal: auth.principal, id: UploadId(id.0) };
    Ok(rows.get(&upload_key.upload())?.is_some())
}
