//! `hay bench large`: uploads and downloads large files over one and several connections, alternating with
//! baselines that use no store.

mod floor;
mod pattern;
mod report;
mod transfer;

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use hay_command::{Context, Exit, Stop};
use hay_common::disk::{Disk, RealDisk};
use hay_common::limits::{CHUNK_BYTES_MAX, FREE_SPACE_RESERVE_BYTES};
use hay_common::units::show_bytes;
use http::HeaderValue;
use serde::Serialize;
use tokio::runtime::Runtime;

use super::alternate::Alternation;
use super::directory::Directory;
use super::floor::Floor;
use super::interrupt::Interrupt;
use super::load::{self, Extent, Slice};
use super::metrics::{Scrape, names};
use super::pairs::Course;
use super::procfs;
use super::report::ServerReport;
use super::run::{address_of, authorization, durability, floor_dir, of_same_length};
use crate::flags::{FloorArgs, FloorKind, LargeBenchArgs};
pub use floor::serve;
use floor::{Copies, keep, sink, source};
use pattern::Pattern;
use report::{LOOP, LargeReport, Spent, TransferReport, rate};
use transfer::{Part, Transfers, Way, cut};

/// Chunk size of a parallel upload, as in `hay put`.
const CHUNK_BYTES: u64 = CHUNK_BYTES_MAX as u64;
/// Time limit for the hashing baseline. A longer run gives the same rate.
const HASH_TIME_MAX: Duration = Duration::from_secs(1);
/// Nominal slice length. Transfers run to completion regardless, and their baselines move as many bytes.
const SLICE: Duration = Duration::from_secs(5);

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
    fn of(streams: usize) -> &'static [Self] {
        if streams == 1 { &[Self::File] } else { &[Self::Files, Self::Parts] }
    }

    fn shown(self, streams: usize) -> String {
        match self {
            Self::File => "one file".to_owned(),
            Self::Files => format!("{streams} files at once"),
            Self::Parts => format!("one file in {streams} streams"),
        }
    }
}

/// Runs the benchmark and prints the report.
pub fn run(args: &LargeBenchArgs, context: &Context) -> Result<Exit, Stop> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| Stop::local(format!("threads can't be started: {error}")))?;
    let bench = Large::new(args, context, &runtime)?;
    bench.directory.make()?;
    let outcome = bench.measure();
    bench.directory.remove(context.out);
    let report = outcome?;
    if context.out.json() {
        context.out.value(&report)?;
    } else {
        report.print(context.out)?;
    }
    Ok(Exit::Ok)
}

struct Large<'a> {
    args: &'a LargeBenchArgs,
    context: &'a Context,
    runtime: &'a Runtime,
    interrupt: Interrupt,
    authorization: HeaderValue,
    directory: Directory<'a>,
    pattern: Pattern,
    floor: Floor,
    copies: Copies,
    cpus: usize,
    threads: usize,
    /// Number of uploads so far, used to give each upload different files.
    uploads: AtomicU64,
}

impl<'a> Large<'a> {
    fn new(args: &'a LargeBenchArgs, context: &'a Context, runtime: &'a Runtime) -> Result<Self, Stop> {
        let most = args.streams.iter().map(|streams| streams.get() as u64).max().unwrap_or(1);
        if args.size < most {
            return Err(Stop::usage(format!("{} bytes are too few for {most} connections", args.size)));
        }
        let (target, random) = (context.client.target(), context.client.random());
        let dir = floor_dir((args.dir.as_deref(), "--dir"), target, context.out);
        has_room(args, &dir, context)?;
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let seed = random.u64();
        let pattern = Pattern::new(seed);
        let floor = Floor::start(&FloorArgs {
            kind: FloorKind::Large,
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
            copies: Copies::prepare(&dir, pattern.run(), random)?,
            pattern,
            floor,
            cpus,
            threads: args.client_threads.map_or((cpus / 2).max(1), NonZeroUsize::get),
            uploads: AtomicU64::new(0),
        })
    }

