//! Read-only queries on one snapshot of the rows. The caller's token is checked in the same snapshot as the
//! data.

use std::collections::HashMap;

use hay_common::chunking::Chunking;
use hay_common::encryption::SealWith;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId, SessionId, ShareId, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX, PATH_BYTES_MAX, REFS_PER_ROW_MAX};
use hay_common::model::{Chunk, EntryInfo, LocatedChunk};
use hay_permissions::Relation;

use super::apply::{Applied, Refusal, authenticate, log_time, may_write, refuse};
use super::collect::{Garbage, garbage};
use super::command::{Caller, Idempotency, NewContent, PutFile, TokenHash};
use super::directory::{entry_at, no_directory_in_the_way, no_file_in_the_way};
use super::manifest::row_before;
use super::moves::Tree;
use super::path::EntryPath;
use super::permissions::{Need, Visitor, visit};
use super::refused::may_send;
use super::rows::{Order, Rows, RowsError, Walk, read};
use super::seen::Seen;
use super::session::{Asked, asked_before, is_answered, put_before};
use super::shares::{is_withdrawn, may_be_read};
use super::staging::{staged_data, staged_sums};
use super::{chunking, content, encryption, leaves, links, put, quota, spaces, uploads};
use crate::limits::{LIST_PAGE_BYTES_MAX, TENANTS_REPORTED_MAX};
use crate::schema::keys::{self, Family};
use crate::schema::leaves::is_leaf;
use crate::schema::people;
use crate::schema::values::{
    Answer, Content, CopyRow, Counters, EntryRow, ManifestRow, ManifestState, OwnRow, PrincipalRow, Row,
    StagingRow, TenantRow, TokenRow, UsageRow,
};

/// The identity behind a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WhoIs {
    pub principal: TokenRow,
    /// The name of its tenant.
    pub tenant_name: String,
    /// The user's name, or `None` for one of the tenant's own keys.
    pub user: Option<String>,
}

/// Identifies the holder of a token.
///
/// # Errors
/// `unauthenticated`.
pub fn whoami(rows: &dyn Rows, token: &TokenHash) -> Applied<WhoIs> {
    let principal = authenticate(rows, token)?;
    let user: Option<PrincipalRow> = match principal.user {
        Some(_) => read(rows, &people::principal(principal.tenant, principal.principal))?,
        None => None,
    };
    match read::<TenantRow>(rows, &keys::tenant(principal.tenant))? {
        Some(row) => Ok(WhoIs { principal, tenant_name: row.name, user: user.map(|row| row.name) }),
        None => Err(RowsError::Contradiction(format!("tenant {} is not there", principal.tenant)).into()),
    }
}

/// The result of checking a put before its bytes are uploaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checked {
    /// The tenant whose tree is written.
    pub tenant: TenantId,
    /// The stored reply, if the same request was already applied.
    pub answered: Option<Answer>,
    /// The put needs no upload, because the file is empty or the tenant already has the content.
    pub needs_no_bytes: bool,
    /// The mode and secret with which to encrypt uploaded bytes.
    pub seal: Option<SealWith>,
    /// The chunking policy. Looked up only if the content is not yet known.
    pub chunking: Chunking,
    /// A request with this `Idempotency-Key` was already answered. It is not yet known whether it was this
    /// one.
    pub was_asked: bool,
}

impl Checked {
    fn answered(tenant: TenantId, answer: Answer) -> Self {
        let (chunking, was_asked) = (Chunking::default(), true);
        Self { tenant, answered: Some(answer), needs_no_bytes: false, seal: None, chunking, was_asked }
    }
}

/// The advance information about a put's content.
#[derive(Debug, Clone, Copy, Default)]
pub struct Coming<'k> {
    /// The complete content, if the gateway has already read it.
    pub known: Option<&'k NewContent>,
    /// The declared length in bytes.
    pub size: Option<u64>,
}

impl<'k> From<Option<&'k NewContent>> for Coming<'k> {
    fn from(known: Option<&'k NewContent>) -> Self {
        Self { known, size: None }
    }
}

