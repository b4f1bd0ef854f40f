//! Buckets and their settings.

use hay_permissions::s3::{Acl, Policy, PublicAccessBlock};
use serde::{Deserialize, Serialize};

use super::{RetentionMode, Tags};
use crate::events::EventRule;

/// Whether a bucket keeps old versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Versioning {
    /// Never enabled. A bucket cannot return to this state.
    #[default]
    Off,
    Enabled,
    Suspended,
}

/// The `ObjectOwnership` setting. Objects always belong to the bucket's tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// ACLs apply.
    BucketOwnerPreferred,
    /// ACLs are ignored, and only private ones are accepted.
    BucketOwnerEnforced,
}

/// A bucket policy with the text that it was parsed from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyDocument {
    pub text: String,
    pub policy: Policy,
}

/// A rule for cross-origin requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CorsRule {
    pub id: Option<String>,
    pub allowed_origins: Vec<String>,
    pub allowed_methods: Vec<String>,
    pub allowed_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub max_age_s: Option<u32>,
}

/// The objects to which a lifecycle rule applies: those that meet all conditions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LifecycleFilter {
    pub prefix: String,
    pub tags: Tags,
    pub size_greater_than: Option<u64>,
    pub size_less_than: Option<u64>,
    /// Whether the client wrote `Prefix` directly in the rule, as it is then returned.
    pub is_bare_prefix: bool,
}

/// When the current version of an object expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiration {
    Days(u32),
    /// In ms since the Unix epoch.
    Date(u64),
    /// If true, a delete marker is removed once it is the only version.
    ExpiredDeleteMarker(bool),
}

/// When older versions expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoncurrentExpiration {
    /// Days since the version was replaced.
    pub days: u32,
    /// The number of newest noncurrent versions that never expire.
    pub newer_versions: Option<u32>,
}

/// A rule that removes objects, versions or unfinished uploads.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LifecycleRule {
    pub id: String,
    pub is_enabled: bool,
    pub filter: LifecycleFilter,
    pub expiration: Option<Expiration>,
    pub noncurrent: Option<NoncurrentExpiration>,
    /// Days after which an unfinished multipart upload is aborted.
    pub abort_upload_days: Option<u32>,
}

/// How a client wrote a [`LifecycleFilter`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterSpelling {
    /// Whether an `And` encloses fewer than two conditions.
    pub has_needless_and: bool,
    pub has_empty_prefix: bool,
}

/// The details of a lifecycle configuration that have no effect. Terraform waits until it reads back exactly
/// what it wrote.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LifecycleSpelling {
    /// Whether `x-amz-transition-default-minimum-object-size` was `varies_by_storage_class`.
    pub varies_by_class: bool,
    /// One for each rule, or none if all filters have their shortest form.
    pub filters: Vec<FilterSpelling>,
}

/// The length of a default retention period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionPeriod {
    Days(u32),
    Years(u32),
}

/// The settings of a bucket that has object lock. It cannot be disabled again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LockSettings {
    /// The retention of new versions that set none.
    pub default: Option<(RetentionMode, RetentionPeriod)>,
}

/// One setting of a bucket. `None`, `false` or an empty list means that it is not set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setting {
    Versioning(Versioning),
    Tags(Tags),
    Acl(Acl),
    Policy(Option<PolicyDocument>),
    PublicAccessBlock(Option<PublicAccessBlock>),
    Ownership(Option<Ownership>),
    Cors(Vec<CorsRule>),
    Lifecycle(Vec<LifecycleRule>),
    Lock(Option<LockSettings>),
    /// Whether new objects get SSE-S3 by default.
    Encryption(bool),
    /// In place of `Lifecycle`, if the spelling is not the default one.
    SpelledLifecycle(Vec<LifecycleRule>, LifecycleSpelling),
    Notifications(Vec<EventRule>),
}

/// Selects a [`Setting`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingKind {
    Versioning,
    Tags,
    Acl,
    Policy,
    PublicAccessBlock,
    Ownership,
    Cors,
    Lifecycle,
    Lock,
    Encryption,
    Notifications,
}

/// Creates a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateBucket {
    /// The id of the directory.
    pub entry_id: hay_common::ids::EntryId,
    pub acl: Acl,
    pub ownership: Option<Ownership>,
    pub tags: Tags,
    /// Enables object lock, and with it versioning.
    pub has_lock: bool,
}

impl CreateBucket {
    /// The request for a bucket without settings.
    pub fn plain(entry_id: hay_common::ids::EntryId) -> Self {
        Self { entry_id, acl: Acl::default(), ownership: None, tags: Tags::new(), has_lock: false }
    }
}

/// Whether a name follows S3's rules for bucket names.
pub fn is_bucket_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        !label.is_empty() && !label.starts_with('-') && !label.ends_with('-') && label.bytes().all(is_allowed)
    };
    (3..=63).contains(&name.len())
        && name.split('.').all(is_label)
        && name.parse::<std::net::Ipv4Addr>().is_err()
}

/// A page of the caller's buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPage {
    /// The name of the caller's tenant.
    pub owner: String,
    /// Names in byte order, with creation times in ms since the Unix epoch.
    pub buckets: Vec<(String, u64)>,
    /// If set, the next page starts after this name.
    pub next: Option<String>,
}

/// Asks for the [`EntryTraits`] of a path, and of paths relative to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraitsQuery {
    pub path: String,
    pub below: Vec<String>,
}

impl TraitsQuery {
    /// The maximum length of `below`.
    pub const BELOW_MAX: usize = 200;
}

/// What applies to an entry, as far as the caller may know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EntryTraits {
    pub is_bucket: bool,
    /// Whether the entry itself has an unexpired grant or share.
    pub is_shared: bool,
    pub versioning: Versioning,
    pub may_read_versions: bool,
    pub may_read_settings: bool,
    #[serde(default)]
    pub displaces: Displaced,
    /// How long the trash keeps what a write displaces. `None` if it does not.
    #[serde(default)]
    pub trash_replaced_ms: Option<u64>,
    /// The same for a delete.
    #[serde(default)]
    pub trash_deleted_ms: Option<u64>,
}

/// What the next write or delete at a path removes without keeping it as a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Displaced {
    Nothing,
    #[default]
    File,
    /// The file's null version, which is not the current one.
    OlderVersion,
    /// Any null version at or below the path. The history was not examined.
    AnyNullVersion,
}
