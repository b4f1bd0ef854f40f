//! Reads and changes the settings of a bucket, and keeps its public name consistent with them.

use hay_common::ids::TenantId;
use hay_metadata::s3::{
    Acl, BucketSetting, CorsRule, Effect, Ownership, Policy, PolicyDocument, Principal, RequestContext,
    S3Action, S3Code, S3Query, Setting, SettingKind, Versioning,
};
use hay_metadata::undo::Address;

use super::{AGREEMENT_SINCE, MIGRATION_SINCE};
use crate::access::buckets::scope::Caller;
use crate::access::buckets::{Bucket, Route, claimant, settings_at};
use crate::command::Context;
use crate::limits::{BUCKET_DOCUMENT_BYTES_MAX, CONFIGURED_BUCKETS_MAX};
use crate::rows::log_state::is_agreement_active;
use crate::rows::{OpResult, Order, Refusal, Rows, RowsError, collect_keys, entry_at};
use crate::schema::keys;
use crate::schema::s3::buckets::{
    BucketSettings, CorsRow, Document, LifecycleRow, PolicyRow, PolicyTextRow, PublicNameRow, SpellingRow,
    TagsRow, bucket, buckets, public_name,
};
use crate::schema::values::{Attribute, TenantRow};
use crate::tree::buckets::release_name;
use crate::tree::event_rules;
use crate::tree::versioning::lock::check_default_period;

/// First state-machine version in which a policy that only loses its public Allows keeps its principals.
const UNPUBLISH_SINCE: u8 = 29;

/// The action that changes a setting to this value.
pub(super) fn action_for(setting: &Setting) -> S3Action {
    match setting {
        Setting::Versioning(_) => S3Action::PutBucketVersioning,
        Setting::Tags(_) => S3Action::PutBucketTagging,
        Setting::Acl(_) => S3Action::PutBucketAcl,
        Setting::Policy(Some(_)) => S3Action::PutBucketPolicy,
        Setting::Policy(None) => S3Action::DeleteBucketPolicy,
        Setting::PublicAccessBlock(_) => S3Action::PutBucketPublicAccessBlock,
        Setting::Ownership(_) => S3Action::PutBucketOwnershipControls,
        Setting::Cors(_) => S3Action::PutBucketCORS,
        Setting::Notifications(_) => S3Action::PutBucketNotification,
        Setting::Lifecycle(_) | Setting::SpelledLifecycle(..) => S3Action::PutLifecycleConfiguration,
        Setting::Lock(_) => S3Action::PutBucketObjectLockConfiguration,
        Setting::Encryption(_) => S3Action::PutEncryptionConfiguration,
    }
}

