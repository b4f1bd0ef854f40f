//! Creates or replaces an object.

use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ShareId, TenantId};
use hay_common::model::Md5;
use hay_metadata::s3::{
    Acl, Digests, ETagMatch, NewObject, ObjectData, ObjectEncryption, ObjectSettings, PutObject, S3Action,
    S3Code, Tags, VersionId, Versioning, WriteCondition, Written,
};

use super::folders;
use crate::access::buckets::Bucket;
use crate::command::{Context, NewContent};
use crate::contents::quota;
use crate::limits::{
    OBJECT_CHECKSUM_BYTES_MAX, OBJECT_HEADERS_BYTES_MAX, OBJECT_TAGS_BYTES_MAX, OBJECT_TAGS_MAX,
};
use crate::rows::{OpResult, Refusal, Rows, entry_at};
use crate::s3::data::{self, stage};
use crate::schema::path::EntryPath;
use crate::schema::s3::multipart::PartList;
use crate::schema::s3::objects::{ObjectAttributes, etag_of};
use crate::schema::values::{Attribute, EntryRow, UsageRow};
use crate::tree::put::{EntryWrite, check_attributes, file_attributes, reference_content, store_entry};
use crate::tree::versioning::lock;

/// The target of a write that has passed its checks.
pub(crate) struct CheckedObject {
    pub path: String,
    /// The entry at the path.
    pub existing: Option<EntryRow>,
    pub missing_parents: usize,
    /// The request's ACL, with its accounts resolved.
    pub acl: Acl,
    keeps_versions: bool,
}

impl CheckedObject {
    /// The entry that the write would remove.
    pub fn replaced(&self) -> Option<&EntryRow> {
        self.existing.as_ref().filter(|_| !self.keeps_versions)
    }

    /// The early quota check. See [`quota::admit`].
    pub fn admit(
        &self,
        rows: &dyn Rows,
        tenant: TenantId,
        data: (Option<u64>, Chunking),
    ) -> OpResult<UsageRow> {
        quota::admit(rows, tenant, self.replaced(), self.missing_parents, data.0, data.1, None)
    }
}

/// Checks everything about a write except its data: permissions, settings, path and preconditions.
pub(crate) fn check_new_object(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &NewObject,
) -> OpResult<CheckedObject> {
    let checked = check_target(rows, bucket, object)?;
    if object.settings.retention.is_some() {
        lock::check_requested(rows, object.settings.retention, bucket.now_ms(rows)?)?;
    }
    Ok(checked)
}

fn check_target(rows: &dyn Rows, bucket: &Bucket, object: &NewObject) -> OpResult<CheckedObject> {
    let NewObject { key, settings, condition, .. } = object;
    let (tenant, path) = (bucket.tenant, bucket.path(key)?);
    let actions = [
        (true, S3Action::PutObject),
        (settings.retention.is_some(), S3Action::PutObjectRetention),
        (settings.legal_hold.is_some(), S3Action::PutObjectLegalHold),
    ];
    for (_, action) in actions.into_iter().filter(|(is_needed, _)| *is_needed) {
        bucket.authorize(rows, action, Some(key), None)?;
    }
    if !settings.tags.is_empty() {
        bucket.authorize_initial(rows, S3Action::PutObjectTagging, key)?;
    }
    check_settings(settings)?;
    if settings.retention.is_some() || settings.legal_hold.is_some() {
        lock::check_lockable(&bucket.settings, &path)?;
    }
    let acl = bucket.check_acl(rows, &settings.acl, Some(key))?;
    let existing = entry_at(rows, tenant, &path)?;
    folders::check_not_link(existing.as_ref())?;
    let current = match &existing {
        Some(entry) if folders::is_object(rows, tenant, &path, entry)? => Some(entry),
        _ => None,
    };
    if condition.if_match.is_some() {
        // The outcome reveals the object's ETag.
        bucket.authorize(rows, S3Action::GetObject, Some(key), current.and_then(EntryRow::object))?;
        if current.is_none() {
            return S3Code::NoSuchKey.fail(format_args!("If-Match failed: object {key:?} does not exist"));
        }
    }
    current.map_or(Ok(()), |current| check_condition(condition, key, current))?;
    let missing_parents = match existing {
        Some(_) => 0,
        None => folders::missing_parents(rows, tenant, &path)?.len(),
    };
    let keeps_versions = bucket.settings.versioning == Versioning::Enabled && !path.ends_with('/');
    Ok(CheckedObject { path, existing, missing_parents, acl, keeps_versions })
}

