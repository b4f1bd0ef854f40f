//! `hay bench`: measures writes and reads against a running server.

use std::net::{SocketAddr, ToSocketAddrs};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hay_command::{Context, Exit, Output, Stop};
use hay_common::clock::SharedClock;
use hay_http_client::Client;
use hay_http_client::config::Target;
use http::HeaderValue;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::alternate::{Alternation, ops};
use super::content::Contents;
use super::directory::Directory;
use super::floor::{Floor, FloorError};
use super::grpc::{CALL_BYTES_MAX, Exchange, GrpcLoad};
use super::http::{Ask, HttpLoad, Reads};
use super::interrupt::Interrupt;
use super::load::{self, Extent, Load, LoadError, Slice};
use super::metrics::{Scrape, names};
use super::pairs::Course;
use super::peer::Peer;
use super::report::{self, CALLS, FloorSums, GRPC, ModeReport, PEER, PerSync, Report, ServerReport, Sums};
use super::stats::add;
use crate::flags::{BenchArgs, FloorArgs, FloorKind, Mode};

/// Objects of at least this size are also compared with a gRPC stream.
const LARGE_BYTES: u64 = 8 << 20;

impl From<LoadError> for Stop {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Connect(..) | LoadError::Broken(_) => {
                Self { exit: Exit::Unreachable, code: "unreachable".into(), message: error.to_string() }
            }
            LoadError::Refused(401 | 403, _) => {
                Self { exit: Exit::Denied, code: "denied".into(), message: error.to_string() }
            }
            other => Self::local(other.to_string()),
        }
    }
}

impl From<FloorError> for Stop {
    fn from(error: FloorError) -> Self {
        Self::local(error.to_string())
    }
}

/// Runs a baseline in a child process of `hay bench`.
pub fn run_floor(args: FloorArgs, clock: SharedClock) -> Result<Exit, Stop> {
    super::floor::play(&args, clock.as_ref())?;
    Ok(Exit::Ok)
}

/// Runs the benchmark and prints the report.
pub fn run(args: BenchArgs, context: Context) -> Result<Exit, Stop> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| Stop::local(format!("threads can't be started: {error}")))?;
    let bench = Bench::new(&args, &context, &runtime, Interrupt::listen(&runtime))?;
    bench.ask_roles()?;
    // Return before the cleanup if this fails, so that an existing directory is never removed.
    bench.directory.make()?;
    let outcome = bench.measure();
    if args.keep {
        context.out.note(format_args!("kept in {}", bench.directory.path().shown()));
    } else {
        bench.directory.remove(context.out);
    }
    let report = outcome?;
    if context.out.json() {
        context.out.value(&report)?;
    } else {
        report.print(context.out)?;
    }
    Ok(Exit::Ok)
}

struct Bench<'a> {
    args: &'a BenchArgs,
    client: &'a Client,
    out: Output,
    clock: SharedClock,
    runtime: &'a Runtime,
    interrupt: Interrupt,
    address: SocketAddr,
    authorization: HeaderValue,
    contents: Contents,
    seed: u64,
    directory: Directory<'a>,
    peer: Option<Peer>,
    floor_dir: PathBuf,
    cpus: usize,
    client_threads: usize,
}

impl<'a> Bench<'a> {
    fn new(
        args: &'a BenchArgs,
        context: &'a Context,
        runtime: &'a Runtime,
        interrupt: Interrupt,
    ) -> Result<Self, Stop> {
        if args.size == 0 {
            return Err(Stop::usage("objects of 0 bytes have no content to store"));
        }
        let target = context.client.target();
        let peer = args.peer.as_deref().map(|url| Peer::new(url, args.peer_pid)).transpose()?;
        let seed = context.client.random().u64();
        let directory = Directory::new(runtime, &context.client, args.prefix.as_deref())?;
        let cpus = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let authorization = authorization(target)?;
        Ok(Self {
            args,
            client: &context.client,
            out: context.out,
            clock: context.clock.clone(),
            runtime,
            interrupt,
            address: address_of(target)?,
            authorization,
            contents: Contents::new(seed, args.size).compressible(args.compressible),
            seed,
            directory,
            peer,
            floor_dir: floor_dir((args.floor_dir.as_deref(), "--floor-dir"), target, context.out),
            cpus,
            client_threads: args.client_threads.map_or((cpus / 2).max(1), NonZeroUsize::get),
        })
    }

    /// Checks that every `--role` process reports its CPU time. A missing one would make the cluster look
    /// cheaper than it is.
    fn ask_roles(&self) -> Result<(), Stop> {
        for role in &self.args.role {
            let named = format!("--role {}={}", role.name, role.operations);
            let told = self.runtime.block_on(self.client.metrics_at(role.operations));
            let told = told.map_err(|error| Stop::from(error).about(&named))?;
            if Scrape::parse(&told).get(names::CPU_SECONDS).is_none() {
                return Err(Stop::usage(format!("{named}: no role of Haystore tells its figures there")));
            }
        }
        Ok(())
    }

