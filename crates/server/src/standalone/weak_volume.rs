//! A volume service that does not keep its server alive.
//!
//! The volume servers of one process hold clients for each other. Strong references would form a cycle, and
//! their directories would stay locked after a shutdown.

use std::sync::{Arc, Weak};

use hay_proto::rpc::BoxStream;
use hay_proto::v1;
use hay_proto::v1::volume_server::Volume;
use hay_volume_server::VolumeServer;
use tonic::{Request, Response, Status, Streaming};

pub(super) struct WeakVolume(pub Weak<VolumeServer>);

impl WeakVolume {
    fn server(&self) -> Result<Arc<VolumeServer>, Status> {
        self.0.upgrade().ok_or_else(|| Status::unavailable("the volume server has stopped"))
    }
}

macro_rules! forward {
    ($($call:ident($request:ty) -> $reply:ty;)*) => {
        #[tonic::async_trait]
        impl Volume for WeakVolume {
            type ReadStream = BoxStream<v1::ReadPart>;

            $(async fn $call(&self, request: Request<$request>) -> Result<Response<$reply>, Status> {
                Volume::$call(self.server()?.as_ref(), request).await
            })*
        }
    };
}

forward! {
    append_batch(v1::AppendBatchRequest) -> v1::AppendBatchReply;
    append(Streaming<v1::AppendPart>) -> v1::AppendReply;
    read_batch(v1::ReadBatchRequest) -> v1::ReadBatchReply;
    read(v1::ReadItem) -> BoxStream<v1::ReadPart>;
    volume_status(v1::VolumeStatusRequest) -> v1::VolumeStatusReply;
    replicate_batch(v1::ReplicateBatchRequest) -> v1::ReplicateBatchReply;
    replicate(Streaming<v1::AppendPart>) -> v1::ReplicateReply;
    list_needles(v1::ListNeedlesRequest) -> v1::ListNeedlesReply;
    chore(v1::VolumeJobRequest) -> v1::VolumeJobReply;
    delete_batch(v1::DeleteBatchRequest) -> v1::DeleteBatchReply;
}
