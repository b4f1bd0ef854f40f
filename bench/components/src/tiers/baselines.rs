//! Simulated caches to compare the hot tier with. All files have one size, so capacities count files.

use std::collections::{BTreeMap, HashMap, HashSet};

/// A cache that admits every file and evicts the least recently read. It keeps its contents between phases.
pub struct Lru {
    capacity: usize,
    reads: u64,
    last_read: HashMap<u32, u64>,
    by_last_read: BTreeMap<u64, u32>,
}

impl Lru {
    pub fn new(capacity: usize) -> Self {
        Self { capacity, reads: 0, last_read: HashMap::new(), by_last_read: BTreeMap::new() }
    }

    /// Replays a trace and returns the number of hits.
    pub fn hits(&mut self, trace: &[u32]) -> usize {
        trace.iter().filter(|file| self.read(**file)).count()
    }

    fn read(&mut self, file: u32) -> bool {
        self.reads += 1;
        let previous = self.last_read.insert(file, self.reads);
        self.by_last_read.insert(self.reads, file);
        if let Some(previous) = previous {
            self.by_last_read.remove(&previous);
        } else if self.last_read.len() > self.capacity
            && let Some((_, evicted)) = self.by_last_read.pop_first()
        {
            self.last_read.remove(&evicted);
        }
        previous.is_some()
    }
}

/// Hits of a cache that always holds `files`. With the most probable files this is the optimum: reads are
/// independent, so no cache that cannot see the future has a higher expected share.
pub fn fixed_hits(files: &[u32], trace: &[u32]) -> usize {
    let files: HashSet<u32> = files.iter().copied().collect();
    trace.iter().filter(|file| files.contains(file)).count()
}

/// Hits of the `capacity` files that this trace happened to read most.
///
/// This overstates the optimum. In a short trace, most unpopular files are not read at all, and choosing
/// afterwards fills the cache with exactly those that were read by chance. A trace with no more distinct
/// files than the capacity scores 100%, whatever the distribution.
pub fn hindsight_hits(capacity: usize, trace: &[u32]) -> usize {
    let mut reads: HashMap<u32, usize> = HashMap::new();
    for file in trace {
        *reads.entry(*file).or_default() += 1;
    }
    let mut counts: Vec<usize> = reads.into_values().collect();
    counts.sort_unstable();
    counts.iter().rev().take(capacity).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tiers::trace::Popularity;

    #[test]
    fn lru_evicts_the_least_recently_read_file() {
        let mut lru = Lru::new(2);
        let hits = [1, 2, 1, 3, 1, 2, 3, 2].map(|file| lru.read(file));
        assert_eq!(hits, [false, false, true, false, true, false, false, true]);
    }

    #[test]
    fn lru_keeps_its_contents_between_phases() {
        let mut lru = Lru::new(3);
        assert_eq!(lru.hits(&[1, 2, 3]), 0);
        assert_eq!(lru.hits(&[1, 2, 3]), 3);
        assert_eq!(lru.hits(&[4, 1, 2, 3, 4]), 0, "a loop larger than the cache never hits");
    }

    #[test]
    fn fixed_and_hindsight_sets_count_their_reads() {
        let trace = [1, 2, 2, 3, 3, 3, 4];
        assert_eq!(fixed_hits(&[1, 2], &trace), 3);
        assert_eq!([0, 1, 2, 9].map(|capacity| hindsight_hits(capacity, &trace)), [0, 3, 5, 7]);
    }

    #[test]
    fn optimum_lies_between_lru_and_hindsight() {
        let mut popularity = Popularity::new(20_000, 0.9, 1);
        let mut lru = Lru::new(4_000);
        lru.hits(&popularity.draw(40_000));
        let trace = popularity.draw(20_000);
        let optimum = fixed_hits(popularity.top(4_000), &trace);
        let weight = |ranks: u32| (1..=ranks).map(|rank| f64::from(rank).powf(-0.9)).sum::<f64>();
        assert!((optimum as f64 / 20_000.0 - weight(4_000) / weight(20_000)).abs() < 0.015, "{optimum}");
        assert!(lru.hits(&trace) + 1_000 < optimum);
        assert!(optimum + 1_000 < hindsight_hits(4_000, &trace));
    }
}
