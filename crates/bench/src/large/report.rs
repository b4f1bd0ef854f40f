//! What is reported of large files, for programs and for people.

use hay_command::Output;
use hay_common::units::show_bytes;
use serde::Serialize;

use super::Layout;
use super::transfer::Way;
use crate::alternate::Kept;
use crate::report::{Pair, ServerReport};
use crate::stats::{add, median, per};

/// The floor that does all that a server must: it stands beside the others, each of which does a part.
pub const LOOP: &str = "loop";
const GIB: f64 = (1_u64 << 30) as f64;

/// CPU time that bytes took.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Spent {
    /// How many they were.
    pub bytes: u64,
    /// Seconds of whoever took or gave them.
    pub server_s: Option<f64>,
    /// Seconds of the client.
    pub client_s: Option<f64>,
}

impl Spent {
    /// With that of further ones.
    pub fn with(self, more: &Self) -> Self {
        Self {
            bytes: self.bytes + more.bytes,
            server_s: add(self.server_s, more.server_s),
            client_s: add(self.client_s, more.client_s),
        }
    }

    fn each_gib(&self) -> CpuReport {
        let each = |seconds: Option<f64>| per(seconds?, self.bytes as f64 / GIB);
        CpuReport { server: each(self.server_s), client: each(self.client_s) }
    }
}

/// CPU seconds for each GiB.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct CpuReport {
    /// Of the server, or of the floor that stands in its place.
    pub server: Option<f64>,
    /// Of the client: the same for the work and its floors, on the same cores.
    pub client: Option<f64>,
}

/// One floor.
#[derive(Debug, Clone, Serialize)]
pub struct FloorReport {
    /// Its name.
    pub name: &'static str,
    /// Bytes a second.
    pub bytes_per_s: Option<f64>,
    /// The median over the pairs of work to this floor.
    pub ratio: Option<f64>,
    /// What it took.
    pub cpu_s_per_gib: CpuReport,
}

/// Files on their way up or down.
#[derive(Debug, Clone, Serialize)]
pub struct TransferReport {
    /// Which way.
    pub direction: Way,
    /// Connections at once.
    pub streams: usize,
    /// What each of them carried.
    pub layout: Layout,
    /// The median.
    pub bytes_per_s: Option<f64>,
    /// The slowest floor that does a part of the work.
    pub floor: Option<&'static str>,
    /// The ratio to it.
    pub floor_ratio: Option<f64>,
    /// The ratio to the loop that does all of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loop_ratio: Option<f64>,
    /// What the work took.
    pub cpu_s_per_gib: CpuReport,
    /// All floors.
    pub floors: Vec<FloorReport>,
    /// Pairs that count.
    pub pairs: usize,
    /// Pairs that were repeated, because the host took too much time away.
    pub pairs_repeated: u32,
    /// The share of time that the host took away from the others, in percent.
    pub steal_percent_median: Option<f64>,
}

