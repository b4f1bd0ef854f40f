//! Creates and deletes buckets.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::s3::{
    ANONYMOUS, Acl, CreateBucket, LockSettings, S3Action, S3Code, S3Command, Setting, Versioning, Written,
};

use super::{audit, objects, settings};
use crate::access::buckets::scope::{Caller, check_new_name};
use crate::access::buckets::{Bucket, Route, settings_of};
use crate::command::{Condition, Context, Delete, MakeDirectory};
use crate::contents::directory_quota;
use crate::rows::{OpResult, Refusal, RenameOverlay, entry_at};
use crate::tree::directory::make_directory;

pub(super) fn create(
    context: &mut Context<'_, '_>,
    caller: Caller,
    command: &S3Command,
    request: &CreateBucket,
) -> OpResult<Written> {
    let name = command.bucket.as_str();
    check_new_name(name)?;
    let mut bucket = Bucket::new(context.batch, caller, name, request.entry_id).for_request(&command.context);
    if caller.0 == ANONYMOUS || !bucket.session_allows(context.batch, S3Action::CreateBucket, None, None)? {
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
    // A key that is confined to this bucket could create it again without the quota.
    if bucket.is_narrowed()
        && directory_quota::within(context.batch, bucket.tenant, &bucket.directory)?.is_some()
    {
        return S3Code::AccessDenied.fail(format!(
            "bucket {:?} has a quota, so a key or session with a policy cannot delete it; ask a manager",
            bucket.name
        ));
    }
    let request = Delete {
        path: bucket.directory.clone(),
        condition: Condition::default(),
        recursive: objects::has_only_folders(context, bucket)?,
        idempotency: None,
    };
    match crate::tree::delete::delete(context, &bucket.auth(), &request, None) {
        Err(Refusal::Failure(Failure { code: ErrorCode::DirectoryNotEmpty, .. })) => S3Code::BucketNotEmpty
            .fail(format!(
                "bucket {:?} is not empty; delete its objects and their versions first",
                bucket.name
            )),
        result => result.map(|_| Written::default()),
    }
}
