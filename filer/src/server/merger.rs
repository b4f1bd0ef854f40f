//! Background job that deduplicates the copies that several tenants have uploaded of one content. It compares
//! their bytes on every replica and keeps one copy. Only the leader runs it, at a throttled rate.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use hay_client::filer::Merging;
use hay_client::master::{VolumeInfo, VolumeMember};
use hay_client::replicas::{ListPlace, ListedPage};
use hay_client::volume::NeedleRange;
use hay_common::codec::Decoder;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::tiers::Tier;
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Merge, Op, Reply};
use hay_namespace::merge::{Duplicates, duplicates};
use hay_namespace::rows::Rows;
use sha2::{Digest, Sha256};

use super::Filer;
use super::background::until_stop;
use super::core::{Core, unexpected};
use super::unjoined::Unjoined;
use crate::limits::{MERGE_EVERY_FULL, MERGE_HOLDERS_MAX, MERGE_LOOK_MAX, MERGE_REST_FACTOR};
use crate::store::Effort;

/// Reads needles from individual replicas.
pub trait ReadReplicas: Send + Sync {
    /// Returns a volume's members, as confirmed by a quorum of the masters.
    ///
    /// # Errors
    /// Fails if the volume does not exist or the masters are unavailable.
    fn volume(&self, id: VolumeId) -> BoxFuture<'_, Result<VolumeInfo, Failure>>;

    /// Reads a needle's data from the server at `address`.
    fn read<'a>(&'a self, address: &'a str, needle: NeedleRange) -> BoxFuture<'a, Result<Bytes, Failure>>;

    /// Lists the next needles of a sealed volume on the server at `address`. Restarts from the first needle
    /// if the volume file was replaced.
    fn list<'a>(
        &'a self,
        address: &'a str,
        volume: VolumeId,
        from: Option<ListPlace>,
    ) -> BoxFuture<'a, Result<ListedPage, Failure>>;
}

impl ReadReplicas for hay_client::ReplicaReader {
    fn volume(&self, id: VolumeId) -> BoxFuture<'_, Result<VolumeInfo, Failure>> {
        Box::pin(hay_client::ReplicaReader::volume(self, id))
    }

    fn read<'a>(&'a self, address: &'a str, needle: NeedleRange) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(hay_client::ReplicaReader::read(self, address, needle))
    }

    fn list<'a>(
        &'a self,
        address: &'a str,
        volume: VolumeId,
        from: Option<ListPlace>,
    ) -> BoxFuture<'a, Result<ListedPage, Failure>> {
        Box::pin(hay_client::ReplicaReader::list(self, address, volume, from))
    }
}

impl Filer {
    /// Starts the deduplication job, with `every` between scans. It stops with the filer.
    pub fn merge(&self, replicas: Arc<dyn ReadReplicas>, every: Duration) {
        self.core.reach.lock().replicas = Some(replicas.clone());
        let work = run(self.core.clone(), replicas, every);
        self.tasks.lock().push(tokio::spawn(until_stop(self.stop.subscribe(), work)));
    }
}

async fn run(core: Arc<Core>, replicas: Arc<dyn ReadReplicas>, every: Duration) {
    let mut unjoined = Unjoined::default();
    loop {
        tokio::time::sleep(if unjoined.is_full() { MERGE_EVERY_FULL } else { every }).await;
        if !core.group.status().leading {
            continue;
        }
        note(&core, |merging| (merging.running, merging.looked) = (true, 0));
        let passed = pass(&core, replicas.as_ref(), &mut unjoined).await;
        note(&core, |merging| {
            merging.running = false;
            merging.ended_ms = passed.is_ok().then(|| core.clock.wall_ms()).or(merging.ended_ms);
            merging.problem =
                passed.as_ref().err().map(|failure| failure.message.clone()).unwrap_or_default();
        });
        match passed {
            Ok(0) => {}
            Ok(merged) => {
                tracing::info!(merged, "copies that several tenants had of one content were joined")
            }
            Err(failure) if failure.code == ErrorCode::NotLeader => {}
            Err(failure) => {
                tracing::warn!(%failure, "copies of one content were not joined; they will be later")
            }
        }
    }
}