impl TransferReport {
    /// Of pairs whose floors were these.
    pub fn new(
        (direction, streams, layout): (Way, usize, Layout),
        kept: &Kept<Spent>,
        floors: &[(&'static str, Spent)],
    ) -> Self {
        let pairs = &kept.pairs;
        let floor = |(number, (name, spent)): (usize, &(&'static str, Spent))| {
            let rate = |pair: &Pair| pair.floors.get(number).copied();
            FloorReport {
                name,
                bytes_per_s: median(pairs.iter().filter_map(rate)),
                ratio: median(pairs.iter().filter_map(|pair| per(pair.work, rate(pair)?))),
                cpu_s_per_gib: spent.each_gib(),
            }
        };
        let floors: Vec<_> = floors.iter().enumerate().map(floor).collect();
        // Which it is must not change from pair to pair, or noise alone would choose the kinder one.
        let rate = |floor: &FloorReport| floor.bytes_per_s.unwrap_or(f64::MAX);
        let slowest =
            floors.iter().filter(|floor| floor.name != LOOP).min_by(|a, b| rate(a).total_cmp(&rate(b)));
        Self {
            direction,
            streams,
            layout,
            bytes_per_s: median(pairs.iter().map(|pair| pair.work)),
            floor: slowest.map(|floor| floor.name),
            floor_ratio: slowest.and_then(|floor| floor.ratio),
            loop_ratio: floors.iter().find(|floor| floor.name == LOOP).and_then(|floor| floor.ratio),
            cpu_s_per_gib: kept.told.iter().fold(Spent::default(), Spent::with).each_gib(),
            pairs: pairs.len(),
            pairs_repeated: kept.repeated,
            steal_percent_median: median(pairs.iter().map(|pair| pair.steal_percent)),
            floors,
        }
    }

    fn print(&self, out: Output) -> std::io::Result<()> {
        let percent =
            |ratio: Option<f64>| ratio.map_or("-".to_owned(), |ratio| format!("{:.0} %", 100.0 * ratio));
        let cpu = |cpu: CpuReport| {
            let seconds = |each: Option<f64>| each.map_or("-".to_owned(), |each| format!("{each:.2}"));
            format!("{} + {}", seconds(cpu.server), seconds(cpu.client))
        };
        let way = match self.direction {
            Way::Up => "up",
            Way::Down => "down",
        };
        out.line(format_args!(
            "\n{way:<5} {:<28} {:>13}  {:>5} of {:<7}  CPU {}",
            self.layout.shown(self.streams),
            rate(self.bytes_per_s.unwrap_or_default()),
            percent(self.floor_ratio),
            self.floor.unwrap_or("-"),
            cpu(self.cpu_s_per_gib)
        ))?;
        for floor in &self.floors {
            out.line(format_args!(
                "      {:<28} {:>13}  {:>5}             CPU {}",
                format!("floor {}", floor.name),
                rate(floor.bytes_per_s.unwrap_or_default()),
                percent(floor.ratio),
                cpu(floor.cpu_s_per_gib)
            ))?;
        }
        Ok(())
    }
}

/// Bytes a second for people.
pub fn rate(bytes_per_s: f64) -> String {
    format!("{}/s", show_bytes(bytes_per_s as u64))
}

/// All of it.
#[derive(Debug, Clone, Serialize)]
pub struct LargeReport {
    /// Bytes that went each time.
    pub size_bytes: u64,
    /// CPUs of the machine.
    pub cpus: usize,
    /// Threads of the load client.
    pub client_threads: usize,
    /// What acknowledged means on that server.
    pub durability: String,
    /// Up and down, by one connection and by several.
    pub transfers: Vec<TransferReport>,
    /// The server.
    pub server: ServerReport,
}

impl LargeReport {
    /// For people.
    pub fn print(&self, out: Output) -> std::io::Result<()> {
        out.line(format_args!(
            "{} each time, durability {}. CPU: seconds for a GiB, of the server and of the client, which share {} cores",
            show_bytes(self.size_bytes),
            self.durability,
            self.cpus
        ))?;
        self.transfers.iter().try_for_each(|transfer| transfer.print(out))?;
        let peak = self.server.peak_rss_bytes.map_or("-".to_owned(), show_bytes);
        out.line(format_args!("\nserver  peak memory {peak}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::latencies;

    fn report(pairs: &[(f64, &[f64])], names: &[&'static str]) -> TransferReport {
        let pair = |(work, floors): &(f64, &[f64])| Pair {
            work: *work,
            floors: floors.to_vec(),
            steal_percent: 1.0,
        };
        let spent = Spent { bytes: 1 << 29, server_s: Some(1.0), client_s: None };
        let kept = Kept {
            pairs: pairs.iter().map(pair).collect(),
            repeated: 0,
            latency: latencies().unwrap(),
            told: vec![spent; 2],
        };
        let floors: Vec<_> = names.iter().map(|name| (*name, spent)).collect();
        TransferReport::new((Way::Up, 8, Layout::Files), &kept, &floors)
    }

    #[test]
    fn work_is_held_against_the_slowest_part_and_against_the_loop_besides() {
        let pairs: [(f64, &[f64]); 3] =
            [(6.0, &[30.0, 10.0, 8.0]), (6.0, &[9.0, 12.0, 8.0]), (5.0, &[30.0, 10.0, 10.0])];
        let report = report(&pairs, &["http", "copy", LOOP]);
        assert_eq!(
            (report.floor, report.floor_ratio, report.loop_ratio),
            (Some("copy"), Some(0.5), Some(0.75))
        );
        assert_eq!(report.bytes_per_s, Some(6.0));
    }

    #[test]
    fn cpu_time_is_told_for_each_gib() {
        let report = report(&[(1.0, &[2.0])], &["http"]);
        assert_eq!((report.cpu_s_per_gib.server, report.cpu_s_per_gib.client), (Some(2.0), None));
        assert_eq!((report.floors[0].cpu_s_per_gib.server, report.loop_ratio), (Some(2.0), None));
    }

    #[test]
    fn the_json_has_the_agreed_names() {
        let transfer = report(&[(1.0, &[2.0])], &["http"]);
        let json = serde_json::to_value(&transfer).unwrap();
        assert_eq!((&json["direction"], &json["layout"]), (&"up".into(), &"files".into()));
        assert!(json["floor_ratio"].is_number() && json.get("loop_ratio").is_none());
    }
}
