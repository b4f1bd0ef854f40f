//! Read-only queries on one snapshot of the rows. The caller's token is checked in the same snapshot as the
//! data.

use hay_common::chunking::Chunking;
use hay_common::encryption::RequiredEncryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId, SessionId, TenantId};
use hay_common::model::{EntryInfo, LocatedChunk};
use hay_metadata::s3::S3Action;
use hay_metadata::undo::{Address, Source};
use hay_permissions::Relation;

use self::locate::{chunks_from, chunks_of};
use crate::access::authentication::{authenticate, require_write};
use crate::access::buckets::Denials;
use crate::access::invitation::check_not_reserved;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::access::scope;
use crate::command::{Caller, CrossTenantRead, Idempotency, NewContent, PutFile, TokenHash};
use crate::contents::cross_tenant::find_shareable_copy;
use crate::contents::gc::{Garbage, garbage};
use crate::contents::imports::check_import_readable;
use crate::contents::references::{self, live_reference};
use crate::contents::reuse::{ExistingCopy, existing_copy};
use crate::contents::staged::staging_totals;
use crate::contents::{chunking, directory_quota, encryption, quota};
use crate::features::leases::handles::readable_entry;
use crate::features::refused::check_refused_limit;
use crate::features::session::{IdempotencyState, is_answered, lookup_idempotency, previous_put_answer};
use crate::features::uploads;
use crate::limits::TENANTS_REPORTED_MAX;
use crate::rows::entry_cache::EntryCache;
use crate::rows::log_state::log_time;
use crate::rows::saved::{SavedView, check_captured, require_set};
use crate::rows::{
    OpResult, Order, Refusal, Rows, RowsError, TreeView, Walk, entry_at, has_marker, read, refuse,
};
use crate::schema::hints::FilePath;
use crate::schema::keys::{self, Family};
use crate::schema::leaves::is_leaf;
use crate::schema::path::EntryPath;
use crate::schema::principals;
use crate::schema::values::{
    Answer, Content, Counters, EntryRow, ManifestRow, ManifestState, PrincipalRow, Row, StagingRow,
    TenantRow, TokenRow, UsageRow,
};
use crate::tree::directory::not_found;
use crate::tree::follow::follow;
use crate::tree::labels::check_stated;
use crate::tree::mirror_fences;
use crate::tree::{audited, put};

pub mod labels;
mod listing;
pub(crate) mod locate;
mod name_search;
mod other_form;
pub mod traits;

pub use hay_metadata::lookup::{ChunkRange, HintUse, ListQuery};
pub use listing::list;
pub use name_search::search;

/// The identity behind a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenInfo {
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
pub fn whoami(rows: &dyn Rows, token: &TokenHash) -> OpResult<TokenInfo> {
    let principal = authenticate(rows, token)?;
    let user: Option<PrincipalRow> = match principal.user {
        Some(_) => read(rows, &principals::principal(principal.tenant, principal.principal))?,
        None => None,
    };
    match read::<TenantRow>(rows, &keys::tenant(principal.tenant))? {
        Some(row) => Ok(TokenInfo { principal, tenant_name: row.name, user: user.map(|row| row.name) }),
        None => {
            Err(RowsError::Contradiction(format!("token refers to missing tenant {}", principal.tenant))
                .into())
        }
    }
}

/// Returns the hard limit on the bytes of the addressed tree. Unlike the usage, it says nothing about other
/// users' files, so it is hidden only from other tenants.
pub fn quota_bytes(rows: &dyn Rows, caller: Caller) -> OpResult<Option<u64>> {
    let requester = identify(rows, caller)?;
    if requester.is_foreign() {
        return Ok(None);
    }
    Ok(quota::usage(rows, requester.auth.tenant)?.quota.hard_bytes)
}

