//! What administrators change, as it stands in the log.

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

/// Changes who there is. Only administrators may, and managers of a tenant what concerns its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administer {
    /// What is changed.
    pub change: Change,
    /// Once only.
    pub idempotency: Option<Idempotency>,
}

/// A change of who there is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Makes a tenant with an empty tree.
    CreateTenant {
        /// Its name.
        name: String,
        /// Its id.
        tenant: TenantId,
        /// The id of its root.
        root: EntryId,
    },
    /// Ends a tenant: from this command on no token of it is known, and its name is free. What it had is removed in the
    /// background.
    DeleteTenant {
        /// Which. By its id: the name may be another's by now.
        tenant: TenantId,
    },
    /// Makes a bearer token known.
    CreateKey {
        /// Of which tenant.
        tenant: TenantId,
        /// What people call it.
        name: String,
        /// The id of the principal behind it.
        principal: PrincipalId,
        /// The token.
        token: TokenHash,
        /// What it may do.
        access: Access,
    },
    /// Forgets a bearer token.
    RevokeKey {
        /// Of which tenant.
        tenant: TenantId,
        /// Its name.
        name: String,
    },
    /// Says what a tenant may use.
    SetQuota {
        /// Which.
        tenant: TenantId,
        /// How much.
        quota: Quota,
    },
    /// Changes who the users of a tenant are, and their groups.
    People {
        /// Of which.
        tenant: TenantId,
        /// What is changed.
        change: PeopleChange,
    },
    /// Makes a key of a tenant or of a user. It takes the place of [`Change::CreateKey`].
    MakeKey(NewKey),
    /// Gives a key another secret.
    RotateKey {
        /// Of which tenant.
        tenant: TenantId,
        /// Its name.
        name: String,
        /// The secret.
        secret: NewSecret,
        /// So long the one that it had is still good, in ms.
        overlap_ms: u64,
    },
    /// Closes a tenant: until it is resumed its keys open nothing, and what it lets others see is hidden from them.
    SuspendTenant {
        /// Which.
        tenant: TenantId,
    },
    /// Opens a suspended tenant again.
    ResumeTenant {
        /// Which.
        tenant: TenantId,
    },
    /// Gives a tenant another name.
    RenameTenant {
        /// Which.
        tenant: TenantId,
        /// The name, which no other has.
        name: String,
    },
    /// Makes or changes a shared namespace. Whoever acts for a tenant may make one.
    Space(ChangeSpace),
    /// Says how tenants are charged.
    SetCharging {
        /// How.
        mode: Charging,
    },
    /// Says how contents are kept that come to a directory.
    Encryption(SetEncryption),
    /// Says how files are cut that come to a directory.
    Chunking(SetChunking),
}

impl Change {
    /// From which version of what commands do on it may be proposed.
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

    /// Whether it makes the store grow.
    pub fn grows(&self) -> bool {
        match self {
            Self::CreateTenant { .. } | Self::CreateKey { .. } | Self::MakeKey(_) => true,
            Self::People { change, .. } => change.grows(),
            Self::Space(wanted) => wanted.deed.grows(),
            // Also on a full disk a secret can be replaced that others know.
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

    /// Whether `answer` is one that it gives.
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
