//! The flags with which `hay server` becomes one machine of a cluster.

use std::path::PathBuf;

use crate::flags::reduced_replica_count;
use crate::machine_address::MachineAddress;
use crate::roles::InternalTlsFlags;
use crate::roles::healing::HealingFlags;
use crate::tiers::parse_host;

const HEADING: &str = "Cluster";

/// A single server refuses most of these flags. It ignores their variables, which other commands read too.
#[derive(Debug, Clone, clap::Args)]
pub struct ClusterFlags {
    /// Run as one machine of a cluster. List the 3 or 5 machines that hold the metadata, the same on each; any other
    /// machine joins as storage and a gateway. PORT defaults to 7001, and a machine also uses the next six
    #[arg(long, value_name = "HOST[:PORT],…", value_delimiter = ',', env = "HAY_PEERS", help_heading = HEADING)]
    pub peers: Vec<MachineAddress>,
    /// Address at which the other machines reach this one [default: the entry of --peers that leads here]
    #[arg(long, value_name = "HOST[:PORT]", env = "HAY_ADVERTISE", help_heading = HEADING)]
    pub advertise: Option<MachineAddress>,
    /// Key file from `hay cluster new-key`; the same on every machine [default: DIR/cluster.key]
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY", help_heading = HEADING)]
    pub cluster_key: Option<PathBuf>,
    /// Name of this machine; replicas and shards are spread across hosts [default: the HOST of its address]
    #[arg(long, value_name = "NAME", value_parser = parse_host, env = "HAY_HOST", help_heading = HEADING)]
    pub host: Option<String>,
    /// Rack of this machine; replicas are spread across racks
    #[arg(long, value_name = "NAME", env = "HAY_RACK", help_heading = HEADING)]
    pub rack: Option<String>,
    /// Zone of this machine; replicas are spread across zones
    #[arg(long, value_name = "NAME", env = "HAY_ZONE", help_heading = HEADING)]
    pub zone: Option<String>,
    /// Keep writing while machines are down: new volumes may start with as few as N replicas, and repair adds the
    /// others later. At least 2, and at most --replicas [default: writes need all replicas]
    #[arg(long, value_name = "N", value_parser = reduced_replica_count(), env = "HAY_REPLICAS_MIN", help_heading = HEADING)]
    pub replicas_min: Option<u8>,
    /// Size of the cache of contents that are read repeatedly, in MiB; 0 disables it [default: 64, or less under a
    /// memory limit]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(..=1 << 20), env = "HAY_READ_CACHE_MB", help_heading = HEADING)]
    pub read_cache_mb: Option<u32>,
    /// Allow connections between machines, and to PostgreSQL, without TLS. Anyone on the network can read and forge
    /// such traffic
    #[arg(long, env = "HAY_INSECURE_NO_TLS", help_heading = HEADING)]
    pub insecure_no_tls: bool,
    /// TLS between the machines.
    #[command(flatten)]
    pub tls: InternalTlsFlags,
    /// Automatic repair and balancing.
    #[command(flatten)]
    pub healing: HealingFlags,
}

impl ClusterFlags {
    /// Refuses the flags that a single server would ignore.
    pub(super) fn check_unused(&self) -> anyhow::Result<()> {
        match self.unused().find(|(_, variable)| std::env::var_os(variable).is_none()) {
            Some((flag, _)) => {
                anyhow::bail!("{flag} applies only to a machine of a cluster; add --peers, or remove it")
            }
            None => Ok(()),
        }
    }

    /// Logs the variables that a single server ignores.
    pub(super) fn log_unused(&self) {
        for (_, variable) in self.unused() {
            tracing::warn!(variable, "setting has no effect without --peers");
        }
    }

    /// The flag and the variable of each given setting that only a machine uses.
    fn unused(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let settings = [
            ("--advertise", "HAY_ADVERTISE", self.advertise.is_some()),
            ("--cluster-key", "HAY_CLUSTER_KEY", self.cluster_key.is_some()),
            ("--host", "HAY_HOST", self.host.is_some()),
            ("--rack", "HAY_RACK", self.rack.is_some()),
            ("--zone", "HAY_ZONE", self.zone.is_some()),
            ("--replicas-min", "HAY_REPLICAS_MIN", self.replicas_min.is_some()),
            ("--read-cache-mb", "HAY_READ_CACHE_MB", self.read_cache_mb.is_some()),
            ("--insecure-no-tls", "HAY_INSECURE_NO_TLS", self.insecure_no_tls),
        ];
        settings.into_iter().filter_map(|(flag, variable, is_set)| is_set.then_some((flag, variable)))
    }
}
