//! Master calls and the conversions of their messages.

use futures::StreamExt;
use futures::stream::BoxStream;
use hay_common::cluster::{ClusterStatus, MemberScrub, MembersChange, MembersChanged};
use hay_common::error::Failure;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::maintenance::AdoptionMode;
use hay_common::model::SizeClass;
use hay_rpc::convert::{ConvertError, WireId, optional, size_class, volume_state};
use hay_rpc::v1;
use hay_rpc::{DynMaster, to_failure};
use tonic::Request;

use super::members;
use crate::master::types::{
    AdoptedVolumes, MapChange, RepairCancelled, RepairPlan, RepairStep, VolumeInfo, VolumeMember, VolumePage,
    WriteLease,
};

pub(crate) async fn lease_write(master: &DynMaster, avoid: Vec<VolumeId>) -> Result<WriteLease, Failure> {
    let request = v1::LeaseWriteRequest { avoid: avoid.into_iter().map(|volume| volume.0).collect() };
    let lease =
        master.lease_write(Request::new(request)).await.map_err(|status| to_failure(&status))?.into_inner();
    let decode = |volumes: Vec<v1::LeasedVolume>| {
        volumes.into_iter().map(TryInto::try_into).collect::<Result<_, ConvertError>>()
    };
    let (volumes, fallback) = (decode(lease.volumes)?, decode(lease.fallback)?);
    // `demoting` means that volumes are moving to a colder tier, which will free space.
    let v1::WriteLease { demoting, is_even, token, ttl_ms, .. } = lease;
    Ok(WriteLease { volumes, fallback, demoting, is_even, token, ttl_ms })
}

pub(crate) async fn volume_map(
    master: &DynMaster,
    volumes: Vec<VolumeId>,
    after: VolumeId,
    limit: u32,
) -> Result<VolumePage, Failure> {
    let volumes = volumes.into_iter().map(|id| id.0).collect();
    fetch_map(master, v1::VolumeMapRequest { volumes, after: after.0, limit, ..Default::default() }).await
}

/// Lists under-replicated sealed volumes with ids above `after`.
pub(crate) async fn under_replicated(
    master: &DynMaster,
    after: VolumeId,
    limit: u32,
) -> Result<VolumePage, Failure> {
    let request =
        v1::VolumeMapRequest { after: after.0, limit, under_replicated: true, ..Default::default() };
    fetch_map(master, request).await
}

/// Lists volumes with ids above `after`. The result is confirmed by a quorum, unless `allow_stale` allows
/// any master's local map.
pub(crate) async fn volume_map_page(
    master: &DynMaster,
    after: VolumeId,
    limit: u32,
    allow_stale: bool,
) -> Result<VolumePage, Failure> {
    fetch_map(master, v1::VolumeMapRequest { after: after.0, limit, allow_stale, ..Default::default() }).await
}

async fn fetch_map(master: &DynMaster, request: v1::VolumeMapRequest) -> Result<VolumePage, Failure> {
    let reply = master.volume_map(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(page(reply.into_inner())?)
}

/// Streams changes to the volume map until the stream ends or fails.
pub(crate) async fn watch(
    master: &DynMaster,
    after_version: u64,
) -> Result<BoxStream<'static, Result<MapChange, Failure>>, Failure> {
    let request = v1::WatchVolumeMapRequest { after_version };
    let reply = master.watch_volume_map(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let changes = reply.into_inner().map(|change| match change {
        Ok(change) => map_change(change).map_err(Failure::from),
        Err(status) => Err(to_failure(&status)),
    });
    Ok(changes.boxed())
}

pub(crate) async fn cluster_status(master: &DynMaster) -> Result<ClusterStatus, Failure> {
    let reply = master
        .cluster_status(Request::new(v1::ClusterStatusRequest {}))
        .await
        .map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().try_into()?)
}

