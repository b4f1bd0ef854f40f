//! Conformance tests of the master service.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, StreamExt};
use hay_common::error::ErrorCode;
use tokio::sync::{broadcast, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::control::Control;
use super::fixture::{BINDINGS, Binding, Caller, Cluster, fixture};
use super::shared::{CALLS_MAX, ServiceUnderTest, check, request};
use crate::v1::heartbeat_command::Command;
use crate::v1::master_server::Master;
use crate::v1::{
    Acknowledge, ClusterStatusReply, ClusterStatusRequest, HeartbeatCommand, HeartbeatReport,
    LeaseWriteRequest, VolumeMapReply, VolumeMapRequest, VolumeRecord, WatchVolumeMapRequest, WriteLease,
};
use crate::{BoxStream, DynMaster, Role, in_process, to_failure};

/// A fake master that acknowledges each report and publishes it as a new version of the map.
pub struct FakeService {
    control: Control,
    versions: broadcast::Sender<u64>,
}

impl Default for FakeService {
    fn default() -> Self {
        Self { control: Control::default(), versions: broadcast::Sender::new(16) }
    }
}

#[tonic::async_trait]
impl Master for FakeService {
    type HeartbeatStream = BoxStream<HeartbeatCommand>;

    async fn heartbeat(
        &self,
        request: Request<Streaming<HeartbeatReport>>,
    ) -> Result<Response<BoxStream<HeartbeatCommand>>, Status> {
        self.control.enter(&request).await?;
        let versions = self.versions.clone();
        let commands = request.into_inner().map(move |report| {
            let sequence = report?.sequence;
            // Sending fails if there are no watchers.
            let _ = versions.send(sequence);
            let acknowledge = Acknowledge { sequence, ..Acknowledge::default() };
            Ok(HeartbeatCommand { command: Some(Command::Acknowledge(acknowledge)), ..Default::default() })
        });
        Ok(Response::new(commands.boxed()))
    }

    async fn lease_write(&self, request: Request<LeaseWriteRequest>) -> Result<Response<WriteLease>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(WriteLease { ttl_ms: 60_000, ..WriteLease::default() }))
    }

    async fn volume_map(
        &self,
        request: Request<VolumeMapRequest>,
    ) -> Result<Response<VolumeMapReply>, Status> {
        self.control.enter(&request).await?;
        let volumes =
            request.get_ref().volumes.iter().map(|id| VolumeRecord { id: *id, ..VolumeRecord::default() });
        Ok(Response::new(VolumeMapReply { volumes: volumes.collect(), version: 1, ..Default::default() }))
    }

    type WatchVolumeMapStream = BoxStream<VolumeMapReply>;

    async fn watch_volume_map(
        &self,
        request: Request<WatchVolumeMapRequest>,
    ) -> Result<Response<BoxStream<VolumeMapReply>>, Status> {
        self.control.enter(&request).await?;
        let changes = stream::unfold(self.versions.subscribe(), |mut versions| async move {
            let version = versions.recv().await.ok()?;
            Some((Ok(VolumeMapReply { version, ..VolumeMapReply::default() }), versions))
        });
        Ok(Response::new(changes.boxed()))
    }

    async fn cluster_status(
        &self,
        request: Request<ClusterStatusRequest>,
    ) -> Result<Response<ClusterStatusReply>, Status> {
        self.control.enter(&request).await?;
        let cluster = self.control.padding().into();
        Ok(Response::new(ClusterStatusReply { cluster, ready: true, ..ClusterStatusReply::default() }))
    }

    async fn repair_volume(
        &self,
        _: Request<crate::v1::RepairVolumeRequest>,
    ) -> Result<Response<crate::v1::RepairVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn scrub_masters(
        &self,
        _: Request<crate::v1::ScrubMembersRequest>,
    ) -> Result<Response<crate::v1::ScrubMembersReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn change_masters(
        &self,
        _: Request<crate::v1::ChangeMembersRequest>,
    ) -> Result<Response<crate::v1::ChangeMembersReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn forget_server(
        &self,
        _: Request<crate::v1::ForgetServerRequest>,
    ) -> Result<Response<crate::v1::ForgetServerReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn adopt_volumes(
        &self,
        _: Request<crate::v1::AdoptVolumesRequest>,
    ) -> Result<Response<crate::v1::AdoptVolumesReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn create_volumes(
        &self,
        _: Request<crate::v1::CreateVolumesRequest>,
    ) -> Result<Response<crate::v1::CreateVolumesReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn seal_volume(
        &self,
        _: Request<crate::v1::SealVolumeRequest>,
    ) -> Result<Response<crate::v1::SealVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn move_volume(
        &self,
        _: Request<crate::v1::MoveVolumeRequest>,
    ) -> Result<Response<crate::v1::Job>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn list_jobs(
        &self,
        _: Request<crate::v1::ListJobsRequest>,
    ) -> Result<Response<crate::v1::JobList>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn change_job(
        &self,
        _: Request<crate::v1::ChangeJobRequest>,
    ) -> Result<Response<crate::v1::Job>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn tier_status(
        &self,
        _: Request<crate::v1::TierStatusRequest>,
    ) -> Result<Response<crate::v1::TierStatusReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn drain_server(
        &self,
        _: Request<crate::v1::DrainServerRequest>,
    ) -> Result<Response<crate::v1::Drain>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn set_maintenance_window(
        &self,
        _: Request<crate::v1::SetMaintenanceWindowRequest>,
    ) -> Result<Response<crate::v1::MaintenanceWindow>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn balance_volumes(
        &self,
        _: Request<crate::v1::BalanceVolumesRequest>,
    ) -> Result<Response<crate::v1::Balance>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn set_replicas(
        &self,
        _: Request<crate::v1::SetReplicasRequest>,
    ) -> Result<Response<crate::v1::ReplicaChange>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn list_volume_faults(
        &self,
        _: Request<crate::v1::ListVolumeFaultsRequest>,
    ) -> Result<Response<crate::v1::ListVolumeFaultsReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn exchange_commit_marks(
        &self,
        _: Request<crate::v1::CommitMarks>,
    ) -> Result<Response<crate::v1::CommitMarks>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn abandon_volume(
        &self,
        _: Request<crate::v1::AbandonVolumeRequest>,
    ) -> Result<Response<crate::v1::AbandonVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn get_maintenance_status(
        &self,
        _: Request<crate::v1::MaintenanceStatusRequest>,
    ) -> Result<Response<crate::v1::MaintenanceStatus>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }
}

