//! The commands that change the state, and their log encoding: a format byte, then postcard.
//!
//! The format byte depends on the command, not on the software version. A new kind gets the next format,
//! and existing kinds keep theirs. Masters of different releases therefore interoperate until a new command
//! is used. A master that meets an unknown format asks for an upgrade instead of reporting a corrupt log.

use bytes::Bytes;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_common::prefixed::{EncodeError, encode_after};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::coding::ShardStep;
use super::commit_marks::CommitMark;
use super::model::{Class, Configuration, MoveStep, Node};

/// The format of the original commands, and of outcomes, which never leave the process.
const FIRST_FORMAT: u8 = 1;
/// The format of maintenance commands.
const MAINTENANCE_FORMAT: u8 = 6;
/// The format of the commands that give up a volume or a lost member.
const LOSS_FORMAT: u8 = 7;
/// The format of the commands about hosts and shards.
const CODING_FORMAT: u8 = 8;
/// The format of [`Command::Revive`].
const REVIVAL_FORMAT: u8 = 9;
/// The format of the commands about reduced volumes.
const REDUCED_FORMAT: u8 = 10;
/// The format of [`Command::RecordCommitMarks`].
const COMMIT_MARKS_FORMAT: u8 = 11;
/// The format of [`MoveStep::CommitSole`].
const SOLE_FORMAT: u8 = 12;
/// The newest format.
pub(crate) const FORMAT: u8 = SOLE_FORMAT;

/// A volume to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewVolume {
    pub class: Class,
    /// Its members, primary first.
    pub nodes: Vec<NodeId>,
}

