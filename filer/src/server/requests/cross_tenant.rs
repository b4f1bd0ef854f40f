//! Deduplication across tenants during uploads. See [`hay_namespace::cross_tenant`].

use hay_common::error::Failure;
use hay_namespace::command::{Caller, NewContent, Op};
use hay_namespace::cross_tenant::{SINCE, references_existing_copy};
use hay_namespace::query::contents_exist;
use hay_namespace::rows::Rows;

use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    /// Wraps `op` so that it may use other tenants' contents, if the state-machine version allows it.
    pub async fn allow_cross_tenant_dedup(&self, op: Op) -> Result<Op, Failure> {
        match self.is_version_active(SINCE).await? {
            true => Ok(Op::AcrossTenants(Box::new(op))),
            false => Ok(op),
        }
    }

    /// Returns true if cross-tenant deduplication is enabled and applies to `op`.
    pub fn may_reuse_other_tenants(&self, op: &Op) -> bool {
        let applies = match op {
            Op::Client(command) | Op::ClientInTree { command, .. } => {
                references_existing_copy(&command.action)
            }
            _ => false,
        };
        applies && self.dedup_across_tenants
    }

    /// Returns true if a put needs no bytes because another tenant has the content.
    pub async fn other_tenant_has(
        &self,
        caller: Caller,
        content: Option<NewContent>,
    ) -> Result<bool, Failure> {
        let Some(NewContent::Chunk(chunk_ref)) = content.filter(|_| self.dedup_across_tenants) else {
            return Ok(false);
        };
        let hash = [chunk_ref.chunk.hash];
        let query = move |rows: &dyn Rows| contents_exist(rows, caller, &hash);
        let found = self.reader.query_for(caller.into(), Effort::Small, query).await?;
        Ok(found == [true])
    }
}
