//! Looks up objects and their chunks.

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::LocatedChunk;
use hay_metadata::lookup::ManifestQuery;
use hay_metadata::s3::{
    Digests, FoundObject, ObjectAspect, ObjectEncryption, ObjectInfo, ObjectLookup, ObjectQuery, ObjectRef,
    ObjectSettings, S3Action, S3Code, Versioning, Written,
};

use super::history::{Version, find_version};
use super::{etag_of, folders, lock};
use crate::audit::CrossTenantRead;
use crate::content;
use crate::context::Context;
use crate::pending_renames::TreeView;
use crate::query::locate::{chunks_from, chunks_of};
use crate::refusal::OpResult;
use crate::rows::{Rows, read};
use crate::s3::{Bucket, QueryHost, lifecycle, multipart};
use crate::schema::keys;
use crate::schema::leaves::is_leaf;
use crate::schema::values::{Attribute, EMPTY_HASH, EntryRow, ManifestRow, ManifestState};
use crate::shares::check_import_readable;

/// The action that a request needs without and with a version id.
type Actions = (S3Action, S3Action);

fn action_for(object: &ObjectRef, (latest, by_id): Actions) -> S3Action {
    if object.version.is_some() { by_id } else { latest }
}

fn actions_of(aspect: ObjectAspect) -> Actions {
    match aspect {
        ObjectAspect::Data => (S3Action::GetObject, S3Action::GetObjectVersion),
        ObjectAspect::Attributes => (S3Action::GetObjectAttributes, S3Action::GetObjectVersionAttributes),
        ObjectAspect::Tags => (S3Action::GetObjectTagging, S3Action::GetObjectVersionTagging),
        ObjectAspect::Acl => (S3Action::GetObjectAcl, S3Action::GetObjectVersionAcl),
        ObjectAspect::Retention => (S3Action::GetObjectRetention, S3Action::GetObjectRetention),
        ObjectAspect::LegalHold => (S3Action::GetObjectLegalHold, S3Action::GetObjectLegalHold),
    }
}

/// Returns an object's path and the selected version, which may be a delete marker, if the caller may
/// perform the action on it.
pub(super) fn find_for(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &ObjectRef,
    actions: Actions,
) -> OpResult<(String, Version)> {
    let (key, action) = (object.key.as_str(), action_for(object, actions));
    let path = bucket.path(key)?;
    match find_version(rows, bucket.tenant, &path, object.version)? {
        Some(found)
            if found.entry.delete_marker && bucket.allows_version(rows, action, key, found.subject())? =>
        {
            return Ok((path, found));
        }
        Some(found)
            if !found.entry.delete_marker
                && folders::is_object(rows, bucket.tenant, &path, &found.entry)? =>
        {
            if !bucket.allows_version(rows, action, key, found.subject())? {
                return Err(bucket.denial().into());
            }
            check_import_readable(rows, found.entry.source_share(), bucket.is_foreign())?;
            return Ok((path, found));
        }
        _ => {}
    }
    let failure = match object.version {
        Some(version) => {
            S3Code::NoSuchVersion.failure(format_args!("object {key:?} has no version {version}"))
        }
        None => S3Code::NoSuchKey.failure(format_args!("object {key:?} not found")),
    };
    Err(bucket.missing(rows, key, failure))
}

pub(super) fn find_readable(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &ObjectRef,
    aspect: ObjectAspect,
) -> OpResult<(String, Version)> {
    if aspect == ObjectAspect::Attributes {
        find_for(rows, bucket, object, actions_of(ObjectAspect::Data))?;
    }
    find_for(rows, bucket, object, actions_of(aspect))
}

/// The content hash of a file or folder marker.
pub(super) fn hash_of(entry: &EntryRow) -> ContentHash {
    entry.content.hash().unwrap_or(EMPTY_HASH)
}

