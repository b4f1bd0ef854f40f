//! Flags of `hay server`.

use std::net::SocketAddr;
use std::path::Path;

use hay_common::tiers::Tier;

use super::cluster_flags::{self, ClusterFlags};
use super::drop_in_settings::DropInSettings;
use crate::flags::VaryingSetting;
use crate::roles::shared::{
    DataFlags, FilerFlags, GatewayFlags, MasterFlags, ProcessFlags, StorageFlags, VolumeFlags,
};
use crate::roles::{IntegrityFlags, OffsiteFlags};
use crate::tiers::{TierFlags, TieringFlags, Tiers};

pub(crate) const DEFAULT_DIR: &str = "./data";

/// Flags of `hay server`.
#[derive(Debug, Clone, clap::Args)]
#[command(mut_args = adapt_shared_flag, after_help = "\
Examples:
  hay server --dir ./data
  hay server --dir /srv/haystore --http 127.0.0.1:9000
  hay server --config tiers.yaml
  hay server --hot-dir /ssd/hay --hot-max-size 100GB --warm-dir /hdd/hay
  hay server --hot-dir /disk1 --hot-dir /disk2 --hot-dir /disk3

Three machines that tolerate the failure of one, with the same command and key on each:
  hay server --dir /srv/haystore --cluster-key /etc/haystore/cluster.key \\
      --https 0.0.0.0:8443 --peers 10.0.0.1,10.0.0.2,10.0.0.3

The first start creates the tenant `default` and writes the server URL and an administrator's token to
DIR/credentials.toml. Other commands find this file automatically if DIR is ./data or HAY_DIR; otherwise,
set --credentials or HAY_CREDENTIALS.")]
pub struct Args {
    /// The data directory.
    #[command(flatten)]
    pub data: DataFlags,
    /// The default of --dir in the image, where that flag would override HAY_DIR and the configuration file
    #[arg(long, hide = true, value_name = "DIR")]
    pub default_dir: Option<String>,
    /// Directories and bucket of the storage tiers.
    #[command(flatten)]
    pub tiers: Box<TierFlags>,
    /// Thresholds for moving contents between tiers.
    #[command(flatten)]
    pub tiering: Box<TieringFlags>,
    /// The off-site copy.
    #[command(flatten)]
    pub offsite: Box<OffsiteFlags>,
    /// The other machines of a cluster.
    #[command(flatten)]
    pub cluster: Box<ClusterFlags>,
    /// Settings of the gateway.
    #[command(flatten)]
    pub gateway: Box<GatewayFlags>,
    /// Offer read-only access to the volumes on this address, as a master would. `hay gateway --restored-dir` and
    /// `hay filer find-backup` take it as --masters, with DIR/cluster.key
    #[arg(long, listen_setting())]
    pub listen: Option<SocketAddr>,
    /// The free space to keep.
    #[command(flatten)]
    pub storage: StorageFlags,
    /// Settings of the volume servers.
    #[command(flatten)]
    pub volumes: VolumeFlags,
    /// Settings of the master.
    #[command(flatten)]
    pub master: Box<MasterFlags>,
    /// Settings of the filer.
    #[command(flatten)]
    pub filer: Box<FilerFlags>,
    /// Protection of the metadata from corruption.
    #[command(flatten)]
    pub integrity: IntegrityFlags,
    /// Flags of every server process.
    #[command(flatten)]
    pub process: Box<ProcessFlags>,
    /// Command that started the server, for error messages that explain how to change a flag
    #[arg(long, hide = true, value_name = "COMMAND")]
    pub started_by: Option<String>,
    /// Set by `hay offsite open`. The store then refuses writes, expires no files and fetches no contents.
    #[arg(skip)]
    pub is_past_state: bool,
    /// Set in the drop-in mode for MinIO.
    #[arg(skip)]
    pub drop_in: Option<Box<DropInSettings>>,
}

/// Gives a flag of the separate roles the default or the heading that it has in `hay server`.
fn adapt_shared_flag(flag: clap::Arg) -> clap::Arg {
    match flag.get_id().as_str() {
        "dir" => flag.required(false).default_value(DEFAULT_DIR),
        "host" | "rack" | "zone" | "replicas_min" | "read_cache_mb" | "insecure_no_tls" => {
            flag.help_heading(cluster_flags::HEADING)
        }
        _ => flag,
    }
}

impl Args {
    /// Validates the tier settings for the data directory `dir`. It changes nothing on disk.
    pub(crate) fn resolved_tiers(&self, dir: &Path) -> anyhow::Result<Tiers> {
        let mut tiers = self.tiers.resolve(dir, Tier::Hot, self.tiering.erasure.unwrap_or_default())?;
        tiers.bucket_access = self.offsite.access.buckets.access();
        tiers.check_fit(self.master.replicas.unwrap_or(1).into())?;
        Ok(tiers)
    }

    pub(super) fn worker_threads(&self) -> usize {
        if self.process.workers == 0 { crate::process::cores() } else { self.process.workers }
    }

    /// Explains why `--http` cannot be bound.
    pub(super) fn bind_error(&self, error: &std::io::Error) -> anyhow::Error {
        let advice = match self.started_by.as_deref() {
            Some(command) => {
                format!(
                    "choose another address with `{command} HTTP=127.0.0.1:9000` (the server's flag is --http)"
                )
            }
            None if self.drop_in.is_some() => "choose another address with --console-address".to_owned(),
            None => "choose another address, such as --http 127.0.0.1:9000".to_owned(),
        };
        match error.kind() {
            std::io::ErrorKind::AddrInUse => anyhow::anyhow!("{} is in use; {advice}", self.gateway.http),
            _ => anyhow::anyhow!("cannot listen on {}: {error}; {advice}", self.gateway.http),
        }
    }

    /// Refuses the flags that a single server would ignore.
    pub(super) fn check_cluster_flags(&self) -> anyhow::Result<()> {
        match self.cluster_settings().find(|(_, variable)| std::env::var_os(variable).is_none()) {
            Some((flag, _)) => {
                anyhow::bail!("{flag} applies only to a machine of a cluster; add --peers, or remove it")
            }
            None => Ok(()),
        }
    }

    /// Logs the variables that a single server ignores.
    pub(super) fn log_cluster_variables(&self) {
        for (_, variable) in self.cluster_settings() {
            tracing::warn!(variable, "setting has no effect without --peers");
        }
    }

    /// The flag and the variable of each given setting that only a machine uses.
    fn cluster_settings(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let settings = [
            ("--advertise", "HAY_ADVERTISE", self.cluster.advertise.is_some()),
            ("--cluster-key", "HAY_CLUSTER_KEY", self.cluster.cluster_key.is_some()),
            ("--host", "HAY_HOST", self.volumes.host.is_some()),
            ("--rack", "HAY_RACK", self.volumes.rack.is_some()),
            ("--zone", "HAY_ZONE", self.volumes.zone.is_some()),
            ("--replicas-min", "HAY_REPLICAS_MIN", self.master.replicas_min.is_some()),
            ("--read-cache-mb", "HAY_READ_CACHE_MB", self.gateway.read_cache_mb.is_some()),
            ("--insecure-no-tls", "HAY_INSECURE_NO_TLS", self.process.insecure_no_tls),
        ];
        settings.into_iter().filter_map(|(flag, variable, is_set)| is_set.then_some((flag, variable)))
    }
}
