//! The flags of tiered storage. A configuration file has them under `storage.tiers` and `tiering`.

use std::collections::HashSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use hay_bucket::{Access, Addressing, BucketConfig, CredentialSource};
use hay_common::limits::{PROMOTE_READS_MAX, TENANT_WEIGHT_MAX};
use hay_common::tiers::{Erasure, TieringPolicy};
use hay_common::units::{self, has_unit, parse_duration, parse_size};

use crate::flags::VaryingSetting;
use crate::limits::{PROMOTED_PERCENT_MAX, TIER_BYTES_MIN};

/// The help heading of the flags under `storage.tiers`.
pub const TIERS: &str = "Tiers (storage.tiers in the configuration file)";
/// The help heading of the flags under `tiering`.
pub const TIERING: &str = "Tiering (tiering in the configuration file)";

/// Flags for the directories and the bucket of the storage tiers.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct TierFlags {
    /// Directory of the hot tier; repeat the flag for each disk [default: --dir]
    #[arg(long, value_name = "DIR", env = "HAY_HOT_DIR", help_heading = TIERS)]
    pub hot_dir: Vec<PathBuf>,
    /// Size limit of each hot directory, at least 512MiB [default: its file system]
    #[arg(long, value_name = "SIZE", value_parser = parse_max_size, env = "HAY_HOT_MAX_SIZE", help_heading = TIERS)]
    pub hot_max_size: Option<u64>,
    /// Share of --hot-max-size for copies of frequently read contents, 0 to 90. Without a size limit, they
    /// get a tenth of the file system [default: 50]
    #[arg(
        long,
        value_name = "PERCENT",
        value_parser = clap::value_parser!(u64).range(0..=PROMOTED_PERCENT_MAX),
        env = "HAY_PROMOTED_PERCENT",
        help_heading = TIERS
    )]
    pub promoted_percent: Option<u64>,
    /// Directory of the warm tier; repeat the flag for each disk
    #[arg(long, value_name = "DIR", env = "HAY_WARM_DIR", help_heading = TIERS)]
    pub warm_dir: Vec<PathBuf>,
    /// Size limit of each warm directory, at least 512MiB [default: its file system]
    #[arg(long, value_name = "SIZE", value_parser = parse_max_size, env = "HAY_WARM_MAX_SIZE", help_heading = TIERS)]
    pub warm_max_size: Option<u64>,
    /// Bucket of the cold tier: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or file://DIRECTORY
    #[arg(long, value_name = "URL", env = "HAY_COLD_URL", hide_env_values = true, help_heading = TIERS)]
    pub cold_url: Option<String>,
    /// URL of a compatible server, such as MinIO
    #[arg(long, value_name = "URL", env = "HAY_COLD_ENDPOINT", hide_env_values = true, help_heading = TIERS)]
    pub cold_endpoint: Option<String>,
    /// S3 region [default: AWS_REGION, or us-east-1]
    #[arg(long, value_name = "NAME", env = "HAY_COLD_REGION", help_heading = TIERS)]
    pub cold_region: Option<String>,
    /// Source of the bucket's credentials: `env` reads the provider's usual environment variables, and
    /// `instance` asks the instance metadata service [default: env]
    #[arg(long, value_name = "SOURCE", env = "HAY_COLD_CREDENTIALS", help_heading = TIERS)]
    pub cold_credentials: Option<CredentialSource>,
    /// Where S3 requests name the bucket: `path` for HOST/BUCKET, or `virtual` for BUCKET.HOST [default: path]
    #[arg(long, value_name = "STYLE", env = "HAY_COLD_ADDRESSING", help_heading = TIERS)]
    pub cold_addressing: Option<Addressing>,
    /// Storage class of new objects, such as STANDARD_IA. It must serve reads at once [default: the bucket's]
    #[arg(long, value_name = "NAME", env = "HAY_COLD_STORAGE_CLASS", help_heading = TIERS)]
    pub cold_storage_class: Option<String>,
    /// Declare that a file:// directory is shared by all volume servers and is itself redundant. Required in
    /// a cluster
    #[arg(long, env = "HAY_COLD_SHARED", help_heading = TIERS)]
    pub cold_shared: bool,
    /// After the loss of DIR/cold: recreate the cold volumes from the bucket at this start. Then run `hay cluster
    /// adopt-volumes`
    #[arg(long, help_heading = TIERS)]
    pub restore_cold_index: bool,
}

