//! Finds the directory that a bucket name stands for.
//!
//! A signed request names a bucket in its own tenant's tree. An unsigned request has no tenant, and reaches
//! only the buckets that have claimed their name for the whole cluster.
//!
//! A bucket with CORS rules claims a free name, but yields it to a public bucket, so CORS rules never make another
//! tenant's request fail.

use std::borrow::Cow;
use std::sync::Arc;

use hay_common::error::Failure;
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_common::limits::{S3_KEY_BYTES_MAX, STORED_PATH_BYTES_MAX};
use hay_metadata::s3::{
    ANONYMOUS, BucketRequest, ConditionKey, LifecycleRule, Policy, RequestContext, S3Code, SessionPolicy,
    VersionId, Versioning, is_bucket_name,
};
use hay_metadata::undo::{Address, Source, split_bucket};

use super::{claimant, settings_of};
use crate::access::accounts::{find_tenant, is_active, name_of};
use crate::access::authentication::authenticate_signer;
use crate::access::permissions::{Requester, RequiredAccess};
use crate::command::{Context, TokenHash};
use crate::limits::RESTRICTED_PRESIGNED_TTL_MAX;
use crate::rows::log_state::log_time;
use crate::rows::renamed_target::{rename_budget, renamed_target};
use crate::rows::saved::{SavedView, check_captured, find_set, has_lost_policy};
use crate::rows::{OpResult, Refusal, RenameOverlay, Rows, RowsError, TreeView, entry_at, read};
use crate::schema::grants::NO_TENANT;
use crate::schema::links::StoredTarget;
use crate::schema::path::escape::{escape, unescape};
use crate::schema::path::{EntryPath, PathError};
use crate::schema::principals::principal;
use crate::schema::s3::AGREEMENT_SINCE;
use crate::schema::s3::buckets::{BucketSettings, Document, LifecycleRow, PolicyRow, bucket};
use crate::schema::shared_namespaces::mount_path;
use crate::schema::values::{Access, EntryRow, PrincipalRow, Role, TokenRow};

/// The start of the bucket name of a shared namespace.
pub(crate) const SHARED_PREFIX: &str = "shared--";

/// Validates the name of a new bucket.
pub(crate) fn check_new_name(name: &str) -> OpResult<()> {
    if !is_bucket_name(name) || name.starts_with(SHARED_PREFIX) {
        return S3Code::InvalidBucketName.fail(format!(
            "{name:?} is not a valid bucket name; use 3 to 63 lower-case letters, digits, dots and hyphens, \
             without the prefix {SHARED_PREFIX:?}"
        ));
    }
    Ok(())
}

/// A token with its row, whose `tenant` is the caller's own.
pub(crate) type Caller = (TokenHash, TokenRow);

/// Authenticates a token. The caller of an unsigned request is an ordinary user of no tenant.
pub(crate) fn identify(rows: &dyn Rows, token: &TokenHash) -> OpResult<TokenRow> {
    if *token == ANONYMOUS {
        Ok(TokenRow { user: Some(Role::Member), ..no_principal(NO_TENANT) })
    } else {
        authenticate_signer(rows, token)
    }
}

fn no_principal(tenant: TenantId) -> TokenRow {
    TokenRow::new(PrincipalId(NO_TENANT.0), tenant, Access::Write)
}

/// How the caller reaches a bucket's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    /// It is in the caller's own tree, or an administrator manages its settings.
    Own,
    /// Through its public name, without a signature.
    Anonymous,
    /// Through a link into another tenant's tree.
    Link { is_writable: bool },
    /// It is the root of a shared namespace.
    Mount,
}

#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub id: u64,
    pub name: String,
}

