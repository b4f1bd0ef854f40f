//! `hay bench large`: uploads and downloads large files over one and several connections, alternating with
//! baselines that use no store.
//!
//! A *stream* is one of the concurrent connections. A *part* is the data of one request.

mod baseline;
mod pattern;
mod report;
mod transfer;

use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hay_command::{CommandError, Context, Exit};
use hay_common::disk::{Disk, RealDisk};
use hay_common::limits::{CHUNK_BYTES_MAX, FREE_SPACE_RESERVE_BYTES};
use hay_common::units::format_bytes;
use http::HeaderValue;
use serde::Serialize;
use tokio::runtime::Runtime;

use super::alternate::Alternation;
use super::baseline::Baseline;
use super::connection::Address;
use super::counters;
use super::directory::Directory;
use super::interrupt::Interrupt;
use super::load::{self, LoadLimits, Measurement};
use super::metrics::{Scrape, names};
use super::report::ServerReport;
use super::schedule::Schedule;
use super::target::{authorization, baseline_dir, dummy_authorization, durability, server_address};
use crate::flags::{BaselineArgs, BaselineKind, LargeBenchArgs};
use crate::render;
pub use baseline::serve;
use baseline::{CopyBaseline, download_path, sink_path, store_path};
use pattern::Pattern;
use report::{CpuCost, END_TO_END, LargeReport, TransferReport};
use transfer::{Direction, Part, Transfers, split_ranges};

/// Chunk size of a parallel upload, as in `hay put`.
const CHUNK_BYTES: u64 = CHUNK_BYTES_MAX as u64;
/// Time limit for the hashing baseline. A longer run gives the same rate.
const HASH_TIME_MAX: Duration = Duration::from_secs(1);
/// Nominal time slice length. Transfers run to completion regardless, and their baselines move as many bytes.
const TIME_SLICE: Duration = Duration::from_secs(5);

/// How the data is divided among connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Layout {
    /// One file over one connection.
    File,
    /// One file per connection.
    Files,
    /// One file, uploaded in parallel chunks and downloaded in parallel ranges.
    Parts,
}

impl Layout {
    /// The layouts to measure with `streams` connections.
    fn for_streams(streams: usize) -> &'static [Self] {
        if streams == 1 { &[Self::File] } else { &[Self::Files, Self::Parts] }
    }

    fn describe(self, streams: usize) -> String {
        match self {
            Self::File => "one file".to_owned(),
            Self::Files => format!("{streams} concurrent files"),
            Self::Parts => format!("one file in {streams} streams"),
        }
    }
}

/// Runs the benchmark and prints the report.
pub fn run(args: &LargeBenchArgs, context: &Context) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime =
        runtime.map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let bench = LargeBench::new(args, context, &runtime)?;
    bench.directory.create()?;
    let outcome = bench.measure();
    bench.directory.remove(context.out);
    render::print(context.out, &outcome?)
}

struct LargeBench<'a> {
    args: &'a LargeBenchArgs,
    context: &'a Context,
    runtime: &'a Runtime,
    interrupt: Interrupt,
    authorization: HeaderValue,
    directory: Directory<'a>,
    pattern: Pattern,
    baseline: Baseline,
    copy_baseline: CopyBaseline,
    cpus: usize,
    threads: usize,
    /// Number of uploads so far, used to give each upload different files.
    uploads: AtomicU64,
}

impl<'a> LargeBench<'a> {
    fn new(
        args: &'a LargeBenchArgs,
        context: &'a Context,
        runtime: &'a Runtime,
    ) -> Result<Self, CommandError> {
        let streams_max = args.streams.iter().map(|streams| streams.get() as u64).max().unwrap_or(1);
        if args.size < streams_max {
            return Err(CommandError::usage(format!(
                "a --size of {} bytes is too small for {streams_max} connections",
                args.size
            )));
        }
        let (target, random) = (context.client.target(), context.client.random());
        let dir = baseline_dir(args.dir.as_deref(), "--dir", target, context.out);
        check_space(args, &dir, context)?;
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let seed = random.u64();
        let pattern = Pattern::new(seed);
        let baseline = Baseline::start(&BaselineArgs {
            kind: BaselineKind::Large,
            size: args.size,
            seed,
            compressible: false,
            // One thread per core, like `hay server`.
            threads: NonZeroUsize::new(cpus).unwrap_or(NonZeroUsize::MIN),
            writers: NonZeroUsize::MIN,
            dir: Some(dir.clone()),
        })?;
        Ok(Self {
            args,
            context,
            runtime,
            interrupt: Interrupt::listen(runtime),
            authorization: authorization(target)?,
            directory: Directory::new(runtime, &context.client, None)?,
            copy_baseline: CopyBaseline::prepare(&dir, pattern.block(), random)?,
            pattern,
            baseline,
            cpus,
            threads: args.client_threads.map_or((cpus / 2).max(1), NonZeroUsize::get),
            uploads: AtomicU64::new(0),
        })
    }

