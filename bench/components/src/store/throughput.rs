//! Measures the store's get and append throughput against its baselines.

use std::time::Duration;

use bytes::Bytes;
use hay_bench::alternate::{Alternation, format_ops_rate};
use hay_bench::content::Contents;
use hay_bench::flags::RoundArgs;
use hay_bench::load::{Load, LoadError, LoadLimits, Measurement};
use hay_bench::report::{BaselineTotals, ModeReport, Totals, mode_report};
use hay_bench::schedule::Schedule;
use hay_bench::stats::add;
use hay_bench::sync::{self, SyncBaseline};
use hay_command::CommandError;
use hay_common::disk::RealDisk;
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::PREALLOCATE_BYTES;
use hay_common::model::Durability;
use hay_needle::record_len;
use hay_volume_server::store::Store;

use super::fill::append;
use super::needles::{EPOCH, Needles, volume_id};
use super::reads::Read;
use super::report::{AppendReport, GetReport, Source, durability_name};
use super::work_dir::APPENDS_DIR;
use super::{StoreBench, store_error};

/// Numbers of concurrent callers to measure.
const CONCURRENCIES: [usize; 3] = [1, 16, 64];
/// Limits of a single caller's batch, in needles and in bytes.
const BATCH_NEEDLES: u64 = 64;
const BATCH_BYTES: u64 = 1 << 20;
/// Maximum bytes that one append benchmark writes. They are deleted before the next.
const APPENDS_BYTES_MAX: u64 = 4 << 30;
/// An upper bound on disk throughput, for budgeting space.
const BYTES_PER_S_MAX: f64 = 2e9;

/// Returns the maximum number of append time slices and the byte limit of each. Repeats can triple the number
/// of rounds.
fn append_limits(schedule_args: &RoundArgs) -> (u64, u64) {
    let slice_count = 3 * u64::from(schedule_args.rounds);
    let bytes_at_full_speed = (schedule_args.time_slice.as_secs_f64() * BYTES_PER_S_MAX) as u64;
    (slice_count, bytes_at_full_speed.min(APPENDS_BYTES_MAX / slice_count))
}

/// Upper bound on the disk space of an append benchmark, including the baseline's file.
pub fn appends_bytes(schedule_args: &RoundArgs) -> u64 {
    let (slice_count, bytes) = append_limits(schedule_args);
    slice_count * bytes + 2 * PREALLOCATE_BYTES + sync::FILE_BYTES_MAX
}

/// Picks an item from `list` in round-robin order.
fn round_robin<T>(list: &[T], number: u64) -> Option<&T> {
    list.get((number % (list.len() as u64).max(1)) as usize)
}

/// A load that reads the sampled needles.
struct Gets<'a> {
    store: &'a Store,
    /// Each needle's volume, key and cookie, precomputed because a real caller already knows them.
    addresses: Vec<(VolumeId, NeedleKey, Cookie)>,
}

impl Load for Gets<'_> {
    type Session = ();

    async fn open(&self) -> Result<(), LoadError> {
        Ok(())
    }

    async fn execute(&self, _: &mut (), number: u64) -> Result<(), LoadError> {
        let Some((volume, key, cookie)) = round_robin(&self.addresses, number) else { return Ok(()) };
        self.store.read(*volume, *key, *cookie).await.map(drop).map_err(LoadError::local)
    }
}

/// The baseline for gets, which reads the same bytes without the store.
struct Preads<'a>(&'a [Read]);

impl Load for Preads<'_> {
    type Session = Vec<u8>;

    async fn open(&self) -> Result<Vec<u8>, LoadError> {
        Ok(vec![0; self.0.iter().map(|read| read.len).max().unwrap_or(0)])
    }

    async fn execute(&self, buffer: &mut Vec<u8>, number: u64) -> Result<(), LoadError> {
        let Some(read) = round_robin(self.0, number) else { return Ok(()) };
        let buffer = buffer.get_mut(..read.len).unwrap_or_default();
        read.file.read_at(buffer, read.offset).map(drop).map_err(LoadError::local)
    }
}

/// A load that appends new needles.
struct Appends<'a> {
    store: &'a Store,
    needles: &'a Needles,
    data: Bytes,
    batch: u64,
}

impl Load for Appends<'_> {
    type Session = ();

    async fn open(&self) -> Result<(), LoadError> {
        Ok(())
    }

    async fn execute(&self, _: &mut (), number: u64) -> Result<(), LoadError> {
        let numbers = number * self.batch..(number + 1) * self.batch;
        let generated = numbers.map(|number| self.needles.needle_with_data(number, self.data.clone()));
        let generated = generated.collect::<Result<_, _>>().map_err(LoadError::local)?;
        append(self.store, volume_id(0), generated).await
    }
}

