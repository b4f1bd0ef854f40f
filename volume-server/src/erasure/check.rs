//! Checks the parity and the needles of a stripe's rows in memory.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::tiers::{Scheme, StripeLayout};
use hay_needle::erasure::{CodedEntry, StreamParser};

use super::ShardClient;
use crate::store::rules::{Rule, is_disabled};

/// Must be given every row, in order.
pub(super) struct RowChecker {
    volume: VolumeId,
    scheme: Scheme,
    parsers: Vec<StreamParser>,
    /// The length of the needles found so far.
    found_bytes: u64,
}

impl RowChecker {
    pub fn new(layout: &StripeLayout) -> Self {
        let parsers =
            (0..layout.scheme.data()).map(|number| StreamParser::new(layout.shard(number))).collect();
        Self { volume: layout.volume, scheme: layout.scheme, parsers, found_bytes: 0 }
    }

    /// Checks that each parity shard reconstructs the data, and returns the needles that end in the row.
    pub fn verify(&mut self, client: &ShardClient, parts: &[Bytes]) -> Result<Vec<CodedEntry>, Failure> {
        let scheme = self.scheme;
        let row_bytes = parts.iter().map(Bytes::len).max().unwrap_or(0);
        let parts: Vec<Bytes> = parts.iter().map(|part| padded(part, row_bytes)).collect();
        for parity in (scheme.data()..scheme.shards()).filter(|_| !is_disabled(Rule::ParityVerified)) {
            let is_source =
                |(number, _): &(usize, Bytes)| (1..scheme.data()).contains(number) || *number == parity;
            let first =
                client.compute(scheme, parts.iter().cloned().enumerate().filter(is_source).collect(), 0)?;
            if parts.first().is_none_or(|part| *part != first) {
                return Err(self.corrupt(&format!("parity shard {parity} does not match the data")));
            }
        }
        self.parse(&parts)
    }

    /// Like `verify`, for the data shards alone.
    pub fn parse(&mut self, parts: &[Bytes]) -> Result<Vec<CodedEntry>, Failure> {
        let found: Option<Vec<_>> =
            self.parsers.iter_mut().zip(parts).map(|(parser, part)| parser.feed(part)).collect();
        let found = found.ok_or_else(|| self.corrupt("a needle does not match its checksum"))?;
        let entries: Vec<CodedEntry> = found.into_iter().flatten().collect();
        self.found_bytes += entries.iter().map(|entry| u64::from(entry.stub.length)).sum::<u64>();
        Ok(entries)
    }

    /// Checks that the rows held all `data_bytes` of the stripe's needles.
    pub fn finish(&self, data_bytes: u64) -> Result<(), Failure> {
        if self.found_bytes < data_bytes { Err(self.corrupt("needles are missing")) } else { Ok(()) }
    }

    pub fn corrupt(&self, cause: &str) -> Failure {
        Failure::new(ErrorCode::Corrupt, format!("in the shards of volume {}, {cause}", self.volume))
    }
}

/// Bytes beyond a shard's end count as zeros.
fn padded(part: &Bytes, row_bytes: usize) -> Bytes {
    if part.len() == row_bytes {
        return part.clone();
    }
    let mut padded = part.to_vec();
    padded.resize(row_bytes, 0);
    padded.into()
}
