//! Checks every lease that any master grants: within one epoch, a volume must always have the same servers.
//! Also shrinks the capacity that volume servers report in an automatic run.

use std::sync::Arc;

use futures::TryStreamExt;
use hay_common::ids::{Epoch, VolumeId};
use hay_master::MasterCore;
use hay_rpc::v1::master_server::Master;
use hay_rpc::v1::{
    AbandonVolumeReply, AbandonVolumeRequest, AdoptVolumesReply, AdoptVolumesRequest, Balance,
    BalanceVolumesRequest, ChangeJobRequest, ChangeMembersReply, ChangeMembersRequest, ClusterStatusReply,
    ClusterStatusRequest, CreateVolumesReply, CreateVolumesRequest, Drain, DrainServerRequest,
    ForgetServerReply, ForgetServerRequest, HeartbeatCommand, HeartbeatReport, Job, JobList,
    LeaseWriteRequest, ListJobsRequest, ListVolumeFaultsReply, ListVolumeFaultsRequest, MaintenanceStatus,
    MaintenanceStatusRequest, MaintenanceWindow, MoveVolumeRequest, RepairVolumeReply, RepairVolumeRequest,
    ReplicaChange, SealVolumeReply, SealVolumeRequest, SetMaintenanceWindowRequest, SetReplicasRequest,
    TierStatusReply, TierStatusRequest, VolumeMapReply, VolumeMapRequest, WatchVolumeMapRequest, WriteLease,
};
use hay_rpc::{BoxStream, in_process};
use tonic::{Request, Response, Status, Streaming};

use super::World;
use super::layout::CAPACITY_BYTES;

/// A master wrapper that records the leases it grants.
pub struct RecordingMaster {
    pub inner: Arc<MasterCore>,
    pub world: Arc<World>,
    pub name: String,
}

impl RecordingMaster {
    fn record(&self, lease: &WriteLease) {
        let mut grants = self.world.history.grants.lock();
        for leased in lease.volumes.iter().chain(&lease.fallback) {
            let key = (VolumeId(leased.volume), Epoch(leased.epoch));
            let first = grants.entry(key).or_insert_with(|| {
                let (name, servers) = (&self.name, &leased.replicas);
                self.world
                    .trace
                    .record(format_args!("{name} leases volume {} epoch {} on {servers:?}", key.0, key.1));
                servers.clone()
            });
            if *first != leased.replicas {
                self.world.history.violation(format_args!(
                    "volume {} was leased in epoch {} on {first:?} and by {} on {:?}",
                    key.0, key.1, self.name, leased.replicas
                ));
            }
        }
    }
}

#[tonic::async_trait]
impl Master for RecordingMaster {
    type HeartbeatStream = BoxStream<HeartbeatCommand>;
    type WatchVolumeMapStream = BoxStream<VolumeMapReply>;

    async fn heartbeat(
        &self,
        request: Request<Streaming<HeartbeatReport>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        if !self.world.layout.is_automatic {
            return self.inner.heartbeat(request).await;
        }
        let shrink = |report: HeartbeatReport| HeartbeatReport {
            free_bytes: report.free_bytes.min(CAPACITY_BYTES),
            total_bytes: CAPACITY_BYTES,
            ..report
        };
        self.inner.heartbeat(request.map(|reports| in_process(reports.map_ok(shrink)))).await
    }

    async fn lease_write(&self, request: Request<LeaseWriteRequest>) -> Result<Response<WriteLease>, Status> {
        let granted = Master::lease_write(self.inner.as_ref(), request).await;
        if let Ok(lease) = &granted {
            self.record(lease.get_ref());
        }
        granted
    }

    async fn volume_map(
        &self,
        request: Request<VolumeMapRequest>,
    ) -> Result<Response<VolumeMapReply>, Status> {
        self.inner.volume_map(request).await
    }

    async fn watch_volume_map(
        &self,
        request: Request<WatchVolumeMapRequest>,
    ) -> Result<Response<Self::WatchVolumeMapStream>, Status> {
        self.inner.watch_volume_map(request).await
    }

    async fn cluster_status(
        &self,
        request: Request<ClusterStatusRequest>,
    ) -> Result<Response<ClusterStatusReply>, Status> {
        self.inner.cluster_status(request).await
    }

