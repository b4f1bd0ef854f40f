//! Administrative commands, as they are stored in the log.

use hay_common::charging::Charging;
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use super::{NewKey, NewSecret};
use crate::charging::SINCE as CHARGING_SINCE;
use crate::chunking::{SINCE as CHUNKING_SINCE, SetChunking};
use crate::command::{Idempotency, TokenHash};
use crate::encryption::{SINCE as ENCRYPTION_SINCE, SetEncryption};
use crate::people::{PeopleChange, SINCE as PEOPLE_SINCE};
use crate::schema::values::{Access, Answer, Quota};
use crate::spaces::{ChangeSpace, SINCE as SPACES_SINCE};

/// An administrative command. Requires an administrator, or a tenant's manager for changes to its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administer {
    pub change: Change,
    pub idempotency: Option<Idempotency>,
}

/// An administrative change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates a tenant with an empty tree.
    CreateTenant {
        name: String,
        tenant: TenantId,
        /// The id of the root directory.
        root: EntryId,
    },
    /// Deletes a tenant. Its tokens become invalid and its name free with this command. Its data is removed
    /// in the background.
    DeleteTenant {
        /// Given by id, because another tenant may have taken the name before a retry.
        tenant: TenantId,
    },
    /// Registers a bearer token as a named key.
    CreateKey {
        tenant: TenantId,
        name: String,
        /// The id of the key's principal.
        principal: PrincipalId,
        token: TokenHash,
        access: Access,
    },
    /// Revokes a key.
    RevokeKey { tenant: TenantId, name: String },
    /// Sets a tenant's quota.
    SetQuota { tenant: TenantId, quota: Quota },
    /// Changes a tenant's users or groups.
    People { tenant: TenantId, change: PeopleChange },
    /// Creates a key for a tenant or a user. Supersedes [`Change::CreateKey`].
    MakeKey(NewKey),
    /// Replaces a key's secret.
    RotateKey {
        tenant: TenantId,
        name: String,
        secret: NewSecret,
        /// How long the previous secret stays valid, in ms.
        overlap_ms: u64,
    },
    /// Suspends a tenant. Until it is resumed, its keys are refused and everything that it shares is hidden.
    SuspendTenant { tenant: TenantId },
    /// Resumes a suspended tenant.
    ResumeTenant { tenant: TenantId },
    /// Renames a tenant.
    RenameTenant {
        tenant: TenantId,
        /// The new name, which must be unused.
        name: String,
    },
    /// Creates or changes a shared namespace. Any principal that acts for a tenant may create one.
    Space(ChangeSpace),
    /// Sets the cluster's charging mode.
    SetCharging { mode: Charging },
    /// Sets a directory's encryption policy.
    Encryption(SetEncryption),
    /// Sets a directory's chunking policy.
    Chunking(SetChunking),
}

impl Change {
    /// The minimum state-machine version required to propose this change.
    pub fn since(&self) -> u8 {
        match self {
            Self::CreateTenant { .. }
            | Self::DeleteTenant { .. }
            | Self::CreateKey { .. }
            | Self::RevokeKey { .. }
            | Self::SetQuota { .. } => 1,
            Self::People { change, .. } => change.since(),
            Self::Space(_) => SPACES_SINCE,
            Self::SetCharging { .. } => CHARGING_SINCE,
            Self::Encryption(_) => ENCRYPTION_SINCE,
            Self::Chunking(_) => CHUNKING_SINCE,
            _ => PEOPLE_SINCE,
        }
    }

    /// Whether the change increases the space used.
    pub fn grows(&self) -> bool {
        match self {
            Self::CreateTenant { .. } | Self::CreateKey { .. } | Self::MakeKey(_) => true,
            Self::People { change, .. } => change.grows(),
            Self::Space(wanted) => wanted.deed.grows(),
            // A leaked secret must be replaceable even on a full disk.
            Self::RotateKey { .. }
            | Self::DeleteTenant { .. }
            | Self::SuspendTenant { .. }
            | Self::ResumeTenant { .. }
            | Self::RenameTenant { .. }
            | Self::RevokeKey { .. }
            | Self::SetCharging { .. }
            | Self::Encryption(_)
            | Self::Chunking(_)
            | Self::SetQuota { .. } => false,
        }
    }

    /// Whether `answer` is a possible reply to this change.
    pub fn could_answer(&self, answer: &Answer) -> bool {
        match self {
            Self::CreateTenant { .. }
            | Self::DeleteTenant { .. }
            | Self::SuspendTenant { .. }
            | Self::ResumeTenant { .. }
            | Self::RenameTenant { .. } => matches!(answer, Answer::Tenant { .. }),
            Self::CreateKey { .. } => matches!(answer, Answer::Key { .. }),
            Self::MakeKey(_) | Self::RotateKey { .. } => matches!(answer, Answer::Secret { .. }),
            Self::People { change, .. } => change.could_answer(answer),
            Self::Space(wanted) => wanted.deed.could_answer(answer),
            Self::RevokeKey { .. }
            | Self::SetQuota { .. }
            | Self::SetCharging { .. }
            | Self::Encryption(_)
            | Self::Chunking(_) => *answer == Answer::Done,
        }
    }
}
