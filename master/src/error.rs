//! Error types of the master.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_VOLUMES_MAX, RPC_BATCH_ITEMS_MAX, VOLUMES_AVOIDED_MAX};
use hay_common::prefixed::EncodeError;
use hay_common::space::describe_full;
use hay_consensus::{ProposeError, ReadError};

use crate::format::size_class_name;
use crate::limits::{REDUCED_REPLICAS_MIN, SHORTAGE_SERVERS_MAX};
use crate::plan::{Irreparable, Shortage};
use crate::state::{DecodeError, Rejection};

/// Why a master failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The Raft group failed to start.
    #[error("cannot start the masters' Raft group")]
    Group(#[from] hay_consensus::StartError),
    /// The initial configuration could not be recorded.
    #[error("cannot record the cluster configuration")]
    Configure(#[from] ChangeError),
    #[error("cannot read random bytes from the system")]
    Random(#[source] std::io::Error),
}

impl StartError {
    /// Describes the damage, if the master's files are damaged beyond local repair.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Group(error) => error.damage(),
            Self::Configure(_) | Self::Random(_) => None,
        }
    }
}

/// Why a change to the masters' state failed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The Raft group rejected the proposal or stopped.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The command could not be encoded.
    #[error("the command could not be encoded")]
    Encode(#[from] EncodeError),
    /// The state machine's reply could not be decoded.
    #[error("cannot decode the reply of the masters' state machine")]
    DecodeReply(#[from] DecodeError),
    /// The state machine rejected the command.
    #[error(transparent)]
    Refused(#[from] Rejection),
}

/// Why a heartbeat stream was closed.
#[derive(Debug, thiserror::Error)]
pub enum HeartbeatError {
    /// This master is not the leader.
    #[error("this master is not the leader; only the leader accepts heartbeats")]
    NotLeader,
    /// The server belongs to another cluster.
    #[error(
        "the volume server belongs to cluster {0}, which is not this master's; check its master addresses \
         and its directory"
    )]
    WrongCluster(ClusterId),
    /// The report's node id differs from the caller's credential.
    #[error("the caller authenticated as {peer} but reports as {node}")]
    WrongNode {
        /// The id in the credential.
        peer: NodeId,
        /// The id in the report.
        node: NodeId,
    },
    /// The server changed its id within one stream.
    #[error("a heartbeat stream serves one volume server; open another for {0}")]
    SecondNode(NodeId),
    /// Another process with the same id is already reporting.
    #[error(
        "volume server {node} is already reporting from {address}, so two processes have the same id; if \
         one directory is a copy of the other, stop that process and give it an empty directory"
    )]
    DuplicateId {
        /// The duplicate id.
        node: NodeId,
        /// The address of the process that connected first.
        address: String,
    },
    /// The report lists too many volumes.
    #[error("the report lists {0} volumes; the limit is {HEARTBEAT_VOLUMES_MAX}")]
    TooMany(usize),
    /// A newer stream from the same server has replaced this one.
    #[error("a newer heartbeat stream from this volume server has replaced this one")]
    Replaced,
    /// The server could not be registered.
    #[error("the volume server could not be registered")]
    Register(#[from] ChangeError),
}

impl From<HeartbeatError> for Failure {
    fn from(error: HeartbeatError) -> Self {
        let code = match &error {
            HeartbeatError::NotLeader => ErrorCode::NotLeader,
            HeartbeatError::WrongNode { .. } | HeartbeatError::DuplicateId { .. } => ErrorCode::Forbidden,
            HeartbeatError::WrongCluster(_) | HeartbeatError::SecondNode(_) | HeartbeatError::TooMany(_) => {
                ErrorCode::InvalidArgument
            }
            HeartbeatError::Replaced => ErrorCode::Unavailable,
            HeartbeatError::Register(ChangeError::Refused(_)) => ErrorCode::InvalidArgument,
            HeartbeatError::Register(_) => ErrorCode::Unavailable,
        };
        let reason =
            std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Failure::new(code, format!("{error}{reason}"))
    }
}

/// Why no write lease was granted.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// This master is not the leader.
    #[error("this master is not the leader; only the leader grants write leases")]
    NotLeader,
    /// The `avoid` list is too long.
    #[error("the request lists {0} volumes to avoid; the limit is {VOLUMES_AVOIDED_MAX}")]
    TooMany(usize),
    /// No volume is writable.
    #[error("{}", describe_shortage(.0))]
    NoWritableVolume(Shortage),
}