    fn measure(&self) -> Result<LargeReport, CommandError> {
        let before = self.server_cpu();
        let mut transfers = Vec::new();
        for streams in self.args.streams.iter().map(|streams| streams.get()) {
            for layout in Layout::for_streams(streams) {
                transfers.push(self.measure_uploads(streams, *layout)?);
                transfers.push(self.measure_downloads(streams, *layout)?);
            }
        }
        let peak = self.scrape().and_then(|scrape| scrape.get(names::PEAK_RSS_BYTES));
        Ok(LargeReport {
            size_bytes: self.args.size,
            cpus: self.cpus,
            client_threads: self.threads,
            durability: durability(self.runtime, &self.context.client),
            transfers,
            server: ServerReport {
                cpu_s: cpu_used(self.server_cpu(), before),
                peak_rss_bytes: peak.map(|bytes| bytes as u64),
            },
        })
    }

    /// Measures uploads against one baseline per step (hash, copy, send) and the end-to-end baseline.
    fn measure_uploads(&self, streams: usize, layout: Layout) -> Result<TransferReport, CommandError> {
        let mut cost = ["sha256", "copy", "http", END_TO_END].map(|name| (name, CpuCost::default()));
        let report = self.run_rounds(Direction::Up, streams, layout, &mut cost, |time| {
            let clock = &self.context.clock;
            let client_only = |bytes, rate: f64, before| {
                (rate, CpuCost { bytes, server_s: None, client_s: cpu_used(own_cpu(), before) })
            };
            let before = own_cpu();
            let (bytes, hashed) =
                baseline::hash(self.pattern.block(), time.min(HASH_TIME_MAX), clock.as_ref());
            let hashed = client_only(bytes, hashed, before);
            let before = own_cpu();
            let copied = self.copy_baseline.copy(self.args.size, clock.as_ref())?;
            let copied = client_only(self.args.size, copied, before);
            let (discarded, stored) =
                (self.upload_to_baseline(streams, sink_path)?, self.upload_to_baseline(streams, store_path)?);
            Ok(vec![hashed, copied, discarded, stored])
        })?;
        self.copy_baseline.clear();
        self.runtime
            .block_on(self.load(self.baseline.address()?, Direction::Up, Vec::new()).post(store_path()))?;
        Ok(report)
    }

    /// Measures downloads of the last upload against a bare server that serves from memory.
    fn measure_downloads(&self, streams: usize, layout: Layout) -> Result<TransferReport, CommandError> {
        let mut cost = [("http", CpuCost::default())];
        self.run_rounds(Direction::Down, streams, layout, &mut cost, |_| {
            let part = |(file, bytes)| Part::whole(download_path(file, bytes), file, bytes);
            Ok(vec![self.transfer_baseline(Direction::Down, self.file_sizes(streams).map(part).collect())?])
        })
    }

