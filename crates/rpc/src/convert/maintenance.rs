//! Conversions of the types in `hay_common::maintenance`.

use hay_common::ids::NodeId;
use hay_common::maintenance::{
    Balance, Drain, MaintenanceStatus, MaintenanceWindow, RepairProgress, ReplicaChange,
};
use hay_common::tiers::Job;

use super::{ConvertError, WireId};
use crate::v1;

/// Parses a replica count.
pub fn replica_count(field: &'static str, value: u32) -> Result<u8, ConvertError> {
    u8::try_from(value).map_err(|_| ConvertError::Unknown { field, value: value.into() })
}

impl From<Drain> for v1::Drain {
    fn from(Drain { dry_run, node, address, draining, volumes, bytes, problem }: Drain) -> Self {
        Self { dry_run, node: node.to_wire(), address, draining, volumes, bytes, problem }
    }
}

impl TryFrom<v1::Drain> for Drain {
    type Error = ConvertError;

    fn try_from(drain: v1::Drain) -> Result<Self, ConvertError> {
        let v1::Drain { dry_run, node, address, draining, volumes, bytes, problem } = drain;
        let node = NodeId::from_wire("drain.node", &node)?;
        Ok(Self { dry_run, node, address, draining, volumes, bytes, problem })
    }
}

impl From<MaintenanceWindow> for v1::MaintenanceWindow {
    fn from(MaintenanceWindow { remaining_ms }: MaintenanceWindow) -> Self {
        Self { remaining_ms }
    }
}

impl From<v1::MaintenanceWindow> for MaintenanceWindow {
    fn from(v1::MaintenanceWindow { remaining_ms }: v1::MaintenanceWindow) -> Self {
        Self { remaining_ms }
    }
}

impl From<Balance> for v1::Balance {
    fn from(Balance { dry_run, active, moves, more, problem }: Balance) -> Self {
        Self { dry_run, active, moves: moves.into_iter().map(Into::into).collect(), more, problem }
    }
}

impl TryFrom<v1::Balance> for Balance {
    type Error = ConvertError;

    fn try_from(balance: v1::Balance) -> Result<Self, ConvertError> {
        let v1::Balance { dry_run, active, moves, more, problem } = balance;
        let moves = moves.into_iter().map(Job::try_from).collect::<Result<_, _>>()?;
        Ok(Self { dry_run, active, moves, more, problem })
    }
}

impl From<ReplicaChange> for v1::ReplicaChange {
    fn from(ReplicaChange { dry_run, replicas, volumes, copy_bytes, freed_bytes }: ReplicaChange) -> Self {
        Self { dry_run, replicas: replicas.into(), volumes, copy_bytes, freed_bytes }
    }
}

impl TryFrom<v1::ReplicaChange> for ReplicaChange {
    type Error = ConvertError;

    fn try_from(change: v1::ReplicaChange) -> Result<Self, ConvertError> {
        let v1::ReplicaChange { dry_run, replicas, volumes, copy_bytes, freed_bytes } = change;
        let replicas = replica_count("replica_change.replicas", replicas)?;
        Ok(Self { dry_run, replicas, volumes, copy_bytes, freed_bytes })
    }
}

impl From<RepairProgress> for v1::RepairProgress {
    fn from(progress: RepairProgress) -> Self {
        let RepairProgress {
            automatic,
            running,
            waiting,
            done_bytes,
            remaining_bytes,
            starts_in_ms,
            problem,
        } = progress;
        Self { automatic, running, waiting, done_bytes, remaining_bytes, starts_in_ms, problem }
    }
}

impl From<v1::RepairProgress> for RepairProgress {
    fn from(progress: v1::RepairProgress) -> Self {
        let v1::RepairProgress {
            automatic,
            running,
            waiting,
            done_bytes,
            remaining_bytes,
            starts_in_ms,
            problem,
        } = progress;
        Self { automatic, running, waiting, done_bytes, remaining_bytes, starts_in_ms, problem }
    }
}

impl From<MaintenanceStatus> for v1::MaintenanceStatus {
    fn from(status: MaintenanceStatus) -> Self {
        Self {
            repair: Some(status.repair.into()),
            window: Some(status.window.into()),
            drains: status.drains.into_iter().map(Into::into).collect(),
            balancing: status.balancing,
            surplus_volumes: status.surplus_volumes,
        }
    }
}

impl TryFrom<v1::MaintenanceStatus> for MaintenanceStatus {
    type Error = ConvertError;

    fn try_from(status: v1::MaintenanceStatus) -> Result<Self, ConvertError> {
        Ok(Self {
            repair: status.repair.unwrap_or_default().into(),
            window: status.window.unwrap_or_default().into(),
            drains: status.drains.into_iter().map(Drain::try_from).collect::<Result<_, _>>()?,
            balancing: status.balancing,
            surplus_volumes: status.surplus_volumes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_round_trips() {
        let drain = Drain {
            dry_run: false,
            node: NodeId::from_random(7),
            address: "a:1".to_owned(),
            draining: true,
            volumes: 1,
            bytes: 2,
            problem: Some("no space".to_owned()),
        };
        let repair = RepairProgress {
            automatic: true,
            running: 3,
            waiting: 4,
            done_bytes: 5,
            remaining_bytes: 6,
            starts_in_ms: Some(0),
            problem: None,
        };
        let window = MaintenanceWindow { remaining_ms: Some(8) };
        let status =
            MaintenanceStatus { repair, window, drains: vec![drain], balancing: true, surplus_volumes: 9 };
        assert_eq!(v1::MaintenanceStatus::from(status.clone()).try_into(), Ok(status));
    }

    #[test]
    fn replica_count_is_not_truncated() {
        assert_eq!(replica_count("count", 2), Ok(2));
        assert_eq!(replica_count("count", 257), Err(ConvertError::Unknown { field: "count", value: 257 }));
    }
}