    fn measure(&self) -> Result<Report, Stop> {
        let durability = durability(self.runtime, self.client);
        let mut stored = 0;
        let (mut write, mut read) = (None, None);
        let mut cpu_s = None;
        if self.args.mode.contains(&Mode::Write) {
            let (report, sums) = self.measure_writes(&mut stored)?;
            cpu_s = add(cpu_s, sums.cpu_s);
            write = Some(report);
        }
        if self.args.mode.contains(&Mode::Read) {
            self.fill(&mut stored)?;
            let (report, sums) = self.measure_reads(stored)?;
            cpu_s = add(cpu_s, sums.cpu_s);
            read = Some(report);
        }
        let peak =
            self.scrapes().into_iter().next().flatten().and_then(|scrape| scrape.get(names::PEAK_RSS_BYTES));
        Ok(Report {
            write,
            read,
            server: ServerReport { cpu_s, peak_rss_bytes: peak.map(|bytes| bytes as u64) },
            durability,
            size_bytes: self.args.size,
            count: self.args.count.get(),
            concurrency: self.args.concurrency.get(),
            client_threads: self.client_threads,
            cpus: self.cpus,
        })
    }

    fn load(&self, ask: Ask) -> HttpLoad {
        let prefix = self.directory.path().encoded();
        HttpLoad::new(self.address, Some(self.authorization.clone()), &prefix, self.contents.clone(), ask)
    }

    fn floor(&self, kind: FloorKind) -> Result<Floor, Stop> {
        let half = NonZeroUsize::new(self.cpus / 2).unwrap_or(NonZeroUsize::MIN);
        Ok(Floor::start(&FloorArgs {
            kind,
            size: self.args.size,
            seed: self.seed,
            compressible: self.args.compressible,
            threads: half,
            writers: self.args.concurrency,
            dir: Some(self.floor_dir.clone()),
        })?)
    }

