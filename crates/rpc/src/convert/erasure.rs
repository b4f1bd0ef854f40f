//! Conversions of the types of erasure coding.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{
    ErasureStatus, IndexSource, Scheme, ShardCommand, ShardId, ShardReport, ShardStatus, StripeId,
    StripeLayout, StripeSummary, VolumeCoding,
};

use super::{ConvertError, WireId, required, size_class, unknown};
use crate::v1::{self, heartbeat_command::Command};

fn byte(field: &'static str, value: u32) -> Result<u8, ConvertError> {
    u8::try_from(value).map_err(|_| unknown(field, value.cast_signed()))
}

impl From<Scheme> for v1::Scheme {
    fn from(scheme: Scheme) -> Self {
        Self { data: scheme.data() as u32, parity: scheme.parity() as u32 }
    }
}

fn scheme(field: &'static str, scheme: Option<v1::Scheme>) -> Result<Scheme, ConvertError> {
    let v1::Scheme { data, parity } = required(field, scheme)?;
    Scheme::new(byte(field, data)?, byte(field, parity)?).ok_or(ConvertError::UnknownName { field })
}

impl From<ShardId> for v1::ShardId {
    fn from(id: ShardId) -> Self {
        Self { volume: id.volume.0, stripe: id.stripe.0, number: id.number.into() }
    }
}

impl TryFrom<v1::ShardId> for ShardId {
    type Error = ConvertError;

    fn try_from(id: v1::ShardId) -> Result<Self, ConvertError> {
        Ok(Self {
            volume: VolumeId(id.volume),
            stripe: StripeId(id.stripe),
            number: byte("shard_id.number", id.number)?,
        })
    }
}

impl From<StripeLayout> for v1::StripeLayout {
    fn from(layout: StripeLayout) -> Self {
        Self {
            data_bytes: layout.data_bytes,
            addresses: layout.addresses,
            volume: layout.volume.0,
            stripe: layout.stripe.0,
            scheme: Some(layout.scheme.into()),
        }
    }
}

impl TryFrom<v1::StripeLayout> for StripeLayout {
    type Error = ConvertError;

    fn try_from(layout: v1::StripeLayout) -> Result<Self, ConvertError> {
        Ok(Self {
            data_bytes: layout.data_bytes,
            addresses: layout.addresses,
            volume: VolumeId(layout.volume),
            stripe: StripeId(layout.stripe),
            scheme: scheme("stripe_layout.scheme", layout.scheme)?,
        })
    }
}

impl From<StripeSummary> for v1::StripeSummary {
    fn from(summary: StripeSummary) -> Self {
        Self {
            data_bytes: summary.data_bytes,
            scheme: Some(summary.scheme.into()),
            class: v1::SizeClass::from(summary.class).into(),
        }
    }
}

impl TryFrom<v1::StripeSummary> for StripeSummary {
    type Error = ConvertError;

    fn try_from(summary: v1::StripeSummary) -> Result<Self, ConvertError> {
        Ok(Self {
            data_bytes: summary.data_bytes,
            scheme: scheme("stripe_summary.scheme", summary.scheme)?,
            class: size_class("stripe_summary.class", summary.class)?,
        })
    }
}

impl From<ShardReport> for v1::ShardReport {
    fn from(report: ShardReport) -> Self {
        Self {
            generation: report.generation,
            size_bytes: report.size_bytes,
            id: Some(report.id.into()),
            summary: report.summary.map(Into::into),
            corrupt: report.is_corrupt,
            failed_generation: report.failed_rebuild.as_ref().map_or(0, |(generation, _)| *generation),
            rebuild_error: report.failed_rebuild.map(|(_, error)| error),
        }
    }
}

impl TryFrom<v1::ShardReport> for ShardReport {
    type Error = ConvertError;

    fn try_from(report: v1::ShardReport) -> Result<Self, ConvertError> {
        Ok(Self {
            generation: report.generation,
            size_bytes: report.size_bytes,
            id: required("shard_report.id", report.id)?.try_into()?,
            summary: report.summary.map(TryInto::try_into).transpose()?,
            is_corrupt: report.corrupt,
            failed_rebuild: report.rebuild_error.map(|error| (report.failed_generation, error)),
        })
    }
}

impl From<IndexSource> for v1::IndexSource {
    fn from(source: IndexSource) -> Self {
        match source {
            IndexSource::Copy => Self::Copy,
            IndexSource::Encode => Self::Encode,
            IndexSource::Restore => Self::Restore,
        }
    }
}

impl From<v1::IndexSource> for IndexSource {
    fn from(source: v1::IndexSource) -> Self {
        match source {
            v1::IndexSource::Copy => Self::Copy,
            v1::IndexSource::Encode => Self::Encode,
            v1::IndexSource::Restore => Self::Restore,
        }
    }
}

