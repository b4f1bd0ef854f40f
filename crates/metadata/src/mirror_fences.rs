//! The fence of a mirror's target, which keeps all other writers out of a directory.

use hay_common::ids::PrincipalId;
use serde::{Deserialize, Serialize};

/// What a fenced directory is in a mirror or a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceRole {
    Protecting,
    Protected,
    Promoting,
    Promoted,
    Returning,
    Demoted,
    Restoring,
}

impl FenceRole {
    /// Whether a mirror can claim the fence, and then write.
    pub fn admits_mirror(self) -> bool {
        matches!(self, Self::Protected | Self::Restoring)
    }

    /// These names are stored in the audit log.
    pub fn name(self) -> &'static str {
        match self {
            Self::Protecting => "protecting",
            Self::Protected => "protected",
            Self::Promoting => "promoting",
            Self::Promoted => "promoted",
            Self::Returning => "returning",
            Self::Demoted => "demoted",
            Self::Restoring => "restoring",
        }
    }
}

/// What an owner decides about a fence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceSettings {
    pub role: FenceRole,
    /// Only clients interpret it.
    pub id: String,
    /// The user who may claim the fence without being an owner.
    pub user: Option<String>,
    /// Names the mirrored directory. If it is missing, the first claim sets it.
    pub source: Option<String>,
    /// Patterns of [`hay_common::filter`].
    pub include: Vec<String>,
    pub exclude: Vec<String>,
}

/// One run of a mirror. A key does not identify a mirror, because other programs may use the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorRun {
    pub principal: PrincipalId,
    /// The mirror draws it at random when it starts.
    pub number: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorFence {
    pub settings: FenceSettings,
    /// Never 0, and never used twice in a tree.
    pub revision: u64,
    /// The last run that has claimed this revision.
    pub holder: Option<MirrorRun>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeFence {
    /// A directory.
    pub path: String,
    pub op: FenceOp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FenceOp {
    /// Without settings, this releases the directory. A directory without a fence has the revision 0.
    Set { settings: Option<FenceSettings>, if_revision: Option<u64> },
    /// Makes a run of the caller the only writer.
    Claim { revision: u64, source: String, run: u64 },
}
