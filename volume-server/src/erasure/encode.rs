//! Writes the needles that an index server copies into the shards of a new stripe.

use futures::future::try_join_all;
use hay_common::error::Failure;
use hay_common::ids::Epoch;
use hay_common::model::SizeClass;
use hay_common::tiers::{StripeLayout, StripeSummary};
use hay_needle::STUB_CODEC;
use hay_needle::erasure::{CodedEntry, ShardHeader, StripeEncoder};

use super::{ShardClient, unavailable};
use crate::limits::SHARD_ROW_BYTES;
use crate::store::NewNeedle;

pub(crate) fn stub_needle(
    epoch: Epoch,
    CodedEntry { key, cookie, stub }: CodedEntry,
) -> Result<NewNeedle, Failure> {
    NewNeedle::new(epoch, key, cookie, STUB_CODEC.into(), vec![stub.encode().into()], None)
        .map_err(unavailable)
}

/// One attempt to code a volume. It cannot be resumed, because another attempt may order the needles differently.
pub(crate) struct Encoding {
    layout: StripeLayout,
    encoder: StripeEncoder,
}

impl Encoding {
    pub fn new(layout: StripeLayout) -> Self {
        Self { encoder: StripeEncoder::new(layout.stripe, layout.scheme), layout }
    }

    /// Adds needles to the stripe, and returns their stubs.
    pub async fn add(
        &mut self,
        client: &ShardClient,
        needles: Vec<NewNeedle>,
    ) -> Result<Vec<NewNeedle>, Failure> {
        let mut stubs = Vec::with_capacity(needles.len());
        for NewNeedle { epoch, key, cookie, codec, parts, checksums, .. } in needles {
            if codec == STUB_CODEC {
                return Err(unavailable("a replica is coded already"));
            }
            stubs.push(stub_needle(epoch, self.encoder.push(key, cookie, codec, &parts, &checksums))?);
        }
        self.write_rows(client, false).await?;
        Ok(stubs)
    }

    async fn write_rows(&mut self, client: &ShardClient, flush: bool) -> Result<(), Failure> {
        let layout = &self.layout;
        while let Some((offset, row)) = self.encoder.next_row(SHARD_ROW_BYTES, flush).map_err(unavailable)? {
            let mut writes = Vec::with_capacity(row.len());
            // The first write creates the shard, even if it stays empty.
            for (number, part) in
                row.into_iter().enumerate().filter(|(_, part)| offset == 0 || !part.is_empty())
            {
                writes.push(async move { client.shard(layout, number)?.write(offset, part).await });
            }
            try_join_all(writes).await?;
        }
        Ok(())
    }

    /// Writes the last rows, and makes all shards durable.
    pub async fn finish(mut self, client: &ShardClient, class: SizeClass) -> Result<(), Failure> {
        self.write_rows(client, true).await?;
        let (layout, digests) = (&self.layout, &self.encoder.digests);
        let summary = StripeSummary { scheme: layout.scheme, class, data_bytes: self.encoder.data_bytes };
        let finish = |number| async move {
            let header =
                ShardHeader { id: layout.shard(number), generation: 0, summary, digests: digests.clone() };
            client.shard(layout, number)?.finish(&header).await
        };
        try_join_all((0..layout.scheme.shards()).map(finish)).await?;
        tracing::info!(volume = %layout.volume, scheme = %layout.scheme, bytes = summary.data_bytes, "shards written");
        Ok(())
    }
}
