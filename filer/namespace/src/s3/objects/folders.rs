//! Directories as S3 sees them: folder markers, and the parents that come and go with their objects.
//!
//! A directory that the native API created has no marker. Like an implicit one, it is an object only while it
//! is empty.
//!
//! The S3 delete that empties a directory removes it in the same commit, because a later cleanup would leave empty
//! prefixes.

use std::ops::Range;

use hay_common::ids::TenantId;
use hay_metadata::s3::{NewObject, S3Code};

use crate::access::buckets::Bucket;
use crate::command::Context;
use crate::contents::directory_quota;
use crate::limits::DELETE_BATCH_MAX;
use crate::rows::log_state::active_version;
use crate::rows::{OpResult, Order, Rows, RowsError, entry_at, first, has_marker, last_entries, read};
use crate::s3::AGREEMENT_SINCE;
use crate::schema::chunking::{ChunkingRow, chunking};
use crate::schema::encryption::{EncryptionRow, encryption};
use crate::schema::keys::{self, Key};
use crate::schema::path::EntryPath;
use crate::schema::values::{Attribute, Content, EntryRow, ObjectEvent, TreeChange};
use crate::tree::delete::remove_all;
use crate::tree::directory::shared_entries;
use crate::tree::directory::{make_parents, make_parents_with, track_path_size};
use crate::tree::feed::{append_events, append_object_event};
use crate::tree::mirror_fences;
use crate::tree::pending_renames::check_name_available;
use crate::tree::user_metadata;

/// Returns the directories that a new object at `path` lacks, from the innermost outwards. Refuses a
/// directory that would hide a link of the same name.
pub(super) fn missing_parents<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &'p str,
) -> OpResult<Vec<&'p str>> {
    check_name_available(rows, tenant, path)?;
    let mut missing = Vec::new();
    for parent in EntryPath::stored(path)?.parents() {
        if rows.get(&keys::entry(tenant, parent.as_bytes()))?.is_some() {
            break;
        }
        missing.push(parent);
    }
    // Only the outermost new directory has an existing parent.
    if let Some(name) = missing.last().unwrap_or(&path).strip_suffix('/') {
        check_not_link(entry_at(rows, tenant, name)?.as_ref())?;
    }
    Ok(missing)
}

pub(super) fn check_not_link(entry: Option<&EntryRow>) -> OpResult<()> {
    if entry.is_some_and(EntryRow::is_link) {
        return S3Code::InvalidRequest
            .fail("the key is at or below a link; use another key, or remove the link with the native API");
    }
    Ok(())
}

/// Creates the parents of a new object at `path`.
pub(super) fn make_implicit_parents(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    missing: &[&str],
    id_base: u128,
) -> Result<(), RowsError> {
    make_parents_with(context, tenant, missing, id_base, &[Attribute::Implicit])
}

/// Whether an entry is an object. A directory without a marker is one only if it is empty.
pub(super) fn is_object(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    entry: &EntryRow,
) -> Result<bool, RowsError> {
    Ok(entry.content != Content::Directory
        || has_marker(entry)
        || (!entry.is_implicit() && active_version(rows, u8::MAX)? < AGREEMENT_SINCE)
        || (!entry.is_kept_for_link() && is_empty(rows, tenant, path, gap_after(tenant, path))?))
}

