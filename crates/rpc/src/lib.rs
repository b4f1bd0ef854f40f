//! Messages, transport, authentication and limits of internal calls. The messages are generated from the definitions in
//! `proto/`. A *binding* is the way a call reaches its service: in process, or over gRPC. Both pass through the same
//! middleware.
//!
//! An in-process call runs on the caller's task, so dropping the caller drops the handler at its next await.
//! A handler must therefore never hold a partial commit in its own future. Work that must be atomic belongs
//! to a task that the service owns, and the handler only awaits the result.

pub mod api;
mod appends;
mod bindings;
mod call_metrics;
mod cluster_key;
mod codec;
#[cfg(test)]
mod conformance;
mod context;
pub mod convert;
pub mod credential;
pub mod dial;
mod gate;
mod guard;
mod in_process;
mod layer;
pub mod lease;
mod limits;
mod multiplex;
mod parts;
pub mod permissions;
pub mod protocol;
mod read_only;
mod reads;
pub mod rotation;
pub mod secrets;
mod sign;
mod status;
mod stopwatch;
pub mod tls;
mod token_cache;
pub mod traces;
pub mod transport;
mod unary;
mod unavailable;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use futures::Stream;
use hay_common::ids::NodeId;

use tonic::Status;

use crate::v1::filer_server::Filer;
use crate::v1::master_server::Master;
use crate::v1::raft_server::Raft;
use crate::v1::volume_server::Volume;
use crate::v1::{HeartbeatCommand, RaftSnapshotAck, ReadPart, VolumeMapReply};

pub use crate::limits::{MESSAGE_BYTES_MAX, RPC_FILER_CALLS_MAX};
pub use bindings::{
    RemoteFiler, RemoteMaster, RemoteRaft, RemoteVolume, Rpc, direct_filer, direct_master, direct_raft,
    direct_volume, remote_filer, remote_master, remote_raft, remote_volume, serve_filer, serve_master,
    serve_raft, serve_volume,
};
pub use codec::SizedCodec;
pub use context::{RequestContext, RequestId, request_id, with_request_id};
pub use gate::Gate;
pub use guard::Guard;
pub use in_process::in_process;
pub use layer::{CallScope, Layer, Layered, Payload};
pub use multiplex::use_own_stream;
pub use read_only::ReadOnly;
pub use sign::{ClientLayer, Credentials, set_timeout};
pub use status::{CODE_KEY, LEADER_KEY, leader_of, to_failure, to_status, with_leader};
pub use stopwatch::{Phase, PhaseGuard, PhaseTimes, Stopwatch};
pub use unary::UnaryChannel;
pub use unavailable::Unavailable;

/// A request extension that asks a filer to answer a read as a follower. Only an in-process call can carry it.
#[derive(Debug, Clone, Copy)]
pub struct AsFollower;

/// Generated messages and service traits. Use them only in a crate's `grpc` module.
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::large_futures,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("haystore.v1");
}

/// The stream type that handlers return.
pub type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A volume service, in process or remote.
pub type DynVolume = Arc<dyn Volume<ReadStream = BoxStream<ReadPart>>>;
/// A filer service, in process or remote.
pub type DynFiler = Arc<dyn Filer>;
/// A master service, in process or remote.
pub type DynMaster = Arc<
    dyn Master<
            HeartbeatStream = BoxStream<HeartbeatCommand>,
            WatchVolumeMapStream = BoxStream<VolumeMapReply>,
        >,
>;

/// The Raft service of a process's groups, in process or remote.
pub type DynRaft = Arc<dyn Raft<InstallSnapshotStream = BoxStream<RaftSnapshotAck>>>;

/// A cluster component's role, which determines the methods that it may call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// Holds the volume map.
    Master,
    /// Holds needles.
    VolumeServer,
    /// Holds metadata.
    Filer,
    /// Serves HTTP and acts for principals.
    Gateway,
    /// An operator's tool.
    Admin,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Master => "master",
            Self::VolumeServer => "volume server",
            Self::Filer => "filer",
            Self::Gateway => "gateway",
            Self::Admin => "admin tool",
        })
    }
}

/// The authenticated caller, stored as a request extension. The client layer inserts it for in-process calls,
/// and the server layer after verifying a credential. Extensions are never sent over the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Peer {
    pub role: Role,
    pub node: NodeId,
}
