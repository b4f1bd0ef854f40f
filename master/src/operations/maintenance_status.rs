//! The status of all maintenance.

use hay_common::maintenance::MaintenanceStatus;

use crate::core::MasterCore;
use crate::operations::drain::describe_drain;
use crate::operations::maintenance::{volume_count, window};
use crate::operations::moves::MoveError;

impl MasterCore {
    /// The progress of repair, drains and balancing, and the maintenance window.
    ///
    /// # Errors
    /// Fails on a follower.
    pub fn maintenance_status(&self) -> Result<MaintenanceStatus, MoveError> {
        let repair = self.repair_progress();
        self.with_view(|view| {
            let maintenance = &view.state.maintenance;
            MaintenanceStatus {
                repair,
                window: window(view),
                drains: maintenance
                    .draining
                    .iter()
                    .map(|node| describe_drain(view, *node, &[*node]))
                    .collect(),
                balancing: maintenance.balancing,
                surplus_volumes: volume_count(view.state.surplus_count()),
            }
        })
    }
}
