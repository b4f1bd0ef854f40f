//! Reads needles, with failover and hedging across replicas.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_common::tiers::Tier;
use hay_rpc::Phase;

use super::{Data, NeedleRange, Parts, VolumeClient, timed_out};
use crate::addresses::ReplicaAddresses;
use crate::grpc;
use crate::limits::{READ_HEDGE_AFTER, READ_REPLICA_TIMEOUT, SLOW_READ_PENALTY_TIME};

impl VolumeClient {
    /// Runs `call` with a short timeout, unless this is the last replica to try.
    async fn with_failover_timeout<T>(
        &self,
        address: &str,
        is_last: bool,
        call: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let outcome = match is_last {
            true => call.await,
            false => match tokio::time::timeout(READ_REPLICA_TIMEOUT, call).await {
                Ok(outcome) => outcome,
                Err(_) => Err(timed_out(address)),
            },
        };
        self.record_outcome(address, outcome)
    }

    /// Reads a range from the first replica in `addresses` that serves it. Ranges up to
    /// [`RPC_BULK_PART_BYTES`] are returned in one buffer, and longer ones as a stream.
    pub async fn read(
        &self,
        addresses: impl Into<ReplicaAddresses>,
        range: NeedleRange,
    ) -> Result<Data, Failure> {
        if range.length as usize <= RPC_BULK_PART_BYTES {
            self.read_whole(addresses, range).await.map(Data::Whole)
        } else {
            self.read_parts(addresses, range).await.map(Data::Parts)
        }
    }

