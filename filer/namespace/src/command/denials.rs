//! The denied requests that a command records in the audit log.

use hay_common::audit::{Action, Outcome};
use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

use crate::command::TokenHash;

/// What a denied request tried to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Attempt {
    Action(Action),
    /// Recorded as a write with the detail `delete`, since a completed delete is recorded as a write too.
    Delete,
}

impl Attempt {
    pub const READ: Self = Self::Action(Action::Read);
    pub const WRITE: Self = Self::Action(Action::Write);
    pub const ADMINISTER: Self = Self::Action(Action::Administer);

    pub(crate) fn action(self) -> Action {
        match self {
            Self::Action(action) => action,
            Self::Delete => Action::Write,
        }
    }
}

/// The tree in which a request was denied, as the caller addressed it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Target {
    /// The caller's own tree, or none.
    Own,
    /// A tenant name, which need not exist.
    Named(String),
    /// A tenant or shared namespace that the caller had already opened.
    Opened(TenantId),
    /// Several trees counted together. Used once there are too many groups.
    Various,
}

/// The log that receives a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DenialLog {
    /// The log of the caller's tenant, or of the cluster if the caller is unknown.
    Caller(Target),
    /// The log of the tenant or shared namespace that owns the tree.
    Owner(TenantId),
}

/// The properties that the denials of one record share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DenialGroup {
    pub log: DenialLog,
    /// `None` if the caller is unknown, or if there are too many groups.
    pub token: Option<TokenHash>,
    pub attempt: Attempt,
    pub outcome: Outcome,
}

/// The denials of one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denial {
    pub group: DenialGroup,
    pub count: u64,
    /// The first request's path within the tree, or the name of whatever else it addressed. Truncated if it
    /// is long.
    pub path: String,
}
