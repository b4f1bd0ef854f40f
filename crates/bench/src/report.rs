//! The report of `hay bench`, as JSON or text.

use hay_command::Output;
use hay_common::units::show_bytes;
use hdrhistogram::Histogram;
use serde::Serialize;

use super::alternate::Kept;
use super::load::{LoadError, latencies};
use super::stats::{add, median, per};

/// The results of one mode. The first seven fields are the stable interface; the others are diagnostics.
#[derive(Debug, Clone, Serialize)]
pub struct ModeReport {
    /// Operations per second over all accepted slices.
    pub ops_per_s: f64,
    /// Object bytes per second.
    pub bytes_per_s: f64,
    /// Median latency, in microseconds.
    pub p50_us: f64,
    /// 99th percentile latency.
    pub p99_us: f64,
    /// 99.9th percentile latency.
    pub p999_us: f64,
    /// Maximum latency.
    pub max_us: f64,
    /// Median over all pairs of the workload's rate divided by the slower baseline's.
    pub floor_ratio: Option<f64>,
    /// For large objects, the ratio to a bare gRPC stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc_stream_ratio: Option<f64>,
    /// For small objects, the ratio to bare gRPC calls: two per read, three per write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc_calls_ratio: Option<f64>,
    /// Number of operations in the accepted slices.
    pub ops: u64,
    /// Number of accepted pairs.
    pub pairs: usize,
    /// Number of pairs repeated because of CPU steal.
    pub pairs_repeated: u32,
    /// Median CPU steal of the accepted pairs, in percent.
    pub steal_percent_median: Option<f64>,
    /// Highest CPU steal of the accepted pairs, in percent.
    pub steal_percent_max: Option<f64>,
    /// Server CPU time per operation, including all processes named with `--role`.
    pub server_cpu_us_per_op: Option<f64>,
    /// CPU time by process, gateway first. Empty without `--role`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<RoleReport>,
    /// Commands per sync of the metadata log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands_per_sync: Option<f64>,
    /// Bytes per sync of the metadata log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_bytes_per_sync: Option<f64>,
    /// Needles per volume sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub appends_per_sync: Option<f64>,
    /// Bytes per volume sync.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_sync: Option<f64>,
    /// The results of each baseline.
    pub floors: Vec<FloorReport>,
    /// The results of the store named with `--peer`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<FloorReport>,
}

/// The CPU use of one cluster process.
#[derive(Debug, Clone, Serialize)]
pub struct RoleReport {
    pub name: String,
    /// The process's CPU time per client operation.
    pub cpu_us_per_op: Option<f64>,
}

/// The results of one baseline.
#[derive(Debug, Clone, Serialize)]
pub struct FloorReport {
    /// `http`, `sync`, `grpc` (a stream), `calls` or `peer`.
    pub name: &'static str,
    /// Median rate of its slices.
    pub ops_per_s: Option<f64>,
    /// Median over all pairs of the workload's rate divided by this baseline's.
    pub ratio: Option<f64>,
    /// CPU time of the baseline process per operation.
    pub cpu_us_per_op: Option<f64>,
    /// Median latency in microseconds, if recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_us: Option<f64>,
    /// 99th percentile latency, if recorded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<f64>,
}

/// The server's resource use.
#[derive(Debug, Clone, Serialize)]
pub struct ServerReport {
    /// CPU seconds used during the workload's slices.
    pub cpu_s: Option<f64>,
    /// Peak resident memory since the server started.
    pub peak_rss_bytes: Option<u64>,
}

/// The complete report.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write: Option<ModeReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read: Option<ModeReport>,
    pub server: ServerReport,
    /// The server's durability setting.
    pub durability: String,
    /// Object size.
    pub size_bytes: u64,
    /// Number of objects requested with `--count`.
    pub count: u64,
    /// Number of concurrent requests.
    pub concurrency: usize,
    /// Number of load client threads.
    pub client_threads: usize,
    /// Number of CPUs on the machine.
    pub cpus: usize,
}

