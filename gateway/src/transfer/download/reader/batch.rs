//! Reads many small chunks with one call for each volume and replica. A cold server can then fetch neighbours with
//! one request to its bucket.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_cluster_client::volume::NeedleRange;
use hay_common::error::Failure;
use hay_common::ids::VolumeId;
use hay_common::model::LocatedChunk;

use super::{Reader, truncated_read};
use crate::identity::auth::Authenticated;
use crate::transfer::download::downloader::FileRef;
use crate::transfer::download::path::ReadPath;
use crate::transfer::download::plan::ChunkSlice;

/// Volumes that are read at once, and chunks that are then decoded or read singly at once.
const CONCURRENT_READS_MAX: usize = 4;

/// Returns the decoded bytes of whole chunks, whose stored bytes must together fit in one message.
///
/// The result ends before the first chunk that cannot be read at once. The caller reads the rest singly when it needs
/// them, with retries and damage reports, so that an outage is not waited out for each chunk.
pub(crate) async fn read_together(
    reads: &ReadPath,
    caller: &Authenticated,
    chunks: &[(FileRef, LocatedChunk)],
) -> Vec<Vec<Bytes>> {
    let weight = reads.read_weight(caller).await;
    let mut readers = Vec::with_capacity(chunks.len());
    for (source, located) in chunks {
        let whole = ChunkSlice { located: located.clone(), start: 0, end: located.chunk.size };
        readers.push(Reader::new(reads, caller, source, whole).with_weight(weight));
    }
    let mut by_volume: BTreeMap<VolumeId, Vec<_>> = BTreeMap::new();
    for reader in &mut readers {
        if let Ok(needle) = reader.needle_range(0..reader.range.located.copy.stored_bytes) {
            by_volume.entry(needle.volume).or_default().push((needle, &mut reader.preloaded));
        }
    }
    let preloads: Vec<_> =
        by_volume.into_iter().map(|(volume, needles)| preload(reads, weight, volume, needles)).collect();
    stream::iter(preloads).buffer_unordered(CONCURRENT_READS_MAX).collect::<()>().await;

    let attempts: Vec<_> = readers.into_iter().map(Reader::try_all).collect();
    let mut attempts = stream::iter(attempts).buffered(CONCURRENT_READS_MAX);
    let mut contents = Vec::with_capacity(chunks.len());
    while let Some(Ok(parts)) = attempts.next().await {
        contents.push(parts);
    }
    contents
}

/// A needle, and the slot for its bytes.
type Preload<'a> = (NeedleRange, &'a mut Option<Bytes>);

/// Reads the needles of one volume. The slot of a needle that cannot be read stays empty.
async fn preload(reads: &ReadPath, weight: u32, volume: VolumeId, mut needles: Vec<Preload<'_>>) {
    try_preload(reads, weight, volume, &mut needles).await;
    needles.retain(|(_, slot)| slot.is_none());
    if !needles.is_empty() {
        // The volume may have moved. A server that has just failed is now tried last.
        reads.deps.master.mark_location_stale(volume);
        try_preload(reads, weight, volume, &mut needles).await;
    }
}

async fn try_preload(reads: &ReadPath, weight: u32, volume: VolumeId, needles: &mut [Preload<'_>]) {
    let Ok(replicas) = reads.deps.master.locate(volume).await else { return };
    let ranges: Vec<_> = needles.iter().map(|(range, _)| *range).collect();
    let _turn = reads.cold_reads.take(&replicas, ranges.len()).await;
    let stored = reads.deps.volumes.with_weight(weight).read_batch(&replicas, &ranges).await;
    for ((_, slot), needle) in needles.iter_mut().zip(stored) {
        **slot = needle;
    }
}

impl Reader<'_> {
    /// Makes one attempt to read the whole range.
    async fn try_all(mut self) -> Result<Vec<Bytes>, Failure> {
        let mut parts = Vec::new();
        while self.remaining() > 0 {
            let part = self.try_next().await?;
            let length =
                u32::try_from(part.len()).ok().filter(|length| (1..=self.remaining()).contains(length));
            self.range.start += length.ok_or_else(truncated_read)?;
            parts.push(part);
        }
        Ok(parts)
    }
}
