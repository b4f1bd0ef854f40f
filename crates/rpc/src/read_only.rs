//! Restricts a client or a service to the calls that change nothing.

use std::future::Future;
use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use tonic::{Request, Response, Status};

use super::{Layer, Layered, Payload, Rpc, to_status};

/// A layer that refuses every call that is not known to be a read.
pub struct ReadOnly;

impl ReadOnly {
    /// Wraps a service or a client.
    pub fn wrap<S: ?Sized>(inner: Arc<S>) -> Arc<Layered<S, Self>> {
        Arc::new(Layered { inner, layer: Self })
    }

    pub(crate) fn check(rpc: Rpc) -> Result<(), Status> {
        if is_read(rpc) {
            return Ok(());
        }
        let text = format!(
            "this access is read-only, for restoring files from a backup ({} {} refused); make changes through \
             the store's own gateway",
            rpc.service(),
            rpc.name()
        );
        Err(to_status(Failure::new(ErrorCode::Forbidden, text)))
    }
}

impl Layer for ReadOnly {
    async fn around<Q, R, F, Fut>(
        &self,
        rpc: Rpc,
        request: Request<Q>,
        next: F,
    ) -> Result<Response<R>, Status>
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        Self::check(rpc)?;
        next(request).await
    }
}

/// A write lease is not a read, because the masters create volumes for it.
fn is_read(rpc: Rpc) -> bool {
    matches!(
        rpc,
        Rpc::VolumeReadBatch
            | Rpc::VolumeRead
            | Rpc::VolumeListNeedles
            | Rpc::VolumeVolumeStatus
            | Rpc::RaftDescribe
            | Rpc::MasterVolumeMap
            | Rpc::MasterWatchVolumeMap
            | Rpc::MasterClusterStatus
            | Rpc::FilerResolveBatch
            | Rpc::FilerChanges
            | Rpc::FilerFilerStatus
            | Rpc::FilerQuery
            | Rpc::FilerQueryS3
    )
}
