//! Merges the duplicate copies of one content.

use std::cmp::Reverse;

use bytes::Bytes;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_cluster_client::volume::NeedleRange;
use hay_common::codec::Decoder;
use hay_common::error::{ErrorCode, Failure};
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};
use hay_common::tiers::Tier;
use hay_metadata::status::MergerStatus;
use hay_namespace::command::{Merge, Op};
use hay_namespace::merge::{Duplicates, duplicates};
use hay_namespace::rows::Rows;
use hay_namespace::schema::keys;

use super::core::{Core, StepResult};
use super::volumes::clients::ReadReplicas;
use crate::limits::MERGE_HOLDERS_MAX;
use crate::store::Effort;

pub(crate) async fn duplicates_of(core: &Core, hash: ContentHash) -> Result<Option<Duplicates>, Failure> {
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
pub(crate) async fn merge_duplicates(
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
pub(super) fn redundancy(volume: &VolumeInfo) -> usize {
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

pub(crate) async fn hash(content: Bytes) -> Option<[u8; 32]> {
    tokio::task::spawn_blocking(move || Sha256::digest(&content)).await.ok()
}

/// Updates the job's status and metrics.
pub(crate) fn update_status(core: &Core, change: impl FnOnce(&mut MergerStatus)) {
    let mut status = core.merge_status.lock();
    change(&mut status);
    metrics::gauge!("hay_filer_merger_running").set(u8::from(status.running));
    metrics::gauge!("hay_filer_merger_scanned").set(status.scanned as f64);
    metrics::counter!("hay_filer_copies_merged_total").absolute(status.merged);
    metrics::counter!("hay_filer_merged_bytes_total").absolute(status.merged_bytes);
}
