//! Raises the state-machine version through the log once all filers support it (docs/design/metadata.md).

use std::sync::atomic::Ordering;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::command::Op;
use hay_namespace::log_state::active_version;
use hay_namespace::refusal::{OpResult, Refusal};
use hay_namespace::rows::Rows;

use crate::server::core::Core;
use crate::store::Effort;

/// The version that every release with this [protocol number](hay_proto::rpc::protocol) supports. Other filers cannot
/// take part, so it is activated without asking. Uploads would otherwise rely on unverified copies while a filer is down.
pub(crate) const PROTOCOL_STATE_VERSION: u8 = 29;

/// Returns a query for the active version, for a filer that supports versions up to `supported`.
pub(crate) fn query_version(supported: u8) -> impl Fn(&dyn Rows) -> OpResult<u8> + Send + 'static {
    move |rows| active_version(rows, supported).map_err(Refusal::from)
}

impl Core {
    /// Returns true if `version` is already known to be active.
    pub fn is_version_cached(&self, version: u8) -> bool {
        self.active_version_cache.load(Ordering::Relaxed) >= version
    }

    /// Returns true if `version` is active. The version never decreases, so a positive result is cached.
    pub async fn is_version_active(&self, version: u8) -> Result<bool, Failure> {
        if self.is_version_cached(version) {
            return Ok(true);
        }
        let active = self.reader.query(Effort::Small, query_version(self.state_version)).await?;
        self.active_version_cache.fetch_max(active, Ordering::Relaxed);
        Ok(active >= version)
    }

    /// Activates the highest version that all filers support, and returns the active version.
    ///
    /// # Errors
    /// Fails if this filer is not the leader, or if a version above [`PROTOCOL_STATE_VERSION`] lacks a filer's report.
    pub async fn raise_version(&self) -> Result<u8, Failure> {
        let active = self.reader.query(Effort::Small, query_version(self.state_version)).await?;
        let active = self.activate(PROTOCOL_STATE_VERSION.min(self.state_version), active).await?;
        if active >= self.state_version {
            return Ok(active);
        }
        self.activate(self.backend.min_state_version().await?.min(self.state_version), active).await
    }

    /// Activates `version` if it is higher than `active`, and returns the higher one.
    async fn activate(&self, version: u8, active: u8) -> Result<u8, Failure> {
        if version <= active {
            return Ok(active);
        }
        self.propose_step(Op::ActivateVersion { version }).await?;
        tracing::info!(version, before = active, "state-machine version activated");
        Ok(version)
    }

    /// Requires `version` to be active, because older filers would not understand the command.
    ///
    /// # Errors
    /// Returns `overloaded` while an older filer may still be running.
    pub async fn require_version(&self, version: u8) -> Result<(), Failure> {
        if self.is_version_active(version).await? {
            return Ok(());
        }
        // The first read may have been stale. Confirm leadership and read again.
        self.backend.read_barrier().await?;
        if self.is_version_active(version).await? {
            return Ok(());
        }
        let text =
            "this operation requires all filers to run the current release; retry after upgrading them";
        Err(Failure::new(ErrorCode::Overloaded, text))
    }
}
