//! Conversion between failures and gRPC statuses. The stable error code is sent as metadata alongside the
//! coarser gRPC code.

use hay_common::error::{ErrorCode, Failure};
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

use super::protocol::Protocol;

/// Metadata key of the stable error code.
pub const CODE_KEY: &str = "hay-code";

/// Metadata key of the leader's address, sent with [`ErrorCode::NotLeader`].
pub const LEADER_KEY: &str = "hay-leader";

/// Adds the leader's address to `status`.
pub fn with_leader(mut status: Status, address: &str) -> Status {
    // An address that is invalid in metadata is omitted. The caller then tries its own list.
    if let Ok(address) = MetadataValue::try_from(address) {
        status.metadata_mut().insert(LEADER_KEY, address);
    }
    status
}

/// Returns the leader's address from `status`, if present.
pub fn leader_of(status: &Status) -> Option<String> {
    let address = status.metadata().get(LEADER_KEY)?.to_str().ok()?;
    (!address.is_empty()).then(|| address.to_owned())
}

/// Converts `failure` to a gRPC status.
pub fn to_status(failure: Failure) -> Status {
    let mut metadata = MetadataMap::with_capacity(1);
    metadata.insert(CODE_KEY, MetadataValue::from_static(failure.code.as_str()));
    let status = Status::with_metadata(grpc_code(failure.code), failure.message, metadata);
    // Callers recognise a server without a protocol number by a refusal that lacks it.
    if failure.code == ErrorCode::CredentialRefused { Protocol::OWN.state_in(status) } else { status }
}

/// Converts `status` to a failure. Uses the code that [`to_status`] stored, or the nearest one for a
/// transport error.
pub fn to_failure(status: &Status) -> Failure {
    let code = match status.metadata().get(CODE_KEY) {
        Some(stable) => {
            stable.to_str().ok().and_then(ErrorCode::parse).unwrap_or_else(|| nearest(status.code()))
        }
        // Not from a handler: h2 reports a connection reset during a call as an internal error.
        None if status.code() == Code::Internal => ErrorCode::Unavailable,
        None => nearest(status.code()),
    };
    if status.code() == Code::Unimplemented && status.message().is_empty() {
        return Failure::new(code, "the server does not support this call; check its role, or upgrade it");
    }
    Failure::new(code, status.message())
}

fn grpc_code(code: ErrorCode) -> Code {
    match code {
        ErrorCode::Unauthenticated | ErrorCode::CredentialRefused => Code::Unauthenticated,
        ErrorCode::Forbidden => Code::PermissionDenied,
        ErrorCode::InvalidPath
        | ErrorCode::InvalidArgument
        | ErrorCode::IncompleteBody
        | ErrorCode::DigestMismatch
        | ErrorCode::TooSlow => Code::InvalidArgument,
        ErrorCode::NotFound | ErrorCode::VolumeNotFound => Code::NotFound,
        ErrorCode::MethodNotAllowed => Code::Unimplemented,
        ErrorCode::NeedleExists | ErrorCode::AlreadyExists => Code::AlreadyExists,
        ErrorCode::IsDirectory
        | ErrorCode::NotDirectory
        | ErrorCode::DirectoryNotEmpty
        | ErrorCode::PreconditionFailed
        | ErrorCode::IdempotencyConflict
        | ErrorCode::SessionExpired
        | ErrorCode::SequencePassed
        | ErrorCode::StaleEpoch
        | ErrorCode::VolumeNotWritable
        | ErrorCode::CopyGone
        | ErrorCode::ShareWithdrawn
        | ErrorCode::ShareEnded
        | ErrorCode::IsLink
        | ErrorCode::LinkDangling
        | ErrorCode::LinkRevoked
        | ErrorCode::UploadIncomplete
        | ErrorCode::UploadConflict
        | ErrorCode::KeyUnavailable
        | ErrorCode::SourceChanged
        | ErrorCode::CustomerKeyRequired
        | ErrorCode::NotLeader => Code::FailedPrecondition,
        ErrorCode::RangeNotSatisfiable | ErrorCode::TooLarge | ErrorCode::ChangesGone => Code::OutOfRange,
        ErrorCode::QuotaExceeded | ErrorCode::StorageFull | ErrorCode::Overloaded => Code::ResourceExhausted,
        ErrorCode::Unavailable => Code::Unavailable,
        ErrorCode::DeadlineExceeded => Code::DeadlineExceeded,
        ErrorCode::Corrupt | ErrorCode::DataLost => Code::DataLoss,
        ErrorCode::Internal => Code::Internal,
    }
}

/// Maps the code of a status that came from tonic or the connection rather than a handler.
fn nearest(code: Code) -> ErrorCode {
    match code {
        // Errors about a user's access come from handlers and carry a stable code.
        Code::Unauthenticated => ErrorCode::CredentialRefused,
        Code::PermissionDenied => ErrorCode::Forbidden,
        Code::InvalidArgument => ErrorCode::InvalidArgument,
        Code::NotFound => ErrorCode::NotFound,
        // tonic uses this code for an oversized message.
        Code::OutOfRange => ErrorCode::TooLarge,
        Code::ResourceExhausted => ErrorCode::Overloaded,
        // tonic reports its own timeouts as `Cancelled`. The call's outcome is unknown.
        Code::DeadlineExceeded | Code::Cancelled => ErrorCode::DeadlineExceeded,
        // A broken connection yields `Unknown`.
        Code::Unavailable | Code::Unknown | Code::Aborted => ErrorCode::Unavailable,
        Code::DataLoss => ErrorCode::Corrupt,
        Code::Ok | Code::AlreadyExists | Code::FailedPrecondition | Code::Unimplemented | Code::Internal => {
            ErrorCode::Internal
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_round_trips() {
        for code in ErrorCode::ALL {
            let failure = Failure::new(*code, "volume 7 is sealed");
            assert_eq!(to_failure(&to_status(failure.clone())), failure);
        }
    }

    #[test]
    fn leader_address_round_trips() {
        let status = to_status(Failure::new(ErrorCode::NotLeader, "x"));
        assert_eq!(leader_of(&status), None);
        let status = with_leader(status, "10.0.0.2:7000");
        assert_eq!(leader_of(&status).as_deref(), Some("10.0.0.2:7000"));
        assert_eq!(to_failure(&status).code, ErrorCode::NotLeader);
        assert_eq!(leader_of(&with_leader(Status::internal("x"), "no\naddress")), None);
    }

    #[test]
    fn foreign_status_maps_to_nearest_code() {
        assert_eq!(to_failure(&Status::unavailable("x")).code, ErrorCode::Unavailable);
        assert_eq!(to_failure(&Status::cancelled("Timeout expired")).code, ErrorCode::DeadlineExceeded);
        assert_eq!(to_failure(&Status::internal("h2 protocol error")).code, ErrorCode::Unavailable);
        assert_eq!(to_failure(&Status::unauthenticated("x")).code, ErrorCode::CredentialRefused);
        // tonic returns this for a method that the service does not have.
        assert!(to_failure(&Status::unimplemented("")).message.contains("upgrade it"));
        let mut unknown_code = Status::internal("x");
        unknown_code.metadata_mut().insert(CODE_KEY, MetadataValue::from_static("from_the_future"));
        assert_eq!(to_failure(&unknown_code).code, ErrorCode::Internal);
    }
}
