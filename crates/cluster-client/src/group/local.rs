//! The filer that runs in the gateway's own process.

use std::sync::{Arc, OnceLock};

use hay_rpc::DynFiler;
use tonic::Request;

/// The in-process binding of a member. It is empty until the member has started, and for members elsewhere.
pub(super) type Direct<S> = Arc<OnceLock<Arc<S>>>;

/// The member of the filers that is called without gRPC.
pub struct LocalFiler {
    /// Its entry in the list of members.
    pub address: String,
    /// Set once the filer has started, which may be after the gateway.
    pub service: Arc<OnceLock<DynFiler>>,
    /// Whether the filers form a Raft group. Those that share a database have no followers.
    pub is_in_group: bool,
}

/// A request extension that marks a read which a follower can answer.
#[derive(Clone, Copy)]
pub(super) struct SuitsFollower;

/// Returns a request that the local filer may answer as a follower.
pub(crate) fn follower_request<Q>(message: Q) -> Request<Q> {
    let mut request = Request::new(message);
    request.extensions_mut().insert(SuitsFollower);
    request
}
