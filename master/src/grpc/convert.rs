//! Conversions between the master's own types and their messages.
//!
//! The messages use the volume server's term for a backfill, `fill`.

use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::{ClusterId, Epoch, Incarnation, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_VOLUMES_MAX, NODE_TEXT_BYTES_MAX};
use hay_common::tiers::{StripeId, VolumeTiering};
use hay_rpc::convert::{ConvertError, WireId, optional, size_class, volume_state};
use hay_rpc::v1::{self, heartbeat_command};

use crate::info::{MapPage, VolumeInfo, WriteLease};
use crate::live::{Confirmed, Report, ServerCommand, ShardChanges, VolumeReport};
use crate::operations::adopt::Adopted;
use crate::plan::{FaultPage, Repair};
use crate::state::{MemberRole, Node, Peer, State};

pub(super) fn decode_report(report: v1::HeartbeatReport) -> Result<(ClusterId, Report), ConvertError> {
    let cluster = ClusterId::from_wire("heartbeat_report.cluster", &report.cluster)?;
    let partial = report.volumes.len() == HEARTBEAT_VOLUMES_MAX;
    let node = NodeId::from_wire("heartbeat_report.node", &report.node)?;
    let mut host = report.host;
    host.truncate(host.floor_char_boundary(NODE_TEXT_BYTES_MAX));
    let info = Node {
        address: report.address,
        host,
        rack: report.rack,
        zone: report.zone,
        tier: report.tier.into(),
    };
    let volumes = report.volumes.into_iter().map(decode_volume).collect::<Result<_, _>>()?;
    let report = Report {
        full: report.full,
        node,
        info,
        volumes,
        removed: report.removed.into_iter().map(VolumeId).collect(),
        shards: ShardChanges {
            changed: report.shards.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            removed: report.removed_shards.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        },
        free_bytes: report.free_bytes,
        reserve_bytes: report.free_space_reserve_bytes,
        total_bytes: report.total_bytes,
        digest: report.digest,
        sequence: report.sequence,
        partial,
        instance: <[u8; 16]>::try_from(report.instance.as_ref()).ok().map(u128::from_be_bytes),
        tiering: report.tiering.map(TryInto::try_into).transpose()?,
        finished_cleanups: report.finished_cleanups.into_iter().map(Into::into).collect(),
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
        incarnation: Incarnation::from_slice(&report.incarnation),
        opened_corrupt: report.corrupt,
        damaged: report.damaged,
        first_damaged: report.first_damaged,
        scrubbed_ms: report.scrubbed_ms,
        names_digest: report.names_digest,
        digest_since: Duration::ZERO,
        tiering: VolumeTiering {
            heat: report.heat.unwrap_or_default().into(),
            bucket: report.bucket.map(Into::into),
            stripe: report.stripe.map(StripeId),
        },
    })
}

pub(super) fn encode_command(server_command: ServerCommand, lease_key: Bytes) -> v1::HeartbeatCommand {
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
            accept_loss,
            move_options,
            bytes_per_s,
            stripe,
            salvage,
        } => Command::Fill(v1::FillVolume {
            salvage: salvage.map(|source| (*source).into()),
            index_source: stripe.as_ref().map_or(0, |(_, source)| v1::IndexSource::from(*source).into()),
            stripe: stripe.map(|(layout, _)| layout.into()),
            volume: volume.0,
            epoch: epoch.0,
            class: v1::SizeClass::from(class).into(),
            sources: encode_peers(sources),
            members: encode_peers(members),
            size_bytes,
            mixed,
            accept_loss,
            move_options: move_options.map(Into::into),
            bytes_per_s,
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
        ServerCommand::Scrub { volume } => Command::Scrub(v1::ScrubVolume { volume: volume.0 }),
        ServerCommand::Shard(command) => command.into(),
        ServerCommand::FullReport => Command::FullReport(v1::FullReport {}),
        ServerCommand::Acknowledge { sequence, heat_settings, is_store_copy } => {
            Command::Acknowledge(v1::Acknowledge {
                is_store_copy,
                sequence,
                lease_key,
                heat_settings: heat_settings.map(Into::into),
            })
        }
    };
    v1::HeartbeatCommand { command: Some(command), ..Default::default() }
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
        non_member: confirmed.role.is_none(),
        filling: matches!(confirmed.role, Some(MemberRole::Backfilling | MemberRole::RepairingInPlace)),
        members: encode_peers(confirmed.members),
        dropped: confirmed.dropped,
        stripe: confirmed.stripe.map(|layout| (*layout).into()),
    }
}

