//! Conversions between the transport types and their gRPC messages.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, MemberId};
use hay_rpc::v1;
use hay_rpc::v1::raft_snapshot_part::Part;
use hay_rpc::{to_failure, to_status};
use tonic::Status;

use crate::storage::group_id::GroupId;
use crate::transport::{Envelope, FilePart, SnapshotAck, SnapshotEnd, SnapshotPart, TransportError};

pub(super) fn encode_envelope(envelope: Envelope) -> v1::RaftEnvelope {
    let group_id = envelope.group_id.map(|id| id.0.to_be_bytes().to_vec()).unwrap_or_default();
    v1::RaftEnvelope {
        cluster: envelope.cluster.as_bytes().to_vec().into(),
        group: envelope.group,
        group_id: group_id.into(),
        from: envelope.from.0,
        to: envelope.to.map_or(0, |to| to.0),
        body: envelope.body,
    }
}

pub(super) fn decode_envelope(envelope: v1::RaftEnvelope) -> Result<Envelope, Status> {
    let group_id = match envelope.group_id.as_ref() {
        [] => None,
        bytes => Some(GroupId(u128::from_be_bytes(bytes.try_into().map_err(|_| malformed("group id"))?))),
    };
    Ok(Envelope {
        cluster: ClusterId::from_slice(&envelope.cluster).ok_or_else(|| malformed("cluster id"))?,
        group: envelope.group,
        group_id,
        from: MemberId(envelope.from),
        to: (envelope.to != 0).then_some(MemberId(envelope.to)),
        body: envelope.body,
    })
}

pub(super) fn encode_part(part: SnapshotPart) -> v1::RaftSnapshotPart {
    let part = match part {
        SnapshotPart::Begin(envelope) => Part::Begin(encode_envelope(envelope)),
        SnapshotPart::File(FilePart { name, offset, data, crc, last }) => {
            Part::File(v1::RaftFilePart { name, offset, data, crc, last })
        }
        SnapshotPart::End(SnapshotEnd { files, bytes, crc }) => {
            Part::End(v1::RaftSnapshotEnd { files, bytes, crc })
        }
    };
    v1::RaftSnapshotPart { part: Some(part) }
}

pub(super) fn decode_part(part: v1::RaftSnapshotPart) -> Result<SnapshotPart, Status> {
    Ok(match part.part.ok_or_else(|| malformed("snapshot part"))? {
        Part::Begin(envelope) => SnapshotPart::Begin(decode_envelope(envelope)?),
        Part::File(v1::RaftFilePart { name, offset, data, crc, last }) => {
            SnapshotPart::File(FilePart { name, offset, data, crc, last })
        }
        Part::End(v1::RaftSnapshotEnd { files, bytes, crc }) => {
            SnapshotPart::End(SnapshotEnd { files, bytes, crc })
        }
    })
}

pub(super) fn encode_ack(ack: SnapshotAck) -> v1::RaftSnapshotAck {
    match ack {
        SnapshotAck::Progress(bytes) => v1::RaftSnapshotAck { bytes, ..v1::RaftSnapshotAck::default() },
        SnapshotAck::Done(body) => v1::RaftSnapshotAck { done: true, body, bytes: 0 },
    }
}

pub(super) fn decode_ack(ack: v1::RaftSnapshotAck) -> SnapshotAck {
    if ack.done { SnapshotAck::Done(ack.body) } else { SnapshotAck::Progress(ack.bytes) }
}

pub(super) fn encode_error(error: TransportError) -> Status {
    to_status(match error {
        TransportError::Unreachable(reason) => Failure::new(ErrorCode::Unavailable, reason),
        TransportError::TimedOut => Failure::new(ErrorCode::DeadlineExceeded, error.to_string()),
        TransportError::Refused(failure) => failure,
    })
}

pub(super) fn decode_error(status: &Status) -> TransportError {
    to_failure(status).into()
}

fn malformed(what: &str) -> Status {
    to_status(Failure::new(ErrorCode::InvalidArgument, format!("malformed {what} in a Raft message")))
}
