//! Finds the tiers that a download of a file would touch, without reading it or counting as a read.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use hay_cluster_client::ReplicaAddresses;
use hay_cluster_client::filer::ManifestQuery;
use hay_cluster_client::volume::NeedleRange;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ManifestId, VolumeId};
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::model::{LocatedChunk, Location};
use hay_common::tiers::Tier;

use super::path::ReadPath;
use super::plan::end_of;
use crate::identity::auth::{Authenticated, token};
use crate::limits::FILE_TIER_CALLS_MAX;

/// Where the bytes of a file are.
#[derive(Default)]
pub(crate) struct FileTiers {
    bytes: BTreeMap<Tier, u64>,
    volumes: BTreeMap<VolumeId, Volume>,
}

/// A volume as the master's volume map describes it.
struct Volume {
    /// `None` for a label that is not one of the tiers.
    tier: Option<Tier>,
    addresses: ReplicaAddresses,
}

impl FileTiers {
    /// Examines a file of `size` bytes, given its manifest and its first chunks.
    ///
    /// # Errors
    /// Returns `unavailable` if the file is replaced meanwhile, and `corrupt` if a chunk is missing.
    pub(crate) async fn find(
        reads: &ReadPath,
        caller: &Authenticated,
        size: u64,
        manifest: Option<ManifestId>,
        mut page: Vec<LocatedChunk>,
    ) -> Result<Self, Failure> {
        let mut file_tiers = Self::default();
        loop {
            let (end, next_number) =
                page.last().map_or((0, 0), |last| (end_of(last), last.number.saturating_add(1)));
            file_tiers.add(reads, &page).await?;
            if end >= size {
                return Ok(file_tiers);
            }
            let truncated = || Failure::new(ErrorCode::Corrupt, "the file's chunks do not cover its size");
            let manifest = manifest.ok_or_else(truncated)?;
            let query = ManifestQuery { manifest, first_number: next_number, count: REFS_PER_ROW_MAX as u32 };
            let read = reads.deps.filer.call(token(caller), query).await;
            page = read.map_err(|failure| match failure.code {
                ErrorCode::NotFound => Failure::new(
                    ErrorCode::Unavailable,
                    "the file was replaced or deleted meanwhile; try again",
                ),
                _ => failure,
            })?;
            if page.first().is_none_or(|first| first.number != next_number) {
                return Err(truncated());
            }
        }
    }

    /// Examines chunks of any files.
    pub(crate) async fn of_chunks(reads: &ReadPath, chunks: &[LocatedChunk]) -> Result<Self, Failure> {
        let mut tiers = Self::default();
        tiers.add(reads, chunks).await?;
        Ok(tiers)
    }

    /// The coldest tier that holds any of the bytes. An empty file is hot.
    pub(crate) fn coldest(&self) -> Tier {
        self.bytes.keys().max().copied().unwrap_or(Tier::Hot)
    }

    /// The number of the file's bytes that would be read from `tier`.
    pub(crate) fn bytes_in(&self, tier: Tier) -> u64 {
        self.bytes.get(&tier).copied().unwrap_or(0)
    }

    /// The volumes that hold the file's chunks, in ascending order.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = VolumeId> {
        self.volumes.keys().copied()
    }

    async fn add(&mut self, reads: &ReadPath, chunks: &[LocatedChunk]) -> Result<(), Failure> {
        let volumes = chunks.iter().filter_map(needle).map(|needle| needle.volume);
        let unknown: BTreeSet<VolumeId> = volumes.filter(|id| !self.volumes.contains_key(id)).collect();
        for info in run_all(unknown.into_iter().map(|id| reads.deps.master.volume(id)).collect()).await? {
            self.volumes
                .insert(info.id, Volume { tier: Tier::from_label(&info.tier), addresses: info.addresses() });
        }
        let tiers = run_all(chunks.iter().map(|located| self.tier_of(reads, located)).collect()).await?;
        for (located, tier) in chunks.iter().zip(tiers) {
            *self.bytes.entry(tier).or_default() += u64::from(located.chunk.size);
        }
        Ok(())
    }

    async fn tier_of(&self, reads: &ReadPath, located: &LocatedChunk) -> Result<Tier, Failure> {
        if matches!(located.copy.location, Location::Offsite(_)) {
            return Ok(Tier::Cold);
        }
        // The filer serves staged contents.
        let Some(needle) = needle(located) else { return Ok(Tier::Hot) };
        let volume = match self.volumes.get(&needle.volume) {
            // Outside the hot tier, only the server knows whether it has a promoted copy.
            Some(volume) if volume.tier != Some(Tier::Hot) => volume,
            _ => return Ok(Tier::Hot),
        };
        match reads.deps.volumes.tier_of(&volume.addresses, needle).await {
            Ok(tier) => Ok(tier.or(volume.tier).unwrap_or(Tier::Hot)),
            // The file exists, so a missing needle must not look like a missing file.
            Err(failure) if failure.code == ErrorCode::NotFound => {
                let message = format!(
                    "chunk {} of a file is missing from volume {}; run `hay fsck --cluster`",
                    located.number, needle.volume
                );
                Err(Failure::new(ErrorCode::Corrupt, message))
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Runs a bounded number of `calls` at a time, and returns their results in order.
async fn run_all<T>(calls: Vec<impl Future<Output = Result<T, Failure>>>) -> Result<Vec<T>, Failure> {
    stream::iter(calls).buffered(FILE_TIER_CALLS_MAX).try_collect().await
}

/// Returns the needle that holds a chunk, or `None` if the chunk is staged.
pub(crate) fn needle(located: &LocatedChunk) -> Option<NeedleRange> {
    let LocatedChunk { chunk, copy, .. } = located;
    let Location::Volume { volume, cookie } = copy.location else { return None };
    let key = copy.codec.needle_key(&chunk.hash);
    Some(NeedleRange { volume, key, cookie, offset: 0, length: copy.stored_bytes })
}
