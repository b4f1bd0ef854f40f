//! The transport interface for messages between members. Processes use gRPC ([`crate::grpc`]); tests and
//! simulations use a [`crate::memory_network`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, MemberId};

use crate::storage::group_id::GroupId;

/// The type of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CallKind {
    /// Log entries or a heartbeat from the leader.
    Append,
    /// A candidate's vote request.
    Vote,
    /// Asks whether the receiver would vote for the sender.
    PreVote,
    /// A stopping leader asks the receiver to campaign immediately.
    TakeOver,
    /// Asks for the receiver's id and bootstrap state.
    Describe,
    /// Asks the receiver to promise to join the group that is being bootstrapped.
    Promise,
    /// A new member's request to join the group.
    Join,
    /// A request to the leader from a member that recovers from corrupt files.
    Rejoin,
    /// Starts a scrub of the receiver, or asks for its result or for the receiver's warnings.
    Scrub,
    /// Tests the link to the receiver.
    Probe,
    /// The same with a large request and reply.
    LargeProbe,
    /// Asks whether the receiver has the sender's vote, and for its commit index.
    ReadIndex,
    /// A note from a follower's application to the leader's.
    Note,
}

/// A message body with its sender and intended receiver. Any other receiver rejects it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    pub cluster: ClusterId,
    /// The name of the group.
    pub group: String,
    /// The sender's group id, or `None` if it does not have one yet.
    pub group_id: Option<GroupId>,
    pub from: MemberId,
    /// The intended receiver. `None` matches any member at the address.
    pub to: Option<MemberId>,
    /// Opaque to the transport.
    pub body: Bytes,
}

/// One message of a snapshot stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotPart {
    /// The first part. Identifies the sender and carries the snapshot's metadata.
    Begin(Envelope),
    /// A part of a file. The parts of one file are consecutive.
    File(FilePart),
    /// The last part. A stream that ends without it was interrupted.
    End(SnapshotEnd),
}

/// A part of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilePart {
    /// The file's relative path, with `/` as the separator.
    pub name: String,
    /// Byte offset of `data` in the file.
    pub offset: u64,
    /// At most 1 MiB.
    pub data: Bytes,
    /// CRC32C of `data`.
    pub crc: u32,
    /// Whether this is the file's last part.
    pub last: bool,
}

/// Totals that the receiver checks against the data it received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotEnd {
    /// Number of files.
    pub files: u64,
    /// Total size of all files.
    pub bytes: u64,
    /// CRC32C over each file's name, length and CRC32C.
    pub crc: u32,
}

/// An acknowledgement from the receiver of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotAck {
    /// The transfer is still in progress. Holds the number of bytes written.
    Progress(u64),
    /// The snapshot was installed or found to be obsolete. Holds the encoded response.
    Done(Bytes),
}

/// Why a request got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The connection failed or broke. The request may or may not have arrived.
    #[error("{0}")]
    Unreachable(String),
    /// No response arrived in time. The request may or may not have arrived.
    #[error("request timed out")]
    TimedOut,
    /// The request arrived and was rejected.
    #[error("{0}")]
    Refused(Failure),
}

impl From<Failure> for TransportError {
    fn from(failure: Failure) -> Self {
        match failure.code {
            ErrorCode::DeadlineExceeded => Self::TimedOut,
            ErrorCode::Unavailable => Self::Unreachable(failure.message),
            _ => Self::Refused(failure),
        }
    }
}

/// The outgoing parts of a snapshot. An error aborts the transfer.
pub type Parts = BoxStream<'static, io::Result<SnapshotPart>>;
/// The incoming parts of a snapshot.
pub type IncomingParts = BoxStream<'static, Result<SnapshotPart, TransportError>>;
/// The stream of acknowledgements from a snapshot's receiver.
pub type Acks = BoxStream<'static, Result<SnapshotAck, TransportError>>;

/// Sends messages to members by address. Implementations manage their own connections, so calls are cheap.
pub trait Transport: Send + Sync + 'static {
    /// Sends one request and returns the response.
    fn call(
        &self,
        address: &str,
        kind: CallKind,
        envelope: Envelope,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>>;

    /// Streams a snapshot and returns the receiver's acknowledgements.
    fn snapshot(&self, address: &str, parts: Parts) -> BoxFuture<'static, Result<Acks, TransportError>>;
}

pub type SharedTransport = Arc<dyn Transport>;

/// Transport for a single-member group. Every call fails.
pub(crate) struct NoTransport;

impl Transport for NoTransport {
    fn call(
        &self,
        address: &str,
        _kind: CallKind,
        _envelope: Envelope,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let reason = format!("cannot reach {address:?}: this server runs a single-member group");
        std::future::ready(Err(TransportError::Unreachable(reason))).boxed()
    }

    fn snapshot(&self, address: &str, _parts: Parts) -> BoxFuture<'static, Result<Acks, TransportError>> {
        let reason = format!("cannot reach {address:?}: this server runs a single-member group");
        std::future::ready(Err(TransportError::Unreachable(reason))).boxed()
    }
}