/// Checks preconditions against an existing version. A delete marker has no ETag.
pub(super) fn check_condition(condition: &WriteCondition, key: &str, entry: &EntryRow) -> OpResult<()> {
    let WriteCondition { if_match, if_none_match, size, modified_s } = condition;
    let matches = |tags: &ETagMatch| match tags {
        ETagMatch::OneOf(_) if entry.delete_marker => false,
        tags => tags.matches(&etag_of(entry)),
    };
    let reason = if if_match.as_ref().is_some_and(|tags| !matches(tags)) {
        "has a different ETag"
    } else if if_none_match.as_ref().is_some_and(matches) {
        "already exists"
    } else if size.is_some_and(|size| size != entry.content.size()) {
        "has a different size"
    } else if modified_s.is_some_and(|modified_s| modified_s != entry.modified_ms / 1000) {
        "has a different modification time"
    } else {
        return Ok(());
    };
    S3Code::PreconditionFailed.fail(format_args!("the precondition failed: object {key:?} {reason}"))
}

fn check_settings(settings: &ObjectSettings) -> OpResult<()> {
    match check_attributes(settings.content_type.as_deref(), &settings.user_metadata) {
        Err(Refusal::Failure(failure)) if failure.code == ErrorCode::TooLarge => {
            return S3Code::MetadataTooLarge.fail(failure.message);
        }
        result => result?,
    }
    if settings.headers.iter().map(|(_, value)| 1 + value.len()).sum::<usize>() > OBJECT_HEADERS_BYTES_MAX {
        return S3Code::MetadataTooLarge.fail(format_args!(
            "an object's stored headers are limited to {OBJECT_HEADERS_BYTES_MAX} bytes"
        ));
    }
    check_tags(&settings.tags)
}

