//! Lists a tenant's users and groups.

use hay_common::audit::Action as AuditAction;
use hay_common::error::Failure;
use hay_metadata::principals::PrincipalsQuery;
use hay_namespace::command::TokenHash;
use hay_namespace::principals::query::{PrincipalPage, list_principals};
use hay_namespace::rows::Rows;

use super::core::Core;
use crate::store::Effort;

impl Core {
    /// Returns a page of users or groups, and the cursor of the next page.
    pub async fn principals(
        &self,
        token: TokenHash,
        request: PrincipalsQuery,
    ) -> Result<PrincipalPage, Failure> {
        self.backend.read_barrier().await?;
        let PrincipalsQuery { tenant, selector, after, limit } = request;
        let query = move |rows: &dyn Rows| list_principals(rows, &token, tenant, &selector, &after, limit);
        let found = self.reader.query(Effort::Large, query).await;
        self.audit_state.count_denial(token, AuditAction::Administer, "", &found);
        found
    }
}
