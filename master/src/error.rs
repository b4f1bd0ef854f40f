//! Error types of the master.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_VOLUMES_MAX, RPC_BATCH_ITEMS_MAX, VOLUMES_AVOIDED_MAX};
use hay_common::model::SizeClass;
use hay_common::space::describe_full;
use hay_consensus::{ProposeError, ReadError};

use crate::plan::{Irreparable, Shortage};
use crate::state::{DecodeError, Refusal};

/// Why a master failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The Raft group failed to start.
    #[error("the masters' group did not start")]
    Group(#[from] hay_consensus::StartError),
    /// The initial configuration could not be recorded.
    #[error("the masters' configuration could not be set")]
    Configure(#[from] ChangeError),
}

/// Why a change to the masters' state failed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    /// The Raft group rejected the proposal or stopped.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The command could not be encoded.
    #[error("the command could not be encoded")]
    Encode(#[from] postcard::Error),
    /// The state machine's reply could not be decoded.
    #[error("the answer of the masters' state can't be read")]
    Answer(#[from] DecodeError),
    /// The state machine rejected the command.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Why a heartbeat stream was closed.
#[derive(Debug, thiserror::Error)]
pub enum HeartbeatError {
    /// This master is not the leader.
    #[error("this master does not lead; the leader takes the heartbeats")]
    NotLeader,
    /// The server belongs to another cluster.
    #[error(
        "the volume server belongs to cluster {0}, this master to another: give it the right address or directory"
    )]
    OtherCluster(ClusterId),
    /// The report's node id differs from the caller's credential.
    #[error("the caller is {peer}, but reports as {node}")]
    OtherNode {
        /// The id in the credential.
        peer: NodeId,
        /// The id in the report.
        node: NodeId,
    },
    /// The server changed its id within one stream.
    #[error("a heartbeat stream speaks for one volume server; open another for {0}")]
    SecondNode(NodeId),
    /// Another process with the same id is already reporting.
    #[error(
        "volume server {node} reports already, from {address}: two processes have one id; is a directory a copy of another's? \
         Stop one of them, and give it a directory of its own"
    )]
    Twin {
        /// The duplicate id.
        node: NodeId,
        /// The address of the process that connected first.
        address: String,
    },
    /// The report lists too many volumes.
    #[error("{0} volumes in one report; at most {HEARTBEAT_VOLUMES_MAX}")]
    TooMany(usize),
    /// A newer stream from the same server has replaced this one.
    #[error("another stream speaks for this volume server now")]
    Replaced,
    /// The server could not be registered.
    #[error("the volume server could not be registered")]
    Register(#[from] ChangeError),
}

impl From<HeartbeatError> for Failure {
    fn from(error: HeartbeatError) -> Self {
        let code = match &error {
            HeartbeatError::NotLeader => ErrorCode::NotLeader,
            HeartbeatError::OtherNode { .. } | HeartbeatError::Twin { .. } => ErrorCode::Forbidden,
            HeartbeatError::OtherCluster(_) | HeartbeatError::SecondNode(_) | HeartbeatError::TooMany(_) => {
                ErrorCode::InvalidArgument
            }
            HeartbeatError::Replaced => ErrorCode::Unavailable,
            HeartbeatError::Register(ChangeError::Refused(_)) => ErrorCode::InvalidArgument,
            HeartbeatError::Register(_) => ErrorCode::Unavailable,
        };
        let why = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Failure::new(code, format!("{error}{why}"))
    }
}

/// Why no write lease was granted.
#[derive(Debug, thiserror::Error)]
pub enum LeaseError {
    /// This master is not the leader.
    #[error("this master does not lead; the leader grants write leases")]
    NotLeader,
    /// The `avoid` list is too long.
    #[error("{0} volumes to avoid; at most {VOLUMES_AVOIDED_MAX}")]
    TooMany(usize),
    /// No volume is writable.
    #[error("{}", describe(.0))]
    Short(Shortage),
}

