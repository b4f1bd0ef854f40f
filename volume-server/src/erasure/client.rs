//! Reads ranges of shards, and reconstructs those that are lost, corrupt or slow.
//!
//! A failure has the code `Corrupt` only if the servers' answers show that the range is lost.
//!
//! If more than M shards are corrupt in different places, each 4 KiB block is reconstructed from the shards in
//! which that block is intact. Decoding coefficients are cached, because the Reed-Solomon library's decoder costs
//! more than a small read.

use std::collections::HashMap;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::select_ok;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use hay_cluster_client::Peers;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::tiers::{Scheme, StripeLayout};
use hay_needle::erasure::{Recipe, SHARD_BLOCK_BYTES, ShardHeader};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::unavailable;
use crate::limits::TIER_READS_BYTES_MAX;
use crate::peers::shard::RemoteShard;

/// The wait for a shard before others are asked too. It is far longer than a seek.
const HEDGE_AFTER: Duration = Duration::from_millis(100);
/// A hedge costs K reads, so few may run at once, or they would multiply an overload.
const HEDGES_MAX: usize = 4;
/// How long reads avoid a server that failed or lost against a hedge.
const AVOID_PERIOD: Duration = Duration::from_secs(2);
const RECIPES_MAX: usize = 4_096;

/// A scheme, the numbers of the sources, and that of the target.
type RecipeKey = (Scheme, Vec<usize>, usize);

pub(crate) struct ShardClient {
    peers: Peers,
    pub clock: SharedClock,
    /// The time until which each address is avoided.
    avoided: Mutex<HashMap<String, Duration>>,
    recipes: Mutex<HashMap<RecipeKey, Recipe>>,
    hedges: Semaphore,
    /// The memory budget of the sources of reconstructions.
    budget: Semaphore,
}

impl ShardClient {
    pub fn new(peers: Peers, clock: SharedClock) -> Self {
        let (hedges, budget) = (Semaphore::new(HEDGES_MAX), Semaphore::new(TIER_READS_BYTES_MAX));
        Self { peers, clock, avoided: Mutex::default(), recipes: Mutex::default(), hedges, budget }
    }