    fn http_floor(&self, ask: Ask) -> Result<RunningFloor<'_>, Stop> {
        let floor = self.floor(FloorKind::Http)?;
        let prefix = self.directory.path().encoded();
        let load = HttpLoad::new(
            floor.address()?,
            Some(of_same_length(&self.authorization)),
            &prefix,
            self.contents.clone(),
            ask,
        );
        Ok(RunningFloor::Http(floor, load))
    }

    fn measure_writes(&self, stored: &mut u64) -> Result<(ModeReport, Sums), Stop> {
        let mut floors = vec![self.http_floor(Ask::Write)?, RunningFloor::Sync(self.floor(FloorKind::Sync)?)];
        floors.extend(self.grpc_floor(Exchange::WriteCalls, Exchange::WriteStream)?);
        let peer = self.peer.as_ref();
        floors.extend(peer.map(|peer| RunningFloor::Peer(peer, peer.writes(self.contents.clone()))));
        self.run_pairs("write", &self.load(Ask::Write), &mut floors, stored)
    }

    fn measure_reads(&self, stored: u64) -> Result<(ModeReport, Sums), Stop> {
        let mut floors = vec![self.http_floor(Ask::Read(Reads::First))?];
        floors.extend(self.grpc_floor(Exchange::ReadCalls, Exchange::ReadStream)?);
        let peer = self.peer.as_ref();
        floors
            .extend(peer.map(|peer| RunningFloor::Peer(peer, peer.reads(self.contents.clone(), self.seed))));
        let work = self.load(Ask::Read(Reads::Stored { stored, seed: self.seed }));
        self.run_pairs("read", &work, &mut floors, &mut 0)
    }

    /// Starts the gRPC baseline that mimics Haystore's internal calls. Returns `None` for intermediate sizes,
    /// where neither pattern applies.
    fn grpc_floor(&self, small: Exchange, large: Exchange) -> Result<Option<RunningFloor<'_>>, Stop> {
        let (name, exchange) = match self.args.size {
            ..=CALL_BYTES_MAX => (CALLS, small),
            LARGE_BYTES.. => (GRPC, large),
            _ => return Ok(None),
        };
        let floor = self.floor(FloorKind::Grpc)?;
        let load = GrpcLoad::new(floor.address()?, self.contents.clone(), exchange);
        Ok(Some(RunningFloor::Grpc(name, floor, load)))
    }

    /// Writes any objects that the read benchmark still needs.
    fn fill(&self, stored: &mut u64) -> Result<(), Stop> {
        let missing = self.args.count.get().saturating_sub(*stored);
        if missing > 0 {
            self.out.note(format_args!("storing {missing} objects to read"));
            let slice = self.slice(&self.load(Ask::Write), *stored, missing, Duration::MAX)?;
            *stored += slice.ops;
        }
        let Some(peer) = &self.peer else { return Ok(()) };
        let missing = self.args.count.get().saturating_sub(peer.next());
        if missing > 0 {
            let slice =
                self.slice(&peer.writes(self.contents.clone()), peer.next(), missing, Duration::MAX)?;
            peer.done(slice.ops);
        }
        Ok(())
    }

    fn run_pairs(
        &self,
        what: &str,
        work: &HttpLoad,
        floors: &mut [RunningFloor<'_>],
        from: &mut u64,
    ) -> Result<(ModeReport, Sums), Stop> {
        // With fewer operations than workers, some would idle, while the baselines would use all of theirs.
        let enough = u64::from(self.args.pairing.pairs) * self.args.concurrency.get() as u64;
        let course = Course::new(self.args.pairing.pairs, self.args.count.get().max(enough));
        let names: Vec<_> = floors.iter().map(RunningFloor::name).collect();
        let mut floor_sums: Vec<_> = names.iter().copied().map(FloorSums::new).collect();
        let slice = self.args.pairing.slice;
        let alternation = Alternation { what, floors: &names, slice, shown: ops, out: self.out };
        let kept = alternation.run(
            course,
            |quota, time| {
                let (slice, sums) = self.work_slice(work, *from, quota, time)?;
                *from += slice.ops;
                Ok((slice, sums))
            },
            |time| self.run_floors(floors, time, &mut floor_sums),
        )?;
        let sums = kept.told.iter().fold(Sums::default(), Sums::with);
        let mut report = report::mode_report(self.args.size, &kept, &sums, &floor_sums);
        if !self.args.role.is_empty() {
            let others = self.args.role.iter().map(|role| role.name.as_str());
            report.roles = report::role_reports(std::iter::once("gateway").chain(others), &sums);
        }
        Ok((report, sums))
    }

    /// Runs a slice of the workload, scraping the server's metrics before and after.
    fn work_slice(
        &self,
        work: &HttpLoad,
        from: u64,
        quota: u64,
        time: Duration,
    ) -> Result<(Slice, Sums), Stop> {
        let before = self.scrapes();
        let slice = self.slice(work, from, quota, time)?;
        let mut sums = Sums { ops: slice.ops, seconds: slice.elapsed.as_secs_f64(), ..Sums::default() };
        for (before, after) in before.iter().zip(&self.scrapes()) {
            let (Some(before), Some(after)) = (before, after) else {
                sums.roles.push(None);
                continue;
            };
            let since = |name| after.since(before, name);
            sums.roles.push(since(names::CPU_SECONDS));
            sums.cpu_s = add(sums.cpu_s, since(names::CPU_SECONDS));
            let log = PerSync::new(since(names::COMMANDS), since(names::LOG_BYTES), since(names::LOG_SYNCS));
            sums.log = PerSync::add(sums.log, log);
            let volumes =
                PerSync::new(since(names::APPENDS), since(names::APPEND_BYTES), since(names::APPEND_SYNCS));
            sums.volumes = PerSync::add(sums.volumes, volumes);
        }
        Ok((slice, sums))
    }

    fn slice<L: Load>(&self, load: &L, from: u64, count_max: u64, time_max: Duration) -> Result<Slice, Stop> {
        let extent = Extent {
            from,
            count_max,
            time_max,
            concurrency: self.args.concurrency.get(),
            threads: self.client_threads,
        };
        let slice = load::run(load, extent, self.clock.as_ref(), self.interrupt.flag())?;
        self.interrupt.check()?;
        Ok(slice)
    }

    fn run_floors(
        &self,
        floors: &mut [RunningFloor<'_>],
        time: Duration,
        sums: &mut [FloorSums],
    ) -> Result<Vec<f64>, Stop> {
        let mut rates = Vec::with_capacity(floors.len());
        for (floor, sums) in floors.iter_mut().zip(sums) {
            let before = floor.cpu_seconds();
            let (ops, rate) = self.run_floor(floor, time, sums)?;
            let used = floor.cpu_seconds().zip(before).map(|(after, before)| after - before);
            sums.ops += ops;
            sums.cpu_s = add(sums.cpu_s, used);
            rates.push(rate);
        }
        Ok(rates)
    }

    fn run_floor(
        &self,
        floor: &mut RunningFloor<'_>,
        time: Duration,
        sums: &mut FloorSums,
    ) -> Result<(u64, f64), Stop> {
        Ok(match floor {
            RunningFloor::Http(_, load) => {
                let slice = self.slice(load, 0, u64::MAX, time)?;
                (slice.ops, slice.rate())
            }
            RunningFloor::Grpc(_, _, load) => {
                let slice = self.slice(load, 0, u64::MAX, time)?;
                (slice.ops, slice.rate())
            }
            RunningFloor::Peer(peer, load) => {
                let slice = self.slice(load, peer.next(), u64::MAX, time)?;
                peer.done(slice.ops);
                sums.note_latency(&slice.latency)?;
                (slice.ops, slice.rate())
            }
            RunningFloor::Sync(floor) => {
                let slice = floor.run(time)?;
                (slice.ops, slice.ops as f64 * 1e9 / (slice.elapsed_ns as f64).max(1.0))
            }
        })
    }

    /// Scrapes the metrics of the server and of each `--role` process.
    fn scrapes(&self) -> Vec<Option<Scrape>> {
        let parse = |text: Result<String, _>| text.ok().map(|text: String| Scrape::parse(&text));
        self.runtime.block_on(async {
            let mut scrapes = vec![parse(self.client.metrics().await)];
            for role in &self.args.role {
                scrapes.push(parse(self.client.metrics_at(role.operations).await));
            }
            scrapes
        })
    }
}

/// A running baseline and the load to send it.
enum RunningFloor<'a> {
    Http(Floor, HttpLoad),
    Grpc(&'static str, Floor, GrpcLoad),
    Sync(Floor),
    Peer(&'a Peer, HttpLoad),
}

impl RunningFloor<'_> {
    fn name(&self) -> &'static str {
        match self {
            Self::Http(..) => "http",
            Self::Grpc(name, ..) => name,
            Self::Sync(_) => "sync",
            Self::Peer(..) => PEER,
        }
    }

    fn cpu_seconds(&self) -> Option<f64> {
        match self {
            Self::Http(floor, _) | Self::Grpc(_, floor, _) | Self::Sync(floor) => floor.cpu_seconds(),
            Self::Peer(peer, _) => peer.cpu_seconds(),
        }
    }
}

