//! The handler of the call that reads and writes shards.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::tiers::ShardId;
use hay_rpc::convert::required;
use hay_rpc::v1::{self, shard_request::Operation};

use crate::failure::invalid;
use crate::limits::SHARD_ROW_BYTES;
use crate::peers::shard::decode_header;
use crate::server::VolumeServer;

impl VolumeServer {
    pub(super) async fn serve_shard(&self, request: v1::ShardRequest) -> Result<v1::ShardReply, Failure> {
        let checksum_only = request.checksum_only;
        let data = self.run_shard_operation(request).await?;
        Ok(match checksum_only {
            true => v1::ShardReply { data: Bytes::new(), crc32: Some(crc32fast::hash(&data)) },
            false => v1::ShardReply { data, crc32: None },
        })
    }

    async fn run_shard_operation(&self, request: v1::ShardRequest) -> Result<Bytes, Failure> {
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
