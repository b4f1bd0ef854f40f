//! The document of `hay apply`. A setting that is `None` is not managed.
//!
//! This folder does no I/O and imports only `tree` from its crate, so that a fuzz target can include it.

mod bucket;
mod fields;
mod parse;

use std::collections::{BTreeMap, BTreeSet};

use hay_api as api;
use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_s3::documents::policy::session::parse_for_key;

pub use self::bucket::{Bucket, BucketSetting, PERMISSIONS, Rule, parse_comparable};
pub use self::parse::parse;
use super::tree;

/// Supplies what a document refers to. Errors must not quote a secret.
pub trait Inputs {
    fn file(&self, path: &str) -> Result<String, String>;
    fn variable(&self, name: &str) -> Result<String, String>;
    /// Checks that a server would import this key.
    fn check_key(&self, id: &str, secret: &str) -> Result<(), String>;
}

pub type ByName<T> = BTreeMap<String, T>;

pub struct Document {
    /// `None` stands for the name of the file.
    pub name: Option<String>,
    pub webhook_targets: ByName<Target>,
    pub tenants: ByName<Tenant>,
}

pub struct Target {
    pub url: String,
    /// `None` admits all tenants.
    pub tenants: Option<BTreeSet<String>>,
    pub batch_events: Option<u32>,
    pub allow_http: bool,
}

#[derive(Default)]
pub struct Tenant {
    pub quota: Option<Quota>,
    pub trash_s: Option<u64>,
    pub links: Option<Links>,
    pub policies: Policies,
    pub users: ByName<Option<api::Role>>,
    /// The members of each group, as `user:NAME` or `group:NAME`.
    pub groups: ByName<Option<BTreeSet<String>>>,
    pub keys: Option<ByName<Key>>,
    /// The permission of each grantee on the root, which covers every bucket.
    pub grants: Option<ByName<String>>,
    pub buckets: ByName<Bucket>,
}

impl Tenant {
    pub fn omits_policy(&self, bucket: &str) -> bool {
        self.buckets.get(bucket).and_then(Bucket::policy).is_none()
    }

    /// Whether the user is under `users`, or owns a key under `keys`.
    pub fn lists_user(&self, name: &str) -> bool {
        self.users.contains_key(name) || self.keys.iter().flatten().any(|(_, key)| key.user == name)
    }
}

/// `Some(None)` removes a limit.
#[derive(Default)]
pub struct Quota {
    pub bytes: Option<Option<u64>>,
    pub soft_bytes: Option<Option<u64>>,
    pub objects: Option<Option<u64>>,
    pub soft_objects: Option<Option<u64>>,
    pub count: Option<api::QuotaCount>,
}

/// The tenant's policy for public links.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Links {
    pub creators: Option<api::LinkCreators>,
    pub lifetime_s_max: Option<u64>,
}

impl Links {
    /// Takes the omitted fields from `current`.
    pub fn or(self, current: Self) -> Self {
        Self {
            creators: self.creators.or(current.creators),
            lifetime_s_max: self.lifetime_s_max.or(current.lifetime_s_max),
        }
    }
}

/// The policies of a directory. `Some(None)` inherits the parent's.
#[derive(Default)]
pub struct Policies {
    pub encryption: Option<Option<Encryption>>,
    pub chunking: Option<Option<Chunking>>,
}

pub struct Key {
    pub user: String,
    pub id: String,
    pub secret: String,
    pub access: Option<api::Access>,
    pub expires_at: Option<api::Timestamp>,
    /// The policy's text. `Some(None)` requires that the key has none.
    pub policy: Option<Option<String>>,
}

impl Key {
    pub fn request(&self, tenant: &str, name: &str) -> api::ImportKeyRequest {
        api::ImportKeyRequest {
            tenant: Some(tenant.to_owned()),
            name: name.to_owned(),
            access: self.access.unwrap_or(api::Access::Write),
            user: Some(self.user.clone()),
            expires_at: self.expires_at.as_ref().map(ToString::to_string),
            access_key_id: self.id.clone(),
            secret_access_key: self.secret.clone(),
        }
    }
}

/// Compares the policies of two keys, apart from their spelling.
pub fn is_same_policy(one: Option<&str>, other: Option<&str>) -> bool {
    one.map(parse_for_key) == other.map(parse_for_key)
}
