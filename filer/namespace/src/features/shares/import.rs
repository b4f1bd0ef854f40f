//! Imports from shares. An import creates entries in the importer's tree that reference the owner's copies.
//!
//! The first commit imports up to [`IMPORT_BATCH_MAX`] files, directories and chunks, so a small import is
//! atomic. For a larger one, the gateway sends further commands in turn, which continue from a progress row.
//! Each file is imported if the share still [offers](super::offer) it when the import reaches it.
//!
//! The client waits anyway, so there is no background job. The filer remembers the progress of 16 imports per tenant.
//! On PostgreSQL, these commands span tenants and block other writes, so they prefetch their rows.

use hay_common::audit::{Action as AuditAction, Event};
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, ImportId, ManifestId, ShareId, TenantId};
use hay_common::limits::PATH_DEPTH_MAX;
use hay_metadata::s3::S3Action;

use super::ImportShared;
use super::offer::{Offer, is_available};
use crate::access::accounts::is_active;
use crate::access::audit;
use crate::access::buckets::Denials;
use crate::access::permissions::Requester;
use crate::command::{AddReferences, ChunkRef, Condition, Context, MakeDirectory, NewContent, PutFile};
use crate::contents::manifest::{self, ImportOrigin};
use crate::contents::{leaves, quota, references};
use crate::features::charging;
use crate::limits::{
    DENIAL_STEPS_PER_FILE, IMPORT_BATCH_MAX, IMPORTS_KEPT_MAX, RENAME_BATCH_BYTES_MAX,
    SHARE_WRONG_PASSWORDS_MAX,
};
use crate::rows::saved::SavedView;
use crate::rows::{OpResult, Order, Refusal, Rows, RowsError, TreeView, Walk, entry_at, refuse};
use crate::schema::charging::{ShareType, Source};
use crate::schema::keys::{self, Key};
use crate::schema::s3;
use crate::schema::shares::{self, ImportRow, ImportTotals, ReferenceRow, ShareRow, SharingAnswer};
use crate::schema::values::{
    Answer, Attribute, Content, EntryRow, ManifestRow, ManifestState, Row, TokenRow,
};
use crate::tree::directory::{check_unused_name, make_directory};
use crate::tree::pending_encryption;
use crate::tree::put;
use crate::tree::saved::addressed_entry;
use crate::tree::versioning::native::import_attributes;