/// Checks the known parts of a put: token, permission, path, preconditions, quota and `Idempotency-Key`.
/// `numbered` is the session and sequence number of its commit, so that a retry gets the stored reply.
///
/// # Errors
/// Any error with which the commit would currently fail.
pub fn check_put<'k>(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    wanted: &PutFile,
    coming: impl Into<Coming<'k>>,
    numbered: Option<(SessionId, u64)>,
) -> Applied<Checked> {
    let visitor = visit(rows, caller)?;
    let who = visitor.who;
    let tenant = who.tenant;
    // Check this first, as when applying a command. The put's own effect could make its retry look forbidden.
    if let Some((session, sequence)) = numbered
        && let Some(answer) = put_before(rows, session, sequence)?
    {
        return Ok(Checked::answered(tenant, answer));
    }
    let mut was_asked = false;
    if let Some(wanted) = &wanted.idempotency {
        let log_ms = log_time(rows)?;
        if wanted.fingerprint == Idempotency::OPEN {
            was_asked = is_answered(rows, &who, &wanted.key, log_ms)?;
        } else if let Asked::Answered(answer) = asked_before(rows, &who, wanted, log_ms)? {
            return Ok(Checked::answered(tenant, answer));
        }
    }
    visitor.may_now(rows, Need::Write(&wanted.path))?;
    may_write(&who)?;
    let tree = Tree::of(rows, tenant)?;
    spaces::check_not_reserved(&tree, &visitor, &wanted.path)?;
    let place = visitor.told(put::place(&tree, tenant, wanted))?;
    let Coming { known, size } = coming.into();
    let size = match known {
        Some(NewContent::Chunk(wanted)) => Some(u64::from(wanted.chunk.size)),
        Some(NewContent::Empty) => Some(0),
        Some(NewContent::Manifest { .. }) | None => size,
    };
    let chunking = match known {
        None => chunking::wanted(rows, tenant, &wanted.path, size)?,
        // A known content is a single chunk.
        Some(_) => Chunking::default(),
    };
    let standing = (place.there.as_ref(), place.missing.len());
    // A retry needs no more quota if its first attempt was applied.
    if !was_asked {
        let after = visitor.told(quota::admit(rows, tenant, standing, (size, chunking)))?;
        if size != Some(0) {
            may_send(rows, &visitor, after)?;
        }
    }
    let chunk = match known {
        Some(NewContent::Chunk(wanted)) => Some((&wanted.chunk.hash, wanted.chunk.size)),
        _ => None,
    };
    let (is_there, seal) = encryption::query::coming(rows, tenant, Some(&wanted.path), chunk)?;
    // Restricted callers must not learn which contents the tenant has.
    let is_told = is_there && visitor.guest_of.is_none();
    let needs_no_bytes = is_told || matches!(known, Some(NewContent::Empty));
    Ok(Checked { tenant, answered: None, needs_no_bytes, seal, chunking, was_asked })
}

/// Selects the chunks of a file to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WantedChunks {
    /// Start at the chunk that contains this byte.
    pub offset: u64,
    /// If set, overrides `offset`: start this many bytes before the end of the file.
    pub suffix: Option<u64>,
    /// Maximum number of chunks.
    pub count: u32,
}

/// Returns an entry with some of its chunks. A range past the end of the file gives no chunks and no error. A
/// path through a link returns the target's entry under the requested path, with the target's location.
///
/// # Errors
/// `unauthenticated`, `invalid_path`, `not_found`, `is_directory`, `not_directory`; those of
/// [`links::follow`].
pub fn resolve(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    path: &str,
    wanted: WantedChunks,
) -> Applied<(EntryInfo, Vec<LocatedChunk>)> {
    let caller = caller.into();
    let visitor = visit(rows, caller)?;
    let seen = Seen::of(rows);
    let rows: &dyn Rows = if visitor.is_known_to_see(rows, path) {
        rows
    } else {
        visitor.may_now(&seen, Need::Read(path))?;
        &seen
    };
    let (tenant, path) = (visitor.who.tenant, EntryPath::parse(path)?);
    let tree = Tree::of(rows, tenant)?;
    if let Some(entry) = entry_at(&tree, tenant, path.as_str())?.filter(|entry| !entry.is_link()) {
        return with_chunks(&tree, &visitor, (path, entry), wanted);
    }
    let Some(place) = links::follow(rows, caller, &visitor, path)? else {
        return absent(&tree, tenant, path);
    };
    let there = Tree::of(rows, place.tenant())?;
    let (entry, chunks) = with_chunks(&there, &place.visitor, (path, place.entry(&there)?), wanted)?;
    Ok((EntryInfo { link: Some(Box::new(place.target(rows)?)), ..entry }, chunks))
}

