//! Lists a tenant's users and groups.

use hay_common::audit::Action as AuditAction;
use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_namespace::command::TokenHash;
use hay_namespace::principals::query::{PrincipalPage, PrincipalSelector, list_principals};
use hay_namespace::rows::Rows;

use super::core::Core;
use crate::store::Effort;

/// A request for a page of users or groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrincipalsQuery {
    pub tenant: TenantId,
    pub which: PrincipalSelector,
    /// The cursor from the previous page, or empty for the first page.
    pub after: Vec<u8>,
    /// Maximum page size. 0 selects the default.
    pub limit: usize,
}

impl Core {
    /// Returns a page of users or groups, and the cursor of the next page.
    pub async fn people(&self, token: TokenHash, request: PrincipalsQuery) -> Result<PrincipalPage, Failure> {
        self.backend.read_barrier().await?;
        let PrincipalsQuery { tenant, which, after, limit } = request;
        let query = move |rows: &dyn Rows| list_principals(rows, &token, tenant, &which, (&after, limit));
        let found = self.reader.query(Effort::Large, query).await;
        self.audit_state.count_denial(token, (AuditAction::Administer, ""), &found);
        found
    }
}
