//! The renames of a file that act as a write of its new name: in a bucket with versioning, and with the option `edit`.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::files::Rename;
use hay_metadata::s3::Versioning;
use hay_metadata::undo::{Address, SavedKind};

use crate::access::buckets::settings_at;
use crate::access::permissions::queue_grant_removal;
use crate::command::Context;
use crate::contents::manifest::keep_content;
use crate::contents::quota;
use crate::rows::OpResult;
use crate::schema::keys;
use crate::schema::values::{Attribute, EntryRow, FileSummary, ObjectEvent, TreeChange};
use crate::tree::arrival;
use crate::tree::directory::{shared_entries, track_path_size};
use crate::tree::feed::{append_events, append_object_event};
use crate::tree::saved::trash;
use crate::tree::versioning::history::{add_marker, needs_marker, release, supersede};
use crate::tree::versioning::lock::{apply_default_retention, check_not_imported};
use crate::tree::versioning::relabel::keep_labels;

/// Moves `file` in place of `old`, and returns its id. The parents of the new path exist.
pub(super) fn save_by_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    request: &Rename,
    mut file: EntryRow,
    mut old: Option<EntryRow>,
) -> OpResult<EntryId> {
    // An empty file that replaces another is a real one.
    if old.is_some() || !file.is_placeholder() {
        file.attributes.retain(|attribute| *attribute != Attribute::Placeholder);
    }
    let Rename { from, to, directory_seed: seed, .. } = request;
    let settings = settings_at(context.batch, tenant, Address::parse(to).original)?.unwrap_or_default();
    if settings.versioning == Versioning::Off || !needs_marker(context.batch, tenant, from, &file)? {
        context.batch.remove(keys::entry(tenant, from.as_bytes()));
    } else {
        leave_version(context, tenant, request, &mut file, settings.versioning)?;
        apply_default_retention(context, &settings, &mut file)?;
        check_not_imported(context, to, &file)?;
    }
    if context.options.is_edit {
        inherit(context, tenant, &mut file, old.as_mut())?;
    }
    if let Some(old) = &old {
        queue_grant_removal(context, tenant, old);
    }
    let (version, replaced) = supersede(context, tenant, to, old, settings.versioning, *seed as u64)?;
    if let Some(replaced) = replaced {
        trash::keep_file(context, tenant, SavedKind::Overwritten, to, &replaced)?;
        release(context, tenant, &replaced)?;
    }
    file.version = version;
    arrival::stamp(context, tenant, &mut file)?;
    context.batch.put(keys::entry(tenant, to.as_bytes()), &file);
    track_path_size(context, tenant, to)?;
    let change = TreeChange::Renamed {
        id: file.id,
        from: from.clone(),
        path: to.clone(),
        file: FileSummary::of(&file.content),
    };
    let version = (settings.versioning != Versioning::Off).then(|| file.version_id());
    let event = (!file.is_placeholder())
        .then(|| ObjectEvent { version, ..ObjectEvent::created(context.operation, &file) });
    append_events(context, tenant, [(change, event)])?;
    Ok(file.id)
}

/// Hides the old name with a delete marker. That version keeps its locks, and `file` becomes a copy of it.
fn leave_version(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    request: &Rename,
    file: &mut EntryRow,
    versioning: Versioning,
) -> OpResult<()> {
    keep_content(context, tenant, &file.content)?;
    let logical_bytes = quota::total_bytes_after(context, tenant, 0, file.content.size())?;
    context.update_usage(tenant, |usage| {
        usage.logical_bytes = logical_bytes;
        usage.files += 1;
    })?;
    let mut left = file.clone();
    take_grants(&mut left);
    let marker = add_marker(
        context,
        tenant,
        &request.from,
        Some(left),
        versioning,
        request.directory_seed.rotate_left(64),
    )?;
    append_object_event(context, tenant, &request.from, file.id, ObjectEvent::marker_created(marker))?;
    file.modified_ms = context.wall_ms;
    for attribute in &mut file.attributes {
        if let Attribute::Object(object) = attribute {
            object.retention = None;
            object.legal_hold = None;
        }
    }
    Ok(())
}

/// Gives `file` what a put over `old` would have kept.
fn inherit(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    file: &mut EntryRow,
    old: Option<&mut EntryRow>,
) -> OpResult<()> {
    let content_type = |entry: &EntryRow| {
        entry.attributes.iter().find(|found| matches!(found, Attribute::ContentType(_))).cloned()
    };
    if content_type(file).is_none() {
        let suggested = context.suggested_type.clone().map(Attribute::ContentType);
        file.attributes.extend(old.as_deref().and_then(content_type).or(suggested));
    }
    let Some(old) = old else { return Ok(()) };
    keep_labels(old, &mut file.attributes);
    // Grants and shares refer to the id.
    if old.has_grants() || shared_entries(context.batch, tenant)?.contains(&old.id) {
        queue_grant_removal(context, tenant, file);
        take_grants(file);
        file.id = old.id;
        file.attributes.extend(take_grants(old));
    }
    Ok(())
}

/// Removes the flag that would end an entry's grants together with the entry.
fn take_grants(entry: &mut EntryRow) -> Option<Attribute> {
    let index = entry.attributes.iter().position(|found| *found == Attribute::HasGrants)?;
    Some(entry.attributes.remove(index))
}