/// Whether a bucket holds nothing but directories without markers, grants, shares or policies, and one
/// command can delete them. A client
/// that has deleted all objects did not see those that had entries when it listed them.
pub(crate) fn has_only_folders(context: &Context<'_, '_>, bucket: &Bucket) -> Result<bool, RowsError> {
    if context.version < AGREEMENT_SINCE {
        return Ok(false);
    }
    let all = keys::under(keys::entry(bucket.tenant, bucket.directory.as_bytes()));
    let entries = last_entries(context.batch, &all, DELETE_BATCH_MAX + 1)?;
    if entries.len() > DELETE_BATCH_MAX
        || entries.iter().any(|(_, entry)| entry.content != Content::Directory || has_marker(entry))
    {
        return Ok(false);
    }
    let shared = shared_entries(context.batch, bucket.tenant)?;
    for (key, entry) in entries.iter().filter(|(_, entry)| entry.id != bucket.id) {
        let path = String::from_utf8_lossy(keys::entry_path(key));
        if entry.has_grants()
            || shared.contains(&entry.id)
            || has_policy(context.batch, bucket.tenant, &path)?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The empty range that follows the key of `path`.
fn gap_after(tenant: TenantId, path: &str) -> Range<Key> {
    let next = keys::entry(tenant, &[path.as_bytes(), &[0]].concat());
    next.clone()..next
}

/// Whether a directory is empty, given that `gap` has no entries. The search starts after the gap: clients delete
/// keys in order, and a scan from the directory's start would step over the engine's tombstones of all previous ones.
fn is_empty(rows: &dyn Rows, tenant: TenantId, directory: &str, gap: Range<Key>) -> Result<bool, RowsError> {
    let start = gap_after(tenant, directory).end;
    let end = keys::under(keys::entry(tenant, directory.as_bytes())).end;
    for range in [gap.end..end, start..gap.start] {
        if !range.is_empty() && first(rows, &range, Order::Forward)?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Replaces the attributes that a folder marker sets.
fn set_marker(entry: &mut EntryRow, attributes: impl IntoIterator<Item = Attribute>) {
    entry.attributes.retain(|attribute| {
        matches!(
            attribute,
            Attribute::HasGrants | Attribute::HasSettings | Attribute::BoundUntil(_) | Attribute::Arrived(_)
        )
    });
    entry.attributes.extend(attributes);
}

/// Creates or replaces a folder marker, whose parents exist.
pub(super) fn put_marker(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    existing: Option<EntryRow>,
    object: &NewObject,
    attributes: Vec<Attribute>,
) -> Result<(), RowsError> {
    let existing = match existing {
        Some(existing) => Some(existing),
        None => {
            make_parents(context, tenant, &[path], object.entry_id.0.as_u128())?;
            track_path_size(context, tenant, path)?;
            entry_at(context.batch, tenant, path)?
        }
    };
    if let Some(mut entry) = existing {
        entry.modified_ms = context.modified_ms();
        set_marker(&mut entry, attributes);
        append_object_event(
            context,
            tenant,
            path,
            entry.id,
            ObjectEvent::created(context.operation, &entry),
        )?;
        context.batch.put(keys::entry(tenant, path.as_bytes()), &entry);
    }
    Ok(())
}

/// Removes a folder marker. A directory that has entries, a public link or a quota becomes implicit.
pub(super) fn delete_marker(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    mut entry: EntryRow,
) -> Result<(), RowsError> {
    if entry.bound_until_ms() <= context.log_ms
        && directory_quota::of(context.batch, tenant, path)?.is_none()
        && is_empty(context.batch, tenant, path, gap_after(tenant, path))?
    {
        return remove_entry(context, tenant, path, entry, Some(ObjectEvent::deleted(None)));
    }
    if has_marker(&entry) {
        append_object_event(context, tenant, path, entry.id, ObjectEvent::deleted(None))?;
    }
    set_marker(&mut entry, [Attribute::Implicit]);
    context.batch.put(keys::entry(tenant, path.as_bytes()), &entry);
    Ok(())
}

/// Removes a file or an empty directory for good.
pub(super) fn remove_entry(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    entry: EntryRow,
    event: Option<ObjectEvent>,
) -> Result<(), RowsError> {
    append_events(context, tenant, [(TreeChange::Removed { id: entry.id, path: path.to_owned() }, event)])?;
    remove_all(context, tenant, vec![(keys::entry(tenant, path.as_bytes()), entry)])
}

/// Removes the parents without markers that are empty after the removal of `path`, up to but excluding `top`.
/// A directory with grants, user metadata, a share, a public link or a policy stays, because those would be lost.
/// So does one that was made on purpose.
pub(super) fn remove_empty_parents(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    top: &str,
) -> OpResult<()> {
    let includes_native = context.version >= AGREEMENT_SINCE;
    let is_removable = |entry: &EntryRow| entry.is_implicit() || (includes_native && !has_marker(entry));
    let mut shared = None;
    let mut gap = gap_after(tenant, path);
    for parent in EntryPath::stored(path)?.parents().take_while(|parent| parent.len() > top.len()) {
        let entry = entry_at(context.batch, tenant, parent)?;
        let Some(entry) = entry.filter(|entry| is_removable(entry) && !entry.has_grants()) else { break };
        let has_metadata = entry.attributes.iter().any(|found| matches!(found, Attribute::UserMetadata(_)));
        if (has_metadata && context.version >= user_metadata::SINCE)
            || entry.attributes.contains(&Attribute::Permanent)
        {
            break;
        }
        if !is_empty(context.batch, tenant, parent, gap)? || has_policy(context.batch, tenant, parent)? {
            break;
        }
        // Sharing a directory makes it a native one.
        if !entry.is_implicit() {
            if shared.is_none() {
                // A grantee may have a link to it.
                if has_grants_above(context.batch, tenant, parent)? {
                    break;
                }
                shared = Some(shared_entries(context.batch, tenant)?);
            }
            if shared.as_ref().is_some_and(|shared| shared.contains(&entry.id)) {
                break;
            }
        }
        if entry.bound_until_ms() > context.log_ms {
            return Ok(delete_marker(context, tenant, parent, entry)?);
        }
        remove_entry(context, tenant, parent, entry, None)?;
        // The removed rows are still stored, and reading them again for each parent would take quadratic time.
        gap = keys::under(keys::entry(tenant, parent.as_bytes()));
    }
    Ok(())
}

fn has_grants_above(rows: &dyn Rows, tenant: TenantId, path: &str) -> OpResult<bool> {
    for parent in EntryPath::stored(path)?.parents() {
        if entry_at(rows, tenant, parent)?.is_some_and(|entry| entry.has_grants()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_policy(rows: &dyn Rows, tenant: TenantId, directory: &str) -> Result<bool, RowsError> {
    let encryption: EncryptionRow = read(rows, &encryption(Some(tenant)))?.unwrap_or_default();
    let chunking: ChunkingRow = read(rows, &chunking(tenant))?.unwrap_or_default();
    Ok(encryption.directories.iter().any(|policy| policy.path == directory)
        || chunking.directories.iter().any(|policy| policy.path == directory)
        || mirror_fences::keeps(rows, tenant, directory)?
        || directory_quota::of(rows, tenant, directory)?.is_some())
}
