//! Describes an object to a request that reads it.

use hay_metadata::s3::{
    Digests, FoundObject, ObjectAspect, ObjectEncryption, ObjectInfo, ObjectLookup, ObjectQuery,
    ObjectSettings, Versioning,
};

use super::objects::read::{find_readable, hash_of, read_action};
use super::{QueryHost, lifecycle, multipart};
use crate::access::buckets::Bucket;
use crate::command::CrossTenantRead;
use crate::features::query::locate::chunks_of;
use crate::rows::{OpResult, TreeView};
use crate::schema::s3::objects::etag_of;
use crate::schema::values::{Attribute, EntryRow};
use crate::tree::versioning::history::Version;
use crate::tree::versioning::lock;
use crate::tree::{arrival, audited};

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
            if query.chunks.count > 0
                && (bucket.is_foreign() && !bucket.is_anonymous()
                    || audited::covers(
                        rows,
                        bucket.tenant,
                        bucket.snapshot_address(rows, &path)?.as_ref().unwrap_or(&path),
                    )?)
            {
                host.foreign_read(CrossTenantRead {
                    tree: bucket.tenant,
                    path: path.clone(),
                    entry: entry.id,
                });
            }
            let report = |file| {
                if is_current && bucket.snapshot.is_none() {
                    host.stale_hint(file);
                }
            };
            chunks_of(rows, bucket.tenant, &path, &entry, query.chunks, &report)?
        }
        _ => Vec::new(),
    };
    let may_read = |part: ObjectAspect, is_set: bool| -> OpResult<bool> {
        let action = read_action(object, part);
        Ok(is_set
            && (part == *aspect || bucket.allows_version(rows, action, &object.key, &entry, is_current)?))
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
        true => expiry(rows, bucket, &object.key, &path, &entry)?,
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

/// When the current version of an object expires, and by which rule.
fn expiry(
    rows: &TreeView<'_>,
    bucket: &Bucket,
    key: &str,
    path: &str,
    entry: &EntryRow,
) -> OpResult<Option<(u64, String)>> {
    let rules = bucket.lifecycle(rows)?;
    let key = bucket.settings_key(key);
    // Only an object that a rule selects needs the reads of its directories.
    if lifecycle::expiry_of(&rules, &key, entry, entry.modified_ms).is_none() {
        return Ok(None);
    }
    let arrival = arrival::of_path(&bucket.objects(rows), bucket.tenant, path, entry)?;
    Ok(lifecycle::expiry_of(&rules, &key, entry, arrival.ms))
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
