//! The settings of the off-site copy.

use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::random::SharedRandom;
use hay_common::units::{parse_duration, parse_size};
use hay_filer::{OffsiteConfig, OffsiteTarget};
use hay_offsite::{Addressing, BucketConfig, OffsiteError, OffsiteKey, Patience, Repository};
use hay_rpc::credential::ClusterKey;

use crate::tiers::BucketAccessFlag;

const HEADING: &str = "Off-site copy";
const HOUR: Duration = Duration::from_secs(3_600);

/// How to reach the bucket, apart from its URL. These flags have no value parser, because clap would print a
/// rejected value, which may hold a credential.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct OffsiteAccessFlags {
    /// URL of a compatible server, such as MinIO
    #[arg(long, value_name = "URL", env = "HAY_OFFSITE_ENDPOINT", hide_env_values = true, help_heading = HEADING)]
    pub offsite_endpoint: Option<String>,
    /// S3 region [default: AWS_REGION, or us-east-1]
    #[arg(long, value_name = "NAME", env = "HAY_OFFSITE_REGION", help_heading = HEADING)]
    pub offsite_region: Option<String>,
    /// Source of the bucket's credentials: `env` reads the provider's usual environment variables, or those with
    /// the prefix HAY_OFFSITE_, and `instance` asks the instance metadata service [default: env]
    #[arg(long, value_name = "SOURCE", env = "HAY_OFFSITE_CREDENTIALS", hide_env_values = true, help_heading = HEADING)]
    pub offsite_credentials: Option<String>,
    /// Where S3 requests name the bucket: `path` for HOST/BUCKET, or `virtual` for BUCKET.HOST [default: path]
    #[arg(long, value_name = "STYLE", env = "HAY_OFFSITE_ADDRESSING", help_heading = HEADING)]
    pub offsite_addressing: Option<Addressing>,
    /// Storage class of new objects, such as STANDARD_IA. It must serve reads at once [default: the bucket's]
    #[arg(long, value_name = "NAME", env = "HAY_OFFSITE_STORAGE_CLASS", help_heading = HEADING)]
    pub offsite_storage_class: Option<String>,
    /// Applies to the cold tier too.
    #[command(flatten)]
    pub buckets: BucketAccessFlag,
}

impl OffsiteAccessFlags {
    /// Checks the settings and reads the credentials. It sends no request.
    pub fn connect(
        &self,
        url: &str,
        patience: Option<Patience>,
        key: &ClusterKey,
        clock: &SharedClock,
        random: &SharedRandom,
    ) -> Result<Repository, OffsiteError> {
        let config = BucketConfig {
            url: url.to_owned(),
            endpoint: self.offsite_endpoint.clone(),
            region: self.offsite_region.clone(),
            credentials: self.offsite_credentials.as_deref().unwrap_or("env").parse()?,
            addressing: self.offsite_addressing.unwrap_or_default(),
            storage_class: self.offsite_storage_class.clone(),
        };
        Repository::connect(
            config,
            self.buckets.access(),
            patience,
            offsite_key(key),
            clock.clone(),
            random.clone(),
        )
    }
}

pub(super) fn offsite_key(key: &ClusterKey) -> OffsiteKey {
    let current = OffsiteKey::new(key.cluster(), |purpose| key.seeds().current().derive(purpose));
    key.seeds().all().skip(1).fold(current, |key, seed| key.also_reading(|purpose| seed.derive(purpose)))
}

/// Flags of `hay filer` and `hay server`.
#[derive(Debug, Clone, clap::Args)]
pub struct OffsiteFlags {
    /// Keep an encrypted copy of the entire store here: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// file://DIRECTORY. Use the same value on all filers
    #[arg(long, value_name = "URL", env = "HAY_OFFSITE_URL", hide_env_values = true, help_heading = HEADING)]
    pub offsite_url: Option<String>,
    /// How to reach the bucket.
    #[command(flatten)]
    pub access: OffsiteAccessFlags,
    /// Interval between recovery points
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_interval, env = "HAY_OFFSITE_EVERY", help_heading = HEADING)]
    pub offsite_every: Duration,
    /// Interval between full copies of the metadata. On PostgreSQL, only these are recovery points [default: 1d,
    /// or 1h on PostgreSQL]
    #[arg(long, value_name = "TIME", value_parser = parse_interval, env = "HAY_OFFSITE_BASE_EVERY", help_heading = HEADING)]
    pub offsite_base_every: Option<Duration>,
    /// Bytes of contents that the audit reads back from the bucket in a day, which a provider may bill as egress
    /// [default: 512KiB in each interval between recovery points, which is 1.4GiB a day]
    #[arg(long, value_name = "SIZE", value_parser = parse_budget, env = "HAY_OFFSITE_AUDIT_BUDGET", help_heading = HEADING)]
    pub offsite_audit_budget: Option<u64>,
}

fn parse_budget(text: &str) -> anyhow::Result<u64> {
    let bytes = parse_size(text)?;
    anyhow::ensure!(bytes >= 1 << 20, "use at least 1MiB, and write the unit");
    Ok(bytes)
}

fn parse_interval(text: &str) -> anyhow::Result<Duration> {
    let interval = parse_duration(text)?;
    anyhow::ensure!(
        (Duration::from_millis(100)..=30 * 24 * HOUR).contains(&interval),
        "use a time from 100ms to 30d"
    );
    Ok(interval)
}

impl OffsiteFlags {
    pub(crate) fn config(
        &self,
        is_postgres: bool,
        key: &ClusterKey,
        clock: &SharedClock,
        random: &SharedRandom,
    ) -> anyhow::Result<OffsiteConfig> {
        let repository = self
            .offsite_url
            .as_ref()
            .map(|url| self.access.connect(url, None, key, clock, random))
            .transpose()?;
        let unset = OffsiteAccessFlags { buckets: self.access.buckets, ..OffsiteAccessFlags::default() };
        if repository.is_none() && self.access != unset {
            tracing::warn!("no off-site copy is made, because offsite.url is not set");
        }
        let base_every = self.offsite_base_every.unwrap_or(if is_postgres { HOUR } else { 24 * HOUR });
        let target = repository.map(|repository| OffsiteTarget {
            repository,
            every: self.offsite_every,
            base_every,
            audit_bytes_per_day: self.offsite_audit_budget,
        });
        Ok(OffsiteConfig {
            key: Some(offsite_key(key)),
            target,
            source_access: self.access.buckets.access(),
            ..OffsiteConfig::default()
        })
    }
}
