//! Reads a recorded trace, or generates a Zipf trace. The same seed gives the same trace.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use hay_bench::content::mix;
use hay_command::CommandError;

use crate::limits::{TRACE_FILE_BYTES_MAX, TRACE_ITEMS_MAX};

/// Reads a trace in which the first word of each line names a file. Numbers the files as they first appear.
pub fn read(path: &Path) -> Result<Vec<u32>, CommandError> {
    let unusable =
        |cause: String| CommandError::local(format!("cannot use the trace {}: {cause}", path.display()));
    let file = File::open(path).map_err(|error| unusable(error.to_string()))?;
    let (mut input, mut numbers, mut reads) =
        (BufReader::new(file).take(TRACE_FILE_BYTES_MAX), HashMap::new(), Vec::new());
    for line in (&mut input).lines().take(TRACE_ITEMS_MAX as usize + 1) {
        let line = line.map_err(|error| unusable(format!("{error}; write one name on each line")))?;
        if let Some(name) = line.trim_start_matches('\u{feff}').split_whitespace().next() {
            let next = numbers.len() as u32;
            reads.push(*numbers.entry(name.to_owned()).or_insert(next));
        }
    }
    if input.limit() == 0 || reads.len() > TRACE_ITEMS_MAX as usize || numbers.len() < 10 {
        return Err(unusable(format!("it must name at least 10 files, in at most {TRACE_ITEMS_MAX} lines")));
    }
    Ok(reads)
}

/// SplitMix64.
struct Generator(u64);

impl Generator {
    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
    }

    /// A number in `0.0..1.0`.
    fn fraction(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Moves a uniform sample of `count` items, in random order, to the front (Fisher-Yates).
    fn shuffle_front<T>(&mut self, items: &mut [T], count: usize) {
        for index in 0..count.min(items.len()) {
            let offset = self.next_u64() % (items.len() - index) as u64;
            items.swap(index, index + offset as usize);
        }
    }
}

/// The popularity of files, which are numbered in the order in which they were written.
pub struct Popularity {
    /// For each rank, the sum of the weights up to and including it.
    cumulative: Vec<f64>,
    /// The file at each rank, most popular first.
    ranking: Vec<u32>,
    generator: Generator,
}

impl Popularity {
    /// Ranks the files randomly, so that popularity is independent of age and volume.
    pub fn new(files: u32, exponent: f64, seed: u64) -> Self {
        let add_rank = |sum: &mut f64, rank: u32| {
            *sum += f64::from(rank).powf(-exponent);
            Some(*sum)
        };
        let mut generator = Generator(mix(seed));
        let mut ranking: Vec<u32> = (0..files).collect();
        generator.shuffle_front(&mut ranking, files as usize);
        Self { cumulative: (1..=files).scan(0.0, add_rank).collect(), ranking, generator }
    }

    /// The `count` files that are most likely to be read.
    pub fn top(&self, count: usize) -> &[u32] {
        self.ranking.get(..count).unwrap_or(&self.ranking)
    }

    /// Draws independent reads.
    pub fn draw(&mut self, reads: u32) -> Vec<u32> {
        let total = self.cumulative.last().copied().unwrap_or_default();
        let draw_one = |_| {
            let point = self.generator.fraction() * total;
            let rank = self.cumulative.partition_point(|sum| *sum <= point);
            self.ranking.get(rank).or(self.ranking.last()).copied()
        };
        (0..reads).filter_map(draw_one).collect()
    }

    /// Chooses `percent` of the ranks uniformly and rotates their files, so that each gets another one.
    pub fn change(&mut self, percent: u32) {
        let count = self.ranking.len() * percent as usize / 100;
        let mut ranks: Vec<usize> = (0..self.ranking.len()).collect();
        self.generator.shuffle_front(&mut ranks, count);
        ranks.truncate(count);
        for (from, to) in ranks.iter().zip(ranks.iter().skip(1)) {
            self.ranking.swap(*from, *to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_permutation(ranking: &[u32]) -> bool {
        let mut sorted = ranking.to_vec();
        sorted.sort_unstable();
        sorted.into_iter().eq(0..ranking.len() as u32)
    }

    #[test]
    fn recorded_names_become_numbers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}a 1\r\nb\n\na\nc\nd\ne\nf\ng\nh\ni\nj\nb").unwrap();
        assert_eq!(read(file.path()).unwrap(), [0, 1, 0, 2, 3, 4, 5, 6, 7, 8, 9, 1]);
        std::fs::write(&file, "a\n").unwrap();
        assert!(read(file.path()).is_err());
    }

    #[test]
    fn seed_determines_trace() {
        let trace = |seed| Popularity::new(1_000, 0.9, seed).draw(500);
        assert_eq!(trace(1).len(), 500);
        assert_eq!(trace(1), trace(1));
        assert_ne!(trace(1), trace(2));
    }

    #[test]
    fn reads_follow_the_zipf_distribution() {
        let mut popularity = Popularity::new(100, 0.9, 7);
        let trace = popularity.draw(200_000);
        let total: f64 = (1..=100).map(|rank| f64::from(rank).powf(-0.9)).sum();
        for (rank, file) in (1..).zip(popularity.top(100)) {
            let expected = 200_000.0 * f64::from(rank).powf(-0.9) / total;
            let found = trace.iter().filter(|read| *read == file).count() as f64;
            assert!((found - expected).abs() < 5.0 * expected.sqrt(), "rank {rank}: {found}, not {expected}");
        }
    }

    #[test]
    fn popularity_is_independent_of_write_order() {
        let popularity = Popularity::new(10_000, 0.9, 3);
        assert!(is_permutation(&popularity.ranking));
        for fifth in 0..5 {
            let popular = popularity.top(2_000).iter().filter(|file| **file / 2_000 == fifth).count();
            assert!((320..480).contains(&popular), "fifth {fifth} has {popular} popular files");
        }
    }

    #[test]
    fn exactly_the_given_share_of_ranks_changes() {
        let mut popularity = Popularity::new(1_000, 0.9, 5);
        for (percent, expected) in [(0, 0), (10, 100), (10, 100), (100, 1_000)] {
            let before = popularity.ranking.clone();
            popularity.change(percent);
            let changed = before.iter().zip(&popularity.ranking).filter(|(old, new)| old != new).count();
            assert_eq!(changed, expected);
            assert!(is_permutation(&popularity.ranking));
        }
    }
}
