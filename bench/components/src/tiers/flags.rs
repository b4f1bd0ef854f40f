//! Flags of `hay-component-bench tiers`.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedI64ValueParser;
use clap::{Args, value_parser};
use hay_common::tiers::{Erasure, Scheme};
use hay_common::units::{format_bytes, parse_duration, parse_size};

use crate::limits::{TIERED_FILE_BYTES_MAX, TIERED_FILE_BYTES_MIN, TRACE_ITEMS_MAX};

/// `hay-component-bench tiers`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay-component-bench tiers --dir /mnt/disk/bench
  hay-component-bench tiers --dir /mnt/disk/bench --phases 5 --promote-window 1m --json
  hay-component-bench tiers --dir /mnt/disk/bench --erasure 4+2
  hay-component-bench tiers --dir /mnt/disk/bench --trace reads.txt --size 128KiB
  hay-component-bench tiers --dir /mnt/disk/bench -- --move-rate 128MiB

No running server is needed. The benchmark starts its own, with a hot and a warm tier of 20% of the data
each (at least 512 MiB) and a directory as the cold tier. It stores the files, waits for demotion, and
replays a Zipf trace: a warm-up, a static phase, and phases in which the popularity of some files has
changed. Every
response is verified. The files are deleted at the end unless you pass --keep.

The share of reads that the hot tier served is compared with:
  LRU      a simulated cache of 20% of the files, on the same trace
  optimum  the 20% of the files that are most likely to be read in that phase

The benchmark also measures the latency of hot reads while volumes move, and computes the monthly cost
of several configurations. All tiers share one disk, so latencies do not reflect a real HDD or bucket.")]
pub struct TiersArgs {
    /// The `hay` binary that runs the server
    #[arg(long, value_name = "FILE", default_value = "target/release/hay")]
    pub hay: PathBuf,
    /// New or empty directory for the server and all its tiers
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Number of files
    #[arg(long, default_value_t = 200_000, value_name = "N", value_parser = count(10))]
    pub files: u32,
    /// Replay this text file instead of a Zipf trace. Each line is a read, and its first word names the file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["files", "zipf", "warm_up_reads", "static_reads", "phases"])]
    pub trace: Option<PathBuf>,
    /// Size of each file, from 1KiB to 1MiB
    #[arg(long, default_value = "13500", value_name = "SIZE", value_parser = parse_file_size)]
    pub size: u64,
    /// Exponent of the Zipf distribution; 0 reads all files equally often
    #[arg(long, default_value = "0.9", value_name = "EXPONENT", value_parser = parse_non_negative)]
    pub zipf: f64,
    /// Number of reads in the warm-up
    #[arg(long, default_value_t = 900_000, value_name = "N", value_parser = count(1))]
    pub warm_up_reads: u32,
    /// Number of reads in the static phase, in which files are as popular as in the warm-up
    #[arg(long, default_value_t = 200_000, value_name = "N", value_parser = count(1))]
    pub static_reads: u32,
    /// Number of phases in which the popularity of files has changed
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = up_to(1000))]
    pub phases: u32,
    /// Number of reads in each of those phases
    #[arg(long, default_value_t = 250_000, value_name = "N", value_parser = count(1))]
    pub phase_reads: u32,
    /// Percentage of files that swap popularity ranks before each of those phases
    #[arg(long, default_value_t = 10, value_name = "PERCENT", value_parser = up_to(100))]
    pub change_percent: u32,
    /// Number of concurrent reads, each on its own connection
    #[arg(long, default_value = "32", value_name = "N")]
    pub clients: NonZeroUsize,
    /// Number of load client threads; defaults to half the CPUs
    #[arg(long, value_name = "N")]
    pub client_threads: Option<NonZeroUsize>,
    /// Seed of the contents and the trace
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub seed: u64,
    /// Share of the hot tier for promoted copies, as in `hay server`
    #[arg(long, default_value_t = 75, value_name = "PERCENT", value_parser = up_to(90))]
    pub promoted_percent: u32,
    /// Interval at which read counts are halved, as in `hay server`
    #[arg(long, default_value = "1h", value_name = "TIME", value_parser = parse_duration)]
    pub promote_window: Duration,
    /// How long to measure hot reads at rest, and again while volumes move; 0 skips both
    #[arg(long, default_value = "4s", value_name = "TIME", value_parser = parse_duration)]
    pub migration_time: Duration,
    /// Use no bucket: erasure-code the warm tier over K+M directories. Reads during moves are not measured
    #[arg(long, value_name = "K+M", value_parser = parse_scheme, conflicts_with = "migration_time")]
    pub erasure: Option<Scheme>,
    /// Price of SSD storage per GB-month
    #[arg(long, default_value = "0.08", value_name = "PRICE", value_parser = parse_positive)]
    pub ssd_price: f64,
    /// Price of HDD storage per GB-month
    #[arg(long, default_value = "0.015", value_name = "PRICE", value_parser = parse_non_negative)]
    pub hdd_price: f64,
    /// Price of bucket storage per GB-month
    #[arg(long, default_value = "0.0125", value_name = "PRICE", value_parser = parse_non_negative)]
    pub bucket_price: f64,
    /// Price of 1,000 GET requests to the bucket
    #[arg(long, default_value = "0.0004", value_name = "PRICE", value_parser = parse_non_negative)]
    pub get_price: f64,
    /// Keep the server's directories and log afterwards, in DIR/volumes
    #[arg(long)]
    pub keep: bool,
    /// Additional flags of `hay server`
    #[arg(last = true, value_name = "SERVER_FLAGS")]
    pub server_flags: Vec<String>,
}

