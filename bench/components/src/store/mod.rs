//! `hay-component-bench store`: benchmarks the volume server's needle store in this process, on temporary files.

mod fill;
mod lookups;
mod needles;
pub(super) mod reads;
mod report;
mod throughput;
pub(super) mod work_dir;

use std::num::NonZeroUsize;
use std::sync::Arc;

use hay_bench::counters;
use hay_bench::interrupt::Interrupt;
use hay_bench::load::{self, Load, LoadLimits, Measurement};
use hay_bench::render;
use hay_bench::report::Totals;
use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SharedClock;
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::ids::ClusterId;
use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, NEEDLE_BYTES_MAX};
use hay_common::model::Durability;
use hay_common::process;
use hay_common::random::SharedRandom;
use hay_common::units::format_bytes;
use hay_server::allocator;
use hay_volume_server::store::{Store, StoreConfig, StoreError};
use tokio::runtime::Runtime;

use crate::flags::StoreBenchArgs;
use crate::limits::NEEDLES_MAX;
use needles::{EPOCH, Needles, volume_id};
use reads::{CountedDisk, Reads};
use report::{DiskBytes, IndexBytes, Memory, StoreReport};
use work_dir::{VOLUMES_DIR, WorkDir};

/// Maximum number of needles in the lookup sample, and the page cache that they may occupy.
const SAMPLE_NEEDLES: u64 = 100_000;
const SAMPLE_BYTES: u64 = 512 << 20;
const PAGE_BYTES: u64 = 4096;

/// The state of one run.
struct StoreBench<'a> {
    args: &'a StoreBenchArgs,
    out: Output,
    clock: &'a SharedClock,
    random: &'a SharedRandom,
    interrupt: Interrupt,
    work_dir: WorkDir,
    needles: Needles,
    /// Number of client threads, matching the workers of `hay server`.
    cpus: usize,
}

/// Runs the benchmark and prints the report.
pub fn run(
    args: &StoreBenchArgs,
    out: Output,
    clock: &SharedClock,
    random: &SharedRandom,
) -> Result<Exit, CommandError> {
    let size = u32::try_from(args.size).ok().filter(|size| (1..=NEEDLE_BYTES_MAX as u32).contains(size));
    let size = size.ok_or_else(|| {
        CommandError::usage(format!("--size must be between 1 and {NEEDLE_BYTES_MAX} bytes"))
    })?;
    if args.needles.get() > NEEDLES_MAX {
        return Err(CommandError::usage(format!("--needles must not exceed {NEEDLES_MAX}")));
    }
    let runtime = runtime()?;
    let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let bench = StoreBench {
        args,
        out,
        clock,
        random,
        interrupt: Interrupt::listen(&runtime),
        work_dir: WorkDir::claim(&args.dir)?,
        needles: Needles::new(random.u64(), args.needles.get(), size),
        cpus,
    };
    let outcome = bench.measure();
    bench.work_dir.clean_up(args.keep, out);
    render::print(out, &outcome?)
}

