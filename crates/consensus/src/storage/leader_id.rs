//! The id of a leader, which is stored in every vote and log id.

use std::fmt;

use openraft::vote::RaftLeaderId;
use serde::{Deserialize, Serialize};

/// A term and a member. Ids are ordered by term and then by member, so a candidate can displace one with a lower
/// id in the same term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LeaderId {
    pub(crate) term: u64,
    pub(crate) node_id: u64,
}

impl LeaderId {
    pub(crate) fn new(term: u64, node_id: u64) -> Self {
        Self { term, node_id }
    }
}

/// This text is stored in a snapshot's id.
impl fmt::Display for LeaderId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}-N{}", self.term, self.node_id)
    }
}

impl RaftLeaderId for LeaderId {
    type Term = u64;
    type NodeId = u64;
    type Committed = Self;

    const TOTALLY_ORDERED: bool = true;

    /// No member is elected in term 0, so the first entry of every log names member 0. openraft's own type would
    /// name the member that wrote it.
    fn new(term: u64, node_id: u64) -> Self {
        Self { term, node_id: if term == 0 { 0 } else { node_id } }
    }

    fn term(&self) -> u64 {
        self.term
    }

    fn node_id(&self) -> &u64 {
        &self.node_id
    }

    fn to_committed(&self) -> Self {
        *self
    }
}
