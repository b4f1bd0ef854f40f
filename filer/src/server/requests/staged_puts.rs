//! Checks a staged put, which carries its small content in the command, before those bytes enter the log of
//! every filer.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::SessionId;
use hay_common::staged::StagedData;
use hay_namespace::command::{Caller, Condition};
use hay_namespace::query::check_put;
use hay_namespace::rows::Rows;
use hay_namespace::staging::{PutStaged, certainly_fits_quota};

use crate::server::core::{AddressedCommand, Core};
use crate::store::Effort;

impl Core {
    /// Prepares a staged put for the log. The bytes are dropped if they are too large, corrupt or not
    /// encrypted as required. The command then still succeeds if the tenant's copy is staged, or if it is a
    /// retry of a command that was applied.
    pub(crate) async fn admit_staged(
        &self,
        mut addressed: AddressedCommand,
    ) -> Result<AddressedCommand, Failure> {
        let caller = addressed.caller();
        let command_id = (addressed.command.session, addressed.command.sequence);
        if let Some(put) = addressed.command.action.staged_put_mut() {
            if !self.may_log_bytes(caller, put).await {
                // The put must not become a `PutFile`, which would rely on a copy that no gateway has verified.
                put.data = StagedData::new(Bytes::new());
            } else if put.data.length() > 0 {
                self.admit(caller, put, command_id).await?;
            }
        }
        Ok(addressed)
    }

    async fn may_log_bytes(&self, caller: Caller, put: &PutStaged) -> bool {
        if put.data.length() > self.staging.bytes_max() {
            return false;
        }
        if put.data.verified().is_none() {
            tracing::warn!(path = %put.file.path, "staged bytes failed their checksum; dropped");
            return false;
        }
        self.meets_encryption_policy(caller, put).await
    }

    /// Rejects a put that would fail, before its bytes enter every filer's log. The common case is one
    /// advisory read of cached rows, without a snapshot. The full checks of `Begin` run only for a
    /// conditional put, for a narrow token, or when that read is inconclusive, as near a quota.
    async fn admit(
        &self,
        caller: Caller,
        put: &PutStaged,
        command_id: (SessionId, u64),
    ) -> Result<(), Failure> {
        let (bytes, objects) = put.max_usage();
        let query = move |rows: &dyn Rows| certainly_fits_quota(rows, caller, bytes, objects);
        if put.file.condition == Condition::default()
            && caller.scope.is_none()
            && self.reader.query_for(caller.into(), Effort::Advisory, query).await == Ok(true)
        {
            return Ok(());
        }
        let file = Arc::new(put.file.clone());
        let check = move |rows: &dyn Rows| {
            check_put(rows, caller, &file, Some(&file.content), Some(command_id)).map(drop)
        };
        if self.reader.query_for(caller.into(), Effort::Small, check.clone()).await.is_ok() {
            return Ok(());
        }
        // The failed check may have read stale rows. Confirm leadership and check again.
        self.backend.read_barrier().await?;
        self.reader.query_for(caller.into(), Effort::Small, check).await
    }
}
