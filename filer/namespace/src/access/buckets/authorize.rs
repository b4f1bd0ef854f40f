//! Authorisation of S3 requests. This module gathers the caller's native rights and the bucket's settings, and
//! [`hay_metadata::s3::decide`] combines them.

use std::borrow::Cow;
use std::net::IpAddr;

use hay_common::error::Failure;
use hay_metadata::s3::{
    ConditionKey, Controls, Member, NamedPrincipal, Policy, Request, Requester, S3Action, S3Code, Test,
    Versioning, decide,
};

use super::scope::{Bucket, Route, is_granted};
use super::snapshot::Placement;
use crate::access::accounts::{find_tenant, is_user_key};
use crate::access::invitation::check_not_reserved;
use crate::access::link_policy;
use crate::access::permissions::RequiredAccess;
use crate::rows::log_state::active_version;
use crate::rows::{OpResult, Refusal, Rows, RowsError, entry_at, read};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::principals::principal_name;
use crate::schema::s3::objects::ObjectAttributes;
use crate::schema::shared_namespaces::MOUNT_DIRECTORY;
use crate::schema::values::{Access, EntryRow, KeyRow, PrincipalNameRow};

/// First state-machine version in which policies take the unspecified address as unknown, and not as `0.0.0.0`.
const UNKNOWN_ADDRESS_SINCE: u8 = 29;

/// The native right that allows an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Right {
    /// `viewer` on the directory of the listed prefix.
    List,
    /// `viewer`.
    Read,
    /// `editor`.
    Write,
    /// `editor` on the parent directory.
    Remove,
    /// `owner`, to read a setting.
    Inspect,
    /// `owner` without expiry, since a setting outlasts the grant of the caller that made it.
    Configure,
}

impl Right {
    fn of(action: S3Action) -> Self {
        use S3Action::*;
        match action {
            ListBucket | ListBucketVersions | ListBucketMultipartUploads => Self::List,
            GetBucketLocation
            | GetBucketVersioning
            | GetObject
            | GetObjectVersion
            | GetObjectAttributes
            | GetObjectVersionAttributes
            | GetObjectTagging
            | GetObjectVersionTagging
            | GetObjectRetention
            | GetObjectLegalHold
            | ListMultipartUploadParts => Self::Read,
            CreateBucket
            | PutObject
            | PutObjectTagging
            | PutObjectVersionTagging
            | DeleteObjectTagging
            | DeleteObjectVersionTagging
            | AbortMultipartUpload => Self::Write,
            DeleteBucket | DeleteObject | DeleteObjectVersion => Self::Remove,
            GetBucketTagging
            | GetBucketAcl
            | GetBucketPolicy
            | GetBucketPolicyStatus
            | GetBucketPublicAccessBlock
            | GetBucketOwnershipControls
            | GetBucketCORS
            | GetBucketNotification
            | GetLifecycleConfiguration
            | GetBucketObjectLockConfiguration
            | GetEncryptionConfiguration
            | GetObjectAcl
            | GetObjectVersionAcl => Self::Inspect,
            PutBucketVersioning
            | PutBucketTagging
            | PutBucketAcl
            | PutBucketPolicy
            | DeleteBucketPolicy
            | PutBucketPublicAccessBlock
            | PutBucketOwnershipControls
            | PutBucketCORS
            | PutBucketNotification
            | PutLifecycleConfiguration
            | PutBucketObjectLockConfiguration
            | PutEncryptionConfiguration
            | PutObjectAcl
            | PutObjectVersionAcl
            | PutObjectRetention
            | PutObjectLegalHold
            | BypassGovernanceRetention => Self::Configure,
        }
    }

    fn is_change(self) -> bool {
        matches!(self, Self::Write | Self::Remove | Self::Configure)
    }
}

/// What an action applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Subject {
    /// The bucket, or what a key holds now.
    Current,
    /// The ACL or tags of an object that is being created.
    New,
    /// Noncurrent versions and delete markers. They outlive their directories, so a grant on a later directory of
    /// the same name must not reach them: the native right is needed on the top-level directory.
    History,
}