/// The rates of one accepted pair.
#[derive(Debug, Clone)]
pub struct Pair {
    /// The workload's operations per second.
    pub work: f64,
    /// Each baseline's rate, in the order of the baseline names.
    pub floors: Vec<f64>,
    /// CPU steal during the pair, in percent.
    pub steal_percent: f64,
}

/// Totals over the slices of a mode.
#[derive(Debug, Clone, Default)]
pub struct Sums {
    pub ops: u64,
    pub seconds: f64,
    /// CPU seconds of the server and the other processes, if they report it.
    pub cpu_s: Option<f64>,
    /// CPU seconds of each process, the server first.
    pub roles: Vec<Option<f64>>,
    /// Writes to the metadata log.
    pub log: Option<PerSync>,
    /// Writes to the volumes.
    pub volumes: Option<PerSync>,
}

impl Sums {
    /// Adds another slice's totals.
    pub fn with(mut self, more: &Self) -> Self {
        self.ops += more.ops;
        self.seconds += more.seconds;
        self.cpu_s = add(self.cpu_s, more.cpu_s);
        self.roles.resize(more.roles.len(), None);
        for (so_far, more) in self.roles.iter_mut().zip(&more.roles) {
            *so_far = add(*so_far, *more);
        }
        self.log = PerSync::add(self.log, more.log);
        self.volumes = PerSync::add(self.volumes, more.volumes);
        self
    }
}

/// Counts of items, bytes and syncs, for computing group commit sizes.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct PerSync {
    /// Commands or needles.
    pub items: f64,
    pub bytes: f64,
    pub syncs: f64,
}

impl PerSync {
    /// Builds the counts from server metrics. Returns `None` if items or syncs are not reported.
    pub fn new(items: Option<f64>, bytes: Option<f64>, syncs: Option<f64>) -> Option<Self> {
        Some(Self { items: items?, bytes: bytes.unwrap_or(0.0), syncs: syncs? })
    }

    /// Adds the counts of two slices.
    pub fn add(so_far: Option<Self>, more: Option<Self>) -> Option<Self> {
        let (Some(a), Some(b)) = (so_far, more) else { return so_far.or(more) };
        Some(Self { items: a.items + b.items, bytes: a.bytes + b.bytes, syncs: a.syncs + b.syncs })
    }

    fn items_each(self) -> Option<f64> {
        per(self.items, self.syncs)
    }

    fn bytes_each(self) -> Option<f64> {
        per(self.bytes, self.syncs)
    }
}

/// Totals over the slices of one baseline.
#[derive(Debug, Clone)]
pub struct FloorSums {
    pub name: &'static str,
    pub ops: u64,
    pub cpu_s: Option<f64>,
    /// Latency of each operation in nanoseconds, if recorded.
    pub latency: Option<Histogram<u64>>,
}

impl FloorSums {
    /// Starts with zero totals.
    pub fn new(name: &'static str) -> Self {
        Self { name, ops: 0, cpu_s: None, latency: None }
    }

    fn us(&self, quantile: f64) -> Option<f64> {
        self.latency.as_ref().map(|latency| latency.value_at_quantile(quantile) as f64 / 1_000.0)
    }

    /// Adds another slice's latencies.
    pub fn note_latency(&mut self, latency: &Histogram<u64>) -> Result<(), LoadError> {
        let so_far = match self.latency.take() {
            Some(so_far) => so_far,
            None => latencies()?,
        };
        let all = self.latency.insert(so_far);
        all.add(latency).map_err(|error| LoadError::Start(error.to_string()))
    }
}

/// Name of a gRPC comparison, which is reported separately and excluded from `floor_ratio`.
pub const GRPC: &str = "grpc";
/// See [`GRPC`].
pub const CALLS: &str = "calls";
/// Name of the comparison with another store, which is not a baseline.
pub const PEER: &str = "peer";