/// The result of checking a put before its bytes are uploaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutCheck {
    /// The tenant whose tree is written.
    pub tenant: TenantId,
    /// The stored reply, if the same request was already applied.
    pub stored_answer: Option<Answer>,
    /// The file is empty, or the tenant has a copy of the content that has no known fault.
    pub needs_no_upload: bool,
    /// That copy.
    pub existing: Option<Box<ExistingCopy>>,
    /// The mode and secret with which to encrypt uploaded bytes.
    pub seal: Option<RequiredEncryption>,
    /// The chunking policy. Looked up only if the content is not yet known.
    pub chunking: Chunking,
    /// A reply is stored under this `Idempotency-Key`. Until the content has been read, it is unknown whether
    /// that reply was for the same request.
    pub is_key_used: bool,
}

impl PutCheck {
    fn stored_answer(tenant: TenantId, answer: Answer) -> Self {
        let (chunking, is_key_used) = (Chunking::default(), true);
        Self {
            tenant,
            stored_answer: Some(answer),
            needs_no_upload: false,
            existing: None,
            seal: None,
            chunking,
            is_key_used,
        }
    }
}

/// What is known about a put's content before it is uploaded.
#[derive(Debug, Clone, Copy, Default)]
pub struct ContentHint<'k> {
    /// The complete content, if the gateway has already read it.
    pub known: Option<&'k NewContent>,
    /// The declared length in bytes.
    pub size: Option<u64>,
}

impl<'k> From<Option<&'k NewContent>> for ContentHint<'k> {
    fn from(known: Option<&'k NewContent>) -> Self {
        Self { known, size: None }
    }
}

/// Checks the known parts of a put: token, permission, path, preconditions, quota and `Idempotency-Key`.
/// `sequence_id` is the session and sequence number of the put, so that a retry gets the stored reply.
///
/// # Errors
/// Any error with which the commit would currently fail.
pub fn check_put<'k>(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    request: &PutFile,
    hint: impl Into<ContentHint<'k>>,
    sequence_id: Option<(SessionId, u64)>,
) -> OpResult<PutCheck> {
    let caller: Caller = caller.into();
    let requester = identify(rows, caller)?;
    let auth = requester.auth;
    let tenant = auth.tenant;
    let ContentHint { known, size } = hint.into();
    scope::check_put(&caller, tenant, &request.path, known, size)?;
    // Check this first, as when applying a command. The put's own effect could make its retry look forbidden.
    if let Some((session, sequence)) = sequence_id
        && let Some(answer) = previous_put_answer(rows, session, sequence)?
    {
        return Ok(PutCheck::stored_answer(tenant, answer));
    }
    let mut is_key_used = false;
    if let Some(idempotency) = &request.idempotency {
        let log_ms = log_time(rows)?;
        if idempotency.fingerprint == Idempotency::UNKNOWN_FINGERPRINT {
            is_key_used = is_answered(rows, &auth, &idempotency.key, log_ms)?;
        } else if let IdempotencyState::Answered(answer) =
            lookup_idempotency(rows, &auth, idempotency, log_ms)?
        {
            return Ok(PutCheck::stored_answer(tenant, answer));
        }
    }
    requester.authorize_now(rows, RequiredAccess::Write(&request.path))?;
    require_write(&auth)?;
    let tree = TreeView::new(rows, tenant)?;
    check_not_reserved(&tree, &requester, &request.path)?;
    Denials::new(&tree, &requester).check(S3Action::PutObject, &request.path, None)?;
    check_stated(&tree, &requester, &request.path, request.labels.as_deref())?;
    let target = requester.redact(put::check_target(&tree, tenant, request))?;
    let size = match known {
        Some(NewContent::Chunk(chunk_ref)) => Some(u64::from(chunk_ref.chunk.size)),
        Some(NewContent::Empty) => Some(0),
        Some(NewContent::Manifest { .. }) | None => size,
    };
    let chunking = match known {
        None => chunking::policy_for(rows, tenant, &request.path, size)?,
        // A known content is a single chunk.
        Some(_) => Chunking::default(),
    };
    let target_state = (target.existing.as_ref(), target.missing.len());
    // A retry needs no more quota if its first attempt was applied.
    if !is_key_used {
        mirror_fences::admit(&tree, tenant, &request.path, mirror_fences::stated_run(&caller, &auth))?;
        directory_quota::admit_put(&tree, tenant, &request.path, size)?;
        let usage_after = requester.redact(quota::admit(
            rows,
            tenant,
            target_state.0,
            target_state.1,
            size,
            chunking,
            None,
        ))?;
        if size != Some(0) {
            check_refused_limit(rows, &requester, usage_after)?;
        }
    }
    let chunk = match known {
        Some(NewContent::Chunk(chunk_ref)) => Some((&chunk_ref.chunk.hash, chunk_ref.chunk.size)),
        _ => None,
    };
    // `seal` is the encryption mode and secret for the bytes to upload.
    let (exists, seal) = encryption::query::prepare_write(&tree, tenant, Some(&request.path), chunk)?;
    // Restricted callers must not learn which contents the tenant has.
    let is_known_stored = exists && requester.restricted_home.is_none();
    let needs_no_upload = is_known_stored || matches!(known, Some(NewContent::Empty));
    let existing = match chunk.filter(|_| is_known_stored) {
        Some((hash, _)) => existing_copy(rows, tenant, hash)?.map(Box::new),
        None => None,
    };
    Ok(PutCheck { tenant, stored_answer: None, needs_no_upload, existing, seal, chunking, is_key_used })
}