impl Bucket {
    /// Checks that the caller may perform an action. `key` is `None` for an action on the bucket, and the prefix
    /// for a listing. `object` is the state of the existing version. `rows` must have the tree's overlay.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub fn authorize(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
    ) -> OpResult<()> {
        if !self.allows(rows, action, key, object)? {
            return Err(self.denial().into());
        }
        match key {
            Some(key) if action == S3Action::PutObject && self.directory.starts_with(MOUNT_DIRECTORY) => {
                check_not_reserved(rows, &self.requester(), &self.path(key)?)
            }
            _ => Ok(()),
        }
    }

    /// Fails if no grant or policy can allow the action, as for a read-only key.
    pub(crate) fn check_possible(&self, action: S3Action) -> OpResult<()> {
        if self.is_possible(Right::of(action)) { Ok(()) } else { Err(self.denial().into()) }
    }

    /// Like [`Bucket::authorize`], but returns whether the action is allowed.
    pub fn allows(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
    ) -> OpResult<bool> {
        // Deleting even the current version by its id can uncover an older one.
        let reaches_history = matches!(action, S3Action::ListBucketVersions | S3Action::DeleteObjectVersion)
            && self.settings.versioning != Versioning::Off;
        let subject = if reaches_history { Subject::History } else { Subject::Current };
        self.evaluate(rows, action, subject, key, object)
    }

    /// Like [`Bucket::allows`], for a version that need not be the current one.
    pub fn allows_version(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: &str,
        version: &EntryRow,
        is_current: bool,
    ) -> OpResult<bool> {
        let subject = if is_current { Subject::Current } else { Subject::History };
        self.evaluate(rows, action, subject, Some(key), version.object())
    }

    /// Whether the caller may change access to a key without the help of a policy or ACL.
    pub(crate) fn is_owner(&self, rows: &dyn Rows, key: &str) -> Result<bool, RowsError> {
        self.has_native_right(rows, Right::Configure, Subject::Current, key, self.now_ms(rows)?)
    }

    /// Whether the caller may write a key without the help of a policy or ACL.
    pub(crate) fn is_editor(&self, rows: &dyn Rows, key: &str) -> Result<bool, RowsError> {
        self.has_native_right(rows, Right::Write, Subject::Current, key, self.now_ms(rows)?)
    }

    /// Checks that the caller may give a new object its ACL or tags. As in S3, a `WRITE` grant in the bucket's ACL
    /// includes this.
    pub fn authorize_initial(&self, rows: &dyn Rows, action: S3Action, key: &str) -> OpResult<()> {
        if self.evaluate(rows, action, Subject::New, Some(key), None)? {
            Ok(())
        } else {
            Err(self.denial().into())
        }
    }

    fn evaluate(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        subject: Subject,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
    ) -> OpResult<bool> {
        let right = Right::of(action);
        if !self.is_possible(right) || !self.session_allows(rows, action, key, object)? {
            return Ok(false);
        }
        let placement = self.placement(rows, action, key, object)?;
        if placement == Placement::Denied || self.exceeds_link_policy(rows, key)? {
            return Ok(false);
        }
        if !self.is_restricted() && self.policy.is_none() {
            return Ok(true);
        }
        // Libraries read an object's ACL to build its URL. Only owners may learn the names of users from it.
        let reads_plain_acl = matches!(action, S3Action::GetObjectAcl | S3Action::GetObjectVersionAcl)
            && object.is_none_or(|object| !object.acl.names_accounts());
        let right = if reads_plain_acl { Right::Write } else { right };
        let has_native_right =
            self.has_native_right(rows, right, subject, key.unwrap_or_default(), self.now_ms(rows)?)?;
        if placement == Placement::Elsewhere && !has_native_right {
            return Ok(false);
        }
        Ok(self.with_request(rows, action, key, object, |controls, request| {
            let put = Request { action: S3Action::PutObject, ..*request };
            let is_acl_writer =
                subject == Subject::New && decide(&Controls { policy: None, ..*controls }, &put, false);
            decide(controls, request, has_native_right || is_acl_writer)
        })?)
    }

    /// Whether the request has a presigned URL of another tenant that lasts longer than the link policy allows.
    fn exceeds_link_policy(&self, rows: &dyn Rows, key: Option<&str>) -> Result<bool, RowsError> {
        let Some(lifetime_s) = self.foreign_url_lifetime_s() else { return Ok(false) };
        let path = self.unchecked_path(key.unwrap_or_default());
        let max = link_policy::s3_lifetime_s_max(rows, &self.requester(), &path, self.now_ms(rows)?)?;
        Ok(max.is_some_and(|max| lifetime_s > max))
    }

    /// Whether the policy denies an action explicitly, and the steps of pattern matching that this took.
    pub(crate) fn is_denied(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
    ) -> Result<(bool, u32), RowsError> {
        self.with_request(rows, action, key, object, |controls, request| {
            controls.policy.map_or((false, 0), |policy| policy.denies(request))
        })
    }

    /// Whether [`Bucket::is_denied`] may hold for a key that starts with `prefix`.
    pub(crate) fn may_deny_below(&self, action: S3Action, prefix: &str) -> bool {
        self.policy.as_ref().is_some_and(|policy| policy.may_apply_below(&self.caller_ids(), action, prefix))
    }

    /// Whether a policy applies, and the gateway does not know the client's address.
    fn is_address_unknown(&self, rows: &dyn Rows) -> Result<bool, RowsError> {
        let is_unspecified = |(key, value): &(ConditionKey, String)| {
            *key == ConditionKey::SourceIp
                && value.parse().is_ok_and(|address: IpAddr| address.is_unspecified())
        };
        Ok((self.policy.is_some() || self.is_narrowed())
            && self.values.iter().any(is_unspecified)
            && active_version(rows, u8::MAX)? >= UNKNOWN_ADDRESS_SINCE)
    }

    /// Describes a request and the settings that govern it to `judge`.
    pub(super) fn with_request<T>(
        &self,
        rows: &dyn Rows,
        action: S3Action,
        key: Option<&str>,
        object: Option<&ObjectAttributes>,
        judge: impl FnOnce(&Controls<'_>, &Request<'_>) -> T,
    ) -> Result<T, RowsError> {
        let right = Right::of(action);
        // Every step of an upload sees the tags of the object that it replaces.
        let replaced = match key
            .filter(|_| action == S3Action::PutObject && (self.policy.is_some() || self.is_narrowed()))
        {
            Some(key) => entry_at(rows, self.tenant, &self.unchecked_path(key))?,
            None => None,
        };
        let object = object.or(replaced.as_ref().and_then(EntryRow::object));
        let needs_names = !self.is_anonymous()
            && (self.policy.as_ref().is_some_and(Policy::needs_names) || self.session_needs_names(rows)?);
        let (user_name, arn) = if needs_names { self.caller_names(rows)? } else { (None, None) };
        let second_arn = if needs_names { self.second_arn(rows)? } else { None };
        let controls = Controls {
            policy: self.policy.as_ref(),
            bucket_acl: Some(&self.settings.acl),
            object_acl: object.map(|object| &object.acl),
            block: self.settings.block.unwrap_or_default(),
            ignores_acls: self.settings.ignores_acls(),
        };
        let key = key.filter(|_| right != Right::List).map(|key| self.settings_key(key));
        let request = Request {
            requester: Requester {
                user_name: user_name.as_deref(),
                arn: arn.as_deref(),
                second_arn: second_arn.as_deref(),
                ..self.caller_ids()
            },
            action,
            key: key.as_deref(),
            values: &self.owner_values(right),
            is_address_unknown: self.is_address_unknown(rows)?,
            object_tags: object.map_or(&[], |object| &object.tags),
            now_ms: self.now_ms(rows)?,
        };
        Ok(judge(&controls, &request))
    }

    /// Returns `failure`, which reports a missing key, if the caller may list that key. Otherwise returns
    /// `AccessDenied`.
    pub fn missing(&self, rows: &dyn Rows, key: &str, failure: Failure) -> Refusal {
        let mut values = self.values.clone();
        values.retain(|(key, _)| *key != ConditionKey::Prefix);
        values.push((ConditionKey::Prefix, key.to_owned()));
        self.with_values(values)
            .authorize(rows, S3Action::ListBucket, Some(key), None)
            .err()
            .unwrap_or(failure.into())
    }

    /// Applies the limits that no grant, policy or ACL lifts.
    fn is_possible(&self, right: Right) -> bool {
        let is_routed = match self.route {
            Route::Own | Route::Anonymous | Route::Mount => true,
            Route::Link { is_writable } => {
                matches!(right, Right::List | Right::Read) || (right == Right::Write && is_writable)
            }
        };
        is_routed
            && (self.snapshot.is_none() || matches!(right, Right::List | Right::Read))
            && (self.caller.1.access == Access::Write || !right.is_change())
    }

    fn has_native_right(
        &self,
        rows: &dyn Rows,
        right: Right,
        subject: Subject,
        key: &str,
        now_ms: u64,
    ) -> Result<bool, RowsError> {
        if !self.is_restricted() || self.is_anonymous() {
            return Ok(!self.is_anonymous());
        }
        let full_path = self.unchecked_path(key);
        let parent = full_path.rfind('/').and_then(|end| full_path.get(..=end)).unwrap_or_default();
        let address = self.snapshot_address(rows, if right == Right::List { parent } else { &full_path })?;
        let path = match right {
            _ if subject == Subject::History => {
                self.directory.split_inclusive('/').next().unwrap_or_default()
            }
            Right::Remove => &full_path,
            // A native check takes a missing file for the directory of the same name, but these are distinct keys.
            _ if right != Right::List && entry_at(rows, self.tenant, &full_path)?.is_some() => &full_path,
            _ if EntryPath::stored(parent).is_ok() => parent,
            _ => &self.directory,
        };
        let path = address.as_deref().unwrap_or(path);
        let (need, now_ms) = match right {
            Right::List | Right::Read => (RequiredAccess::Read(path), now_ms),
            Right::Write => (RequiredAccess::Write(path), now_ms),
            Right::Remove if subject == Subject::History => (RequiredAccess::Write(path), now_ms),
            Right::Remove => (RequiredAccess::RemoveOrReplace(path), now_ms),
            Right::Inspect => (RequiredAccess::Share(path), now_ms),
            Right::Configure => (RequiredAccess::Share(path), u64::MAX),
        };
        is_granted(self.requester().authorize(rows, need, now_ms))
    }

    /// The values for policy conditions, with the prefix of a listing as the bucket's owner would write it.
    fn owner_values(&self, right: Right) -> Cow<'_, [(ConditionKey, String)]> {
        if right != Right::List || self.settings_key("").is_empty() {
            return Cow::Borrowed(&self.values);
        }
        let prefix = self.values.iter().find(|(key, _)| *key == ConditionKey::Prefix);
        let prefix = self.settings_key(prefix.map_or("", |(_, prefix)| prefix)).into_owned();
        let others = self.values.iter().filter(|(key, _)| *key != ConditionKey::Prefix).cloned();
        others.chain([(ConditionKey::Prefix, prefix)]).collect()
    }

    /// Refuses a condition on the ARN of a user's key. It would never match, because such a key has its user's ARN.
    pub(crate) fn check_arn_conditions(&self, rows: &dyn Rows, policy: &Policy) -> OpResult<()> {
        let prefix = format!("arn:aws:iam::{}:key/", self.owner_name(rows)?);
        for condition in policy.arn_conditions() {
            let (Test::Like(patterns) | Test::LikeIgnoringCase(patterns)) = &condition.test else { continue };
            for name in patterns.iter().filter_map(|pattern| pattern.0.strip_prefix(&prefix)) {
                let exists = rows.get(&keys::tenant_key(self.tenant, name))?.is_some();
                if exists && self.own_key_id(rows, name)?.is_none() {
                    return S3Code::MalformedPolicy
                        .fail(format!("key/{name} belongs to a user; test the ARN of that user instead"));
                }
            }
        }
        Ok(())
    }

    /// Fills in the id of a principal that a policy names. An unknown tenant is accepted like any other, so the
    /// result does not reveal which tenants exist.
    pub(crate) fn resolve_principal(&self, rows: &dyn Rows, named: &mut NamedPrincipal) -> OpResult<()> {
        let tenant = find_tenant(rows, &named.tenant)?;
        let (id, noun, name) = match &named.member {
            Member::Root => {
                named.id = tenant.map(|tenant| tenant.0.as_u128());
                return Ok(());
            }
            Member::User(name) => (self.user_id(rows, name)?, "user", name),
            Member::Key(name) => (self.own_key_id(rows, name)?, "key", name),
        };
        if id.is_none() || tenant != Some(self.tenant) {
            return S3Code::MalformedPolicy.fail(format!(
                "principal {noun}/{name} is not a {noun} of the bucket's tenant; for a user's key, name the user"
            ));
        }
        named.id = id;
        Ok(())
    }

    pub(super) fn user_id(&self, rows: &dyn Rows, name: &str) -> Result<Option<u128>, RowsError> {
        let row: Option<PrincipalNameRow> = read(rows, &principal_name(self.tenant, false, name))?;
        Ok(row.map(|row| row.principal.0.as_u128()))
    }

    /// All keys of a user share the user's id, so only the tenant's own keys can be told apart.
    fn own_key_id(&self, rows: &dyn Rows, name: &str) -> Result<Option<u128>, RowsError> {
        let Some(row) = read::<KeyRow>(rows, &keys::tenant_key(self.tenant, name))? else { return Ok(None) };
        Ok((!is_user_key(rows, self.tenant, &row)?).then(|| row.principal.0.as_u128()))
    }
}
