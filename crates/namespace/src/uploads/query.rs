//! Queries on uploads. Another principal's uploads appear nonexistent, except to the tree's managers.

use std::ops::Range;

use hay_common::ids::{ManifestId, PrincipalId, UploadId};
use hay_common::limits::LIST_PAGE_MAX;
use hay_common::model::Chunk;
use hay_permissions::Relation;

use super::{arrived, open, unknown};
use crate::apply::Applied;
use crate::command::Caller;
use crate::limits::{LIST_PAGE_BYTES_MAX, UPLOAD_PAGE_CHUNKS};
use crate::manifest::refs_number;
use crate::permissions::{Need, enter_for};
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Family, Key};
use crate::schema::uploads::{self, Place, UploadDoneRow, UploadRow};
use crate::schema::values::{RefsRow, Row, TokenRow};

/// An upload in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    pub id: UploadId,
    /// The principal that started the upload.
    pub begun_by: PrincipalId,
    pub row: UploadRow,
    /// Chunks received so far.
    pub chunks: u32,
    /// Their total size.
    pub bytes: u64,
}

/// The state of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// In progress.
    Open(Box<Upload>),
    /// Completed.
    Done(Box<UploadDoneRow>),
}

/// A run of consecutive chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The number of the first chunk.
    pub first: u32,
    /// Number of chunks.
    pub chunks: u32,
    /// The byte offset of the first chunk in the file.
    pub offset: u64,
    /// Total size of the chunks.
    pub bytes: u64,
}

/// A page of an upload's received chunks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ChunksPage {
    /// In file order.
    pub runs: Vec<Run>,
    /// The individual chunks, if requested.
    pub chunks: Vec<Chunk>,
    /// The chunk number at which the next page starts.
    pub next: Option<u32>,
}

fn caller_of(rows: &dyn Rows, caller: Caller) -> Applied<TokenRow> {
    enter_for(rows, caller, Need::Part(Relation::EDITOR))
}

/// Returns one of the caller's uploads.
///
/// # Errors
/// `not_found`, also if the upload belongs to another principal.
pub fn find(rows: &dyn Rows, caller: Caller, id: UploadId) -> Applied<Found> {
    let who = caller_of(rows, caller)?;
    let place = Place { tenant: who.tenant, principal: who.principal, id };
    if let Some(row) = read::<UploadRow>(rows, &place.upload())? {
        return Ok(Found::Open(Box::new(with_sums(rows, &place, row)?)));
    }
    match read(rows, &place.done())? {
        Some(done) => Ok(Found::Done(Box::new(done))),
        None => unknown(),
    }
}

/// Lists the caller's uploads in progress in a tree, up to `limit` and the page size limit. Also returns
/// whether there are more.
pub fn list(
    rows: &dyn Rows,
    caller: Caller,
    after: Option<UploadId>,
    limit: usize,
) -> Applied<(Vec<Upload>, bool)> {
    let who = caller_of(rows, caller)?;
    let after = after.map(|id| Place { tenant: who.tenant, principal: who.principal, id });
    page(rows, uploads::uploads(who.tenant, Some(who.principal)), after, limit)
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
) -> Applied<(Vec<Upload>, bool)> {
    let tenant = enter_for(rows, caller, Need::Manage)?.tenant;
    let after = after.map(|(principal, id)| Place { tenant, principal, id });
    page(rows, uploads::uploads(tenant, None), after, limit)
}

fn page(
    rows: &dyn Rows,
    mut range: Range<Key>,
    after: Option<Place>,
    limit: usize,
) -> Applied<(Vec<Upload>, bool)> {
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
        let place = Place::in_key(key).ok_or_else(|| RowsError::cut_short(Family::Upload))?;
        found.push((place, UploadRow::decode(value)?));
        Ok(Walk::On)
    })?;
    let found = found.into_iter().map(|(place, row)| with_sums(rows, &place, row));
    Ok((found.collect::<Result<_, _>>()?, more))
}

fn with_sums(rows: &dyn Rows, place: &Place, row: UploadRow) -> Result<Upload, RowsError> {
    let (chunks, bytes, _) = arrived(rows, place)?;
    Ok(Upload { id: place.id, begun_by: place.principal, row, chunks, bytes })
}

/// Returns a page of an upload's received chunks, starting at chunk `from`.
///
/// # Errors
/// As [`find`]; `upload_conflict` if the upload is complete.
pub fn chunks(
    rows: &dyn Rows,
    caller: Caller,
    (id, from): (UploadId, u32),
    with_chunks: bool,
) -> Applied<ChunksPage> {
    let who = caller_of(rows, caller)?;
    let place = Place { tenant: who.tenant, principal: who.principal, id };
    open(rows, &place)?;
    let mut page = ChunksPage::default();
    let mut seen = 0;
    let range =
        keys::refs(place.tenant, place.manifest(), from)..keys::all_refs(place.tenant, place.manifest()).end;
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let first = refs_number(key)?;
        if seen >= UPLOAD_PAGE_CHUNKS {
            page.next = Some(first);
            return Ok(Walk::Stop);
        }
        let row = RefsRow::decode(value)?;
        seen += row.chunks.len();
        add_run(&mut page.runs, first, &row);
        if with_chunks {
            page.chunks.extend(row.chunks);
        }
        Ok(Walk::On)
    })?;
    Ok(page)
}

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
pub(crate) fn is_own(rows: &dyn Rows, who: &TokenRow, id: ManifestId) -> Result<bool, RowsError> {
    let place = Place { tenant: who.tenant, principal: who.principal, id: UploadId(id.0) };
    Ok(rows.get(&place.upload())?.is_some())
}
