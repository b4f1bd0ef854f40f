//! Deduplication across tenants during uploads. See [`hay_namespace::cross_tenant`].

use hay_common::error::Failure;
use hay_namespace::command::{Caller, NewContent, Op};
use hay_namespace::cross_tenant::references_existing_copy;
use hay_namespace::query::{PutCheck, contents_exist};
use hay_namespace::refusal::Refusal;
use hay_namespace::reuse::{ExistingCopy, existing_copy};
use hay_namespace::rows::Rows;

use crate::server::core::Core;
use crate::store::Effort;

impl Core {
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

    /// Returns another tenant's copy that the put could use instead of its bytes.
    pub async fn other_tenants_copy(
        &self,
        caller: Caller,
        checked: &PutCheck,
        content: Option<NewContent>,
    ) -> Result<Option<Box<ExistingCopy>>, Failure> {
        let Some(NewContent::Chunk(chunk_ref)) = content.filter(|_| self.dedup_across_tenants) else {
            return Ok(None);
        };
        let (tenant, hash) = (checked.tenant, chunk_ref.chunk.hash);
        let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let exists = contents_exist(rows, caller, &[hash])? == [true];
            Ok(if exists { existing_copy(rows, tenant, &hash)? } else { None })
        };
        let found = self.reader.query_for(caller.into(), Effort::Small, query).await?;
        let required = checked.seal.as_ref().map(|required| required.encryption).unwrap_or_default();
        Ok(found.filter(|existing| existing.copy.codec.encryption() >= required).map(Box::new))
    }
}
