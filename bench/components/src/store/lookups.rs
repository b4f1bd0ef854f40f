//! Counts the disk reads that lookups cause.

use std::pin::pin;

use futures::{StreamExt, stream};
use hay_bench::load::LoadError;
use hay_volume_server::store::{ReadError, Store};

use super::needles::Needles;
use super::reads::Reads;

/// Number of concurrent gets, so that cache misses overlap.
const CONCURRENCY: usize = 64;
/// Number of lookups of absent needles.
const ABSENT_LOOKUPS: u64 = 1_000_000;

/// The read cost of lookups.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lookups {
    /// Disk reads per get of an existing needle.
    pub reads_per_get: f64,
    /// Fraction of the lookups of absent needles that read the disk.
    pub absent_read_share: f64,
}

impl Lookups {
    /// Returns the worse value of each field.
    pub fn worse(self, other: Self) -> Self {
        Self {
            reads_per_get: self.reads_per_get.max(other.reads_per_get),
            absent_read_share: self.absent_read_share.max(other.absent_read_share),
        }
    }
}

/// Reads and verifies the needles in `sample`, then looks up absent ones.
pub async fn measure_lookups(
    store: &Store,
    needles: &Needles,
    sample: &[u64],
    reads: &Reads,
) -> Result<Lookups, LoadError> {
    let before = reads.count();
    let gets = stream::iter(sample).map(|number| get(store, needles, *number));
    let mut gets = pin!(gets.buffer_unordered(CONCURRENCY));
    while let Some(result) = gets.next().await {
        result?;
    }
    let reads_per_get = (reads.count() - before) as f64 / sample.len().max(1) as f64;
    let mut disk_reads = 0;
    for number in 0..ABSENT_LOOKUPS {
        disk_reads += u64::from(absent_lookup_reads_disk(store, needles, number, reads).await?);
    }
    Ok(Lookups { reads_per_get, absent_read_share: disk_reads as f64 / ABSENT_LOOKUPS as f64 })
}

async fn get(store: &Store, needles: &Needles, number: u64) -> Result<(), LoadError> {
    let (key, cookie) = needles.key_and_cookie(number);
    let needle = store.read(needles.volume(number), key, cookie).await.map_err(LoadError::local)?;
    if let Some(mut verifier) = needles.verifier(number) {
        verifier.update(&needle.data)?;
        verifier.finish()?;
    }
    Ok(())
}

/// Whether looking up an absent needle read the disk. No other lookup may run concurrently.
async fn absent_lookup_reads_disk(
    store: &Store,
    needles: &Needles,
    number: u64,
    reads: &Reads,
) -> Result<bool, LoadError> {
    let (volume, key, cookie) = needles.absent(number);
    let before = reads.count();
    match store.read(volume, key, cookie).await {
        Err(ReadError::Absent(_)) => Ok(reads.count() != before),
        Err(error) => Err(LoadError::local(error)),
        Ok(_) => Err(LoadError::Local("the store returned a needle that was never stored".to_owned())),
    }
}
