//! Measures the latency of sequential lookups and listings.

use std::time::Duration;

use hay_bench::counters;
use hay_bench::load::latencies;
use hay_command::CommandError;
use hay_common::error::Failure;
use hay_common::limits::LIST_PAGE_DEFAULT;
use hay_common::random::{SeededRandom, SharedRandom};
use hay_filer::store::{Effort, Reader};
use hay_namespace::query::{self, ChunkRange, HintUse, ListQuery};

use super::report::{Latency, Listing};
use super::{LARGE_DIRECTORY_FILES, PathsBench, TOKEN, file_path};

/// Number of lookups of each kind. Together they read many times the size of the engine's cache.
const LOOKUPS: u64 = 100_000;
/// Number of cold lookups, which is lower because each one reads the disk.
pub(super) const COLD_LOOKUPS: u64 = 2_000;
const HOT_PATHS: u64 = 200;
const FIRST_PAGE_LISTINGS: u64 = 100;

/// A set of paths to look up: `paths` file numbers, `stride` apart.
#[derive(Debug, Clone, Copy)]
struct PathSet {
    paths: u64,
    stride: u64,
}

impl PathsBench<'_> {
    /// Measures lookups of a small hot set, and of random paths whose rows are in the page cache.
    pub(super) fn warm_lookups(
        &self,
        reader: &Reader,
        count: u64,
    ) -> Result<(Latency, Latency), CommandError> {
        let paths = HOT_PATHS.min(count);
        let hot_set = PathSet { paths, stride: count / paths };
        self.lookups(reader, hot_set, LOOKUPS / 10, self.random)?;
        let hot = self.lookups(reader, hot_set, LOOKUPS, self.random)?;
        // Warm up with the same paths. If the database exceeds memory, different ones would hit the disk.
        let (all_paths, seed) = (PathSet { paths: count, stride: 1 }, self.random.u64());
        self.lookups(reader, all_paths, LOOKUPS, &SeededRandom::shared(seed))?;
        let warm = self.lookups(reader, all_paths, LOOKUPS, &SeededRandom::shared(seed))?;
        Ok((hot, warm))
    }

    /// Measures lookups of random paths after a restart, with a cold page cache.
    pub(super) fn cold_lookups(&self, reader: &Reader, count: u64) -> Result<Latency, CommandError> {
        self.lookups(reader, PathSet { paths: count, stride: 1 }, COLD_LOOKUPS, self.random)
    }

    /// Resolves files one at a time, as a GET does.
    fn lookups(
        &self,
        reader: &Reader,
        set: PathSet,
        count: u64,
        random: &SharedRandom,
    ) -> Result<Latency, CommandError> {
        let request = ChunkRange { count: 1, hints: HintUse::Accept, ..ChunkRange::default() };
        self.measure_latency(count, || {
            let path = file_path(random.u64() % set.paths * set.stride);
            self.runtime
                .block_on(
                    reader.query(Effort::Small, move |rows| query::resolve(rows, &TOKEN, &path, request)),
                )
                .map(drop)
        })
    }

    /// Measures listing the large directory: its first page, and all pages.
    pub(super) fn listing(&self, reader: &Reader, count: u64) -> Result<Listing, CommandError> {
        let entries = count.min(LARGE_DIRECTORY_FILES);
        let first_page =
            self.measure_latency(FIRST_PAGE_LISTINGS, || self.list(reader, String::new()).map(drop))?;
        let mut after = String::new();
        let all_pages = self.measure_latency(entries.div_ceil(LIST_PAGE_DEFAULT as u64), || {
            after = self.list(reader, std::mem::take(&mut after))?;
            Ok(())
        })?;
        Ok(Listing { entries, first_page, all_pages })
    }

    /// Lists one page and returns the cursor for the next.
    fn list(&self, reader: &Reader, after: String) -> Result<String, Failure> {
        let request = ListQuery {
            directory: "large/".to_owned(),
            limit: LIST_PAGE_DEFAULT,
            after,
            ..ListQuery::default()
        };
        let page = reader.query(Effort::Large, move |rows| query::list(rows, &TOKEN, &request));
        let (entries, _) = self.runtime.block_on(page)?;
        let last = entries.last().map(|entry| entry.path.trim_start_matches("large/"));
        Ok(last.unwrap_or_default().to_owned())
    }

    fn measure_latency(
        &self,
        count: u64,
        mut workload: impl FnMut() -> Result<(), Failure>,
    ) -> Result<Latency, CommandError> {
        let mut times = latencies()?;
        let reads = counters::read_calls();
        for _ in 0..count {
            let started = self.clock.monotonic();
            workload().map_err(|failure| CommandError::local(failure.to_string()))?;
            let elapsed: Duration = self.clock.monotonic() - started;
            times.saturating_record(elapsed.as_nanos() as u64);
        }
        let reads = counters::read_calls().zip(reads).map(|(after, before)| after.saturating_sub(before));
        Ok(Latency::new(&times, reads))
    }
}