impl StoreBench<'_> {
    /// Measures gets of the sampled needles. `reads` are the disk reads that they cause.
    pub fn gets(
        &self,
        store: &Store,
        sample: &[u64],
        reads: &[Read],
    ) -> Result<Vec<GetReport>, CommandError> {
        let locate = |number: &u64| {
            let (key, cookie) = self.needles.key_and_cookie(*number);
            (self.needles.volume(*number), key, cookie)
        };
        let gets = Gets { store, addresses: sample.iter().map(locate).collect() };
        let mut reports = Vec::new();
        for source in [Source::Cache, Source::Disk] {
            for concurrency in CONCURRENCIES {
                let results = self.get(&gets, &Preads(reads), source, concurrency)?;
                reports.push(GetReport { source, concurrency, results });
            }
        }
        Ok(reports)
    }

    fn get(
        &self,
        gets: &Gets<'_>,
        preads: &Preads<'_>,
        source: Source,
        concurrency: usize,
    ) -> Result<ModeReport, CommandError> {
        // A cold time slice may read each needle only once, because it is cached afterwards.
        let (count_max, pread_threads) = match source {
            Source::Cache => (u64::MAX, self.cpus),
            Source::Disk => (gets.addresses.len() as u64, concurrency),
        };
        let limits = |threads, time_max| LoadLimits { from: 0, count_max, time_max, concurrency, threads };
        let prepare_cache = || match source {
            Source::Cache => Ok(()),
            Source::Disk => self.work_dir.evict_volumes(),
        };
        self.run_rounds(
            &format!("get, concurrency {concurrency}, from the {}", source.name()),
            self.needles.data_bytes() / self.needles.count,
            BaselineTotals::new("pread"),
            |time| {
                prepare_cache()?;
                self.run_load(gets, limits(self.cpus, time))
            },
            |time| {
                prepare_cache()?;
                let (measurement, totals) = self.run_load(preads, limits(pread_threads, time))?;
                Ok((measurement.ops, measurement.rate(), totals.cpu_s))
            },
        )
    }

    /// Measures appends, with and without sync.
    pub fn appends(&self) -> Result<Vec<AppendReport>, CommandError> {
        let mut reports = Vec::new();
        for durability in [Durability::Sync, Durability::Async] {
            for concurrency in CONCURRENCIES {
                reports.push(self.append(durability, concurrency)?);
            }
        }
        Ok(reports)
    }

    /// Measures one configuration on a temporary store.
    fn append(&self, durability: Durability, concurrency: usize) -> Result<AppendReport, CommandError> {
        let record_bytes = record_len(self.needles.size);
        let batch = match concurrency {
            1 => (BATCH_BYTES / record_bytes).clamp(1, BATCH_NEEDLES),
            _ => 1,
        };
        let store = self.open(APPENDS_DIR, RealDisk::shared(), durability, PREALLOCATE_BYTES)?;
        store.create(volume_id(0), EPOCH, self.needles.class()).map_err(store_error)?;
        let data = Contents::new(0, self.needles.size.into()).object_bytes(0);
        let load = Appends { store: &store, needles: &self.needles, data, batch };
        let baseline_data = Contents::new(0, batch * record_bytes).object_bytes(0);
        let baseline =
            SyncBaseline::prepare(self.work_dir.dir(), baseline_data, concurrency, self.random.as_ref())?;
        let baseline = if durability == Durability::Async { baseline.unsynced() } else { baseline };
        let count_max = (append_limits(&self.args.schedule_args).1 / (batch * record_bytes)).max(1);
        let mut from = 0;
        let results = self.run_rounds(
            &format!(
                "append, concurrency {concurrency}, {batch} needles each, durability {}",
                durability_name(durability)
            ),
            batch * u64::from(self.needles.size),
            BaselineTotals::new("write"),
            |time_max| {
                self.work_dir.sync_file_system()?;
                let limits = LoadLimits { from, count_max, time_max, concurrency, threads: self.cpus };
                let (measurement, totals) = self.run_load(&load, limits)?;
                from += measurement.ops;
                Ok((measurement, totals))
            },
            |time| {
                self.work_dir.sync_file_system()?;
                let measurement = baseline.run(time, self.clock.as_ref())?;
                Ok((
                    measurement.ops,
                    measurement.ops as f64 * 1e9 / (measurement.elapsed_ns as f64).max(1.0),
                    None,
                ))
            },
        )?;
        store.close();
        drop(store);
        self.work_dir.remove(APPENDS_DIR)?;
        Ok(AppendReport { durability, concurrency, needles_per_append: batch, results })
    }

    /// Runs rounds of `workload` and `baseline`. `baseline` returns its operation count, rate and CPU
    /// seconds.
    fn run_rounds(
        &self,
        label: &str,
        bytes: u64,
        mut totals: BaselineTotals,
        mut workload: impl FnMut(Duration) -> Result<(Measurement, Totals), CommandError>,
        mut baseline: impl FnMut(Duration) -> Result<(u64, f64, Option<f64>), CommandError>,
    ) -> Result<ModeReport, CommandError> {
        let RoundArgs { rounds, time_slice } = self.args.schedule_args;
        let alternation = Alternation {
            label,
            baselines: &[totals.name],
            time_slice,
            format_rate: format_ops_rate,
            out: self.out,
        };
        let round_results = alternation.run(
            // No operation quota: each round runs for a fixed time.
            Schedule::new(rounds, 0),
            |_, time| workload(time),
            |time| {
                let (ops, rate, cpu_s) = baseline(time)?;
                totals.ops += ops;
                totals.cpu_s = add(totals.cpu_s, cpu_s);
                Ok(vec![rate])
            },
        )?;
        let workload_totals = round_results.resource_usage.iter().fold(Totals::default(), Totals::plus);
        Ok(mode_report(bytes, &round_results, &workload_totals, &[totals]))
    }
}
