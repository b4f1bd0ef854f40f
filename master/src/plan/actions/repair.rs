//! The result of planning a [repair](crate::plan::repair()).

use hay_common::ids::NodeId;
use hay_common::limits::REPLICAS_MAX;

/// One backfill in a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairStep {
    /// The server that copies the needles.
    pub target: NodeId,
    /// The member that it replaces.
    pub replaces: Option<NodeId>,
    /// Whether the target is already a member, whose replica catches up or is rebuilt.
    pub in_place: bool,
    /// Whether the backfill is already in progress.
    pub running: bool,
    /// What has prevented it from finishing so far.
    pub problem: Option<String>,
}

/// A backfill that is cancelled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cancelled {
    /// The backfill's target.
    pub target: NodeId,
    /// Human-readable reason.
    pub reason: String,
    /// Whether the target remains a member, because it was one before the backfill.
    pub remains_member: bool,
}

/// A repair plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Repair {
    /// Backfills to cancel first.
    pub cancel: Vec<Cancelled>,
    /// Backfills to start or continue.
    pub steps: Vec<RepairStep>,
    /// Current number of complete replicas.
    pub complete_replicas: usize,
    pub target_replicas: usize,
    /// Whether every available replica may be missing needles.
    pub all_incomplete: bool,
}

/// Why a volume cannot be repaired now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Irreparable {
    /// There is no such volume.
    #[error("there is no such volume")]
    Unknown,
    /// Some members have not created it yet.
    #[error("the volume is still being created and holds no data")]
    NotOpened,
    /// It is still writable, or its seal is incomplete.
    #[error(
        "the volume is not sealed; it is sealed automatically when a server fails or a replica is \
         incomplete"
    )]
    NotSealed,
    /// No replica is available to copy from.
    #[error(
        "no server that holds the volume is available; restart one first, or, if its disks are lost, run `hay \
         volume abandon ID`"
    )]
    NoSource,
    /// No server can take a new replica.
    #[error("no volume server has enough space above its free-space reserve for another replica")]
    NoTarget,
    /// A replica is replaced by adding another first, and the volume can have no more members.
    #[error(
        "it has {REPLICAS_MAX} replicas, so none can be added; lower the count with `hay volume set-replicas`, and \
         raise it again afterwards"
    )]
    TooManyMembers,
    /// The servers that could take a replica hold other data under the same id.
    #[error(
        "the volume servers with enough space already hold other data under this volume id; merge it first \
         with `hay cluster adopt-volumes --merge`"
    )]
    ConflictingData,
    /// The server declared lost is reporting a usable replica.
    #[error(
        "that volume server is responding and its replica is readable, so it need not be abandoned; the \
         other replicas will copy from it"
    )]
    ReplicaAvailable,
    /// No server has this id or address.
    #[error("no volume server has the id or address given as lost; see `hay cluster status`")]
    UnknownServer,
    /// A member may be alive but has not sent a full report yet.
    #[error("one of its volume servers has not reported its volumes yet; try again in ten seconds")]
    ReportPending,
    /// Several members have this address.
    #[error(
        "several of its volume servers have that address; specify the lost one by its id (see `hay volume \
         show`)"
    )]
    AmbiguousAddress,
}
