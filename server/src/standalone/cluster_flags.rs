//! The flags with which `hay server` becomes one machine of a cluster.

use std::path::PathBuf;

use crate::flags::reduced_replica_count;
use crate::machine_address::MachineAddress;
use crate::roles::InternalTlsFlags;
use crate::roles::healing::HealingFlags;
use crate::tiers::parse_host;

const HEADING: &str = "Cluster";

/// The flags that a single server refuses read no variables, because those may be set for the separate roles.
#[derive(Debug, Clone, clap::Args)]
pub struct ClusterFlags {
    /// Run as one machine of a cluster. List the 3 or 5 machines that hold the metadata, the same on each; any other
    /// machine joins as storage and a gateway. PORT defaults to 7001, and a machine also uses the next six
    #[arg(long, value_name = "HOST[:PORT],…", value_delimiter = ',', help_heading = HEADING)]
    pub peers: Vec<MachineAddress>,
    /// Address at which the other machines reach this one [default: the entry of --peers that leads here]
    #[arg(long, value_name = "HOST[:PORT]", help_heading = HEADING)]
    pub advertise: Option<MachineAddress>,
    /// Key file from `hay cluster new-key`; the same on every machine [default: DIR/cluster.key]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub cluster_key: Option<PathBuf>,
    /// Name of this machine; replicas and shards are spread across hosts [default: the HOST of its address]
    #[arg(long, value_name = "NAME", value_parser = parse_host, help_heading = HEADING)]
    pub host: Option<String>,
    /// Rack of this machine; replicas are spread across racks
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub rack: Option<String>,
    /// Zone of this machine; replicas are spread across zones
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub zone: Option<String>,
    /// Keep writing while machines are down: new volumes may start with as few as N replicas, and repair adds the
    /// others later. At least 2, and at most --replicas [default: writes need all replicas]
    #[arg(long, value_name = "N", value_parser = reduced_replica_count(), help_heading = HEADING)]
    pub replicas_min: Option<u8>,
    /// Size of the cache of contents that are read repeatedly, in MiB; 0 disables it [default: 64, or less under a
    /// memory limit]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(..=1 << 20), help_heading = HEADING)]
    pub read_cache_mb: Option<u32>,
    /// Allow connections between machines, and to PostgreSQL, without TLS. Anyone on the network can read and forge
    /// such traffic
    #[arg(long, help_heading = HEADING)]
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
        let flags = [
            ("--advertise", self.advertise.is_some()),
            ("--cluster-key", self.cluster_key.is_some()),
            ("--host", self.host.is_some()),
            ("--rack", self.rack.is_some()),
            ("--zone", self.zone.is_some()),
            ("--replicas-min", self.replicas_min.is_some()),
            ("--read-cache-mb", self.read_cache_mb.is_some()),
            ("--insecure-no-tls", self.insecure_no_tls),
        ];
        match flags.into_iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) => {
                anyhow::bail!("{flag} applies only to a machine of a cluster; add --peers, or remove it")
            }
            None => Ok(()),
        }
    }
}
