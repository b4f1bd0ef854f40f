//! The volume service of one directory, which outlives the servers that run in it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_cluster_client::Peers;
use hay_common::ids::NodeId;
use hay_rpc::v1;
use hay_rpc::v1::volume_server::Volume;
use hay_rpc::{BoxStream, DynMaster};
use hay_volume_server::VolumeServer;
use parking_lot::RwLock;
use tonic::{Request, Response, Status, Streaming};

/// How one volume server is reached, and how it reaches the others.
#[derive(Clone)]
pub struct ServerConnections {
    pub slot: Arc<ServerSlot>,
    /// Creates its master client, given its id.
    pub master: Arc<dyn Fn(NodeId) -> DynMaster + Send + Sync>,
    /// Creates its clients for other volume servers, given its id.
    pub peers: Arc<dyn Fn(NodeId) -> Peers + Send + Sync>,
}

/// Forwards calls to the directory's current server, and refuses them while it has none.
pub struct ServerSlot {
    pub address: String,
    server: RwLock<Option<Arc<VolumeServer>>>,
    has_failed: AtomicBool,
}

impl ServerSlot {
    pub fn new(address: String) -> Arc<Self> {
        Arc::new(Self { address, server: RwLock::default(), has_failed: AtomicBool::new(false) })
    }

    pub fn get(&self) -> Option<Arc<VolumeServer>> {
        self.server.read().clone()
    }

    pub(super) fn set(&self, server: Option<Arc<VolumeServer>>) {
        *self.server.write() = server;
    }

    pub(super) fn mark_failed(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
        self.set(None);
    }

    /// Whether the disk has failed at any time since the process started.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub(super) async fn shutdown(&self) {
        if let Some(server) = self.get() {
            server.shutdown().await;
            // The servers of a process hold each other's slots. That cycle would keep their directories locked.
            self.set(None);
        }
    }

    fn server(&self) -> Result<Arc<VolumeServer>, Status> {
        self.get().ok_or_else(|| {
            Status::unavailable(format!(
                "volume server {} is out of service; see `hay cluster status`",
                self.address
            ))
        })
    }
}

macro_rules! forward {
    ($($call:ident($request:ty) -> $reply:ty;)*) => {
        #[tonic::async_trait]
        impl Volume for ServerSlot {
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
    pin_needles(v1::PinNeedlesRequest) -> v1::PinNeedlesReply;
    shard(v1::ShardRequest) -> v1::ShardReply;
}
