//! What masters and volume servers exchange about tiers on the heartbeat stream.

use std::time::Duration;

use super::Heat;
use crate::ids::{Epoch, VolumeId};

/// A volume server's report. A server that sends one supports moves. Counters run from its start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerTiering {
    /// The same for all directories of one process. 0 if the process has only this one.
    pub process: u128,
    /// The process has tier settings.
    pub configured: bool,
    /// The directory is retired and must be emptied.
    pub draining: bool,
    /// Free space above the reserve that a new volume needs, if not the default.
    pub headroom_bytes: Option<u64>,
    /// Reads by clients, excluding `promoted_reads`.
    pub reads: u64,
    /// Reads of this server's needles that were served from promoted copies.
    pub promoted_reads: u64,
    /// Size of the process's promoted copies. Only the hot server reports this and the capacity.
    pub promoted_bytes: u64,
    pub promoted_capacity_bytes: u64,
    /// Bytes received by moves.
    pub moved_bytes: u64,
    pub bucket_requests: u64,
    pub bucket_problem: Option<String>,
}

/// A server's report about one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeTiering {
    pub heat: Heat,
    /// For a volume of stubs, once the server has examined it.
    pub bucket: Option<BucketUse>,
}

/// A volume's data in the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketUse {
    /// Bytes that live stubs refer to.
    pub live_bytes: u64,
    /// Total size of the volume's objects.
    pub stored_bytes: u64,
    /// Names an object that is missing or altered.
    pub problem: Option<String>,
}

/// The settings that volume servers get from the masters while tiering is automatic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeatSettings {
    pub promote_reads: u32,
    pub promote_window: Duration,
    pub check_every: Duration,
    pub move_bytes_per_s: u64,
}

/// Makes a fill part of a move: it must get every needle of every source, and is read back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveOptions {
    pub bytes_per_s: u64,
    /// The heat that the new replica starts with.
    pub heat: Heat,
}

/// Identifies an order to delete what a move has left behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cleanup {
    pub kind: CleanupKind,
    pub volume: VolumeId,
    pub epoch: Epoch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CleanupKind {
    /// Delete the local replica, which left the volume in the order's epoch.
    Release,
    /// Delete the volume's objects up to the order's epoch.
    Purge,
}
