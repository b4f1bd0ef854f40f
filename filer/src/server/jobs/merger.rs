//! Deduplicates the copies that several tenants have uploaded of one content. It compares their bytes on
//! every replica and keeps one copy. It examines only the copies in the merge queue, at a throttled rate.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_client::master::{VolumeInfo, VolumeMember};
use hay_client::volume::NeedleRange;
use hay_common::codec::Decoder;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::tiers::Tier;
use hay_jobs::{Job, Next, Progress};
use hay_metadata::status::MergerStatus;
use hay_namespace::command::{Merge, Op};
use hay_namespace::merge::{Duplicates, QueuePage, duplicates, has_several_tenants, queued};
use hay_namespace::rows::{self, Rows};
use hay_namespace::schema::jobs::{self, CursorRow, Partition};
use hay_namespace::schema::keys::{self, Family};
use sha2::{Digest, Sha256};

use super::leadership::{Assignment, standby_if_deposed};
use super::merge_backoff::MergeBackoff;
use crate::limits::{
    MERGE_HOLDERS_MAX, MERGE_INTERVAL, MERGE_INTERVAL_WHEN_FULL, MERGE_SCAN_COPIES_MAX, MERGE_THROTTLE_FACTOR,
};
use crate::server::core::{Core, StepResult};
use crate::server::volume_clients::ReadReplicas;
use crate::store::Effort;

/// Rows of the merge queue that one step examines.
const QUEUE_PAGE_MAX: usize = 512;
/// How often the scan of older copies stores its cursor.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

pub(in crate::server) struct Merger {
    core: Arc<Core>,
    replicas: Arc<dyn ReadReplicas>,
    interval: Duration,
    backoff: MergeBackoff,
    /// The first scan starts one interval after startup.
    is_first_run: bool,
}

impl Merger {
    pub fn new(core: Arc<Core>, replicas: Arc<dyn ReadReplicas>, interval: Duration) -> Self {
        Self { core, replicas, interval, backoff: MergeBackoff::default(), is_first_run: true }
    }

    /// Returns the delay before the next scan.
    fn delay(&self) -> Duration {
        if self.backoff.is_full() { MERGE_INTERVAL_WHEN_FULL } else { self.interval }
    }
}

impl Job for Merger {
    const NAME: &'static str = "copy-dedup";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        if std::mem::take(&mut self.is_first_run) {
            return Ok(Next::Idle(self.delay()));
        }
        let core = &self.core;
        if Assignment::watch(core).held().is_empty() {
            return Ok(Next::Standby(self.delay()));
        }
        update_status(core, |status| (status.running, status.scanned) = (true, 0));
        let result = merge_all(core, self.replicas.as_ref(), &mut self.backoff, progress).await;
        update_status(core, |status| {
            status.running = false;
            status.ended_ms = result.is_ok().then(|| core.clock.wall_ms()).or(status.ended_ms);
            status.problem = result.as_ref().err().map(|failure| failure.message.clone()).unwrap_or_default();
        });
        if let Ok(merged @ 1..) = result {
            tracing::info!(merged, "duplicate copies merged");
        }
        standby_if_deposed(result.map(|_| Next::Idle(self.delay())), self.delay())
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        self.delay()
    }
}

/// Updates the job's status and metrics.
fn update_status(core: &Core, change: impl FnOnce(&mut MergerStatus)) {
    let mut status = core.merge_status.lock();
    change(&mut status);
    metrics::gauge!("hay_filer_merger_running").set(u8::from(status.running));
    metrics::gauge!("hay_filer_merger_scanned").set(status.scanned as f64);
    metrics::counter!("hay_filer_copies_merged_total").absolute(status.merged);
    metrics::counter!("hay_filer_merged_bytes_total").absolute(status.merged_bytes);
}

