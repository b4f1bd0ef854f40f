//! The S3 settings of the store and its buckets, and the access that bucket policies and ACLs give.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The S3 settings for all tenants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct S3Settings {
    /// The longest retention period that can be set, or null if there is no limit.
    pub retention_days_max: Option<u32>,
}

/// Changes the S3 settings. Omitted ones stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetS3SettingsRequest {
    /// 0 removes the limit.
    pub retention_days_max: Option<u32>,
}

/// The policy statements and ACL grants that may concern a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct S3Access {
    pub rules: Vec<S3AccessRule>,
    /// False if the caller may not see all rules, there are too many, or a filer could not list them.
    pub complete: bool,
}

/// A statement of a bucket policy, or a grant of an ACL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct S3AccessRule {
    /// The bucket or object that has the rule.
    pub path: String,
    /// `policy`, `bucket_acl`, `object_acl`, or `object_acls` if objects of the bucket have had public ACLs.
    pub source: String,
    /// `allow` or `deny`.
    pub effect: String,
    /// For people to read, such as `everyone` or `user:ann`.
    pub to: String,
    /// For people to read, such as `s3:GetObject` or `read`.
    pub actions: String,
    /// The statement's resources, for people to read. Null for an ACL.
    pub resources: Option<String>,
    /// Whether the statement has conditions.
    pub conditional: bool,
}

/// One setting of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketSetting {
    /// S3's document: JSON for a policy, and otherwise XML. Null if the setting is not set.
    pub document: Option<String>,
}

/// Replaces one setting of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetBucketSettingRequest {
    /// S3's document: JSON for a policy, and otherwise XML.
    pub document: String,
}

/// Whether a bucket keeps old versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Versioning {
    Off,
    Enabled,
    Suspended,
}

/// Selects the entries whose traits to return.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TraitsRequest {
    /// A directory's path ends in a slash.
    pub path: String,
    /// Up to 200 more paths, relative to the directory `path`.
    #[serde(default)]
    pub below: Vec<String>,
}

/// The traits of `path`, followed by those of each path in `below`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TraitsList {
    pub traits: Vec<Traits>,
}

/// What applies to an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Traits {
    /// Whether it is a top-level directory with a valid bucket name.
    pub bucket: bool,
    /// Whether it has an unexpired grant or share that the caller may list. Only the tenant's first 1,000 shares
    /// are examined.
    pub shared: bool,
    pub versioning: Versioning,
    /// Whether its bucket has versions, and the caller's grants cover them.
    pub may_read_versions: bool,
    /// Whether it is a bucket of the caller's tenant, and the caller is an owner.
    pub may_read_settings: bool,
    pub displaces: Displaced,
    /// For how many seconds the trash keeps what a write displaces. 0 if it is not kept.
    pub trash_replaced_s: u64,
    /// For how many seconds the trash keeps what a delete displaces. 0 if it is not kept.
    pub trash_deleted_s: u64,
}

/// What the next write or delete at a path removes without keeping it as a version: `nothing`, or the `file` itself
/// (for a directory, each file). While versioning is suspended, it can be an `older_version`, whose ID is `null`.
/// The answer is then `any_null_version` for a directory, and if the caller may not list the versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Displaced {
    Nothing,
    File,
    OlderVersion,
    AnyNullVersion,
}

/// A gateway's S3 endpoint and token issuers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Endpoints {
    /// The URL at which clients reach the S3 API, if `--s3-public-url` is set.
    pub s3_url: Option<String>,
    /// The port on which the gateway serves S3, if it does.
    pub s3_port: Option<u16>,
    /// Whether that port uses HTTPS.
    pub s3_https: bool,
    /// The OpenID Connect issuers whose tokens the gateway accepts.
    pub oidc_issuers: Vec<String>,
}