/// A bucket as one caller sees it. Opening it grants nothing: see [`Bucket::authorize`].
#[derive(Debug, Clone)]
pub(crate) struct Bucket {
    /// The tree that holds the objects.
    pub tenant: TenantId,
    /// The name in the request.
    pub name: String,
    /// The id of the entry at `directory`.
    pub id: EntryId,
    /// The path in that tree. It ends in a slash or is empty.
    pub directory: String,
    /// The settings of the top-level directory of `directory`.
    pub settings: BucketSettings,
    /// The request's values for policy conditions.
    pub values: Vec<(ConditionKey, String)>,
    /// The id of that top-level directory.
    pub(crate) settings_id: EntryId,
    pub(crate) policy: Option<Policy>,
    /// The snapshot from which objects are read, if the request names one.
    pub(crate) snapshot: Option<Snapshot>,
    /// The policy of the caller's temporary credentials.
    pub(crate) session: Option<Arc<SessionPolicy>>,
    /// The policy of the caller's key, once it has been read.
    pub(super) key_policy: std::sync::OnceLock<Arc<SessionPolicy>>,
    pub(crate) route: Route,
    pub(crate) caller: Caller,
    /// Kept because a [`TreeView`] has no clock.
    clock_ms: u64,
    /// Whether a key may be other than a valid native path. See [`Bucket::at_version`].
    has_all_keys: bool,
    /// Finding the name of the caller's key scans the tenant's keys, so it is done once.
    pub(crate) second_arn: std::sync::OnceLock<Option<String>>,
}

impl Bucket {
    /// Opens the bucket of a request. `rows` must not have a pending-rename overlay.
    ///
    /// # Errors
    /// `NoSuchBucket`; `AccessDenied` for an unsigned request, whether or not any tenant has such a bucket.
    pub(crate) fn open<Op>(
        rows: &dyn Rows,
        token: &TokenHash,
        request: &BucketRequest<Op>,
    ) -> OpResult<Self> {
        let caller = (*token, identify(rows, token)?);
        let bucket = Self::find(rows, caller, &request.bucket, request.context.expected_owner.as_deref())?;
        Ok(bucket.for_request(&request.context))
    }

    /// Like [`Bucket::open`], but an administrator may name another tenant's bucket.
    pub(crate) fn open_for_settings<Op>(
        rows: &dyn Rows,
        token: &TokenHash,
        request: &BucketRequest<Op>,
    ) -> OpResult<Self> {
        let Some(owner) = request.context.administered_tenant() else {
            return Self::open(rows, token, request);
        };
        let caller = identify(rows, token)?;
        let Some(tenant) = find_tenant(rows, owner)?.filter(|_| caller.administrator) else {
            return no_such_bucket(&request.bucket);
        };
        let bucket = Self::find(rows, (*token, TokenRow { tenant, ..caller }), &request.bucket, None)?;
        if bucket.is_foreign() {
            return Err(bucket.denial().into());
        }
        // Policies and the audit log see the administrator's own tenant.
        Ok(Self { caller: (*token, caller), ..bucket }.for_request(&request.context))
    }

    /// The bucket as a command of this state-machine version sees it. A query needs no such step: before
    /// [`AGREEMENT_SINCE`], it finds nothing under the keys that commands refuse.
    pub(crate) fn at_version(self, version: u8) -> Self {
        Self { has_all_keys: version >= AGREEMENT_SINCE, ..self }
    }

    /// Opens the source bucket of a copy for the same caller. The batch keeps the overlay of this bucket's tree.
    pub(crate) fn open_source(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        expected_owner: Option<&str>,
        version: Option<VersionId>,
    ) -> OpResult<Self> {
        context.batch.set_overlay(None);
        let source = Self::find(context.batch, self.caller, name, expected_owner);
        let overlay = RenameOverlay::load(context.batch, self.tenant)?;
        context.batch.set_overlay(overlay);
        // The other values describe the new object.
        let is_of_connection = |(key, _): &&(ConditionKey, String)| {
            matches!(key, ConditionKey::SourceIp | ConditionKey::SecureTransport | ConditionKey::Referer)
        };
        let version = version.map(|version| (ConditionKey::VersionId, version.to_string()));
        let values = self.values.iter().filter(is_of_connection).cloned().chain(version).collect();
        Ok(Self { values, session: self.session.clone(), has_all_keys: self.has_all_keys, ..source? })
    }

    /// Opens a bucket that has settings for a background job, which has full access.
    pub fn for_job(rows: &dyn Rows, tenant: TenantId, id: EntryId) -> Result<Option<Self>, RowsError> {
        Ok(read::<BucketSettings>(rows, &bucket(tenant, id))?.map(|settings| Self {
            settings: settings.clone(),
            ..Self::new(rows, (ANONYMOUS, no_principal(tenant)), &settings.name, id)
        }))
    }

