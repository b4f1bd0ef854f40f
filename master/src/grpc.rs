//! The master's gRPC service. Wire types do not leave this module.

mod convert;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::maintenance::AdoptionMode;
use hay_consensus::grpc::scrub_members;
use hay_rpc::convert::{WireId, job_action, replica_count, size_class};
use hay_rpc::v1::{self, master_server};
use hay_rpc::{BoxStream, to_status, with_leader};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use crate::core::MasterCore;
use crate::operations::heartbeat::Session;
use crate::plan::cancel_repair;
use crate::state::Peer;
use convert::{
    decode_mark, encode_adopted, encode_faults, encode_lease, encode_mark, encode_page, encode_repair,
    encode_volume,
};
use streams::{changes, command_stream, process_reports};

#[tonic::async_trait]
impl master_server::Master for MasterCore {
    type HeartbeatStream = BoxStream<v1::HeartbeatCommand>;
    type WatchVolumeMapStream = BoxStream<v1::VolumeMapReply>;

    async fn heartbeat(
        &self,
        request: Request<Streaming<v1::HeartbeatReport>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        if !self.is_leader() {
            let text = "this master is not the leader; only the leader accepts heartbeats";
            return Err(self.to_error_status(Failure::new(ErrorCode::NotLeader, text)));
        }
        let peer = request.extensions().get::<hay_rpc::Peer>().copied();
        let core = self.shared_self()?;
        let (session, commands) = Session::new(core.clone(), peer);
        let (failures, failed) = mpsc::channel(1);
        // Use a separate task, because the stream outlives this call. In a single process it would otherwise
        // run on the caller's task.
        tokio::spawn(process_reports(core, session, request.into_inner(), failures));
        Ok(Response::new(Box::pin(command_stream(self, commands, failed))))
    }

    async fn lease_write(
        &self,
        request: Request<v1::LeaseWriteRequest>,
    ) -> Result<Response<v1::WriteLease>, Status> {
        let avoid: Vec<VolumeId> = request.into_inner().avoid.into_iter().map(VolumeId).collect();
        let lease = self.lease_write(&avoid).await.map_err(|e| self.to_error_status(e.into()))?;
        Ok(Response::new(encode_lease(lease)))
    }

    async fn volume_map(
        &self,
        request: Request<v1::VolumeMapRequest>,
    ) -> Result<Response<v1::VolumeMapReply>, Status> {
        let request = request.into_inner();
        let (only_needing_repair, allow_stale) = (request.under_replicated, request.allow_stale);
        let (after, limit) = (VolumeId(request.after), request.limit as usize);
        let page = if only_needing_repair {
            self.finish_survey().await;
            self.volumes_needing_repair(after, limit)
        } else if allow_stale {
            self.local_map(after, limit)
        } else if request.volumes.is_empty() {
            self.map(after, limit).await
        } else {
            let ids: Vec<VolumeId> = request.volumes.into_iter().map(VolumeId).collect();
            self.volumes(&ids).await
        };
        page.map(|page| Response::new(encode_page(page))).map_err(|e| self.to_error_status(e.into()))
    }

    async fn watch_volume_map(
        &self,
        request: Request<v1::WatchVolumeMapRequest>,
    ) -> Result<Response<Self::WatchVolumeMapStream>, Status> {
        // A follower has no information about the servers.
        if !self.is_leader() {
            let text = "this master is not the leader; only the leader streams volume map changes";
            return Err(self.to_error_status(Failure::new(ErrorCode::NotLeader, text)));
        }
        let requested = request.into_inner().after_version;
        let current_version = *self.shared.version.borrow();
        // 0 means changes from now on. A version ahead of this map came from another master or cluster, and
        // is treated the same way.
        let from = if requested == 0 || requested > current_version { current_version } else { requested };
        Ok(Response::new(Box::pin(changes(self.shared_self()?, from))))
    }

