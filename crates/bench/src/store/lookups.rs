//! What lookups read, by counting.

use std::pin::pin;

use futures::StreamExt;
use futures::stream;
use hay_volume_server::store::{ReadError, Store};

use super::needles::Needles;
use super::reads::Reads;
use crate::load::LoadError;

/// Gets at once: what is not cached is waited for together.
const AT_ONCE: usize = 64;
/// Lookups of needles that are nowhere.
const ABSENT: u64 = 1_000_000;

/// What lookups cost.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lookups {
    /// Reads of the disk for each needle that is there.
    pub reads_per_get: f64,
    /// Of the lookups of needles that are not there, those that read anything.
    pub absent_read_share: f64,
}

impl Lookups {
    /// The worse of both.
    pub fn worse(self, other: Self) -> Self {
        Self {
            reads_per_get: self.reads_per_get.max(other.reads_per_get),
            absent_read_share: self.absent_read_share.max(other.absent_read_share),
        }
    }
}

/// Gets the needles of `sample`, each compared byte for byte, and looks for some that are nowhere.
pub async fn look(
    store: &Store,
    needles: &Needles,
    sample: &[u64],
    reads: &Reads,
) -> Result<Lookups, LoadError> {
    let before = reads.count();
    let gets = stream::iter(sample).map(|number| get(store, needles, *number));
    let mut gets = pin!(gets.buffer_unordered(AT_ONCE));
    while let Some(got) = gets.next().await {
        got?;
    }
    let reads_per_get = (reads.count() - before) as f64 / sample.len().max(1) as f64;
    let mut misled = 0;
    for number in 0..ABSENT {
        misled += u64::from(misleads(store, needles, number, reads).await?);
    }
    Ok(Lookups { reads_per_get, absent_read_share: misled as f64 / ABSENT as f64 })
}

async fn get(store: &Store, needles: &Needles, number: u64) -> Result<(), LoadError> {
    let (key, cookie) = needles.name(number);
    let found = store.read(needles.volume(number), key, cookie).await.map_err(LoadError::local)?;
    if let Some(mut verifier) = needles.verifier(number) {
        verifier.take(&found.data)?;
        verifier.finish()?;
    }
    Ok(())
}

/// Whether a lookup of a needle that is nowhere read anything. No other may run beside it.
async fn misleads(store: &Store, needles: &Needles, number: u64, reads: &Reads) -> Result<bool, LoadError> {
    let (volume, key, cookie) = needles.absent(number);
    let before = reads.count();
    match store.read(volume, key, cookie).await {
        Err(ReadError::Absent(_)) => Ok(reads.count() != before),
        Err(error) => Err(LoadError::local(error)),
        Ok(_) => Err(LoadError::Local("the store gave a needle that was never stored".to_owned())),
    }
}
