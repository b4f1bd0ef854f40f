//! Deduplication across tenants during uploads. See [`hay_namespace::across`].

use hay_common::error::Failure;
use hay_namespace::across::{SINCE, are_there, counts_on_others};
use hay_namespace::command::{Caller, NewContent, Op};

use super::agreement::look;
use super::core::Core;
use crate::store::Effort;

impl Core {
    /// Wraps `op` so that it may use other tenants' contents, if the state-machine version allows it.
    pub async fn across_tenants(&self, op: Op) -> Result<Op, Failure> {
        match self.know_all_of_it().await? {
            true => Ok(Op::AcrossTenants(Box::new(op))),
            false => Ok(op),
        }
    }

    /// Returns true if cross-tenant deduplication is enabled and applies to `op`.
    pub fn may_count_on_others(&self, op: &Op) -> bool {
        let counts = match op {
            Op::Client(command) | Op::ClientIn { command, .. } => counts_on_others(&command.action),
            _ => false,
        };
        counts && self.dedup_across_tenants
    }

    /// Returns true if a put needs no bytes because another tenant has the content.
    pub async fn is_there(&self, caller: Caller, known: Option<NewContent>) -> Result<bool, Failure> {
        let Some(NewContent::Chunk(wanted)) = known.filter(|_| self.dedup_across_tenants) else {
            return Ok(false);
        };
        let hash = [wanted.chunk.hash];
        let found = self.reader.query(Effort::Small, move |rows| are_there(rows, caller, &hash)).await?;
        Ok(found == [true])
    }

    async fn know_all_of_it(&self) -> Result<bool, Failure> {
        Ok(self.reader.query(Effort::Small, look(self.state_version)).await? >= SINCE)
    }
}