    async fn repair_volume(
        &self,
        request: Request<v1::RepairVolumeRequest>,
    ) -> Result<Response<v1::RepairVolumeReply>, Status> {
        let request = request.into_inner();
        let volume = VolumeId(request.volume);
        let (lost_server, cancel) = (request.lost_server.as_str(), request.cancel);
        let plan = match lost_server {
            _ if cancel => self.repair(volume, cancel_repair, request.dry_run).await,
            "" => self.repair_now(volume, request.dry_run).await,
            server => self.repair_without(volume, server, request.dry_run).await,
        };
        let plan = plan.map_err(|error| self.to_error_status(error.into()))?;
        Ok(Response::new(encode_repair(plan, &self.shared.state.read())))
    }

    async fn scrub_masters(
        &self,
        request: Request<v1::ScrubMembersRequest>,
    ) -> Result<Response<v1::ScrubMembersReply>, Status> {
        let reply = scrub_members(&self.group, request.into_inner()).await;
        reply.map(Response::new).map_err(|failure| self.to_error_status(failure))
    }

    async fn change_masters(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        let request = request.into_inner();
        let change = (&request).try_into()?;
        self.reply(self.group.change_members(&request.member, change, request.dry_run).await)
    }

    async fn forget_server(
        &self,
        request: Request<v1::ForgetServerRequest>,
    ) -> Result<Response<v1::ForgetServerReply>, Status> {
        let request = request.into_inner();
        let server = self.forget_server(&request.server, request.dry_run).await;
        let Peer { node, address } = server.map_err(|error| self.to_error_status(error.into()))?;
        Ok(Response::new(v1::ForgetServerReply { node: node.to_wire(), address }))
    }

    async fn adopt_volumes(
        &self,
        request: Request<v1::AdoptVolumesRequest>,
    ) -> Result<Response<v1::AdoptVolumesReply>, Status> {
        let v1::AdoptVolumesRequest { dry_run, merge, delete_damaged } = request.into_inner();
        let adopted = self.adopt_volumes(dry_run, AdoptionMode::from_flags(merge, delete_damaged)).await;
        Ok(Response::new(encode_adopted(adopted.map_err(|error| self.to_error_status(error.into()))?)))
    }

    async fn create_volumes(
        &self,
        request: Request<v1::CreateVolumesRequest>,
    ) -> Result<Response<v1::CreateVolumesReply>, Status> {
        let request = request.into_inner();
        let class = size_class("create_volumes_request.class", request.class)?;
        let created = self.create_volumes(class, request.count as usize).await;
        let created = created.map_err(|error| self.to_error_status(error.into()))?;
        Ok(Response::new(v1::CreateVolumesReply {
            volumes: created.into_iter().map(encode_volume).collect(),
        }))
    }

    async fn seal_volume(
        &self,
        request: Request<v1::SealVolumeRequest>,
    ) -> Result<Response<v1::SealVolumeReply>, Status> {
        let request = request.into_inner();
        let sealed = self.seal_volume(VolumeId(request.volume), request.dry_run).await;
        let sealed = sealed.map_err(|error| self.to_error_status(error.into()))?;
        Ok(Response::new(v1::SealVolumeReply { volume: Some(encode_volume(sealed)) }))
    }

    async fn move_volume(
        &self,
        request: Request<v1::MoveVolumeRequest>,
    ) -> Result<Response<v1::Job>, Status> {
        let v1::MoveVolumeRequest { volume, to, dry_run } = request.into_inner();
        self.reply(self.start_move(VolumeId(volume), &to, dry_run).await)
    }

    async fn list_jobs(
        &self,
        request: Request<v1::ListJobsRequest>,
    ) -> Result<Response<v1::JobList>, Status> {
        self.reply(self.job_list(request.get_ref().planned))
    }

    async fn change_job(&self, request: Request<v1::ChangeJobRequest>) -> Result<Response<v1::Job>, Status> {
        let v1::ChangeJobRequest { job, action, dry_run } = request.into_inner();
        self.reply(self.control_job(job, job_action("change_job_request.action", action)?, dry_run).await)
    }

    async fn tier_status(
        &self,
        _: Request<v1::TierStatusRequest>,
    ) -> Result<Response<v1::TierStatusReply>, Status> {
        self.reply(self.tiers())
    }

    async fn drain_server(
        &self,
        request: Request<v1::DrainServerRequest>,
    ) -> Result<Response<v1::Drain>, Status> {
        let v1::DrainServerRequest { server, cancel, dry_run } = request.into_inner();
        self.reply(self.drain(&server, cancel, dry_run).await)
    }