/// The flag of every process that can reach a bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub struct BucketAccessFlag {
    /// Never write to or delete from a bucket, of the cold tier or of the off-site copy. Set it in a restore drill
    /// or a clone, on every filer and volume server
    #[arg(long, env = "HAY_BUCKETS_READ_ONLY")]
    pub buckets_read_only: bool,
}

impl BucketAccessFlag {
    pub(crate) fn access(self) -> Access {
        if self.buckets_read_only { Access::ReadOnly } else { Access::ReadWrite }
    }
}

/// Thresholds for moving contents between tiers. None has a clap default, because giving any of them enables
/// automatic moves.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct TieringFlags {
    /// Reads that promote a content to the hot tier; 0 disables promotion [default: 2]
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(0..=i64::from(PROMOTE_READS_MAX)),
        env = "HAY_PROMOTE_READS",
        help_heading = TIERING
    )]
    pub promote_reads: Option<u32>,
    /// Interval at which the read counts of contents are halved [default: 1h]
    #[arg(long, value_name = "TIME", value_parser = parse_interval, env = "HAY_PROMOTE_WINDOW", help_heading = TIERING)]
    pub promote_window: Option<Duration>,
    /// Idle time after which a volume leaves the hot tier [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_idle_time, env = "HAY_WARM_AFTER", help_heading = TIERING)]
    pub warm_after: Option<Duration>,
    /// Idle time after which a volume goes to the cold tier [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = parse_idle_time, env = "HAY_COLD_AFTER", help_heading = TIERING)]
    pub cold_after: Option<Duration>,
    /// Erasure-code idle volumes into K data and M parity shards, such as 4+2. `auto` chooses by the number of
    /// hosts [default: off]
    #[arg(long, erasure_setting(), help_heading = TIERING)]
    pub erasure: Option<Erasure>,
    /// Idle time after which a volume is erasure-coded [default: --warm-after]
    #[arg(long, value_name = "TIME", value_parser = parse_idle_time, env = "HAY_ERASURE_AFTER", help_heading = TIERING)]
    pub erasure_after: Option<Duration>,
    /// A volume with fewer reads per GiB per day counts as idle [default: 1]
    #[arg(long, value_name = "READS", env = "HAY_DEMOTE_BELOW", help_heading = TIERING)]
    pub demote_below: Option<u64>,
    /// A volume with more reads per GiB per day moves up, if there is free space [default: 1000]
    #[arg(long, value_name = "READS", env = "HAY_PROMOTE_ABOVE", help_heading = TIERING)]
    pub promote_above: Option<u64>,
    /// A directory that is fuller than this demotes its least-read volumes [default: 85]
    #[arg(
        long,
        value_name = "PERCENT",
        value_parser = clap::value_parser!(u64).range(1..=100),
        env = "HAY_PRESSURE_PERCENT",
        help_heading = TIERING
    )]
    pub pressure_percent: Option<u64>,
    /// Demotion for --pressure-percent stops when the directory is no fuller than this [default: 70]
    #[arg(
        long,
        value_name = "PERCENT",
        value_parser = clap::value_parser!(u64).range(0..=99),
        env = "HAY_RELIEF_PERCENT",
        help_heading = TIERING
    )]
    pub relief_percent: Option<u64>,
    /// Interval between checks for idle and popular volumes [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = parse_interval, env = "HAY_CHECK_EVERY", help_heading = TIERING)]
    pub check_every: Option<Duration>,
    /// Bytes per second that one directory receives from moves [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_rate, env = "HAY_MOVE_RATE", help_heading = TIERING)]
    pub move_rate: Option<u64>,
}

impl TieringFlags {
    /// Returns the policy, or `None` if no flag was given.
    ///
    /// # Errors
    /// Fails if two thresholds are in the wrong order.
    pub fn policy(&self) -> anyhow::Result<Option<TieringPolicy>> {
        let default = TieringPolicy::default();
        let policy = TieringPolicy {
            promote_reads: self.promote_reads.unwrap_or(default.promote_reads),
            promote_window: self.promote_window.unwrap_or(default.promote_window),
            warm_after: self.warm_after.unwrap_or(default.warm_after),
            cold_after: self.cold_after.unwrap_or(default.cold_after),
            erasure: self.erasure.unwrap_or_default(),
            erasure_after: self.erasure_after,
            demote_below: self.demote_below.unwrap_or(default.demote_below),
            promote_above: self.promote_above.unwrap_or(default.promote_above),
            pressure_percent: self.pressure_percent.unwrap_or(default.pressure_percent),
            relief_percent: self.relief_percent.unwrap_or(default.relief_percent),
            check_every: self.check_every.unwrap_or(default.check_every),
            move_bytes_per_s: self.move_rate.unwrap_or(default.move_bytes_per_s),
        };
        ensure!(
            policy.relief_percent < policy.pressure_percent,
            "tiering.relief_percent ({}) must be below tiering.pressure_percent ({}); change one of them",
            policy.relief_percent,
            policy.pressure_percent
        );
        ensure!(
            self.warm_after.zip(self.cold_after).is_none_or(|(warm, cold)| warm <= cold),
            "tiering.cold_after is shorter than tiering.warm_after, but both count from the last use; raise \
             cold_after"
        );
        // `--erasure off` alone must not start automatic moves.
        let given = Self { erasure: self.erasure.filter(|erasure| *erasure != Erasure::Off), ..self.clone() };
        Ok((given != Self::default()).then_some(policy))
    }
}