/// Works through the merge queue of this filer's partitions, and returns how many copies were replaced. Contents
/// that still have duplicates stay queued, and are skipped until their `backoff` ends.
pub(in crate::server) async fn merge_all(
    core: &Core,
    replicas: &dyn ReadReplicas,
    backoff: &mut MergeBackoff,
    progress: &Progress,
) -> Result<u64, Failure> {
    backoff.prune(core.clock.monotonic());
    if !core.is_version_active(jobs::SINCE).await? {
        return Ok(0);
    }
    let (mut assignment, mut merged) = (Assignment::watch(core), 0);
    for partition in Partition::all() {
        if !assignment.held().contains(partition) {
            continue;
        }
        queue_older_duplicates(core, partition, progress).await?;
        // If a pass would outlast the default interval, it stops pausing, so that the queue does not keep growing.
        let throttled_until = core.clock.monotonic() + MERGE_INTERVAL / Partition::COUNT as u32;
        let mut remaining = partition.contents(Family::MergeQueue);
        while assignment.held().contains(partition) {
            let (started, range) = (core.clock.monotonic(), remaining.clone());
            let query = move |rows: &dyn Rows| Ok(queued(rows, &range, QUEUE_PAGE_MAX)?);
            let QueuePage { mut copies, repeated } = core.reader.query(Effort::Large, query).await?;
            let Some((hash, copy)) = copies.last() else { break };
            remaining.start = keys::under(jobs::merge_queue(hash, *copy)).end;
            update_status(core, |status| status.scanned += copies.len() as u64);
            let (busy, mut unmerged) = (core.clock.monotonic().saturating_sub(started), Vec::new());
            for hash in repeated {
                while let Some(candidates) = duplicates_of(core, hash).await? {
                    let (started, mut replaced) = (core.clock.monotonic(), 0);
                    if backoff.is_due(&candidates, started) {
                        replaced = merge_duplicates(core, replicas, &candidates).await?;
                        if replaced == 0 {
                            backoff.record_failure(&candidates, started);
                        }
                        throttle(core, started, progress).await;
                    }
                    if replaced == 0 {
                        unmerged.extend(candidates.copies.iter().map(|copy| (hash, copy.id)));
                        break;
                    }
                    merged += replaced;
                }
            }
            // Queue all copies of such a content, because a copy's row leaves the queue when the copy is collected.
            let added = unmerged.iter().filter(|copy| !copies.contains(copy)).copied().collect();
            update_queue(core, added, true).await?;
            copies.retain(|copy| !unmerged.contains(copy));
            update_queue(core, copies, false).await?;
            if started < throttled_until {
                progress.throttle(busy * MERGE_THROTTLE_FACTOR).await;
            }
        }
    }
    Ok(merged)
}

/// Finds the duplicates from before the queue existed. The cursor then stays at the partition's end.
async fn queue_older_duplicates(
    core: &Core,
    partition: Partition,
    progress: &Progress,
) -> Result<(), Failure> {
    let (all, family) = (partition.contents(Family::Copy), Family::Copy as u8);
    let query = move |rows: &dyn Rows| Ok(rows::read::<CursorRow>(rows, &jobs::cursor(family, partition))?);
    let mut next = core.reader.query(Effort::Small, query).await?.map_or(all.start, |cursor| cursor.next);
    let (mut found, mut stored_at) = (Vec::new(), core.clock.monotonic());
    while next < all.end {
        let (started, from) = (core.clock.monotonic(), Some(next));
        let query = move |rows: &dyn Rows| {
            let scan = || duplicates(rows, from.clone(), MERGE_SCAN_COPIES_MAX);
            Ok(has_several_tenants(rows)?.then(scan).transpose()?)
        };
        let page = core.reader.query(Effort::Large, query).await?;
        if let Some(Duplicates { chunk, copies }) = page.as_ref().and_then(|page| page.found.as_ref())
            && Partition::of_content(&chunk.hash) == partition
        {
            found.extend(copies.iter().map(|copy| (chunk.hash, copy.id)));
        }
        next = page.and_then(|page| page.next).filter(|next| *next < all.end).unwrap_or(all.end.clone());
        if next == all.end || found.len() >= QUEUE_PAGE_MAX || started >= stored_at + CHECKPOINT_INTERVAL {
            update_queue(core, std::mem::take(&mut found), true).await?;
            let cursor = CursorRow { next: next.clone(), within: Vec::new() };
            core.propose_step(Op::SaveCursor { family, partition, cursor }).await?;
            stored_at = started;
        }
        if next < all.end {
            throttle(core, started, progress).await;
        }
    }
    Ok(())
}

async fn update_queue(
    core: &Core,
    copies: Vec<(ContentHash, CopyId)>,
    is_queued: bool,
) -> Result<(), Failure> {
    if !copies.is_empty() {
        core.propose_step(Op::UpdateMergeQueue { copies, is_queued }).await?;
    }
    Ok(())
}

