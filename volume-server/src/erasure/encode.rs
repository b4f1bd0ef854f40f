//! Writes the needles that an index server copies into the shards of a new stripe.
//!
//! The index server sends the stripe in rows, which hold the same 1 MiB range of every shard. Up to four rows wait
//! in a queue while it reads further needles. Shards are written with direct I/O, so the disks work during coding
//! rather than in the last sync. Transfers are the largest CPU cost, so verification does not fetch the shards:
//!
//! 1. Before it sends a row, the index server reconstructs data from each parity shard, and compares the row's
//!    needles with its stored stubs. It then records a CRC-32 of each shard's part.
//! 2. A shard's server finishes the file only if the bytes that it received match the header's digest, a CRC32C.
//! 3. That server reads the synced file, bypassing the page cache, checks every block, and returns a CRC-32 for
//!    each row. These must equal the recorded ones. The two CRCs have different polynomials, so a change must
//!    escape both.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use hay_common::error::Failure;
use hay_common::ids::Epoch;
use hay_common::model::SizeClass;
use hay_common::tiers::{StripeLayout, StripeSummary};
use hay_needle::STUB_CODEC;
use hay_needle::erasure::{CodedEntry, ShardHeader, StripeEncoder};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::check::RowChecker;
use super::{Coded, ShardClient, unavailable};
use crate::limits::{SHARD_ROW_BYTES, SHARD_ROWS_QUEUED_MAX};
use crate::store::NewNeedle;

pub(crate) fn stub_needle(
    epoch: Epoch,
    CodedEntry { key, cookie, stub }: CodedEntry,
) -> Result<NewNeedle, Failure> {
    NewNeedle::new(epoch, key, cookie, STUB_CODEC.into(), vec![stub.encode().into()], None)
        .map_err(unavailable)
}

/// A row's offset, and its part of each shard.
type Row = (u64, Vec<Bytes>);

/// The range and CRC-32 of each part of one shard, taken when its row was checked.
type PartChecksums = Vec<(Range<u64>, u32)>;

/// One attempt to code a volume. It cannot be resumed, because another attempt may order the needles differently.
pub(crate) struct Encoding {
    index: Arc<Coded>,
    layout: StripeLayout,
    encoder: StripeEncoder,
    checker: RowChecker,
    /// The number of needles in the rows so far that equal their stubs in the index.
    matching: u64,
    checksums: Vec<PartChecksums>,
    queue: mpsc::Sender<Row>,
    /// The one task that sends the queued rows. Dropping the set stops it.
    sender: JoinSet<Result<(), Failure>>,
}

impl Encoding {
    pub fn start(index: Arc<Coded>, layout: StripeLayout) -> Self {
        let (queue, rows) = mpsc::channel(SHARD_ROWS_QUEUED_MAX);
        let mut sender = JoinSet::new();
        sender.spawn(send_rows(index.client.clone(), layout.clone(), rows));
        Self {
            index,
            encoder: StripeEncoder::new(layout.stripe, layout.scheme),
            checker: RowChecker::new(&layout),
            matching: 0,
            checksums: vec![Vec::new(); layout.scheme.shards()],
            layout,
            queue,
            sender,
        }
    }

    /// Adds needles to the stripe, and returns their stubs. The caller must store them before its next call,
    /// which compares them with the rows.
    pub async fn add(&mut self, needles: Vec<NewNeedle>) -> Result<Vec<NewNeedle>, Failure> {
        self.write_rows(false).await?;
        let mut stubs = Vec::with_capacity(needles.len());
        for NewNeedle { epoch, key, cookie, codec, parts, checksums, .. } in needles {
            if codec == STUB_CODEC {
                return Err(unavailable("a replica is coded already"));
            }
            stubs.push(stub_needle(epoch, self.encoder.push(key, cookie, codec, &parts, &checksums))?);
        }
        Ok(stubs)
    }

    async fn write_rows(&mut self, flush: bool) -> Result<(), Failure> {
        while let Some(row) = self.encoder.next_row(SHARD_ROW_BYTES, flush).map_err(unavailable)? {
            self.write_row(row).await?;
            // A row takes milliseconds of CPU time.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Checks a row, and queues it.
    pub async fn write_row(&mut self, row: Row) -> Result<(), Failure> {
        let (offset, parts) = row;
        for CodedEntry { key, cookie, stub } in self.checker.verify(&self.index.client, &parts)? {
            self.matching += u64::from(self.index.stub(self.layout.volume, key, cookie).await == Some(stub));
        }
        for (checksums, part) in self.checksums.iter_mut().zip(&parts).filter(|(_, part)| !part.is_empty()) {
            checksums.push((offset..offset + part.len() as u64, crc32fast::hash(part)));
        }
        match self.queue.send((offset, parts)).await {
            Ok(()) => Ok(()),
            // The task ends early only if it fails.
            Err(_) => outcome(&mut self.sender).await,
        }
    }

    /// Writes the last rows, and makes all shards durable if they hold the `needles` of the index. Returns the
    /// checksums that reading each shard back must give.
    pub async fn finish(mut self, class: SizeClass, needles: u64) -> Result<Vec<PartChecksums>, Failure> {
        self.write_rows(true).await?;
        self.checker.finish(self.encoder.data_bytes)?;
        if self.matching != needles {
            return Err(self.checker.corrupt("the needles differ from the index"));
        }
        drop(self.queue);
        outcome(&mut self.sender).await?;
        let client = &self.index.client;
        let (layout, digests) = (&self.layout, &self.encoder.digests);
        let summary = StripeSummary { scheme: layout.scheme, class, data_bytes: self.encoder.data_bytes };
        let finish = |number| async move {
            let header =
                ShardHeader { id: layout.shard(number), generation: 0, summary, digests: digests.clone() };
            client.shard(layout, number)?.finish(&header).await
        };
        try_join_all((0..layout.scheme.shards()).map(finish)).await?;
        tracing::info!(volume = %layout.volume, scheme = %layout.scheme, bytes = summary.data_bytes, "shards written");
        Ok(self.checksums)
    }
}

async fn send_rows(
    client: Arc<ShardClient>,
    layout: StripeLayout,
    mut rows: mpsc::Receiver<Row>,
) -> Result<(), Failure> {
    while let Some((offset, parts)) = rows.recv().await {
        let mut writes = Vec::with_capacity(parts.len());
        // The first write creates the shard, even if it stays empty.
        for (number, part) in
            parts.into_iter().enumerate().filter(|(_, part)| offset == 0 || !part.is_empty())
        {
            let shard = client.shard(&layout, number)?;
            writes.push(async move { shard.write(offset, part).await });
        }
        try_join_all(writes).await?;
    }
    Ok(())
}

/// Waits for the end of [`send_rows`].
async fn outcome(sender: &mut JoinSet<Result<(), Failure>>) -> Result<(), Failure> {
    let joined = sender.join_next().await.ok_or_else(|| unavailable("an earlier write of a shard failed"))?;
    joined.map_err(unavailable)?
}
