//! Imports from shares. An import creates entries in the importer's tree that reference the owner's copies.
//!
//! The first commit imports up to [`IMPORT_AT_ONCE_MAX`] files, directories and chunks, so a small import is
//! atomic. For a larger one, the gateway sends further commands in turn, which continue from a progress row.
//! Each file is imported in the state that it has when the import reaches it.

use hay_common::audit::Action as Deed;
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, ImportId, ManifestId, ShareId, TenantId};
use hay_common::limits::PATH_DEPTH_MAX;

use super::ImportShared;
use crate::apply::{Applied, Context, Refusal, refuse};
use crate::command::{AddReferences, ChunkRef, Condition, MakeDirectory, NewContent, PutFile};
use crate::directory::{entry_at, free_name, make_directory};
use crate::limits::{
    AUDIT_SHARES_KEPT_MAX, IMPORT_AT_ONCE_MAX, IMPORTS_KEPT_MAX, RENAME_AT_ONCE_BYTES,
    SHARE_WRONG_PASSWORDS_MAX,
};
use crate::manifest::{self, Given};
use crate::moves::Tree;
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::charging::{ShareType, Source};
use crate::schema::keys::{self, Key};
use crate::schema::shares::{self, ImportRow, ImportSums, ReferenceRow, ShareRow, SharingAnswer};
use crate::schema::values::{
    Answer, Attribute, Content, EntryRow, ManifestRow, ManifestState, Row, TokenRow,
};
use crate::tenants::is_open;
use crate::{audit, charging, content, leaves, put, quota};