/// Explains to operators why no writable volume is available.
pub(crate) fn describe(shortage: &Shortage) -> String {
    match shortage {
        Shortage::NoServers => "no volume server has reported yet".to_owned(),
        Shortage::TooFew { tier, there, wanted } => {
            let tier = if tier.is_empty() { String::new() } else { format!(" of tier {tier}") };
            format!(
                "a new volume needs {wanted} volume servers{tier}, and {there} can take one: start more (`hay cluster status` \
                 says why others get none), or give the masters a lower --replicas"
            )
        }
        Shortage::NoRoom { roomy, wanted, server, free_bytes, reserve_bytes } => {
            let full = describe_full(&format!("volume server {server}"), *free_bytes, *reserve_bytes);
            format!("too few volume servers have space for a new volume ({roomy} of {wanted}); {full}")
        }
        Shortage::Demoting => {
            "the hot and warm tiers are full; writes resume as volumes move to the cold tier".to_owned()
        }
        Shortage::Failing { size, wait, reason } => format!(
            "no volume for {} contents can be written to: volume servers fail each other; {reason}. The next ones are made in \
             {} s",
            called(*size),
            wait.as_secs() + 1
        ),
        Shortage::NotYet(size) => {
            format!("no volume for {} contents can be written to; others are being made", called(*size))
        }
    }
}

fn called(size: SizeClass) -> &'static str {
    match size {
        SizeClass::Small => "small",
        SizeClass::Large => "large",
    }
}

impl From<LeaseError> for Failure {
    fn from(error: LeaseError) -> Self {
        let code = match &error {
            LeaseError::NotLeader => ErrorCode::NotLeader,
            LeaseError::TooMany(_) => ErrorCode::InvalidArgument,
            LeaseError::Short(Shortage::NoRoom { .. }) => ErrorCode::StorageFull,
            LeaseError::Short(_) => ErrorCode::Unavailable,
        };
        Failure::new(code, error.to_string())
    }
}

/// Why a repair was not started.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// This master is not the leader.
    #[error("this master does not lead; the leader repairs volumes")]
    NotLeader,
    /// The volume cannot be repaired in its current state.
    #[error("volume {0} can't be repaired: {1}")]
    Irreparable(VolumeId, Irreparable),
    /// The map change that starts the repair failed.
    #[error("the repair could not be begun")]
    Change(#[from] ChangeError),
}

impl From<RepairError> for Failure {
    fn from(error: RepairError) -> Self {
        let code = match &error {
            RepairError::NotLeader => ErrorCode::NotLeader,
            RepairError::Irreparable(_, Irreparable::Unknown) => ErrorCode::NotFound,
            // An identical retry would be rejected again.
            RepairError::Irreparable(
                _,
                Irreparable::NotSealed
                | Irreparable::NotOpened
                | Irreparable::NoServer
                | Irreparable::Needed
                | Irreparable::Several,
            ) => ErrorCode::PreconditionFailed,
            RepairError::Irreparable(..) | RepairError::Change(_) => ErrorCode::Unavailable,
        };
        let why = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Failure::new(code, format!("{error}{why}"))
    }
}

/// Why a read of the volume map failed.
#[derive(Debug, thiserror::Error)]
pub enum MapError {
    /// The linearizable read could not be confirmed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// Only the leader can answer this query.
    #[error("this master does not lead; the leader knows which volumes lack copies")]
    NotLeader,
    /// This master's map is still empty.
    #[error("this master knows of no volume yet")]
    Nothing,
    /// The request names too many volumes.
    #[error("{0} volumes asked for; at most {RPC_BATCH_ITEMS_MAX}")]
    TooMany(usize),
}

impl From<MapError> for Failure {
    fn from(error: MapError) -> Self {
        match error {
            MapError::Read(error) => error.into(),
            MapError::NotLeader => Failure::new(ErrorCode::NotLeader, error.to_string()),
            MapError::Nothing => Failure::new(ErrorCode::Unavailable, error.to_string()),
            MapError::TooMany(_) => Failure::new(ErrorCode::InvalidArgument, error.to_string()),
        }
    }
}
