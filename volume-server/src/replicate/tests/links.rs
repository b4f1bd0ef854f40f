//! Simulated network links between servers, and from the writers (the last index) to the servers.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hay_cluster_client::Peers;
use hay_common::clock::SystemClock;
use hay_common::ids::NodeId;
use hay_rpc::v1::volume_server::Volume;
use hay_rpc::v1::{self, ReadPart};
use hay_rpc::{BoxStream, DynVolume, Guard, Peer, Role, direct_volume};
use parking_lot::Mutex;
use tonic::{Request, Response, Status, Streaming};

use super::{address, key};
use crate::VolumeServer;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkFault {
    /// The request fails without arriving.
    Partitioned,
    /// The request is executed, but the reply is lost.
    ReplyLost,
    /// The request is delayed.
    Slow(Duration),
    /// Writes of shards are changed by the polynomial of CRC32C, which keeps their checksums.
    AltersShard,
}

pub(super) struct Links {
    count: usize,
    cores: Mutex<Vec<Option<Arc<VolumeServer>>>>,
    faults: Mutex<HashMap<(usize, usize), LinkFault>>,
    /// The total number of replication batches sent.
    pub batches: AtomicUsize,
    /// The total length of the data in replies about shards.
    pub shard_reply_bytes: AtomicUsize,
    /// The number of replication batches per receiver.
    sent: Mutex<Vec<usize>>,
}

impl Links {
    pub fn between(count: usize) -> Arc<Self> {
        Arc::new(Self {
            count,
            cores: Mutex::new(vec![None; count]),
            faults: Mutex::default(),
            batches: AtomicUsize::new(0),
            shard_reply_bytes: AtomicUsize::new(0),
            sent: Mutex::new(vec![0; count]),
        })
    }

    pub fn set_server(&self, n: usize, server_core: Option<Arc<VolumeServer>>) {
        self.cores.lock()[n] = server_core;
    }

    pub fn server_core(&self, n: usize) -> Option<Arc<VolumeServer>> {
        self.cores.lock()[n].clone()
    }

    /// The number of replication batches sent to server `n`.
    pub fn sent_to(&self, n: usize) -> usize {
        self.sent.lock()[n]
    }

    pub fn set(&self, from: usize, to: usize, fault: LinkFault) {
        self.faults.lock().insert((from, to), fault);
    }

    pub fn heal(&self) {
        self.faults.lock().clear();
    }

    /// The clients that server `from` uses to reach the others.
    pub fn peers(self: &Arc<Self>, from: usize, node: NodeId) -> Peers {
        let peers = Peers::new(None);
        let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
        for to in (0..self.count).filter(|to| *to != from) {
            let peer = Peer { role: Role::VolumeServer, node };
            peers.register(&address(to), direct_volume(self.link(from, to), guard.clone(), peer));
        }
        peers
    }

    pub fn link(self: &Arc<Self>, from: usize, to: usize) -> Arc<Link> {
        Arc::new(Link { links: self.clone(), from, to })
    }
}

/// A proxy for a server that injects the link's faults.
pub(super) struct Link {
    links: Arc<Links>,
    from: usize,
    to: usize,
}

impl Link {
    async fn deliver<R, F: Future<Output = Result<R, Status>>>(
        &self,
        call: impl FnOnce(Arc<VolumeServer>) -> F,
    ) -> Result<R, Status> {
        let fault = self.links.faults.lock().get(&(self.from, self.to)).copied();
        let unavailable = || Status::unavailable("the test has cut this link");
        if let Some(LinkFault::Slow(by)) = fault {
            tokio::time::sleep(by).await;
        }
        let server_core = self
            .links
            .server_core(self.to)
            .filter(|_| fault != Some(LinkFault::Partitioned))
            .ok_or_else(unavailable)?;
        let reply = call(server_core).await;
        if fault == Some(LinkFault::ReplyLost) { Err(unavailable()) } else { reply }
    }
}

pub(super) type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Volume for Link {
    type ReadStream = BoxStream<ReadPart>;

    async fn append_batch(&self, request: Request<v1::AppendBatchRequest>) -> Reply<v1::AppendBatchReply> {
        self.deliver(|server_core| async move { server_core.append_batch(request).await }).await
    }

    async fn append(&self, request: Request<Streaming<v1::AppendPart>>) -> Reply<v1::AppendReply> {
        self.deliver(|server_core| async move { server_core.append(request).await }).await
    }

    async fn read_batch(&self, request: Request<v1::ReadBatchRequest>) -> Reply<v1::ReadBatchReply> {
        self.deliver(|server_core| async move { server_core.read_batch(request).await }).await
    }

    async fn read(&self, request: Request<v1::ReadItem>) -> Reply<Self::ReadStream> {
        self.deliver(|server_core| async move { server_core.read(request).await }).await
    }

    async fn replicate_batch(
        &self,
        request: Request<v1::ReplicateBatchRequest>,
    ) -> Reply<v1::ReplicateBatchReply> {
        self.links.sent.lock()[self.to] += 1;
        self.links.batches.fetch_add(1, Ordering::SeqCst);
        self.deliver(|server_core| async move { server_core.replicate_batch(request).await }).await
    }

    async fn replicate(&self, request: Request<Streaming<v1::AppendPart>>) -> Reply<v1::ReplicateReply> {
        self.deliver(|server_core| async move { server_core.replicate(request).await }).await
    }

    async fn list_needles(&self, request: Request<v1::ListNeedlesRequest>) -> Reply<v1::ListNeedlesReply> {
        self.deliver(|server_core| async move { server_core.list_needles(request).await }).await
    }

    async fn chore(&self, request: Request<v1::VolumeJobRequest>) -> Reply<v1::VolumeJobReply> {
        self.deliver(|server_core| async move { server_core.chore(request).await }).await
    }

    async fn shard(&self, mut request: Request<v1::ShardRequest>) -> Reply<v1::ShardReply> {
        if self.links.faults.lock().get(&(self.from, self.to)) == Some(&LinkFault::AltersShard)
            && let Some(v1::shard_request::Operation::Write(data)) = &mut request.get_mut().operation
        {
            let mask = [0xf1, 0x76, 0xec, 0x05, 0x01].into_iter().chain(std::iter::repeat(0));
            *data = data.iter().zip(mask).map(|(byte, mask)| byte ^ mask).collect();
        }
        let reply = self.deliver(|server_core| async move { server_core.shard(request).await }).await?;
        self.links.shard_reply_bytes.fetch_add(reply.get_ref().data.len(), Ordering::Relaxed);
        Ok(reply)
    }

    async fn pin_needles(&self, request: Request<v1::PinNeedlesRequest>) -> Reply<v1::PinNeedlesReply> {
        self.deliver(|server_core| async move { server_core.pin_needles(request).await }).await
    }

    async fn delete_batch(&self, request: Request<v1::DeleteBatchRequest>) -> Reply<v1::DeleteBatchReply> {
        self.deliver(|server_core| async move { server_core.delete_batch(request).await }).await
    }

    async fn volume_status(&self, request: Request<v1::VolumeStatusRequest>) -> Reply<v1::VolumeStatusReply> {
        self.deliver(|server_core| async move { server_core.volume_status(request).await }).await
    }
}

/// Compile-time check that a link can be used as a volume server.
const _: fn(Arc<Link>) -> DynVolume = |link| link;
