//! Generates a run's needles. Each needle's key, data and volume are derived from its number, so nothing has
//! to be kept in memory.

use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;
use hay_bench::content::{Contents, Verifier, mix};
use hay_common::ids::{Cookie, Epoch, NeedleKey, VolumeId};
use hay_common::limits::{
    ACTIVE_VOLUMES_PER_CLASS, SMALL_CONTENT_BYTES_MAX, VOLUME_BYTES_MAX, VOLUME_FULL_PERCENT,
};
use hay_common::model::SizeClass;
use hay_needle::{Checkpoint, HEADER_BYTES, record_len};
use hay_volume_server::store::{AppendError, NewNeedle};

use super::PAGE_BYTES;

/// The epoch of all volumes.
pub const EPOCH: Epoch = Epoch(1);
/// Number of consecutive needle lengths used. Records are padded to a multiple of 8, so this covers every
/// padding.
const LENGTH_COUNT: u32 = 8;
/// Needles with numbers from here on are never stored.
const FIRST_ABSENT_NUMBER: u64 = 1 << 63;

/// Needles `0..count`, assigned to the volumes in consecutive ranges.
pub struct Needles {
    seed: u64,
    /// Size of the largest needles, in bytes.
    pub size: u32,
    pub count: u64,
    /// Number of volumes.
    pub volumes: u32,
    per_volume: u64,
    /// One content generator per length.
    contents: Vec<Contents>,
}

impl Needles {
    /// `size` is the size of the largest needles, in bytes.
    pub fn new(seed: u64, count: u64, size: u32) -> Self {
        let volume_bytes = VOLUME_BYTES_MAX / 100 * VOLUME_FULL_PERCENT;
        // A server keeps this many volumes active, however little they hold.
        let volumes = (count * record_len(size)).div_ceil(volume_bytes).max(ACTIVE_VOLUMES_PER_CLASS as u64);
        let lengths = (0..LENGTH_COUNT).map(|shorter| length(size, shorter));
        Self {
            seed,
            size,
            count,
            volumes: u32::try_from(volumes).unwrap_or(u32::MAX),
            per_volume: count.div_ceil(volumes).max(1),
            contents: lengths.map(|length| Contents::new(seed, length.into())).collect(),
        }
    }

    /// The size class of the volumes for these needles.
    pub fn class(&self) -> SizeClass {
        if self.size as usize <= SMALL_CONTENT_BYTES_MAX { SizeClass::Small } else { SizeClass::Large }
    }

    /// Total size of the needles' data.
    pub fn data_bytes(&self) -> u64 {
        let lengths = u64::from(LENGTH_COUNT);
        let count_with_length =
            |n: u32| self.count / lengths + u64::from(u64::from(n) < self.count % lengths);
        (0..LENGTH_COUNT).map(|n| count_with_length(n) * u64::from(length(self.size, n))).sum()
    }

    /// Upper bound on disk usage, including a second checkpoint while one is being replaced.
    pub fn disk_bytes(&self) -> u64 {
        let checkpoints = 2 * Checkpoint::encoded_len(usize::try_from(self.count).unwrap_or(usize::MAX));
        self.count * (record_len(self.size) + HEADER_BYTES as u64) + checkpoints
    }

    /// The numbers of the needles in the `n`th volume.
    pub fn in_volume(&self, n: u32) -> Range<u64> {
        let start = u64::from(n) * self.per_volume;
        start.min(self.count)..(start + self.per_volume).min(self.count)
    }

    /// The volume that holds a needle.
    pub fn volume(&self, number: u64) -> VolumeId {
        volume_id((number / self.per_volume) as u32)
    }

    /// A needle's key and cookie.
    pub fn key_and_cookie(&self, number: u64) -> (NeedleKey, Cookie) {
        let high = mix(self.seed ^ mix(number));
        let low = mix(high);
        (NeedleKey(u128::from(high) << 64 | u128::from(low)), Cookie(mix(low) as u32))
    }