    /// Reads a range of at most [`RPC_BULK_PART_BYTES`] bytes in one message. Longer ranges are rejected,
    /// even if a server could return them; use [`VolumeClient::read_parts`] for those.
    ///
    /// # Errors
    /// Returns `corrupt` or `not_found` only if every replica reported one of those. Otherwise returns the
    /// error of a replica that could not answer.
    pub async fn read_whole(
        &self,
        addresses: impl Into<ReplicaAddresses>,
        range: NeedleRange,
    ) -> Result<Bytes, Failure> {
        if range.length as usize > RPC_BULK_PART_BYTES {
            let text = format!(
                "read of {} bytes exceeds the limit of {RPC_BULK_PART_BYTES} bytes per message",
                range.length
            );
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        // On the wire, a length of 0 means the whole needle.
        if range.length == 0 {
            return Ok(Bytes::new());
        }
        let addresses = addresses.into();
        match addresses.all() {
            [only] => self.record_outcome(only, self.read_from(only, range).await),
            // Boxed, because a future is as large as its largest state and gets moved.
            _ => Box::pin(self.read_hedged(&addresses, range)).await,
        }
    }

    /// Reads from the preferred replica, and from the others if it fails or is slow.
    async fn read_hedged(&self, addresses: &ReplicaAddresses, range: NeedleRange) -> Result<Bytes, Failure> {
        let order = self.peers.order(addresses, range.key);
        let Some((first, others)) = order.split_first() else { return Err(no_replica(range.volume)) };
        let mut call = pin!(self.read_from(first, range));
        self.hedges.record_call(range.length as usize);
        match tokio::time::timeout(READ_HEDGE_AFTER, call.as_mut()).await {
            Ok(Ok(data)) => Ok(data),
            Ok(failed) => {
                self.read_from_others(self.record_outcome(first, failed).err(), None, others, range).await
            }
            Err(_) => self.read_from_others(None, Some((first, call.boxed())), others, range).await,
        }
    }

    async fn read_from(&self, address: &str, range: NeedleRange) -> Result<Bytes, Failure> {
        let data = grpc::volume::read_whole(&self.peers.volume(address)?, range, self.weight).await?;
        self.peers.count_read(address, data.len());
        Ok(data)
    }

    /// Reads non-empty ranges of one volume that fit in one message, with one call to each replica. Each range goes to
    /// the replica that a single read would try first, so that its heat adds up there. There is no failover: a range
    /// that was not read is `None`, and the caller reads it singly.
    pub async fn read_batch(
        &self,
        addresses: &ReplicaAddresses,
        ranges: &[NeedleRange],
    ) -> Vec<Option<Bytes>> {
        let mut results = vec![None; ranges.len()];
        let mut by_replica: BTreeMap<&String, Vec<_>> = BTreeMap::new();
        for (range, result) in ranges.iter().zip(&mut results) {
            if let Some(address) = self.peers.order(addresses, range.key).first() {
                by_replica.entry(address).or_default().push((*range, result));
            }
        }
        let is_only_replica = addresses.all().len() == 1;
        let mut calls = Vec::new();
        for (address, items) in by_replica {
            let (ranges, results): (Vec<_>, Vec<_>) = items.into_iter().unzip();
            calls.push(async move {
                let call = self.read_batch_from(address, &ranges);
                let reads = self.with_failover_timeout(address, is_only_replica, call).await;
                for (result, read) in results.into_iter().zip(reads.unwrap_or_default()) {
                    *result = read.ok();
                }
            });
        }
        join_all(calls).await;
        results
    }

    pub(crate) async fn read_batch_from(
        &self,
        address: &str,
        ranges: &[NeedleRange],
    ) -> Result<Vec<Result<Bytes, Failure>>, Failure> {
        let results = grpc::volume::read_batch(&self.peers.volume(address)?, ranges, self.weight).await?;
        self.peers.count_read(address, results.iter().flatten().map(Bytes::len).sum());
        Ok(results)
    }

    /// Returns the tier that a read of the needle would touch now, without reading it or counting as a read.
    /// Asks the replicas in the order of a read. Returns `None` if the server predates tiers.
    ///
    /// # Errors
    /// As [`VolumeClient::read_whole`].
    pub async fn tier_of(
        &self,
        addresses: impl Into<ReplicaAddresses>,
        range: NeedleRange,
    ) -> Result<Option<Tier>, Failure> {
        let addresses = addresses.into();
        let mut order = self.peers.order(&addresses, range.key).into_iter();
        let mut failure = None;
        while let Some(address) = order.next() {
            let call = async { grpc::volume::locate(&self.peers.volume(address)?, range).await };
            match self.with_failover_timeout(address, order.len() == 0, call).await {
                Ok(tier) => return Ok(tier),
                Err(next) => failure = Some(more_significant(failure, next)),
            }
        }
        Err(failure.unwrap_or_else(|| no_replica(range.volume)))
    }

    /// Tries the `others` after the first replica has failed or is slow. A failed call is replaced, and a
    /// slow one is hedged. The first successful reply wins.
    async fn read_from_others<'a>(
        &'a self,
        mut failure: Option<Failure>,
        slow_call: Option<(&'a String, BoxFuture<'a, Result<Bytes, Failure>>)>,
        others: &'a [&'a String],
        range: NeedleRange,
    ) -> Result<Bytes, Failure> {
        let mut others = others.iter();
        let mut tried: Vec<&String> = Vec::with_capacity(others.len() + 1);
        let mut calls = FuturesUnordered::new();
        if let Some((address, call)) = slow_call {
            tried.push(address);
            calls.push(
                self.with_failover_timeout(address, false, call).map(move |read| (address, read)).boxed(),
            );
        }
        let mut needs_replacement = calls.is_empty();
        loop {
            let should_start =
                others.len() > 0 && (needs_replacement || self.hedges.spend(range.length as usize));
            needs_replacement = false;
            if let Some(&address) = should_start.then(|| others.next()).flatten() {
                tried.push(address);
                let call =
                    self.with_failover_timeout(address, others.len() == 0, self.read_from(address, range));
                calls.push(call.map(move |read| (address, read)).boxed());
            }
            let outcome = match others.len() {
                0 => Ok(calls.next().await),
                _ => tokio::time::timeout(READ_HEDGE_AFTER, calls.next()).await,
            };
            match outcome {
                Ok(Some((address, Ok(data)))) => {
                    // Deprioritise the earlier replicas that have not answered, but only briefly: the delay
                    // may be a one-off.
                    let slower = tried.iter().take_while(|other| **other != address);
                    slower.for_each(|slow| self.peers.avoid_for(slow, SLOW_READ_PENALTY_TIME));
                    return Ok(data);
                }
                Ok(Some((address, Err(next)))) => {
                    tried.retain(|other| *other != address);
                    failure = Some(more_significant(failure.take(), next));
                    needs_replacement = true;
                }
                Ok(None) => return Err(failure.unwrap_or_else(|| no_replica(range.volume))),
                // No replica has answered yet.
                Err(_) => {}
            }
        }
    }

    /// Streams a range in parts. If a replica fails or stalls, even midway, the next one resumes at the same
    /// offset. Each replica verifies the needle before its first part. The stream fails when all replicas
    /// have failed.
    pub async fn read_parts(
        &self,
        addresses: impl Into<ReplicaAddresses>,
        range: NeedleRange,
    ) -> Result<Parts, Failure> {
        if range.length == 0 {
            return Ok(Box::pin(futures::stream::empty()));
        }
        let order = self.peers.order(&addresses.into(), range.key).into_iter().cloned().collect();
        let mut read = StreamingRead { client: self.clone(), order, range, open: None, failure: None };
        let first = read.next().await?;
        let rest = futures::stream::unfold(Some(read), |read| async move {
            let mut read = read?;
            if read.range.length == 0 {
                read.end().await;
                return None;
            }
            match read.next().await {
                Ok(part) => Some((Ok(part), Some(read))),
                Err(failure) => Some((Err(failure), None)),
            }
        });
        Ok(Box::pin(futures::stream::iter([Ok(first)]).chain(rest)))
    }
}

