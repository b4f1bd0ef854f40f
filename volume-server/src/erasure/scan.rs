//! Reads a whole stripe row by row, to verify it or to restore its index.

use std::ops::Range;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use hay_common::error::{ErrorCode, Failure};
use hay_common::tiers::StripeLayout;
use hay_needle::erasure::{CodedEntry, StreamParser};

use super::ShardClient;
use crate::store::rows;
use crate::store::rules::{Rule, is_disabled};

pub(crate) struct StripeScan<'a> {
    client: &'a ShardClient,
    layout: &'a StripeLayout,
    parsers: Vec<StreamParser>,
    /// The rows that have not been read yet.
    pub rest: Range<u64>,
    /// The length of the needles that have not been found yet.
    missing_bytes: u64,
}

impl<'a> StripeScan<'a> {
    pub async fn start(client: &'a ShardClient, layout: &'a StripeLayout) -> Result<Self, Failure> {
        let header = client.any_header(layout).await?;
        let parsers =
            (0..layout.scheme.data()).map(|number| StreamParser::new(layout.shard(number))).collect();
        Ok(Self {
            client,
            layout,
            parsers,
            rest: 0..header.stripe_length(),
            missing_bytes: header.summary.data_bytes,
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
        for parity in (scheme.data()..scheme.shards()).filter(|_| !is_disabled(Rule::ParityVerified)) {
            let is_source =
                |(number, _): &(usize, Bytes)| (1..scheme.data()).contains(number) || *number == parity;
            let first =
                client.compute(scheme, parts.iter().cloned().enumerate().filter(is_source).collect(), 0)?;
            if parts.first().is_none_or(|part| *part != first) {
                return Err(self.corrupt(&format!("parity shard {parity} does not match the data")));
            }
        }
        self.parse(&parts).map(Some)
    }

    /// Like `verify_row`, but needs only K shards.
    pub async fn recover_row(&mut self) -> Result<Option<Vec<CodedEntry>>, Failure> {
        let (client, layout) = (self.client, self.layout);
        let Some(row) = self.next_row()? else { return Ok(None) };
        let parts =
            try_join_all((0..layout.scheme.data()).map(|number| client.recover(layout, number, row.clone())))
                .await?;
        self.parse(&parts).map(Some)
    }

    fn next_row(&mut self) -> Result<Option<Range<u64>>, Failure> {
        match rows(self.rest.clone()).next() {
            None if self.missing_bytes > 0 => Err(self.corrupt("needles are missing")),
            row => Ok(row.inspect(|row| self.rest.start = row.end)),
        }
    }

    fn parse(&mut self, parts: &[Bytes]) -> Result<Vec<CodedEntry>, Failure> {
        let found: Option<Vec<_>> =
            self.parsers.iter_mut().zip(parts).map(|(parser, part)| parser.feed(part)).collect();
        let entries: Vec<CodedEntry> = found
            .ok_or_else(|| self.corrupt("a needle does not match its checksum"))?
            .into_iter()
            .flatten()
            .collect();
        self.missing_bytes =
            self.missing_bytes.saturating_sub(entries.iter().map(|entry| u64::from(entry.stub.length)).sum());
        Ok(entries)
    }

    fn corrupt(&self, cause: &str) -> Failure {
        Failure::new(ErrorCode::Corrupt, format!("in the shards of volume {}, {cause}", self.layout.volume))
    }
}