fn with_chunks(
    rows: &dyn Rows,
    visitor: &Visitor,
    (path, entry): (EntryPath<'_>, EntryRow),
    wanted: WantedChunks,
) -> Applied<(EntryInfo, Vec<LocatedChunk>)> {
    may_be_read(rows, entry.came_by(), visitor.is_stranger())?;
    let tenant = visitor.who.tenant;
    let size = entry.content.size();
    let offset = match wanted.suffix {
        Some(suffix) => size.saturating_sub(suffix),
        None => wanted.offset,
    };
    let chunks = match entry.content {
        _ if wanted.count == 0 || offset >= size => Vec::new(),
        Content::Directory | Content::Empty | Content::Link | Content::Mount => Vec::new(),
        Content::Chunk(chunk) => vec![located(rows, tenant, 0, 0, chunk)?],
        Content::Manifest { id, chunk_count, .. } => {
            let number = chunk_at(rows, tenant, (id, chunk_count, size), offset)?;
            chunks_from(rows, tenant, id, number, wanted.count)?
        }
    };
    Ok((entry.into_info(path.as_str().to_owned()), chunks))
}

/// Returns the error that explains why a path has no entry.
pub(super) fn absent<T>(rows: &dyn Rows, tenant: TenantId, path: EntryPath<'_>) -> Applied<T> {
    if path.is_directory() {
        no_file_in_the_way(rows, tenant, path.as_str())?;
    } else {
        no_directory_in_the_way(rows, tenant, path.as_str())?;
    }
    refuse(ErrorCode::NotFound, format!("nothing is at {:?}", path.as_str()))
}

fn located(
    rows: &dyn Rows,
    tenant: TenantId,
    number: u32,
    offset: u64,
    chunk: Chunk,
) -> Applied<LocatedChunk> {
    let own: Option<OwnRow> = read(rows, &keys::own(tenant, &chunk.hash))?;
    let copy: Option<CopyRow> = match own {
        Some(own) => read(rows, &keys::copy(&chunk.hash, own.copy))?,
        None => None,
    };
    match copy {
        Some(row) => {
            let staged = staged_data(rows, &row.copy)?;
            let lock = encryption::lock(rows, tenant, &chunk.hash, &row.copy)?;
            Ok(LocatedChunk { number, offset, chunk, copy: row.copy, staged, lock })
        }
        None => {
            Err(RowsError::Contradiction(format!("content {} is counted on, but has no copy", chunk.hash))
                .into())
        }
    }
}

/// The number of the chunk that holds byte `offset` of a manifest's file.
fn chunk_at(
    rows: &dyn Rows,
    tenant: TenantId,
    manifest: (ManifestId, u32, u64),
    offset: u64,
) -> Result<u32, RowsError> {
    let (id, chunk_count, size) = manifest;
    let broken = || RowsError::Contradiction(format!("manifest {id} does not cover byte {offset}"));
    let (mut low, mut high) = (0u32, chunk_count);
    // Chunks usually have equal sizes, so the first guess is usually right.
    let share = u128::from(offset) * u128::from(chunk_count) / u128::from(size.max(1));
    let mut guess = u32::try_from(share).unwrap_or(u32::MAX);
    while low < high {
        let probe = guess.clamp(low, high - 1);
        let (first, row) = row_before(rows, tenant, id, probe)?.ok_or_else(broken)?;
        if offset < row.offset {
            high = first;
        } else if offset >= row.end_offset() {
            low = first.saturating_add(row.chunks.len() as u32);
        } else {
            let mut end = row.offset;
            for (nth, chunk) in row.chunks.iter().enumerate() {
                end += u64::from(chunk.size);
                if offset < end {
                    return Ok(first + nth as u32);
                }
            }
            return Err(broken());
        }
        guess = low + (high.saturating_sub(low)) / 2;
    }
    Err(broken())
}

/// Returns up to `count` chunks, starting at chunk `number`.
fn chunks_from(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    number: u32,
    count: u32,
) -> Applied<Vec<LocatedChunk>> {
    let count = (count as usize).min(REFS_PER_ROW_MAX);
    let wanted = leaves::chunks_from(rows, tenant, id, number, count)?;
    wanted.into_iter().map(|(this, offset, chunk)| located(rows, tenant, this, offset, chunk)).collect()
}

/// Returns chunks of a manifest in the addressed tree, fewer than `count` at the end of the file.
///
/// # Errors
/// `not_found` if the tenant has no such manifest, or it was removed during the download; `forbidden` if the
/// caller has no access to the tree, or has lost it.
pub fn read_manifest(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    id: ManifestId,
    first_number: u32,
    count: u32,
) -> Applied<Vec<LocatedChunk>> {
    let visitor = visit(rows, caller)?;
    let tenant = visitor.who.tenant;
    // A shared leaf does not record which files use it, so access to it cannot be checked.
    let row = if is_leaf(id) { None } else { read::<ManifestRow>(rows, &keys::manifest(tenant, id))? };
    let is_there = row.as_ref().is_some_and(|row| matches!(row.state, ManifestState::Published { .. }));
    let may = visitor.may_now(rows, Need::Part(Relation::VIEWER));
    // A deleted file's grants are removed with it, which must not be reported as a revocation.
    if is_there {
        may.map_err(shut_out)?
    } else {
        may?
    };
    may_be_read(rows, row.and_then(|row| row.came_by), visitor.is_stranger())?;
    match row.map(|row| row.state) {
        Some(ManifestState::Published { chunk_count, .. }) if first_number < chunk_count => {
            chunks_from(rows, tenant, id, first_number, count)
        }
        Some(ManifestState::Published { .. }) => Ok(Vec::new()),
        Some(ManifestState::Unpublished { .. }) if uploads::query::is_own(rows, &visitor.who, id)? => {
            chunks_from(rows, tenant, id, first_number, count)
        }
        Some(ManifestState::Unpublished { .. } | ManifestState::Draining) | None => {
            refuse(ErrorCode::NotFound, format!("no file has manifest {id}: it was removed or replaced"))
        }
    }
}

/// Turns a denial from `not_found` into `forbidden`. Here `not_found` would mean that the file was deleted,
/// and a gateway then keeps serving the chunks that it already knows for a while. The difference reveals
/// nothing, because manifest ids cannot be guessed.
fn shut_out(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::Failure(Failure { code: ErrorCode::NotFound, message }) => {
            Failure::new(ErrorCode::Forbidden, message).into()
        }
        other => other,
    }
}