    fn measure(&self) -> Result<LargeReport, Stop> {
        let before = self.server_cpu();
        let mut transfers = Vec::new();
        for streams in self.args.streams.iter().map(|streams| streams.get()) {
            for layout in Layout::of(streams) {
                transfers.push(self.up(streams, *layout)?);
                transfers.push(self.down(streams, *layout)?);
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
                cpu_s: since(self.server_cpu(), before),
                peak_rss_bytes: peak.map(|bytes| bytes as u64),
            },
        })
    }

    /// Measures uploads against the baselines for each of their steps.
    fn up(&self, streams: usize, layout: Layout) -> Result<TransferReport, Stop> {
        let mut spent = ["sha256", "copy", "http", LOOP].map(|name| (name, Spent::default()));
        let report = self.pairs((Way::Up, streams, layout), &mut spent, |time| {
            let clock = &self.context.clock;
            let own = |bytes, rate: f64, before| {
                (rate, Spent { bytes, server_s: None, client_s: since(own_cpu(), before) })
            };
            let before = own_cpu();
            let (bytes, hashed) = floor::hash(self.pattern.run(), time.min(HASH_TIME_MAX), clock.as_ref());
            let hashed = own(bytes, hashed, before);
            let before = own_cpu();
            let copied = self.copies.copy(self.args.size, clock.as_ref())?;
            let copied = own(self.args.size, copied, before);
            let (sunk, kept) = (self.to_floor(streams, sink)?, self.to_floor(streams, keep)?);
            Ok(vec![hashed, copied, sunk, kept])
        })?;
        self.copies.forget();
        self.runtime.block_on(self.load(self.floor.address()?, Way::Up, Vec::new()).post(keep()))?;
        Ok(report)
    }

    /// Measures downloads of the last upload against a bare server that serves from memory.
    fn down(&self, streams: usize, layout: Layout) -> Result<TransferReport, Stop> {
        let mut spent = [("http", Spent::default())];
        self.pairs((Way::Down, streams, layout), &mut spent, |_| {
            let whole = |(file, bytes)| Part::whole(source(file, bytes), file, bytes);
            Ok(vec![self.at_floor(Way::Down, self.shares(streams).map(whole).collect())?])
        })
    }

    /// Runs pairs of a transfer and its baselines. `run` returns each baseline's rate and CPU use, in the
    /// order of `floors`.
    fn pairs(
        &self,
        (way, streams, layout): (Way, usize, Layout),
        floors: &mut [(&'static str, Spent)],
        mut run: impl FnMut(Duration) -> Result<Vec<(f64, Spent)>, Stop>,
    ) -> Result<TransferReport, Stop> {
        let names: Vec<_> = floors.iter().map(|(name, _)| *name).collect();
        let what = match way {
            Way::Up => format!("up, {}", layout.shown(streams)),
            Way::Down => format!("down, {}", layout.shown(streams)),
        };
        let out = self.context.out;
        let alternation = Alternation { what: &what, floors: &names, slice: SLICE, shown: rate, out };
        let kept = alternation.run(
            // No operation quota: every slice transfers the same number of bytes.
            Course::new(self.args.pairs, 0),
            |_, _| match way {
                Way::Up => self.upload(streams, layout),
                Way::Down => self.download(streams, layout),
            },
            |time| {
                let ran = run(time)?;
                for ((_, so_far), (_, spent)) in floors.iter_mut().zip(&ran) {
                    *so_far = so_far.with(spent);
                }
                Ok(ran.into_iter().map(|(rate, _)| rate).collect())
            },
        )?;
        Ok(TransferReport::new((way, streams, layout), &kept, floors))
    }

    /// Divides the total size into one file per connection. Yields each file's number and size.
    fn shares(&self, streams: usize) -> impl Iterator<Item = (u64, u64)> {
        let shares = cut(self.args.size, self.args.size.div_ceil(streams as u64));
        (0..).zip(shares).map(|(file, share)| (file, share.end - share.start))
    }

    /// The URL path of a file in the last upload.
    fn target(&self, name: u64) -> String {
        let upload = self.uploads.load(Relaxed);
        format!("/api/nfs/files/{}{upload}/{name}", self.directory.path().encoded())
    }

    /// The pattern number of a file in the last upload.
    fn file(&self, name: u64) -> u64 {
        (self.uploads.load(Relaxed) << 32) + name
    }

    fn whole_files(&self, streams: usize) -> Vec<Part> {
        self.shares(streams)
            .map(|(name, bytes)| Part::whole(self.target(name), self.file(name), bytes))
            .collect()
    }

    fn upload(&self, streams: usize, layout: Layout) -> Result<(Slice, Spent), Stop> {
        self.uploads.fetch_add(1, Relaxed);
        if layout != Layout::Parts {
            return self.at_server(streams, Way::Up, self.whole_files(streams), None);
        }
        let started = self.context.clock.monotonic();
        let path = self.directory.path().join(&format!("{}/0", self.uploads.load(Relaxed)))?;
        let begun = self.context.client.begin_upload(&path, (self.args.size, CHUNK_BYTES), None);
        let upload = format!("/api/nfs/upload/{}", self.runtime.block_on(begun)?);
        let chunks = (0..).zip(cut(self.args.size, CHUNK_BYTES));
        let part = |(number, range): (u64, _)| {
            let target = format!("{upload}/chunk/{number}");
            Part { target, file: self.file(0), range, is_ranged: true }
        };
        let complete = Some(format!("{upload}/complete"));
        let (mut slice, spent) = self.at_server(streams, Way::Up, chunks.map(part).collect(), complete)?;
        slice.elapsed = self.context.clock.monotonic() - started;
        Ok((slice, spent))
    }

    fn download(&self, streams: usize, layout: Layout) -> Result<(Slice, Spent), Stop> {
        let parts = match layout {
            Layout::File | Layout::Files => self.whole_files(streams),
            Layout::Parts => {
                let ranges = cut(self.args.size, self.args.size.div_ceil(streams as u64)).into_iter();
                let part =
                    |range| Part { target: self.target(0), file: self.file(0), range, is_ranged: true };
                ranges.map(part).collect()
            }
        };
        self.at_server(streams, Way::Down, parts, None)
    }

    /// Transfers parts to or from the server, then sends a POST to `afterwards` if it is given.
    fn at_server(
        &self,
        streams: usize,
        way: Way,
        parts: Vec<Part>,
        afterwards: Option<String>,
    ) -> Result<(Slice, Spent), Stop> {
        let address = address_of(self.context.client.target())?;
        let load = self.load(address, way, parts);
        let load = Transfers { authorization: self.authorization.clone(), ..load };
        self.transfer(&load, streams, || self.server_cpu(), afterwards)
    }

    fn to_floor(&self, streams: usize, target: fn() -> String) -> Result<(f64, Spent), Stop> {
        let part = |(file, bytes)| Part::whole(target(), file, bytes);
        self.at_floor(Way::Up, self.shares(streams).map(part).collect())
    }

    /// Transfers all parts concurrently to or from the baseline server.
    fn at_floor(&self, way: Way, parts: Vec<Part>) -> Result<(f64, Spent), Stop> {
        let (address, streams) = (self.floor.address()?, parts.len());
        let load = self.load(address, way, parts);
        let (slice, spent) = self.transfer(&load, streams, || self.floor.cpu_seconds(), None)?;
        Ok((slice.rate(), spent))
    }

    /// Builds a load for the baseline, with a dummy token of the same length.
    fn load(&self, address: SocketAddr, way: Way, parts: Vec<Part>) -> Transfers<'_> {
        let authorization = of_same_length(&self.authorization);
        Transfers { address, authorization, pattern: &self.pattern, way, parts }
    }

    /// Transfers each part once. The slice's `ops` counts bytes.
    fn transfer(
        &self,
        load: &Transfers<'_>,
        concurrency: usize,
        server_cpu: impl Fn() -> Option<f64>,
        afterwards: Option<String>,
    ) -> Result<(Slice, Spent), Stop> {
        let count_max = load.parts.len() as u64;
        let extent =
            Extent { from: 0, count_max, time_max: Duration::MAX, concurrency, threads: self.threads };
        let before = (server_cpu(), own_cpu());
        let slice = load::run(load, extent, self.context.clock.as_ref(), self.interrupt.flag())?;
        self.interrupt.check()?;
        if let Some(target) = afterwards {
            self.runtime.block_on(load.post(target))?;
        }
        let client_s = since(own_cpu(), before.1);
        let spent = Spent { bytes: load.bytes(), server_s: since(server_cpu(), before.0), client_s };
        Ok((Slice { ops: spent.bytes, ..slice }, spent))
    }

    fn scrape(&self) -> Option<Scrape> {
        let told = self.runtime.block_on(self.context.client.metrics()).ok()?;
        Some(Scrape::parse(&told))
    }

    fn server_cpu(&self) -> Option<f64> {
        self.scrape()?.get(names::CPU_SECONDS)
    }
}