/// Updates the job's status and metrics.
fn note(core: &Core, change: impl FnOnce(&mut Merging)) {
    let mut merging = core.merging.lock();
    change(&mut merging);
    metrics::gauge!("hay_filer_merger_running").set(u8::from(merging.running));
    metrics::gauge!("hay_filer_merger_looked").set(merging.looked as f64);
    metrics::counter!("hay_filer_copies_merged_total").absolute(merging.joined);
    metrics::counter!("hay_filer_merged_bytes_total").absolute(merging.joined_bytes);
}

/// Scans all copies once and returns how many were replaced. Contents that are backing off in `unjoined` are
/// skipped.
pub(super) async fn pass(
    core: &Core,
    replicas: &dyn ReadReplicas,
    unjoined: &mut Unjoined,
) -> Result<u64, Failure> {
    unjoined.tidy(core.clock.monotonic());
    // A single tenant has only one copy of each content.
    if core.sums().await?.tenants.len() < 2 {
        return Ok(0);
    }
    let (mut from, mut merged) = (None, 0);
    loop {
        let begun = core.clock.monotonic();
        let at = from.take();
        let look = move |rows: &dyn Rows| duplicates(rows, at.clone(), MERGE_LOOK_MAX).map_err(Refusal::from);
        let looked = core.reader.query(Effort::Large, look).await?;
        let mut again = None;
        if let Some(found) = looked.found.filter(|found| unjoined.is_due(found, begun)) {
            let joined = join(core, replicas, &found).await?;
            match joined {
                0 => unjoined.note(&found, begun),
                _ => again = found.again(),
            }
            merged += joined;
        }
        if again.is_none() {
            note(core, |merging| merging.looked += looked.seen as u64);
        }
        from = again.or(looked.next);
        if from.is_none() {
            return Ok(merged);
        }
        tokio::time::sleep(core.clock.monotonic().saturating_sub(begun) * MERGE_REST_FACTOR).await;
    }
}

/// A copy and its volume.
struct Placed {
    copy: Copy,
    volume: VolumeInfo,
}

/// Merges the copies within each group that has the same encryption, or none.
async fn join(core: &Core, replicas: &dyn ReadReplicas, found: &Duplicates) -> Result<u64, Failure> {
    let (mut merged, mut left) = (0, found.copies.clone());
    while let Some(seal) = left.first().map(|copy| copy.codec.seal()) {
        let (same, others) = left.into_iter().partition(|copy| copy.codec.seal() == seal);
        merged += join_same(core, replicas, found.chunk, same).await?;
        left = others;
    }
    Ok(merged)
}

/// Picks the best copy that is intact on all its replicas, and merges into it the copies whose storage is no
/// better.
async fn join_same(
    core: &Core,
    replicas: &dyn ReadReplicas,
    chunk: Chunk,
    copies: Vec<Copy>,
) -> Result<u64, Failure> {
    if copies.len() < 2 {
        return Ok(0);
    }
    let mut placed = Vec::with_capacity(copies.len());
    for copy in copies {
        let Location::Volume { volume, .. } = copy.location else { continue };
        // Skip a copy whose volume cannot be looked up.
        if let Ok(volume) = replicas.volume(volume).await {
            placed.push(Placed { copy, volume });
        }
    }
    placed.sort_by_key(|Placed { copy, volume }| (Reverse((volume.members.len(), speed(volume))), copy.id));
    let mut best = None;
    for (at, candidate) in placed.iter().enumerate() {
        if let Some(content) = whole(replicas, chunk, candidate).await {
            best = Some((at, content));
            break;
        }
    }
    let Some((at, content)) = best else { return Ok(0) };
    let winner = placed.remove(at);
    let mut merged = 0;
    for loser in placed.iter().filter(|loser| is_kept_as_well(&winner.volume, &loser.volume)) {
        if may_go(replicas, chunk, &content, loser).await {
            merged += give_way(core, chunk, &winner.copy, &loser.copy).await?;
        }
    }
    Ok(merged)
}

/// Returns true if `winner` is in the same collection as `loser`, with at least as many replicas and an equal
/// or faster tier.
fn is_kept_as_well(winner: &VolumeInfo, loser: &VolumeInfo) -> bool {
    winner.members.len() >= loser.members.len()
        && speed(winner) >= speed(loser)
        && winner.collection == loser.collection
}