/// Starts an import. A wrong password gives a reply instead of a refusal, because a refusal would roll back
/// the attempt counter.
pub(super) fn begin(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &ImportShared,
) -> OpResult<SharingAnswer> {
    let Some((owner, id, mut share)) = find_share(context, request)? else {
        return refuse(ErrorCode::NotFound, "no share has this reference; it was revoked or never existed");
    };
    if owner == auth.tenant {
        let text = "a tenant cannot import its own share; copy or rename the files instead";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    check_may_import(context, &share, auth.tenant)?;
    if let Some(expected) = &share.password {
        if share.wrong_passwords >= SHARE_WRONG_PASSWORDS_MAX {
            let text =
                "the share is locked after too many wrong passwords; ask its owner for a new reference";
            return refuse(ErrorCode::Forbidden, text);
        }
        match &request.password {
            None => return refuse(ErrorCode::Forbidden, "the share requires a password"),
            Some(given) if !expected.ct_eq(given) => {
                share.wrong_passwords += 1;
                context.batch.put(shares::share(owner, id), &share);
                let remaining = SHARE_WRONG_PASSWORDS_MAX.saturating_sub(share.wrong_passwords);
                return Ok(SharingAnswer::WrongPassword(remaining));
            }
            Some(_) => share.wrong_passwords = 0,
        }
    }
    share.imports += 1;
    context.batch.put(shares::share(owner, id), &share);
    let mut import = new_import(context, auth.tenant, request, owner, id, &share)?;
    import_and_meter(context, auth, request.import, &mut import, &share, request.batch_size)?;
    audit_import(context, auth, id, &share, &import)?;
    if import.next.is_some() {
        store_progress(context, auth.tenant, request.import, &import)?;
    }
    Ok(answer(request.import, &import))
}

/// Applies the next step of an import.
pub(super) fn resume(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    id: ImportId,
    batch_size: u32,
) -> OpResult<SharingAnswer> {
    let key = shares::import(auth.tenant, id);
    let Some(mut import) = context.read::<ImportRow>(&key)? else {
        let text = "import not found; it completed long ago or was evicted by newer imports";
        return refuse(ErrorCode::NotFound, text);
    };
    if import.next.is_some() {
        let is_owner_active = is_active(context.batch, import.owner)?;
        let share = context.read::<ShareRow>(&shares::share(import.owner, import.share))?;
        let Some(share) = share.filter(|_| is_owner_active) else {
            let text =
                "the import is incomplete: the share was revoked, or its owner was deleted or suspended";
            return refuse(ErrorCode::ShareWithdrawn, text);
        };
        if !is_available(context.batch, import.owner, &share)? {
            let text = "the import is incomplete: the shared entry was deleted, renamed or replaced";
            return refuse(ErrorCode::NotFound, text);
        }
        import_and_meter(context, auth, id, &mut import, &share, batch_size)?;
        context.batch.put(key, &import);
    }
    Ok(answer(id, &import))
}

fn answer(import: ImportId, row: &ImportRow) -> SharingAnswer {
    let (is_directory, more) = (row.from.ends_with('/'), row.next.is_some());
    SharingAnswer::Imported { import, totals: row.totals, is_directory, more }
}

/// Finds the share for a reference. Shares of a deleted tenant end with it, although their rows are removed
/// later. Those of a suspended tenant are hidden.
fn find_share(
    context: &Context<'_, '_>,
    request: &ImportShared,
) -> Result<Option<(TenantId, ShareId, ShareRow)>, RowsError> {
    let Some(ReferenceRow { tenant, share }) = context.read(&shares::reference(&request.reference))? else {
        return Ok(None);
    };
    if !is_active(context.batch, tenant)? {
        return Ok(None);
    }
    Ok(context.read(&shares::share(tenant, share))?.map(|row| (tenant, share, row)))
}

fn check_may_import(context: &Context<'_, '_>, share: &ShareRow, tenant: TenantId) -> OpResult<()> {
    if !share.allowed.is_empty() && share.allowed.iter().all(|allowed| allowed.tenant != Some(tenant)) {
        return refuse(ErrorCode::Forbidden, "the share is restricted to other tenants");
    }
    // Use the wall clock if log time lags, so that an expired share does not become valid again after
    // downtime.
    if share.expires_ms.is_some_and(|ms| ms <= context.wall_ms.max(context.log_ms)) {
        return refuse(ErrorCode::ShareEnded, "the share has expired; ask its owner for a new reference");
    }
    if share.max_imports.is_some_and(|max| share.imports >= max) {
        let text = "the share has reached its import limit; ask its owner for a new reference";
        return refuse(ErrorCode::ShareEnded, text);
    }
    Ok(())
}

/// Builds the progress row of a new import. The target path must be free.
fn new_import(
    context: &Context<'_, '_>,
    tenant: TenantId,
    request: &ImportShared,
    owner: TenantId,
    id: ShareId,
    share: &ShareRow,
) -> OpResult<ImportRow> {
    if !is_available(context.batch, owner, share)? {
        let text = "the shared entry was deleted, renamed or replaced; ask its owner for a new reference";
        return refuse(ErrorCode::NotFound, text);
    }
    let file = check_unused_name(context.batch, tenant, &request.target)?;
    Ok(ImportRow {
        owner,
        share: id,
        from: share.path.clone(),
        to: if share.path.ends_with('/') { format!("{file}/") } else { file.to_owned() },
        // `keep` means that importers keep their files after the share is revoked.
        is_revocable: !share.keep,
        started_ms: context.wall_ms,
        next: Some(Vec::new()),
        part: None,
        ids: 0,
        totals: ImportTotals::default(),
    })
}

/// Records the import in the audit logs of both tenants.
fn audit_import(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    id: ShareId,
    share: &ShareRow,
    import: &ImportRow,
) -> Result<(), RowsError> {
    let event = |path: &str, entry| Event {
        entry,
        detail: format!("share {id}"),
        ..audit::new_event(AuditAction::ImportShare, path.to_owned())
    };
    audit::record_share(context, auth, auth.tenant, Some(import.owner), event(&import.to, None))?;
    audit::record_share(context, auth, import.owner, None, event(&share.path, Some(share.entry)))
}

/// Stores the progress of an unfinished import. At the limit, evicts a completed import, or else the oldest.
fn store_progress(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ImportId,
    import: &ImportRow,
) -> Result<(), RowsError> {
    // Each element is (is unfinished, start time, key), so the minimum is the import to evict.
    let mut others: Vec<(bool, u64, Key)> = Vec::new();
    context.batch.walk(&shares::imports(tenant), Order::Forward, &mut |key, value| {
        let row = ImportRow::decode(value)?;
        others.push((row.next.is_some(), row.started_ms, key.to_vec()));
        Ok(Walk::Continue)
    })?;
    if others.len() >= IMPORTS_KEPT_MAX
        && let Some((.., key)) = others.into_iter().min()
    {
        context.batch.remove(key);
    }
    context.batch.put(shares::import(tenant, id), import);
    Ok(())
}

/// Imports the next entries, and meters their bytes for both tenants.
fn import_and_meter(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    id: ImportId,
    import: &mut ImportRow,
    share: &ShareRow,
    batch_size: u32,
) -> OpResult<()> {
    let share_type = if share.allowed.is_empty() { ShareType::Public } else { ShareType::Explicit };
    let bytes_before = import.totals.bytes;
    let remaining = batch_size.clamp(1, IMPORT_BATCH_MAX) as usize;
    advance(context, auth, &mut Step { id, import, share, share_type, remaining })?;
    let bytes = import.totals.bytes.saturating_sub(bytes_before);
    Ok(charging::record_import(context, import.owner, auth.tenant, bytes)?)
}

/// An import while one command advances it.
struct Step<'i> {
    id: ImportId,
    import: &'i mut ImportRow,
    share: &'i ShareRow,
    share_type: ShareType,
    /// How many more entries and chunks the command may import.
    remaining: usize,
}

