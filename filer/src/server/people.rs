//! Who the users and groups of a tenant are.

use hay_common::audit::Action as Deed;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_namespace::command::TokenHash;
use hay_namespace::people::query::{PeoplePage, WhichPeople, people};
use hay_namespace::rows::Rows;

use super::core::Core;
use crate::store::Effort;

/// Who is asked for, and from where on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedPeople {
    /// Of which tenant.
    pub tenant: TenantId,
    /// Whom.
    pub which: WhichPeople,
    /// Empty, or where the page before ended.
    pub after: Vec<u8>,
    /// At most so many; 0: the default.
    pub limit: usize,
}

impl Core {
    /// A page of users or groups, and where the next one begins.
    pub async fn people(&self, token: TokenHash, wanted: WantedPeople) -> Result<PeoplePage, Failure> {
        self.group.read_barrier().await?;
        let WantedPeople { tenant, which, after, limit } = wanted;
        let look = move |rows: &dyn Rows| people(rows, &token, tenant, &which, (&after, limit));
        let found = self.reader.query(Effort::Large, look).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }
}