    /// The key and cookie of an absent needle, and a volume to look it up in.
    pub fn absent(&self, number: u64) -> (VolumeId, NeedleKey, Cookie) {
        let (key, cookie) = self.key_and_cookie(FIRST_ABSENT_NUMBER + number);
        (self.volume(number % self.count), key, cookie)
    }

    fn contents(&self, number: u64) -> Option<&Contents> {
        self.contents.get((number % u64::from(LENGTH_COUNT)) as usize)
    }

    /// Generates a needle for appending.
    pub fn needle(&self, number: u64) -> Result<NewNeedle, AppendError> {
        let data = self.contents(number).map(|contents| contents.object_bytes(number));
        self.needle_with_data(number, data.unwrap_or_default())
    }

    /// Builds a needle with the given data.
    pub fn needle_with_data(&self, number: u64, data: Bytes) -> Result<NewNeedle, AppendError> {
        let (key, cookie) = self.key_and_cookie(number);
        NewNeedle::new(EPOCH, key, cookie, 0, vec![data], None)
    }

    /// Returns a verifier for a needle's data.
    pub fn verifier(&self, number: u64) -> Option<Verifier> {
        self.contents(number).map(|contents| contents.verifier(number))
    }

    /// Picks up to `count` needles in random order. No two share a disk page, so reading one never caches
    /// another.
    pub fn sample(&self, count: usize) -> Vec<u64> {
        let stride = (2 * PAGE_BYTES).div_ceil(record_len(self.size));
        let slots = self.count.div_ceil(stride);
        let mut seen = HashSet::new();
        let picks = (0..count as u64).map(|n| mix(self.seed ^ n) % slots);
        picks.filter(|slot| seen.insert(*slot)).map(|slot| slot * stride).collect()
    }
}

fn length(size: u32, shorter: u32) -> u32 {
    size.saturating_sub(shorter).max(1)
}

/// The id of the `n`th volume.
pub fn volume_id(n: u32) -> VolumeId {
    VolumeId(n + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needles_have_unique_keys_and_one_volume() {
        for (count, size, volumes) in [(1, 1, 2), (1_001, 100, 2), (700_000, 1 << 20, 23)] {
            let needles = Needles::new(4, count, size);
            assert_eq!(needles.volumes, volumes, "{count} of {size}");
            let all: Vec<u64> = (0..volumes).flat_map(|n| needles.in_volume(n)).collect();
            assert!(all.iter().copied().eq(0..count));
            for n in 0..volumes {
                assert!(needles.in_volume(n).all(|number| needles.volume(number) == volume_id(n)));
            }
            let names: HashSet<_> =
                (0..count.min(1000)).map(|number| needles.key_and_cookie(number)).collect();
            assert_eq!(names.len() as u64, count.min(1000));
            let (_, key, cookie) = needles.absent(0);
            assert!(!names.contains(&(key, cookie)));
        }
    }

    #[test]
    fn sampled_needles_share_no_page() {
        for (count, size, max) in [(1, 1, 1), (1_000, 100, 17), (700_000, 1 << 20, 100)] {
            let mut sample = Needles::new(4, count, size).sample(100);
            assert!(!sample.is_empty() && sample.len() <= max, "{} of {count}", sample.len());
            sample.sort_unstable();
            assert!(sample.last().unwrap() < &count);
            let are_pages_apart = |two: &[u64]| (two[1] - two[0]) * record_len(size) >= 2 * PAGE_BYTES;
            assert!(sample.windows(2).all(are_pages_apart));
        }
    }

    #[test]
    fn data_bytes_matches_generated_needles() {
        for (count, size) in [(1, 5), (15, 3), (1_000, 100)] {
            let needles = Needles::new(4, count, size);
            let bytes: usize = (0..count).map(|number| needles.needle(number).unwrap().length()).sum();
            assert_eq!(needles.data_bytes(), bytes as u64, "{count} of {size}");
        }
    }

    #[test]
    fn lengths_cover_every_padding() {
        let needles = Needles::new(4, 8_000, 100);
        let records: u64 =
            (0..8_000).map(|number| record_len(needles.needle(number).unwrap().length() as u32)).sum();
        assert_eq!((records - needles.data_bytes()) as f64 / 8_000.0, 39.5);
    }
}
