//! Heartbeat messages and their wire conversion.

use bytes::Bytes;
use futures::{Stream, StreamExt};
use hay_bucket::Owner;
use hay_common::disk::Space;
use hay_common::error::Failure;
use hay_common::ids::{ClusterId, Epoch, NodeId, VolumeId};
use hay_common::limits::REPLICAS_MAX;
use hay_common::model::SizeClass;
use hay_common::tiers::{
    Cleanup, CleanupKind, Heat, HeatSettings, ServerTiering, ShardCommand, ShardId, ShardReport, StripeLayout,
};
use hay_rpc::convert::{ConvertError, WireId, size_class, volume_state};
use hay_rpc::v1::{self, heartbeat_command::Command as Wire};
use hay_rpc::{DynMaster, in_process, to_failure};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;

use crate::replicate::status::Membership;
use crate::replicate::{CleanupCommand, Confirmation, Fill, Member};
use crate::store::VolumeInfo;

/// A volume server's status report to the masters.
pub(crate) struct Report {
    pub full: bool,
    pub node: NodeId,
    pub cluster: ClusterId,
    pub address: String,
    pub host: String,
    pub rack: String,
    pub zone: String,
    pub tier: String,
    pub volumes: Vec<VolumeInfo>,
    pub removed: Vec<VolumeId>,
    pub shards: Vec<ShardReport>,
    pub removed_shards: Vec<ShardId>,
    pub space: Space,
    /// The part of the free space that the server keeps in reserve.
    pub reserve_bytes: u64,
    pub digest: u64,
    pub sequence: u64,
    pub instance: u128,
    pub tiering: ServerTiering,
    /// The cleanups after volume moves that have finished since the last report.
    pub cleaned: Vec<Cleanup>,
}

/// A command from a master.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Command {
    Create {
        volume: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: Vec<Member>,
    },
    Seal {
        volume: VolumeId,
        epoch: Epoch,
    },
    FullReport,
    Acknowledge {
        settings: Option<HeatSettings>,
        is_store_copy: bool,
    },
    CleanUp(CleanupCommand),
    Confirm(Vec<Confirmation>, Vec<StripeLayout>),
    Shard(ShardCommand),
    /// Copy a replica from other servers to this one.
    Fill(Fill),
    Scrub(VolumeId),
    Unknown,
}

/// Opens a heartbeat stream to a master. Each command comes with the id of the masters that sent it.
pub(crate) async fn open(
    master: &DynMaster,
    reports: mpsc::Receiver<Report>,
) -> Result<impl Stream<Item = Result<(Owner, Command), Failure>> + Unpin + use<>, Failure> {
    let outgoing = in_process(ReceiverStream::new(reports).map(|report| Ok(to_wire(report))));
    let reply = master.heartbeat(Request::new(outgoing)).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner().map(|message| {
        let message = message.map_err(|status| to_failure(&status))?;
        let group_id = <[u8; 16]>::try_from(&message.group_id[..]);
        Ok((group_id.map_or(Owner::UNKNOWN, |id| Owner(u128::from_be_bytes(id))), command(message)?))
    }))
}

fn to_wire(report: Report) -> v1::HeartbeatReport {
    v1::HeartbeatReport {
        full: report.full,
        node: report.node.to_wire(),
        cluster: report.cluster.to_wire(),
        address: report.address,
        host: report.host,
        shards: report.shards.into_iter().map(Into::into).collect(),
        removed_shards: report.removed_shards.into_iter().map(Into::into).collect(),
        rack: report.rack,
        zone: report.zone,
        tier: report.tier,
        volumes: report.volumes.into_iter().map(volume_report).collect(),
        removed: report.removed.into_iter().map(|id| id.0).collect(),
        free_bytes: report.space.free,
        total_bytes: report.space.total,
        digest: report.digest,
        sequence: report.sequence,
        instance: Bytes::copy_from_slice(&report.instance.to_be_bytes()),
        free_space_reserve_bytes: report.reserve_bytes,
        tiering: Some(report.tiering.into()),
        finished_cleanups: report.cleaned.into_iter().map(Into::into).collect(),
    }
}

