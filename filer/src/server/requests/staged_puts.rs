//! Checks a staged put, which carries its small content in the command, before those bytes enter the log of
//! every filer.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::SessionId;
use hay_common::staged::StagedData;
use hay_namespace::command::{Action, Caller, ClientCommand, Condition};
use hay_namespace::query::check_put;
use hay_namespace::rows::Rows;
use hay_namespace::staging::{PutStaged, certainly_fits_quota};

use crate::server::core::{AddressedCommand, Core};
use crate::store::Effort;

/// The put must not become a `PutFile`, which would rely on a copy that no gateway has verified.
fn without_bytes(put: PutStaged) -> Action {
    Action::PutStaged(PutStaged { data: StagedData::new(Bytes::new()), ..put })
}

impl Core {
    /// Prepares a staged put for the log. The bytes are dropped if they are too large, corrupt or not
    /// encrypted as required. The command then still succeeds if the tenant's copy is staged, or if it is a
    /// retry of a command that was applied.
    pub(crate) async fn admit_staged(
        &self,
        addressed: AddressedCommand,
    ) -> Result<AddressedCommand, Failure> {
        let caller = addressed.caller();
        let AddressedCommand { command, tree, details, options, is_link } = addressed;
        let ClientCommand { token, session, sequence, action } = command;
        let action = match action {
            Action::PutStaged(put) if put.data.length() > self.staging.bytes_max() => without_bytes(put),
            Action::PutStaged(put) if put.data.verified().is_none() => {
                tracing::warn!(path = %put.file.path, "staged bytes failed their checksum; dropped");
                without_bytes(put)
            }
            Action::PutStaged(put) if !self.meets_encryption_policy(caller, &put).await => without_bytes(put),
            action => action,
        };
        if let Action::PutStaged(put) = &action
            && put.data.length() > 0
        {
            self.admit(caller, put, (session, sequence)).await?;
        }
        Ok(AddressedCommand {
            is_link,
            command: ClientCommand { token, session, sequence, action },
            tree,
            details,
            options,
        })
    }

    /// Rejects a put that would fail, before its bytes enter every filer's log. The common case is one
    /// advisory read of cached rows, without a snapshot. The full checks of `Begin` run only for a
    /// conditional put or when that read is inconclusive, as near a quota.
    async fn admit(
        &self,
        caller: Caller,
        put: &PutStaged,
        command_id: (SessionId, u64),
    ) -> Result<(), Failure> {
        let (bytes, objects) = put.max_usage();
        let query = move |rows: &dyn Rows| certainly_fits_quota(rows, caller, bytes, objects);
        if put.file.condition == Condition::default()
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
