//! Raises the state-machine version through the log once all filers support it (docs/design/metadata.md).
//!
//! A command or job waits until its version is active, so the code that proposes has no branches for older versions.
//!
//! The switch is automatic, because operators would forget a manual one or use it too early. Negotiation in
//! messages would miss offline members.
//!
//! Background jobs start once the protocol's version is active. A command waits for it for up to 2 seconds, and then
//! fails as `unavailable`.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::command::Op;
use hay_namespace::log_state::active_version;
use hay_namespace::refusal::{OpResult, Refusal};
use hay_namespace::rows::Rows;

use crate::limits::{VERSION_POLL_INTERVAL, VERSION_WAIT};
use crate::server::core::Core;
use crate::store::Effort;

/// The version that every release with this [protocol number](hay_rpc::protocol) supports. Other filers cannot
/// take part, so it is activated without asking. Uploads would otherwise rely on unverified copies while a filer is down.
pub(crate) const PROTOCOL_STATE_VERSION: u8 = 32;

/// Returns a query for the active version, for a filer that supports versions up to `supported`.
pub(crate) fn query_version(supported: u8) -> impl Fn(&dyn Rows) -> OpResult<u8> + Send + 'static {
    move |rows| active_version(rows, supported).map_err(Refusal::from)
}

impl Core {
    /// Returns true if `version` is already known to be active.
    pub fn is_version_cached(&self, version: u8) -> bool {
        *self.active_version_cache.borrow() >= version
    }

    /// Records that `version` is active, and wakes what waits for it. The version never decreases.
    pub fn cache_version(&self, version: u8) {
        self.active_version_cache.send_modify(|cached| *cached = version.max(*cached));
    }

    /// Reads the active version. On a follower, the result may be stale.
    pub async fn read_version(&self) -> Result<u8, Failure> {
        let active = self.reader.query(Effort::Small, query_version(self.state_version)).await?;
        self.cache_version(active);
        Ok(active)
    }

    /// Activates the highest version that all filers support, and returns the active version.
    ///
    /// # Errors
    /// Fails if this filer is not the leader, or if a version above [`PROTOCOL_STATE_VERSION`] lacks a filer's report.
    pub async fn raise_version(&self) -> Result<u8, Failure> {
        let active = self.read_version().await?;
        let active = self.activate(self.base_version(), active).await?;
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
        self.cache_version(version);
        tracing::info!(version, before = active, "state-machine version activated");
        Ok(version)
    }

    /// The version that all commands and jobs need. Only tests configure one below [`PROTOCOL_STATE_VERSION`].
    pub fn base_version(&self) -> u8 {
        PROTOCOL_STATE_VERSION.min(self.state_version)
    }

    /// Waits until `version` is active, for at most [`VERSION_WAIT`].
    ///
    /// # Errors
    /// Returns `unavailable` after that time, and `not_leader` on a Raft follower that would have to wait.
    pub async fn await_version(&self, version: u8) -> Result<(), Failure> {
        if self.is_version_cached(version) {
            return Ok(());
        }
        // Boxed, because this rare path would enlarge the future of each request.
        Box::pin(self.await_activation(version)).await
    }

    async fn await_activation(&self, version: u8) -> Result<(), Failure> {
        self.backend.read_barrier().await?;
        if self.read_version().await? >= version {
            return Ok(());
        }
        tokio::time::timeout(VERSION_WAIT, self.activation_of(version)).await.map_err(|_| {
            let text = format!(
                "state-machine version {version} is not active yet; try again, and see the log of the filers' leader"
            );
            Failure::new(ErrorCode::Unavailable, text)
        })
    }

    /// Returns once `version` is known to be active.
    pub async fn activation_of(&self, version: u8) {
        let mut cached = self.active_version_cache.subscribe();
        // This cannot fail, because `self` holds the sender.
        let _ = cached.wait_for(|active| *active >= version).await;
    }
}

/// Reads the active version until it is the [base version](Core::base_version), because another filer may activate it.
pub(in crate::server) async fn poll_version(core: Arc<Core>) {
    while !core.read_version().await.is_ok_and(|active| active >= core.base_version()) {
        tokio::time::sleep(VERSION_POLL_INTERVAL).await;
    }
}
