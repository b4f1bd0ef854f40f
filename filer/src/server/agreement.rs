//! Raises the state-machine version through the log once all filers support it (docs/design/metadata.md).

use std::sync::atomic::Ordering;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::apply::{Applied, Refusal, version_in_use};
use hay_namespace::command::{Op, Reply};
use hay_namespace::rows::Rows;

use super::core::{Core, unexpected};
use crate::store::Effort;

/// Returns a query for the active version, for a filer that supports versions up to `known`.
pub(super) fn look(known: u8) -> impl Fn(&dyn Rows) -> Applied<u8> + Send + 'static {
    move |rows| version_in_use(rows, known).map_err(Refusal::from)
}

impl Core {
    /// Returns true if `version` is active. The version never decreases, so a positive result is cached.
    pub async fn does_since(&self, version: u8) -> Result<bool, Failure> {
        if self.agreed.load(Ordering::Relaxed) >= version {
            return Ok(true);
        }
        let in_use = self.reader.query(Effort::Small, look(self.state_version)).await?;
        self.agreed.fetch_max(in_use, Ordering::Relaxed);
        Ok(in_use >= version)
    }

    /// Activates the highest version that all filers support, and returns the active version.
    ///
    /// # Errors
    /// Fails if a filer has not reported its version, or if this filer is not the leader.
    pub async fn agree(&self) -> Result<u8, Failure> {
        let in_use = self.reader.query(Effort::Small, look(self.state_version)).await?;
        if in_use >= self.state_version {
            return Ok(in_use);
        }
        let version = self.group.state_version_of_all().await?.min(self.state_version);
        if version <= in_use {
            return Ok(in_use);
        }
        let Reply::Swept { .. } = self.propose(Op::AgreeOn { version }).await? else {
            return Err(unexpected());
        };
        tracing::info!(
            version,
            before = in_use,
            "all filers know what a newer program does: it is done from now on"
        );
        Ok(version)
    }

    /// Requires `version` to be active, because older filers would not understand the command.
    ///
    /// # Errors
    /// Returns `overloaded` while an older filer may still be running.
    pub async fn have_agreed_on(&self, version: u8) -> Result<(), Failure> {
        if self.reader.query(Effort::Small, look(self.state_version)).await? >= version {
            return Ok(());
        }
        // The first read may have been stale. Confirm leadership and read again.
        self.group.read_barrier().await?;
        if self.reader.query(Effort::Small, look(self.state_version)).await? >= version {
            return Ok(());
        }
        let text = "this is done once all filers run this release: try again when they do";
        Err(Failure::new(ErrorCode::Overloaded, text))
    }
}