async fn throttle(core: &Core, started: Duration, progress: &Progress) {
    progress.throttle(core.clock.monotonic().saturating_sub(started) * MERGE_THROTTLE_FACTOR).await;
}

async fn duplicates_of(core: &Core, hash: ContentHash) -> Result<Option<Duplicates>, Failure> {
    let query = move |rows: &dyn Rows| Ok(duplicates(rows, Some(keys::copies(&hash).start), 1)?);
    Ok(core.reader.query(Effort::Large, query).await?.found.filter(|found| found.chunk.hash == hash))
}

/// Merges the copies of one content now, because one of them cannot be read.
pub(in crate::server) async fn merge_content(
    core: &Core,
    replicas: &dyn ReadReplicas,
    hash: ContentHash,
) -> Result<u64, Failure> {
    let Some(candidates) = duplicates_of(core, hash).await? else { return Ok(0) };
    merge_duplicates(core, replicas, &candidates).await
}

/// A copy and its volume.
struct LocatedCopy {
    copy: Copy,
    volume: VolumeInfo,
}

/// Merges the copies within each group that has the same encryption, or none.
async fn merge_duplicates(
    core: &Core,
    replicas: &dyn ReadReplicas,
    candidates: &Duplicates,
) -> Result<u64, Failure> {
    let (mut merged, mut remaining) = (0, candidates.copies.clone());
    while let Some(encryption) = remaining.first().map(|copy| copy.codec.encryption_params()) {
        let (same, others) =
            remaining.into_iter().partition(|copy| copy.codec.encryption_params() == encryption);
        merged += merge_group(core, replicas, candidates.chunk, same).await?;
        remaining = others;
    }
    Ok(merged)
}

/// Picks the best copy that is intact on all its replicas, and merges into it the copies that have no more
/// redundancy and no faster tier, and those that are lost.
async fn merge_group(
    core: &Core,
    replicas: &dyn ReadReplicas,
    chunk: Chunk,
    copies: Vec<Copy>,
) -> Result<u64, Failure> {
    if copies.len() < 2 {
        return Ok(0);
    }
    // Any intact copy is better than a lost one.
    let (mut lost, copies): (Vec<Copy>, Vec<Copy>) = copies
        .into_iter()
        .partition(|copy| matches!(copy.state, CopyState::Unreadable | CopyState::Abandoned));
    let mut located = Vec::with_capacity(copies.len());
    for copy in copies {
        let Location::Volume { volume, .. } = copy.location else { continue };
        // Skip a copy whose volume cannot be looked up.
        if let Ok(volume) = replicas.volume(volume).await {
            located.push(LocatedCopy { copy, volume });
        }
    }
    located.sort_by_key(|LocatedCopy { copy, volume }| {
        (Reverse((redundancy(volume), tier_rank(volume))), copy.id)
    });
    let mut merged = 0;
    // A coded copy is often more redundant but slower than the others, which then need a winner of their own.
    while located.len() + lost.len() > 1 {
        let mut best = None;
        for (index, candidate) in located.iter().enumerate() {
            if let Some(content) = read_if_intact(replicas, chunk, candidate).await {
                best = Some((index, content));
                break;
            }
        }
        let Some((index, content)) = best else { break };
        let winner = located.remove(index);
        for loser in std::mem::take(&mut lost) {
            merged += replace_copy(core, chunk, &winner.copy, &loser).await?;
        }
        let losers: Vec<_>;
        (losers, located) =
            located.into_iter().partition(|loser| has_equal_or_better_storage(&winner.volume, &loser.volume));
        for loser in &losers {
            if is_replaceable(replicas, chunk, &content, loser).await {
                merged += replace_copy(core, chunk, &winner.copy, &loser.copy).await?;
            }
        }
    }
    Ok(merged)
}

/// Returns true if `winner` is in the same collection as `loser`, with at least as much redundancy and an
/// equal or faster tier.
fn has_equal_or_better_storage(winner: &VolumeInfo, loser: &VolumeInfo) -> bool {
    redundancy(winner) >= redundancy(loser)
        && tier_rank(winner) >= tier_rank(loser)
        && winner.collection == loser.collection
}

/// How many disks a healthy volume must lose to lose data. The shards can restore a coded volume's index.
fn redundancy(volume: &VolumeInfo) -> usize {
    volume.coding.as_ref().map_or(volume.members.len(), |coding| coding.parity_shards as usize + 1)
}