pub(crate) async fn repair_volume(
    master: &DynMaster,
    volume: VolumeId,
    cancel: bool,
    lost_server: String,
    dry_run: bool,
) -> Result<RepairPlan, Failure> {
    let request = v1::RepairVolumeRequest { volume: volume.0, dry_run, cancel, lost_server };
    let reply = master.repair_volume(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let reply = reply.into_inner();
    let step = |step: v1::RepairStep| -> Result<RepairStep, ConvertError> {
        Ok(RepairStep {
            target: NodeId::from_wire("repair_step.target", &step.target)?,
            address: step.target_address,
            replaces: optional("repair_step.replaces", &step.replaces)?,
            running: step.running,
            in_place: step.in_place,
            problem: step.problem,
        })
    };
    let steps = reply.steps.into_iter().map(step).collect::<Result<_, _>>()?;
    let cancelled = |cancelled: v1::RepairCancelled| -> Result<RepairCancelled, ConvertError> {
        Ok(RepairCancelled {
            target: NodeId::from_wire("repair_cancelled.target", &cancelled.target)?,
            address: cancelled.target_address,
            reason: cancelled.reason,
            remains_member: cancelled.remains_member,
        })
    };
    let cancelled = reply.cancelled.into_iter().map(cancelled).collect::<Result<_, _>>()?;
    Ok(RepairPlan {
        steps,
        cancelled,
        complete_replicas: reply.complete_replicas,
        desired_replicas: reply.desired_replicas,
        may_be_incomplete: reply.may_be_incomplete,
    })
}

pub(crate) async fn create_volumes(
    master: &DynMaster,
    class: SizeClass,
    count: u32,
) -> Result<Vec<VolumeInfo>, Failure> {
    let request = v1::CreateVolumesRequest { class: v1::SizeClass::from(class).into(), count };
    let reply = master.create_volumes(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().volumes.into_iter().map(volume).collect::<Result<_, _>>()?)
}

pub(crate) async fn seal_volume(
    master: &DynMaster,
    id: VolumeId,
    dry_run: bool,
) -> Result<VolumeInfo, Failure> {
    let request = v1::SealVolumeRequest { volume: id.0, dry_run };
    let reply = master.seal_volume(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let sealed =
        reply.into_inner().volume.ok_or(ConvertError::Missing { field: "seal_volume_reply.volume" })?;
    Ok(volume(sealed)?)
}

pub(crate) async fn scrub_masters(master: &DynMaster, start: bool) -> Result<Vec<MemberScrub>, Failure> {
    members::scrubs(
        master.scrub_masters(Request::new(v1::ScrubMembersRequest { start, compact: false })).await,
    )
}

pub(crate) async fn change_masters(
    master: &DynMaster,
    name: &str,
    change: MembersChange,
    dry_run: bool,
) -> Result<MembersChanged, Failure> {
    let request = Request::new(members::change(name, change, dry_run));
    let reply = master.change_masters(request).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().try_into()?)
}

pub(crate) async fn forget_server(
    master: &DynMaster,
    name: &str,
    dry_run: bool,
) -> Result<(NodeId, String), Failure> {
    let request = v1::ForgetServerRequest { server: name.to_owned(), dry_run };
    let reply = master.forget_server(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let v1::ForgetServerReply { node, address } = reply.into_inner();
    Ok((NodeId::from_wire("forget_server_reply.node", &node)?, address))
}

pub(crate) async fn adopt_volumes(
    master: &DynMaster,
    dry_run: bool,
    mode: AdoptionMode,
) -> Result<AdoptedVolumes, Failure> {
    let request = Request::new(v1::AdoptVolumesRequest {
        dry_run,
        merge: mode == AdoptionMode::Merge,
        delete_damaged: mode == AdoptionMode::DeleteDamaged,
    });
    let reply = master.adopt_volumes(request).await.map_err(|status| to_failure(&status))?.into_inner();
    let skipped = |skipped: v1::SkippedVolume| (VolumeId(skipped.volume), skipped.reason);
    Ok(AdoptedVolumes {
        volumes: reply.volumes,
        first_adopted: reply.first_adopted.into_iter().map(VolumeId).collect(),
        needles: reply.needles,
        size_bytes: reply.size_bytes,
        under_replicated: reply.under_replicated,
        skipped: reply.skipped,
        first_skipped: reply.first_skipped.into_iter().map(skipped).collect(),
        more: reply.more,
        servers: reply.servers,
        unresponsive_servers: reply.unresponsive_servers,
    })
}

fn map_change(mut reply: v1::VolumeMapReply) -> Result<MapChange, ConvertError> {
    let decode = |dead: v1::DeadServers| {
        dead.nodes.iter().map(|node| NodeId::from_wire("dead_servers.nodes", node)).collect()
    };
    Ok(MapChange { dead_servers: reply.dead_servers.take().map(decode).transpose()?, page: page(reply)? })
}

fn page(reply: v1::VolumeMapReply) -> Result<VolumePage, ConvertError> {
    let volumes = reply.volumes.into_iter().map(volume).collect::<Result<_, _>>()?;
    let last_assigned = VolumeId(reply.last_assigned);
    Ok(VolumePage { volumes, more: reply.more, version: reply.version, last_assigned })
}

fn volume(record: v1::VolumeRecord) -> Result<VolumeInfo, ConvertError> {
    Ok(VolumeInfo {
        id: VolumeId(record.id),
        epoch: Epoch(record.epoch),
        class: size_class("volume_record.class", record.class)?,
        state: volume_state("volume_record.state", record.state)?,
        members: record.members.into_iter().map(member).collect::<Result<_, _>>()?,
        size_bytes: record.size_bytes,
        offline_size_bytes: record.offline_size_bytes,
        needles: record.needles,
        garbage_bytes: record.garbage_bytes,
        collection: record.collection,
        tier: record.tier,
        read_only_reason: (!record.read_only_reason.is_empty()).then_some(record.read_only_reason),
        coding: record.coding.map(TryInto::try_into).transpose()?,
    })
}

fn member(member: v1::VolumeMember) -> Result<VolumeMember, ConvertError> {
    Ok(VolumeMember {
        node: NodeId::from_wire("volume_member.node", &member.node)?,
        address: member.address,
        filling: member.filling,
        alive: member.alive,
        incomplete: member.incomplete,
        completing: member.completing,
        problem: member.problem,
        damaged: member.damaged,
        scrubbed_ms: member.scrubbed_ms,
        differs: member.differs,
    })
}
