//! `hay bench`: measures writes and reads against a running server.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use hay_command::{CommandError, Context, Exit, Output};
use hay_common::clock::SharedClock;
use hay_http_client::Client;
use http::HeaderValue;
use tokio::runtime::Runtime;

use super::alternate::{Alternation, format_ops_rate};
use super::baseline::{Baseline, BaselineError};
use super::connection::Address;
use super::content::Contents;
use super::directory::Directory;
use super::grpc::{CALL_BYTES_MAX, Exchange, GrpcLoad};
use super::http::{HttpLoad, Operation, Reads};
use super::interrupt::Interrupt;
use super::load::{self, Load, LoadError, LoadLimits, Measurement};
use super::metrics::{Scrape, names};
use super::peer::Peer;
use super::report::{
    self, BaselineTotals, GRPC_CALLS, GRPC_STREAM, ModeReport, PEER, PerSync, Report, ServerReport, Totals,
};
use super::schedule::Schedule;
use super::stats::add;
use super::target::{authorization, baseline_dir, dummy_authorization, durability, server_address};
use crate::flags::{BaselineArgs, BaselineKind, BenchArgs, Mode};
use crate::render;

/// Objects of at least this size are also compared with a gRPC stream.
const LARGE_BYTES: u64 = 8 << 20;

impl From<LoadError> for CommandError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Connect(..) | LoadError::ConnectionLost(_) => {
                Self { exit: Exit::Unreachable, code: "unreachable".into(), message: error.to_string() }
            }
            LoadError::Refused(401 | 403, _) => {
                Self { exit: Exit::Denied, code: "denied".into(), message: error.to_string() }
            }
            other => Self::local(other.to_string()),
        }
    }
}

impl From<BaselineError> for CommandError {
    fn from(error: BaselineError) -> Self {
        Self::local(error.to_string())
    }
}

/// Runs a baseline in a child process of `hay bench`.
pub fn run_baseline(args: BaselineArgs, clock: SharedClock) -> Result<Exit, CommandError> {
    super::baseline_child::run_child(&args, clock.as_ref())?;
    Ok(Exit::Ok)
}

/// Runs the benchmark and prints the report.
pub fn run(args: BenchArgs, context: Context) -> Result<Exit, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(|error| CommandError::local(format!("cannot start the async runtime: {error}")))?;
    let bench = Bench::new(&args, &context, &runtime, Interrupt::listen(&runtime))?;
    bench.check_roles()?;
    // Return before the cleanup if this fails, so that an existing directory is never removed.
    bench.directory.create()?;
    let outcome = bench.measure();
    if args.keep {
        context.out.note(format_args!("files kept in {}", bench.directory.path().display()));
    } else {
        bench.directory.remove(context.out);
    }
    render::print(context.out, &outcome?)
}

struct Bench<'a> {
    args: &'a BenchArgs,
    client: &'a Client,
    out: Output,
    clock: SharedClock,
    runtime: &'a Runtime,
    interrupt: Interrupt,
    address: Address,
    authorization: HeaderValue,
    contents: Contents,
    seed: u64,
    directory: Directory<'a>,
    peer: Option<Peer>,
    baseline_dir: PathBuf,
    cpus: usize,
    client_threads: usize,
}