/// Orders volumes from the slowest tier to the fastest. An unknown tier counts as the slowest.
fn tier_rank(volume: &VolumeInfo) -> Option<Reverse<Tier>> {
    Tier::from_label(&volume.tier).map(Reverse)
}

/// Returns a copy's content if every replica holds it intact.
async fn read_if_intact(replicas: &dyn ReadReplicas, chunk: Chunk, located: &LocatedCopy) -> Option<Bytes> {
    let is_healthy = |member: &VolumeMember| member.alive && !member.filling && !member.completing;
    if located.copy.state != CopyState::Live || !located.volume.members.iter().all(is_healthy) {
        return None;
    }
    // Reads would not reveal a lost shard, because they reconstruct it.
    if located.volume.coding.iter().flat_map(|coding| &coding.shards).any(|shard| shard.problem.is_some()) {
        return None;
    }
    let mut content: Option<Bytes> = None;
    for member in &located.volume.members {
        let bytes = read(replicas, chunk, &located.copy, &member.address).await.ok()?;
        match &content {
            Some(content) if *content != bytes => return None,
            Some(_) => {}
            None => content = Some(bytes),
        }
    }
    let content = content?;
    // Only gateways can decrypt, so an encrypted copy's hash cannot be checked. Each server has verified its
    // own checksums.
    let is_encrypted = located.copy.codec.encryption_params().is_some();
    (is_encrypted || hash(content.clone()).await? == chunk.hash.0).then_some(content)
}

/// Returns true if replacing `loser` with `content` loses no data. That includes an unencrypted copy that is
/// corrupt on every replica.
async fn is_replaceable(
    replicas: &dyn ReadReplicas,
    chunk: Chunk,
    content: &Bytes,
    loser: &LocatedCopy,
) -> bool {
    let (is_encrypted, mut is_same) = (loser.copy.codec.encryption_params().is_some(), false);
    for member in loser.volume.members.iter().filter(|member| member.alive) {
        let Ok(bytes) = read(replicas, chunk, &loser.copy, &member.address).await else { continue };
        is_same |= bytes == *content;
        if bytes != *content && is_encrypted {
            return false;
        }
        if bytes != *content && hash(bytes).await == Some(chunk.hash.0) {
            tracing::error!(hash = %chunk.hash, "SHA-256 collision; copies not merged");
            return false;
        }
    }
    // The hash cannot show which encrypted copy is correct, so at least one replica must match exactly.
    is_same || !is_encrypted
}

async fn replace_copy(core: &Core, chunk: Chunk, winner: &Copy, loser: &Copy) -> Result<u64, Failure> {
    let merge = Merge { hash: chunk.hash, winner: winner.id, loser: loser.id, max: MERGE_HOLDERS_MAX };
    let mut tenants = 0;
    loop {
        let StepResult { done, more } = core.propose_step(Op::Merge(merge)).await?;
        tenants += done;
        if !more || done == 0 {
            break;
        }
    }
    if tenants > 0 {
        update_status(core, |status| {
            status.merged += 1;
            status.merged_bytes += u64::from(loser.stored_bytes);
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
        return Err(Failure::new(ErrorCode::Internal, "the copy is not stored in a volume"));
    };
    let key = copy.codec.needle_key(&chunk.hash);
    let range = NeedleRange { volume, key, cookie, offset: 0, length: copy.stored_bytes };
    let data = replicas.read(address, range).await?;
    match copy.codec {
        Codec::PLAIN if data.len() == chunk.size as usize => Ok(data),
        Codec::ZSTD => {
            let decode = move || Decoder::default().decode_all(&data, chunk.size);
            let decoded = tokio::task::spawn_blocking(decode).await;
            let decoded =
                decoded.map_err(|_| Failure::new(ErrorCode::Internal, "decompression was aborted"))?;
            decoded.map(Bytes::from).map_err(|error| Failure::new(ErrorCode::Corrupt, error.to_string()))
        }
        codec if codec.encryption_params().is_some() && data.len() == copy.stored_bytes as usize => Ok(data),
        _ => Err(Failure::new(ErrorCode::Corrupt, "the copy has an unexpected size or codec")),
    }
}

async fn hash(content: Bytes) -> Option<[u8; 32]> {
    tokio::task::spawn_blocking(move || Sha256::digest(&content).into()).await.ok()
}