    /// The masters send an empty address for a shard that is known to be lost.
    pub fn shard<'a>(&self, layout: &'a StripeLayout, number: usize) -> Result<RemoteShard<'a>, Failure> {
        let (id, address) =
            (layout.shard(number), layout.addresses.get(number).filter(|address| !address.is_empty()));
        let address = address.ok_or_else(|| Failure::new(ErrorCode::Corrupt, format!("{id} is lost")))?;
        Ok(RemoteShard { server: self.peers.volume(address)?, address, id })
    }

    /// The header of the first shard that answers.
    pub async fn any_header(&self, layout: &StripeLayout) -> Result<ShardHeader, Failure> {
        let header = |number| async move { self.shard(layout, number)?.header().await }.boxed();
        Ok(select_ok((0..layout.scheme.shards()).map(header)).await?.0)
    }

    fn is_avoided(&self, layout: &StripeLayout, number: usize) -> bool {
        let until =
            layout.addresses.get(number).and_then(|address| self.avoided.lock().get(address).copied());
        until.is_some_and(|until| self.clock.monotonic() < until)
    }

    fn avoid(&self, layout: &StripeLayout, number: usize) {
        let (mut avoided, now) = (self.avoided.lock(), self.clock.monotonic());
        avoided.retain(|_, until| now < *until);
        avoided.extend(layout.addresses.get(number).map(|address| (address.clone(), now + AVOID_PERIOD)));
    }

    async fn read_directly(
        &self,
        layout: &StripeLayout,
        number: usize,
        range: Range<u64>,
    ) -> Result<Bytes, Failure> {
        let read = self.shard(layout, number)?.read(range, false).await;
        if read.as_ref().is_err_and(|failure| failure.code != ErrorCode::Corrupt) {
            self.avoid(layout, number);
        }
        read
    }

    /// Reads at most one row of a shard. If the shard fails or is slow, the range is reconstructed.
    pub async fn read(
        &self,
        layout: &StripeLayout,
        number: usize,
        range: Range<u64>,
    ) -> Result<Bytes, Failure> {
        let is_avoided = self.is_avoided(layout, number);
        let mut direct = pin!(async {
            if is_avoided {
                tokio::time::sleep(HEDGE_AFTER).await;
            }
            self.read_directly(layout, number, range.clone()).await
        });
        let mut _hedge = None;
        if !is_avoided {
            tokio::select! {
                biased;
                read = &mut direct => return self.or_reconstruct(read, layout, number, range.clone()).await,
                permit = async { tokio::time::sleep(HEDGE_AFTER).await; self.hedges.acquire().await } => _hedge = permit.ok(),
            }
        }
        let mut reconstruction = Box::pin(self.reconstruct(layout, number, range.clone()));
        let (direct, reconstructed) = tokio::select! {
            biased;
            read = &mut direct => match read {
                Ok(data) => return Ok(data),
                Err(failure) => (Err(failure), reconstruction.await),
            },
            reconstructed = &mut reconstruction => match reconstructed {
                Ok(data) => {
                    if !is_avoided {
                        self.avoid(layout, number);
                    }
                    return Ok(data);
                }
                Err(failure) => (direct.await, Err(failure)),
            },
        };
        direct.or_else(|own| reconstructed.map_err(|others| combine(own, others)))
    }

    async fn or_reconstruct(
        &self,
        read: Result<Bytes, Failure>,
        layout: &StripeLayout,
        number: usize,
        range: Range<u64>,
    ) -> Result<Bytes, Failure> {
        let Err(own) = read else { return read };
        Box::pin(self.reconstruct(layout, number, range)).await.map_err(|others| combine(own, others))
    }

    /// Like `read`, but also recovers a range in which more than M shards are corrupt, in different blocks.
    pub async fn recover(
        &self,
        layout: &StripeLayout,
        number: usize,
        range: Range<u64>,
    ) -> Result<Bytes, Failure> {
        let block_end = |at: u64| (at + 1).next_multiple_of(SHARD_BLOCK_BYTES as u64).min(range.end);
        match self.read(layout, number, range.clone()).await {
            Err(_) if block_end(range.start) < range.end => {}
            read => return read,
        }
        let (mut data, mut at) = (Vec::new(), range.start);
        while at < range.end {
            data.extend_from_slice(&Box::pin(self.read(layout, number, at..block_end(at))).await?);
            at = block_end(at);
        }
        Ok(data.into())
    }

    /// Computes at most one row of shard `target` from K other shards.
    pub async fn reconstruct(
        &self,
        layout: &StripeLayout,
        target: usize,
        range: Range<u64>,
    ) -> Result<Bytes, Failure> {
        let (scheme, skipped) = (layout.scheme, range.start % Recipe::ALIGN_BYTES);
        let aligned = range.start - skipped..range.end.next_multiple_of(Recipe::ALIGN_BYTES);
        let _budget =
            self.budget.acquire_many((aligned.end - aligned.start) as u32 * scheme.shards() as u32).await;
        let mut spare: Vec<usize> = (0..scheme.shards()).filter(|number| *number != target).collect();
        spare.sort_by_cached_key(|number| self.is_avoided(layout, *number));
        let mut waiting: Vec<usize> = spare.iter().copied().take(scheme.data()).collect();
        let mut spare = spare.into_iter().map(|number| {
            self.read_directly(layout, number, aligned.clone()).map(move |read| (number, read))
        });
        let mut reads: FuturesUnordered<_> = spare.by_ref().take(scheme.data()).collect();
        let (mut parts, mut failures) = (Vec::new(), Vec::new());
        while parts.len() < scheme.data() {
            match tokio::time::timeout(HEDGE_AFTER, reads.next()).await {
                Ok(Some((number, read))) => {
                    waiting.retain(|other| *other != number);
                    reads.extend(read.is_err().then(|| spare.next()).flatten());
                    read.map_or_else(|failure| failures.push(failure), |part| parts.push((number, part)));
                }
                Ok(None) => return Err(too_few(layout, &failures)),
                Err(_) => reads.extend(spare.by_ref()),
            }
        }
        waiting.into_iter().for_each(|slow| self.avoid(layout, slow));
        metrics::counter!("hay_volume_reconstructed_reads_total").increment(1);
        let data = Bytes::from(self.compute(scheme, parts, target)?);
        Ok(data.slice(skipped as usize..(range.end - aligned.start) as usize))
    }

    /// Computes a range of shard `target` from the same range of K numbered shards.
    pub fn compute(
        &self,
        scheme: Scheme,
        mut parts: Vec<(usize, Bytes)>,
        target: usize,
    ) -> Result<Vec<u8>, Failure> {
        parts.sort_unstable_by_key(|(number, _)| *number);
        let (sources, parts): (Vec<usize>, Vec<Bytes>) = parts.into_iter().unzip();
        let key = (scheme, sources, target);
        let known = self.recipes.lock().get(&key).cloned();
        if let Some(recipe) = known {
            return Ok(recipe.apply(&parts));
        }
        let recipe = Recipe::new(scheme, &key.1, target).map_err(unavailable)?;
        let (data, mut recipes) = (recipe.apply(&parts), self.recipes.lock());
        if recipes.len() >= RECIPES_MAX {
            recipes.clear();
        }
        recipes.insert(key, recipe);
        Ok(data)
    }
}

/// The failure of a reconstruction, given those of its sources.
fn too_few(layout: &StripeLayout, failures: &[Failure]) -> Failure {
    let lost = failures.iter().filter(|failure| failure.code == ErrorCode::Corrupt).count();
    let code = if lost >= layout.scheme.parity() { ErrorCode::Corrupt } else { ErrorCode::Unavailable };
    let (id, needed) = (layout.volume, layout.scheme.data());
    Failure::new(
        code,
        format!("fewer than {needed} shards of volume {id} can be read; see `hay volume show {id}`"),
    )
}

/// The failure of a read, given those of its own shard and of the reconstruction.
fn combine(own: Failure, others: Failure) -> Failure {
    let code = if own.code == ErrorCode::Corrupt { others.code } else { ErrorCode::Unavailable };
    Failure::new(code, format!("{}, and {}", own.message, others.message))
}
