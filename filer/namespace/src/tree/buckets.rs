//! What deleting or renaming a directory means if it is a bucket.

use hay_common::audit::{Action, Event};
use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::ANONYMOUS;

use crate::access::audit::{
    attribute_to, foreign_caller_tenant, in_permissions_stream, new_event, record_bounded,
};
use crate::access::buckets::settings_of;
use crate::command::Context;
use crate::limits::AUDIT_PERMISSIONS_KEPT_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, first, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::s3::buckets::{
    BucketSettings, CorsRow, Document, LifecycleRow, PolicyRow, PolicyTextRow, PublicNameRow, SpellingRow,
    TagsRow, bucket, buckets, public_name,
};
use crate::schema::s3::{self, multipart as schema};
use crate::schema::saved::{self, SavedStateRow, SetNameRow};
use crate::schema::values::{EmptyValue, EntryRow, Row, TenantRow, TokenRow};
use crate::tree::event_rules;

/// Records that a bucket with settings was deleted, through either API. Its policy and ACL end with it.
pub(crate) fn record_bucket_deleted(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    directory: &str,
    id: EntryId,
) -> Result<(), RowsError> {
    let is_anonymous = context.audited_caller.is_some_and(|(token, _)| token == ANONYMOUS);
    let event = new_event(Action::ConfigureBucket, directory.to_owned());
    let (chain, event) = attribute_to(context, (!is_anonymous).then_some(auth), auth.tenant, event);
    let other = if is_anonymous { None } else { foreign_caller_tenant(context, auth.tenant)? };
    let event = Event { entry: Some(id), detail: "DeleteBucket".to_owned(), other, ..event };
    record_bounded(context, in_permissions_stream(chain), event, AUDIT_PERMISSIONS_KEPT_MAX)
}

pub(crate) fn release_name(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    name: &str,
) -> Result<(), RowsError> {
    // Another tenant may have taken over the name of a deleted one.
    if context.read(&public_name(name))? == Some(PublicNameRow { tenant }) {
        context.batch.remove(public_name(name));
    }
    Ok(())
}

/// Removes the settings, public name and uploads of a directory that is being deleted, if it is a bucket.
pub(crate) fn on_delete(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &[u8],
    directory: &EntryRow,
) -> Result<(), RowsError> {
    let is_top_level = path.iter().filter(|byte| **byte == b'/').count() == 1;
    if context.version < s3::SINCE || !is_top_level {
        return Ok(());
    }
    on_bucket_deleted(context, tenant, directory.id)?;
    event_rules::end(context, tenant, |rule| rule.configures(&String::from_utf8_lossy(path)))?;
    let Some(settings) = settings_of(context.batch, tenant, directory)? else { return Ok(()) };
    release_name(context, tenant, &settings.name)?;
    if settings.has_policy
        && let Some(state) = context.read::<SavedStateRow>(&saved::state(tenant))?
    {
        context.batch.put(saved::deleted_policy(tenant, &settings.name), &SetNameRow { id: state.last_id });
    }
    let keys: [fn(TenantId, EntryId) -> keys::Key; 7] = [
        bucket,
        PolicyRow::key,
        PolicyTextRow::key,
        TagsRow::key,
        CorsRow::key,
        LifecycleRow::key,
        SpellingRow::key,
    ];
    keys.into_iter().for_each(|key| context.batch.remove(key(tenant, directory.id)));
    Ok(())
}

/// Aborts the uploads of a top-level directory that moves below another, where no request could reach them.
/// Refuses to rename a bucket with notifications, like one with other settings.
pub(crate) fn on_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: EntryPath<'_>,
    to: EntryPath<'_>,
    id: EntryId,
) -> OpResult<()> {
    let is_bucket = |path: EntryPath<'_>| path.is_directory() && path.parents().next().is_none();
    if is_bucket(from) && !event_rules::of_bucket(context.batch, tenant, from.as_str())?.is_empty() {
        return not_renamable(from.as_str());
    }
    if context.version >= s3::SINCE && is_bucket(from) && !is_bucket(to) {
        on_bucket_deleted(context, tenant, id)?;
    }
    Ok(())
}

/// Refuses to rename or replace a bucket that has settings. Its policy, history and public name all depend on
/// its name.
pub(crate) fn check_renamable(path: &str, entry: &EntryRow) -> OpResult<()> {
    if entry.has_settings() { not_renamable(path) } else { Ok(()) }
}

fn not_renamable(path: &str) -> OpResult<()> {
    let text = format!(
        "{path:?} is an S3 bucket with settings and cannot be renamed or replaced; remove its settings, or copy \
         its files instead"
    );
    refuse(ErrorCode::PreconditionFailed, text)
}

/// Refuses to delete a tenant that has a bucket with object lock, since that would remove locked versions.
pub(crate) fn check_tenant_deletable(rows: &dyn Rows, tenant: TenantId, row: &TenantRow) -> OpResult<()> {
    let mut locked = None;
    if row.has_bucket_settings {
        rows.walk(&buckets(tenant), Order::Forward, &mut |_, value| {
            locked = Some(BucketSettings::decode(value)?).filter(|settings| settings.lock.is_some());
            Ok(if locked.is_some() { Walk::Stop } else { Walk::Continue })
        })?;
    }
    let Some(BucketSettings { name, .. }) = locked else { return Ok(()) };
    let text = format!(
        "tenant {:?} cannot be deleted because its bucket {name:?} has object lock; empty and delete the bucket \
         first, or suspend the tenant",
        row.name
    );
    refuse(ErrorCode::PreconditionFailed, text)
}

/// Queues the open uploads of a removed top-level directory to be aborted.
pub(crate) fn on_bucket_deleted(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    bucket: EntryId,
) -> Result<(), RowsError> {
    let uploads = keys::under(schema::upload_prefix(tenant, bucket, b""));
    if context.version >= s3::SINCE && first(context.batch, &uploads, Order::Forward)?.is_some() {
        context.batch.put(schema::expiry(context.log_ms, &uploads.start), &EmptyValue);
    }
    Ok(())
}