/// Imports the next entries and advances the cursor.
fn advance(context: &mut Context<'_, '_>, auth: &TokenRow, step: &mut Step<'_>) -> OpResult<()> {
    let (found, more) = next_entries(context.batch, step)?;
    context.batch.prefetch(prefetch_keys(step.import, auth.tenant, &found))?;
    for Found { relative_path, entry, is_offered } in found {
        step.import.next = Some(relative_path.clone());
        if step.remaining == 0 {
            return Ok(());
        }
        let path = format!("{}{}", step.import.to, String::from_utf8_lossy(&relative_path));
        let is_complete = match entry.content {
            content if !is_offered => {
                step.import.totals.skipped += u64::from(content != Content::Directory);
                true
            }
            Content::Directory => import_directory(context, auth, step.id, step.import, path)?,
            _ => import_file(context, auth, step, path, entry)?,
        };
        if !is_complete {
            return Ok(());
        }
        step.remaining = step.remaining.saturating_sub(1);
        step.import.next = Some([relative_path.as_slice(), &[0]].concat());
    }
    if !more {
        step.import.next = None;
        // The owner has deleted or replaced the partly imported file.
        if let Some((_, partial)) = step.import.part.take() {
            manifest::abandon(context, auth, partial)?;
        }
    }
    Ok(())
}

/// An entry at or below the share's path.
struct Found {
    /// Relative to the share.
    relative_path: Vec<u8>,
    entry: EntryRow,
    is_offered: bool,
}

