//! The flags with which `hay server` becomes one machine of a cluster.

use std::path::PathBuf;

use hay_cluster_client::machine_address::MachineAddress;

use crate::flags::VaryingSetting;

pub(super) const HEADING: &str = "Cluster";

/// A single server refuses the flags under this heading. It ignores their variables, which other commands read too.
#[derive(Debug, Clone, clap::Args)]
pub struct ClusterFlags {
    /// Run as one machine of a cluster. List the 3 or 5 machines that hold the metadata, the same on each; any other
    /// machine joins as storage and a gateway. PORT defaults to 7001, and a machine also uses the next six
    #[arg(long, peers_setting(), value_name = "HOST[:PORT],…", help_heading = HEADING)]
    pub peers: Vec<MachineAddress>,
    /// Address at which the other machines reach this one [default: the entry of --peers that leads here]
    #[arg(long, advertise_setting(), value_name = "HOST[:PORT]", help_heading = HEADING)]
    pub advertise: Option<MachineAddress>,
    /// Key file from `hay cluster new-key`; the same on every machine [default: DIR/cluster.key]
    #[arg(long, cluster_key_setting(), help_heading = HEADING)]
    pub cluster_key: Option<PathBuf>,
}
