//! The audit log.

use hay_common::audit::{Action, Outcome, Stream};
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The part of one hash chain that this response covers. Each tenant has one chain per stream of records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Chain")]
pub struct AuditChain {
    /// The tenant, or null for the cluster's own records.
    pub tenant: Option<TenantId>,
    pub stream: Stream,
    /// Number and hash of the last record that has expired from the log.
    #[serde(rename = "dropped")]
    pub last_expired: String,
    /// Number and hash of the newest record.
    pub head: String,
    /// Number of the chain's records in this response.
    pub records: usize,
    /// Whether this response reaches the end of the chain.
    pub end: bool,
}

/// An audited event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEvent {
    /// The record's sequence number in its chain.
    pub number: u64,
    pub time: Timestamp,
    /// The key or user that acted, if known.
    pub principal: Option<PrincipalId>,
    /// The actor as `user:NAME` or `key:NAME`. Null if the caller may not know its name.
    /// For the use of a presigned URL or a public link, it is `link of` and the creator.
    pub principal_name: Option<String>,
    // Action and outcome are strings, so that a client can read values that a newer server adds.
    #[schemars(with = "Action")]
    pub action: String,
    /// The path or name of the affected object.
    pub object: String,
    /// The ID of the affected file or directory, if any.
    pub entry: Option<EntryId>,
    pub detail: String,
    #[schemars(with = "Outcome")]
    pub outcome: String,
    /// Number of occurrences aggregated in this record.
    pub count: u64,
    /// The ID of the request that caused the event, if known.
    pub request: Option<String>,
    /// The acting principal's tenant if it is not `tenant`, or the other tenant involved in an import.
    pub other_tenant: Option<TenantId>,
    /// The name of `other_tenant`. Null if it was deleted or the caller may not know its name.
    pub other_tenant_name: Option<String>,
}

/// The fields needed to verify a record, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditProof {
    /// The hash of the previous record in the chain.
    #[serde(rename = "before")]
    pub previous_hash: String,
    /// The hash of this record.
    pub hash: String,
    /// The record in its stored encoding.
    pub record: String,
}

/// An audit record. An unreadable record has `problem` instead of the event fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Record")]
pub struct AuditRecord {
    /// The tenant, or null for cluster records.
    pub tenant: Option<TenantId>,
    /// The tenant's current name. Null if it was deleted.
    pub tenant_name: Option<String>,
    pub stream: Stream,
    #[serde(flatten)]
    pub event: Option<AuditEvent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    #[serde(flatten)]
    pub proof: Option<AuditProof>,
}

/// The order of audit records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditOrder {
    /// One hash chain after another.
    #[default]
    Chain,
    /// By time, oldest first.
    Oldest,
    /// By time, newest first.
    Newest,
}

impl AuditOrder {
    /// The value of the query parameter `order`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Chain => "chain",
            Self::Oldest => "oldest",
            Self::Newest => "newest",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Chain, Self::Oldest, Self::Newest].into_iter().find(|order| order.as_str() == name)
    }
}

/// A page of the audit log. In chain order, `records` is grouped by chain, in the order of `chains`. In time
/// order, `chains` is empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    pub records: Vec<AuditRecord>,
    pub chains: Vec<AuditChain>,
    /// The order of `records`.
    #[serde(default)]
    pub order: AuditOrder,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A directory in which the tenant's own reads, overwrites, deletes and renames are recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditedDirectory {
    pub path: String,
    pub since: Timestamp,
}

/// All audited directories of a tree.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AuditedDirectories {
    pub directories: Vec<AuditedDirectory>,
}