/// Returns an entry with some of its chunks. A range past the end of the file gives no chunks and no error. A
/// path through a link returns the target's entry under the requested path, with the target's location.
///
/// # Errors
/// `unauthenticated`, `invalid_path`, `not_found`, `is_directory`, `not_directory`; those of
/// [`crate::tree::follow::follow`].
pub fn resolve(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    path: &str,
    request: ChunkRange,
) -> OpResult<(EntryInfo, Vec<LocatedChunk>)> {
    resolve_reporting_hints(rows, caller.into(), path, request, &|_| ())
        .map(|found| (found.entry, found.chunks))
}

/// The result of [`resolve_reporting_hints`].
pub struct Resolution {
    pub entry: EntryInfo,
    pub chunks: Vec<LocatedChunk>,
    /// What the audit log must have before the caller gets the chunks.
    pub audited_read: Option<CrossTenantRead>,
}

/// Like [`resolve`], and calls `report` for a file whose location hint it finds to be missing or stale.
///
/// # Errors
/// As [`resolve`].
pub fn resolve_reporting_hints(
    rows: &dyn Rows,
    caller: Caller,
    path: &str,
    request: ChunkRange,
    report: &dyn Fn(FilePath),
) -> OpResult<Resolution> {
    resolve_exact(rows, caller, path, request, report)
        .map_err(|refusal| other_form::with_hint(rows, caller, path, refusal))
}

fn resolve_exact(
    rows: &dyn Rows,
    caller: Caller,
    path: &str,
    request: ChunkRange,
    report: &dyn Fn(FilePath),
) -> OpResult<Resolution> {
    let requester = identify(rows, caller)?;
    scope::check_read(&caller, requester.auth.tenant, path)?;
    let cache = EntryCache::new(rows);
    let rows: &dyn Rows = if requester.has_cached_access(rows, &Address::parse(path)) {
        rows
    } else {
        requester.authorize_now(&cache, RequiredAccess::Read(path))?;
        &cache
    };
    let tenant = requester.auth.tenant;
    let home = if caller.tree.is_some() { authenticate(rows, &caller.token)?.tenant } else { tenant };
    let tree = TreeView::new(rows, tenant)?;
    if let Some((source, original)) = Source::split(path) {
        let original = EntryPath::stored(original)?;
        return match readable_entry(&tree, &requester.auth, path)?.filter(|entry| !entry.is_link()) {
            Some(entry) => with_chunks(&tree, &requester, home, path, entry, request, &|_| ()),
            None => not_saved(rows, tenant, &source, original),
        };
    }
    let path = EntryPath::stored(path)?;
    if let Some(entry) = entry_at(&tree, tenant, path.as_str())?.filter(|entry| !entry.is_link()) {
        return with_chunks(&tree, &requester, home, path.as_str(), entry, request, report);
    }
    let Some(target) = follow(rows, caller, &requester, path)? else {
        return not_found(&tree, tenant, path);
    };
    let target_tree = TreeView::new(rows, target.tenant())?;
    let file = target.entry(&target_tree)?;
    let found = with_chunks(&target_tree, &target.requester, home, &target.path, file, request, report)?;
    let link = Some(Box::new(target.target(rows)?));
    Ok(Resolution { entry: EntryInfo { path: path.as_str().to_owned(), link, ..found.entry }, ..found })
}

