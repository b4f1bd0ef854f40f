//! Cluster membership.

use hay_common::ids::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A member of the masters' or the filers' Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Member")]
pub struct RaftMember {
    /// The member's ID. It is a string because many JSON parsers keep only 53 bits of a number.
    pub id: String,
    pub address: String,
    pub leader: bool,
    pub voter: bool,
    /// Number of log entries by which the member is behind the leader.
    pub lag: Option<u64>,
    /// Milliseconds since the last contact with the member, or null if unknown.
    pub last_heard_ms_ago: Option<u64>,
    /// Why the member is unhealthy, or null if it is healthy.
    pub problem: Option<String>,
}

/// The result of a membership change in a Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "MembersChanged")]
pub struct MembershipChange {
    pub dry_run: bool,
    /// The affected master. Present only for changes to the masters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub master: Option<RaftMember>,
    /// The affected filer. Present only for changes to the filers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filer: Option<RaftMember>,
    pub voters_before: u32,
    pub voters_after: u32,
}

/// A volume server that was unregistered, or would be in a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Forgotten")]
pub struct ForgottenServer {
    pub dry_run: bool,
    pub node: NodeId,
    pub address: String,
}
