//! Changes the tags, ACL or lock of a version.

use hay_metadata::s3::{Acl, ObjectAspect, ObjectRef, ObjectUpdate, S3Action, S3Code, Versioning, Written};

use super::put::check_tags;
use super::read::{action_for, find_for, find_readable};
use crate::access::buckets::Bucket;
use crate::command::Context;
use crate::rows::{OpResult, unless_refused};
use crate::schema::keys;
use crate::schema::s3::objects::history;
use crate::schema::values::{EntryRow, FileSummary, MIGRATION_SINCE, TreeChange};
use crate::tree::feed::append_changes;
use crate::tree::labels;
use crate::tree::mirror_fences;
use crate::tree::versioning::history::Version;
use crate::tree::versioning::lock;

/// Applies an update. If it changes the current version of a file, the feed gets a record for mirrors, but no event.
pub(crate) fn update(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    object: &ObjectRef,
    update: &ObjectUpdate,
) -> OpResult<Written> {
    let key = object.key.as_str();
    let (latest, by_id) = match update {
        ObjectUpdate::PutTags(_) => (S3Action::PutObjectTagging, S3Action::PutObjectVersionTagging),
        ObjectUpdate::DeleteTags => (S3Action::DeleteObjectTagging, S3Action::DeleteObjectVersionTagging),
        ObjectUpdate::Acl(_) => (S3Action::PutObjectAcl, S3Action::PutObjectVersionAcl),
        ObjectUpdate::Retention { .. } => (S3Action::PutObjectRetention, S3Action::PutObjectRetention),
        ObjectUpdate::LegalHold(_) => (S3Action::PutObjectLegalHold, S3Action::PutObjectLegalHold),
    };
    let action = action_for(object, latest, by_id);
    let (path, Version { mut entry, number }) = find_for(context.batch, bucket, object, action)?;
    if entry.delete_marker {
        let code = if object.version.is_some() { S3Code::MethodNotAllowed } else { S3Code::NoSuchKey };
        return code.fail(format_args!("this version of {key:?} is a delete marker; name another version"));
    }
    // The tags of an old version or a folder marker make no record in the feed.
    if matches!(update, ObjectUpdate::PutTags(_) | ObjectUpdate::DeleteTags) {
        mirror_fences::admit(context.batch, bucket.tenant, &path, None)?;
    }
    let mut attributes = entry.object().cloned().unwrap_or_default();
    match update {
        ObjectUpdate::PutTags(tags) => {
            check_tags(tags)?;
            attributes.tags.clone_from(tags);
        }
        ObjectUpdate::DeleteTags => attributes.tags.clear(),
        ObjectUpdate::Acl(acl) => {
            attributes.acl = bucket.check_acl(context.batch, acl, None)?;
            bucket.claim_if_public(context, &attributes.acl)?;
        }
        ObjectUpdate::Retention { retention, bypass_governance } => {
            lock::check_lockable(&bucket.settings, &path)?;
            lock::check_requested(context.batch, *retention, context.timestamp_ms())?;
            let bypasses = *bypass_governance
                && bucket.allows_version(
                    context.batch,
                    S3Action::BypassGovernanceRetention,
                    key,
                    &entry,
                    number.is_none(),
                )?;
            lock::check_retention_change(&entry, *retention, lock::log_time_now(context), bypasses)?;
            attributes.retention = *retention;
        }
        ObjectUpdate::LegalHold(is_on) => {
            lock::check_lockable(&bucket.settings, &path)?;
            attributes.legal_hold = Some(*is_on);
        }
    }
    let is_changed = attributes != entry.object().cloned().unwrap_or_default();
    entry.set_object(attributes);
    if matches!(update, ObjectUpdate::Retention { retention: Some(_), .. } | ObjectUpdate::LegalHold(true)) {
        lock::check_not_imported(context, &path, &entry)?;
    }
    let row_key = match number {
        Some(number) => history(bucket.tenant, path.as_bytes(), number),
        None => keys::entry(bucket.tenant, path.as_bytes()),
    };
    context.batch.put(row_key, &entry);
    let is_reported = is_changed && number.is_none() && context.version >= labels::SINCE;
    if let Some(file) = FileSummary::of(&entry.content).filter(|_| is_reported) {
        append_changes(
            context,
            bucket.tenant,
            [TreeChange::Put { id: entry.id, path, created: false, file }],
        )?;
    }
    Ok(written(bucket, &entry))
}

fn written(bucket: &Bucket, entry: &EntryRow) -> Written {
    let version = (bucket.settings.versioning != Versioning::Off).then(|| entry.version_id());
    Written { version, modified_ms: entry.modified_ms, ..Written::default() }
}

/// Answers an editor who may not set ACLs: the request succeeds if it would change no access. Returns `None` for
/// other callers.
pub(crate) fn confirm_acl(
    context: &Context<'_, '_>,
    bucket: &Bucket,
    object: &ObjectRef,
    acl: &Acl,
) -> OpResult<Option<Written>> {
    let rows = &*context.batch;
    let key = object.key.as_str();
    if context.version < MIGRATION_SINCE {
        return Ok(None);
    }
    let found = unless_refused(find_readable(rows, bucket, object, ObjectAspect::Data))?;
    let Some((_, version)) = found.filter(|(_, version)| !version.entry.delete_marker) else {
        return Ok(None);
    };
    let action = action_for(object, S3Action::PutObjectAcl, S3Action::PutObjectVersionAcl);
    let is_editor =
        bucket.is_editor(rows, key)? && bucket.allows(rows, S3Action::PutObject, Some(key), None)?;
    if !is_editor || bucket.allows_version(rows, action, key, &version.entry, version.is_current())? {
        return Ok(None);
    }
    let stored = version.entry.object().map(|object| object.acl.clone()).unwrap_or_default();
    let acl = bucket.with_owner_resolved(rows, acl)?;
    let adds_nothing = acl.is_private() || bucket.is_redundant_acl(rows, &acl, key)?;
    let is_unchanged = acl == stored || (stored.is_private() && adds_nothing);
    let (is_denied, _) = bucket.is_denied(rows, action, Some(key), version.entry.object())?;
    if is_denied || !is_unchanged {
        return Err(bucket.acl_denial(key).into());
    }
    Ok(Some(written(bucket, &version.entry)))
}
