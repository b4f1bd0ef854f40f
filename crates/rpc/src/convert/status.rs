//! Conversions of the types in `hay_metadata::status`, and of the tenants' usage in a filer's status.

use hay_common::ids::{ContentHash, TenantId, VolumeId};
use hay_metadata::status::{
    ContentsCheck, GarbageStatus, MergerStatus, ReconcilerTotals, StagingStatus, StorageSizes,
    UnreadableCopy, VolumeCheck,
};
use hay_metadata::tenants::{Quota, Usage};

use super::{ConvertError, WireId, decode_all, encode_all, encode_optional, non_empty, optional};
use crate::v1;

impl From<StorageSizes> for v1::StorageSizes {
    fn from(StorageSizes { logical_bytes, unique_bytes, stored_bytes, is_estimate }: StorageSizes) -> Self {
        Self { logical_bytes, unique_bytes, stored_bytes, is_estimate }
    }
}

impl From<v1::StorageSizes> for StorageSizes {
    fn from(sizes: v1::StorageSizes) -> Self {
        let v1::StorageSizes { logical_bytes, unique_bytes, stored_bytes, is_estimate } = sizes;
        Self { logical_bytes, unique_bytes, stored_bytes, is_estimate }
    }
}

impl From<VolumeCheck> for v1::CheckVolumeReply {
    fn from(check: VolumeCheck) -> Self {
        Self {
            needles: check.needles,
            orphans: check.orphans,
            orphan_bytes: check.orphan_bytes,
            too_recent: check.too_recent,
            removed: check.removed,
            next: check.next.unwrap_or_default(),
            problem: check.problem,
        }
    }
}

impl From<v1::CheckVolumeReply> for VolumeCheck {
    fn from(reply: v1::CheckVolumeReply) -> Self {
        Self {
            needles: reply.needles,
            orphans: reply.orphans,
            orphan_bytes: reply.orphan_bytes,
            too_recent: reply.too_recent,
            removed: reply.removed,
            next: non_empty(reply.next),
            problem: reply.problem,
        }
    }
}

impl From<ContentsCheck> for v1::CheckContentsReply {
    fn from(check: ContentsCheck) -> Self {
        Self {
            copies: check.copies,
            unreadable: encode_all(check.unreadable),
            next: encode_optional(check.next),
        }
    }
}

impl TryFrom<v1::CheckContentsReply> for ContentsCheck {
    type Error = ConvertError;

    fn try_from(reply: v1::CheckContentsReply) -> Result<Self, ConvertError> {
        Ok(Self {
            copies: reply.copies,
            unreadable: decode_all(reply.unreadable)?,
            next: optional("check_contents.next", &reply.next)?,
        })
    }
}

impl From<UnreadableCopy> for v1::UnreadableCopy {
    fn from(copy: UnreadableCopy) -> Self {
        Self { hash: copy.hash.to_wire(), volume: copy.volume.0, lost: copy.lost, problem: copy.problem }
    }
}

impl TryFrom<v1::UnreadableCopy> for UnreadableCopy {
    type Error = ConvertError;

    fn try_from(copy: v1::UnreadableCopy) -> Result<Self, ConvertError> {
        let hash = ContentHash::from_wire("unreadable_copy.hash", &copy.hash)?;
        Ok(Self { hash, volume: VolumeId(copy.volume), lost: copy.lost, problem: copy.problem })
    }
}

impl From<GarbageStatus> for v1::GarbageReport {
    fn from(status: GarbageStatus) -> Self {
        Self {
            grace_ms: status.grace_ms,
            oldest_ms: status.oldest_ms,
            marked: status.marked,
            marked_bytes: status.marked_bytes,
            collected: status.collected,
            collected_bytes: status.collected_bytes,
            blocked: status.blocked,
            problem: status.problem,
        }
    }
}

impl From<v1::GarbageReport> for GarbageStatus {
    fn from(report: v1::GarbageReport) -> Self {
        Self {
            grace_ms: report.grace_ms,
            oldest_ms: report.oldest_ms,
            marked: report.marked,
            marked_bytes: report.marked_bytes,
            collected: report.collected,
            collected_bytes: report.collected_bytes,
            blocked: report.blocked,
            problem: report.problem,
        }
    }
}

impl From<StagingStatus> for v1::StagingReport {
    fn from(StagingStatus { bytes_max, contents, bytes, problem }: StagingStatus) -> Self {
        Self { bytes_max, contents, bytes, problem }
    }
}

impl From<v1::StagingReport> for StagingStatus {
    fn from(v1::StagingReport { bytes_max, contents, bytes, problem }: v1::StagingReport) -> Self {
        Self { bytes_max, contents, bytes, problem }
    }
}

impl From<MergerStatus> for v1::MergerReport {
    fn from(status: MergerStatus) -> Self {
        Self {
            running: status.running,
            scanned: status.scanned,
            merged: status.merged,
            merged_bytes: status.merged_bytes,
            ended_ms: status.ended_ms,
            problem: status.problem,
        }
    }
}

impl From<v1::MergerReport> for MergerStatus {
    fn from(report: v1::MergerReport) -> Self {
        Self {
            running: report.running,
            scanned: report.scanned,
            merged: report.merged,
            merged_bytes: report.merged_bytes,
            ended_ms: report.ended_ms,
            problem: report.problem,
        }
    }
}

impl From<ReconcilerTotals> for v1::ReconcilerReport {
    fn from(ReconcilerTotals { needles, orphans, removed, copies, lost, last_ms }: ReconcilerTotals) -> Self {
        Self { needles, orphans, removed, copies, lost, last_ms }
    }
}

impl From<v1::ReconcilerReport> for ReconcilerTotals {
    fn from(report: v1::ReconcilerReport) -> Self {
        let v1::ReconcilerReport { needles, orphans, removed, copies, lost, last_ms } = report;
        Self { needles, orphans, removed, copies, lost, last_ms }
    }
}

impl From<Usage> for v1::UsageReport {
    fn from(usage: Usage) -> Self {
        Self {
            tenant: usage.tenant.to_wire(),
            name: usage.name,
            logical_bytes: usage.logical_bytes,
            files: usage.files,
            directories: usage.directories,
            uploading_bytes: usage.uploading_bytes,
            distinct_bytes: usage.distinct_bytes,
            quota: Some(usage.quota.into()),
        }
    }
}

impl TryFrom<v1::UsageReport> for Usage {
    type Error = ConvertError;

    fn try_from(usage: v1::UsageReport) -> Result<Self, ConvertError> {
        Ok(Self {
            tenant: TenantId::from_wire("usage.tenant", &usage.tenant)?,
            name: usage.name,
            logical_bytes: usage.logical_bytes,
            files: usage.files,
            directories: usage.directories,
            uploading_bytes: usage.uploading_bytes,
            distinct_bytes: usage.distinct_bytes,
            quota: usage.quota.unwrap_or_default().into(),
        })
    }
}

impl From<Quota> for v1::Quota {
    fn from(Quota { hard_bytes, soft_bytes, hard_objects, soft_objects }: Quota) -> Self {
        Self { hard_bytes, soft_bytes, hard_objects, soft_objects }
    }
}

impl From<v1::Quota> for Quota {
    fn from(v1::Quota { hard_bytes, soft_bytes, hard_objects, soft_objects }: v1::Quota) -> Self {
        Self { hard_bytes, soft_bytes, hard_objects, soft_objects }
    }
}
