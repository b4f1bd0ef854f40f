//! The maintenance window, and what maintenance requests have in common.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::{MAINTENANCE_WINDOW_MAX, REPLICAS_MAX};
use hay_common::maintenance::MaintenanceWindow;

use crate::core::MasterCore;
use crate::operations::moves::MoveError;
use crate::plan::{Shortfall, View};
use crate::state::Command;

/// Why a maintenance request failed.
#[derive(Debug, thiserror::Error)]
pub enum MaintenanceError {
    #[error("no volume server has the id or address {0:?}; see `hay cluster status`")]
    UnknownServer(String),
    #[error("there is no volume {0}; see `hay volume list`")]
    UnknownVolume(VolumeId),
    #[error("the replica count must be between 1 and {REPLICAS_MAX}, not {0}")]
    InvalidCount(u8),
    #[error("a maintenance window lasts at most {} hours; renew it before it ends", MAINTENANCE_WINDOW_MAX.as_secs() / 3600)]
    WindowTooLong,
    #[error("volume server {0} has not reported its volumes to this master yet; try again")]
    ReportPending(String),
    #[error("cannot drain {0}: {1}")]
    CannotDrain(String, Shortfall),
    #[error(
        "cannot drain {0}: {1}. A server at that address is down; if its disk is lost, run `hay volume abandon ID` \
         for each volume that has no other replica"
    )]
    CannotDrainDead(String, Shortfall),
    #[error("cannot set {0} replicas: {1}")]
    CannotReplicate(u8, Shortfall),
    #[error(transparent)]
    Move(#[from] MoveError),
}

impl From<MaintenanceError> for Failure {
    fn from(error: MaintenanceError) -> Self {
        let code = match error {
            MaintenanceError::Move(error) => return error.into(),
            MaintenanceError::UnknownServer(_) | MaintenanceError::UnknownVolume(_) => ErrorCode::NotFound,
            MaintenanceError::InvalidCount(_) | MaintenanceError::WindowTooLong => ErrorCode::InvalidArgument,
            MaintenanceError::ReportPending(_) => ErrorCode::Unavailable,
            MaintenanceError::CannotDrain(..)
            | MaintenanceError::CannotDrainDead(..)
            | MaintenanceError::CannotReplicate(..) => ErrorCode::PreconditionFailed,
        };
        Self::new(code, error.to_string())
    }
}

/// Fails while a server may be running but has not reported, as after an election. Its volumes and free space
/// are unknown until then.
pub(crate) fn check_reported(view: &View<'_>) -> Result<(), MaintenanceError> {
    let is_pending = |node| view.live.alive(node, view.now) && !view.live.is_reporting(node, view.now);
    let pending = view.state.nodes.iter().find(|(node, _)| is_pending(**node));
    pending.map_or(Ok(()), |(_, info)| Err(MaintenanceError::ReportPending(info.address.clone())))
}

/// A number of volumes as the API reports it.
pub(crate) fn volume_count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

pub(crate) fn window(view: &View<'_>) -> MaintenanceWindow {
    let end_ms = view.state.maintenance.window_end_ms.filter(|_| view.in_maintenance());
    MaintenanceWindow { remaining_ms: end_ms.map(|end_ms| end_ms.saturating_sub(view.wall_ms)) }
}

impl MasterCore {
    /// Commits a maintenance command, and wakes the planner.
    pub(crate) async fn change_maintenance(&self, command: &Command) -> Result<(), MoveError> {
        self.change(command).await?;
        self.notify();
        Ok(())
    }

    /// Starts a maintenance window that ends after `length`, replacing any current one. `None` ends it.
    ///
    /// # Errors
    /// See [`MaintenanceError`].
    pub async fn set_window(&self, length: Option<Duration>) -> Result<MaintenanceWindow, MaintenanceError> {
        if length.is_some_and(|length| length > MAINTENANCE_WINDOW_MAX) {
            return Err(MaintenanceError::WindowTooLong);
        }
        let length_ms = length.map(|length| u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
        let end_ms = length_ms.map(|length_ms| self.clock.wall_ms().saturating_add(length_ms));
        if self.with_view(|view| view.state.maintenance.window_end_ms != end_ms)? {
            self.change_maintenance(&Command::SetWindow { end_ms }).await?;
            match length {
                Some(length) => tracing::info!(seconds = length.as_secs(), "maintenance window started"),
                None => tracing::info!("maintenance window ended"),
            }
        }
        Ok(self.with_view(window)?)
    }
}