/// Builds a mode's report. `size` is the bytes per operation, and `sums` the totals of the accepted slices.
pub fn mode_report(size: u64, kept: &Kept<Sums>, sums: &Sums, floors: &[FloorSums]) -> ModeReport {
    let Kept { pairs, repeated, latency, .. } = kept;
    let us = |quantile: f64| latency.value_at_quantile(quantile) as f64 / 1_000.0;
    let ops_per_s = per(sums.ops as f64, sums.seconds).unwrap_or(0.0);
    let mut floors: Vec<FloorReport> = floors
        .iter()
        .enumerate()
        .map(|(number, floor)| {
            let rates = || pairs.iter().filter_map(move |pair| pair.floors.get(number).copied());
            FloorReport {
                name: floor.name,
                ops_per_s: median(rates()),
                ratio: median(pairs.iter().zip(rates()).filter_map(|(pair, rate)| per(pair.work, rate))),
                cpu_us_per_op: floor.cpu_s.and_then(|cpu| per(cpu * 1e6, floor.ops as f64)),
                p50_us: floor.us(0.5),
                p99_us: floor.us(0.99),
            }
        })
        .collect();
    let peer = floors.pop_if(|floor| floor.name == PEER);
    ModeReport {
        ops_per_s,
        bytes_per_s: ops_per_s * size as f64,
        p50_us: us(0.5),
        p99_us: us(0.99),
        p999_us: us(0.999),
        max_us: latency.max() as f64 / 1_000.0,
        floor_ratio: slower_floor_ratio(&floors),
        grpc_stream_ratio: ratio_of(&floors, GRPC),
        grpc_calls_ratio: ratio_of(&floors, CALLS),
        ops: sums.ops,
        pairs: pairs.len(),
        pairs_repeated: *repeated,
        steal_percent_median: median(pairs.iter().map(|pair| pair.steal_percent)),
        steal_percent_max: pairs.iter().map(|pair| pair.steal_percent).reduce(f64::max),
        server_cpu_us_per_op: sums.cpu_s.and_then(|cpu| per(cpu * 1e6, sums.ops as f64)),
        roles: Vec::new(),
        commands_per_sync: sums.log.and_then(PerSync::items_each),
        log_bytes_per_sync: sums.log.and_then(PerSync::bytes_each),
        appends_per_sync: sums.volumes.and_then(PerSync::items_each),
        bytes_per_sync: sums.volumes.and_then(PerSync::bytes_each),
        floors,
        peer,
    }
}

fn ratio_of(floors: &[FloorReport], name: &str) -> Option<f64> {
    floors.iter().find(|floor| floor.name == name).and_then(|floor| floor.ratio)
}

/// Computes each process's CPU time per operation.
pub fn role_reports<'a>(names: impl Iterator<Item = &'a str>, sums: &Sums) -> Vec<RoleReport> {
    let cpu = |used: &Option<f64>| used.and_then(|cpu| per(cpu * 1e6, sums.ops as f64));
    let role = |(name, used): (&str, _)| RoleReport { name: name.to_owned(), cpu_us_per_op: cpu(used) };
    names.zip(&sums.roles).map(role).collect()
}

/// The ratio to the baseline that is slower over the entire run. Choosing per pair would let noise inflate
/// the ratio.
fn slower_floor_ratio(floors: &[FloorReport]) -> Option<f64> {
    let floors = floors.iter().filter(|floor| ![GRPC, CALLS].contains(&floor.name));
    let slower =
        floors.min_by(|a, b| a.ops_per_s.unwrap_or(f64::MAX).total_cmp(&b.ops_per_s.unwrap_or(f64::MAX)))?;
    slower.ratio
}

fn number(value: Option<f64>, digits: usize) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{value:.digits$}"))
}

fn percent(value: Option<f64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| format!("{:.0} %", value * 100.0))
}