fixture!(Fixture, FakeService, DynMaster, RemoteMaster, serve_master);

impl ServiceUnderTest for Fixture {
    const ALLOWED_ROLE: Role = Role::Gateway;
    const DENIED_ROLE: Role = Role::VolumeServer;

    fn control(&self) -> &Control {
        &self.core.control
    }

    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Uses `LeaseWrite` to test rejected roles, since every role may call `ClusterStatus`.
    async fn ping(&self, caller: Caller, timeout: Option<Duration>) -> Result<(), Status> {
        let client = self.client(caller);
        if self.core.control.padding().is_empty() {
            client.lease_write(request(LeaseWriteRequest { avoid: vec![1] }, timeout)).await.map(drop)
        } else {
            client.cluster_status(request(ClusterStatusRequest {}, timeout)).await.map(drop)
        }
    }
}

/// Reports and commands flow over one stream without buffering, for as long as both sides keep it open.
async fn heartbeats_and_watchers(fixture: &Fixture) {
    let server = fixture.client(Caller::Role(Role::VolumeServer));
    let (reports, received) = mpsc::channel(4);
    let reports_in = in_process(ReceiverStream::new(received));
    let mut commands = server.heartbeat(Request::new(reports_in)).await.unwrap().into_inner();
    let gateway = fixture.client(Caller::Role(Role::Gateway));
    let watching = gateway.watch_volume_map(Request::new(WatchVolumeMapRequest::default())).await.unwrap();
    let mut changes = watching.into_inner();
    for sequence in 1..=5 {
        reports.send(Ok(HeartbeatReport { sequence, ..HeartbeatReport::default() })).await.unwrap();
        let command = commands.next().await.unwrap().unwrap().command;
        assert!(matches!(command, Some(Command::Acknowledge(a)) if a.sequence == sequence));
        assert_eq!(changes.next().await.unwrap().unwrap().version, sequence);
    }
    drop(reports);
    assert!(commands.next().await.is_none(), "the reply stream ends with the request stream");

    let reports_in = in_process(stream::pending());
    let refused = gateway.heartbeat(Request::new(reports_in)).await.err().unwrap();
    assert_eq!(to_failure(&refused).code, ErrorCode::Forbidden);
}

/// Runs all checks of the master service on one binding.
async fn conformance(binding: Binding) {
    let fixture = Arc::new(Fixture::new(binding, CALLS_MAX).await);
    check(fixture.clone()).await;
    let client = fixture.client(Caller::Role(Role::Filer));
    let requested = VolumeMapRequest { volumes: vec![3, 5], ..VolumeMapRequest::default() };
    let volumes = client.volume_map(Request::new(requested)).await.unwrap().into_inner().volumes;
    assert_eq!(volumes.iter().map(|v| v.id).collect::<Vec<_>>(), [3, 5]);
    heartbeats_and_watchers(&fixture).await;
}

#[tokio::test]
async fn master_service_conforms_on_all_bindings() {
    for binding in BINDINGS {
        conformance(binding).await;
    }
}
