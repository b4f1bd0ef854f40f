//! Presents a cluster's masters as one service.

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::limits::{RAFT_CHANGE_TIMEOUT, RPC_TIMEOUT, VOLUME_CHANGE_WAIT};
use hay_common::random::SharedRandom;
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
use hay_rpc::{BoxStream, Credentials, DynMaster, Role, remote_master};
use tonic::{Request, Response, Status, Streaming};

use super::{Group, Members, request_factory};

type AnyMaster = dyn Master<HeartbeatStream = BoxStream<HeartbeatCommand>, WatchVolumeMapStream = BoxStream<VolumeMapReply>>;

/// Returns a master service that routes calls to the leader among `members`.
pub fn masters(
    members: Members,
    credentials: &Credentials,
    clock: SharedClock,
    random: SharedRandom,
) -> DynMaster {
    let make_client = |channels, credentials| -> Arc<AnyMaster> { remote_master(channels, credentials) };
    Arc::new(Masters(members.into_group(credentials.clone(), Role::Master, make_client, clock, random)))
}

pub(super) struct Masters(pub(super) Group<AnyMaster>);

#[tonic::async_trait]
impl Master for Masters {
    type HeartbeatStream = BoxStream<HeartbeatCommand>;
    type WatchVolumeMapStream = BoxStream<VolumeMapReply>;

    async fn heartbeat(
        &self,
        request: Request<Streaming<HeartbeatReport>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        // The report stream can be passed to only one master, and a volume server that is rejected pauses
        // before it tries the next. So find the leader first, with a call that only a leader accepts.
        let probe = || Request::new(WatchVolumeMapRequest::default());
        drop(self.0.call_round(|master| master.watch_volume_map(probe())).await?);
        self.0.call_once(|master| master.heartbeat(request)).await
    }

    async fn lease_write(&self, request: Request<LeaseWriteRequest>) -> Result<Response<WriteLease>, Status> {
        let next_request = request_factory(request);
        self.0.call_round(|master| master.lease_write(next_request())).await
    }

    async fn volume_map(
        &self,
        request: Request<VolumeMapRequest>,
    ) -> Result<Response<VolumeMapReply>, Status> {
        let allow_stale = request.get_ref().allow_stale;
        let next_request = request_factory(request);
        if allow_stale {
            // Any master can answer this, so do not wait for those that are unresponsive.
            let version = |map: &VolumeMapReply| map.version;
            return self.0.call_all(|master| master.volume_map(next_request()), version).await;
        }
        self.0.call_until_served(|master| master.volume_map(next_request())).await
    }

    async fn watch_volume_map(
        &self,
        request: Request<WatchVolumeMapRequest>,
    ) -> Result<Response<Self::WatchVolumeMapStream>, Status> {
        // Watchers retry by themselves.
        let next_request = request_factory(request);
        self.0.call_round(|master| master.watch_volume_map(next_request())).await
    }

    async fn cluster_status(
        &self,
        request: Request<ClusterStatusRequest>,
    ) -> Result<Response<ClusterStatusReply>, Status> {
        let next_request = request_factory(request);
        let leads = |status: &ClusterStatusReply| !status.servers_unknown;
        self.0.inquire("master", |master| master.cluster_status(next_request()), leads).await.into_reply()
    }

    async fn repair_volume(
        &self,
        request: Request<RepairVolumeRequest>,
    ) -> Result<Response<RepairVolumeReply>, Status> {
        // A retry returns the repair that is already running.
        let next_request = request_factory(request);
        self.0.call_round(|master| master.repair_volume(next_request())).await
    }

