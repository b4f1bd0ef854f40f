//! Flags of several separate roles. For `hay server`, they are optional or have another form.

use std::path::PathBuf;

/// The cluster key, which every separate role needs.
#[derive(Debug, Clone, clap::Args)]
pub struct ClusterKeyFlag {
    /// Cluster key file from `hay cluster new-key`; the same for every process in the cluster
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: PathBuf,
}

/// Flags of the roles that serve gRPC.
#[derive(Debug, Clone, clap::Args)]
pub struct ServiceFlags {
    /// Address that other processes use to reach this one, if different from --listen
    #[arg(long, value_name = "HOST:PORT", env = "HAY_ADVERTISE")]
    pub advertise: Option<String>,
}