/// Explains to operators why no writable volume is available.
pub(crate) fn describe_shortage(shortage: &Shortage) -> String {
    match shortage {
        Shortage::NoServers => "no volume server has reported yet".to_owned(),
        Shortage::Unreported(server) => format!("volume server {server} has not reported to this master yet"),
        Shortage::TooFew { tier, available, required, down, replicas_min } => {
            let tier = if tier.is_empty() { String::new() } else { format!(" of tier {tier}") };
            format!(
                "a new volume needs {required} volume servers{tier}, but only {available} can take one; {}",
                advise_on_too_few(*available, down, *replicas_min)
            )
        }
        Shortage::NoSpace { with_space, required, server, free_bytes, reserve_bytes } => {
            let full = describe_full(&format!("volume server {server}"), *free_bytes, *reserve_bytes);
            format!("too few volume servers have space for a new volume ({with_space} of {required}); {full}")
        }
        Shortage::Demoting => {
            "the hot and warm tiers are full; writes resume as volumes move to the cold tier".to_owned()
        }
        Shortage::Failing { size, wait, reason } => format!(
            "no volume for {} contents is writable because replication between volume servers fails; \
             {reason}. New volumes will be created in {} s",
            size_class_name(*size),
            wait.as_secs() + 1
        ),
        Shortage::Pending(size) => {
            format!(
                "no volume for {} contents is writable yet; new volumes are being created",
                size_class_name(*size)
            )
        }
    }
}

fn advise_on_too_few(available: usize, down: &[String], replicas_min: Option<u8>) -> String {
    if down.is_empty() {
        return "start more servers or lower --replicas on the masters (`hay cluster status` shows why a server \
                gets no new volumes)"
            .to_owned();
    }
    let named = down.get(..SHORTAGE_SERVERS_MAX).unwrap_or(down).join(", ");
    let others = if down.len() > SHORTAGE_SERVERS_MAX { " and others" } else { "" };
    let alternative = match replicas_min {
        Some(count) => format!("; --replicas-min needs {count} separate hosts with free space"),
        None if available >= usize::from(REDUCED_REPLICAS_MIN) => format!(
            ". To keep writing during such an outage, set --replicas-min {available} on the masters; it takes \
             effect once all masters are running"
        ),
        None => ", or lower --replicas on the masters".to_owned(),
    };
    format!("down: {named}{others}. Start or replace the missing servers{alternative}")
}

impl From<LeaseError> for Failure {
    fn from(error: LeaseError) -> Self {
        let code = match &error {
            LeaseError::NotLeader => ErrorCode::NotLeader,
            LeaseError::TooMany(_) => ErrorCode::InvalidArgument,
            LeaseError::NoWritableVolume(Shortage::NoSpace { .. }) => ErrorCode::StorageFull,
            // After `unavailable`, the caller would ask the other masters, and keep only their `not_leader`.
            LeaseError::NoWritableVolume(Shortage::TooFew { .. }) => ErrorCode::VolumeNotWritable,
            LeaseError::NoWritableVolume(_) => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}

/// Why a repair was not started.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// This master is not the leader.
    #[error("this master is not the leader; only the leader repairs volumes")]
    NotLeader,
    /// The volume cannot be repaired in its current state.
    #[error("volume {0} cannot be repaired: {1}")]
    Irreparable(VolumeId, Irreparable),
    /// No lost shard of the volume can be rebuilt now.
    #[error("volume {0} cannot be repaired: {1}")]
    Shards(VolumeId, String),
    /// The map change that starts the repair failed.
    #[error("cannot start the repair")]
    Change(#[from] ChangeError),
}

impl From<RepairError> for Failure {
    fn from(error: RepairError) -> Self {
        let code = match &error {
            RepairError::Shards(..) => ErrorCode::PreconditionFailed,
            RepairError::NotLeader => ErrorCode::NotLeader,
            RepairError::Irreparable(_, Irreparable::Unknown) => ErrorCode::NotFound,
            // An identical retry would be rejected again.
            RepairError::Irreparable(
                _,
                Irreparable::NotSealed
                | Irreparable::NotOpened
                | Irreparable::UnknownServer
                | Irreparable::ReplicaAvailable
                | Irreparable::AmbiguousAddress,
            ) => ErrorCode::PreconditionFailed,
            RepairError::Irreparable(..) | RepairError::Change(_) => ErrorCode::Unavailable,
        };
        let reason =
            std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Failure::new(code, format!("{error}{reason}"))
    }
}

/// Why a read of the volume map failed.
#[derive(Debug, thiserror::Error)]
pub enum MapError {
    /// The linearizable read could not be confirmed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Only the leader can answer this query.
    #[error("this master is not the leader; only the leader tracks the health of volumes")]
    NotLeader,
    /// This master's map is still empty.
    #[error("this master's volume map is still empty")]
    Empty,
    /// The request names too many volumes.
    #[error("the request lists {0} volumes; the limit is {RPC_BATCH_ITEMS_MAX}")]
    TooMany(usize),
}

impl From<MapError> for Failure {
    fn from(error: MapError) -> Self {
        match error {
            MapError::Read(error) => error.into(),
            MapError::NotLeader => Failure::new(ErrorCode::NotLeader, error.to_string()),
            MapError::Empty => Failure::new(ErrorCode::Unavailable, error.to_string()),
            MapError::TooMany(_) => Failure::new(ErrorCode::InvalidArgument, error.to_string()),
        }
    }
}
