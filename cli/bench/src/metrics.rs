//! Parses the server's `/metrics` output.

use std::collections::BTreeMap;

/// Names of the metrics that the benchmark reads.
pub mod names {
    /// User and system CPU time of the process, in seconds.
    pub const CPU_SECONDS: &str = "process_cpu_seconds_total";
    /// Peak resident memory, in bytes.
    pub const PEAK_RSS_BYTES: &str = "process_resident_memory_peak_bytes";
    /// Commands committed through the Raft logs.
    pub const COMMANDS: &str = "hay_raft_commands_total";
    /// Bytes written to the Raft logs.
    pub const LOG_BYTES: &str = "hay_raft_log_bytes_total";
    /// Syncs of the Raft logs.
    pub const LOG_SYNCS: &str = "hay_raft_log_syncs_total";
    /// Needles appended to volumes.
    pub const APPENDS: &str = "hay_volume_appends_total";
    /// Bytes appended to volumes.
    pub const APPEND_BYTES: &str = "hay_volume_append_bytes_total";
    /// Syncs of volumes.
    pub const APPEND_SYNCS: &str = "hay_volume_syncs_total";
}

/// One scrape, with each metric summed over its labels.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scrape {
    values: BTreeMap<String, f64>,
}

impl Scrape {
    /// Parses the Prometheus text format, skipping invalid lines.
    pub fn parse(text: &str) -> Self {
        let mut values = BTreeMap::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let Some((name, value)) = parse_sample(line) else { continue };
            *values.entry(name.to_owned()).or_insert(0.0) += value;
        }
        Self { values }
    }

    /// Returns a metric's value, summed over its labels.
    pub fn get(&self, name: &str) -> Option<f64> {
        self.values.get(name).copied()
    }

    /// Returns a metric's increase since `before`.
    pub fn since(&self, before: &Self, name: &str) -> Option<f64> {
        let now = self.get(name)?;
        // A counter is absent until it is first incremented.
        Some(now - before.get(name).unwrap_or(0.0))
    }
}

fn parse_sample(line: &str) -> Option<(&str, f64)> {
    let name_end = line.find(|c: char| c == '{' || c.is_whitespace())?;
    let (name, rest) = line.split_at(name_end);
    // Label values may contain braces, so the labels end at the last one.
    let rest = if rest.starts_with('{') { rest.get(rest.rfind('}')? + 1..)? } else { rest };
    let value = rest.split_whitespace().next()?.parse().ok()?;
    Some((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
# HELP process_cpu_seconds_total CPU
# TYPE process_cpu_seconds_total counter
process_cpu_seconds_total 12.5
hay_volume_syncs_total{class=\"small\",dir=\"a b}\"} 10
hay_volume_syncs_total{class=\"large\"} 5 1700000000
broken line here
";

    #[test]
    fn metrics_are_summed_over_labels() {
        let scrape = Scrape::parse(TEXT);
        assert_eq!(scrape.get(names::CPU_SECONDS), Some(12.5));
        assert_eq!(scrape.get(names::APPEND_SYNCS), Some(15.0));
        assert_eq!(scrape.get(names::PEAK_RSS_BYTES), None);
    }

    #[test]
    fn absent_counter_starts_at_zero() {
        let before = Scrape::parse("process_cpu_seconds_total 2\n");
        let after = Scrape::parse(TEXT);
        assert_eq!(after.since(&before, names::CPU_SECONDS), Some(10.5));
        assert_eq!(after.since(&before, names::APPEND_SYNCS), Some(15.0));
        assert_eq!(after.since(&before, names::COMMANDS), None);
    }
}
