//! The audit log.

use hay_common::audit::{Action, Outcome, Stream};
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The part of a hash chain that this response covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Chain")]
pub struct AuditChain {
    pub tenant: Option<TenantId>,
    pub stream: Stream,
    /// Number and hash of the last record that is no longer retained.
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
    pub number: u64,
    pub time: Timestamp,
    pub principal: Option<PrincipalId>,
    // Action and outcome are strings, so that a client can read values that a newer server adds.
    #[schemars(with = "Action")]
    pub action: String,
    /// The path or name of the affected object.
    pub object: String,
    pub entry: Option<EntryId>,
    pub detail: String,
    #[schemars(with = "Outcome")]
    pub outcome: String,
    /// Number of occurrences aggregated in this record.
    pub count: u64,
    pub request: Option<String>,
    /// The actor's tenant if different, or the other party to an import.
    pub other_tenant: Option<TenantId>,
}

/// The fields needed to verify a record, in hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditProof {
    /// The hash of the previous record in the chain.
    #[serde(rename = "before")]
    pub previous_hash: String,
    pub hash: String,
    pub record: String,
}

/// An audit record. An unreadable record has `problem` instead of the event fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Record")]
pub struct AuditRecord {
    /// The tenant, or null for cluster records.
    pub tenant: Option<TenantId>,
    pub stream: Stream,
    #[serde(flatten)]
    pub event: Option<AuditEvent>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    #[serde(flatten)]
    pub proof: Option<AuditProof>,
}

/// A page of the audit log. `records` is grouped by chain, in the order of `chains`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditPage {
    pub records: Vec<AuditRecord>,
    pub chains: Vec<AuditChain>,
    pub next: Option<String>,
}
