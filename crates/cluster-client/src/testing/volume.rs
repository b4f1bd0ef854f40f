use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use hay_common::clock::ManualClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_rpc::v1::append_part::Part;
use hay_rpc::v1::volume_server::Volume;
use hay_rpc::v1::{
    AppendBatchReply, AppendBatchRequest, AppendPart, AppendReply, AppendResult, DeleteBatchReply,
    DeleteBatchRequest, DeleteResult, NeedleName, ReadBatchReply, ReadBatchRequest, ReadItem, ReadPart,
    ReadResult, VolumeJobState, VolumeStatusReply, VolumeStatusRequest,
};
use hay_rpc::{BoxStream, DynVolume, Peer, direct_volume, to_status};
use parking_lot::Mutex;
use tonic::{Request, Response, Status, Streaming};

/// (volume, key, cookie)
type Name = (u32, Bytes, u32);

/// A fake volume server that keeps its needles in memory.
#[derive(Default)]
pub(crate) struct FakeVolume {
    pub needles: Mutex<HashMap<Name, Bytes>>,
    /// Sizes of the parts of the last streamed append.
    pub parts: Mutex<Vec<usize>>,
    pub unary: AtomicUsize,
    pub streamed: AtomicUsize,
    /// The error that every append returns.
    pub append_failure: Mutex<Option<ErrorCode>>,
    /// The error that every read returns.
    pub read_failure: Mutex<Option<ErrorCode>>,
    /// Calls block while this is set.
    pub hangs: AtomicBool,
    /// If not 0, read streams fail after this many parts.
    pub breaks_after: AtomicUsize,
    /// The error that every delete returns.
    pub delete_failure: Mutex<Option<ErrorCode>>,
    /// Number of bytes missing from the end of each read.
    pub short_by: AtomicUsize,
    /// The weight that each read carried.
    pub weights: Mutex<Vec<Option<u32>>>,
    /// The answer to `locate`. If empty, the server ignores that field.
    pub tier: Mutex<&'static str>,
}

impl FakeVolume {
    pub(crate) fn served(self: &Arc<Self>) -> DynVolume {
        self.served_to(super::gateway())
    }

    pub(crate) fn served_to(self: &Arc<Self>, peer: Peer) -> DynVolume {
        direct_volume(self.clone(), super::guard(ManualClock::at(1)), peer)
    }

    async fn wait_while_hanging(&self) {
        while self.hangs.load(Ordering::SeqCst) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    fn store(&self, name: Name, data: Bytes) -> Option<Failure> {
        if let Some(code) = *self.append_failure.lock() {
            return Some(Failure::new(code, "injected failure"));
        }
        let present = self.needles.lock().insert(name, data).is_some();
        present.then(|| Failure::new(ErrorCode::NeedleExists, "needle exists"))
    }

    fn find(&self, item: &ReadItem) -> Result<Bytes, Failure> {
        self.weights.lock().push(item.weight);
        if let Some(code) = *self.read_failure.lock() {
            return Err(Failure::new(code, "injected failure"));
        }
        let needles = self.needles.lock();
        let data = needles
            .get(&(item.volume, item.key.clone(), item.cookie))
            .ok_or_else(|| Failure::new(ErrorCode::NotFound, "no such needle"))?;
        let (from, to) = (item.offset as usize, (item.offset + item.length) as usize);
        Ok(data.slice(from..to - self.short_by.load(Ordering::SeqCst)))
    }
}

#[tonic::async_trait]
impl Volume for FakeVolume {
    async fn append_batch(
        &self,
        request: Request<AppendBatchRequest>,
    ) -> Result<Response<AppendBatchReply>, Status> {
        self.unary.fetch_add(1, Ordering::SeqCst);
        self.wait_while_hanging().await;
        let request = request.into_inner();
        assert_eq!(request.lease, "lease");
        let results = request.items.into_iter().map(|item| AppendResult {
            failure: self.store((item.volume, item.key, item.cookie), item.data).map(Into::into),
        });
        Ok(Response::new(AppendBatchReply { results: results.collect() }))
    }

    async fn append(&self, request: Request<Streaming<AppendPart>>) -> Result<Response<AppendReply>, Status> {
        self.streamed.fetch_add(1, Ordering::SeqCst);
        let mut parts = request.into_inner();
        let Some(Part::Head(head)) = parts.message().await?.and_then(|part| part.part) else {
            return Err(Status::invalid_argument("no head"));
        };
        assert_eq!(head.lease, "lease");
        let (mut data, mut sizes) = (BytesMut::new(), Vec::new());
        loop {
            match parts.message().await?.and_then(|part| part.part) {
                Some(Part::Data(part)) => {
                    sizes.push(part.len());
                    data.extend_from_slice(&part);
                }
                Some(Part::End(end)) => {
                    assert_eq!((end.length, end.crc32c), (head.length, crc32c::crc32c(&data)));
                    assert_eq!(data.len(), head.length as usize);
                    *self.parts.lock() = sizes;
                    let failure = self.store((head.volume, head.key, head.cookie), data.freeze());
                    return failure.map_or(Ok(Response::new(AppendReply {})), |f| Err(to_status(f)));
                }
                Some(Part::Head(_)) | None => return Err(Status::aborted("the stream was interrupted")),
            }
        }
    }

