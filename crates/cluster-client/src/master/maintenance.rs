//! Drains, maintenance windows, balancing and replica counts. Every call is safe to repeat, and one with
//! `dry_run` changes nothing.

use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};

use super::MasterClient;
use crate::grpc::maintenance as grpc;

impl MasterClient {
    /// Returns the progress of repair, drains and balancing, and the maintenance window.
    pub async fn maintenance_status(&self) -> Result<MaintenanceStatus, Failure> {
        grpc::status(&self.0.master).await
    }

    /// Starts or cancels the drain of the volume server with this id or address.
    pub async fn drain(&self, server: &str, cancel: bool, dry_run: bool) -> Result<Drain, Failure> {
        grpc::drain(&self.0.master, server, cancel, dry_run).await
    }

    /// Makes the maintenance window end after `length`, or with `None` ends it now.
    pub async fn set_window(&self, length: Option<Duration>) -> Result<MaintenanceWindow, Failure> {
        grpc::set_window(&self.0.master, length).await
    }

    /// Starts or cancels balancing.
    pub async fn balance(&self, cancel: bool, dry_run: bool) -> Result<Balance, Failure> {
        grpc::balance(&self.0.master, cancel, dry_run).await
    }

    /// Sets the replica count of `volumes`, or with `None` of all existing and future volumes.
    pub async fn set_replicas(
        &self,
        volumes: Option<&[VolumeId]>,
        replicas: u8,
        dry_run: bool,
    ) -> Result<ReplicaChange, Failure> {
        grpc::set_replicas(&self.0.master, volumes, replicas, dry_run).await
    }

    /// Raises the counts of a restored store to that of the lost one, which an operator may have overridden.
    pub async fn restore_replicas(&self, replicas: u8, was_overridden: bool) -> Result<(), Failure> {
        grpc::restore_replicas(&self.0.master, replicas, was_overridden).await
    }
}
