//! The audit records of S3 commands: changes of access and retention, and writes from outside the tenant.

use hay_common::audit::{Action, Chain, Event, Stream};
use hay_common::date::rfc3339;
use hay_metadata::s3::{
    Acl, AclGrantee, AclPermission, CopyObject, CreateUpload, MultipartWrite, ObjectUpdate, Ownership,
    PutObject, Retention, RetentionMode, RetentionPeriod, S3Write, Setting, VersionId, Versioning,
};

use super::AGREEMENT_SINCE;
use super::settings::action_for;
use crate::access::audit::{attribute_to, describe_policy, describe_write, new_event, record_bounded};
use crate::access::buckets::Bucket;
use crate::command::Context;
use crate::limits::{AUDIT_CROSS_TENANT_KEPT_MAX, AUDIT_DETAIL_BYTES_MAX, AUDIT_PERMISSIONS_KEPT_MAX};
use crate::rows::RowsError;

/// Records a command that has succeeded, in the log of the bucket's tenant.
pub(super) fn record(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    write: &S3Write,
) -> Result<(), RowsError> {
    let (key, change, access) = match write {
        S3Write::SetBucket(setting) => return record_setting(context, bucket, setting),
        S3Write::PutObject(PutObject { object, .. }) | S3Write::CopyObject(CopyObject { object, .. }) => {
            (&object.key, Some("stored"), initial_acl(context, bucket, &object.key, &object.settings.acl)?)
        }
        S3Write::Multipart(MultipartWrite::Create(CreateUpload { upload, settings, .. })) => {
            (&upload.key, None, initial_acl(context, bucket, &upload.key, &settings.acl)?)
        }
        S3Write::Multipart(
            MultipartWrite::Complete(complete) | MultipartWrite::CompleteRechunked(complete, _),
        ) => (&complete.last_batch.upload.key, Some("stored"), None),
        S3Write::Multipart(MultipartWrite::Abort(upload)) if context.version >= AGREEMENT_SINCE => {
            (&upload.key, Some("multipart upload aborted"), None)
        }
        S3Write::DeleteObject(delete) => (&delete.object.key, Some("removed"), None),
        S3Write::UpdateObject(object, update) => {
            let version = object.version.map(|version| format!(" (version {version})")).unwrap_or_default();
            (&object.key, Some("updated"), describe_update(update).map(|text| text + &version))
        }
        S3Write::CreateBucket(_)
        | S3Write::DeleteBucket
        | S3Write::SetStore(_)
        | S3Write::PutPart(_)
        | S3Write::Multipart(_)
        | S3Write::AddChunks(..)
        | S3Write::Discard(..)
        | S3Write::CreateSecret(..)
        | S3Write::ReportDamaged(..) => return Ok(()),
    };
    if let Some(detail) = access {
        // Every upload can have an ACL, and an ACL can let its grantee replace it any number of times.
        let is_frequent =
            !matches!(write, S3Write::UpdateObject(..)) || !bucket.is_owner(context.batch, key)?;
        append(context, bucket, Action::ConfigureObject, key, detail, is_frequent)?;
    }
    match change.filter(|_| bucket.is_foreign()) {
        Some(detail) => {
            append(context, bucket, Action::Write, key, describe_write(context, detail.to_owned()), true)
        }
        None => Ok(()),
    }
}

/// Records that a version was deleted during its retention period.
pub(super) fn record_bypass(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    key: &str,
    version: VersionId,
) -> Result<(), RowsError> {
    let detail = format!("DeleteObjectVersion {version}, bypassing governance");
    append(context, bucket, Action::ConfigureObject, key, detail, false)
}

