//! The state of a resumable upload.

use hay_common::error::Failure;
use hay_common::ids::UploadId;
use hay_namespace::command::Caller;
use hay_namespace::command::denials::Attempt;
use hay_namespace::uploads::query::{UploadState, find};

use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    pub async fn find_upload(&self, caller: Caller, id: UploadId) -> Result<UploadState, Failure> {
        let state =
            self.read_as(caller, Attempt::READ, Effort::Small, move |rows| find(rows, caller, id)).await?;
        if let UploadState::Done(_) = state {
            // The completion must be durable first, because the client may then delete its source data.
            self.wait_durable(caller.token).await?;
        }
        Ok(state)
    }
}