/// Changes one setting, and returns the bucket's new settings.
pub(super) fn set(
    context: &mut Context<'_, '_>,
    bucket: &Bucket,
    setting: &Setting,
) -> OpResult<BucketSettings> {
    bucket.authorize(context.batch, action_for(setting), None, None)?;
    if bucket.route == Route::Mount {
        return S3Code::NotImplemented.fail("a shared namespace cannot have bucket settings");
    }
    check_state(&bucket.settings, setting)?;
    let mut settings = bucket.settings.clone();
    match setting {
        Setting::Versioning(versioning) => settings.versioning = *versioning,
        Setting::Acl(acl) => settings.acl = bucket.check_acl(context.batch, acl, None)?,
        Setting::PublicAccessBlock(block) => settings.block = *block,
        Setting::Ownership(ownership) => settings.ownership = *ownership,
        Setting::Lock(lock) => {
            if let Some((_, period)) = lock.and_then(|lock| lock.default) {
                check_default_period(context.batch, period)?;
            }
            settings.lock = *lock;
        }
        Setting::Encryption(is_encrypted) => settings.is_encrypted = *is_encrypted,
        Setting::Tags(tags) => {
            settings.has_tags = write(context, bucket, listed(tags).map(|tags| TagsRow { tags }))?
        }
        Setting::Notifications(rules) => {
            event_rules::end(context, bucket.tenant, |old| old.configures(&bucket.directory))?;
            event_rules::add(
                context,
                bucket.tenant,
                &bucket.directory,
                rules,
                bucket.requester().rule_owner(),
            )?;
        }
        Setting::Cors(rules) => {
            settings.has_cors = write(context, bucket, listed(rules).map(|rules| CorsRow { rules }))?;
        }
        Setting::Lifecycle(rules) | Setting::SpelledLifecycle(rules, _) => {
            let spelling = match setting {
                Setting::SpelledLifecycle(_, spelling) if !rules.is_empty() => Some(spelling.clone()),
                _ => None,
            };
            write(context, bucket, spelling.map(|spelling| SpellingRow { spelling }))?;
            settings.has_lifecycle =
                write(context, bucket, listed(rules).map(|rules| LifecycleRow { rules }))?;
        }
        Setting::Policy(document) => {
            let text = document.as_ref().map(|document| PolicyTextRow { text: document.text.clone() });
            write(context, bucket, text)?;
            let policy = match document {
                Some(document) => match unpublished(context, bucket, document)? {
                    Some(policy) => Some(policy),
                    None => Some(resolve(context.batch, bucket, document)?),
                },
                None => None,
            };
            settings.has_anonymous_policy = policy.as_ref().is_some_and(Policy::admits_anonymous);
            settings.has_policy = write(context, bucket, policy.map(|policy| PolicyRow { policy }))?;
        }
    }
    let settings = store(context, bucket, settings)?;
    let is_public_grant = match setting {
        Setting::Acl(acl) => acl.admits_anonymous(),
        Setting::Policy(_) => settings.has_anonymous_policy,
        _ => false,
    };
    if is_public_grant {
        bucket.require_name(context, &settings)?;
    }
    Ok(settings)
}

/// Checks that the other settings permit a change.
fn check_state(current: &BucketSettings, setting: &Setting) -> OpResult<()> {
    match setting {
        Setting::Versioning(Versioning::Off) => S3Code::IllegalVersioningConfigurationException
            .fail("versioning can only be enabled or suspended"),
        Setting::Versioning(Versioning::Suspended) if current.lock.is_some() => {
            S3Code::InvalidBucketState.fail("versioning cannot be suspended in a bucket that has object lock")
        }
        Setting::Lock(None) => S3Code::InvalidBucketState.fail("object lock cannot be disabled"),
        Setting::Lock(Some(_)) if current.versioning != Versioning::Enabled => {
            S3Code::InvalidBucketState.fail("object lock requires versioning; enable versioning first")
        }
        Setting::Acl(_) if current.ignores_acls() => S3Code::AccessControlListNotSupported
            .fail("the bucket's ownership is BucketOwnerEnforced, which disables ACLs"),
        Setting::Ownership(Some(Ownership::BucketOwnerEnforced)) if !current.acl.is_private() => {
            S3Code::InvalidBucketAclWithObjectOwnership
                .fail("BucketOwnerEnforced requires a private bucket ACL")
        }
        Setting::Policy(Some(document))
            if current.block.is_some_and(|block| block.block_public_policy)
                && document.policy.is_public() =>
        {
            S3Code::AccessDenied.fail("the bucket's public access block forbids public policies")
        }
        _ => Ok(()),
    }
}

/// Returns the stored policy without its public Allows, if `document` says exactly that. Its principals keep their ids.
/// Resolving them again would fail for a deleted user, and would move a statement to the next holder of a name.
fn unpublished(
    context: &Context<'_, '_>,
    bucket: &Bucket,
    document: &PolicyDocument,
) -> Result<Option<Policy>, RowsError> {
    if context.version < UNPUBLISH_SINCE || !bucket.settings.has_anonymous_policy {
        return Ok(None);
    }
    let stored = context.read::<PolicyRow>(&PolicyRow::key(bucket.tenant, bucket.id))?;
    let Some(PolicyRow { mut policy }) = stored else { return Ok(None) };
    policy.statements.retain(|statement| {
        statement.effect == Effect::Deny || !statement.principals.items.contains(&Principal::Everyone)
    });
    let mut unresolved = policy.clone();
    unresolved.named_principals_mut().for_each(|named| named.id = None);
    Ok((unresolved.statements == document.policy.statements).then_some(policy))
}