pub(crate) fn volume_report(info: VolumeInfo) -> v1::VolumeReport {
    v1::VolumeReport {
        id: info.id.0,
        epoch: info.epoch.0,
        class: v1::SizeClass::from(info.class).into(),
        state: v1::VolumeState::from(info.state).into(),
        read_only_reason: info.read_only.unwrap_or_default(),
        size_bytes: info.size_bytes,
        needles: info.needles,
        garbage_bytes: info.garbage_bytes,
        incarnation: Bytes::copy_from_slice(info.incarnation.as_bytes()),
        reads: info.reads,
        filling: info.filling,
        failed_replica: info.failed_replica.map(|node| node.to_wire()).unwrap_or_default(),
        incomplete: info.incomplete,
        fill_problem: info.fill_problem.unwrap_or_default(),
        fill_failures: info.fill_failures,
        corrupt: info.opened_corrupt,
        damaged: info.damaged_needles,
        first_damaged: info.first_damaged.unwrap_or(0),
        scrubbed_ms: info.scrubbed_ms,
        names_digest: info.names,
        heat: Some(info.tiering.heat).filter(Heat::is_known).map(Into::into),
        bucket: info.tiering.bucket.map(Into::into),
        stripe: info.tiering.stripe.map(|stripe| stripe.0),
    }
}

fn command(message: v1::HeartbeatCommand) -> Result<Command, Failure> {
    // Ignore commands from a newer master. Failing here would make the stream reconnect forever.
    let Some(command) = message.command else { return Ok(Command::Unknown) };
    Ok(match command {
        Wire::Create(create) => Command::Create {
            volume: VolumeId(create.volume),
            epoch: Epoch(create.epoch),
            class: size_class("create_volume.class", create.class)?,
            members: members(create.members)?,
        },
        Wire::Seal(seal) => Command::Seal { volume: VolumeId(seal.volume), epoch: Epoch(seal.epoch) },
        Wire::Scrub(scrub) => Command::Scrub(VolumeId(scrub.volume)),
        Wire::FullReport(_) => Command::FullReport,
        Wire::Acknowledge(ack) => Command::Acknowledge {
            settings: ack.heat_settings.map(Into::into),
            is_store_copy: ack.is_store_copy,
        },
        Wire::Release(release) => Command::CleanUp(CleanupCommand {
            cleanup: Cleanup {
                kind: CleanupKind::Release,
                volume: VolumeId(release.volume),
                epoch: Epoch(release.epoch),
            },
            members: (!release.dropped).then_some(members(release.members)?),
        }),
        Wire::Purge(purge) => Command::CleanUp(CleanupCommand {
            cleanup: Cleanup {
                kind: CleanupKind::Purge,
                volume: VolumeId(purge.volume),
                epoch: Epoch(purge.epoch),
            },
            members: None,
        }),
        Wire::Confirm(mut confirm) => {
            let layouts = confirm.volumes.iter_mut().filter_map(|volume| volume.stripe.take());
            let layouts = layouts.map(TryInto::try_into).collect::<Result<_, _>>()?;
            Command::Confirm(
                confirm.volumes.into_iter().map(confirmation).collect::<Result<_, _>>()?,
                layouts,
            )
        }
        Wire::RebuildShard(rebuild) => Command::Shard(rebuild.try_into()?),
        Wire::DeleteShard(delete) => Command::Shard(delete.try_into()?),
        Wire::Fill(mut fill) => Command::Fill(Fill {
            stripe: fill
                .stripe
                .take()
                .map(TryInto::try_into)
                .transpose()?
                .map(|layout| (layout, fill.index_source().into())),
            volume: VolumeId(fill.volume),
            epoch: Epoch(fill.epoch),
            class: size_class("fill_volume.class", fill.class)?,
            sources: members(fill.sources)?,
            members: members(fill.members)?,
            size_bytes: fill.size_bytes,
            mixed: fill.mixed,
            accept_loss: fill.accept_loss,
            salvage: fill.salvage.map(TryInto::try_into).transpose()?,
            move_options: fill.move_options.map(Into::into),
            bytes_per_s: Some(fill.bytes_per_s).filter(|rate| *rate > 0),
        }),
    })
}

fn members(peers: Vec<v1::VolumePeer>) -> Result<Vec<Member>, ConvertError> {
    let member = |peer: v1::VolumePeer| {
        Ok(Member { node: NodeId::from_wire("volume_peer.node", &peer.node)?, address: peer.address })
    };
    peers.into_iter().take(REPLICAS_MAX).map(member).collect()
}

fn confirmation(confirmed: v1::ConfirmedVolume) -> Result<Confirmation, ConvertError> {
    let membership = match (confirmed.non_member, confirmed.filling) {
        (true, _) if confirmed.dropped => Membership::Dropped,
        (true, _) => Membership::NonMember,
        (false, true) => Membership::Filling,
        (false, false) => Membership::Member,
    };
    Ok(Confirmation {
        volume: VolumeId(confirmed.volume),
        epoch: Epoch(confirmed.epoch),
        state: volume_state("confirmed_volume.state", confirmed.state)?,
        membership,
        members: members(confirmed.members)?,
    })
}
