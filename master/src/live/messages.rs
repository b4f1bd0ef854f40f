//! The messages of a heartbeat stream: reports from a volume server, and commands to it.

use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};

use crate::state::{Node, Part, Peer};

/// One volume as one server reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReport {
    /// Which volume.
    pub id: VolumeId,
    /// The highest epoch that the server has seen for it.
    pub epoch: Epoch,
    /// Which contents it takes.
    pub class: SizeClass,
    /// Whether it takes appends there.
    pub state: VolumeState,
    /// Why it takes none although it is not sealed.
    pub read_only_reason: Option<String>,
    /// Bytes of the file.
    pub size_bytes: u64,
    /// Needles in it.
    pub needles: u64,
    /// Bytes that compaction would free.
    pub garbage_bytes: u64,
    /// It is not whole there yet.
    pub filling: bool,
    /// It may have lost needles there.
    pub incomplete: bool,
    /// What keeps it from being filled, or what the fill could not get.
    pub fill_problem: Option<String>,
    /// How often in a row the server itself failed to fill it.
    pub fill_failures: u32,
    /// The replica that did not take an append.
    pub failed_replica: Option<NodeId>,
    /// Needles that are damaged there and not deleted.
    pub damaged: u32,
    /// Where the first of them is in the server's file.
    pub first_damaged: u64,
    /// When all of it was last read through, in milliseconds since 1970; 0: never.
    pub scrubbed_ms: u64,
    /// A sum over the names of its needles, of a sealed volume.
    pub names: Option<u64>,
    /// Since when that is so, on the leader's clock: entered as the report is taken in.
    pub names_since: Duration,
}

/// One heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Whether `volumes` are all that the server has.
    pub full: bool,
    /// Which server.
    pub node: NodeId,
    /// What it says of itself.
    pub info: Node,
    /// What changed.
    pub volumes: Vec<VolumeReport>,
    /// What is gone.
    pub removed: Vec<VolumeId>,
    /// Free on its disk.
    pub free_bytes: u64,
    /// Of that, what it leaves free.
    pub reserve_bytes: u64,
    /// The whole.
    pub total_bytes: u64,
    /// Over all that it has.
    pub digest: u64,
    /// Counts up.
    pub sequence: u64,
    /// Whether more of the same full report follows.
    pub partial: bool,
    /// The run of the server; `None` where it does not say.
    pub instance: Option<u128>,
}

/// What the map says of a volume that a server has reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confirmed {
    /// Which.
    pub volume: VolumeId,
    /// Its epoch.
    pub epoch: Epoch,
    /// Whether it takes appends.
    pub state: VolumeState,
    /// What the server holds of it; `None`: it is no member.
    pub part: Option<Part>,
    /// There is no such volume any more: nothing was acknowledged in it.
    pub gone: bool,
    /// The whole replicas, the primary first.
    pub members: Vec<Peer>,
    /// The map's version that says so.
    pub changed: u64,
}

/// What goes down to a volume server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Down {
    /// Create a volume, durably, then report it.
    Create {
        /// Which.
        volume: VolumeId,
        /// Its epoch.
        epoch: Epoch,
        /// Which contents it takes.
        class: SizeClass,
        /// The servers that get it, the primary first.
        members: Vec<Peer>,
    },
    /// What the map says of volumes that the server has.
    Confirm(Vec<Confirmed>),
    /// Copy what is lacking of a sealed volume, durably, then report it.
    Fill {
        /// Which.
        volume: VolumeId,
        /// Its epoch.
        epoch: Epoch,
        /// Which contents it takes.
        class: SizeClass,
        /// Who holds it whole.
        sources: Vec<Peer>,
        /// Who will be its members.
        members: Vec<Peer>,
        /// How large it will be.
        size_bytes: u64,
        /// Whether each of them may have what no other has.
        mixed: bool,
    },
    /// Take the higher epoch, durably, and no further appends.
    Seal {
        /// Which.
        volume: VolumeId,
        /// The epoch.
        epoch: Epoch,
    },
    /// Report everything.
    FullReport,
    /// A report was taken in.
    Acknowledge {
        /// Which.
        sequence: u64,
    },
}