/// Returns a policy with the ids of its principals.
fn resolve(rows: &dyn Rows, bucket: &Bucket, document: &PolicyDocument) -> OpResult<Policy> {
    let mut policy = Policy { bucket: bucket.name.clone(), ..document.policy.clone() };
    policy.named_principals_mut().try_for_each(|named| bucket.resolve_principal(rows, named))?;
    if is_agreement_active(rows)? {
        bucket.check_arn_conditions(rows, &policy)?;
    }
    Ok(policy)
}

fn listed<T: Clone>(items: &[T]) -> Option<Vec<T>> {
    (!items.is_empty()).then(|| items.to_vec())
}

/// Writes or removes the row of a setting. Returns whether it exists.
fn write<D: Document>(context: &mut Context<'_, '_>, bucket: &Bucket, row: Option<D>) -> OpResult<bool> {
    let key = D::key(bucket.tenant, bucket.id);
    match &row {
        Some(row) if row.encode().len() > BUCKET_DOCUMENT_BYTES_MAX => {
            return S3Code::MaxMessageLengthExceeded
                .fail(format!("a bucket setting can take at most {BUCKET_DOCUMENT_BYTES_MAX} bytes"));
        }
        Some(row) => context.batch.put(key, row),
        None => context.batch.remove(key),
    }
    Ok(row.is_some())
}

pub(super) fn get(rows: &dyn Rows, bucket: &Bucket, kind: SettingKind) -> OpResult<BucketSetting> {
    let settings = &bucket.settings;
    let authorize = |action| bucket.authorize(rows, action, None, None);
    let setting = match kind {
        SettingKind::Versioning => {
            authorize(S3Action::GetBucketVersioning)?;
            Setting::Versioning(settings.versioning)
        }
        SettingKind::Tags => {
            authorize(S3Action::GetBucketTagging)?;
            let row: Option<TagsRow> = bucket.document(rows, settings.has_tags)?;
            Setting::Tags(row.map(|row| row.tags).unwrap_or_default())
        }
        SettingKind::Acl => {
            authorize(S3Action::GetBucketAcl)?;
            Setting::Acl(settings.acl.clone())
        }
        SettingKind::Policy => {
            authorize(S3Action::GetBucketPolicy)?;
            let text: Option<PolicyTextRow> = bucket.document(rows, settings.has_policy)?;
            let parts = text.zip(bucket.policy.clone());
            Setting::Policy(parts.map(|(row, policy)| PolicyDocument { text: row.text, policy }))
        }
        SettingKind::PublicAccessBlock => {
            authorize(S3Action::GetBucketPublicAccessBlock)?;
            Setting::PublicAccessBlock(settings.block)
        }
        SettingKind::Ownership => {
            authorize(S3Action::GetBucketOwnershipControls)?;
            Setting::Ownership(settings.ownership)
        }
        SettingKind::Notifications => {
            authorize(S3Action::GetBucketNotification)?;
            Setting::Notifications(event_rules::of_bucket(rows, bucket.tenant, &bucket.directory)?)
        }
        SettingKind::Cors => {
            authorize(S3Action::GetBucketCORS)?;
            Setting::Cors(cors_of(rows, bucket)?)
        }
        SettingKind::Lifecycle => {
            authorize(S3Action::GetLifecycleConfiguration)?;
            let rules = bucket.lifecycle(rows)?;
            match bucket.document(rows, settings.has_lifecycle)? {
                Some(SpellingRow { spelling }) => Setting::SpelledLifecycle(rules, spelling),
                None => Setting::Lifecycle(rules),
            }
        }
        SettingKind::Lock => {
            authorize(S3Action::GetBucketObjectLockConfiguration)?;
            Setting::Lock(settings.lock)
        }
        SettingKind::Encryption => {
            authorize(S3Action::GetEncryptionConfiguration)?;
            Setting::Encryption(settings.is_encrypted)
        }
    };
    Ok(BucketSetting { owner: bucket.owner_name(rows)?, setting })
}

