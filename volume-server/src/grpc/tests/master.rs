//! A mock master whose heartbeat streams the test controls.

use std::sync::Arc;

use futures::{StreamExt, stream};
use hay_common::error::{ErrorCode, Failure};
use hay_rpc::v1::master_server::Master;
use hay_rpc::v1::{self, heartbeat_command::Command};
use hay_rpc::{BoxStream, to_status};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

/// The master's end of one heartbeat stream.
pub(crate) struct Session {
    pub reports: Streaming<v1::HeartbeatReport>,
    commands: mpsc::Sender<Result<v1::HeartbeatCommand, Status>>,
}

impl Session {
    /// Receives and acknowledges the next report.
    pub async fn report(&mut self) -> v1::HeartbeatReport {
        let report = self.reports.next().await.unwrap().unwrap();
        let acknowledgement =
            Command::Acknowledge(v1::Acknowledge { sequence: report.sequence, ..Default::default() });
        // The acknowledgement only shows that the master is alive. A full channel shows that too.
        let _ = self
            .commands
            .try_send(Ok(v1::HeartbeatCommand { command: Some(acknowledgement), ..Default::default() }));
        report
    }

    /// Receives the next report that is full or lists volumes.
    pub async fn change(&mut self) -> v1::HeartbeatReport {
        loop {
            let report = self.report().await;
            if report.full || !report.volumes.is_empty() {
                return report;
            }
        }
    }

    pub async fn send(&self, command: Command) {
        self.commands
            .send(Ok(v1::HeartbeatCommand { command: Some(command), ..Default::default() }))
            .await
            .unwrap();
    }

    /// Sends `command: None`, which is how a command from a newer version decodes.
    pub async fn send_unknown_command(&self) {
        self.commands.send(Ok(v1::HeartbeatCommand { command: None, ..Default::default() })).await.unwrap();
    }

    pub async fn refuse(&self, code: ErrorCode) {
        self.commands.send(Err(to_status(Failure::new(code, "injected rejection")))).await.unwrap();
    }

    pub async fn fail(&self) {
        self.commands.send(Err(Status::unavailable("not the leader any more"))).await.unwrap();
    }
}

pub(crate) struct TestMaster {
    sessions: Mutex<Option<mpsc::Sender<Session>>>,
    /// Heartbeat calls panic.
    is_faulty: bool,
}

impl TestMaster {
    /// A master that accepts reports and never answers.
    pub fn silent() -> Arc<Self> {
        Arc::new(Self { sessions: Mutex::new(None), is_faulty: false })
    }

    /// A master that hands each stream to the test.
    pub fn scripted() -> (Arc<Self>, mpsc::Receiver<Session>) {
        let (sender, sessions) = mpsc::channel(8);
        (Arc::new(Self { sessions: Mutex::new(Some(sender)), is_faulty: false }), sessions)
    }

    /// A master that panics in the calling task.
    pub fn faulty() -> Arc<Self> {
        Arc::new(Self { sessions: Mutex::new(None), is_faulty: true })
    }
}

#[tonic::async_trait]
impl Master for TestMaster {
    type HeartbeatStream = BoxStream<v1::HeartbeatCommand>;
    type WatchVolumeMapStream = BoxStream<v1::VolumeMapReply>;

    async fn heartbeat(
        &self,
        request: Request<Streaming<v1::HeartbeatReport>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        assert!(!self.is_faulty, "injected panic");
        let sender = self.sessions.lock().clone();
        let Some(sender) = sender else {
            let mut reports = request.into_inner();
            let drained = stream::once(async move { while reports.next().await.is_some() {} });
            return Ok(Response::new(Box::pin(drained.flat_map(|()| stream::empty()))));
        };
        let (commands, output) = mpsc::channel(8);
        let session = Session { reports: request.into_inner(), commands };
        sender.send(session).await.map_err(|_| Status::unavailable("the test is over"))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(output))))
    }

    async fn lease_write(
        &self,
        _: Request<v1::LeaseWriteRequest>,
    ) -> Result<Response<v1::WriteLease>, Status> {
        Err(Status::unimplemented("not called by a volume server"))
    }

    async fn volume_map(
        &self,
        _: Request<v1::VolumeMapRequest>,
    ) -> Result<Response<v1::VolumeMapReply>, Status> {
        Err(Status::unimplemented("not called by a volume server"))
    }

    async fn watch_volume_map(
        &self,
        _: Request<v1::WatchVolumeMapRequest>,
    ) -> Result<Response<Self::WatchVolumeMapStream>, Status> {
        Err(Status::unimplemented("not called by a volume server"))
    }

    async fn cluster_status(
        &self,
        _: Request<v1::ClusterStatusRequest>,
    ) -> Result<Response<v1::ClusterStatusReply>, Status> {
        Err(Status::unimplemented("not called by a volume server"))
    }

    async fn repair_volume(
        &self,
        _: Request<v1::RepairVolumeRequest>,
    ) -> Result<Response<v1::RepairVolumeReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn scrub_masters(
        &self,
        _: Request<v1::ScrubMembersRequest>,
    ) -> Result<Response<v1::ScrubMembersReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn change_masters(
        &self,
        _: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn forget_server(
        &self,
        _: Request<v1::ForgetServerRequest>,
    ) -> Result<Response<v1::ForgetServerReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn adopt_volumes(
        &self,
        _: Request<v1::AdoptVolumesRequest>,
    ) -> Result<Response<v1::AdoptVolumesReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn create_volumes(
        &self,
        _: Request<v1::CreateVolumesRequest>,
    ) -> Result<Response<v1::CreateVolumesReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn seal_volume(
        &self,
        _: Request<v1::SealVolumeRequest>,
    ) -> Result<Response<v1::SealVolumeReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn move_volume(&self, _: Request<v1::MoveVolumeRequest>) -> Result<Response<v1::Job>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn list_jobs(&self, _: Request<v1::ListJobsRequest>) -> Result<Response<v1::JobList>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn change_job(&self, _: Request<v1::ChangeJobRequest>) -> Result<Response<v1::Job>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn tier_status(
        &self,
        _: Request<v1::TierStatusRequest>,
    ) -> Result<Response<v1::TierStatusReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn drain_server(&self, _: Request<v1::DrainServerRequest>) -> Result<Response<v1::Drain>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn set_maintenance_window(
        &self,
        _: Request<v1::SetMaintenanceWindowRequest>,
    ) -> Result<Response<v1::MaintenanceWindow>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn balance_volumes(
        &self,
        _: Request<v1::BalanceVolumesRequest>,
    ) -> Result<Response<v1::Balance>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn set_replicas(
        &self,
        _: Request<v1::SetReplicasRequest>,
    ) -> Result<Response<v1::ReplicaChange>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn list_volume_faults(
        &self,
        _: Request<v1::ListVolumeFaultsRequest>,
    ) -> Result<Response<v1::ListVolumeFaultsReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn exchange_commit_marks(
        &self,
        _: Request<v1::CommitMarks>,
    ) -> Result<Response<v1::CommitMarks>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn abandon_volume(
        &self,
        _: Request<v1::AbandonVolumeRequest>,
    ) -> Result<Response<v1::AbandonVolumeReply>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }

    async fn get_maintenance_status(
        &self,
        _: Request<v1::MaintenanceStatusRequest>,
    ) -> Result<Response<v1::MaintenanceStatus>, Status> {
        Err(Status::unimplemented("not used in these tests"))
    }
}