    /// Runs rounds of a transfer and its baselines. `run` returns each baseline's rate and CPU use, in the
    /// order of `baselines`.
    fn run_rounds(
        &self,
        direction: Direction,
        streams: usize,
        layout: Layout,
        baselines: &mut [(&'static str, CpuCost)],
        mut run: impl FnMut(Duration) -> Result<Vec<(f64, CpuCost)>, CommandError>,
    ) -> Result<TransferReport, CommandError> {
        let names: Vec<_> = baselines.iter().map(|(name, _)| *name).collect();
        let label = match direction {
            Direction::Up => format!("up, {}", layout.describe(streams)),
            Direction::Down => format!("down, {}", layout.describe(streams)),
        };
        let out = self.context.out;
        let alternation = Alternation {
            label: &label,
            baselines: &names,
            time_slice: TIME_SLICE,
            format_rate: render::throughput,
            out,
        };
        let round_results = alternation.run(
            // No operation quota: every time slice transfers the same number of bytes.
            Schedule::new(self.args.rounds, 0),
            |_, _| match direction {
                Direction::Up => self.upload(streams, layout),
                Direction::Down => self.download(streams, layout),
            },
            |time| {
                let results = run(time)?;
                for ((_, total), (_, cost)) in baselines.iter_mut().zip(&results) {
                    *total = total.plus(cost);
                }
                Ok(results.into_iter().map(|(rate, _)| rate).collect())
            },
        )?;
        Ok(TransferReport::new(direction, streams, layout, &round_results, baselines))
    }

    /// Divides the total size into one file per connection. Yields each file's number and size.
    fn file_sizes(&self, streams: usize) -> impl Iterator<Item = (u64, u64)> {
        let ranges = split_ranges(self.args.size, self.args.size.div_ceil(streams as u64));
        (0..).zip(ranges).map(|(file, range)| (file, range.end - range.start))
    }

    /// The URL path of a file in the last upload.
    fn url_path(&self, name: u64) -> String {
        let upload = self.uploads.load(Relaxed);
        format!("/api/nfs/files/{}{upload}/{name}", self.directory.path().encoded())
    }

    /// The number from which [`Pattern`] generates the contents of a file in the last upload.
    fn content_number(&self, name: u64) -> u64 {
        (self.uploads.load(Relaxed) << 32) + name
    }

    fn file_parts(&self, streams: usize) -> Vec<Part> {
        self.file_sizes(streams)
            .map(|(name, bytes)| Part::whole(self.url_path(name), self.content_number(name), bytes))
            .collect()
    }

    fn upload(&self, streams: usize, layout: Layout) -> Result<(Measurement, CpuCost), CommandError> {
        self.uploads.fetch_add(1, Relaxed);
        if layout != Layout::Parts {
            return self.transfer_server(streams, Direction::Up, self.file_parts(streams), None);
        }
        let started = self.context.clock.monotonic();
        let path = self.directory.path().join(&format!("{}/0", self.uploads.load(Relaxed)))?;
        let created = self.context.client.begin_upload(&path, (self.args.size, CHUNK_BYTES), None);
        let upload = format!("/api/nfs/upload/{}", self.runtime.block_on(created)?);
        let chunks = (0..).zip(split_ranges(self.args.size, CHUNK_BYTES));
        let part = |(number, range): (u64, _)| {
            let target = format!("{upload}/chunk/{number}");
            Part { target, file: self.content_number(0), range, is_ranged: true }
        };
        let complete = Some(format!("{upload}/complete"));
        let (mut measurement, cost) =
            self.transfer_server(streams, Direction::Up, chunks.map(part).collect(), complete)?;
        measurement.elapsed = self.context.clock.monotonic() - started;
        Ok((measurement, cost))
    }

    fn download(&self, streams: usize, layout: Layout) -> Result<(Measurement, CpuCost), CommandError> {
        let parts = match layout {
            Layout::File | Layout::Files => self.file_parts(streams),
            Layout::Parts => {
                let ranges =
                    split_ranges(self.args.size, self.args.size.div_ceil(streams as u64)).into_iter();
                let part = |range| Part {
                    target: self.url_path(0),
                    file: self.content_number(0),
                    range,
                    is_ranged: true,
                };
                ranges.map(part).collect()
            }
        };
        self.transfer_server(streams, Direction::Down, parts, None)
    }

    /// Transfers parts to or from the server, then sends a POST to `completion_url` if it is given.
    fn transfer_server(
        &self,
        streams: usize,
        direction: Direction,
        parts: Vec<Part>,
        completion_url: Option<String>,
    ) -> Result<(Measurement, CpuCost), CommandError> {
        let address = server_address(self.context.client.target())?;
        let load = self.load(address, direction, parts);
        let load = Transfers { authorization: self.authorization.clone(), ..load };
        self.transfer(&load, streams, || self.server_cpu(), completion_url)
    }

    fn upload_to_baseline(
        &self,
        streams: usize,
        target: fn() -> String,
    ) -> Result<(f64, CpuCost), CommandError> {
        let part = |(file, bytes)| Part::whole(target(), file, bytes);
        self.transfer_baseline(Direction::Up, self.file_sizes(streams).map(part).collect())
    }

    /// Transfers all parts concurrently to or from the baseline server.
    fn transfer_baseline(
        &self,
        direction: Direction,
        parts: Vec<Part>,
    ) -> Result<(f64, CpuCost), CommandError> {
        let (address, streams) = (self.baseline.address()?, parts.len());
        let load = self.load(address, direction, parts);
        let (measurement, cost) = self.transfer(&load, streams, || self.baseline.cpu_seconds(), None)?;
        Ok((measurement.rate(), cost))
    }

    /// Builds a load for the baseline, with a dummy token of the same length.
    fn load(&self, address: impl Into<Address>, direction: Direction, parts: Vec<Part>) -> Transfers<'_> {
        let authorization = dummy_authorization(&self.authorization);
        Transfers { address: address.into(), authorization, pattern: &self.pattern, direction, parts }
    }

    /// Transfers each part once. In the result, `ops` counts bytes.
    fn transfer(
        &self,
        load: &Transfers<'_>,
        concurrency: usize,
        server_cpu: impl Fn() -> Option<f64>,
        completion_url: Option<String>,
    ) -> Result<(Measurement, CpuCost), CommandError> {
        let count_max = load.parts.len() as u64;
        let limits =
            LoadLimits { from: 0, count_max, time_max: Duration::MAX, concurrency, threads: self.threads };
        let before = (server_cpu(), own_cpu());
        let measurement = load::run(load, limits, self.context.clock.as_ref(), self.interrupt.flag())?;
        self.interrupt.check()?;
        if let Some(target) = completion_url {
            self.runtime.block_on(load.post(target))?;
        }
        let client_s = cpu_used(own_cpu(), before.1);
        let cost = CpuCost { bytes: load.bytes(), server_s: cpu_used(server_cpu(), before.0), client_s };
        Ok((Measurement { ops: cost.bytes, ..measurement }, cost))
    }

    fn scrape(&self) -> Option<Scrape> {
        let text = self.runtime.block_on(self.context.client.metrics()).ok()?;
        Some(Scrape::parse(&text))
    }

    fn server_cpu(&self) -> Option<f64> {
        self.scrape()?.get(names::CPU_SECONDS)
    }
}

fn cpu_used(after: Option<f64>, before: Option<f64>) -> Option<f64> {
    Some(after? - before?)
}

fn own_cpu() -> Option<f64> {
    counters::cpu_seconds(std::process::id())
}

/// Prints how much the run will store, and fails if `dir` has too little free space.
fn check_space(args: &LargeBenchArgs, dir: &Path, context: &Context) -> Result<(), CommandError> {
    let kinds: usize = args.streams.iter().map(|streams| Layout::for_streams(streams.get()).len()).sum();
    let stored = args.size.saturating_mul(u64::from(args.rounds)).saturating_mul(kinds as u64);
    // The copy baseline and the end-to-end baseline each keep one file per round.
    let baselines = args.size.saturating_mul(2 * u64::from(args.rounds));
    context.out.note(format_args!(
        "storing {}, which stays on the server until garbage collection; the baselines use up to {} in {}",
        format_bytes(stored),
        format_bytes(baselines),
        dir.display()
    ));
    let free = RealDisk.space(dir)?.free;
    // The default directory also holds the server's data.
    let needed = baselines.saturating_add(if args.dir.is_none() { stored } else { 0 });
    if free < needed.saturating_add(FREE_SPACE_RESERVE_BYTES) {
        return Err(CommandError::local(format!(
            "{} has {} free, of which {} is reserved; use a smaller --size or fewer --pairs",
            dir.display(),
            format_bytes(free),
            format_bytes(FREE_SPACE_RESERVE_BYTES)
        )));
    }
    Ok(())
}
