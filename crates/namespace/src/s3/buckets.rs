//! Creates and deletes buckets, and keeps their settings, public names and directories consistent.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{
    ANONYMOUS, Acl, CreateBucket, LockSettings, S3Action, S3Code, Setting, Versioning, Written,
    is_bucket_name,
};

use super::scope::{Bucket, Caller, Route, SHARED_PREFIX};
use super::{AGREEMENT_SINCE, SINCE, audit, multipart, settings};
use crate::command::{Condition, Delete, MakeDirectory};
use crate::context::Context;
use crate::directory::{entry_at, make_directory};
use crate::limits::CONFIGURED_BUCKETS_MAX;
use crate::path::EntryPath;
use crate::pending_renames::RenameOverlay;
use crate::refusal::{OpResult, Refusal, refuse};
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::keys;
use crate::schema::s3::buckets::{
    BucketSettings, CorsRow, Document, LifecycleRow, PolicyRow, PolicyTextRow, PublicNameRow, SpellingRow,
    TagsRow, bucket, buckets, public_name,
};
use crate::schema::values::{Attribute, EntryRow, Row, TenantRow};

/// Returns the settings of the bucket that contains `path`, or whose directory it is. `rows` must have the tree's
/// overlay. For a tenant that has never had settings, only its own row is read.
pub(crate) fn settings_at(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
) -> Result<Option<BucketSettings>, RowsError> {
    let Some(directory) = path.find('/').and_then(|end| path.get(..=end)) else { return Ok(None) };
    if !read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.has_bucket_settings) {
        return Ok(None);
    }
    entry_at(rows, tenant, directory)?.map_or(Ok(None), |entry| settings_of(rows, tenant, &entry))
}

pub(super) fn settings_of(
    rows: &dyn Rows,
    tenant: TenantId,
    directory: &EntryRow,
) -> Result<Option<BucketSettings>, RowsError> {
    if directory.has_settings() { read(rows, &bucket(tenant, directory.id)) } else { Ok(None) }
}

/// Returns the existing tenant whose bucket has this public name.
pub(super) fn claimant(rows: &dyn Rows, name: &str) -> Result<Option<TenantId>, RowsError> {
    let Some(PublicNameRow { tenant }) = read(rows, &public_name(name))? else { return Ok(None) };
    Ok(rows.get(&keys::tenant(tenant))?.map(|_| tenant))
}

pub(super) fn create(
    context: &mut Context<'_, '_>,
    caller: Caller,
    name: &str,
    request: &CreateBucket,
) -> OpResult<Written> {
    if !is_bucket_name(name) || name.starts_with(SHARED_PREFIX) {
        return S3Code::InvalidBucketName.fail(format!(
            "{name:?} is not a valid bucket name; use 3 to 63 lower-case letters, digits, dots and hyphens, \
             without the prefix {SHARED_PREFIX:?}"
        ));
    }
    let mut bucket = Bucket::new(context.batch, caller, name, request.entry_id);
    if caller.0 == ANONYMOUS {
        return Err(bucket.denial().into());
    }
    let tenant = bucket.tenant;
    let overlay = RenameOverlay::load(context.batch, tenant)?;
    context.batch.set_overlay(overlay);
    let is_allowed = bucket.allows(context.batch, S3Action::CreateBucket, None, None)?;
    let has_settings = *request != CreateBucket::plain(request.entry_id);
    let existing = entry_at(context.batch, tenant, &bucket.directory)?;
    if existing.is_some() || entry_at(context.batch, tenant, name)?.is_some() {
        let settings =
            existing.as_ref().map_or(Ok(None), |entry| settings_of(context.batch, tenant, entry))?;
        let has_acl =
            !request.acl.is_private() || settings.is_some_and(|settings| !settings.acl.is_private());
        return match existing {
            // As in S3's default region, repeating a plain request succeeds. It changes nothing.
            Some(_) if is_allowed && !has_acl && !has_settings => Ok(Written::default()),
            Some(_) if is_allowed && !has_acl => {
                S3Code::BucketAlreadyOwnedByYou.fail(format!("bucket {name:?} already exists"))
            }
            _ => S3Code::BucketAlreadyExists.fail(format!("the name {name:?} is taken; choose another")),
        };
    }
    if !is_allowed {
        return Err(bucket.denial().into());
    }
    let directory = MakeDirectory {
        path: bucket.directory.clone(),
        entry_id: request.entry_id,
        directory_seed: 0,
        exist_ok: false,
        idempotency: None,
    };
    bucket.requester().redact(make_directory(context, &bucket.auth(), &directory))?;
    let initial = [
        (request.acl != Acl::default()).then(|| Setting::Acl(request.acl.clone())),
        request.ownership.map(|ownership| Setting::Ownership(Some(ownership))),
        (!request.tags.is_empty()).then(|| Setting::Tags(request.tags.clone())),
        request.has_lock.then_some(Setting::Versioning(Versioning::Enabled)),
        request.has_lock.then(|| Setting::Lock(Some(LockSettings::default()))),
    ];
    for setting in initial.into_iter().flatten() {
        bucket.settings = settings::set(context, &bucket, &setting)?;
        audit::record_setting(context, &bucket, &setting)?;
    }
    Ok(Written::default())
}

