//! Questions about uploads. Whose they are not, hears that they are not there, unless he manages the tree.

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

/// An upload that is under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upload {
    /// Which.
    pub id: UploadId,
    /// Who has begun it.
    pub begun_by: PrincipalId,
    /// What was said of it.
    pub row: UploadRow,
    /// Chunks that have come.
    pub chunks: u32,
    /// Their bytes.
    pub bytes: u64,
}

/// What is known of an upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// It is under way.
    Open(Box<Upload>),
    /// It is complete.
    Done(Box<UploadDoneRow>),
}

/// Chunks that stand one behind the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The number of the first.
    pub first: u32,
    /// How many.
    pub chunks: u32,
    /// Where the first begins in the file.
    pub offset: u64,
    /// Bytes of all.
    pub bytes: u64,
}

/// A page of what has come of an upload.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ChunksPage {
    /// In the order of the file.
    pub runs: Vec<Run>,
    /// The chunks themselves, where they were asked for.
    pub chunks: Vec<Chunk>,
    /// The number from which the next page goes on.
    pub next: Option<u32>,
}

fn caller_of(rows: &dyn Rows, caller: Caller) -> Applied<TokenRow> {
    enter_for(rows, caller, Need::Part(Relation::EDITOR))
}

/// One upload of the caller's.
///
/// # Errors
/// `not_found`, also where it is another's.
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

/// Those of the caller's that are under way in a tree, at most `limit` and no more than fit an answer, and whether there are more.
///
/// # Errors
/// As for any question.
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

/// Those of everybody that are under way in a tree, for who manages it: what they hold counts against its quota. `after`: who began the last one, and
/// its id.
///
/// # Errors
/// `forbidden` and `not_found` to others.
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

/// What has come of an upload, from chunk `from` on.
///
/// # Errors
/// As [`find`]; `upload_conflict` where it is complete.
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

/// Whether a manifest that no file has is that of an upload of the caller's: he may read what he has sent.
pub(crate) fn is_own(rows: &dyn Rows, who: &TokenRow, id: ManifestId) -> Result<bool, RowsError> {
    let place = Place { tenant: who.tenant, principal: who.principal, id: UploadId(id.0) };
    Ok(rows.get(&place.upload())?.is_some())
}