/// Per-tenant weights of reads in tiering decisions.
#[derive(Debug, Clone, clap::Args)]
pub struct WeightFlags {
    /// Count each read of these tenants (names or ids) this many times, from 0 to 64. A higher weight gives a
    /// tenant more of the hot tier
    #[arg(
        long,
        value_name = "TENANT=N,…",
        value_delimiter = ',',
        value_parser = parse_tenant_weight,
        env = "HAY_TENANT_WEIGHT",
        help_heading = TIERING
    )]
    pub tenant_weight: Vec<(String, u32)>,
    /// Weight of all other tenants; with 0, tiering ignores their reads
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = parse_weight,
        env = "HAY_DEFAULT_WEIGHT",
        help_heading = TIERING
    )]
    pub default_weight: u32,
}

impl WeightFlags {
    /// Returns the weights by tenant name or id.
    ///
    /// # Errors
    /// Fails if a tenant is listed twice.
    pub fn by_tenant(&self) -> anyhow::Result<Vec<(String, u32)>> {
        let mut seen = HashSet::new();
        for (tenant, _) in &self.tenant_weight {
            ensure!(seen.insert(tenant), "--tenant-weight lists the tenant {tenant:?} twice; remove one");
        }
        Ok(self.tenant_weight.clone())
    }
}

/// Checks `value` if the flag `id` is a bucket setting into which a credential may have been put by mistake.
/// The error never quotes it. The URL flags have no value parser, because clap would print a rejected value.
pub(crate) fn check_bucket_setting(id: &str, value: &str) -> Result<(), String> {
    let (url, endpoint) = match id {
        "cold_url" => (value, None),
        "cold_endpoint" => ("s3://bucket/prefix", Some(value.to_owned())),
        "cold_credentials" => {
            return value.parse::<CredentialSource>().map(drop).map_err(|error| error.to_string());
        }
        _ => return Ok(()),
    };
    let config = BucketConfig { url: url.to_owned(), endpoint, ..BucketConfig::default() };
    config.validate().map_err(|error| error.to_string())
}

fn parse_max_size(text: &str) -> Result<u64, String> {
    match parse_size(text).map_err(|error| error.to_string())? {
        bytes if bytes < TIER_BYTES_MIN => Err(format!("a tier needs at least {} MiB", TIER_BYTES_MIN >> 20)),
        bytes => Ok(bytes),
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match parse_duration(text).map_err(|error| error.to_string())? {
        Duration::ZERO => Err("the interval must be longer than 0".to_owned()),
        interval => Ok(interval),
    }
}

fn parse_rate(text: &str) -> Result<u64, String> {
    match units::parse_rate(text).map_err(|error| error.to_string())? {
        0 => Err("the rate must be greater than 0".to_owned()),
        rate => Ok(rate),
    }
}

fn parse_weight(text: &str) -> Result<u32, String> {
    let weight = text.trim().parse().ok().filter(|weight| *weight <= TENANT_WEIGHT_MAX);
    weight.ok_or_else(|| format!("a weight is a whole number from 0 to {TENANT_WEIGHT_MAX}"))
}

fn parse_tenant_weight(text: &str) -> Result<(String, u32), String> {
    match text.rsplit_once('=') {
        Some((tenant, weight)) if !tenant.trim().is_empty() => {
            Ok((tenant.trim().to_owned(), parse_weight(weight)?))
        }
        _ => Err("write TENANT=WEIGHT, with the tenant's id if its name contains a comma".to_owned()),
    }
}

/// Requires a unit. A bare number would be read as seconds, so `7` meant as days would demote every volume.
fn parse_idle_time(text: &str) -> anyhow::Result<Duration> {
    let time = parse_duration(text)?;
    ensure!(has_unit(text), "the time needs a unit, such as {}d", text.trim());
    Ok(time)
}