pub(super) fn authorization(target: &Target) -> Result<HeaderValue, Stop> {
    HeaderValue::try_from(format!("Bearer {}", target.token.reveal()))
        .map_err(|_| Stop::usage("the token holds characters that no token has"))
}

/// Returns a dummy header of the same length, so that baselines never see the token.
pub(super) fn of_same_length(authorization: &HeaderValue) -> HeaderValue {
    let same = "x".repeat(authorization.len());
    HeaderValue::try_from(same).unwrap_or(HeaderValue::from_static("x"))
}

pub(super) fn address_of(target: &Target) -> Result<SocketAddr, Stop> {
    let [server] = target.servers.as_slice() else {
        return Err(Stop::usage("bench measures one server: name one of them with --server"));
    };
    address_at(server)
}

/// Resolves an `http://` URL to a socket address.
pub(super) fn address_at(server: &str) -> Result<SocketAddr, Stop> {
    let unusable = || Stop::usage(format!("bench needs a server at http://HOST:PORT, not {server}"));
    let url = reqwest::Url::parse(server).map_err(|_| unusable())?;
    if url.scheme() != "http" {
        return Err(unusable());
    }
    let host = url.host_str().ok_or_else(unusable)?.trim_matches(['[', ']']).to_owned();
    let port = url.port_or_known_default().ok_or_else(unusable)?;
    let mut addresses = (host.as_str(), port)
        .to_socket_addrs()
        .map_err(|error| Stop { exit: Exit::Unreachable, ..Stop::local(format!("{host}: {error}")) })?;
    addresses.next().ok_or_else(unusable)
}

/// Returns `named`, or else the directory of the credentials file, which holds the server's data. `flag`
/// is the option that sets `named`.
pub(super) fn floor_dir((named, flag): (Option<&Path>, &str), target: &Target, out: Output) -> PathBuf {
    if let Some(dir) = named {
        return dir.to_owned();
    }
    let beside = target.credentials.as_deref().and_then(Path::parent);
    match beside.filter(|dir| !dir.as_os_str().is_empty()) {
        Some(dir) => dir.to_owned(),
        None => {
            out.note(format_args!(
                "hay: the sync floor runs in the current directory; {flag} names the server's disk"
            ));
            PathBuf::from(".")
        }
    }
}

/// Reads the server's durability setting from the cluster status.
pub(super) fn durability(runtime: &Runtime, client: &Client) -> String {
    let status = runtime.block_on(client.cluster()).ok();
    status.and_then(|status| find_durability(&status)).unwrap_or_else(|| "unknown".to_owned())
}

/// Finds a `durability` field at any depth.
fn find_durability(value: &Value) -> Option<String> {
    match value {
        Value::Object(fields) => match fields.get("durability") {
            Some(Value::String(text)) if !text.is_empty() => Some(text.clone()),
            _ => fields.values().find_map(find_durability),
        },
        Value::Array(items) => items.iter().find_map(find_durability),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