pub(super) fn encode_repair(plan: Repair, state: &State) -> v1::RepairVolumeReply {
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
        remains_member: cancelled.remains_member,
    });
    v1::RepairVolumeReply {
        steps: steps.collect(),
        cancelled: cancelled.collect(),
        complete_replicas: u32::try_from(plan.complete_replicas).unwrap_or(u32::MAX),
        desired_replicas: u32::try_from(plan.target_replicas).unwrap_or(u32::MAX),
        may_be_incomplete: plan.all_incomplete,
    }
}

pub(super) fn encode_adopted(adopted: Adopted) -> v1::AdoptVolumesReply {
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let skipped = |(id, reason): (VolumeId, String)| v1::SkippedVolume { volume: id.0, reason };
    v1::AdoptVolumesReply {
        volumes: count(adopted.volumes),
        first_adopted: adopted.first_ids.into_iter().map(|id| id.0).collect(),
        needles: adopted.needles,
        size_bytes: adopted.size_bytes,
        under_replicated: count(adopted.under_replicated),
        skipped: count(adopted.skipped),
        first_skipped: adopted.first_skipped.into_iter().map(skipped).collect(),
        more: adopted.more,
        servers: count(adopted.servers),
        unresponsive_servers: adopted.unreported_servers,
    }
}

pub(super) fn encode_faults(page: FaultPage) -> v1::ListVolumeFaultsReply {
    let faults = page.faults.into_iter().map(|fault| v1::VolumeFault {
        volume: fault.volume.0,
        offline: fault.offline,
        reason: fault.reason,
        fingerprint: fault.fingerprint,
    });
    let awaited_server = page.awaited_server.unwrap_or_default();
    v1::ListVolumeFaultsReply { faults: faults.collect(), more: page.more, awaited_server }
}

pub(super) fn encode_lease(lease: WriteLease) -> v1::WriteLease {
    v1::WriteLease {
        volumes: lease.volumes.into_iter().map(Into::into).collect(),
        fallback: lease.fallback.into_iter().map(Into::into).collect(),
        demoting: lease.demoting,
        is_even: lease.is_even,
        token: lease.token,
        ttl_ms: u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX),
    }
}

pub(super) fn encode_page(page: MapPage) -> v1::VolumeMapReply {
    let volumes = page.volumes.into_iter().map(encode_volume).collect();
    v1::VolumeMapReply {
        volumes,
        version: page.version,
        more: page.more,
        last_assigned: page.last_assigned.0,
        dead_servers: None,
    }
}

pub(super) fn encode_volume(volume: VolumeInfo) -> v1::VolumeRecord {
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
        offline_size_bytes: volume.offline_size_bytes,
        needles: volume.needles,
        garbage_bytes: volume.garbage_bytes,
        collection: volume.collection,
        tier: volume.tier,
        coding: volume.coding.map(Into::into),
        read_only_reason: volume.read_only_reason,
    }
}

pub(super) fn decode_mark(mark: v1::CommitMark) -> crate::state::CommitMark {
    let v1::CommitMark { generation, filer, slot, number, at_ms } = mark;
    crate::state::CommitMark { generation, filer, slot, number, at_ms }
}

pub(super) fn encode_mark(mark: crate::state::CommitMark) -> v1::CommitMark {
    let crate::state::CommitMark { generation, filer, slot, number, at_ms } = mark;
    v1::CommitMark { generation, filer, slot, number, at_ms }
}