    async fn read_batch(
        &self,
        request: Request<ReadBatchRequest>,
    ) -> Result<Response<ReadBatchReply>, Status> {
        self.unary.fetch_add(1, Ordering::SeqCst);
        self.wait_while_hanging().await;
        // A real server allows a full message minus its own overhead, but clients must not rely on that.
        let is_too_long =
            request.get_ref().items.iter().any(|item| item.length as usize > RPC_BULK_PART_BYTES);
        if is_too_long {
            return Err(to_status(Failure::new(ErrorCode::TooLarge, "use Read for this size")));
        }
        let tier = *self.tier.lock();
        let results = request.get_ref().items.iter().map(|item| match self.find(item) {
            Ok(_) if item.locate && !tier.is_empty() => {
                ReadResult { tier: tier.into(), ..ReadResult::default() }
            }
            Ok(data) => ReadResult { data, ..ReadResult::default() },
            Err(failure) => ReadResult { failure: Some(failure.into()), ..ReadResult::default() },
        });
        Ok(Response::new(ReadBatchReply { results: results.collect() }))
    }

    type ReadStream = BoxStream<ReadPart>;

    async fn read(&self, request: Request<ReadItem>) -> Result<Response<BoxStream<ReadPart>>, Status> {
        self.streamed.fetch_add(1, Ordering::SeqCst);
        self.wait_while_hanging().await;
        let mut data = self.find(request.get_ref()).map_err(to_status)?;
        let breaks_after = self.breaks_after.load(Ordering::SeqCst);
        let parts = std::iter::from_fn(move || {
            let part = data.split_to(data.len().min(1 << 20));
            (!part.is_empty()).then_some(Ok(ReadPart { data: part, ..ReadPart::default() }))
        });
        if breaks_after > 0 {
            let broken = [Err(Status::unavailable("injected failure"))];
            return Ok(Response::new(futures::stream::iter(parts.take(breaks_after).chain(broken)).boxed()));
        }
        Ok(Response::new(futures::stream::iter(parts).boxed()))
    }

    async fn volume_status(
        &self,
        _: Request<VolumeStatusRequest>,
    ) -> Result<Response<VolumeStatusReply>, Status> {
        let reply = VolumeStatusReply {
            node: vec![3; 16].into(),
            free_bytes: 5,
            not_ready_reason: "volume 7 is being opened".into(),
            ..VolumeStatusReply::default()
        };
        Ok(Response::new(reply))
    }

    async fn replicate_batch(
        &self,
        _: Request<hay_rpc::v1::ReplicateBatchRequest>,
    ) -> Result<Response<hay_rpc::v1::ReplicateBatchReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn replicate(
        &self,
        _: Request<Streaming<hay_rpc::v1::AppendPart>>,
    ) -> Result<Response<hay_rpc::v1::ReplicateReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn list_needles(
        &self,
        _: Request<hay_rpc::v1::ListNeedlesRequest>,
    ) -> Result<Response<hay_rpc::v1::ListNeedlesReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn pin_needles(
        &self,
        _: Request<hay_rpc::v1::PinNeedlesRequest>,
    ) -> Result<Response<hay_rpc::v1::PinNeedlesReply>, Status> {
        Err(Status::unimplemented("this server has no promoted copies"))
    }

    async fn shard(
        &self,
        _: Request<hay_rpc::v1::ShardRequest>,
    ) -> Result<Response<hay_rpc::v1::ShardReply>, Status> {
        Err(Status::unimplemented("this server has no shards"))
    }

    async fn delete_batch(
        &self,
        request: Request<DeleteBatchRequest>,
    ) -> Result<Response<DeleteBatchReply>, Status> {
        self.wait_while_hanging().await;
        let DeleteBatchRequest { volume, needles } = request.into_inner();
        let delete = |name: NeedleName| {
            let failure =
                self.delete_failure.lock().map(|code| Failure::new(code, "injected failure").into());
            if failure.is_none() {
                self.needles.lock().remove(&(volume, name.key, name.cookie));
            }
            DeleteResult { failure }
        };
        Ok(Response::new(DeleteBatchReply { results: needles.into_iter().map(delete).collect() }))
    }

    async fn chore(
        &self,
        request: Request<hay_rpc::v1::VolumeJobRequest>,
    ) -> Result<Response<hay_rpc::v1::VolumeJobReply>, Status> {
        self.wait_while_hanging().await;
        let request = request.get_ref();
        let state = if request.status_only { VolumeJobState::Running } else { VolumeJobState::Waiting };
        Ok(Response::new(hay_rpc::v1::VolumeJobReply {
            state: state.into(),
            total_bytes: 7,
            ..Default::default()
        }))
    }
}
