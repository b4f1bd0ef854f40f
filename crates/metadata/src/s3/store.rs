//! The S3 settings of the whole store, and the access that policies and ACLs give.

use hay_permissions::s3::{AclGrant, Statement};
use serde::{Deserialize, Serialize};

/// What the operator has decided for all tenants. The default is that of a new store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StoreSettings {
    pub native_denials: NativeDenials,
    /// The longest retention period that can be set.
    pub retention_days_max: Option<u32>,
}

/// Whether the denials of bucket policies bind the native API. From state-machine version 29 they always do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum NativeDenials {
    #[default]
    On,
    Off,
    /// Off, because the store was upgraded and the operator had not decided.
    Undecided,
}

/// Changes the [`StoreSettings`]. `None` leaves a setting as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeStoreSettings {
    /// Set only in old log entries.
    pub native_denials: Option<bool>,
    /// 0 removes the limit.
    pub retention_days_max: Option<u32>,
}

/// The policy statements and ACL grants that concern a path.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AccessRules {
    /// Each with the path of its bucket or object.
    pub rules: Vec<(String, AccessRule)>,
    /// Whether there are more, which the caller may not see or the reply cannot hold.
    pub is_truncated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRule {
    Statement(Statement),
    BucketGrant(AclGrant),
    ObjectGrant(AclGrant),
    /// Objects in the bucket have had an ACL for everyone, and may still have.
    PublicObjects,
}