    async fn scrub_masters(
        &self,
        request: Request<hay_rpc::v1::ScrubMembersRequest>,
    ) -> Result<Response<hay_rpc::v1::ScrubMembersReply>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(RPC_TIMEOUT, |master| master.scrub_masters(next_request())).await
    }

    async fn change_masters(
        &self,
        request: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersReply>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(RAFT_CHANGE_TIMEOUT, |master| master.change_masters(next_request())).await
    }

    async fn forget_server(
        &self,
        request: Request<ForgetServerRequest>,
    ) -> Result<Response<ForgetServerReply>, Status> {
        // If an earlier attempt succeeded but its reply was lost, the retry reports an unknown server.
        let next_request = request_factory(request);
        self.0.call_round(|master| master.forget_server(next_request())).await
    }

    async fn adopt_volumes(
        &self,
        request: Request<AdoptVolumesRequest>,
    ) -> Result<Response<AdoptVolumesReply>, Status> {
        // If an earlier attempt succeeded but its reply was lost, the retry finds nothing to adopt.
        let next_request = request_factory(request);
        self.0.call_round_within(VOLUME_CHANGE_WAIT, |master| master.adopt_volumes(next_request())).await
    }

    async fn create_volumes(
        &self,
        request: Request<CreateVolumesRequest>,
    ) -> Result<Response<CreateVolumesReply>, Status> {
        // A retry after a broken connection may create a few extra volumes. The limit per server bounds that.
        let next_request = request_factory(request);
        self.0.call_round_within(VOLUME_CHANGE_WAIT, |master| master.create_volumes(next_request())).await
    }

    async fn seal_volume(
        &self,
        request: Request<SealVolumeRequest>,
    ) -> Result<Response<SealVolumeReply>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(VOLUME_CHANGE_WAIT, |master| master.seal_volume(next_request())).await
    }

    async fn move_volume(&self, request: Request<MoveVolumeRequest>) -> Result<Response<Job>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(VOLUME_CHANGE_WAIT, |master| master.move_volume(next_request())).await
    }

    async fn list_jobs(&self, request: Request<ListJobsRequest>) -> Result<Response<JobList>, Status> {
        let next_request = request_factory(request);
        self.0.call_round(|master| master.list_jobs(next_request())).await
    }

    async fn change_job(&self, request: Request<ChangeJobRequest>) -> Result<Response<Job>, Status> {
        // If an earlier attempt cancelled the job but its reply was lost, the retry may find no job.
        let next_request = request_factory(request);
        self.0.call_round_within(VOLUME_CHANGE_WAIT, |master| master.change_job(next_request())).await
    }

    async fn tier_status(
        &self,
        request: Request<TierStatusRequest>,
    ) -> Result<Response<TierStatusReply>, Status> {
        let next_request = request_factory(request);
        self.0.call_round(|master| master.tier_status(next_request())).await
    }

    async fn drain_server(&self, request: Request<DrainServerRequest>) -> Result<Response<Drain>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(RAFT_CHANGE_TIMEOUT, |master| master.drain_server(next_request())).await
    }

    async fn set_maintenance_window(
        &self,
        request: Request<SetMaintenanceWindowRequest>,
    ) -> Result<Response<MaintenanceWindow>, Status> {
        let next_request = request_factory(request);
        self.0
            .call_round_within(RAFT_CHANGE_TIMEOUT, |master| master.set_maintenance_window(next_request()))
            .await
    }

    async fn balance_volumes(
        &self,
        request: Request<BalanceVolumesRequest>,
    ) -> Result<Response<Balance>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(RAFT_CHANGE_TIMEOUT, |master| master.balance_volumes(next_request())).await
    }

    async fn set_replicas(
        &self,
        request: Request<SetReplicasRequest>,
    ) -> Result<Response<ReplicaChange>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(RAFT_CHANGE_TIMEOUT, |master| master.set_replicas(next_request())).await
    }

    async fn list_volume_faults(
        &self,
        request: Request<ListVolumeFaultsRequest>,
    ) -> Result<Response<ListVolumeFaultsReply>, Status> {
        let next_request = request_factory(request);
        self.0.call_round(|master| master.list_volume_faults(next_request())).await
    }

    async fn exchange_commit_marks(
        &self,
        request: Request<hay_rpc::v1::CommitMarks>,
    ) -> Result<Response<hay_rpc::v1::CommitMarks>, Status> {
        let next_request = request_factory(request);
        self.0.call_round(|master| master.exchange_commit_marks(next_request())).await
    }

    async fn abandon_volume(
        &self,
        request: Request<AbandonVolumeRequest>,
    ) -> Result<Response<AbandonVolumeReply>, Status> {
        let next_request = request_factory(request);
        self.0.call_round_within(VOLUME_CHANGE_WAIT, |master| master.abandon_volume(next_request())).await
    }

    async fn get_maintenance_status(
        &self,
        request: Request<MaintenanceStatusRequest>,
    ) -> Result<Response<MaintenanceStatus>, Status> {
        let next_request = request_factory(request);
        self.0.call_round(|master| master.get_maintenance_status(next_request())).await
    }
}