/// Starts an import. A wrong password gives a reply instead of a refusal, because a refusal would roll back
/// the attempt counter.
pub(super) fn begin(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &ImportShared,
) -> Applied<SharingAnswer> {
    let Some((owner, id, mut share)) = behind(context, wanted)? else {
        return refuse(ErrorCode::NotFound, "no share has this reference: it was revoked, or never was");
    };
    if owner == who.tenant {
        let text = "that is shared by the very tenant that would import it: copy or rename it instead";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    lets_in(context, &share, who.tenant)?;
    if let Some(right) = &share.password {
        if share.wrong_passwords >= SHARE_WRONG_PASSWORDS_MAX {
            let text = "too many wrong passwords came with this reference: ask its owner for another one";
            return refuse(ErrorCode::Forbidden, text);
        }
        match &wanted.password {
            None => return refuse(ErrorCode::Forbidden, "this reference takes a password"),
            Some(given) if !right.is(given) => {
                share.wrong_passwords += 1;
                context.batch.put(shares::share(owner, id), &share);
                let left = SHARE_WRONG_PASSWORDS_MAX.saturating_sub(share.wrong_passwords);
                return Ok(SharingAnswer::WrongPassword(left));
            }
            Some(_) => share.wrong_passwords = 0,
        }
    }
    share.imports += 1;
    context.batch.put(shares::share(owner, id), &share);
    let mut import = place(context, who.tenant, wanted, (owner, id, &share))?;
    bring(context, who, (wanted.import, &mut import, &share), wanted.at_once)?;
    tell(context, who, (id, &share), &import)?;
    if import.next.is_some() {
        remember(context, who.tenant, (wanted.import, &import))?;
    }
    Ok(answer(wanted.import, &import))
}

/// Applies the next step of an import.
pub(super) fn go_on(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    id: ImportId,
    at_once: u32,
) -> Applied<SharingAnswer> {
    let key = shares::import(who.tenant, id);
    let Some(mut import) = context.read::<ImportRow>(&key)? else {
        let text = "that import is not under way: it was through long ago, or given up for others";
        return refuse(ErrorCode::NotFound, text);
    };
    if import.next.is_some() {
        let is_there = is_open(context.batch, import.owner)?;
        let share = context.read::<ShareRow>(&shares::share(import.owner, import.share))?;
        let Some(share) = share.filter(|_| is_there) else {
            let text = "its owner is gone or suspended, or has revoked it: only a part has come";
            return refuse(ErrorCode::ShareWithdrawn, text);
        };
        if !still_stands(context, import.owner, &share)? {
            let text = "what was shared was removed, renamed or replaced meanwhile: only a part has come";
            return refuse(ErrorCode::NotFound, text);
        }
        bring(context, who, (id, &mut import, &share), at_once)?;
        context.batch.put(key, &import);
    }
    Ok(answer(id, &import))
}

fn answer(import: ImportId, row: &ImportRow) -> SharingAnswer {
    let (is_directory, more) = (row.from.ends_with('/'), row.next.is_some());
    SharingAnswer::Imported { import, sums: row.sums, is_directory, more }
}

/// Finds the share for a reference. Shares of a deleted tenant end with it, although their rows are removed
/// later. Those of a suspended tenant are hidden.
fn behind(
    context: &Context<'_, '_>,
    wanted: &ImportShared,
) -> Result<Option<(TenantId, ShareId, ShareRow)>, RowsError> {
    let Some(ReferenceRow { tenant, share }) = context.read(&shares::reference(&wanted.reference))? else {
        return Ok(None);
    };
    if !is_open(context.batch, tenant)? {
        return Ok(None);
    }
    Ok(context.read(&shares::share(tenant, share))?.map(|row| (tenant, share, row)))
}

fn lets_in(context: &Context<'_, '_>, share: &ShareRow, tenant: TenantId) -> Applied<()> {
    if !share.allowed.is_empty() && share.allowed.iter().all(|allowed| allowed.tenant != Some(tenant)) {
        return refuse(ErrorCode::Forbidden, "this reference is for other tenants");
    }
    // Use the wall clock if log time lags, so that an expired share does not become valid again after
    // downtime.
    if share.expires_ms.is_some_and(|ms| ms <= context.wall_ms.max(context.log_ms)) {
        return refuse(ErrorCode::ShareEnded, "this reference has expired: ask its owner for another one");
    }
    if share.max_imports.is_some_and(|max| share.imports >= max) {
        let text = "this reference was imported as often as it may be: ask its owner for another one";
        return refuse(ErrorCode::ShareEnded, text);
    }
    Ok(())
}

/// Whether the shared entry is still at its path. Another entry at that path is not shared, even for an
/// import in progress.
fn still_stands(context: &Context<'_, '_>, owner: TenantId, share: &ShareRow) -> Result<bool, RowsError> {
    let there = entry_at(&Tree::of(context.batch, owner)?, owner, &share.path)?;
    Ok(there.is_some_and(|there| there.id == share.entry))
}

/// Builds the progress row of a new import. The target path must be free.
fn place(
    context: &Context<'_, '_>,
    tenant: TenantId,
    wanted: &ImportShared,
    (owner, id, share): (TenantId, ShareId, &ShareRow),
) -> Applied<ImportRow> {
    if !still_stands(context, owner, share)? {
        let text =
            "what was shared is not there any more: it was removed, renamed or replaced by something else";
        return refuse(ErrorCode::NotFound, text);
    }
    let file = free_name(context.batch, tenant, &wanted.target)?;
    Ok(ImportRow {
        owner,
        share: id,
        from: share.path.clone(),
        to: if share.path.ends_with('/') { format!("{file}/") } else { file.to_owned() },
        can_withdraw: !share.keep,
        begun_ms: context.wall_ms,
        next: Some(Vec::new()),
        part: None,
        ids: 0,
        sums: ImportSums::default(),
    })
}

/// Records the import in the audit logs of both tenants.
fn tell(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (id, share): (ShareId, &ShareRow),
    import: &ImportRow,
) -> Result<(), RowsError> {
    let detail = || format!("share {id}");
    let to = (import.to.clone(), None, detail());
    let told = audit::of_share(context, who, (who.tenant, Some(import.owner)), (Deed::ImportShare, to));
    audit::record_some(context, told, AUDIT_SHARES_KEPT_MAX)?;
    let from = (share.path.clone(), Some(share.entry), detail());
    let told = audit::of_share(context, who, (import.owner, None), (Deed::ImportShare, from));
    audit::record_some(context, told, AUDIT_SHARES_KEPT_MAX)
}

/// Stores the progress of an unfinished import. At the limit, evicts a completed import, or else the oldest.
fn remember(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (id, import): (ImportId, &ImportRow),
) -> Result<(), RowsError> {
    let mut others: Vec<(bool, u64, Key)> = Vec::new();
    context.batch.walk(&shares::imports(tenant), Order::Forward, &mut |key, value| {
        let row = ImportRow::decode(value)?;
        others.push((row.next.is_some(), row.begun_ms, key.to_vec()));
        Ok(Walk::On)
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
fn bring(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (id, import, share): (ImportId, &mut ImportRow, &ShareRow),
    at_once: u32,
) -> Applied<()> {
    let by = if share.allowed.is_empty() { ShareType::Public } else { ShareType::Explicit };
    let before = import.sums.bytes;
    step(context, who, (id, &mut *import, by), at_once)?;
    let bytes = import.sums.bytes.saturating_sub(before);
    Ok(charging::imported(context, (import.owner, who.tenant), bytes)?)
}

/// Imports the next entries and advances the cursor.
fn step(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (id, import, by): (ImportId, &mut ImportRow, ShareType),
    at_once: u32,
) -> Applied<()> {
    let mut left = at_once.clamp(1, IMPORT_AT_ONCE_MAX) as usize;
    let (found, more) = to_come(context.batch, import, left)?;
    context.batch.look_ahead(wanted(import, who.tenant, &found))?;
    for (below, entry) in found {
        import.next = Some(below.clone());
        if left == 0 {
            return Ok(());
        }
        let path = format!("{}{}", import.to, String::from_utf8_lossy(&below));
        let is_whole = match entry.content {
            Content::Directory => take_directory(context, who, (id, &mut *import), path)?,
            _ => take_file(context, who, (id, &mut *import, by), (path, entry), &mut left)?,
        };
        if !is_whole {
            return Ok(());
        }
        left = left.saturating_sub(1);
        import.next = Some([below.as_slice(), &[0]].concat());
    }
    if !more {
        import.next = None;
        // The owner has deleted the partly imported file.
        if let Some((_, begun)) = import.part.take() {
            manifest::abandon(context, who, begun)?;
        }
    }
    Ok(())
}

type Found = Vec<(Vec<u8>, EntryRow)>;

/// The keys to prefetch: the target path of each entry, and both tenants' references to its content.
fn wanted(import: &ImportRow, tenant: TenantId, found: &Found) -> Vec<Key> {
    let mut wanted = Vec::new();
    for (below, entry) in found {
        let path = [import.to.as_bytes(), below].concat();
        let file = path.strip_suffix(b"/").unwrap_or(&path);
        wanted.extend([keys::entry(tenant, file), keys::entry(tenant, &[file, b"/"].concat())]);
        if let Content::Chunk(chunk) = entry.content {
            wanted.extend([import.owner, tenant].map(|tenant| keys::own(tenant, &chunk.hash)));
        }
    }
    wanted
}

/// Returns the next shared entries, each with its path relative to the share, and whether there are more.
fn to_come(rows: &dyn Rows, import: &ImportRow, max: usize) -> Result<(Found, bool), RowsError> {
    let (mut found, mut bytes, mut more) = (Vec::new(), 0, false);
    let Some(next) = &import.next else { return Ok((found, more)) };
    let front = keys::entry(import.owner, import.from.as_bytes());
    let end = match import.from.ends_with('/') {
        true => keys::under(front.clone()).end,
        false => [front.as_slice(), &[0]].concat(),
    };
    let range = [front.as_slice(), next].concat()..end;
    Tree::of(rows, import.owner)?.walk(&range, Order::Forward, &mut |key, value| {
        if found.len() == max || bytes >= RENAME_AT_ONCE_BYTES {
            more = true;
            return Ok(Walk::Stop);
        }
        bytes += key.len() + value.len();
        found.push((key.get(front.len()..).unwrap_or_default().to_vec(), EntryRow::decode(value)?));
        Ok(Walk::On)
    })?;
    Ok((found, more))
}

/// Allocates ids for an entry and its parent directories. No other import uses the same ids.
fn draw(id: ImportId, import: &mut ImportRow) -> u128 {
    let ids = id.0.as_u128().wrapping_add(1 + u128::from(import.ids));
    import.ids += 1 + PATH_DEPTH_MAX as u64;
    ids
}

fn take_directory(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (id, import): (ImportId, &mut ImportRow),
    path: String,
) -> Applied<bool> {
    let ids = draw(id, import);
    let (entry_id, directory_seed) = (EntryId::from_random(ids), ids.wrapping_add(1));
    let wanted = MakeDirectory { path, entry_id, directory_seed, exist_ok: true, idempotency: None };
    if let Answer::Directory { created: true, .. } = make_directory(context, who, &wanted)? {
        import.sums.directories += 1;
    }
    Ok(true)
}

/// Imports a file. Returns whether it is complete, since a large file may take several commands.
fn take_file(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (id, import, by): (ImportId, &mut ImportRow, ShareType),
    (path, entry): (String, EntryRow),
    left: &mut usize,
) -> Applied<bool> {
    let ids = draw(id, import);
    let wanted = PutFile {
        path,
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: EntryId::from_random(ids),
        directory_seed: ids.wrapping_add(1),
        content: NewContent::Empty,
        idempotency: None,
    };
    let before = quota::usage(context.batch, who.tenant)?;
    let place = match put::place(context.batch, who.tenant, &wanted) {
        // Keep whatever was stored at the target since the import began, including a link.
        Err(Refusal::Failure(Failure { code: ErrorCode::IsLink, .. })) => None,
        place => Some(place?).filter(|place| place.there.is_none()),
    };
    let Some(place) = place.filter(|_| entry.came_by().is_none() && !entry.is_link()) else {
        import.sums.left_out += 1;
        return Ok(true);
    };
    let came_by = import.can_withdraw.then_some(import.share);
    let content = match entry.content {
        Content::Directory | Content::Empty | Content::Link | Content::Mount => Content::Empty,
        Content::Chunk(chunk) => {
            content::adopt(context, (import.owner, who.tenant), (&chunk, Source { revocable: came_by, by }))?;
            Content::Chunk(chunk)
        }
        Content::Manifest { id: theirs, root, chunk_count, size } => {
            let given = Given { by: import.owner, came_by, share: by };
            let new = ManifestId::from_random(ids);
            let Some(id) =
                take_chunks(context, who, (&mut *import, &given, new), (theirs, chunk_count), left)?
            else {
                return Ok(false);
            };
            // The chunks keep the owner's encryption.
            manifest::publish(context, who.tenant, id, (root, chunk_count, size), Encryption::None)?;
            Content::Manifest { id, root, chunk_count, size }
        }
    };
    let mut attributes = entry.attributes;
    attributes.retain(tells_of_content);
    attributes.extend(came_by.map(Attribute::Imported));
    put::stand(context, who.tenant, (&wanted, place), (content, attributes), &before)?;
    import.sums.files += 1;
    import.sums.bytes += content.size();
    Ok(true)
}

/// Whether an attribute describes the content and is therefore imported. Attributes of the entry itself stay
/// with the owner.
fn tells_of_content(attribute: &Attribute) -> bool {
    match attribute {
        Attribute::ContentType(_)
        | Attribute::UserMetadata(_)
        | Attribute::EntityTag { .. }
        | Attribute::Checksum { .. } => true,
        // Grants in the owner's tree must not carry over to the importer's.
        Attribute::Granted | Attribute::Imported(_) | Attribute::LeadsTo(_) | Attribute::ForReading => false,
    }
}

/// Starts or continues a manifest with the chunks of the owner's manifest. Returns its id once it is
/// complete.
fn take_chunks(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (import, given, new): (&mut ImportRow, &Given, ManifestId),
    (theirs, chunk_count): (ManifestId, u32),
    left: &mut usize,
) -> Applied<Option<ManifestId>> {
    let (manifest, mut next) = match import.part.take() {
        Some((of, id)) => match context.read::<ManifestRow>(&keys::manifest(who.tenant, id))? {
            Some(ManifestRow { state: ManifestState::Unpublished { chunks, .. }, .. }) if of == theirs => {
                (id, chunks)
            }
            // The owner has replaced the file in the meantime, or the partial manifest has expired.
            _ => {
                manifest::abandon(context, who, id)?;
                (new, 0)
            }
        },
        None => (new, 0),
    };
    while next < chunk_count {
        if *left == 0 {
            import.part = Some((theirs, manifest));
            return Ok(None);
        }
        // Take the rest of the row that holds `next`. Folding may have changed the rows since the previous
        // command.
        let Some(row) = leaves::row_from(context.batch, given.by, theirs, next)? else {
            tracing::error!(tenant = %given.by, manifest = %theirs, next, "a manifest has a gap");
            return refuse(ErrorCode::Internal, "the shared file has a gap: see the filer's log");
        };
        let owned = |tenant| row.chunks.iter().map(move |chunk| keys::own(tenant, &chunk.hash));
        context.batch.look_ahead(owned(given.by).chain(owned(who.tenant)).collect())?;
        let chunks = row.chunks.iter().map(|chunk| ChunkRef { chunk: *chunk, new_copy: None });
        let add = AddReferences {
            manifest,
            first_number: next,
            first_offset: row.offset,
            chunks: chunks.collect(),
        };
        manifest::add(context, who.tenant, &add, Some(given))?;
        next += row.chunks.len() as u32;
        *left = left.saturating_sub(row.chunks.len());
    }
    Ok(Some(manifest))
}