    async fn repair_volume(
        &self,
        request: Request<RepairVolumeRequest>,
    ) -> Result<Response<RepairVolumeReply>, Status> {
        self.inner.repair_volume(request).await
    }

    async fn scrub_masters(
        &self,
        request: Request<hay_rpc::v1::ScrubMembersRequest>,
    ) -> Result<Response<hay_rpc::v1::ScrubMembersReply>, Status> {
        Master::scrub_masters(self.inner.as_ref(), request).await
    }

    async fn change_masters(
        &self,
        request: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersReply>, Status> {
        Master::change_masters(self.inner.as_ref(), request).await
    }

    async fn forget_server(
        &self,
        request: Request<ForgetServerRequest>,
    ) -> Result<Response<ForgetServerReply>, Status> {
        Master::forget_server(self.inner.as_ref(), request).await
    }

    async fn adopt_volumes(
        &self,
        request: Request<AdoptVolumesRequest>,
    ) -> Result<Response<AdoptVolumesReply>, Status> {
        Master::adopt_volumes(self.inner.as_ref(), request).await
    }

    async fn create_volumes(
        &self,
        request: Request<CreateVolumesRequest>,
    ) -> Result<Response<CreateVolumesReply>, Status> {
        Master::create_volumes(self.inner.as_ref(), request).await
    }

    async fn seal_volume(
        &self,
        request: Request<SealVolumeRequest>,
    ) -> Result<Response<SealVolumeReply>, Status> {
        Master::seal_volume(self.inner.as_ref(), request).await
    }

    async fn move_volume(&self, request: Request<MoveVolumeRequest>) -> Result<Response<Job>, Status> {
        Master::move_volume(self.inner.as_ref(), request).await
    }

    async fn list_jobs(&self, request: Request<ListJobsRequest>) -> Result<Response<JobList>, Status> {
        Master::list_jobs(self.inner.as_ref(), request).await
    }

    async fn change_job(&self, request: Request<ChangeJobRequest>) -> Result<Response<Job>, Status> {
        Master::change_job(self.inner.as_ref(), request).await
    }

    async fn tier_status(
        &self,
        request: Request<TierStatusRequest>,
    ) -> Result<Response<TierStatusReply>, Status> {
        Master::tier_status(self.inner.as_ref(), request).await
    }

    async fn drain_server(&self, request: Request<DrainServerRequest>) -> Result<Response<Drain>, Status> {
        Master::drain_server(self.inner.as_ref(), request).await
    }

    async fn set_maintenance_window(
        &self,
        request: Request<SetMaintenanceWindowRequest>,
    ) -> Result<Response<MaintenanceWindow>, Status> {
        Master::set_maintenance_window(self.inner.as_ref(), request).await
    }

    async fn balance_volumes(
        &self,
        request: Request<BalanceVolumesRequest>,
    ) -> Result<Response<Balance>, Status> {
        Master::balance_volumes(self.inner.as_ref(), request).await
    }

    async fn set_replicas(
        &self,
        request: Request<SetReplicasRequest>,
    ) -> Result<Response<ReplicaChange>, Status> {
        Master::set_replicas(self.inner.as_ref(), request).await
    }

    async fn list_volume_faults(
        &self,
        request: Request<ListVolumeFaultsRequest>,
    ) -> Result<Response<ListVolumeFaultsReply>, Status> {
        Master::list_volume_faults(self.inner.as_ref(), request).await
    }

    async fn exchange_commit_marks(
        &self,
        request: Request<hay_rpc::v1::CommitMarks>,
    ) -> Result<Response<hay_rpc::v1::CommitMarks>, Status> {
        Master::exchange_commit_marks(self.inner.as_ref(), request).await
    }

    async fn abandon_volume(
        &self,
        request: Request<AbandonVolumeRequest>,
    ) -> Result<Response<AbandonVolumeReply>, Status> {
        Master::abandon_volume(self.inner.as_ref(), request).await
    }

    async fn get_maintenance_status(
        &self,
        request: Request<MaintenanceStatusRequest>,
    ) -> Result<Response<MaintenanceStatus>, Status> {
        Master::get_maintenance_status(self.inner.as_ref(), request).await
    }
}