/// Returns, for each hash, whether the tenant has a live copy. Always false for restricted callers.
///
/// # Errors
/// `unauthenticated`.
pub fn find_own(rows: &dyn Rows, caller: impl Into<Caller>, hashes: &[ContentHash]) -> Applied<Vec<bool>> {
    let visitor = visit(rows, caller)?;
    if visitor.guest_of.is_some() {
        return Ok(vec![false; hashes.len()]);
    }
    let tenant = visitor.who.tenant;
    hashes.iter().map(|hash| Ok(content::owns(rows, tenant, hash)?.is_some())).collect()
}

/// Selects the entries to list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListQuery {
    /// Empty for the root; otherwise ends in a slash.
    pub directory: String,
    /// Only names in `directory` with this prefix. Contains no slash.
    pub prefix: String,
    /// Include all descendants, not only direct children.
    pub recursive: bool,
    /// Maximum number of entries. 0 selects the default.
    pub limit: usize,
    /// Cursor: start after this path, relative to `directory`.
    pub after: String,
}

/// Returns one page of entries, and whether there are more. A linked directory's entries are listed under the
/// link's path.
///
/// # Errors
/// `unauthenticated`, `invalid_path`, `invalid_argument`, `not_found`, `not_directory`; those of
/// [`links::follow`].
pub fn list(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    query: &ListQuery,
) -> Applied<(Vec<EntryInfo>, bool)> {
    let caller = caller.into();
    let visitor = visit(rows, caller)?;
    visitor.may_now(rows, Need::Read(&query.directory))?;
    let (tenant, directory) = (visitor.who.tenant, EntryPath::directory(&query.directory)?);
    if query.after.len() > PATH_BYTES_MAX {
        return refuse(ErrorCode::InvalidArgument, format!("`after` has at most {PATH_BYTES_MAX} bytes"));
    }
    if query.prefix.len() > PATH_BYTES_MAX || query.prefix.contains(['/', '\0']) {
        let text = "`prefix` is how a name begins: directories belong into the path that is listed";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let tree = Tree::of(rows, tenant)?;
    if entry_at(&tree, tenant, directory.as_str())?.is_some() {
        return Ok(page(&tree, &visitor, query)?);
    }
    let Some(place) = links::follow(rows, caller, &visitor, directory)? else {
        return absent(&tree, tenant, directory);
    };
    let there = Tree::of(rows, place.tenant())?;
    if place.entry(&there)?.content != Content::Directory {
        let text = format!("{:?} is a link to a file, not to a directory", directory.as_str());
        return refuse(ErrorCode::NotDirectory, text);
    }
    let asked = ListQuery { directory: place.path.clone(), ..query.clone() };
    let (mut entries, more) = page(&there, &place.visitor, &asked)?;
    for entry in &mut entries {
        let below = entry.path.strip_prefix(&place.path).unwrap_or(&entry.path);
        entry.path = format!("{}{below}", query.directory);
    }
    Ok((entries, more))
}

/// Lists one page of an existing directory.
fn page(rows: &dyn Rows, visitor: &Visitor, query: &ListQuery) -> Result<(Vec<EntryInfo>, bool), RowsError> {
    let tenant = visitor.who.tenant;
    let limit = match query.limit {
        0 => LIST_PAGE_DEFAULT,
        limit => limit.min(LIST_PAGE_MAX),
    };
    let front = keys::entry(tenant, query.directory.as_bytes());
    let (front_len, mut range) = (front.len(), keys::under([&front, query.prefix.as_bytes()].concat()));
    range.start = start_after(front, query).max(range.start);
    if range.is_empty() {
        return Ok((Vec::new(), false));
    }
    let (mut entries, mut bytes, mut more) = (Vec::new(), 0, false);
    let mut shares: HashMap<ShareId, bool> = HashMap::new();
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let below = key.get(front_len..).unwrap_or_default();
        let slash = below.iter().position(|b| *b == b'/');
        if let Some(slash) = slash.filter(|slash| !query.recursive && slash + 1 < below.len()) {
            // The cursor points inside a subdirectory, so skip the rest of it.
            return Ok(Walk::Seek(past_directory(key, front_len + slash)));
        }
        if entries.len() == limit || bytes >= LIST_PAGE_BYTES_MAX {
            more = true;
            return Ok(Walk::Stop);
        }
        bytes += key.len() + value.len() + 128;
        let path = String::from_utf8_lossy(keys::entry_path(key)).into_owned();
        let entry = EntryRow::decode(value)?;
        let is_closed = match entry.came_by() {
            None => false,
            Some(_) if visitor.is_stranger() => true,
            Some(share) => match shares.get(&share) {
                Some(known) => *known,
                None => *shares.entry(share).or_insert(is_withdrawn(rows, share)?),
            },
        };
        // Restricted callers may not see a link's target.
        let link = if visitor.guest_of.is_none() { links::target_of(rows, &entry)? } else { None };
        let info = EntryInfo { link: link.map(Box::new), ..entry.into_info(path) };
        entries.push(if is_closed { closed(info, visitor.is_stranger()) } else { info });
        Ok(match slash {
            // One seek skips the subdirectory, whatever its size.
            Some(slash) if !query.recursive => Walk::Seek(past_directory(key, front_len + slash)),
            _ => Walk::On,
        })
    })?;
    Ok((entries, more))
}