pub(super) fn check_tags(tags: &Tags) -> OpResult<()> {
    let bytes: usize = tags.iter().map(|(name, value)| name.len() + value.len()).sum();
    if tags.len() > OBJECT_TAGS_MAX || bytes > OBJECT_TAGS_BYTES_MAX {
        return S3Code::InvalidTag.fail(format_args!(
            "an object can have at most {OBJECT_TAGS_MAX} tags totalling {OBJECT_TAGS_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

/// The data of a new version.
pub(crate) struct NewData<'d> {
    pub content: &'d NewContent,
    pub digests: Option<Digests>,
    pub parts: PartList,
    /// The revocable share that the data came from.
    pub source_share: Option<ShareId>,
    /// The MD5 of copied data that was written through the native API.
    pub native_md5: Option<Md5>,
}

/// Applies PutObject.
pub(crate) fn put(context: &mut Context<'_, '_>, bucket: &Bucket, request: &PutObject) -> OpResult<Written> {
    let PutObject { object, data, digests } = request;
    let checked = check_new_object(context.batch, bucket, object)?;
    let usage_before = quota::usage(context.batch, bucket.tenant)?;
    let required = required_mode(context.batch, bucket, object, &checked)?;
    let content = match data {
        ObjectData::Stored(content) => content,
        ObjectData::Staged(chunk) => &stage(context, bucket, &checked.path, chunk, required)?,
    };
    if let NewContent::Chunk(reference) = content {
        quota::check_full_size(&usage_before, reference.chunk.size.into())?;
    }
    let data = NewData {
        content,
        digests: Some(digests.clone()),
        parts: PartList::None,
        source_share: None,
        native_md5: None,
    };
    store(context, bucket, object, checked, data, required, &usage_before)
}

/// Publishes a completed upload. Its retention period was checked when it began, and may have ended since.
/// `usage_before` includes the upload's parts.
pub(crate) fn publish(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    object: &NewObject,
    data: NewData<'_>,
    usage_before: &UsageRow,
) -> OpResult<Written> {
    let checked = check_target(context.batch, bucket, object)?;
    // The operator's limit may be newer than the upload.
    let now_ms = context.timestamp_ms();
    lock::check_requested(
        context.batch,
        object.settings.retention.filter(|lock| lock.until_ms > now_ms),
        now_ms,
    )?;
    let required = required_mode(context.batch, bucket, object, &checked)?;
    store(context, bucket, object, checked, data, required, usage_before)
}

pub(super) fn required_mode(
    rows: &dyn Rows,
    bucket: &Bucket,
    object: &NewObject,
    checked: &CheckedObject,
) -> OpResult<Encryption> {
    data::required_mode(rows, bucket, &checked.path, object.settings.encryption == ObjectEncryption::Server)
}

/// Writes a checked object, whose chunks must be encrypted at least in the mode `required`.
pub(super) fn store(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    object: &NewObject,
    checked: CheckedObject,
    data: NewData<'_>,
    required: Encryption,
    usage_before: &UsageRow,
) -> OpResult<Written> {
    let CheckedObject { path, existing, missing_parents, acl, .. } = checked;
    let (tenant, settings, is_marker) = (bucket.tenant, &object.settings, path.ends_with('/'));
    if is_marker && *data.content != NewContent::Empty {
        return S3Code::InvalidArgument
            .fail("a key that ends in a slash is a folder marker and cannot have data");
    }
    let checksum = data.digests.as_ref().and_then(|digests| digests.checksum.as_ref());
    if checksum.is_some_and(|checksum| checksum.digest.len() > OBJECT_CHECKSUM_BYTES_MAX) {
        return S3Code::InvalidArgument.fail("the checksum is longer than any algorithm's");
    }
    bucket.claim_if_public(context, &acl)?;
    let (content, hint) = reference_content(context, tenant, data.content, required)?;
    let encryption = match settings.encryption {
        ObjectEncryption::None if bucket.settings.is_encrypted => ObjectEncryption::Server,
        encryption => encryption,
    };
    let mut attributes = file_attributes(settings.content_type.as_deref(), &settings.user_metadata);
    attributes.push(Attribute::Object(Box::new(ObjectAttributes {
        digests: data.digests,
        parts: data.parts,
        headers: settings.headers.clone(),
        tags: settings.tags.clone(),
        acl,
        retention: settings.retention,
        legal_hold: settings.legal_hold,
        encryption,
    })));
    if missing_parents > 0 {
        let missing: Vec<_> = EntryPath::stored(&path)?.parents().take(missing_parents).collect();
        folders::make_implicit_parents(context, tenant, &missing, object.directory_seed)?;
    }
    let version = if is_marker {
        folders::put_marker(context, tenant, &path, existing, object, attributes)?;
        quota::enforce(context, tenant, usage_before)?;
        None
    } else {
        if existing.as_ref().is_some_and(EntryRow::has_grants) {
            attributes.push(Attribute::HasGrants);
        }
        attributes.extend(data.source_share.map(Attribute::Imported));
        attributes.extend(data.native_md5.map(Attribute::md5));
        attributes.extend(hint.map(Attribute::LocationHint));
        let write = EntryWrite { path: &path, existing, entry_id: object.entry_id, content, attributes };
        store_entry(context, tenant, write, Some(&bucket.settings), usage_before)?.version
    };
    Ok(Written {
        version: version.map(VersionId::Id),
        is_delete_marker: false,
        modified_ms: context.modified_ms(),
        is_encrypted: encryption == ObjectEncryption::Server,
    })
}
