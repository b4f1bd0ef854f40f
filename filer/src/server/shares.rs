//! Lists shares between tenants.

use hay_common::error::Failure;
use hay_common::ids::ShareId;
use hay_namespace::audit::Attempt;
use hay_namespace::command::Caller;
use hay_namespace::rows::Rows;
use hay_namespace::schema::shares::ShareRow;
use hay_namespace::shares::query::list;

use super::core::Core;
use crate::store::Effort;

impl Core {
    /// Returns a page of the shares of the caller's tenant, and whether there are more.
    pub async fn shares(
        &self,
        caller: Caller,
        after: Option<ShareId>,
        limit: usize,
    ) -> Result<(Vec<(ShareId, ShareRow)>, bool), Failure> {
        self.backend.read_barrier().await?;
        let query = move |rows: &dyn Rows| list(rows, caller, after, limit);
        let found = self.reader.query(Effort::Large, query).await;
        self.audit_state.count_denial_in(caller, (Attempt::READ, ""), &found);
        found
    }
}