/// Orders volumes from the slowest tier to the fastest. An unknown tier counts as the slowest.
fn speed(volume: &VolumeInfo) -> Option<Reverse<Tier>> {
    Tier::of_label(&volume.tier).map(Reverse)
}

/// Returns a copy's content if every replica holds it intact.
async fn whole(replicas: &dyn ReadReplicas, chunk: Chunk, placed: &Placed) -> Option<Bytes> {
    let is_sound = |member: &VolumeMember| member.alive && !member.filling && !member.completing;
    if placed.copy.state != CopyState::Live || !placed.volume.members.iter().all(is_sound) {
        return None;
    }
    let mut content: Option<Bytes> = None;
    for member in &placed.volume.members {
        let read = read(replicas, chunk, &placed.copy, &member.address).await.ok()?;
        match &content {
            Some(content) if *content != read => return None,
            Some(_) => {}
            None => content = Some(read),
        }
    }
    let content = content?;
    // Only gateways can decrypt, so the hash cannot be checked. Each server has verified its own checksums.
    let is_sealed = placed.copy.codec.seal().is_some();
    (is_sealed || hash(content.clone()).await? == chunk.hash.0).then_some(content)
}

/// Returns true if replacing `loser` with `content` loses no data. That includes an unencrypted copy that is
/// corrupt on every replica.
async fn may_go(replicas: &dyn ReadReplicas, chunk: Chunk, content: &Bytes, loser: &Placed) -> bool {
    let (is_sealed, mut is_same) = (loser.copy.codec.seal().is_some(), false);
    for member in loser.volume.members.iter().filter(|member| member.alive) {
        let Ok(read) = read(replicas, chunk, &loser.copy, &member.address).await else { continue };
        is_same |= read == *content;
        if read != *content && is_sealed {
            return false;
        }
        if read != *content && hash(read).await == Some(chunk.hash.0) {
            tracing::error!(hash = %chunk.hash, "two contents have the same SHA-256: their copies are left apart");
            return false;
        }
    }
    // The hash cannot show which encrypted copy is correct, so at least one replica must match exactly.
    is_same || !is_sealed
}

async fn give_way(core: &Core, chunk: Chunk, winner: &Copy, loser: &Copy) -> Result<u64, Failure> {
    let merge = Merge { hash: chunk.hash, winner: winner.id, loser: loser.id, max: MERGE_HOLDERS_MAX };
    let mut tenants = 0;
    loop {
        let Reply::Swept { done, more } = core.propose(Op::Merge(merge)).await? else {
            return Err(unexpected());
        };
        tenants += done;
        if !more || done == 0 {
            break;
        }
    }
    if tenants > 0 {
        note(core, |merging| {
            merging.joined += 1;
            merging.joined_bytes += u64::from(loser.stored_bytes);
        });
    }
    Ok(u64::from(tenants > 0))
}

/// Reads a copy from one server and decompresses it. An encrypted copy is returned as stored.
async fn read(
    replicas: &dyn ReadReplicas,
    chunk: Chunk,
    copy: &Copy,
    address: &str,
) -> Result<Bytes, Failure> {
    let Location::Volume { volume, cookie } = copy.location else {
        return Err(Failure::new(ErrorCode::Internal, "the copy is in no volume"));
    };
    let key = copy.codec.needle_key(&chunk.hash);
    let range = NeedleRange { volume, key, cookie, offset: 0, length: copy.stored_bytes };
    let data = replicas.read(address, range).await?;
    match copy.codec {
        Codec::PLAIN if data.len() == chunk.size as usize => Ok(data),
        Codec::ZSTD => {
            let decode = move || Decoder::default().whole(&data, chunk.size);
            let decoded = tokio::task::spawn_blocking(decode).await;
            let decoded = decoded.map_err(|_| Failure::new(ErrorCode::Internal, "decoding ended early"))?;
            decoded.map(Bytes::from).map_err(|error| Failure::new(ErrorCode::Corrupt, error.to_string()))
        }
        codec if codec.seal().is_some() && data.len() == copy.stored_bytes as usize => Ok(data),
        _ => Err(Failure::new(ErrorCode::Corrupt, "the copy is no content of that size")),
    }
}

async fn hash(content: Bytes) -> Option<[u8; 32]> {
    tokio::task::spawn_blocking(move || Sha256::digest(&content).into()).await.ok()
}