pub(super) fn record_setting(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    setting: &Setting,
) -> Result<(), RowsError> {
    let rules = |count: usize| format!("{count} rules");
    let value = match setting {
        Setting::Tags(_) => return Ok(()),
        Setting::Versioning(Versioning::Enabled) | Setting::Encryption(true) => "enabled".to_owned(),
        Setting::Versioning(_) => "suspended".to_owned(),
        Setting::Acl(acl) => describe_acl(acl),
        Setting::Policy(Some(document)) => describe_policy(&document.text),
        Setting::PublicAccessBlock(Some(block)) => format!(
            "BlockPublicAcls={} IgnorePublicAcls={} BlockPublicPolicy={} RestrictPublicBuckets={}",
            block.block_public_acls,
            block.ignore_public_acls,
            block.block_public_policy,
            block.restrict_public_buckets
        ),
        Setting::Ownership(Some(Ownership::BucketOwnerEnforced)) => "ACLs disabled".to_owned(),
        Setting::Ownership(_) => "ACLs enabled".to_owned(),
        Setting::Cors(cors) => rules(cors.len()),
        Setting::Notifications(all) => {
            all.iter().fold(rules(all.len()), |text, rule| format!("{text}, to {}", rule.target))
        }
        Setting::Lifecycle(lifecycle) | Setting::SpelledLifecycle(lifecycle, _) => rules(lifecycle.len()),
        Setting::Lock(Some(lock)) => match lock.default {
            None => "no default retention".to_owned(),
            Some((mode, RetentionPeriod::Days(days))) => format!("{} for {days} days", mode_name(mode)),
            Some((mode, RetentionPeriod::Years(years))) => format!("{} for {years} years", mode_name(mode)),
        },
        Setting::Policy(None)
        | Setting::PublicAccessBlock(None)
        | Setting::Lock(None)
        | Setting::Encryption(false) => "removed".to_owned(),
    };
    let detail = format!("{}: {value}", action_for(setting).name());
    append(context, bucket, Action::ConfigureBucket, "", detail, false)
}

fn append(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    action: Action,
    key: &str,
    mut detail: String,
    is_frequent: bool,
) -> Result<(), RowsError> {
    detail.truncate(detail.floor_char_boundary(AUDIT_DETAIL_BYTES_MAX));
    let entry = (action == Action::ConfigureBucket).then_some(bucket.id);
    let event = Event { entry, detail, ..new_event(action, bucket.unchecked_path(key)) };
    let caller = (!bucket.is_anonymous()).then_some(&bucket.caller.1);
    let (chain, event) = attribute_to(context, caller, bucket.tenant, event);
    // Frequent records and callers from outside must not displace the tenant's own changes of access.
    let (stream, kept_max) = match is_frequent || bucket.is_foreign() {
        true => (Stream::CrossTenantChanges, AUDIT_CROSS_TENANT_KEPT_MAX),
        false => (Stream::Permissions, AUDIT_PERMISSIONS_KEPT_MAX),
    };
    record_bounded(context, Chain { stream, ..chain }, event, kept_max)
}

fn initial_acl(
    context: &Context<'_, '_>,
    bucket: &Bucket,
    key: &str,
    acl: &Acl,
) -> Result<Option<String>, RowsError> {
    let is_stored = !acl.is_private() && !bucket.drops_acl(context.batch, acl, key)?;
    Ok(is_stored.then(|| format!("PutObjectAcl: {}", describe_acl(acl))))
}

fn describe_update(update: &ObjectUpdate) -> Option<String> {
    Some(match update {
        ObjectUpdate::PutTags(_) | ObjectUpdate::DeleteTags => return None,
        ObjectUpdate::Acl(acl) => format!("PutObjectAcl: {}", describe_acl(acl)),
        ObjectUpdate::LegalHold(is_on) => {
            format!("PutObjectLegalHold: {}", if *is_on { "on" } else { "off" })
        }
        ObjectUpdate::Retention { retention, bypass_governance } => {
            let describe =
                |Retention { mode, until_ms }| format!("{} until {}", mode_name(mode), rfc3339(until_ms));
            let bypass = if *bypass_governance { ", bypassing governance" } else { "" };
            format!(
                "PutObjectRetention: {}{bypass}",
                retention.map_or_else(|| "removed".to_owned(), describe)
            )
        }
    })
}

fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "governance",
        RetentionMode::Compliance => "compliance",
    }
}

fn describe_acl(acl: &Acl) -> String {
    let grants = acl.grants().iter().filter_map(|grant| {
        let grantee = match &grant.grantee {
            AclGrantee::Owner => return None,
            AclGrantee::AllUsers => "everyone",
            AclGrantee::AuthenticatedUsers => "authenticated users",
            AclGrantee::Account { id, .. } => id,
        };
        let permission = match grant.permission {
            AclPermission::Read => "READ",
            AclPermission::Write => "WRITE",
            AclPermission::ReadAcp => "READ_ACP",
            AclPermission::WriteAcp => "WRITE_ACP",
            AclPermission::FullControl => "FULL_CONTROL",
        };
        Some(format!("{permission} to {grantee}"))
    });
    if acl.is_private() { "private".to_owned() } else { grants.collect::<Vec<_>>().join(", ") }
}