/// The keys to prefetch: the target path of each entry, and both tenants' references to its content.
fn prefetch_keys(import: &ImportRow, tenant: TenantId, found: &[Found]) -> Vec<Key> {
    let mut out = Vec::new();
    for Found { relative_path, entry, .. } in found.iter().filter(|found| found.is_offered) {
        let path = [import.to.as_bytes(), relative_path.as_slice()].concat();
        let file = path.strip_suffix(b"/").unwrap_or(&path);
        out.extend([keys::entry(tenant, file), keys::entry(tenant, &[file, b"/"].concat())]);
        if let Content::Chunk(chunk) = entry.content {
            out.extend([import.owner, tenant].map(|tenant| keys::content_ref(tenant, &chunk.hash)));
        }
    }
    out
}

/// Returns the next entries, and whether there are more.
fn next_entries(rows: &dyn Rows, step: &Step<'_>) -> Result<(Vec<Found>, bool), RowsError> {
    let import = &*step.import;
    let Some(next) = &import.next else { return Ok((Vec::new(), false)) };
    let (mut entries, mut bytes, mut more) = (Vec::new(), 0, false);
    let prefix = keys::entry(import.owner, import.from.as_bytes());
    let end = match import.from.ends_with('/') {
        true => keys::under(prefix.clone()).end,
        false => [prefix.as_slice(), &[0]].concat(),
    };
    let range = [prefix.as_slice(), next].concat()..end;
    let tree = TreeView::new(rows, import.owner)?;
    let view = SavedView::at(&tree, import.owner, &import.from)?;
    view.walk(&range, Order::Forward, &mut |key, value| {
        if entries.len() == step.remaining || bytes >= RENAME_BATCH_BYTES_MAX {
            more = true;
            return Ok(Walk::Stop);
        }
        bytes += key.len() + value.len();
        entries.push((key.get(prefix.len()..).unwrap_or_default().to_vec(), EntryRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    let mut offer = Offer::new(rows, import.owner, step.share)?;
    let mut found = Vec::new();
    for (relative_path, entry) in entries {
        let path = format!("{}{}", import.from, String::from_utf8_lossy(&relative_path));
        let is_offered = offer.includes(&view, &path, &entry)?;
        found.push(Found { relative_path, entry, is_offered });
    }
    Ok((found, more))
}

/// Allocates ids for an entry and its parent directories. No other import uses the same ids.
fn allocate_ids(id: ImportId, import: &mut ImportRow) -> u128 {
    let first_id = id.0.as_u128().wrapping_add(1 + u128::from(import.ids));
    import.ids += 1 + PATH_DEPTH_MAX as u64;
    first_id
}

fn import_directory(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    id: ImportId,
    import: &mut ImportRow,
    path: String,
) -> OpResult<bool> {
    let first_id = allocate_ids(id, import);
    let (entry_id, directory_seed) = (EntryId::from_random(first_id), first_id.wrapping_add(1));
    let request = MakeDirectory { path, entry_id, directory_seed, exist_ok: true, idempotency: None };
    match make_directory(context, auth, &request) {
        Ok(Answer::Directory { created: true, .. }) => import.totals.directories += 1,
        Err(refusal) if !is_below_file(context, auth.tenant, import, &request.path, &refusal)? => {
            return Err(refusal);
        }
        Ok(_) | Err(_) => {}
    }
    Ok(true)
}

/// Whether an entry cannot be imported because a file has the name of its directory. S3 lets the owner have
/// both. The file sorts first, so it is imported, and the directory is skipped with its contents. A conflict
/// with a file that the owner does not have remains an error.
fn is_below_file(
    context: &Context<'_, '_>,
    tenant: TenantId,
    import: &ImportRow,
    path: &str,
    refusal: &Refusal,
) -> Result<bool, RowsError> {
    let is_conflict = matches!(refusal, Refusal::Failure(Failure { code: ErrorCode::NotDirectory, .. }));
    if context.version < s3::SINCE || !is_conflict {
        return Ok(false);
    }
    for (end, _) in path.rmatch_indices('/') {
        let name = path.get(..end).unwrap_or_default();
        let Some(relative_path) = name.strip_prefix(&import.to) else { break };
        if entry_at(context.batch, tenant, name)?.is_some() {
            let source = TreeView::new(context.batch, import.owner)?;
            let file = addressed_entry(&source, import.owner, &[&import.from, relative_path].concat())?;
            return Ok(file.is_some_and(|file| !file.is_link()));
        }
    }
    Ok(false)
}

/// Returns whether the owner's bucket policy lets the importer read the file that is to be stored at `path`.
///
/// # Errors
/// `forbidden` if the importer's own bucket policy denies the write.
fn is_allowed_by_policies(
    context: &Context<'_, '_>,
    auth: &TokenRow,
    import: &ImportRow,
    path: &str,
    entry: &EntryRow,
    remaining: &mut usize,
) -> OpResult<bool> {
    let at_home = Requester { auth: *auth, restricted_home: None, connection: context.details.connection };
    let mut own = Denials::new(context.batch, &at_home);
    own.check(S3Action::PutObject, path, None)?;
    let source = [&import.from, path.get(import.to.len()..).unwrap_or_default()].concat();
    let abroad = Requester {
        auth: TokenRow { tenant: import.owner, ..*auth },
        restricted_home: Some(auth.tenant),
        ..at_home
    };
    let tree = TreeView::new(context.batch, import.owner)?;
    let mut denials = Denials::new(&tree, &abroad);
    let is_hidden = import.from.ends_with('/') && denials.hides(&source)?;
    let is_allowed = !is_hidden && !denials.denies(S3Action::GetObject, &source, Some(entry))?;
    // One unit stays for the file itself.
    let cost = (own.steps + denials.steps) / DENIAL_STEPS_PER_FILE;
    *remaining -= cost.min(remaining.saturating_sub(1));
    Ok(is_allowed)
}

/// Imports a file. Returns whether it is complete, since a large file may take several commands.
fn import_file(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    step: &mut Step<'_>,
    path: String,
    entry: EntryRow,
) -> OpResult<bool> {
    let (first_id, share_type) = (allocate_ids(step.id, step.import), step.share_type);
    let request = PutFile {
        path,
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: EntryId::from_random(first_id),
        directory_seed: first_id.wrapping_add(1),
        content: NewContent::Empty,
        idempotency: None,
        labels: None,
    };
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    let target = match put::check_target(context.batch, auth.tenant, &request) {
        // Keep whatever was stored at the target since the import began, including a link.
        Err(Refusal::Failure(Failure { code: ErrorCode::IsLink, .. })) => None,
        Err(refusal) if is_below_file(context, auth.tenant, step.import, &request.path, &refusal)? => None,
        target => Some(target?).filter(|target| target.existing.is_none()),
    };
    let is_importable = entry.source_share().is_none()
        && !entry.is_link()
        && is_allowed_by_policies(context, auth, step.import, &request.path, &entry, &mut step.remaining)?;
    let Some(target) = target.filter(|_| is_importable) else {
        step.import.totals.skipped += 1;
        return Ok(true);
    };
    let source_share = step.import.is_revocable.then_some(step.import.share);
    let content = match entry.content {
        Content::Directory | Content::Empty | Content::Link | Content::Mount => Content::Empty,
        Content::Chunk(chunk) => {
            references::add_imported_reference(
                context,
                step.import.owner,
                auth.tenant,
                &chunk,
                Source { revocable_share: source_share, share_type },
            )?;
            Content::Chunk(chunk)
        }
        Content::Manifest { id: source_manifest, root, chunk_count, size } => {
            let origin = ImportOrigin { owner: step.import.owner, source_share, share_type };
            let new_manifest = ManifestId::from_random(first_id);
            let Some(id) =
                import_chunks(context, auth, step, &origin, new_manifest, source_manifest, chunk_count)?
            else {
                return Ok(false);
            };
            // The chunks keep the owner's encryption.
            manifest::publish(context, auth.tenant, id, (root, chunk_count, size), Encryption::None)?;
            Content::Manifest { id, root, chunk_count, size }
        }
    };
    let object = import_attributes(context, step.import.owner, &entry, auth.tenant, &content)?;
    let mut attributes = entry.attributes;
    attributes.retain(describes_content);
    attributes.extend(object);
    attributes.extend(source_share.map(Attribute::Imported));
    put::write_entry(context, auth.tenant, &request, target, content, attributes, &usage_before)?;
    pending_encryption::add_file(context, auth.tenant, &request.path, content)?;
    step.import.totals.files += 1;
    step.import.totals.bytes += content.size();
    Ok(true)
}

/// Whether an attribute describes the content and is therefore imported. Attributes of the entry itself stay
/// with the owner.
fn describes_content(attribute: &Attribute) -> bool {
    match attribute {
        Attribute::ContentType(_)
        | Attribute::UserMetadata(_)
        | Attribute::EntityTag { .. }
        | Attribute::Checksum { .. } => true,
        // Grants in the owner's tree must not carry over to the importer's.
        Attribute::HasGrants | Attribute::Imported(_) | Attribute::StoredTarget(_) | Attribute::ReadOnly => {
            false
        }
        // The importer may use another copy than the owner.
        Attribute::LocationHint(_) => false,
        // Only a part of the S3 state is imported.
        Attribute::Object(_) => false,
        Attribute::Implicit
        | Attribute::HasSettings
        | Attribute::FormerGrants(_)
        | Attribute::Placeholder
        | Attribute::Permanent
        | Attribute::BoundUntil(_)
        | Attribute::AcceptedAt(_)
        | Attribute::Arrived(_) => false,
    }
}

/// Starts or continues a manifest with the chunks of the owner's manifest. Returns its id once it is
/// complete.
fn import_chunks(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    step: &mut Step<'_>,
    origin: &ImportOrigin,
    new_manifest: ManifestId,
    source_manifest: ManifestId,
    chunk_count: u32,
) -> OpResult<Option<ManifestId>> {
    let (manifest, mut next) = match step.import.part.take() {
        Some((partial_source, id)) => match context.read::<ManifestRow>(&keys::manifest(auth.tenant, id))? {
            Some(ManifestRow { state: ManifestState::Unpublished { chunks, .. }, .. })
                if partial_source == source_manifest =>
            {
                (id, chunks)
            }
            // The owner has replaced the file in the meantime, or the partial manifest has expired.
            _ => {
                manifest::abandon(context, auth, id)?;
                (new_manifest, 0)
            }
        },
        None => (new_manifest, 0),
    };
    while next < chunk_count {
        if step.remaining == 0 {
            step.import.part = Some((source_manifest, manifest));
            return Ok(None);
        }
        // Take the rest of the row that holds `next`. Leaf deduplication may have changed the rows since the
        // previous command.
        let Some(row) = leaves::row_from(context.batch, origin.owner, source_manifest, next)? else {
            tracing::error!(tenant = %origin.owner, manifest = %source_manifest, next, "manifest has a gap");
            return refuse(
                ErrorCode::Internal,
                "internal error: the shared file's manifest has a gap; see the filer's log",
            );
        };
        let reference_keys =
            |tenant| row.chunks.iter().map(move |chunk| keys::content_ref(tenant, &chunk.hash));
        context.batch.prefetch(reference_keys(origin.owner).chain(reference_keys(auth.tenant)).collect())?;
        let chunks = row.chunks.iter().map(|chunk| ChunkRef { chunk: *chunk, new_copy: None });
        let add = AddReferences {
            manifest,
            first_number: next,
            first_offset: row.offset,
            chunks: chunks.collect(),
        };
        manifest::add(context, auth.tenant, &add, Some(origin))?;
        next += row.chunks.len() as u32;
        step.remaining = step.remaining.saturating_sub(row.chunks.len());
    }
    Ok(Some(manifest))
}
