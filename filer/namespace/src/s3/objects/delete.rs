//! Deletes an object or one of its versions.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{DeleteObject, S3Action, VersionId, Versioning, WriteCondition, Written};
use hay_metadata::undo::{Address, SavedKind};

use super::folders;
use super::put::check_condition;
use crate::access::buckets::{Bucket, settings_at};
use crate::command::Context;
use crate::contents::quota;
use crate::rows::{OpResult, entry_at};
use crate::s3::{AGREEMENT_SINCE, audit};
use crate::schema::keys;
use crate::schema::values::{Attribute, EntryRow, FileSummary, ObjectEvent, TreeChange};
use crate::tree::arrival;
use crate::tree::directory::track_path_size;
use crate::tree::feed::{append_changes, append_events, append_object_event};
use crate::tree::linked_files;
use crate::tree::pending_encryption;
use crate::tree::saved::trash;
use crate::tree::versioning::history::{self, Version, find_version};
use crate::tree::versioning::lock;

/// The object that a delete changes.
#[derive(Clone, Copy)]
struct Target<'t> {
    tenant: TenantId,
    path: &'t str,
    /// The bucket's directory, which is never removed.
    top: &'t str,
    versioning: Versioning,
    /// See [`DeleteObject::seed`].
    seed: u128,
}

/// Applies DeleteObject.
pub(crate) fn delete(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    request: &DeleteObject,
) -> OpResult<Written> {
    let (key, version) = (request.object.key.as_str(), request.object.version);
    let (tenant, path) = (bucket.tenant, &bucket.path(key)?);
    let action = if version.is_some() { S3Action::DeleteObjectVersion } else { S3Action::DeleteObject };
    let found = find_version(context.batch, tenant, path, version)?;
    bucket.authorize(
        context.batch,
        action,
        Some(key),
        found.as_ref().and_then(|found| found.entry.object()),
    )?;
    let reveals_etag = matches!(request.condition.if_match, Some(hay_metadata::s3::ETagMatch::OneOf(_)));
    if reveals_etag && context.version >= AGREEMENT_SINCE {
        let object = found.as_ref().and_then(|found| found.entry.object());
        bucket.authorize(context.batch, S3Action::GetObject, Some(key), object)?;
    }
    let versioning = if path.ends_with('/') { Versioning::Off } else { bucket.settings.versioning };
    let target = Target { tenant, path, top: &bucket.directory, versioning, seed: request.seed };
    if let Some(found) = &found {
        check_condition(&request.condition, key, &found.entry)?;
    }
    let mut written = Written { modified_ms: context.modified_ms(), ..Written::default() };
    let wants_marker = version.is_none() && versioning != Versioning::Off;
    if wants_marker && (found.is_some() || request.condition == WriteCondition::default()) {
        written.version = Some(hide(context, target, found)?);
        written.is_delete_marker = true;
        return Ok(written);
    }
    written.version = version.filter(|_| versioning != Versioning::Off);
    let Some(found) = found else { return Ok(written) };
    let bypasses = request.bypass_governance
        && bucket.allows_version(
            context.batch,
            S3Action::BypassGovernanceRetention,
            key,
            &found.entry,
            found.is_current(),
        )?;
    let log_ms = lock::log_time_now(context);
    lock::check_deletable(&found.entry, log_ms, bypasses)?;
    if lock::is_locked(&found.entry, log_ms) {
        audit::record_bypass(context, bucket, key, found.entry.version_id())?;
    }
    written.is_delete_marker = found.entry.delete_marker;
    remove(context, target, found)?;
    Ok(written)
}

/// Like [`delete`], for a lifecycle rule. Returns `false` if the version is locked or absent.
pub(crate) fn expire(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    version: Option<VersionId>,
    seed: u128,
) -> OpResult<bool> {
    let settings =
        settings_at(context.batch, tenant, Address::parse(path).original)?.filter(|_| !path.ends_with('/'));
    let versioning = settings.map_or(Versioning::Off, |settings| settings.versioning);
    let top = path.split_inclusive('/').next().unwrap_or_default();
    let target = Target { tenant, path, top, versioning, seed };
    match find_version(context.batch, tenant, path, version)? {
        None => return Ok(false),
        Some(found) if version.is_none() && found.entry.delete_marker => return Ok(false),
        Some(found) if version.is_none() && versioning != Versioning::Off => {
            hide(context, target, Some(found))?;
        }
        Some(found) if lock::is_locked(&found.entry, lock::log_time_now(context)) => return Ok(false),
        Some(found) => remove(context, target, found)?,
    }
    Ok(true)
}