impl TiersArgs {
    /// Total size of the files.
    pub(super) fn data_bytes(&self) -> u64 {
        u64::from(self.files) * self.size
    }
}

/// Parses a number of files or reads.
fn count(min: i64) -> RangedI64ValueParser<u32> {
    value_parser!(u32).range(min..=TRACE_ITEMS_MAX)
}

fn up_to(max: i64) -> RangedI64ValueParser<u32> {
    value_parser!(u32).range(0..=max)
}

fn parse_file_size(text: &str) -> Result<u64, String> {
    let (min, max) = (TIERED_FILE_BYTES_MIN, TIERED_FILE_BYTES_MAX);
    match parse_size(text).map_err(|error| error.to_string())? {
        bytes if (min..=max).contains(&bytes) => Ok(bytes),
        _ => Err(format!("choose a size from {} to {}", format_bytes(min), format_bytes(max))),
    }
}

fn parse_scheme(text: &str) -> Result<Scheme, String> {
    match text.parse() {
        Ok(Erasure::Fixed(scheme)) if scheme.parity() >= 2 => Ok(scheme),
        _ => {
            Err("write a scheme such as 4+2; it needs two parity shards to replace three replicas".to_owned())
        }
    }
}

fn parse_non_negative(text: &str) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0);
    number.ok_or_else(|| "write a number that is not negative, such as 0.9".to_owned())
}

fn parse_positive(text: &str) -> Result<f64, String> {
    let number = parse_non_negative(text).ok().filter(|number| *number > 0.0);
    number.ok_or_else(|| "write a number above 0, such as 0.08".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::limits::TIER_BYTES_MIN;
    use crate::tiers::HOT_PERCENT;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: TiersArgs,
    }

    fn parse(flags: &[&str]) -> Result<TiersArgs, clap::Error> {
        Command::try_parse_from([&["tiers", "--dir", "scratch"], flags].concat()).map(|command| command.args)
    }

    #[test]
    fn default_hot_tier_is_just_above_minimum() {
        let hot_bytes = parse(&[]).unwrap().data_bytes() * u64::from(HOT_PERCENT) / 100;
        assert!((TIER_BYTES_MIN..TIER_BYTES_MIN * 101 / 100).contains(&hot_bytes), "{hot_bytes}");
    }

    #[test]
    fn values_out_of_range_are_refused() {
        for flag in [
            "--files=9",
            "--size=100",
            "--size=2MiB",
            "--zipf=-1",
            "--zipf=NaN",
            "--ssd-price=0",
            "--get-price=inf",
            "--change-percent=101",
            "--static-reads=0",
            "--erasure=auto",
            "--erasure=2+1",
        ] {
            assert!(parse(&[flag]).is_err(), "{flag}");
        }
    }

    #[test]
    fn flags_after_two_dashes_go_to_the_server() {
        assert_eq!(parse(&["--", "--move-rate", "1MiB"]).unwrap().server_flags, ["--move-rate", "1MiB"]);
    }
}
