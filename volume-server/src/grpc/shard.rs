//! Both ends of the call that reads and writes shards.

use std::ops::Range;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{RPC_MULTIPLEXED_BYTES_MAX, RPC_TIMEOUT};
use hay_common::tiers::ShardId;
use hay_needle::erasure::ShardHeader;
use hay_proto::convert::required;
use hay_proto::rpc::{DynVolume, to_failure, use_own_stream};
use hay_proto::v1::{self, shard_request::Operation};
use tonic::Request;

use super::append::invalid;
use crate::limits::SHARD_ROW_BYTES;
use crate::server::VolumeServer;

impl VolumeServer {
    pub(super) async fn serve_shard(&self, request: v1::ShardRequest) -> Result<Bytes, Failure> {
        let id: ShardId = required("shard_request.id", request.id)?.try_into()?;
        let (shards, offset) = (&self.store.shards, request.offset);
        // A reconstruction widens its range to an alignment.
        let range = |length: u32| {
            let end = offset.checked_add(length.into()).filter(|_| length as usize <= 2 * SHARD_ROW_BYTES);
            end.map(|end| offset..end).ok_or_else(|| invalid(format!("the range of {id} is too long")))
        };
        match required("shard_request.operation", request.operation)? {
            Operation::Read(length) => return shards.read(id, range(length)?, false).await,
            Operation::ReadUncached(length) => return shards.read(id, range(length)?, true).await,
            Operation::ReadHeader(_) => return Ok(shards.file(id)?.header.encode().into()),
            Operation::Write(data) => {
                shards.change(id, move |shards| shards.write(id, 0, offset, &data)).await?
            }
            Operation::Finish(header) => {
                let header = decode_header(&header, id)?;
                let finish = shards.change(id, move |shards| {
                    shards.write_header(&header)?;
                    shards.read_back(id, &(0..0))?;
                    shards.publish(&header)
                });
                finish.await?;
                self.replication.report_now.notify_one();
            }
        }
        Ok(Bytes::new())
    }
}

fn decode_header(bytes: &[u8], id: ShardId) -> Result<ShardHeader, Failure> {
    let invalid = || Failure::new(ErrorCode::DigestMismatch, format!("the header of {id} is invalid"));
    ShardHeader::decode(bytes, id).ok_or_else(invalid)
}

/// A shard on another server.
pub(crate) struct RemoteShard<'a> {
    pub server: DynVolume,
    pub address: &'a str,
    pub id: ShardId,
}

impl RemoteShard<'_> {
    async fn call(&self, offset: u64, operation: Operation, bytes: usize) -> Result<Bytes, Failure> {
        let mut request =
            Request::new(v1::ShardRequest { id: Some(self.id.into()), offset, operation: Some(operation) });
        if bytes > RPC_MULTIPLEXED_BYTES_MAX {
            use_own_stream(&mut request);
        }
        let Failure { code, message } =
            match tokio::time::timeout(RPC_TIMEOUT, self.server.shard(request)).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner().data),
                Ok(Err(status)) => to_failure(&status),
                Err(_) => Failure::new(ErrorCode::Unavailable, "the server did not answer in time"),
            };
        // Both codes mean that this server has lost the data.
        let code = if code == ErrorCode::NotFound { ErrorCode::Corrupt } else { code };
        Err(Failure::new(code, format!("{}: {message}", self.address)))
    }

    pub async fn read(&self, range: Range<u64>, uncached: bool) -> Result<Bytes, Failure> {
        let length = (range.end - range.start) as u32;
        let operation = if uncached { Operation::ReadUncached(length) } else { Operation::Read(length) };
        let data = self.call(range.start, operation, length as usize).await?;
        let short =
            || Failure::new(ErrorCode::Unavailable, format!("{} returned the wrong length", self.address));
        (data.len() == length as usize).then_some(data).ok_or_else(short)
    }

    pub async fn header(&self) -> Result<ShardHeader, Failure> {
        decode_header(&self.call(0, Operation::ReadHeader(true), 0).await?, self.id)
    }

    pub async fn write(&self, offset: u64, data: Bytes) -> Result<(), Failure> {
        let bytes = data.len();
        self.call(offset, Operation::Write(data), bytes).await.map(drop)
    }

    pub async fn finish(&self, header: &ShardHeader) -> Result<(), Failure> {
        self.call(0, Operation::Finish(header.encode().into()), 0).await.map(drop)
    }
}