fn since(after: Option<f64>, before: Option<f64>) -> Option<f64> {
    Some(after? - before?)
}

fn own_cpu() -> Option<f64> {
    procfs::cpu_seconds(std::process::id())
}

/// Prints how much the run will store, and fails if `dir` has too little free space.
fn has_room(args: &LargeBenchArgs, dir: &Path, context: &Context) -> Result<(), Stop> {
    let kinds: usize = args.streams.iter().map(|streams| Layout::of(streams.get()).len()).sum();
    let stored = args.size.saturating_mul(u64::from(args.pairs)).saturating_mul(kinds as u64);
    // The copy baseline and the loop baseline each keep one file per pair.
    let floors = args.size.saturating_mul(2 * u64::from(args.pairs));
    context.out.note(format_args!(
        "{} are stored, and stay on the server's disks until it has collected them; up to {} more in {} at a time",
        show_bytes(stored),
        show_bytes(floors),
        dir.display()
    ));
    let free = RealDisk.space(dir)?.free;
    // The default directory also holds the server's data.
    let wanted = floors.saturating_add(if args.dir.is_none() { stored } else { 0 });
    if free < wanted.saturating_add(FREE_SPACE_RESERVE_BYTES) {
        return Err(Stop::local(format!(
            "{} has {} free, and {} of them must stay so: take a smaller --size, or fewer --pairs",
            dir.display(),
            show_bytes(free),
            show_bytes(FREE_SPACE_RESERVE_BYTES)
        )));
    }
    Ok(())
}
