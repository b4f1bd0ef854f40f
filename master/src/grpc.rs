//! The master's gRPC service. Wire types do not leave this module.
//!
//! Some released field names differ from the domain names that they are converted to or from here. In
//! particular, the wire calls a backfill a `fill`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, Epoch, NodeId, VolumeId};
use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, HEARTBEAT_VOLUMES_MAX};
use hay_common::model::Durability;
use hay_common::tiers::VolumeTiering;
use hay_consensus::grpc::{decode_members_change, encode_members, encode_members_changed};
use hay_proto::convert::{ConvertError, WireId, job_action, optional, size_class, volume_state};
use hay_proto::rpc::{self, BoxStream, to_status, with_leader};
use hay_proto::v1::{self, heartbeat_command, master_server};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use crate::adopt::Adopted;
use crate::core::MasterCore;
use crate::heartbeat::Session;
use crate::info::{ClusterStatus, MapPage, NodeInfo, VolumeInfo, WriteLease};
use crate::live::{Confirmed, Report, ServerCommand, VolumeReport};
use crate::plan::{Repair, cancel_repair, repair};
use crate::state::{MemberRole, Node, Peer, State};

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
        let peer = request.extensions().get::<rpc::Peer>().copied();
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
        let (only_needing_repair, allow_stale) = (request.lacking, request.as_it_stands);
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
        let (lost_server, cancel) = (request.without.as_str(), request.give_up);
        let plan = match lost_server {
            _ if cancel => self.repair(volume, cancel_repair, request.dry_run).await,
            "" => self.repair(volume, repair, request.dry_run).await,
            server => self.repair_without(volume, server, request.dry_run).await,
        };
        let plan = plan.map_err(|error| self.to_error_status(error.into()))?;
        Ok(Response::new(encode_repair(plan, &self.shared.state.read())))
    }

    async fn change_masters(
        &self,
        request: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        let request = request.into_inner();
        let change = decode_members_change(&request)?;
        let changed = self.group.change_members(&request.member, change, request.dry_run).await;
        Ok(Response::new(encode_members_changed(
            changed.map_err(|error| self.to_error_status(error.into()))?,
        )))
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
        let v1::AdoptVolumesRequest { dry_run, merge } = request.into_inner();
        let adopted = self.adopt_volumes(dry_run, merge).await;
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

    async fn cluster_status(
        &self,
        _request: Request<v1::ClusterStatusRequest>,
    ) -> Result<Response<v1::ClusterStatusReply>, Status> {
        if self.has_other_leader() {
            let text = "this master is not the leader; only the leader reports the cluster status";
            return Err(self.to_error_status(Failure::new(ErrorCode::NotLeader, text)));
        }
        self.finish_survey().await;
        Ok(Response::new(encode_status(self.status())))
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

/// Processes reports until the stream ends, an error occurs or the master shuts down.
async fn process_reports(
    core: Arc<MasterCore>,
    mut session: Session,
    mut reports: Streaming<v1::HeartbeatReport>,
    failures: mpsc::Sender<Status>,
) {
    let mut closing = core.closing.subscribe();
    let mut leading = core.group.leading();
    loop {
        let report = tokio::select! {
            report = reports.message() => report,
            _ = closing.wait_for(|closing| *closing) => return,
            // The client has dropped the command stream.
            () = failures.closed() => return,
            _ = leading.wait_for(Option::is_none) => Err(core.to_error_status(Failure::new(ErrorCode::NotLeader, "this master is no longer the leader"))),
        };
        let processed = match report {
            Ok(None) => return,
            Ok(Some(report)) => match decode_report(report) {
                Ok((cluster, report)) => {
                    session.handle_report(cluster, report).await.map_err(|e| core.to_error_status(e.into()))
                }
                Err(error) => Err(error.into()),
            },
            Err(status) => Err(status),
        };
        if let Err(status) = processed {
            tracing::info!(reason = status.message(), "heartbeat stream closed");
            // The command stream may already be closed.
            let _ = failures.try_send(status);
            return;
        }
    }
}

/// The stream of commands to a volume server. It ends when `process_reports` fails or the master shuts down.
fn command_stream(
    core: &MasterCore,
    commands: mpsc::Receiver<ServerCommand>,
    failed: mpsc::Receiver<Status>,
) -> impl futures::Stream<Item = Result<v1::HeartbeatCommand, Status>> + Send + use<> {
    let lease_key = Bytes::copy_from_slice(&core.key.public().0);
    let parts = (commands, Some(failed), core.closing.subscribe());
    futures::stream::unfold(parts, move |(mut commands, failed, mut closing)| {
        let lease_key = lease_key.clone();
        async move {
            let mut failed = failed?;
            let next = tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => return None,
                status = failed.recv() => Err(status),
                server_command = commands.recv() => Ok(server_command),
            };
            match next {
                Ok(Some(server_command)) => {
                    Some((Ok(encode_command(server_command, lease_key)), (commands, Some(failed), closing)))
                }
                // `process_reports` has ended, either with an error or because the server closed its side.
                Ok(None) => {
                    let status = failed.recv().await?;
                    Some((Err(status), (commands, None, closing)))
                }
                Err(status) => status.map(|status| (Err(status), (commands, None, closing))),
            }
        }
    })
}

/// Streams map changes after version `from` while this master is the leader.
fn changes(
    core: Arc<MasterCore>,
    from: u64,
) -> impl futures::Stream<Item = Result<v1::VolumeMapReply, Status>> + Send {
    let (version, closing) = (core.shared.version.clone(), core.closing.subscribe());
    let parts = (core, version, closing, from);
    let pages = futures::stream::unfold(parts, |(core, mut version, mut closing, mut from)| async move {
        let mut leading = core.group.leading();
        loop {
            tokio::select! {
                _ = closing.wait_for(|closing| *closing) => return None,
                _ = leading.wait_for(Option::is_none) => return None,
                reached = version.wait_for(|version| *version > from) => if reached.is_err() { return None },
            }
            let page = core.changes(from);
            // Advance even if the page is empty, or the loop would see the same change forever.
            from = page.version;
            if !page.volumes.is_empty() {
                return Some((page, (core, version, closing, from)));
            }
        }
    });
    pages.map(|page| Ok(encode_page(page)))
}

fn decode_report(report: v1::HeartbeatReport) -> Result<(ClusterId, Report), ConvertError> {
    let cluster = ClusterId::from_wire("heartbeat_report.cluster", &report.cluster)?;
    let partial = report.volumes.len() == HEARTBEAT_VOLUMES_MAX;
    let node = NodeId::from_wire("heartbeat_report.node", &report.node)?;
    let info = Node { address: report.address, rack: report.rack, zone: report.zone, tier: report.tier };
    let volumes = report.volumes.into_iter().map(decode_volume).collect::<Result<_, _>>()?;
    let report = Report {
        full: report.full,
        node,
        info,
        volumes,
        removed: report.removed.into_iter().map(VolumeId).collect(),
        free_bytes: report.free_bytes,
        reserve_bytes: report.free_space_reserve_bytes.unwrap_or(FREE_SPACE_RESERVE_BYTES),
        total_bytes: report.total_bytes,
        digest: report.digest,
        sequence: report.sequence,
        partial,
        instance: <[u8; 16]>::try_from(report.instance.as_ref()).ok().map(u128::from_be_bytes),
        tiering: report.tiering.map(TryInto::try_into).transpose()?,
        finished_cleanups: report.cleaned.into_iter().map(Into::into).collect(),
    };
    Ok((cluster, report))
}

fn decode_volume(report: v1::VolumeReport) -> Result<VolumeReport, ConvertError> {
    Ok(VolumeReport {
        id: VolumeId(report.id),
        epoch: Epoch(report.epoch),
        class: size_class("volume_report.class", report.class)?,
        state: volume_state("volume_report.state", report.state)?,
        read_only_reason: (!report.read_only_reason.is_empty()).then_some(report.read_only_reason),
        size_bytes: report.size_bytes,
        needles: report.needles,
        garbage_bytes: report.garbage_bytes,
        backfilling: report.filling,
        incomplete: report.incomplete,
        backfill_problem: (!report.fill_problem.is_empty()).then_some(report.fill_problem),
        backfill_failures: report.fill_failures,
        failed_replica: optional("volume_report.failed_replica", &report.failed_replica)?,
        damaged: report.damaged,
        first_damaged: report.first_damaged,
        scrubbed_ms: report.scrubbed_ms,
        names_digest: report.names,
        digest_since: Duration::ZERO,
        tiering: VolumeTiering {
            heat: report.heat.unwrap_or_default().into(),
            bucket: report.bucket.map(Into::into),
        },
    })
}

fn encode_command(server_command: ServerCommand, lease_key: Bytes) -> v1::HeartbeatCommand {
    use heartbeat_command::Command;
    let command = match server_command {
        ServerCommand::Create { volume, epoch, class, members } => Command::Create(v1::CreateVolume {
            volume: volume.0,
            epoch: epoch.0,
            class: v1::SizeClass::from(class).into(),
            replicas: members.iter().map(|peer| peer.address.clone()).collect(),
            members: encode_peers(members),
        }),
        ServerCommand::Confirm(volumes) => Command::Confirm(v1::ConfirmVolumes {
            volumes: volumes.into_iter().map(encode_confirmed).collect(),
        }),
        ServerCommand::Backfill {
            volume,
            epoch,
            class,
            sources,
            members,
            size_bytes,
            mixed,
            move_options,
        } => Command::Fill(v1::FillVolume {
            volume: volume.0,
            epoch: epoch.0,
            class: v1::SizeClass::from(class).into(),
            sources: encode_peers(sources),
            members: encode_peers(members),
            size_bytes,
            mixed,
            move_options: move_options.map(Into::into),
        }),
        ServerCommand::Seal { volume, epoch } => {
            Command::Seal(v1::SealVolume { volume: volume.0, epoch: epoch.0 })
        }
        ServerCommand::Release { volume, epoch, members } => Command::Release(v1::ReleaseVolume {
            volume: volume.0,
            epoch: epoch.0,
            dropped: members.is_none(),
            members: encode_peers(members.unwrap_or_default()),
        }),
        ServerCommand::Purge { volume, epoch } => {
            Command::Purge(v1::PurgeVolume { volume: volume.0, epoch: epoch.0 })
        }
        ServerCommand::FullReport => Command::FullReport(v1::FullReport {}),
        ServerCommand::Acknowledge { sequence, heat_settings } => Command::Acknowledge(v1::Acknowledge {
            sequence,
            lease_key,
            heat_settings: heat_settings.map(Into::into),
        }),
    };
    v1::HeartbeatCommand { command: Some(command) }
}

fn encode_peers(peers: Vec<Peer>) -> Vec<v1::VolumePeer> {
    peers
        .into_iter()
        .map(|peer| v1::VolumePeer { node: peer.node.to_wire(), address: peer.address })
        .collect()
}

fn encode_confirmed(confirmed: Confirmed) -> v1::ConfirmedVolume {
    v1::ConfirmedVolume {
        volume: confirmed.volume.0,
        epoch: confirmed.epoch.0,
        state: v1::VolumeState::from(confirmed.state).into(),
        // The server is not a member of the volume.
        stranger: confirmed.role.is_none(),
        filling: matches!(confirmed.role, Some(MemberRole::Backfilling | MemberRole::RepairingInPlace)),
        members: encode_peers(confirmed.members),
        // The volume was dropped from the map.
        gone: confirmed.dropped,
    }
}

fn encode_repair(plan: Repair, state: &State) -> v1::RepairVolumeReply {
    let steps = plan.steps.into_iter().map(|step| v1::RepairStep {
        target: step.target.to_wire(),
        target_address: state.peer(step.target).address,
        replaces: step.replaces.map(|node| node.to_wire()).unwrap_or_default(),
        running: step.running,
        in_place: step.in_place,
        problem: step.problem.unwrap_or_default(),
    });
    let cancelled = plan.cancel.into_iter().map(|cancelled| v1::RepairCancelled {
        target: cancelled.target.to_wire(),
        target_address: state.peer(cancelled.target).address,
        reason: cancelled.reason,
        stays: cancelled.remains_member,
    });
    v1::RepairVolumeReply {
        steps: steps.collect(),
        cancelled: cancelled.collect(),
        // The numbers of complete replicas and of replicas that the volume should have.
        whole: u32::try_from(plan.complete_replicas).unwrap_or(u32::MAX),
        wanted: u32::try_from(plan.target_replicas).unwrap_or(u32::MAX),
        // Every available replica may be missing needles.
        unsure: plan.all_incomplete,
    }
}

fn encode_adopted(adopted: Adopted) -> v1::AdoptVolumesReply {
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let skipped = |(id, reason): (VolumeId, String)| v1::VolumeLeftAlone { volume: id.0, reason };
    v1::AdoptVolumesReply {
        volumes: count(adopted.volumes),
        first: adopted.first_ids.into_iter().map(|id| id.0).collect(),
        needles: adopted.needles,
        size_bytes: adopted.size_bytes,
        lacking: count(adopted.under_replicated),
        // `left` means skipped, and `silent` lists the servers that are not reporting.
        left: count(adopted.skipped),
        left_first: adopted.first_skipped.into_iter().map(skipped).collect(),
        more: adopted.more,
        servers: count(adopted.servers),
        silent: adopted.unreported_servers,
    }
}

fn encode_lease(lease: WriteLease) -> v1::WriteLease {
    v1::WriteLease {
        volumes: lease.volumes.into_iter().map(Into::into).collect(),
        fallback: lease.fallback.into_iter().map(Into::into).collect(),
        demoting: lease.demoting,
        token: lease.token,
        ttl_ms: u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX),
    }
}