/// Returns the error that explains why an address has no entry.
fn not_saved<T>(rows: &dyn Rows, tenant: TenantId, source: &Source, path: EntryPath<'_>) -> OpResult<T> {
    if matches!(source, Source::Version(_)) {
        return refuse(
            ErrorCode::NotFound,
            format!("{source} of {:?} does not exist or is a delete marker", path.as_str()),
        );
    }
    let set = require_set(rows, tenant, source)?;
    check_captured(&set)?;
    match not_found(&SavedView::of(rows, tenant, "", &set), tenant, path) {
        Err(Refusal::Failure(Failure { code: ErrorCode::NotFound, .. })) => refuse(
            ErrorCode::NotFound,
            format!(
                "{:?} not found in {source}, whose entries have their complete original paths",
                path.as_str()
            ),
        ),
        other => other,
    }
}

/// `home` is the caller's own tenant.
fn with_chunks(
    rows: &TreeView<'_>,
    requester: &Requester,
    home: TenantId,
    path: &str,
    entry: EntryRow,
    request: ChunkRange,
    report: &dyn Fn(FilePath),
) -> OpResult<Resolution> {
    check_import_readable(rows, entry.source_share(), requester.is_foreign())?;
    if entry.content != Content::Directory {
        Denials::new(rows, requester).check(S3Action::GetObject, path, Some(&entry))?;
    } else if has_marker(&entry)
        && Denials::new(rows, requester).denies(S3Action::GetObject, path, Some(&entry))?
    {
        // A folder marker is an object, so the denial covers its metadata.
        return Ok(Resolution {
            entry: redact_entry(entry.into_info(path.to_owned()), true),
            chunks: Vec::new(),
            audited_read: None,
        });
    }
    let tenant = requester.auth.tenant;
    let chunks = chunks_of(rows, tenant, path, &entry, request, report)?;
    let is_audited = request.count > 0
        && entry.content != Content::Directory
        && (home != tenant || audited::covers(rows, tenant, path)?);
    let audited_read =
        is_audited.then(|| CrossTenantRead { tree: tenant, path: path.to_owned(), entry: entry.id });
    Ok(Resolution { entry: entry.into_info(path.to_owned()), chunks, audited_read })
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
) -> OpResult<Vec<LocatedChunk>> {
    let caller: Caller = caller.into();
    let requester = identify(rows, caller)?;
    let tenant = requester.auth.tenant;
    // A shared leaf does not record which files use it, so access to it cannot be checked.
    let row = if is_leaf(id) { None } else { read::<ManifestRow>(rows, &keys::manifest(tenant, id))? };
    let exists = row.as_ref().is_some_and(|row| matches!(row.state, ManifestState::Published { .. }));
    let access = requester.authorize_now(rows, RequiredAccess::AnywhereInTree(Relation::VIEWER));
    // A deleted file's grants are removed with it, which must not be reported as a revocation.
    if exists {
        access.map_err(as_forbidden)?
    } else {
        access?
    };
    check_import_readable(rows, row.and_then(|row| row.source_share), requester.is_foreign())?;
    // A token that may not read gets only the manifests of its own uploads.
    let may_read = caller.scope.is_none_or(|scope| scope.access.may_read());
    let uploader = scope::as_uploader(caller.scope, &requester.auth);
    match row.filter(|_| may_read || !exists).map(|row| row.state) {
        Some(ManifestState::Published { chunk_count, .. }) if first_number < chunk_count => {
            chunks_from(rows, tenant, id, first_number, count)
        }
        Some(ManifestState::Published { .. }) => Ok(Vec::new()),
        Some(ManifestState::Unpublished { .. }) if uploads::query::is_own(rows, &uploader, id)? => {
            chunks_from(rows, tenant, id, first_number, count)
        }
        Some(ManifestState::Unpublished { .. } | ManifestState::Draining) | None => {
            refuse(ErrorCode::NotFound, format!("manifest {id} not found; its file was deleted or replaced"))
        }
    }
}

