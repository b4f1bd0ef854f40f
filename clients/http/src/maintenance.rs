//! Drains, maintenance windows, balancing and replica counts. A call with `dry_run` changes nothing.

use hay_common::ids::VolumeId;
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;

impl Client {
    /// Returns the progress of repair, drains and balancing, and the maintenance window.
    pub async fn cluster_maintenance(&self) -> Result<MaintenanceStatus, ApiError> {
        self.json(Method::GET, routes::CLUSTER_MAINTENANCE).await
    }

    /// Makes the maintenance window end after `seconds`, or with `None` ends it now.
    pub async fn set_window(
        &self,
        seconds: Option<u64>,
        dry_run: bool,
    ) -> Result<MaintenanceWindow, ApiError> {
        let method = if seconds.is_some() { Method::POST } else { Method::DELETE };
        self.json(method, &routes::maintenance_window(seconds, dry_run)).await
    }

    /// Starts or cancels the drain of the volume server with this ID or address.
    pub async fn drain(&self, server: &str, cancel: bool, dry_run: bool) -> Result<Drain, ApiError> {
        self.json(Method::POST, &routes::drain(server, cancel, dry_run)).await
    }

    /// Starts or cancels balancing.
    pub async fn balance(&self, cancel: bool, dry_run: bool) -> Result<Balance, ApiError> {
        self.json(Method::POST, &routes::balance(cancel, dry_run)).await
    }

    /// Sets the replica count of `volumes`, or with `None` of all existing and future volumes.
    pub async fn set_replicas(
        &self,
        volumes: Option<&[VolumeId]>,
        replicas: u8,
        dry_run: bool,
    ) -> Result<ReplicaChange, ApiError> {
        self.json(Method::POST, &routes::set_replicas(volumes, replicas, dry_run)).await
    }
}