fn encode_page(page: MapPage) -> v1::VolumeMapReply {
    let volumes = page.volumes.into_iter().map(encode_volume).collect();
    v1::VolumeMapReply { volumes, version: page.version, more: page.more, last_given: page.last_assigned.0 }
}

fn encode_volume(volume: VolumeInfo) -> v1::VolumeRecord {
    let members = volume.members.into_iter().map(|member| v1::VolumeMember {
        node: member.node.to_wire(),
        address: member.address,
        filling: member.backfilling,
        alive: member.alive,
        incomplete: member.incomplete,
        completing: member.repairing_in_place,
        problem: member.problem.unwrap_or_default(),
        damaged: member.damaged,
        scrubbed_ms: member.scrubbed_ms,
        differs: member.diverges,
    });
    v1::VolumeRecord {
        id: volume.id.0,
        epoch: volume.epoch.0,
        class: v1::SizeClass::from(volume.size).into(),
        state: v1::VolumeState::from(volume.state).into(),
        members: members.collect(),
        size_bytes: volume.size_bytes,
        needles: volume.needles,
        garbage_bytes: volume.garbage_bytes,
        collection: volume.collection,
        tier: volume.tier,
        read_only_reason: volume.read_only_reason,
    }
}

fn encode_status(status: ClusterStatus) -> v1::ClusterStatusReply {
    let masters_problem = status.group.problem().unwrap_or_default();
    let (raft_term, raft_applied) = (status.group.term, status.group.applied.map_or(0, |at| at.index));
    let masters = encode_members(status.group);
    let (creating, writable, sealed) = status.volumes;
    v1::ClusterStatusReply {
        cluster: status.cluster.to_wire(),
        masters,
        nodes: status.nodes.into_iter().map(encode_node).collect(),
        volumes_writable: writable,
        volumes_sealed: sealed,
        volumes_creating: creating,
        raft_term,
        raft_applied,
        ready: status.not_ready.is_none(),
        not_ready_reason: status.not_ready.unwrap_or_default(),
        durability: match status.durability {
            Durability::Sync => "sync",
            Durability::Async => "async",
        }
        .to_owned(),
        masters_problem,
        servers_unknown: status.servers_unknown,
        replicas: status.replicas.into(),
        volumes_lacking: u32::try_from(status.survey.under_replicated).unwrap_or(u32::MAX),
        lacking: status.survey.first_under_replicated.into_iter().map(|id| id.0).collect(),
        warnings: status.warnings,
        degraded: status.degraded,
        unmapped_data: status.unmapped_data,
        background_jobs: status.background_jobs.into_iter().map(Into::into).collect(),
    }
}

fn encode_node(node: NodeInfo) -> v1::NodeStatus {
    let since_contact_ms =
        node.since_last_contact.map_or(u64::MAX, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    v1::NodeStatus {
        node: node.id.to_wire(),
        address: node.info.address,
        rack: node.info.rack,
        zone: node.info.zone,
        tier: node.info.tier,
        alive: node.alive,
        last_heard_ms_ago: since_contact_ms,
        free_bytes: node.free_bytes,
        total_bytes: node.total_bytes,
        volumes: u32::try_from(node.volumes).unwrap_or(u32::MAX),
        no_new_volumes: node.no_new_volumes.unwrap_or_default(),
        free_space_reserve_bytes: node.reserve_bytes,
    }
}
