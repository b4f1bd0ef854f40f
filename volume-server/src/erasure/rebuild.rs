//! Rebuilds a shard on this server. A move is the same operation with an intact source.

use std::sync::Arc;

use hay_common::error::Failure;
use hay_common::tiers::StripeLayout;
use hay_needle::erasure::ShardHeader;

use super::ShardClient;
use crate::pacing::{CopyPacer, CopyStep};
use crate::store::{Shards, rows};

/// Writes shard `number`. It replaces any local file only once it matches its digest and has been read back.
pub(crate) async fn rebuild(
    shards: &Arc<Shards>,
    client: &ShardClient,
    layout: &StripeLayout,
    number: usize,
    generation: u64,
    bytes_per_s: Option<u64>,
    client_requests: impl Fn() -> u64,
) -> Result<(), Failure> {
    let id = layout.shard(number);
    tracing::info!(volume = %id.volume, shard = number, generation, "rebuilding shard");
    let header = ShardHeader { id, generation, ..client.any_header(layout).await? };
    let (length, _) = header.digest();
    if length == 0 {
        shards.change(id, move |shards| shards.write(id, generation, 0, &[])).await?;
    }
    let mut pacer = CopyPacer::default();
    for row in rows(0..length) {
        let (started_at, bytes) = (client.clock.monotonic(), row.end - row.start);
        let data = match shards.read(id, row.clone(), false).await {
            Ok(local) => local,
            Err(_) => client.recover(layout, number, row.clone()).await?,
        };
        metrics::counter!("hay_volume_fill_bytes_total").increment(data.len() as u64);
        shards.change(id, move |shards| shards.write(id, generation, row.start, &data)).await?;
        let step =
            CopyStep { bytes, elapsed: client.clock.monotonic().saturating_sub(started_at), bytes_per_s };
        tokio::time::sleep(pacer.pause(&step, client_requests())).await;
    }
    let written = header.clone();
    shards.change(id, move |shards| shards.write_header(&written)).await?;
    for row in rows(0..length) {
        shards.change(id, move |shards| shards.read_back(id, &row)).await?;
    }
    shards.change(id, move |shards| shards.publish(&header)).await
}
