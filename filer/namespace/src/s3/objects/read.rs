//! Finds the versions of objects, and their chunks.

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::LocatedChunk;
use hay_metadata::lookup::ManifestQuery;
use hay_metadata::s3::{ObjectAspect, ObjectRef, S3Action, S3Code, Written};

use super::folders;
use crate::access::buckets::Bucket;
use crate::command::Context;
use crate::contents::imports::check_import_readable;
use crate::contents::references;
use crate::features::query::locate::chunks_from;
use crate::rows::{OpResult, Rows, read};
use crate::schema::keys;
use crate::schema::leaves::is_leaf;
use crate::schema::values::{EMPTY_HASH, EntryRow, ManifestRow, ManifestState};
use crate::tree::versioning::history::{Version, find_version};

/// The action that a request needs, which may depend on whether it has a version id.
pub(super) fn action_for(object: &ObjectRef, latest: S3Action, by_id: S3Action) -> S3Action {
    if object.version.is_some() { by_id } else { latest }
}

pub(crate) fn read_action(object: &ObjectRef, aspect: ObjectAspect) -> S3Action {
    let (latest, by_id) = match aspect {
        ObjectAspect::Data => (S3Action::GetObject, S3Action::GetObjectVersion),
        ObjectAspect::Attributes => (S3Action::GetObjectAttributes, S3Action::GetObjectVersionAttributes),
        ObjectAspect::Tags => (S3Action::GetObjectTagging, S3Action::GetObjectVersionTagging),
        ObjectAspect::Acl => (S3Action::GetObjectAcl, S3Action::GetObjectVersionAcl),
        ObjectAspect::Retention => (S3Action::GetObjectRetention, S3Action::GetObjectRetention),
        ObjectAspect::LegalHold => (S3Action::GetObjectLegalHold, S3Action::GetObjectLegalHold),
    };
    action_for(object, latest, by_id)
}

/// Returns an object's path and the selected version, which may be a delete marker, if the caller may
/// perform the action on it.
pub(super) fn find_for(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &ObjectRef,
    action: S3Action,
) -> OpResult<(String, Version)> {
    let key = object.key.as_str();
    let path = bucket.path(key)?;
    match find_version(&bucket.objects(rows), bucket.tenant, &path, object.version)? {
        Some(found)
            if found.entry.delete_marker
                && bucket.allows_version(rows, action, key, &found.entry, found.is_current())? =>
        {
            return Ok((path, found));
        }
        Some(found)
            if !found.entry.delete_marker
                && folders::is_object(&bucket.objects(rows), bucket.tenant, &path, &found.entry)? =>
        {
            if !bucket.allows_version(rows, action, key, &found.entry, found.is_current())? {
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

pub(crate) fn find_readable(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &ObjectRef,
    aspect: ObjectAspect,
) -> OpResult<(String, Version)> {
    if aspect == ObjectAspect::Attributes {
        find_for(rows, bucket, object, read_action(object, ObjectAspect::Data))?;
    }
    find_for(rows, bucket, object, read_action(object, aspect))
}

/// The content hash of a file or folder marker.
pub(crate) fn hash_of(entry: &EntryRow) -> ContentHash {
    entry.content.hash().unwrap_or(EMPTY_HASH)
}

/// Authorises a later step of a download. The gateway names the version that it found, even if the request
/// asked for the latest, so either action is enough, and the version need not be current any more.
fn authorize_download(rows: &dyn Rows, bucket: &Bucket, object: &ObjectRef) -> OpResult<()> {
    let found =
        find_version(&bucket.objects(rows), bucket.tenant, &bucket.path(&object.key)?, object.version)?;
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
    references::report_damaged(context, &bucket.auth(), hash, copy)?;
    Ok(Written::default())
}