/// The rate for servers that always need a limit.
const OLD_REBUILD_BYTES_PER_S: u64 = 64 << 20;

impl From<ShardCommand> for Command {
    fn from(command: ShardCommand) -> Self {
        match command {
            ShardCommand::Rebuild { layout, number, generation, bytes_per_s } => {
                let (layout, number) = (Some(layout.into()), number.into());
                let (has_no_limit, bytes_per_s) =
                    (bytes_per_s.is_none(), bytes_per_s.unwrap_or(OLD_REBUILD_BYTES_PER_S));
                Self::RebuildShard(v1::RebuildShard { layout, number, generation, bytes_per_s, has_no_limit })
            }
            ShardCommand::Delete { id, generation } => {
                Self::DeleteShard(v1::DeleteShard { id: Some(id.into()), generation })
            }
        }
    }
}

impl TryFrom<v1::RebuildShard> for ShardCommand {
    type Error = ConvertError;

    fn try_from(rebuild: v1::RebuildShard) -> Result<Self, ConvertError> {
        Ok(Self::Rebuild {
            layout: required("rebuild_shard.layout", rebuild.layout)?.try_into()?,
            number: byte("rebuild_shard.number", rebuild.number)?,
            generation: rebuild.generation,
            bytes_per_s: (!rebuild.has_no_limit).then_some(rebuild.bytes_per_s),
        })
    }
}

impl TryFrom<v1::DeleteShard> for ShardCommand {
    type Error = ConvertError;

    fn try_from(v1::DeleteShard { id, generation }: v1::DeleteShard) -> Result<Self, ConvertError> {
        Ok(Self::Delete { id: required("delete_shard.id", id)?.try_into()?, generation })
    }
}

impl From<ErasureStatus> for v1::ErasureStatus {
    fn from(status: ErasureStatus) -> Self {
        Self {
            setting: status.setting,
            scheme: status.scheme,
            blocker: status.blocker,
            volumes: status.volumes,
            volumes_degraded: status.volumes_degraded,
            volumes_unreadable: status.volumes_unreadable,
            shards: status.shards,
            shards_lost: status.shards_lost,
            shards_rebuilding: status.shards_rebuilding,
            tolerated_failures: status.tolerated_failures,
            data_bytes: status.data_bytes,
            stored_bytes: status.stored_bytes,
            saved_bytes: status.saved_bytes,
        }
    }
}

impl From<v1::ErasureStatus> for ErasureStatus {
    fn from(status: v1::ErasureStatus) -> Self {
        Self {
            setting: status.setting,
            scheme: status.scheme,
            blocker: status.blocker,
            volumes: status.volumes,
            volumes_degraded: status.volumes_degraded,
            volumes_unreadable: status.volumes_unreadable,
            shards: status.shards,
            shards_lost: status.shards_lost,
            shards_rebuilding: status.shards_rebuilding,
            tolerated_failures: status.tolerated_failures,
            data_bytes: status.data_bytes,
            stored_bytes: status.stored_bytes,
            saved_bytes: status.saved_bytes,
        }
    }
}

impl From<VolumeCoding> for v1::VolumeCoding {
    fn from(coding: VolumeCoding) -> Self {
        Self {
            data_shards: coding.data_shards,
            parity_shards: coding.parity_shards,
            tolerated_failures: coding.tolerated_failures,
            stored_bytes: coding.stored_bytes,
            saved_bytes: coding.saved_bytes,
            shards: coding.shards.into_iter().map(Into::into).collect(),
        }
    }
}

impl TryFrom<v1::VolumeCoding> for VolumeCoding {
    type Error = ConvertError;

    fn try_from(coding: v1::VolumeCoding) -> Result<Self, ConvertError> {
        Ok(Self {
            data_shards: coding.data_shards,
            parity_shards: coding.parity_shards,
            tolerated_failures: coding.tolerated_failures,
            stored_bytes: coding.stored_bytes,
            saved_bytes: coding.saved_bytes,
            shards: coding.shards.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        })
    }
}

impl From<ShardStatus> for v1::ShardStatus {
    fn from(shard: ShardStatus) -> Self {
        Self {
            address: shard.address,
            host: shard.host,
            size_bytes: shard.size_bytes,
            problem: shard.problem,
            rebuilding_on: shard.rebuilding_on,
            server: shard.server.to_wire(),
        }
    }
}

impl TryFrom<v1::ShardStatus> for ShardStatus {
    type Error = ConvertError;

    fn try_from(shard: v1::ShardStatus) -> Result<Self, ConvertError> {
        Ok(Self {
            address: shard.address,
            host: shard.host,
            size_bytes: shard.size_bytes,
            problem: shard.problem,
            rebuilding_on: shard.rebuilding_on,
            server: NodeId::from_wire("shard_status.server", &shard.server)?,
        })
    }
}