/// A change to the state. The proposer may have seen an older state, so each command rechecks its
/// preconditions when applied. Add new variants at the end, with the next format number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Sets the cluster configuration.
    Configure(Configuration),
    /// Registers a volume server or updates its details.
    Register {
        node: NodeId,
        /// Its address, location and tier.
        info: Node,
    },
    /// Assigns ids to new volumes and adds them to the map.
    Create(Vec<NewVolume>),
    /// Makes a volume writable once all members have created it.
    Opened {
        volume: VolumeId,
        /// The epoch that the members reported.
        epoch: Epoch,
    },
    /// Starts sealing a volume, which fences its writers.
    Seal {
        volume: VolumeId,
        /// The expected current epoch. A mismatch means that the seal already happened.
        epoch: Epoch,
        /// The highest epoch that a member has reported. The fencing epoch is this or `epoch + 1`, whichever
        /// is higher.
        fence: Epoch,
    },
    /// Completes a seal. One member has persisted the fencing epoch, and the others have too or are
    /// unavailable.
    Sealed {
        volume: VolumeId,
        /// The fencing epoch.
        epoch: Epoch,
    },
    /// Starts a backfill of a sealed volume. Raises the epoch, so that earlier reports can be recognised.
    ///
    /// The planner now uses [`Command::Backfill`] and [`Command::RepairInPlace`] instead. With this command,
    /// a target that is already a member stops being a replica. It is also refused while the only replica is
    /// being repaired in place.
    Repair {
        volume: VolumeId,
        /// The expected epoch. A mismatch means that the members changed after planning.
        epoch: Epoch,
        /// The server that copies the volume.
        target: NodeId,
        /// The member that the target replaces once it is complete.
        replaces: Option<NodeId>,
    },
    /// Finishes a complete backfill: the target has durably stored its sources' needles, and one source knew
    /// every needle.
    Backfilled {
        volume: VolumeId,
        /// The epoch that the target reported.
        epoch: Epoch,
        /// The backfill's target.
        target: NodeId,
    },
    /// Cancels a backfill. A new target leaves the volume. A member that was being repaired in place becomes
    /// an ordinary replica again and keeps its data.
    CancelBackfill {
        volume: VolumeId,
        /// The backfill's target.
        target: NodeId,
    },
    /// Starts an in-place repair, in which a member of a sealed volume catches up or is rebuilt. The member
    /// keeps serving reads. Raises the epoch, as [`Command::Repair`] does.
    RepairInPlace {
        volume: VolumeId,
        /// The expected epoch. A mismatch means that the members changed after planning.
        epoch: Epoch,
        /// The member to repair.
        target: NodeId,
    },
    /// Finishes a backfill whose target may still be missing needles. The target becomes a replica. The
    /// member that it was to replace stays, because it may hold those needles.
    PartlyBackfilled {
        volume: VolumeId,
        /// The epoch that the target reported.
        epoch: Epoch,
        /// The backfill's target.
        target: NodeId,
    },
    /// Drops a volume that was never opened. No writer knew of it, so it holds no data.
    Abandon { volume: VolumeId, epoch: Epoch },
    /// Drops a sealed volume that every member reports as empty. It has no acknowledged data, and the seal
    /// prevents any.
    Remove {
        volume: VolumeId,
        /// The expected epoch. A mismatch means that a repair or another change has started.
        epoch: Epoch,
    },
    /// Starts a backfill of a new replica. Unlike [`Command::Repair`], it is accepted while the only replica
    /// is being repaired in place; the backfill then starts when that repair ends.
    Backfill {
        volume: VolumeId,
        /// The expected epoch. A mismatch means that the members changed after planning.
        epoch: Epoch,
        /// The server that copies the volume.
        target: NodeId,
        /// The member that the target replaces once it is complete.
        replaces: Option<NodeId>,
    },
    /// Removes a volume server from the registry.
    Forget { node: NodeId },
    /// Skips all volume ids up to `upto`, plus a margin, because a server holds a volume that these masters
    /// never created.
    SkipIds {
        /// The highest reported id.
        upto: VolumeId,
    },
    /// Adds a volume that servers hold to the map, or adds replicas to a volume that was adopted earlier.
    Adopt {
        volume: VolumeId,
        /// The size class of its contents.
        size: SizeClass,
        /// Target number of replicas.
        replicas: u8,
        /// The highest reported epoch.
        epoch: Epoch,
        /// Whether a server has durably sealed it. If not, a seal is started.
        is_sealed: bool,
        /// The servers that hold it.
        nodes: Vec<NodeId>,
    },
    /// Forced recovery after quorum loss. The lost masters may have created, sealed and repaired volumes
    /// since this state, so ids and epochs skip past any that they may have assigned.
    ForceRecovery,
    /// Adds servers that hold data under a sealed volume's id as members.
    ///
    /// The planner now uses [`Command::AdoptUnreconciled`] instead. After this command, a repair could drop one of
    /// the new members before the others had copied its needles.
    Merge {
        volume: VolumeId,
        /// The highest epoch that the servers reported.
        epoch: Epoch,
        /// The servers to add.
        nodes: Vec<NodeId>,
    },
    /// Like [`Command::Adopt`], adds a volume or adds members to a sealed one, but for replicas that may
    /// belong to different volumes with the same id. The volume stays in [`crate::state::State::mixed`] until
    /// every member holds the needles of all.
    AdoptUnreconciled {
        volume: VolumeId,
        /// The size class of its contents.
        size: SizeClass,
        /// Target number of replicas. Used only if the volume is not in the map yet.
        replicas: u8,
        /// The highest reported epoch.
        epoch: Epoch,
        /// Whether a server has durably sealed it. If not, a seal is started.
        is_sealed: bool,
        /// The servers that hold it.
        nodes: Vec<NodeId>,
    },
    /// Clears the mixed mark of these volumes, whose members all hold the same needles in the given epochs.
    MarkReconciled(Vec<(VolumeId, Epoch)>),
    /// Removes a member that an operator has declared permanently lost from a mixed volume, although it may
    /// hold needles that no other has.
    RemoveLostMember {
        volume: VolumeId,
        /// The expected epoch. A mismatch means that the members changed after planning.
        epoch: Epoch,
        /// The lost member.
        node: NodeId,
    },
    /// A step of a move.
    Move { volume: VolumeId, step: MoveStep },
    /// Starts or cancels the drain of a server. This and the variants up to `ReleaseStale` are *maintenance
    /// commands*.
    SetDraining { node: NodeId, draining: bool },
    /// Sets the end of the maintenance window, in Unix milliseconds, or ends it.
    SetWindow { end_ms: Option<u64> },
    /// Starts or ends a balance that an operator requested.
    SetBalancing(bool),
    /// Sets the replica count for new volumes, overriding the masters' current `--replicas`.
    SetDefaultReplicas(u8),
    /// Sets the replica count of existing volumes. Their members change later.
    SetReplicas { replicas: u8, volumes: Vec<VolumeId> },
    /// Removes a member from a volume that has too many, and schedules the release of its replica. Raises the
    /// epoch.
    RemoveSurplus { volume: VolumeId, epoch: Epoch, node: NodeId },
    /// Schedules the release of a file that a non-member holds. Raises the epoch.
    ReleaseStale { volume: VolumeId, epoch: Epoch, node: NodeId },
    /// Drops a volume whose replicas are all lost, and deletes none of its files or objects.
    DropLost { volume: VolumeId, epoch: Epoch },
    /// Reduces a sealed volume to the members in `survivors`, and gives up the needles that none of them can read.
    AcceptLoss { volume: VolumeId, epoch: Epoch, survivors: Vec<NodeId> },
    /// Like [`Command::RemoveSurplus`], but for a dead member whose file is not known to be redundant. Schedules no
    /// release, so the file is stale if its server returns.
    RemoveLostSurplus { volume: VolumeId, epoch: Epoch, node: NodeId },
    /// Records a server's host.
    SetHost { node: NodeId, host: String },
    /// A change to the shards of a volume.
    Shard { volume: VolumeId, step: ShardStep },
    /// Returns a dropped volume to the map as sealed, so that its old data of up to `epoch` can be salvaged. Its one
    /// member counts as complete with whatever it gets, because the volume had no needles.
    Revive { volume: VolumeId, size: SizeClass, epoch: Epoch, node: NodeId },
    /// Sets the fewest members of a reduced volume, or forbids such volumes.
    SetReplicasMin(Option<u8>),
    /// Like [`Command::Create`], for volumes that start with fewer members than their replica count.
    CreateReduced(Vec<NewVolume>),
    /// Records a filer's latest commits to PostgreSQL.
    RecordCommitMarks(Vec<CommitMark>),
}