/// Whether the bucket's policy or ACL is public.
pub(super) fn is_public(rows: &dyn Rows, bucket: &Bucket) -> OpResult<bool> {
    bucket.authorize(rows, S3Action::GetBucketPolicyStatus, None, None)?;
    Ok(bucket.settings.acl.is_public() || bucket.policy.as_ref().is_some_and(Policy::is_public))
}

/// Returns the CORS rules that govern a request. A bucket that the caller cannot reach has none.
pub(super) fn cors_rules(
    rows: &dyn Rows,
    caller: Caller,
    request: &S3Query,
) -> Result<Vec<CorsRule>, RowsError> {
    match Bucket::find(rows, caller, &request.bucket, None) {
        Ok(bucket) if matches!(bucket.route, Route::Own | Route::Anonymous) => cors_of(rows, &bucket),
        Ok(_) | Err(Refusal::Failure(_)) => Ok(Vec::new()),
        Err(Refusal::Rows(error)) => Err(error),
    }
}

fn cors_of(rows: &dyn Rows, bucket: &Bucket) -> Result<Vec<CorsRule>, RowsError> {
    let row: Option<CorsRow> = bucket.document(rows, bucket.settings.has_cors)?;
    Ok(row.map(|row| row.rules).unwrap_or_default())
}

impl Bucket {
    /// Claims the bucket's public name if an object gets an ACL that allows unsigned requests.
    pub fn claim_if_public(&self, context: &mut Context<'_, '_>, acl: &Acl) -> OpResult<()> {
        if !acl.admits_anonymous() {
            return Ok(());
        }
        let settings = BucketSettings { has_anonymous_objects: true, ..self.settings.clone() };
        if !self.settings.has_anonymous_objects {
            store(context, self, settings.clone())?;
        }
        self.require_name(context, &settings)
    }

    /// Refuses a public grant if the gateway's unsigned requests would reach another tenant's bucket. Before
    /// [`MIGRATION_SINCE`], [`store`] refuses it for every gateway.
    fn require_name(&self, context: &mut Context<'_, '_>, settings: &BucketSettings) -> OpResult<()> {
        if context.version < MIGRATION_SINCE || claim_name(context, self.tenant, &self.name, settings)? {
            return Ok(());
        }
        let signed_only = RequestContext::signed_only();
        if self.values.iter().any(|(key, _)| *key == signed_only) {
            Ok(())
        } else {
            name_is_taken(&self.name)
        }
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
        (_, true) if context.version >= AGREEMENT_SINCE => {
            let is_taken = !claim_name(context, tenant, name, &settings)?;
            if is_taken && context.version < MIGRATION_SINCE {
                return name_is_taken(name);
            }
        }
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
/// admits unsigned requests, so CORS rules never make another tenant's request fail. Returns false if this bucket
/// and the name's holder both admit them.
fn claim_name(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    name: &str,
    settings: &BucketSettings,
) -> Result<bool, RowsError> {
    if let Some(holder) = claimant(context.batch, name)? {
        if holder == tenant || !settings.admits_anonymous() {
            return Ok(true);
        }
        // The holder's overlay is not needed, because a bucket with settings cannot be renamed.
        if settings_at(context.batch, holder, Address::parse(&format!("{name}/")).original)?
            .is_none_or(|held| held.admits_anonymous())
        {
            return Ok(false);
        }
    }
    context.batch.put(public_name(name), &PublicNameRow { tenant });
    Ok(true)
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
