//! Lists a tenant's users and groups.

use hay_common::audit::Action as Deed;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_namespace::command::TokenHash;
use hay_namespace::people::query::{PeoplePage, WhichPeople, people};
use hay_namespace::rows::Rows;

use super::core::Core;
use crate::store::Effort;

/// A request for a page of users or groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedPeople {
    pub tenant: TenantId,
    pub which: WhichPeople,
    /// The cursor from the previous page, or empty for the first page.
    pub after: Vec<u8>,
    /// Maximum page size. 0 selects the default.
    pub limit: usize,
}

impl Core {
    /// Returns a page of users or groups, and the cursor of the next page.
    pub async fn people(&self, token: TokenHash, wanted: WantedPeople) -> Result<PeoplePage, Failure> {
        self.group.read_barrier().await?;
        let WantedPeople { tenant, which, after, limit } = wanted;
        let look = move |rows: &dyn Rows| people(rows, &token, tenant, &which, (&after, limit));
        let found = self.reader.query(Effort::Large, look).await;
        self.auditing.note(token, (Deed::Administer, ""), &found);
        found
    }
}