impl Report {
    /// Prints the report as text.
    pub fn print(&self, out: Output) -> std::io::Result<()> {
        out.line(format_args!(
            "{} objects of {}, {} at once, durability {}",
            self.count,
            show_bytes(self.size_bytes),
            self.concurrency,
            self.durability
        ))?;
        for (name, mode) in [("write", &self.write), ("read", &self.read)] {
            if let Some(mode) = mode {
                print_mode(out, name, mode)?;
            }
        }
        let peak = self.server.peak_rss_bytes.map_or_else(|| "-".to_owned(), show_bytes);
        out.line(format_args!("\nserver  CPU {} s, peak memory {peak}", number(self.server.cpu_s, 2)))
    }
}

fn print_mode(out: Output, name: &str, mode: &ModeReport) -> std::io::Result<()> {
    out.line(format_args!(
        "\n{name:<6}  {:.0} ops/s, {}/s: {} of its floor",
        mode.ops_per_s,
        show_bytes(mode.bytes_per_s as u64),
        percent(mode.floor_ratio)
    ))?;
    out.line(format_args!(
        "        latency  p50 {:.0} µs, p99 {:.0} µs, p99.9 {:.0} µs, max {:.0} µs",
        mode.p50_us, mode.p99_us, mode.p999_us, mode.max_us
    ))?;
    out.line(format_args!("        server   {} CPU µs per operation", number(mode.server_cpu_us_per_op, 1)))?;
    for role in &mode.roles {
        out.line(format_args!("                 {} {}", number(role.cpu_us_per_op, 1), role.name))?;
    }
    if mode.commands_per_sync.is_some() || mode.appends_per_sync.is_some() {
        out.line(format_args!(
            "        syncs    log: {} commands, {} bytes each; volumes: {} needles, {} bytes each",
            number(mode.commands_per_sync, 1),
            number(mode.log_bytes_per_sync, 0),
            number(mode.appends_per_sync, 1),
            number(mode.bytes_per_sync, 0)
        ))?;
    }
    for floor in &mode.floors {
        out.line(format_args!(
            "        floor    {:<5} {} ops/s, {} CPU µs per operation: {}",
            floor.name,
            number(floor.ops_per_s, 0),
            number(floor.cpu_us_per_op, 1),
            percent(floor.ratio)
        ))?;
    }
    if let Some(peer) = &mode.peer {
        out.line(format_args!(
            "        peer     {} ops/s, {} CPU µs per operation, p50 {} µs, p99 {} µs: {} times as many here",
            number(peer.ops_per_s, 0),
            number(peer.cpu_us_per_op, 1),
            number(peer.p50_us, 0),
            number(peer.p99_us, 0),
            number(peer.ratio, 2)
        ))?;
    }
    out.line(format_args!(
        "        pairs    {} of {} operations, {} repeated; steal {} % (median), {} % (worst)",
        mode.pairs,
        mode.ops,
        mode.pairs_repeated,
        number(mode.steal_percent_median, 1),
        number(mode.steal_percent_max, 1)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(work: f64, floors: &[f64]) -> Pair {
        Pair { work, floors: floors.to_vec(), steal_percent: 1.0 }
    }

    fn floor(name: &'static str) -> FloorSums {
        FloorSums { ops: 100, cpu_s: Some(0.002), ..FloorSums::new(name) }
    }

    fn report(pairs: &[Pair], floors: &[FloorSums]) -> ModeReport {
        let sums = Sums {
            ops: 1_000,
            seconds: 2.0,
            cpu_s: Some(0.05),
            roles: vec![Some(0.04), Some(0.01), None],
            log: PerSync::new(Some(900.0), None, Some(100.0)),
            volumes: PerSync::new(Some(1_000.0), Some(4_096_000.0), Some(125.0)),
        };
        let latency = latencies().unwrap();
        let kept = Kept { pairs: pairs.to_vec(), repeated: 0, latency, told: Vec::new() };
        mode_report(4096, &kept, &sums, floors)
    }

    #[test]
    fn the_ratio_is_the_median_of_the_pairs_not_the_ratio_of_medians() {
        let pairs = [pair(10.0, &[100.0]), pair(50.0, &[60.0]), pair(30.0, &[50.0])];
        // The ratios are 0.1, 0.83 and 0.6; the ratio of the medians would be 30 / 60.
        assert_eq!(report(&pairs, &[floor("http")]).floor_ratio, Some(0.6));
    }

    #[test]
    fn writes_are_held_against_the_slower_floor_of_the_whole_run() {
        // The other baseline is slower in the second pair only, which must not affect the choice.
        let pairs = [pair(5.0, &[50.0, 10.0]), pair(5.0, &[8.0, 10.0]), pair(5.0, &[50.0, 10.0])];
        let report = report(&pairs, &[floor("http"), floor("sync")]);
        assert_eq!(report.floor_ratio, Some(0.5));
        assert_eq!(report.floors[0].ratio, Some(0.1));
    }

    #[test]
    fn a_grpc_stream_stands_beside_the_floor() {
        let pairs = [pair(4.0, &[10.0, 5.0])];
        let against = |name| report(&pairs, &[floor("http"), floor(name)]);
        assert_eq!((against(GRPC).floor_ratio, against(GRPC).grpc_stream_ratio), (Some(0.4), Some(0.8)));
        assert_eq!((against(CALLS).floor_ratio, against(CALLS).grpc_calls_ratio), (Some(0.4), Some(0.8)));
    }

    #[test]
    fn another_store_is_no_floor() {
        let mut peer = floor(PEER);
        let mut latency = latencies().unwrap();
        latency.record_n(2_000, 99).unwrap();
        latency.record(9_000_000).unwrap();
        peer.note_latency(&latency).unwrap();
        let report = report(&[pair(4.0, &[8.0, 2.0])], &[floor("http"), peer]);
        assert_eq!((report.floor_ratio, report.floors.len()), (Some(0.5), 1));
        let peer = report.peer.unwrap();
        assert_eq!((peer.ratio, peer.cpu_us_per_op), (Some(2.0), Some(20.0)));
        assert_eq!((peer.p50_us.unwrap().round(), peer.p99_us.unwrap().round()), (2.0, 2.0));
    }

    #[test]
    fn sums_become_figures_for_each_operation_and_sync() {
        let report = report(&[pair(1.0, &[2.0])], &[floor("http")]);
        assert_eq!((report.ops_per_s, report.bytes_per_s), (500.0, 2_048_000.0));
        assert_eq!(report.server_cpu_us_per_op, Some(50.0));
        assert_eq!((report.commands_per_sync, report.appends_per_sync), (Some(9.0), Some(8.0)));
        assert_eq!(report.bytes_per_sync, Some(32_768.0));
        assert_eq!(report.floors[0].cpu_us_per_op, Some(20.0));
    }

    #[test]
    fn every_process_of_a_cluster_has_its_share() {
        let sums = Sums { ops: 1_000, roles: vec![Some(0.04), None], ..Sums::default() };
        let roles = role_reports(["gateway", "filer"].into_iter(), &sums);
        let shares: Vec<_> = roles.iter().map(|role| (role.name.as_str(), role.cpu_us_per_op)).collect();
        assert_eq!(shares, [("gateway", Some(40.0)), ("filer", None)]);
    }

    #[test]
    fn the_json_has_the_agreed_names() {
        let mode = report(&[pair(1.0, &[2.0])], &[floor("http")]);
        let whole = Report {
            write: Some(mode.clone()),
            read: Some(mode),
            server: ServerReport { cpu_s: Some(1.0), peak_rss_bytes: Some(5) },
            durability: "sync".into(),
            size_bytes: 4096,
            count: 1,
            concurrency: 1,
            client_threads: 1,
            cpus: 2,
        };
        let json = serde_json::to_value(&whole).unwrap();
        for mode in ["write", "read"] {
            for name in ["ops_per_s", "bytes_per_s", "p50_us", "p99_us", "p999_us", "max_us", "floor_ratio"] {
                assert!(json[mode][name].is_number(), "{mode}.{name}");
            }
        }
        assert_eq!(json["server"]["peak_rss_bytes"], 5);
        assert_eq!(json["server"]["cpu_s"], 1.0);
        assert_eq!(json["durability"], "sync");
    }
}
