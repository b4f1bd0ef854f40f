//! Intercepts replication replies between volume servers, to count them and to plant bugs. Also alters and hides
//! shards.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_common::error::ErrorCode;
use hay_rpc::v1::shard_request::Operation;
use hay_rpc::v1::volume_server::Volume;
use hay_rpc::v1::{
    AppendBatchReply, AppendBatchRequest, AppendPart, AppendReply, AppendResult, DeleteBatchReply,
    DeleteBatchRequest, Failure, ListNeedlesReply, ListNeedlesRequest, ReadBatchReply, ReadBatchRequest,
    ReadItem, ReadPart, ReplicateBatchReply, ReplicateBatchRequest, ReplicateReply, ShardReply, ShardRequest,
    VolumeJobReply, VolumeJobRequest, VolumeStatusReply, VolumeStatusRequest,
};
use hay_rpc::{BoxStream, in_process};
use hay_volume_server::VolumeServer;
use tonic::{Request, Response, Status, Streaming};

use super::sabotage::Sabotage;
use super::{Stage, World};

/// Under `Sabotage::EarlyAck`, the delay between acknowledging a needle and storing it.
const EARLY_ACK_DELAY: Duration = Duration::from_millis(200);
/// During the faults, one in this many writes to a shard is altered on its way.
const ALTER_EVERY: usize = 29;

/// A volume server wrapper that intercepts its replies.
pub struct InterceptedServer {
    pub inner: Arc<VolumeServer>,
    pub world: Arc<World>,
}

/// Whether a replica rejected an append because it has sealed the volume or has a later epoch.
fn is_fenced(failure: &Failure) -> bool {
    match ErrorCode::parse(&failure.code) {
        Some(ErrorCode::StaleEpoch) => true,
        Some(ErrorCode::VolumeNotWritable) => failure.message.ends_with("is sealed"),
        _ => false,
    }
}

impl InterceptedServer {
    /// Counts fencing rejections and returns the result to send, which hides them under
    /// `Sabotage::IgnoreFence`.
    fn filter_rejection(&self, refusal: Option<Failure>) -> Option<Failure> {
        if !refusal.as_ref().is_some_and(is_fenced) {
            return refusal;
        }
        self.world.history.fenced.fetch_add(1, Ordering::Relaxed);
        if self.world.sabotage == Some(Sabotage::IgnoreFence) { None } else { refusal }
    }

    fn acks_early(&self) -> bool {
        self.world.sabotage == Some(Sabotage::EarlyAck)
    }
}

#[tonic::async_trait]
impl Volume for InterceptedServer {
    type ReadStream = BoxStream<ReadPart>;

    async fn append_batch(
        &self,
        request: Request<AppendBatchRequest>,
    ) -> Result<Response<AppendBatchReply>, Status> {
        self.inner.append_batch(request).await
    }

    async fn append(&self, request: Request<Streaming<AppendPart>>) -> Result<Response<AppendReply>, Status> {
        self.inner.append(request).await
    }

    async fn read_batch(
        &self,
        request: Request<ReadBatchRequest>,
    ) -> Result<Response<ReadBatchReply>, Status> {
        self.inner.read_batch(request).await
    }

    async fn read(&self, request: Request<ReadItem>) -> Result<Response<Self::ReadStream>, Status> {
        self.inner.read(request).await
    }

    async fn replicate_batch(
        &self,
        request: Request<ReplicateBatchRequest>,
    ) -> Result<Response<ReplicateBatchReply>, Status> {
        if self.acks_early() {
            let results = vec![AppendResult { failure: None }; request.get_ref().items.len()];
            let inner = self.inner.clone();
            tokio::spawn(async move {
                tokio::time::sleep(EARLY_ACK_DELAY).await;
                let _ = inner.replicate_batch(request).await;
            });
            return Ok(Response::new(ReplicateBatchReply { results }));
        }
        let mut reply = self.inner.replicate_batch(request).await?;
        for result in &mut reply.get_mut().results {
            result.failure = self.filter_rejection(result.failure.take());
        }
        Ok(reply)
    }

    async fn replicate(
        &self,
        request: Request<Streaming<AppendPart>>,
    ) -> Result<Response<ReplicateReply>, Status> {
        if self.acks_early() {
            let (metadata, extensions, mut parts) = request.into_parts();
            let mut all = Vec::new();
            while let Some(part) = parts.next().await {
                all.push(part?);
            }
            let inner = self.inner.clone();
            tokio::spawn(async move {
                tokio::time::sleep(EARLY_ACK_DELAY).await;
                let parts = in_process(stream::iter(all.into_iter().map(Ok)));
                let _ = inner.replicate(Request::from_parts(metadata, extensions, parts)).await;
            });
            return Ok(Response::new(ReplicateReply { failure: None }));
        }
        let mut reply = self.inner.replicate(request).await?;
        let refusal = reply.get_mut().failure.take();
        reply.get_mut().failure = self.filter_rejection(refusal);
        Ok(reply)
    }

    async fn list_needles(
        &self,
        request: Request<ListNeedlesRequest>,
    ) -> Result<Response<ListNeedlesReply>, Status> {
        let mut reply = self.inner.list_needles(request).await?;
        if self.world.sabotage == Some(Sabotage::ShortListing) {
            reply.get_mut().needles.pop();
        }
        Ok(reply)
    }

    async fn shard(&self, mut request: Request<ShardRequest>) -> Result<Response<ShardReply>, Status> {
        let (world, ShardRequest { id, operation, .. }) = (&self.world, request.get_mut());
        let is_hidden =
            id.zip(world.layout.scheme).is_some_and(|(id, scheme)| (id.number as usize) < scheme.parity());
        match operation {
            Some(Operation::Read(_)) if is_hidden && world.hides_data_shards.load(Ordering::Relaxed) => {
                return Err(Status::unavailable("the checker hides this shard"));
            }
            Some(Operation::Write(data)) if world.stage() == Stage::Faults => {
                let number = world.history.shard_writes.fetch_add(1, Ordering::Relaxed);
                if number % ALTER_EVERY == world.seed as usize % ALTER_EVERY {
                    world.trace.record(format_args!("a write to {id:?} is altered"));
                    *data = data.iter().map(|byte| !byte).collect();
                }
            }
            _ => {}
        }
        self.inner.shard(request).await
    }

    async fn chore(&self, request: Request<VolumeJobRequest>) -> Result<Response<VolumeJobReply>, Status> {
        self.inner.chore(request).await
    }

    async fn pin_needles(
        &self,
        request: Request<hay_rpc::v1::PinNeedlesRequest>,
    ) -> Result<Response<hay_rpc::v1::PinNeedlesReply>, Status> {
        self.inner.pin_needles(request).await
    }

    async fn delete_batch(
        &self,
        request: Request<DeleteBatchRequest>,
    ) -> Result<Response<DeleteBatchReply>, Status> {
        self.inner.delete_batch(request).await
    }

    async fn volume_status(
        &self,
        request: Request<VolumeStatusRequest>,
    ) -> Result<Response<VolumeStatusReply>, Status> {
        self.inner.volume_status(request).await
    }
}
