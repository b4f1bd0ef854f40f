//! Client calls that read and write the shards of other servers.

use std::ops::Range;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{RPC_MULTIPLEXED_BYTES_MAX, RPC_TIMEOUT};
use hay_common::tiers::ShardId;
use hay_needle::erasure::ShardHeader;
use hay_rpc::v1;
use hay_rpc::v1::shard_request::Operation;
use hay_rpc::{DynVolume, to_failure, use_own_stream};
use tonic::Request;

pub(crate) fn decode_header(bytes: &[u8], id: ShardId) -> Result<ShardHeader, Failure> {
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
    fn request(&self, offset: u64, operation: Operation) -> v1::ShardRequest {
        v1::ShardRequest {
            id: Some(self.id.into()),
            offset,
            operation: Some(operation),
            checksum_only: false,
        }
    }

    async fn call(&self, request: v1::ShardRequest, bytes: usize) -> Result<v1::ShardReply, Failure> {
        let mut request = Request::new(request);
        if bytes > RPC_MULTIPLEXED_BYTES_MAX {
            use_own_stream(&mut request);
        }
        let Failure { code, message } =
            match tokio::time::timeout(RPC_TIMEOUT, self.server.shard(request)).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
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
        let data = self.call(self.request(range.start, operation), length as usize).await?.data;
        let short =
            || Failure::new(ErrorCode::Unavailable, format!("{} returned the wrong length", self.address));
        (data.len() == length as usize).then_some(data).ok_or_else(short)
    }

    /// The CRC-32 of a range as it is on the disk.
    pub async fn checksum(&self, range: Range<u64>) -> Result<u32, Failure> {
        let length = (range.end - range.start) as u32;
        let read = self.request(range.start, Operation::ReadUncached(length));
        let reply = self.call(v1::ShardRequest { checksum_only: true, ..read }, length as usize).await?;
        let missing =
            || Failure::new(ErrorCode::Unavailable, format!("{} returned no checksum", self.address));
        reply.crc32.ok_or_else(missing)
    }

    pub async fn header(&self) -> Result<ShardHeader, Failure> {
        decode_header(&self.call(self.request(0, Operation::ReadHeader(true)), 0).await?.data, self.id)
    }

    pub async fn write(&self, offset: u64, data: Bytes) -> Result<(), Failure> {
        let bytes = data.len();
        self.call(self.request(offset, Operation::Write(data)), bytes).await.map(drop)
    }

    pub async fn finish(&self, header: &ShardHeader) -> Result<(), Failure> {
        self.call(self.request(0, Operation::Finish(header.encode().into())), 0).await.map(drop)
    }
}
