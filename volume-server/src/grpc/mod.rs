//! The gRPC volume service: converts between messages and calls to the core.

mod append;
mod delete;
mod maintenance;
mod pin;
mod read;
mod replicate;
pub(crate) mod shard;
mod stub_read;

use bytes::Bytes;
use hay_common::model::Durability;
use hay_rpc::convert::WireId;
use hay_rpc::v1::volume_server::Volume;
use hay_rpc::v1::{self, ReadPart};
use hay_rpc::{BoxStream, Peer, Role, to_status};
use tonic::{Request, Response, Status, Streaming};

use crate::server::VolumeServer;

#[tonic::async_trait]
impl Volume for VolumeServer {
    type ReadStream = BoxStream<ReadPart>;

    async fn append_batch(
        &self,
        request: Request<v1::AppendBatchRequest>,
    ) -> Result<Response<v1::AppendBatchReply>, Status> {
        let results = self.append_items(request.into_inner()).await.map_err(to_status)?;
        Ok(Response::new(v1::AppendBatchReply { results: append_results(results) }))
    }

    async fn append(
        &self,
        request: Request<Streaming<v1::AppendPart>>,
    ) -> Result<Response<v1::AppendReply>, Status> {
        self.append_stream(request.into_inner())
            .await
            .map_err(|failure| to_status(self.add_space_details(failure)))?;
        Ok(Response::new(v1::AppendReply {}))
    }

    async fn read_batch(
        &self,
        request: Request<v1::ReadBatchRequest>,
    ) -> Result<Response<v1::ReadBatchReply>, Status> {
        let caller = caller_role(&request);
        let results = self.read_items(request.into_inner().items, caller).await.map_err(to_status)?;
        Ok(Response::new(v1::ReadBatchReply { results }))
    }

    async fn read(&self, request: Request<v1::ReadItem>) -> Result<Response<Self::ReadStream>, Status> {
        self.read_stream(request.get_ref(), caller_role(&request)).await.map(Response::new).map_err(to_status)
    }

    async fn replicate_batch(
        &self,
        request: Request<v1::ReplicateBatchRequest>,
    ) -> Result<Response<v1::ReplicateBatchReply>, Status> {
        let from = replicate::sender(&request).map_err(to_status)?;
        let results = self.store_forwarded_batch(from, request.into_inner()).await.map_err(to_status)?;
        Ok(Response::new(v1::ReplicateBatchReply { results: append_results(results) }))
    }

    async fn replicate(
        &self,
        request: Request<Streaming<v1::AppendPart>>,
    ) -> Result<Response<v1::ReplicateReply>, Status> {
        let from = replicate::sender(&request).map_err(to_status)?;
        let mut parts = request.into_inner();
        let stored = self.store_forwarded_stream(from, &mut parts).await;
        if stored.is_err() {
            // A reply sent before the request stream ends may be lost when the stream closes.
            replicate::drain(&mut parts).await;
        }
        Ok(Response::new(v1::ReplicateReply { failure: stored.err().map(Into::into) }))
    }

    async fn list_needles(
        &self,
        request: Request<v1::ListNeedlesRequest>,
    ) -> Result<Response<v1::ListNeedlesReply>, Status> {
        self.list_names(request.into_inner()).await.map(Response::new).map_err(to_status)
    }

    /// Starts or queries a maintenance task.
    async fn chore(
        &self,
        request: Request<v1::VolumeJobRequest>,
    ) -> Result<Response<v1::VolumeJobReply>, Status> {
        self.request_maintenance(request).map(Response::new).map_err(to_status)
    }

    async fn delete_batch(
        &self,
        request: Request<v1::DeleteBatchRequest>,
    ) -> Result<Response<v1::DeleteBatchReply>, Status> {
        let results = self.delete_needles(request.into_inner()).await.map_err(to_status)?;
        let result = |result: Result<(), _>| v1::DeleteResult { failure: result.err().map(Into::into) };
        Ok(Response::new(v1::DeleteBatchReply { results: results.into_iter().map(result).collect() }))
    }

    async fn pin_needles(
        &self,
        request: Request<v1::PinNeedlesRequest>,
    ) -> Result<Response<v1::PinNeedlesReply>, Status> {
        self.serve_pin(request.into_inner()).await.map(Response::new).map_err(to_status)
    }

    async fn shard(&self, request: Request<v1::ShardRequest>) -> Result<Response<v1::ShardReply>, Status> {
        self.serve_shard(request.into_inner()).await.map(Response::new).map_err(to_status)
    }

    async fn volume_status(
        &self,
        request: Request<v1::VolumeStatusRequest>,
    ) -> Result<Response<v1::VolumeStatusReply>, Status> {
        let client_requests = self.replication.tiers.client_requests();
        if let Some(probe) = request.into_inner().probe {
            return Ok(Response::new(v1::VolumeStatusReply {
                node: self.node().to_wire(),
                client_requests,
                probe,
                ..Default::default()
            }));
        }
        let ready = self.ready();
        let space = self.store.space();
        let volumes = self.replication.infos().into_iter().map(crate::heartbeat::grpc::volume_report);
        let volumes = volumes.chain(self.store.broken().iter().map(broken_report)).collect();
        let durability = match self.store.durability() {
            Durability::Sync => "sync",
            Durability::Async => "async",
        };
        Ok(Response::new(v1::VolumeStatusReply {
            node: self.node().to_wire(),
            client_requests,
            volumes,
            free_bytes: space.free,
            total_bytes: space.total,
            durability: durability.to_owned(),
            background_jobs: self.jobs.status().into_iter().map(Into::into).collect(),
            ready: ready.is_ok(),
            not_ready_reason: ready.err().unwrap_or_default(),
            probe: Default::default(),
        }))
    }
}

/// Only the reads of gateways count as a volume's heat (its read rate, used for tiering). Reads for replica
/// copies and checks do not.
fn caller_role<T>(request: &Request<T>) -> Option<Role> {
    request.extensions().get::<Peer>().map(|peer| peer.role)
}

fn append_results(results: Vec<Result<(), hay_common::error::Failure>>) -> Vec<v1::AppendResult> {
    results.into_iter().map(|result| v1::AppendResult { failure: result.err().map(Into::into) }).collect()
}

/// Describes a volume that cannot be opened, for the status reply. Its class and incarnation are unknown.
/// Heartbeats omit such volumes, so the masters correctly treat them as missing.
fn broken_report(broken: &crate::store::BrokenVolume) -> v1::VolumeReport {
    v1::VolumeReport {
        id: broken.id.0,
        class: v1::SizeClass::Small.into(),
        state: v1::VolumeState::Sealed.into(),
        read_only_reason: format!("cannot be opened: {}", broken.reason),
        incarnation: Bytes::from_static(&[0; 16]),
        ..v1::VolumeReport::default()
    }
}

#[cfg(test)]
pub(crate) mod tests;
