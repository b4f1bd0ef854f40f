//! Calls to the masters and volume servers, with the conversions of their messages. The filer's messages and the
//! cluster's status are converted in `hay_rpc::convert`.

pub(crate) mod losses;
pub(crate) mod maintenance;
pub(crate) mod master;
pub(crate) mod members;
pub(crate) mod tiers;
pub(crate) mod volume;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::PROBE_PADDING_BYTES;
use hay_rpc::to_failure;
use tonic::{Response, Status};

/// Extracts the reply of a call, or converts its status.
pub(crate) fn into_reply<R>(result: Result<Response<R>, Status>) -> Result<R, Failure> {
    result.map(Response::into_inner).map_err(|status| to_failure(&status))
}

/// Extracts the result of a batch with one item.
pub(crate) fn single_result<T>(results: Vec<T>, method: &str) -> Result<T, Failure> {
    let count = results.len();
    let mut results = results.into_iter();
    match (results.next(), count) {
        (Some(result), 1) => Ok(result),
        _ => Err(Failure::new(ErrorCode::Internal, format!("{method} returned {count} results for 1 item"))),
    }
}

/// The payload of a probe that must fail on a link that loses large packets.
pub(crate) fn probe_padding() -> bytes::Bytes {
    static PADDING: [u8; PROBE_PADDING_BYTES] = [0; PROBE_PADDING_BYTES];
    bytes::Bytes::from_static(&PADDING)
}