pub(super) fn delete(context: &mut Context<'_, '_>, bucket: &Bucket) -> OpResult<Written> {
    bucket.authorize(context.batch, S3Action::DeleteBucket, None, None)?;
    if bucket.route == Route::Mount {
        return S3Code::AccessDenied
            .fail("this bucket is a shared namespace; use `hay namespace leave` or `delete`");
    }
    let request = Delete {
        path: bucket.directory.clone(),
        condition: Condition::default(),
        recursive: super::objects::has_only_folders(context, bucket)?,
        idempotency: None,
    };
    match crate::delete::delete(context, &bucket.auth(), &request, None) {
        Err(Refusal::Failure(Failure { code: ErrorCode::DirectoryNotEmpty, .. })) => S3Code::BucketNotEmpty
            .fail(format!(
                "bucket {:?} is not empty; delete its objects and their versions first",
                bucket.name
            )),
        result => result.map(|_| Written::default()),
    }
}

impl Bucket {
    /// Claims the bucket's public name if an object gets an ACL that allows unsigned requests.
    pub fn claim_if_public(&self, context: &mut Context<'_, '_>, acl: &Acl) -> OpResult<()> {
        if acl.admits_anonymous() && !self.settings.has_anonymous_objects {
            store(context, self, BucketSettings { has_anonymous_objects: true, ..self.settings.clone() })?;
        }
        Ok(())
    }
}

/// Replaces a bucket's settings, and claims or releases its public name to match. Returns the new settings.
pub(super) fn store(
    context: &mut Context<'_, '_>,
    target: &Bucket,
    settings: BucketSettings,
) -> OpResult<BucketSettings> {
    let (tenant, name) = (target.tenant, &target.name);
    let directory = entry_at(context.batch, tenant, &target.directory)?;
    let (Some(mut directory), Route::Own | Route::Anonymous) = (directory, target.route) else {
        return Err(target.denial().into());
    };
    match (target.settings.has_public_name(), settings.has_public_name()) {
        (_, true) if context.version >= AGREEMENT_SINCE => claim_name(context, tenant, name, &settings)?,
        (false, true) if claimant(context.batch, name)?.is_some() => return name_is_taken(name),
        (false, true) => context.batch.put(public_name(name), &PublicNameRow { tenant }),
        (true, false) => release_name(context, tenant, name)?,
        _ => {}
    }
    let settings = BucketSettings { name: name.clone(), ..settings };
    let is_set = settings != BucketSettings { name: name.clone(), ..BucketSettings::default() };
    if is_set != directory.has_settings() {
        directory.attributes.retain(|attribute| *attribute != Attribute::HasSettings);
        if is_set {
            admit_settings(context, tenant)?;
            directory.attributes.push(Attribute::HasSettings);
        }
        context.batch.put(keys::entry(tenant, target.directory.as_bytes()), &directory);
    }
    match is_set {
        true => context.batch.put(bucket(tenant, target.id), &settings),
        false => context.batch.remove(bucket(tenant, target.id)),
    }
    Ok(settings)
}

/// Claims a public name. A bucket that only has CORS rules gets it if it is free, and yields it to one that
/// admits unsigned requests, so CORS rules never make another tenant's request fail.
fn claim_name(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    name: &str,
    settings: &BucketSettings,
) -> OpResult<()> {
    if let Some(holder) = claimant(context.batch, name)? {
        if holder == tenant || !settings.admits_anonymous() {
            return Ok(());
        }
        // The holder's overlay is not needed, because a bucket with settings cannot be renamed.
        if settings_at(context.batch, holder, &format!("{name}/"))?.is_none_or(|held| held.admits_anonymous())
        {
            return name_is_taken(name);
        }
    }
    context.batch.put(public_name(name), &PublicNameRow { tenant });
    Ok(())
}

fn name_is_taken<T>(name: &str) -> OpResult<T> {
    S3Code::BucketAlreadyExists.fail(format!(
        "another public bucket has the name {name:?}; public access needs a name that is unique in the cluster"
    ))
}

/// Prepares a tenant for one more bucket with settings.
fn admit_settings(context: &mut Context<'_, '_>, tenant: TenantId) -> OpResult<()> {
    let existing = collect_keys(context.batch, &buckets(tenant), Order::Forward, CONFIGURED_BUCKETS_MAX)?;
    if existing.len() == CONFIGURED_BUCKETS_MAX {
        return S3Code::InvalidRequest.fail(format!(
            "limit of {CONFIGURED_BUCKETS_MAX} buckets with settings reached; delete one first"
        ));
    }
    if let Some(row) =
        context.read::<TenantRow>(&keys::tenant(tenant))?.filter(|row| !row.has_bucket_settings)
    {
        context.batch.put(keys::tenant(tenant), &TenantRow { has_bucket_settings: true, ..row });
    }
    Ok(())
}

fn release_name(context: &mut Context<'_, '_>, tenant: TenantId, name: &str) -> Result<(), RowsError> {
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
    if context.version < SINCE || !is_top_level {
        return Ok(());
    }
    multipart::on_bucket_deleted(context, tenant, directory.id)?;
    let Some(settings) = settings_of(context.batch, tenant, directory)? else { return Ok(()) };
    release_name(context, tenant, &settings.name)?;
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
pub(crate) fn on_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: EntryPath<'_>,
    to: EntryPath<'_>,
    id: EntryId,
) -> Result<(), RowsError> {
    let is_bucket = |path: EntryPath<'_>| path.is_directory() && path.parents().next().is_none();
    if context.version >= SINCE && is_bucket(from) && !is_bucket(to) {
        multipart::on_bucket_deleted(context, tenant, id)?;
    }
    Ok(())
}

/// Refuses to rename or replace a bucket that has settings. Its policy, history and public name all depend on
/// its name.
pub(crate) fn check_renamable(path: &str, entry: &EntryRow) -> OpResult<()> {
    if !entry.has_settings() {
        return Ok(());
    }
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