/// Redacts a file that the caller may not read, but must see in order to delete it. The content's identity is
/// hidden. Other tenants never had access, so they do not see its size, media type or user metadata either.
fn closed(info: EntryInfo, is_stranger: bool) -> EntryInfo {
    let info = EntryInfo { content_hash: None, manifest: None, ..info };
    match is_stranger {
        true => EntryInfo { size: 0, chunk_count: 0, content_type: None, user_metadata: Vec::new(), ..info },
        false => info,
    }
}

/// The first key past all descendants of the directory whose slash is at index `slash`.
fn past_directory(key: &[u8], slash: usize) -> Vec<u8> {
    keys::under(key.get(..=slash).unwrap_or(key).to_vec()).end
}

fn start_after(mut front: Vec<u8>, query: &ListQuery) -> Vec<u8> {
    front.extend_from_slice(query.after.as_bytes());
    if !query.after.is_empty() && query.after.ends_with('/') && !query.recursive {
        return keys::under(front).end;
    }
    // Without a cursor this skips the row of the directory itself.
    front.push(0);
    front
}

/// Cluster-wide totals and per-tenant usage.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Sums {
    /// Totals over all tenants.
    pub counters: Counters,
    /// The log time, in ms.
    pub log_ms: u64,
    /// Each tenant's id, name and usage.
    pub tenants: Vec<(TenantId, String, UsageRow)>,
    /// Garbage collection statistics.
    pub garbage: Garbage,
    /// Staged contents that are not yet in a volume.
    pub staging: StagingRow,
}

/// Returns the cluster-wide totals and per-tenant usage.
pub fn sums(rows: &dyn Rows) -> Result<Sums, RowsError> {
    let mut tenants = Vec::new();
    rows.walk(&keys::all(Family::Tenant), Order::Forward, &mut |key, value| {
        let row = TenantRow::decode(value)?;
        if let Some(id) = key.get(1..).and_then(TenantId::from_slice).filter(|_| !row.is_space()) {
            tenants.push((id, row.name, UsageRow::default()));
        }
        Ok(if tenants.len() < TENANTS_REPORTED_MAX { Walk::On } else { Walk::Stop })
    })?;
    for (id, _, usage) in &mut tenants {
        *usage = read(rows, &keys::usage(*id))?.unwrap_or_default();
    }
    Ok(Sums {
        counters: read(rows, &keys::counters())?.unwrap_or_default(),
        log_ms: log_time(rows)?,
        tenants,
        garbage: garbage(rows)?,
        staging: staged_sums(rows)?,
    })
}
