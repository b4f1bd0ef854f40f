//! Master calls about drains, maintenance windows, balancing and replica counts.

use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_common::maintenance::{Balance, Drain, MaintenanceStatus, MaintenanceWindow, ReplicaChange};
use hay_rpc::DynMaster;
use hay_rpc::v1;
use tonic::Request;

use super::into_reply;

pub(crate) async fn status(master: &DynMaster) -> Result<MaintenanceStatus, Failure> {
    let request = v1::MaintenanceStatusRequest {};
    Ok(into_reply(master.get_maintenance_status(Request::new(request)).await)?.try_into()?)
}

pub(crate) async fn drain(
    master: &DynMaster,
    server: &str,
    cancel: bool,
    dry_run: bool,
) -> Result<Drain, Failure> {
    let request = v1::DrainServerRequest { server: server.to_owned(), cancel, dry_run };
    Ok(into_reply(master.drain_server(Request::new(request)).await)?.try_into()?)
}

pub(crate) async fn set_window(
    master: &DynMaster,
    length: Option<Duration>,
) -> Result<MaintenanceWindow, Failure> {
    let length_ms = length.map(|length| u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
    let request = v1::SetMaintenanceWindowRequest { length_ms };
    Ok(into_reply(master.set_maintenance_window(Request::new(request)).await)?.into())
}

pub(crate) async fn balance(master: &DynMaster, cancel: bool, dry_run: bool) -> Result<Balance, Failure> {
    let request = v1::BalanceVolumesRequest { cancel, dry_run };
    Ok(into_reply(master.balance_volumes(Request::new(request)).await)?.try_into()?)
}

pub(crate) async fn set_replicas(
    master: &DynMaster,
    volumes: Option<&[VolumeId]>,
    replicas: u8,
    dry_run: bool,
) -> Result<ReplicaChange, Failure> {
    let request = v1::SetReplicasRequest {
        all: volumes.is_none(),
        volumes: volumes.unwrap_or_default().iter().map(|id| id.0).collect(),
        replicas: replicas.into(),
        dry_run,
        lost: None,
    };
    Ok(into_reply(master.set_replicas(Request::new(request)).await)?.try_into()?)
}

pub(crate) async fn restore_replicas(
    master: &DynMaster,
    replicas: u8,
    overridden: bool,
) -> Result<(), Failure> {
    let lost = Some(v1::LostCount { overridden });
    let request = v1::SetReplicasRequest { replicas: replicas.into(), lost, ..Default::default() };
    into_reply(master.set_replicas(Request::new(request)).await).map(drop)
}