/// A streaming read that resumes on another replica after a failure.
struct StreamingRead {
    client: VolumeClient,
    /// Replicas not yet tried, in order. The current one is in `open`.
    order: VecDeque<String>,
    /// The part of the range that remains to be read.
    range: NeedleRange,
    open: Option<(String, Parts)>,
    failure: Option<Failure>,
}

impl StreamingRead {
    /// Returns the next part, failing over as needed.
    async fn next(&mut self) -> Result<Bytes, Failure> {
        let _waiting = Phase::Volumes.enter();

        loop {
            let failure = match self.try_next().await {
                Ok(part) => {
                    // A part never exceeds the requested range.
                    let received = u32::try_from(part.len()).unwrap_or(u32::MAX);
                    self.range.offset = self.range.offset.saturating_add(received);
                    self.range.length = self.range.length.saturating_sub(received);
                    return Ok(part);
                }
                Err(failure) => failure,
            };
            self.open = None;
            let failure = more_significant(self.failure.take(), failure);
            if self.order.is_empty() {
                return Err(failure);
            }
            self.failure = Some(failure);
        }
    }

    /// Waits for the end of the call after all data has arrived. Dropping the call earlier would cancel it,
    /// which costs both sides a frame and counts as a reset against the connection.
    async fn end(&mut self) {
        if let Some((_, mut parts)) = self.open.take() {
            // The result no longer matters.
            let _ = tokio::time::timeout(READ_REPLICA_TIMEOUT, parts.next()).await;
        }
    }

    async fn try_next(&mut self) -> Result<Bytes, Failure> {
        let range = self.range;
        let (address, mut parts) = match self.open.take() {
            Some(open) => open,
            None => {
                let address = self.order.pop_front().ok_or_else(|| no_replica(range.volume))?;
                let call = async {
                    grpc::volume::read_stream(&self.client.peers.volume(&address)?, range, self.client.weight)
                        .await
                };
                let parts = self.client.with_failover_timeout(&address, self.order.is_empty(), call).await?;
                (address, parts)
            }
        };
        let call = async { parts.next().await.unwrap_or_else(|| Err(interrupted(range.volume))) };
        let part = self.client.with_failover_timeout(&address, self.order.is_empty(), call).await?;
        self.client.peers.count_read(&address, part.len());
        self.open = Some((address, parts));
        Ok(part)
    }
}

fn interrupted(volume: VolumeId) -> Failure {
    Failure::new(ErrorCode::Unavailable, format!("read from volume {volume} was interrupted"))
}

fn no_replica(volume: VolumeId) -> Failure {
    Failure::new(
        ErrorCode::Unavailable,
        format!("volume {volume} has no known replica; check `hay cluster status`"),
    )
}

/// Picks the failure to report when several replicas have failed. A replica that could not answer may hold an
/// intact needle, so its error takes precedence. `corrupt` comes next, and `not_found` is reported only if
/// all agree.
fn more_significant(previous: Option<Failure>, next: Failure) -> Failure {
    let priority = |failure: &Failure| match failure.code {
        ErrorCode::NotFound => 0,
        ErrorCode::Corrupt => 1,
        _ => 2,
    };
    match previous {
        // If the cold tier's object store is slow, the first replica times out. The last replica has no such
        // timeout, so it reports the actual cause.
        Some(Failure { code: ErrorCode::DeadlineExceeded, .. }) if next.code == ErrorCode::Unavailable => {
            next
        }
        Some(previous) if priority(&previous) >= priority(&next) => previous,
        Some(_) | None => next,
    }
}