/// Turns a denial from `not_found` into `forbidden`. Here `not_found` would mean that the file was deleted,
/// and a gateway then keeps serving the chunks that it already knows for a while. The difference reveals
/// nothing, because manifest ids cannot be guessed.
fn as_forbidden(refusal: Refusal) -> Refusal {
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
pub fn contents_owned(
    rows: &dyn Rows,
    caller: impl Into<Caller>,
    hashes: &[ContentHash],
) -> OpResult<Vec<bool>> {
    let requester = identify(rows, caller)?;
    if requester.restricted_home.is_some() {
        return Ok(vec![false; hashes.len()]);
    }
    let tenant = requester.auth.tenant;
    hashes.iter().map(|hash| Ok(references::live_reference(rows, tenant, hash)?.is_some())).collect()
}

/// Redacts a file that the caller may not read, but must see in order to delete it. The content's identity is
/// hidden. Other tenants never had access, so they do not see its size, media type or user metadata either.
pub(crate) fn redact_entry(info: EntryInfo, is_foreign: bool) -> EntryInfo {
    let info = EntryInfo { content_hash: None, manifest: None, md5: None, ..info };
    match is_foreign {
        true => EntryInfo { size: 0, chunk_count: 0, content_type: None, user_metadata: Vec::new(), ..info },
        false => info,
    }
}

/// Cluster-wide totals and per-tenant usage.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterTotals {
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
pub fn cluster_totals(rows: &dyn Rows) -> Result<ClusterTotals, RowsError> {
    let mut tenants = Vec::new();
    rows.walk(&keys::all(Family::Tenant), Order::Forward, &mut |key, value| {
        let row = TenantRow::decode(value)?;
        if let Some(id) = key.get(1..).and_then(TenantId::from_slice).filter(|_| !row.is_shared_namespace()) {
            tenants.push((id, row.name, UsageRow::default()));
        }
        Ok(if tenants.len() < TENANTS_REPORTED_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    rows.prefetch(tenants.iter().map(|(id, ..)| keys::usage(*id)).collect())?;
    for (id, _, usage) in &mut tenants {
        *usage = read(rows, &keys::usage(*id))?.unwrap_or_default();
    }
    Ok(ClusterTotals {
        counters: read(rows, &keys::counters())?.unwrap_or_default(),
        log_ms: log_time(rows)?,
        tenants,
        garbage: garbage(rows)?,
        staging: staging_totals(rows)?,
    })
}

/// Returns, for each hash, whether the upload can be skipped because some tenant has the content. Always
/// false for restricted callers.
///
/// # Errors
/// `unauthenticated`.
pub fn contents_exist(rows: &dyn Rows, caller: Caller, hashes: &[ContentHash]) -> OpResult<Vec<bool>> {
    let requester = identify(rows, caller)?;
    if requester.restricted_home.is_some() {
        return Ok(vec![false; hashes.len()]);
    }
    let exists = |hash: &ContentHash| {
        Ok(live_reference(rows, requester.auth.tenant, hash)?.is_some()
            || find_shareable_copy(rows, hash)?.is_some())
    };
    hashes.iter().map(exists).collect()
}