impl StoreBench<'_> {
    fn measure(&self) -> Result<StoreReport, CommandError> {
        self.check_space()?;
        let needles = &self.needles;
        let reads = Arc::new(Reads::default());
        let disk: SharedDisk = Arc::new(CountedDisk::new(RealDisk::shared(), reads.clone()));
        let sample = needles.sample(self.sample_len());
        // Use a temporary runtime. Otherwise the threads that waited for cold reads would count towards the
        // needles' memory.
        let measure_lookups = |store: &Store| {
            runtime()?
                .block_on(lookups::measure_lookups(store, needles, &sample, &reads))
                .map_err(CommandError::from)
        };
        let per_needle = |bytes: u64| bytes as f64 / needles.count as f64;
        let before = memory()?;

        // Disable preallocation with zeros, which would write the space twice without affecting these
        // measurements.
        let store = self.open(VOLUMES_DIR, disk.clone(), Durability::Async, 0)?;
        for n in 0..needles.volumes {
            store.create(volume_id(n), EPOCH, needles.class()).map_err(store_error)?;
        }
        let started = self.clock.monotonic();
        let peak = fill::fill(&store, needles, before, self.interrupt.flag())?;
        let filled_s = (self.clock.monotonic() - started).as_secs_f64();
        self.interrupt.check()?;
        let writable = (memory()?.saturating_sub(before), store.stats().writable.index_bytes);
        let lookup_cost = measure_lookups(&store)?;
        for n in 0..needles.volumes {
            store.seal(volume_id(n), EPOCH).map_err(store_error)?;
        }
        store.close();
        drop(store);
        let (data_files, files) = self.work_dir.volume_bytes()?;
        let overhead = |bytes: u64| per_needle(bytes.saturating_sub(needles.data_bytes()));

        self.interrupt.check()?;
        self.work_dir.evict_volumes()?;
        let started = self.clock.monotonic();
        let store = self.open(VOLUMES_DIR, disk, Durability::Sync, 0)?;
        let open_s = (self.clock.monotonic() - started).as_secs_f64();
        // Measured from before the first store was opened, so any memory that it leaked counts too.
        let sealed = (memory()?.saturating_sub(before), store.stats().sealed.index_bytes);
        reads.start_recording();
        let lookup_cost = lookup_cost.worse(measure_lookups(&store)?);
        store.close();
        drop(store);
        // Time the gets without counting reads, which would slow a cached get by about 2%.
        let store = self.open(VOLUMES_DIR, RealDisk::shared(), Durability::Sync, 0)?;
        let get = self.gets(&store, &sample, &reads.take())?;
        store.close();
        drop(store);

        Ok(StoreReport {
            needles: needles.count,
            volumes: needles.volumes,
            size_bytes: self.args.size,
            filled_per_s: needles.count as f64 / filled_s.max(1e-9),
            memory_bytes_per_needle: Memory {
                writable: per_needle(writable.0),
                sealed: per_needle(sealed.0),
                peak,
            },
            index_bytes_per_needle: IndexBytes {
                writable: per_needle(writable.1),
                sealed: per_needle(sealed.1),
            },
            disk_bytes_per_needle: DiskBytes { record: overhead(data_files), with_index: overhead(files) },
            reads_per_get: lookup_cost.reads_per_get,
            absent_read_share: lookup_cost.absent_read_share,
            open_s,
            append: self.appends()?,
            get,
            client_threads: self.cpus,
            cpus: self.cpus,
        })
    }

    /// Prints the disk space that the run needs, and fails if less is free.
    fn check_space(&self) -> Result<(), CommandError> {
        let needed = self.needles.disk_bytes() + throughput::appends_bytes(&self.args.schedule_args);
        let free = self.work_dir.space()?.free;
        let dir = self.work_dir.dir().display();
        self.out.note(format_args!("writing up to {} to {dir}", format_bytes(needed)));
        if free < needed.saturating_add(FREE_SPACE_RESERVE_BYTES) {
            return Err(CommandError::local(format!(
                "{dir} has {} free, of which {} is reserved; use fewer --needles or a smaller --size",
                format_bytes(free),
                format_bytes(FREE_SPACE_RESERVE_BYTES)
            )));
        }
        Ok(())
    }

    fn sample_len(&self) -> usize {
        let max = SAMPLE_BYTES / (u64::from(self.needles.size) + PAGE_BYTES);
        // The cast is safe, because the value is at most `SAMPLE_NEEDLES`.
        SAMPLE_NEEDLES.min(max.max(1)) as usize
    }

    /// Opens a store in `subdirectory`, as a volume server would.
    fn open(
        &self,
        subdirectory: &str,
        disk: SharedDisk,
        durability: Durability,
        zero_ahead_bytes: u64,
    ) -> Result<Store, CommandError> {
        let config = StoreConfig {
            durability,
            zero_ahead_bytes,
            trim: allocator::trim,
            needle_index: self.args.index.into(),
            index_cache_bytes: (self.args.index_cache_mb as usize) << 20,
            ..StoreConfig::new(self.work_dir.join(subdirectory), ClusterId::from_random(0))
        };
        Store::open(config, disk, self.clock.clone(), self.random.clone()).map_err(store_error)
    }

    /// Runs one time slice and measures this process's CPU time.
    fn run_load<L: Load>(&self, load: &L, limits: LoadLimits) -> Result<(Measurement, Totals), CommandError> {
        let cpu_s = || counters::cpu_seconds(std::process::id());
        let before = cpu_s();
        let measurement = load::run(load, limits, self.clock.as_ref(), self.interrupt.flag())?;
        self.interrupt.check()?;
        let cpu_s = cpu_s().zip(before).map(|(after, before)| after - before);
        let totals = Totals {
            ops: measurement.ops,
            seconds: measurement.elapsed.as_secs_f64(),
            cpu_s,
            ..Totals::default()
        };
        Ok((measurement, totals))
    }
}

fn runtime() -> Result<Runtime, CommandError> {
    let built = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    built.map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))
}

fn store_error(error: StoreError) -> CommandError {
    CommandError::local(error.full_message())
}

/// This process's anonymous memory in bytes, after the allocator has released free memory.
pub(super) fn memory() -> Result<u64, CommandError> {
    allocator::trim();
    process::anonymous_bytes_exact().ok_or_else(|| {
        CommandError::local("cannot measure memory use: /proc/self/smaps_rollup is unreadable")
    })
}
