//! Conversions of the types in `hay_common::tiers`.

use std::time::Duration;

use bytes::Bytes;
use hay_common::disk::SyncTimes;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::tiers::{
    BucketUse, Cleanup, CleanupKind, DiskReport, FailedDisk, Heat, HeatSettings, Job, JobAction, JobList,
    JobState, MoveOptions, MoveReason, PinOutcome, SalvageSource, ServerTiering, Tier, TierSavings,
    TierStatus, TierUsage,
};

use super::{ConvertError, WireId, array, optional, unknown};
use crate::v1;

/// Finds the variant with this name.
fn by_name<T: Copy>(
    field: &'static str,
    all: &[T],
    name_of: fn(T) -> &'static str,
    name: &str,
) -> Result<T, ConvertError> {
    all.iter().copied().find(|variant| name_of(*variant) == name).ok_or(ConvertError::UnknownName { field })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl From<Heat> for v1::Heat {
    fn from(Heat { score, read_ms, written_ms, moved_ms }: Heat) -> Self {
        Self { score, read_ms, written_ms, moved_ms }
    }
}

impl From<v1::Heat> for Heat {
    fn from(v1::Heat { score, read_ms, written_ms, moved_ms }: v1::Heat) -> Self {
        Self { score, read_ms, written_ms, moved_ms }
    }
}

impl From<BucketUse> for v1::BucketUse {
    fn from(BucketUse { live_bytes, stored_bytes, problem }: BucketUse) -> Self {
        Self { live_bytes, stored_bytes, problem }
    }
}

impl From<v1::BucketUse> for BucketUse {
    fn from(v1::BucketUse { live_bytes, stored_bytes, problem }: v1::BucketUse) -> Self {
        Self { live_bytes, stored_bytes, problem }
    }
}

impl From<ServerTiering> for v1::ServerTiering {
    fn from(server: ServerTiering) -> Self {
        Self {
            process: Bytes::copy_from_slice(&server.process.to_be_bytes()),
            configured: server.configured,
            draining: server.draining,
            headroom_bytes: server.headroom_bytes,
            reads: server.reads,
            promoted_reads: server.promoted_reads,
            promoted_bytes: server.promoted_bytes,
            promoted_capacity_bytes: server.promoted_capacity_bytes,
            promoted_reserved_bytes: server.promoted_reserved_bytes,
            moved_bytes: server.moved_bytes,
            bucket_requests: server.bucket_requests,
            bucket_problem: server.bucket_problem,
            bucket_warning: server.bucket_warning,
            has_lost_claim: server.has_lost_claim,
            has_archived_objects: server.has_archived_objects,
            accepts_shards: server.accepts_shards,
            read_only_dir: server.read_only_dir,
            device: server.device,
            is_checking_bucket: server.is_checking_bucket,
            scrub_warning: server.scrub_warning,
            sync_latency_ms: millis(server.syncs.latency),
            sync_pending_ms: millis(server.syncs.pending),
            is_opening: server.disks.is_opening,
            failed_disks: server.disks.failed.into_iter().map(Into::into).collect(),
            replaced_servers: server.disks.replaced.iter().map(|node| node.to_wire()).collect(),
        }
    }
}

impl TryFrom<v1::ServerTiering> for ServerTiering {
    type Error = ConvertError;

    fn try_from(server: v1::ServerTiering) -> Result<Self, ConvertError> {
        let node = |id: &Bytes| NodeId::from_wire("server_tiering.replaced_servers", id);
        Ok(Self {
            process: u128::from_be_bytes(array("server_tiering.process", &server.process)?),
            configured: server.configured,
            draining: server.draining,
            headroom_bytes: server.headroom_bytes,
            reads: server.reads,
            promoted_reads: server.promoted_reads,
            promoted_bytes: server.promoted_bytes,
            promoted_capacity_bytes: server.promoted_capacity_bytes,
            promoted_reserved_bytes: server.promoted_reserved_bytes,
            moved_bytes: server.moved_bytes,
            bucket_requests: server.bucket_requests,
            bucket_problem: server.bucket_problem,
            bucket_warning: server.bucket_warning,
            has_lost_claim: server.has_lost_claim,
            has_archived_objects: server.has_archived_objects,
            accepts_shards: server.accepts_shards,
            read_only_dir: server.read_only_dir,
            device: server.device,
            is_checking_bucket: server.is_checking_bucket,
            scrub_warning: server.scrub_warning,
            syncs: SyncTimes {
                latency: Duration::from_millis(server.sync_latency_ms),
                pending: Duration::from_millis(server.sync_pending_ms),
            },
            disks: DiskReport {
                is_opening: server.is_opening,
                failed: server.failed_disks.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
                replaced: server.replaced_servers.iter().map(node).collect::<Result<_, _>>()?,
            },
        })
    }
}

impl From<HeatSettings> for v1::HeatSettings {
    fn from(settings: HeatSettings) -> Self {
        Self {
            promote_reads: settings.promote_reads,
            promote_window_ms: millis(settings.promote_window),
            check_every_ms: millis(settings.check_every),
            move_bytes_per_s: settings.move_bytes_per_s,
        }
    }
}

impl From<v1::HeatSettings> for HeatSettings {
    fn from(settings: v1::HeatSettings) -> Self {
        Self {
            promote_reads: settings.promote_reads,
            promote_window: Duration::from_millis(settings.promote_window_ms),
            check_every: Duration::from_millis(settings.check_every_ms),
            move_bytes_per_s: settings.move_bytes_per_s,
        }
    }
}

impl From<MoveOptions> for v1::MoveOptions {
    fn from(options: MoveOptions) -> Self {
        Self { bytes_per_s: options.bytes_per_s, heat: Some(options.heat.into()) }
    }
}

impl From<v1::MoveOptions> for MoveOptions {
    fn from(options: v1::MoveOptions) -> Self {
        Self { bytes_per_s: options.bytes_per_s, heat: options.heat.unwrap_or_default().into() }
    }
}

impl From<Cleanup> for v1::Cleanup {
    fn from(Cleanup { kind, volume, epoch }: Cleanup) -> Self {
        Self {
            volume: volume.0,
            epoch: epoch.0,
            purge: kind == CleanupKind::Purge,
            salvage: kind == CleanupKind::Salvage,
        }
    }
}

impl From<v1::Cleanup> for Cleanup {
    fn from(v1::Cleanup { volume, epoch, purge, salvage }: v1::Cleanup) -> Self {
        let kind = match (purge, salvage) {
            (true, _) => CleanupKind::Purge,
            (false, true) => CleanupKind::Salvage,
            (false, false) => CleanupKind::Release,
        };
        Self { kind, volume: VolumeId(volume), epoch: Epoch(epoch) }
    }
}

impl From<SalvageSource> for v1::SalvageSource {
    fn from(source: SalvageSource) -> Self {
        match source {
            SalvageSource::File { node, address, needles, is_forced } => {
                Self { node: node.to_wire(), address, needles, is_forced, shards: None }
            }
            SalvageSource::Shards { layout, is_forced } => {
                Self { shards: Some(layout.into()), is_forced, ..Self::default() }
            }
        }
    }
}

impl TryFrom<v1::SalvageSource> for SalvageSource {
    type Error = ConvertError;

    fn try_from(source: v1::SalvageSource) -> Result<Self, ConvertError> {
        Ok(match source.shards {
            Some(layout) => Self::Shards { layout: layout.try_into()?, is_forced: source.is_forced },
            None => Self::File {
                node: NodeId::from_wire("salvage_source.node", &source.node)?,
                address: source.address,
                needles: source.needles,
                is_forced: source.is_forced,
            },
        })
    }
}

impl From<JobAction> for v1::JobAction {
    fn from(action: JobAction) -> Self {
        match action {
            JobAction::Pause => Self::Pause,
            JobAction::Resume => Self::Resume,
            JobAction::Cancel => Self::Cancel,
        }
    }
}

/// Parses a `JobAction` enum field.
pub fn job_action(field: &'static str, value: i32) -> Result<JobAction, ConvertError> {
    match v1::JobAction::try_from(value) {
        Ok(v1::JobAction::Pause) => Ok(JobAction::Pause),
        Ok(v1::JobAction::Resume) => Ok(JobAction::Resume),
        Ok(v1::JobAction::Cancel) => Ok(JobAction::Cancel),
        Ok(v1::JobAction::Unspecified) | Err(_) => Err(unknown(field, value)),
    }
}

impl From<PinOutcome> for v1::PinOutcome {
    fn from(outcome: PinOutcome) -> Self {
        match outcome {
            PinOutcome::Pinned => Self::Pinned,
            PinOutcome::NoSpace => Self::NoSpace,
            PinOutcome::Unreadable => Self::Unreadable,
            PinOutcome::Pending => Self::Pending,
        }
    }
}

impl TryFrom<v1::PinOutcome> for PinOutcome {
    type Error = ConvertError;

    fn try_from(outcome: v1::PinOutcome) -> Result<Self, ConvertError> {
        match outcome {
            v1::PinOutcome::Pinned => Ok(Self::Pinned),
            v1::PinOutcome::NoSpace => Ok(Self::NoSpace),
            v1::PinOutcome::Unreadable => Ok(Self::Unreadable),
            v1::PinOutcome::Pending => Ok(Self::Pending),
            v1::PinOutcome::Unspecified => Err(unknown("pin_needles.outcomes", outcome as i32)),
        }
    }
}

impl From<Job> for v1::Job {
    fn from(job: Job) -> Self {
        Self {
            volume: job.volume.0,
            from: job.from.name().to_owned(),
            to: job.to.name().to_owned(),
            reason: job.reason.map(|reason| reason.name().to_owned()),
            state: job.state.name().to_owned(),
            id: job.id,
            from_coded: job.from_coded,
            to_coded: job.to_coded,
            server: job.server,
            done_bytes: job.done_bytes,
            total_bytes: job.total_bytes,
            problem: job.problem,
        }
    }
}

impl TryFrom<v1::Job> for Job {
    type Error = ConvertError;

    fn try_from(job: v1::Job) -> Result<Self, ConvertError> {
        let reason = |name: String| by_name("job.reason", &MoveReason::ALL, MoveReason::name, &name);
        Ok(Self {
            volume: VolumeId(job.volume),
            from: by_name("job.from", &Tier::ALL, Tier::name, &job.from)?,
            to: by_name("job.to", &Tier::ALL, Tier::name, &job.to)?,
            reason: job.reason.map(reason).transpose()?,
            state: by_name("job.state", &JobState::ALL, JobState::name, &job.state)?,
            id: job.id,
            from_coded: job.from_coded,
            to_coded: job.to_coded,
            server: job.server,
            done_bytes: job.done_bytes,
            total_bytes: job.total_bytes,
            problem: job.problem,
        })
    }
}

impl From<JobList> for v1::JobList {
    fn from(list: JobList) -> Self {
        Self { jobs: list.jobs.into_iter().map(Into::into).collect(), more: list.more }
    }
}

impl TryFrom<v1::JobList> for JobList {
    type Error = ConvertError;

    fn try_from(list: v1::JobList) -> Result<Self, ConvertError> {
        Ok(Self {
            jobs: list.jobs.into_iter().map(Job::try_from).collect::<Result<_, _>>()?,
            more: list.more,
        })
    }
}

impl From<TierUsage> for v1::TierUsage {
    fn from(usage: TierUsage) -> Self {
        Self {
            tier: usage.tier.name().to_owned(),
            servers: usage.servers,
            volumes: usage.volumes,
            capacity_bytes: usage.capacity_bytes,
            used_bytes: usage.used_bytes,
            promoted_bytes: usage.promoted_bytes,
            reads: usage.reads,
            read_share: usage.read_share,
        }
    }
}

impl TryFrom<v1::TierUsage> for TierUsage {
    type Error = ConvertError;

    fn try_from(usage: v1::TierUsage) -> Result<Self, ConvertError> {
        Ok(Self {
            tier: by_name("tier_usage.tier", &Tier::ALL, Tier::name, &usage.tier)?,
            servers: usage.servers,
            volumes: usage.volumes,
            capacity_bytes: usage.capacity_bytes,
            used_bytes: usage.used_bytes,
            promoted_bytes: usage.promoted_bytes,
            reads: usage.reads,
            read_share: usage.read_share,
        })
    }
}

impl From<TierStatus> for v1::TierStatusReply {
    fn from(status: TierStatus) -> Self {
        Self {
            tiers: status.tiers.into_iter().map(Into::into).collect(),
            saved_hot_bytes: status.saved.hot_bytes,
            saved_disk_bytes: status.saved.disk_bytes,
            automatic: status.automatic,
            jobs: status.jobs,
            moved_bytes: status.moved_bytes,
            bucket_requests: status.bucket_requests,
            problems: status.problems,
            erasure: status.erasure.map(Into::into),
        }
    }
}

impl TryFrom<v1::TierStatusReply> for TierStatus {
    type Error = ConvertError;

    fn try_from(status: v1::TierStatusReply) -> Result<Self, ConvertError> {
        Ok(Self {
            tiers: status.tiers.into_iter().map(TierUsage::try_from).collect::<Result<_, _>>()?,
            saved: TierSavings { hot_bytes: status.saved_hot_bytes, disk_bytes: status.saved_disk_bytes },
            automatic: status.automatic,
            jobs: status.jobs,
            moved_bytes: status.moved_bytes,
            bucket_requests: status.bucket_requests,
            problems: status.problems,
            erasure: status.erasure.map(Into::into),
        })
    }
}

impl From<FailedDisk> for v1::FailedDisk {
    fn from(disk: FailedDisk) -> Self {
        Self {
            dir: disk.dir,
            reason: disk.reason,
            node: disk.node.map(|node| node.to_wire()).unwrap_or_default(),
        }
    }
}

impl TryFrom<v1::FailedDisk> for FailedDisk {
    type Error = ConvertError;

    fn try_from(disk: v1::FailedDisk) -> Result<Self, ConvertError> {
        Ok(Self { dir: disk.dir, reason: disk.reason, node: optional("failed_disk.node", &disk.node)? })
    }
}