    /// A bucket without settings in the caller's own tree.
    pub(crate) fn new(rows: &dyn Rows, caller: Caller, name: &str, id: EntryId) -> Self {
        Self {
            tenant: caller.1.tenant,
            name: name.to_owned(),
            id,
            directory: [name, "/"].concat(),
            settings: BucketSettings::default(),
            values: Vec::new(),
            settings_id: id,
            policy: None,
            snapshot: None,
            session: None,
            key_policy: std::sync::OnceLock::new(),
            route: Route::Own,
            caller,
            clock_ms: rows.clock_ms(),
            has_all_keys: true,
            second_arn: std::sync::OnceLock::new(),
        }
    }

    pub(crate) fn find(
        rows: &dyn Rows,
        caller: Caller,
        name: &str,
        expected_owner: Option<&str>,
    ) -> OpResult<Self> {
        let (name, snapshot) = if caller.0 == ANONYMOUS { (name, None) } else { split_bucket(name) };
        let mut bucket = Self::new(rows, caller, name, EntryId(NO_TENANT.0));
        if caller.0 == ANONYMOUS {
            let owner = if is_bucket_name(name) { claimant(rows, name)? } else { None };
            let Some(tenant) = owner else { return Err(bucket.denial().into()) };
            if !is_active(rows, tenant)? {
                return Err(bucket.denial().into());
            }
            (bucket.tenant, bucket.route) = (tenant, Route::Anonymous);
        } else if !is_bucket_name(name) {
            return no_such_bucket(name);
        }
        let tree = TreeView::new(rows, bucket.tenant)?;
        if let Some(namespace) = name.strip_prefix(SHARED_PREFIX) {
            let mount = entry_at(&tree, bucket.tenant, &mount_path(namespace))?.filter(EntryRow::is_mount);
            bucket.follow(rows, mount.as_ref())?;
        } else if let Some(directory) = entry_at(&tree, bucket.tenant, &bucket.directory)? {
            bucket.id = directory.id;
            bucket.load_settings(rows, &directory)?;
        } else {
            let link = entry_at(&tree, bucket.tenant, name)?.filter(|entry| !entry.is_mount());
            // A snapshot outlives its bucket.
            if link.is_some() || snapshot.is_none() {
                bucket.follow(rows, link.as_ref())?;
            }
        }
        if let Some(snapshot) = snapshot {
            bucket.open_snapshot(rows, snapshot)?;
        }
        if expected_owner.is_some() && expected_owner != Some(&bucket.owner_name(rows)?) {
            return Err(bucket.denial().into());
        }
        Ok(bucket)
    }

    fn open_snapshot(&mut self, rows: &dyn Rows, name: &str) -> OpResult<()> {
        let Some(set) = find_set(rows, self.tenant, &Source::Snapshot(name.to_owned()))? else {
            return no_such_bucket(&format!("{}_{name}", self.name));
        };
        if self.is_restricted()
            && has_lost_policy(rows, self.tenant, &Address::parse(&set.source().address(&self.directory)))?
        {
            return Err(self.denial().into());
        }
        check_captured(&set)?;
        self.snapshot = Some(Snapshot { id: set.id, name: name.to_owned() });
        if !set.path.starts_with(&self.directory)
            && entry_at(&self.objects(rows), self.tenant, &self.directory)?.is_none()
        {
            return no_such_bucket(&format!("{}_{name}", self.name));
        }
        (self.settings.versioning, self.settings.has_lifecycle) = (Versioning::Off, false);
        Ok(())
    }

