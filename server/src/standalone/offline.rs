//! Opens the volumes of a stopped standalone server, so that offline commands can read them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::FromArgMatches;
use hay_cluster_client::ReplicaReader;
use hay_common::clock::SystemClock;
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::ids::NodeId;
use hay_common::random::SharedRandom;
use hay_master::MasterCore;
use hay_rpc::credential::ClusterKey;
use hay_rpc::{Guard, Peer, Role, direct_master};

use super::args::Args;
use super::environment::Environment;
use super::read_ports::ReadPorts;
use super::roles::start_master;
use super::volumes;
use crate::directory::DataDirectory;
use crate::tiers::{Layout, VolumeServers};

/// How long the directories may take to report. Reads of what is still missing then fail with their own errors.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A data directory's master and volume servers, running in this process without a port.
pub struct OfflineStore {
    /// Reads needles from the volumes.
    pub reader: ReplicaReader,
    volumes: VolumeServers,
    master: Arc<MasterCore>,
    /// Keeps the directory locked until all have stopped.
    _directory: DataDirectory,
}

impl OfflineStore {
    /// Opens the directory of a stopped `hay server`, and the tiers that it has recorded.
    ///
    /// # Errors
    /// Fails if it is not a standalone server's directory, is in use, or is damaged.
    pub async fn open(dir: &Path, random: SharedRandom) -> anyhow::Result<Self> {
        anyhow::ensure!(
            dir.join("master").is_dir()
                && ["volume", "tiers.toml"].iter().any(|name| dir.join(name).exists()),
            "{} is not the directory of a standalone server (`hay server --dir`); for a cluster, use --masters",
            dir.display()
        );
        let disk: SharedDisk = RealDisk::shared();
        let directory = DataDirectory::open(disk.as_ref(), dir)?;
        anyhow::ensure!(
            !directory.is_joined(),
            "{} belongs to a machine of a cluster; start the cluster, and use --masters",
            dir.display()
        );
        let key = ClusterKey::load(disk.as_ref(), &directory.join("cluster.key"))?;
        let key =
            Arc::new(key.with_context(|| {
                format!("{} has no cluster.key; restore it from a backup", dir.display())
            })?);
        let metrics = Arc::new(String::new);
        let env = Environment { disk, clock: SystemClock::shared(), random, key, metrics };
        let guard = Arc::new(Guard::new(&env.key, env.clock.clone()));
        let args = default_args()?;
        let shared = volumes::shared_config(&args, &env);
        let layout = Layout::load_recorded(&directory, &shared).await?;
        let master = start_master(&args, None, None, &directory, &env).await?;
        let volumes = match volumes::start(layout, &shared, &guard, &master, &ReadPorts::default()).await {
            Ok(volumes) => volumes,
            Err(error) => {
                master.shutdown().await;
                return Err(error);
            }
        };
        let _ = tokio::time::timeout(REPORT_TIMEOUT, wait_until_readable(&master, &volumes)).await;
        let peer = Peer { role: Role::Filer, node: NodeId::from_random(env.random.u128()) };
        let peers = volumes::peers(volumes.slots(), &guard, peer);
        let reader = ReplicaReader::new(direct_master(master.clone(), guard, peer), peers);
        Ok(Self { reader, volumes, master, _directory: directory })
    }

    /// Shuts down the volume servers and the master cleanly.
    pub async fn close(self) {
        self.volumes.shutdown().await;
        self.master.shutdown().await;
    }
}

/// Waits until the master knows the servers' present addresses, and has told the index server where the shards are.
async fn wait_until_readable(master: &MasterCore, volumes: &VolumeServers) {
    let has_layouts = || {
        let state = master.state();
        let state = state.read();
        let servers = volumes.slots().iter().filter_map(|slot| slot.get());
        servers.filter(|server| state.is_index_server(server.node())).all(|server| {
            let mut indexes =
                state.volumes_on(server.node()).filter(|id| server.store().state(*id).is_some());
            indexes.all(|id| server.stripe_layout(id).as_deref() == state.stripe_layout(id).as_ref())
        })
    };
    while volumes.ready_to_read().is_err() || !has_layouts() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The default server flags, with periodic scrubbing disabled. Variables are ignored, because they could change the store.
fn default_args() -> anyhow::Result<Args> {
    let command =
        <Args as clap::Args>::augment_args(clap::Command::new("server")).mut_args(|flag| flag.env(None));
    let mut args = Args::from_arg_matches(&command.try_get_matches_from(["server"])?)?;
    args.volumes.scrub_every = Duration::ZERO;
    Ok(args)
}
