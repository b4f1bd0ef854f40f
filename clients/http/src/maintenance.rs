//! Drains, maintenance windows, balancing and replica counts. A call with `dry_run` changes nothing.

use hay_api as api;
use hay_common::ids::VolumeId;
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Returns the progress of repair, drains and balancing, and the maintenance window.
    pub async fn cluster_maintenance(&self) -> Result<MaintenanceStatus, ApiError> {
        self.call(route(&api::GET_MAINTENANCE_STATUS)).await
    }

    /// Makes the maintenance window end after `seconds`, or with `None` ends it now.
    pub async fn set_window(
        &self,
        seconds: Option<u64>,
        dry_run: bool,
    ) -> Result<MaintenanceWindow, ApiError> {
        let endpoint =
            if seconds.is_some() { &api::OPEN_MAINTENANCE_WINDOW } else { &api::END_MAINTENANCE_WINDOW };
        self.call(route(endpoint).query("dry_run", dry_run).optional("seconds", seconds)).await
    }

    /// Starts or cancels the drain of the volume server with this ID or address.
    pub async fn drain(&self, server: &str, cancel: bool, dry_run: bool) -> Result<Drain, ApiError> {
        let route = route(&api::DRAIN_SERVER).query("server", server).query("cancel", cancel);
        self.call(route.query("dry_run", dry_run)).await
    }

    /// Starts or cancels balancing.
    pub async fn balance(&self, cancel: bool, dry_run: bool) -> Result<Balance, ApiError> {
        self.call(route(&api::BALANCE_VOLUMES).query("cancel", cancel).query("dry_run", dry_run)).await
    }

    /// Sets the replica count of `volumes`, or with `None` of all existing and future volumes.
    pub async fn set_replicas(
        &self,
        volumes: Option<&[VolumeId]>,
        replicas: u8,
        dry_run: bool,
    ) -> Result<ReplicaChange, ApiError> {
        let join = |ids: &[VolumeId]| ids.iter().map(VolumeId::to_string).collect::<Vec<_>>().join(",");
        let volumes = volumes.map_or_else(|| "all".to_owned(), join);
        let route = route(&api::SET_REPLICAS).query("replicas", replicas).query("volumes", volumes);
        self.call(route.query("dry_run", dry_run)).await
    }
}
