//! Flags of several separate roles. For `hay server`, they are optional or have another form.

use std::path::PathBuf;

use crate::flags::VaryingSetting;

/// The cluster key, which every separate role needs.
#[derive(Debug, Clone, clap::Args)]
pub struct ClusterKeyFlag {
    /// Cluster key file from `hay cluster new-key`; the same for every process in the cluster
    #[arg(long, cluster_key_setting())]
    pub cluster_key: PathBuf,
}

/// Flags of the roles that serve gRPC.
#[derive(Debug, Clone, clap::Args)]
pub struct ServiceFlags {
    /// Address that other processes use to reach this one, if different from --listen
    #[arg(long, advertise_setting(), value_name = "HOST:PORT")]
    pub advertise: Option<String>,
}