    async fn set_maintenance_window(
        &self,
        request: Request<v1::SetMaintenanceWindowRequest>,
    ) -> Result<Response<v1::MaintenanceWindow>, Status> {
        self.reply(self.set_window(request.into_inner().length_ms.map(Duration::from_millis)).await)
    }

    async fn balance_volumes(
        &self,
        request: Request<v1::BalanceVolumesRequest>,
    ) -> Result<Response<v1::Balance>, Status> {
        let v1::BalanceVolumesRequest { cancel, dry_run } = request.into_inner();
        self.reply(self.balance(cancel, dry_run).await)
    }

    async fn set_replicas(
        &self,
        request: Request<v1::SetReplicasRequest>,
    ) -> Result<Response<v1::ReplicaChange>, Status> {
        let v1::SetReplicasRequest { all, volumes, replicas, dry_run, lost } = request.into_inner();
        let replicas = replica_count("set_replicas_request.replicas", replicas)?;
        if let Some(lost) = lost {
            return self.reply(self.restore_replicas(replicas, lost.overridden).await);
        }
        let volumes = (!all).then(|| volumes.into_iter().map(VolumeId).collect());
        self.reply(self.set_replicas(volumes, replicas, dry_run).await)
    }

    async fn get_maintenance_status(
        &self,
        _: Request<v1::MaintenanceStatusRequest>,
    ) -> Result<Response<v1::MaintenanceStatus>, Status> {
        self.finish_survey().await;
        self.reply(self.maintenance_status())
    }

    async fn list_volume_faults(
        &self,
        request: Request<v1::ListVolumeFaultsRequest>,
    ) -> Result<Response<v1::ListVolumeFaultsReply>, Status> {
        self.reply(self.volume_faults(VolumeId(request.get_ref().after)).await.map(encode_faults))
    }

    async fn exchange_commit_marks(
        &self,
        request: Request<v1::CommitMarks>,
    ) -> Result<Response<v1::CommitMarks>, Status> {
        let marks = request.into_inner().marks.into_iter().map(decode_mark).collect();
        let kept = self.exchange_commit_marks(marks).await;
        self.reply(kept.map(|kept| v1::CommitMarks { marks: kept.into_iter().map(encode_mark).collect() }))
    }

    async fn abandon_volume(
        &self,
        request: Request<v1::AbandonVolumeRequest>,
    ) -> Result<Response<v1::AbandonVolumeReply>, Status> {
        let v1::AbandonVolumeRequest { volume, dry_run } = request.into_inner();
        let dropped = self.abandon_volume(VolumeId(volume), dry_run).await;
        self.reply(dropped.map(|dropped| v1::AbandonVolumeReply { dropped }))
    }

    async fn cluster_status(
        &self,
        _request: Request<v1::ClusterStatusRequest>,
    ) -> Result<Response<v1::ClusterStatusReply>, Status> {
        if self.has_other_leader() {
            let text = "this master is not the leader; only the leader reports the cluster status";
            return Err(self.to_error_status(Failure::new(ErrorCode::NotLeader, text)));
        }
        self.finish_survey().await;
        Ok(Response::new(self.status().into()))
    }
}

impl MasterCore {
    /// Converts a failure to a gRPC status. A "not leader" status includes the leader's address, if known.
    fn to_error_status(&self, failure: Failure) -> Status {
        let leader = (failure.code == ErrorCode::NotLeader).then(|| self.group.leader_address()).flatten();
        let status = to_status(failure);
        match leader {
            Some(address) => with_leader(status, &address),
            None => status,
        }
    }

    fn reply<T>(&self, result: Result<impl Into<T>, impl Into<Failure>>) -> Result<Response<T>, Status> {
        result.map(|value| Response::new(value.into())).map_err(|error| self.to_error_status(error.into()))
    }

    fn shared_self(&self) -> Result<Arc<Self>, Status> {
        let shutting_down =
            || to_status(Failure::new(ErrorCode::Unavailable, "this master is shutting down"));
        self.this.upgrade().ok_or_else(shutting_down)
    }
}