impl<'a> Bench<'a> {
    fn new(
        args: &'a BenchArgs,
        context: &'a Context,
        runtime: &'a Runtime,
        interrupt: Interrupt,
    ) -> Result<Self, CommandError> {
        if args.size == 0 {
            return Err(CommandError::usage("--size must be greater than 0"));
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
            address: server_address(target)?,
            authorization,
            contents: Contents::new(seed, args.size).compressible(args.compressible),
            seed,
            directory,
            peer,
            baseline_dir: baseline_dir(args.baseline_dir.as_deref(), "--baseline-dir", target, context.out),
            cpus,
            client_threads: args.client_threads.map_or((cpus / 2).max(1), NonZeroUsize::get),
        })
    }

    /// Checks that every `--role` process reports its CPU time. A missing one would make the cluster look
    /// cheaper than it is.
    fn check_roles(&self) -> Result<(), CommandError> {
        for role in &self.args.role {
            let description = format!("--role {}={}", role.name, role.operations);
            let metrics = self.runtime.block_on(self.client.metrics_at(role.operations));
            let metrics = metrics.map_err(|error| CommandError::from(error).about(&description))?;
            if Scrape::parse(&metrics).get(names::CPU_SECONDS).is_none() {
                return Err(CommandError::usage(format!(
                    "{description}: no Haystore metrics at that address; use the process's --operations address"
                )));
            }
        }
        Ok(())
    }

    fn measure(&self) -> Result<Report, CommandError> {
        let durability = durability(self.runtime, self.client);
        let mut stored = 0;
        let (mut write, mut read) = (None, None);
        let mut cpu_s = None;
        if self.args.mode.contains(&Mode::Write) {
            let (report, totals) = self.measure_writes(&mut stored)?;
            cpu_s = add(cpu_s, totals.cpu_s);
            write = Some(report);
        }
        if self.args.mode.contains(&Mode::Read) {
            self.fill(&mut stored)?;
            let (report, totals) = self.measure_reads(stored)?;
            cpu_s = add(cpu_s, totals.cpu_s);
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

    fn load(&self, operation: Operation) -> HttpLoad {
        let prefix = self.directory.path().encoded();
        HttpLoad::new(
            self.address.clone(),
            Some(self.authorization.clone()),
            &prefix,
            self.contents.clone(),
            operation,
        )
    }

    fn baseline(&self, kind: BaselineKind) -> Result<Baseline, CommandError> {
        let baseline_threads = NonZeroUsize::new(self.cpus / 2).unwrap_or(NonZeroUsize::MIN);
        Ok(Baseline::start(&BaselineArgs {
            kind,
            size: self.args.size,
            seed: self.seed,
            compressible: self.args.compressible,
            threads: baseline_threads,
            writers: self.args.concurrency,
            dir: Some(self.baseline_dir.clone()),
        })?)
    }

    fn http_baseline(&self, operation: Operation) -> Result<RunningBaseline<'_>, CommandError> {
        let baseline = self.baseline(BaselineKind::Http)?;
        let prefix = self.directory.path().encoded();
        let load = HttpLoad::new(
            baseline.address()?,
            Some(dummy_authorization(&self.authorization)),
            &prefix,
            self.contents.clone(),
            operation,
        );
        Ok(RunningBaseline::Http(baseline, load))
    }

    fn measure_writes(&self, stored: &mut u64) -> Result<(ModeReport, Totals), CommandError> {
        let mut baselines = vec![
            self.http_baseline(Operation::Write)?,
            RunningBaseline::Sync(self.baseline(BaselineKind::Sync)?),
        ];
        baselines.extend(self.grpc_baseline(Exchange::WriteCalls, Exchange::WriteStream)?);
        let peer = self.peer.as_ref();
        baselines.extend(peer.map(|peer| RunningBaseline::Peer(peer, peer.writes(self.contents.clone()))));
        self.run_rounds("write", &self.load(Operation::Write), &mut baselines, stored)
    }

    fn measure_reads(&self, stored: u64) -> Result<(ModeReport, Totals), CommandError> {
        let mut baselines = vec![self.http_baseline(Operation::Read(Reads::First))?];
        baselines.extend(self.grpc_baseline(Exchange::ReadCalls, Exchange::ReadStream)?);
        let peer = self.peer.as_ref();
        baselines.extend(
            peer.map(|peer| RunningBaseline::Peer(peer, peer.reads(self.contents.clone(), self.seed))),
        );
        let workload = self.load(Operation::Read(Reads::Random { object_count: stored, seed: self.seed }));
        self.run_rounds("read", &workload, &mut baselines, &mut 0)
    }

    /// Starts the gRPC baseline that mimics Haystore's internal calls. Returns `None` for intermediate sizes,
    /// where neither pattern applies.
    fn grpc_baseline(
        &self,
        small: Exchange,
        large: Exchange,
    ) -> Result<Option<RunningBaseline<'_>>, CommandError> {
        let (name, exchange) = match self.args.size {
            ..=CALL_BYTES_MAX => (GRPC_CALLS, small),
            LARGE_BYTES.. => (GRPC_STREAM, large),
            _ => return Ok(None),
        };
        let baseline = self.baseline(BaselineKind::Grpc)?;
        let load = GrpcLoad::new(baseline.address()?, self.contents.clone(), exchange);
        Ok(Some(RunningBaseline::Grpc(name, baseline, load)))
    }

    /// Writes any objects that the read benchmark still needs.
    fn fill(&self, stored: &mut u64) -> Result<(), CommandError> {
        let missing = self.args.count.get().saturating_sub(*stored);
        if missing > 0 {
            self.out.note(format_args!("storing {missing} objects to read"));
            let measurement = self.run_load(&self.load(Operation::Write), *stored, missing, Duration::MAX)?;
            *stored += measurement.ops;
        }
        let Some(peer) = &self.peer else { return Ok(()) };
        let missing = self.args.count.get().saturating_sub(peer.next());
        if missing > 0 {
            let measurement =
                self.run_load(&peer.writes(self.contents.clone()), peer.next(), missing, Duration::MAX)?;
            peer.advance(measurement.ops);
        }
        Ok(())
    }

    fn run_rounds(
        &self,
        label: &str,
        workload: &HttpLoad,
        baselines: &mut [RunningBaseline<'_>],
        from: &mut u64,
    ) -> Result<(ModeReport, Totals), CommandError> {
        // With fewer operations than workers, some would idle, while the baselines would use all of theirs.
        let ops_min = u64::from(self.args.schedule_args.rounds) * self.args.concurrency.get() as u64;
        let schedule = Schedule::new(self.args.schedule_args.rounds, self.args.count.get().max(ops_min));
        let names: Vec<_> = baselines.iter().map(RunningBaseline::name).collect();
        let mut baseline_totals: Vec<_> = names.iter().copied().map(BaselineTotals::new).collect();
        let time_slice = self.args.schedule_args.time_slice;
        let alternation =
            Alternation { label, baselines: &names, time_slice, format_rate: format_ops_rate, out: self.out };
        let round_results = alternation.run(
            schedule,
            |quota, time| {
                let (measurement, totals) = self.measure_workload(workload, *from, quota, time)?;
                *from += measurement.ops;
                Ok((measurement, totals))
            },
            |time| self.run_baselines(baselines, time, &mut baseline_totals),
        )?;
        let totals = round_results.resource_usage.iter().fold(Totals::default(), Totals::plus);
        let mut report = report::mode_report(self.args.size, &round_results, &totals, &baseline_totals);
        if !self.args.role.is_empty() {
            let others = self.args.role.iter().map(|role| role.name.as_str());
            report.roles = report::role_reports(std::iter::once("gateway").chain(others), &totals);
        }
        Ok((report, totals))
    }

    /// Runs a time slice of the workload, scraping the server's metrics before and after.
    fn measure_workload(
        &self,
        workload: &HttpLoad,
        from: u64,
        quota: u64,
        time: Duration,
    ) -> Result<(Measurement, Totals), CommandError> {
        let before = self.scrapes();
        let measurement = self.run_load(workload, from, quota, time)?;
        let mut totals =
            Totals { ops: measurement.ops, seconds: measurement.elapsed.as_secs_f64(), ..Totals::default() };
        for (before, after) in before.iter().zip(&self.scrapes()) {
            let (Some(before), Some(after)) = (before, after) else {
                totals.roles.push(None);
                continue;
            };
            let since = |name| after.since(before, name);
            totals.roles.push(since(names::CPU_SECONDS));
            totals.cpu_s = add(totals.cpu_s, since(names::CPU_SECONDS));
            let log = PerSync::new(since(names::COMMANDS), since(names::LOG_BYTES), since(names::LOG_SYNCS));
            totals.log = PerSync::add(totals.log, log);
            let volumes =
                PerSync::new(since(names::APPENDS), since(names::APPEND_BYTES), since(names::APPEND_SYNCS));
            totals.volumes = PerSync::add(totals.volumes, volumes);
        }
        Ok((measurement, totals))
    }

    fn run_load<L: Load>(
        &self,
        load: &L,
        from: u64,
        count_max: u64,
        time_max: Duration,
    ) -> Result<Measurement, CommandError> {
        let limits = LoadLimits {
            from,
            count_max,
            time_max,
            concurrency: self.args.concurrency.get(),
            threads: self.client_threads,
        };
        let measurement = load::run(load, limits, self.clock.as_ref(), self.interrupt.flag())?;
        self.interrupt.check()?;
        Ok(measurement)
    }

    fn run_baselines(
        &self,
        baselines: &mut [RunningBaseline<'_>],
        time: Duration,
        totals: &mut [BaselineTotals],
    ) -> Result<Vec<f64>, CommandError> {
        let mut rates = Vec::with_capacity(baselines.len());
        for (baseline, totals) in baselines.iter_mut().zip(totals) {
            let before = baseline.cpu_seconds();
            let (ops, rate) = self.run_baseline(baseline, time, totals)?;
            let cpu_used = baseline.cpu_seconds().zip(before).map(|(after, before)| after - before);
            totals.ops += ops;
            totals.cpu_s = add(totals.cpu_s, cpu_used);
            rates.push(rate);
        }
        Ok(rates)
    }

    fn run_baseline(
        &self,
        baseline: &mut RunningBaseline<'_>,
        time: Duration,
        totals: &mut BaselineTotals,
    ) -> Result<(u64, f64), CommandError> {
        Ok(match baseline {
            RunningBaseline::Http(_, load) => {
                let measurement = self.run_load(load, 0, u64::MAX, time)?;
                (measurement.ops, measurement.rate())
            }
            RunningBaseline::Grpc(_, _, load) => {
                let measurement = self.run_load(load, 0, u64::MAX, time)?;
                (measurement.ops, measurement.rate())
            }
            RunningBaseline::Peer(peer, load) => {
                let measurement = self.run_load(load, peer.next(), u64::MAX, time)?;
                peer.advance(measurement.ops);
                totals.add_latency(&measurement.latency)?;
                (measurement.ops, measurement.rate())
            }
            RunningBaseline::Sync(baseline) => {
                let measurement = baseline.run(time)?;
                (measurement.ops, measurement.ops as f64 * 1e9 / (measurement.elapsed_ns as f64).max(1.0))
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
enum RunningBaseline<'a> {
    Http(Baseline, HttpLoad),
    Grpc(&'static str, Baseline, GrpcLoad),
    Sync(Baseline),
    Peer(&'a Peer, HttpLoad),
}

impl RunningBaseline<'_> {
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
            Self::Http(baseline, _) | Self::Grpc(_, baseline, _) | Self::Sync(baseline) => {
                baseline.cpu_seconds()
            }
            Self::Peer(peer, _) => peer.cpu_seconds(),
        }
    }
}

#[cfg(test)]
mod tests;