/// Puts a delete marker on top of the version `latest`, and returns the marker's id.
fn hide(context: &mut Context<'_, '_>, target: Target<'_>, latest: Option<Version>) -> OpResult<VersionId> {
    let Target { tenant, path, top, versioning, seed } = target;
    let current = latest.filter(|latest| latest.number.is_none()).map(|latest| latest.entry);
    let (current_id, usage_before) =
        (current.as_ref().map(|entry| entry.id), quota::usage(context.batch, tenant)?);
    let marker = history::add_marker(context, tenant, path, current, versioning, seed)?;
    let event = ObjectEvent::marker_created(marker);
    match current_id {
        Some(id) => {
            append_events(
                context,
                tenant,
                [(TreeChange::Removed { id, path: path.to_owned() }, Some(event))],
            )?;
            folders::remove_empty_parents(context, tenant, path, top)?;
        }
        // A full quota never blocks deleting an object, but it bounds the markers that hide nothing.
        None => {
            quota::enforce(context, tenant, &usage_before)?;
            append_object_event(context, tenant, path, EntryId::from_random(seed), event)?;
        }
    }
    Ok(marker)
}

/// Removes a version for good. If it was the latest, the next one takes its place.
fn remove(context: &mut Context<'_, '_>, target: Target<'_>, version: Version) -> OpResult<()> {
    let Target { tenant, path, top, versioning, .. } = target;
    let Version { entry, number } = version;
    let event = ObjectEvent::deleted((versioning != Versioning::Off).then(|| entry.version_id()));
    if let Some(number) = number {
        history::unlink(context, tenant, path.as_bytes(), number, &entry);
        history::release(context, tenant, &entry)?;
        append_object_event(context, tenant, path, entry.id, event)?;
        let current = entry_at(context.batch, tenant, path)?;
        if entry.delete_marker
            && current.as_ref().is_none_or(EntryRow::is_link)
            && let Some(next) = take_next(context, target)?
        {
            folders::check_not_link(current.as_ref())?;
            uncover(context, target, next, None)?;
        }
        return Ok(());
    }
    if versioning != Versioning::Off
        && let Some(next) = take_next(context, target)?
    {
        history::release(context, tenant, &entry)?;
        append_object_event(context, tenant, path, entry.id, event)?;
        return uncover(context, target, next, Some(&entry));
    }
    if versioning == Versioning::Off {
        trash::keep_file(context, tenant, SavedKind::Deleted, path, &entry)?;
    }
    match path.ends_with('/') {
        true => folders::delete_marker(context, tenant, path, entry)?,
        false if entry.is_placeholder() => folders::remove_entry(context, tenant, path, entry, None)?,
        false => folders::remove_entry(context, tenant, path, entry, Some(event))?,
    }
    folders::remove_empty_parents(context, tenant, path, top)
}

/// Takes the newest version out of the history, unless it is a delete marker.
fn take_next(
    context: &mut Context<'_, '_>,
    Target { tenant, path, .. }: Target<'_>,
) -> OpResult<Option<EntryRow>> {
    let newest = history::newest(context.batch, tenant, path)?.filter(|(_, entry)| !entry.delete_marker);
    let Some((number, entry)) = newest else { return Ok(None) };
    history::unlink(context, tenant, path.as_bytes(), number, &entry);
    linked_files::on_uncovered(context, tenant, path, number)?;
    Ok(Some(entry))
}

/// Makes an old version the entry at its path. As in a put, it keeps the id and grants of the entry that it
/// replaces. Otherwise it gets a new id, because ids are never reused.
fn uncover(
    context: &mut Context<'_, '_>,
    Target { tenant, path, seed, .. }: Target<'_>,
    mut entry: EntryRow,
    replaced: Option<&EntryRow>,
) -> OpResult<()> {
    if let Some(replaced) = replaced {
        entry.id = replaced.id;
        entry.attributes.extend(replaced.has_grants().then_some(Attribute::HasGrants));
    } else {
        entry.id = EntryId::from_random(seed);
        let missing = folders::missing_parents(context.batch, tenant, path)?;
        folders::make_implicit_parents(context, tenant, &missing, seed.wrapping_add(1))?;
        track_path_size(context, tenant, path)?;
    }
    arrival::stamp(context, tenant, &mut entry)?;
    pending_encryption::add_file(context, tenant, path, entry.content)?;
    context.batch.put(keys::entry(tenant, path.as_bytes()), &entry);
    let change = FileSummary::of(&entry.content).map(|file| TreeChange::Put {
        id: entry.id,
        path: path.to_owned(),
        created: replaced.is_none(),
        file,
    });
    Ok(append_changes(context, tenant, change)?)
}
