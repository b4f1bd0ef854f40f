//! Reads a whole stripe row by row, to verify it or to restore its index.

use std::ops::Range;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use hay_common::error::Failure;
use hay_common::tiers::StripeLayout;
use hay_needle::erasure::CodedEntry;

use super::ShardClient;
use super::check::RowChecker;
use crate::store::rows;

pub(crate) struct StripeScan<'a> {
    client: &'a ShardClient,
    layout: &'a StripeLayout,
    checker: RowChecker,
    /// The rows that have not been read yet.
    pub rest: Range<u64>,
    /// The length of all needles.
    data_bytes: u64,
}

impl<'a> StripeScan<'a> {
    pub async fn start(client: &'a ShardClient, layout: &'a StripeLayout) -> Result<Self, Failure> {
        let header = client.any_header(layout).await?;
        Ok(Self {
            client,
            layout,
            checker: RowChecker::new(layout),
            rest: 0..header.stripe_length(),
            data_bytes: header.summary.data_bytes,
        })
    }

    /// Reads the next row from the disks of all shards, and checks that each parity shard reconstructs the data.
    /// Returns the needles that end in the row, or `None` after the last row.
    pub async fn verify_row(&mut self) -> Result<Option<Vec<CodedEntry>>, Failure> {
        let (client, layout, scheme) = (self.client, self.layout, self.layout.scheme);
        let Some(row) = &self.next_row()? else { return Ok(None) };
        let read = |number| async move { client.shard(layout, number)?.read(row.clone(), true).await };
        // Every read finishes, so that each server notices its own corruption.
        let parts: Vec<Bytes> =
            join_all((0..scheme.shards()).map(read)).await.into_iter().collect::<Result<_, _>>()?;
        self.checker.verify(client, &parts).map(Some)
    }

    /// Like `verify_row`, but needs only K shards.
    pub async fn recover_row(&mut self) -> Result<Option<Vec<CodedEntry>>, Failure> {
        let (client, layout) = (self.client, self.layout);
        let Some(row) = self.next_row()? else { return Ok(None) };
        let parts =
            try_join_all((0..layout.scheme.data()).map(|number| client.recover(layout, number, row.clone())))
                .await?;
        self.checker.parse(&parts).map(Some)
    }

    fn next_row(&mut self) -> Result<Option<Range<u64>>, Failure> {
        let row = rows(self.rest.clone()).next();
        match &row {
            Some(row) => self.rest.start = row.end,
            None => self.checker.finish(self.data_bytes)?,
        }
        Ok(row)
    }
}
