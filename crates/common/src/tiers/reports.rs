//! What masters and volume servers exchange about tiers on the heartbeat stream.

use std::time::Duration;

use super::{Heat, StripeId, StripeLayout};
use crate::ids::{Epoch, NodeId, VolumeId};

/// A volume server's tiering report. Counters start at zero when the server starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServerTiering {
    /// Identifies the process, which runs one volume server per tier directory. 0 if it runs only this one.
    pub process: u128,
    /// Whether the process has tier settings.
    pub configured: bool,
    /// Whether the directory was removed from the configuration, so that its volumes must move elsewhere.
    pub draining: bool,
    /// Free space above the reserve that a new volume needs, if not the default.
    pub headroom_bytes: Option<u64>,
    /// Reads by clients, excluding `promoted_reads`.
    pub reads: u64,
    /// Reads of this server's needles that were served from their promoted copies in the hot tier.
    pub promoted_reads: u64,
    /// Size of the process's promoted copies. Only the hot server reports this and the capacity.
    pub promoted_bytes: u64,
    pub promoted_capacity_bytes: u64,
    /// The part of `max_size` that is kept for promoted copies, and is missing from the reported disk size. 0 if
    /// the directory has no `max_size`.
    pub promoted_reserved_bytes: u64,
    /// Bytes copied to this server by volume moves.
    pub moved_bytes: u64,
    pub bucket_requests: u64,
    pub bucket_problem: Option<String>,
    /// The server has just started, and does not know yet whether its objects are in the bucket.
    pub is_checking_bucket: bool,
    /// A setting of the bucket that an operator should know of, although the bucket works.
    pub bucket_warning: Option<String>,
    /// Another directory holds this server's claim on the bucket, so this one is a copy.
    pub has_lost_claim: bool,
    /// Some objects cannot be read until they are restored, so more data must not be sent to the bucket.
    pub has_archived_objects: bool,
    /// Whether the server may be given shards: its process has erasure coding on, or still holds coded data.
    pub accepts_shards: bool,
    pub disks: DiskReport,
    /// The server's directory, if its file system is read-only.
    pub read_only_dir: Option<String>,
    /// The device number of that file system. It can be compared only within a process.
    pub device: Option<u64>,
    /// Zero if the server's release does not measure them.
    pub syncs: crate::disk::SyncTimes,
    /// How far scrubbing has fallen behind, if it has.
    pub scrub_warning: Option<String>,
}

/// What a process knows about its other directories. Each of its servers reports this.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskReport {
    /// Some directories are still being opened, so their silence is no failure.
    pub is_opening: bool,
    pub failed: Vec<FailedDisk>,
    /// The servers whose directories now belong to new, empty servers.
    pub replaced: Vec<NodeId>,
}

/// A directory that is out of service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedDisk {
    /// The server that last ran in it, if known.
    pub node: Option<NodeId>,
    pub dir: String,
    /// The cause and the next step.
    pub reason: String,
}

/// A server's report about one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeTiering {
    pub heat: Heat,
    /// Present if the volume's data is in the bucket or in shards, and the server has examined it.
    pub bucket: Option<BucketUse>,
    /// The stripe to which the stubs of a coded volume point, once the server has examined them.
    pub stripe: Option<StripeId>,
}

/// A volume's data in the bucket or in shards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketUse {
    /// Bytes that belong to needles that are not deleted. After a delete, an upper bound until the next audit.
    pub live_bytes: u64,
    /// Total size of the volume's objects.
    pub stored_bytes: u64,
    /// Names the objects that cannot be read, the cause and the next step.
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

/// Options for copying a replica as part of a move. Unlike a repair, such a copy must get every needle of
/// every source replica, and is verified by reading it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoveOptions {
    pub bytes_per_s: u64,
    /// The heat that the new replica starts with.
    pub heat: Heat,
}

/// Identifies a master's command to delete the data that a move left at the old location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cleanup {
    pub kind: CleanupKind,
    pub volume: VolumeId,
    pub epoch: Epoch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CleanupKind {
    /// Delete the local replica, which was removed from the volume in the command's epoch.
    Release,
    /// Delete the volume's objects in the bucket, up to the command's epoch.
    Purge,
    /// Copy the missing needles from old data, so that the masters can delete it.
    Salvage,
}

/// Old data of a volume, from which a member copies the needles that it lacks. With `is_forced`, an operator has
/// given up the parts that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SalvageSource {
    /// The stale file of a former member.
    File { node: NodeId, address: String, needles: u64, is_forced: bool },
    /// The shards of a stripe that is not in use. With fewer than K, only the data shards among them are read.
    Shards { layout: StripeLayout, is_forced: bool },
}