/// Why a command was rejected. A rejected command changes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("no such volume")]
    UnknownVolume,
    /// The volume server is not registered.
    #[error("no such volume server")]
    UnknownNode,
    /// The command is stale: it was already applied, or the volume's epoch or state has changed.
    #[error("the volume's epoch or state has changed")]
    Stale,
    /// The command would exceed a limit.
    #[error("a cluster limit has been reached")]
    Limit,
    /// An argument is invalid.
    #[error("invalid argument")]
    Invalid,
    /// The server is still a member of a volume.
    #[error("the volume server still has volumes")]
    InUse,
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command was applied.
    Done,
    /// Volumes were created with these ids.
    Created(Vec<VolumeId>),
    /// The command was rejected.
    Refused(Rejection),
}

/// Why a command or outcome could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A newer release wrote it.
    #[error("format {0} needs a newer release")]
    NewerVersion(u8),
    /// The bytes are invalid.
    #[error("malformed data")]
    Malformed,
}

fn encode<T: Serialize>(format: u8, value: &T) -> Result<Bytes, EncodeError> {
    encode_after(vec![format], value).map(Bytes::from)
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        None | Some((0, _)) => Err(DecodeError::Malformed),
        Some((format, _)) if *format > FORMAT => Err(DecodeError::NewerVersion(*format)),
        Some((_, body)) => match postcard::take_from_bytes(body) {
            Ok((value, [])) => Ok(value),
            _ => Err(DecodeError::Malformed),
        },
    }
}

impl Command {
    /// The format that introduced this command.
    fn format(&self) -> u8 {
        match self {
            Self::SkipIds { .. } | Self::Adopt { .. } | Self::ForceRecovery => 2,
            Self::Merge { .. } => 3,
            Self::AdoptUnreconciled { .. } | Self::MarkReconciled(_) | Self::RemoveLostMember { .. } => 4,
            Self::Move { step: MoveStep::Begin(goal), .. } if goal.reason.is_maintenance() => {
                MAINTENANCE_FORMAT
            }
            Self::Move { step: MoveStep::CommitSole { .. }, .. } => SOLE_FORMAT,
            Self::Move { .. } => 5,
            Self::SetDraining { .. }
            | Self::SetWindow { .. }
            | Self::SetBalancing(_)
            | Self::SetDefaultReplicas(_)
            | Self::SetReplicas { .. }
            | Self::RemoveSurplus { .. }
            | Self::ReleaseStale { .. } => MAINTENANCE_FORMAT,
            Self::DropLost { .. } | Self::AcceptLoss { .. } | Self::RemoveLostSurplus { .. } => LOSS_FORMAT,
            Self::SetHost { .. } | Self::Shard { .. } => CODING_FORMAT,
            Self::Revive { .. } => REVIVAL_FORMAT,
            Self::SetReplicasMin(_) | Self::CreateReduced(_) => REDUCED_FORMAT,
            Self::RecordCommitMarks(_) => COMMIT_MARKS_FORMAT,
            _ => FIRST_FORMAT,
        }
    }

    /// Whether only masters that support maintenance can apply this command.
    pub fn is_maintenance(&self) -> bool {
        self.format() == MAINTENANCE_FORMAT
    }

    /// Encodes the command for the log, in the format that introduced it.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encode(self.format(), self)
    }

    /// Decodes a command from the log.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

impl Outcome {
    /// Encodes the outcome as a state machine reply.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encode(FIRST_FORMAT, self)
    }

    /// Decodes a state machine reply.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}