/// Looks up an object. Reports a stale location hint and a cross-tenant read to `host`.
pub(crate) fn look_up(
    rows: &TreeView<'_>,
    bucket: &Bucket,
    query: &ObjectQuery,
    host: &dyn QueryHost,
) -> OpResult<ObjectLookup> {
    let ObjectQuery { object, aspect, .. } = query;
    let (path, Version { entry, number }) = find_readable(rows, bucket, object, *aspect)?;
    if entry.delete_marker {
        return Ok(ObjectLookup::DeleteMarker {
            version: entry.version_id(),
            modified_ms: entry.modified_ms,
        });
    }
    if matches!(aspect, ObjectAspect::Retention | ObjectAspect::LegalHold) {
        lock::check_lockable(&bucket.settings, &path)?;
    }
    let is_current = number.is_none();
    let chunks = match aspect {
        ObjectAspect::Data => {
            if query.chunks.count > 0 && bucket.is_foreign() && !bucket.is_anonymous() {
                host.foreign_read(CrossTenantRead {
                    tree: bucket.tenant,
                    path: path.clone(),
                    entry: entry.id,
                });
            }
            let report = |file| {
                if is_current {
                    host.stale_hint(file);
                }
            };
            chunks_of(rows, bucket.tenant, &path, &entry, query.chunks, &report)?
        }
        _ => Vec::new(),
    };
    let may_read = |part: ObjectAspect, is_set: bool| -> OpResult<bool> {
        let action = action_for(object, actions_of(part));
        Ok(is_set
            && (part == *aspect || bucket.allows_version(rows, action, &object.key, (&entry, is_current))?))
    };
    let stored = entry.object();
    let shows_tags = may_read(ObjectAspect::Tags, stored.is_some_and(|stored| !stored.tags.is_empty()))?;
    let shows_retention =
        may_read(ObjectAspect::Retention, stored.is_some_and(|stored| stored.retention.is_some()))?;
    let shows_hold =
        may_read(ObjectAspect::LegalHold, stored.is_some_and(|stored| stored.legal_hold.is_some()))?;
    let has_nonces = stored.is_some_and(|stored| matches!(stored.encryption, ObjectEncryption::Customer(_)));
    let parts = if query.wants_parts || has_nonces {
        multipart::parts_of(rows, bucket.tenant, &entry)?
    } else {
        Vec::new()
    };
    let expiry = match is_current && bucket.settings.has_lifecycle {
        true => lifecycle::expiry_of(&bucket.lifecycle(rows)?, &bucket.settings_key(&object.key), &entry),
        false => None,
    };
    let is_native = stored.is_none_or(|stored| stored.digests.is_none());
    let mut info = info_of(entry);
    info.version = info.version.filter(|_| bucket.settings.versioning != Versioning::Off);
    info.expiry = expiry;
    let settings = &mut info.settings;
    settings.retention.take_if(|_| !shows_retention);
    settings.legal_hold.take_if(|_| !shows_hold);
    settings.acl.0.take_if(|_| *aspect != ObjectAspect::Acl);
    let tag_count = settings.tags.len() as u32;
    if !shows_tags {
        settings.tags.clear();
    }
    let owner = if *aspect == ObjectAspect::Acl { bucket.owner_name(rows)? } else { String::new() };
    Ok(ObjectLookup::Found(Box::new(FoundObject { info, chunks, parts, tag_count, owner, is_native })))
}

/// Converts a version, with all its settings.
fn info_of(entry: EntryRow) -> ObjectInfo {
    let mut info = ObjectInfo {
        version: Some(entry.version_id()),
        size: entry.content.size(),
        modified_ms: entry.modified_ms,
        content_hash: hash_of(&entry),
        manifest: entry.content.manifest(),
        digests: Digests { etag: etag_of(&entry), checksum: None, nonce: None },
        settings: ObjectSettings::default(),
        parts: 0,
        is_revocable: entry.source_share().is_some(),
        expiry: None,
    };
    let settings = &mut info.settings;
    for attribute in entry.attributes {
        match attribute {
            Attribute::ContentType(value) => settings.content_type = Some(value),
            Attribute::UserMetadata(pairs) => settings.user_metadata = pairs,
            Attribute::Object(object) => {
                if let Some(digests) = object.digests {
                    info.digests = digests;
                }
                info.parts = object.parts.count();
                settings.headers = object.headers;
                settings.tags = object.tags;
                settings.acl = object.acl;
                settings.retention = object.retention;
                settings.legal_hold = object.legal_hold;
                settings.encryption = object.encryption;
            }
            _ => {}
        }
    }
    info
}

/// Authorises a later step of a download. The gateway names the version that it found, even if the request
/// asked for the latest, so either action is enough, and the version need not be current any more.
fn authorize_download(rows: &dyn Rows, bucket: &Bucket, object: &ObjectRef) -> OpResult<()> {
    let found = find_version(rows, bucket.tenant, &bucket.path(&object.key)?, object.version)?;
    let (key, attributes) =
        (Some(object.key.as_str()), found.as_ref().and_then(|found| found.entry.object()));
    if object.version.is_some() && bucket.allows(rows, S3Action::GetObjectVersion, key, attributes)? {
        return Ok(());
    }
    bucket.authorize(rows, S3Action::GetObject, key, attributes)
}

/// Returns further chunks of a download. As in the native API, it continues as long as any file or version
/// uses the manifest.
pub(crate) fn chunks(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &ObjectRef,
    query: &ManifestQuery,
) -> OpResult<Vec<LocatedChunk>> {
    authorize_download(rows, bucket, object)?;
    let ManifestQuery { manifest, first_number, count } = *query;
    match read(rows, &keys::manifest(bucket.tenant, manifest))?.filter(|_| !is_leaf(manifest)) {
        Some(ManifestRow { state: ManifestState::Published { chunk_count, .. }, source_share, .. }) => {
            check_import_readable(rows, source_share, bucket.is_foreign())?;
            if first_number >= chunk_count {
                return Ok(Vec::new());
            }
            chunks_from(rows, bucket.tenant, manifest, first_number, count)
        }
        _ => S3Code::NoSuchKey
            .fail(format_args!("object {:?} was deleted or replaced during the read", object.key)),
    }
}

/// Marks a copy that a download could not read as damaged.
pub(crate) fn report_damaged(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    object: &ObjectRef,
    hash: &ContentHash,
    copy: CopyId,
) -> OpResult<Written> {
    authorize_download(context.batch, bucket, object)?;
    content::report_damaged(context, &bucket.auth(), hash, copy)?;
    Ok(Written::default())
}