    /// The rows from which to read objects. Access is always checked in `rows` themselves.
    pub(crate) fn objects<'r>(&self, rows: &'r dyn Rows) -> SavedView<'r> {
        SavedView::new(rows, self.tenant, "", self.snapshot.as_ref().map(|snapshot| snapshot.id))
    }

    /// Moves to the target of a link or mount in the caller's tree.
    fn follow(&mut self, rows: &dyn Rows, link: Option<&EntryRow>) -> OpResult<()> {
        let Some((link, target)) = link.and_then(|link| Some((link, bucket_target(link)?))) else {
            return no_such_bucket(&self.name);
        };
        let now_ms = self.now_ms(rows)?;
        if !link.is_mount() {
            let home = TreeView::new(rows, self.tenant)?;
            if !is_granted(self.requester().authorize(&home, RequiredAccess::Read(&self.name), now_ms))? {
                return Err(self.denial().into());
            }
        }
        let is_writable = link.is_writable_link(&self.name);
        self.route = if link.is_mount() { Route::Mount } else { Route::Link { is_writable } };
        self.tenant = target.tenant;
        self.directory =
            renamed_target(rows, target, &rename_budget())?.unwrap_or_else(|| target.path.clone());
        let tree = TreeView::new(rows, self.tenant)?;
        // A caller without access must not learn whether the target still exists.
        let need = RequiredAccess::Read(&self.directory);
        if !is_granted(self.requester().authorize(&tree, need, now_ms))? {
            return Err(self.denial().into());
        }
        let Some(directory) = entry_at(&tree, self.tenant, &self.directory)? else {
            return no_such_bucket(&self.name);
        };
        self.id = directory.id;
        if let Some(top) = self.directory.split_inclusive('/').next()
            && let Some(top) = entry_at(&tree, self.tenant, top)?
        {
            self.load_settings(rows, &top)?;
        }
        Ok(())
    }

    pub(crate) fn load_settings(&mut self, rows: &dyn Rows, directory: &EntryRow) -> Result<(), RowsError> {
        self.settings_id = directory.id;
        if let Some(settings) = settings_of(rows, self.tenant, directory)? {
            self.policy = self.document(rows, settings.has_policy)?.map(|row: PolicyRow| row.policy);
            self.settings = settings;
        }
        Ok(())
    }

    /// Reads the row of a setting, if its flag in [`BucketSettings`] is set.
    pub(crate) fn document<D: Document>(
        &self,
        rows: &dyn Rows,
        is_set: bool,
    ) -> Result<Option<D>, RowsError> {
        if is_set { read(rows, &D::key(self.tenant, self.settings_id)) } else { Ok(None) }
    }

    /// The lifecycle rules. They apply to [`Bucket::settings_key`].
    pub fn lifecycle(&self, rows: &dyn Rows) -> Result<Vec<LifecycleRule>, RowsError> {
        let row: Option<LifecycleRow> = self.document(rows, self.settings.has_lifecycle)?;
        Ok(row.map(|row| row.rules).unwrap_or_default())
    }

    /// Returns the path of a key in the bucket's tree.
    ///
    /// # Errors
    /// `KeyTooLongError`; `InvalidArgument` for another key that cannot be stored.
    pub fn path(&self, key: &str) -> OpResult<String> {
        if key.is_empty() {
            return S3Code::InvalidArgument.fail("the key is empty");
        }
        if key.len() > S3_KEY_BYTES_MAX {
            return S3Code::KeyTooLongError
                .fail(format!("the key has {} bytes; the limit is {S3_KEY_BYTES_MAX}", key.len()));
        }
        let path = self.unchecked_path(key);
        if !self.has_all_keys
            && let Err(error) = EntryPath::parse(&path)
        {
            return S3Code::InvalidArgument.fail(format!(
                "until all filers have been upgraded, a key must be a valid path, but the {error}"
            ));
        }
        match EntryPath::stored(&path) {
            Ok(_) => Ok(path),
            Err(PathError::TooLong(bytes, _)) => S3Code::KeyTooLongError.fail(format!(
                "the key's stored path has {bytes} bytes and the limit is {STORED_PATH_BYTES_MAX}; use fewer \
                 empty, `.` and `..` segments, which take 5 more bytes each"
            )),
            Err(error) => S3Code::InvalidArgument.fail(format!("key {key:?} cannot be stored: the {error}")),
        }
    }

    /// Like [`Bucket::path`], for any text, such as a prefix.
    pub fn unchecked_path(&self, key: &str) -> String {
        [self.directory.as_str(), &self.stored_key(key)].concat()
    }

    /// A key as it appears in the keys of rows.
    pub(crate) fn stored_key<'k>(&self, key: &'k str) -> Cow<'k, str> {
        if self.has_all_keys { escape(key) } else { Cow::Borrowed(key) }
    }

    /// Returns a key as the owner's policy and rules see it. It differs through a link to a subdirectory.
    pub fn settings_key<'k>(&self, key: &'k str) -> Cow<'k, str> {
        match self.directory.split_once('/') {
            None | Some((_, "")) => Cow::Borrowed(key),
            Some((_, below)) if self.has_all_keys => Cow::Owned(unescape(below).into_owned() + key),
            Some((_, below)) => Cow::Owned([below, key].concat()),
        }
    }

    /// The same bucket with other values for policy conditions.
    pub fn with_values(&self, values: Vec<(ConditionKey, String)>) -> Self {
        Self { values, ..self.clone() }
    }

    pub fn token(&self) -> TokenHash {
        self.caller.0
    }

    /// The caller's token row, with `tenant` set to the bucket's tree.
    pub fn auth(&self) -> TokenRow {
        TokenRow { tenant: self.tenant, ..self.caller.1 }
    }

    /// The caller for native checks. In another tree, an administrator has only what its own tenant was
    /// granted, since that tree's owner may have placed the link.
    pub fn requester(&self) -> Requester {
        Requester {
            auth: self.auth(),
            restricted_home: self.is_restricted().then_some(self.caller.1.tenant),
            connection: None,
        }
    }

    /// Whether the caller has only the access that was granted to it.
    pub fn is_restricted(&self) -> bool {
        self.is_foreign() || self.caller.1.is_ordinary_user()
    }

    /// Whether the caller belongs to another tenant, or to none.
    pub fn is_foreign(&self) -> bool {
        self.route != Route::Own
    }

    /// The least lifetime of the request's presigned URL, if it has one and the bucket is in another tree.
    pub(super) fn foreign_url_lifetime_s(&self) -> Option<u64> {
        if !self.is_foreign() {
            return None;
        }
        let marker = RequestContext::presigned();
        let (_, seconds) = self.values.iter().find(|(key, _)| *key == marker)?;
        seconds.parse().ok()
    }

    pub fn is_anonymous(&self) -> bool {
        self.route == Route::Anonymous
    }

    /// The name of the bucket's tenant, which is also its canonical id.
    pub fn owner_name(&self, rows: &dyn Rows) -> Result<String, RowsError> {
        name_of(rows, self.tenant)
    }

    /// The name of the user for whom the caller's key acts.
    pub(crate) fn user_name(&self, rows: &dyn Rows) -> Result<Option<String>, RowsError> {
        let (_, caller) = &self.caller;
        if caller.user.is_none() {
            return Ok(None);
        }
        Ok(read::<PrincipalRow>(rows, &principal(caller.tenant, caller.principal))?.map(|row| row.name))
    }

    /// The caller's canonical id: `TENANT`, `TENANT/USER` or `anonymous`.
    pub fn caller_id(&self, rows: &dyn Rows) -> Result<String, RowsError> {
        if self.is_anonymous() {
            return Ok("anonymous".to_owned());
        }
        let tenant = name_of(rows, self.caller.1.tenant)?;
        Ok(self.user_name(rows)?.map(|user| format!("{tenant}/{user}")).unwrap_or(tenant))
    }

    /// The time at which grants and conditions are evaluated: the clock, or log time if that is later.
    pub fn now_ms(&self, rows: &dyn Rows) -> Result<u64, RowsError> {
        Ok(log_time(rows)?.max(self.clock_ms))
    }

    /// The failure for a denied request. It does not reveal the reason, or whether the bucket exists.
    pub(crate) fn denial(&self) -> Failure {
        let is_long_url = self.foreign_url_lifetime_s() > Some(RESTRICTED_PRESIGNED_TTL_MAX.as_secs());
        let advice = match self.route {
            _ if is_long_url => {
                "; the owner's link policy can limit a presigned URL to 15 minutes, so try a new, shorter one"
            }
            Route::Link { is_writable: false } => {
                "; it is a link, and read-only until a manager runs `hay link --accept`"
            }
            _ if self.caller.1.policy.is_some() => {
                "; the key's policy must allow it too, see `hay key list --json`"
            }
            _ => "",
        };
        S3Code::AccessDenied
            .failure(format!("access to bucket {:?} is denied for this request{advice}", self.name))
    }
}

/// Returns the target of a link or mount that can be a bucket. A link to a file cannot. Neither can one to a
/// tenant's root, which spans buckets with different settings.
pub(crate) fn bucket_target(link: &EntryRow) -> Option<&StoredTarget> {
    link.link_target().filter(|target| link.is_mount() || target.path.ends_with('/'))
}

/// Converts the result of a native permission check to whether it passed.
pub(crate) fn is_granted(result: OpResult<()>) -> Result<bool, RowsError> {
    match result {
        Ok(()) => Ok(true),
        Err(Refusal::Failure(_)) => Ok(false),
        Err(Refusal::Rows(error)) => Err(error),
    }
}

fn no_such_bucket<T>(name: &str) -> OpResult<T> {
    S3Code::NoSuchBucket.fail(format!("bucket {name:?} does not exist"))
}
