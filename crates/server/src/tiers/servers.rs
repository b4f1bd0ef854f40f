//! Runs one volume server for each directory of a process.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use futures::FutureExt;
use futures::future::select_all;
use hay_client::Peers;
use hay_common::disk::SharedDisk;
use hay_common::ids::NodeId;
use hay_proto::rpc::DynMaster;
use hay_volume_server::store::StoreConfig;
use hay_volume_server::{Deps, Promoted, TierRole, VolumeServer, VolumeServerConfig};

use super::config::{CacheSize, new_volume_space_bytes, reserve_bytes};
use super::layout::{Layout, delete_cache};
use super::plan::{PlannedDirectory, Purpose};
use super::{SharedConfig, blocking};
use crate::directory::free_space_reserve;
use crate::limited_disk::LimitedDisk;
use crate::limits::{
    NEW_VOLUME_SPACE_BYTES_MIN, PROMOTED_BYTES_MIN, PROMOTED_DISK_DIVISOR, RESTORE_REPORT_POLL,
    RESTORE_REPORT_TIMEOUT, ZERO_AHEAD_DIVISOR,
};

/// How one volume server is reached, and how it reaches the others.
pub struct ServerConnections {
    pub address: String,
    /// Creates its master client, given its id.
    pub master: Box<dyn FnOnce(NodeId) -> DynMaster + Send>,
    /// Creates its clients for other volume servers, given its id.
    pub peers: Box<dyn FnOnce(NodeId) -> Peers + Send>,
}

/// A running volume server.
#[derive(Clone)]
pub struct RunningServer {
    pub server: Arc<VolumeServer>,
    pub address: String,
    directory: PlannedDirectory,
}

/// The volume servers of a process, in the order of [`Layout::directories`].
#[derive(Clone)]
pub struct VolumeServers(Vec<RunningServer>);

impl VolumeServers {
    /// Starts the servers. `all_connections` has one entry for each directory of `layout`.
    pub async fn start(
        layout: Layout,
        shared: &SharedConfig,
        all_connections: Vec<ServerConnections>,
    ) -> anyhow::Result<Self> {
        let mut servers = Self(Vec::new());
        match servers.start_each(layout, shared, all_connections).await {
            Ok(()) => Ok(servers),
            Err(error) => {
                servers.shutdown().await;
                Err(error)
            }
        }
    }

    async fn start_each(
        &mut self,
        layout: Layout,
        shared: &SharedConfig,
        all_connections: Vec<ServerConnections>,
    ) -> anyhow::Result<()> {
        let Layout { plan, is_automatic, bucket, restores_index } = layout;
        let (process_id, mut cache, mut promoted) = (shared.random.u128().max(1), plan.cache, None);
        let mut prepared = Vec::new();
        for (directory, connections) in plan.directories.into_iter().zip(all_connections) {
            let limited = limited_disk(&directory, shared).await?;
            // The cache belongs to the first directory.
            if let Some((path, size)) = cache.take() {
                let (shared, volumes) = (shared.clone(), limited.clone());
                promoted =
                    Some(blocking(move || open_cache(&path, size, volumes.as_deref(), &shared)).await?);
            }
            prepared.push((directory, connections, limited));
        }
        // New masters must hear of the restored volumes before they have a server to create volumes on, or they
        // would reuse their ids.
        let restoring = prepared.iter().position(|entry| restores_index && entry.0.purpose == Purpose::Stubs);
        prepared.rotate_left(restoring.unwrap_or(0));
        for (directory, connections, limited) in prepared {
            let config = VolumeServerConfig {
                store: store_config(&directory, shared)?,
                address: connections.address.clone(),
                rack: shared.rack.clone(),
                zone: shared.zone.clone(),
                tier: directory.label().to_owned(),
            };
            let deps = Deps {
                disk: limited.map_or_else(|| shared.disk.clone(), |disk| disk as SharedDisk),
                clock: shared.clock.clone(),
                random: shared.random.clone(),
                lease_key: shared.key.public(),
                master: connections.master,
                peers: connections.peers,
            };
            let role = TierRole {
                process: process_id,
                configured: is_automatic,
                draining: is_automatic && directory.purpose == Purpose::Draining,
                bucket: bucket.clone().filter(|_| directory.purpose == Purpose::Stubs),
                restores_index,
                promoted: promoted.clone(),
            };
            let (dir, draining) = (directory.path.display(), role.draining);
            let server = VolumeServer::start_in_tier(config, deps, role).await;
            let server = server.with_context(|| format!("cannot start the volume server in {dir}"))?;
            if is_automatic {
                tracing::info!(tier = %directory.tier, %dir, address = connections.address, draining, "tier opened");
            }
            self.0.push(RunningServer { server: server.clone(), address: connections.address, directory });
            if restores_index && self.0.len() == 1 {
                wait_until_reported(&server).await?;
            }
        }
        self.0.rotate_right(restoring.unwrap_or(0));
        if let Some(promoted) = promoted {
            promoted.set_origins(self.0.iter().map(|running| running.server.store()));
        }
        Ok(())
    }

    pub fn iter(&self) -> impl Iterator<Item = &RunningServer> {
        self.0.iter()
    }

    /// The readiness check: every server can serve reads, and some directory has space for writes.
    pub fn ready(&self) -> Result<(), String> {
        self.ready_to_read()?;
        let mut reasons = Vec::new();
        for running in self.0.iter().filter(|running| running.directory.purpose == Purpose::Volumes) {
            match running.server.ready() {
                Ok(()) => return Ok(()),
                Err(reason) => reasons.push(self.with_tier_name(running, reason)),
            }
        }
        Err(reasons.join("; "))
    }

    /// Like [`VolumeServers::ready`], but full disks do not count.
    pub fn ready_to_read(&self) -> Result<(), String> {
        self.0.iter().try_for_each(|running| {
            running.server.ready_to_read().map_err(|reason| self.with_tier_name(running, reason))
        })
    }

    fn with_tier_name(&self, running: &RunningServer, reason: String) -> String {
        match self.0.len() {
            1 => reason,
            _ => format!("{} tier: {reason}", running.directory.tier),
        }
    }

    /// Resolves when a task of any server has ended.
    pub async fn exited(&self) {
        select_all(self.0.iter().map(|running| running.server.any_task_ended().boxed())).await;
    }

    /// Stops all servers. The first stops last, because it closes the cache that the others use.
    pub async fn shutdown(&self) {
        for running in self.0.iter().rev() {
            running.server.shutdown().await;
        }
    }
}

async fn wait_until_reported(server: &VolumeServer) -> anyhow::Result<()> {
    let reported = async {
        while server.ready_to_read().is_err() {
            tokio::time::sleep(RESTORE_REPORT_POLL).await;
        }
    };
    tokio::time::timeout(RESTORE_REPORT_TIMEOUT, reported).await.map_err(|_| {
        let cause = server.ready_to_read().err().unwrap_or_default();
        anyhow::anyhow!(
            "the cold volumes are restored, but {cause}; start the masters, then repeat this command"
        )
    })
}

async fn limited_disk(
    directory: &PlannedDirectory,
    shared: &SharedConfig,
) -> anyhow::Result<Option<Arc<LimitedDisk>>> {
    let Some(capacity_bytes) = directory.capacity_bytes else { return Ok(None) };
    let (disk, path) = (shared.disk.clone(), directory.path.clone());
    let limited = blocking(move || open_limited_disk(disk, &path, capacity_bytes, None)).await?;
    if limited.is_exceeded() {
        tracing::warn!(dir = %directory.path.display(), capacity_bytes, "directory is over its size limit");
    }
    Ok(Some(limited))
}

fn open_limited_disk(
    disk: SharedDisk,
    path: &Path,
    limit_bytes: u64,
    yields_to: Option<&LimitedDisk>,
) -> anyhow::Result<Arc<LimitedDisk>> {
    LimitedDisk::open(disk, path, limit_bytes, yields_to)
        .with_context(|| format!("cannot measure the files in {}", path.display()))
}

fn store_config(directory: &PlannedDirectory, shared: &SharedConfig) -> anyhow::Result<StoreConfig> {
    let mut config = StoreConfig { dir: directory.path.clone(), ..shared.store.clone() };
    config.reserve_bytes = match directory.capacity_bytes {
        Some(capacity_bytes) => reserve_bytes(capacity_bytes, shared.free_space_reserve),
        None => free_space_reserve(shared.disk.as_ref(), &directory.path, shared.free_space_reserve)?,
    };
    let min_free = match directory.purpose {
        Purpose::Stubs => Some(NEW_VOLUME_SPACE_BYTES_MIN),
        Purpose::Volumes | Purpose::Draining => directory.capacity_bytes.map(new_volume_space_bytes),
    };
    if let Some(min_free) = min_free {
        config.headroom_bytes = min_free;
        config.zero_ahead_bytes = config.zero_ahead_bytes.min(min_free / ZERO_AHEAD_DIVISOR);
    }
    Ok(config)
}

/// Opens the cache of promoted copies. It is disposable, so an unusable one is replaced. Blocks.
fn open_cache(
    path: &Path,
    size: CacheSize,
    volumes: Option<&LimitedDisk>,
    shared: &SharedConfig,
) -> anyhow::Result<Arc<Promoted>> {
    let open = || -> anyhow::Result<Arc<Promoted>> {
        shared.disk.create_dir_all(path)?;
        let limit_bytes = match size {
            CacheSize::Bytes(bytes) => bytes,
            CacheSize::DiskFraction => {
                (shared.disk.space(path)?.total / PROMOTED_DISK_DIVISOR).max(PROMOTED_BYTES_MIN)
            }
        };
        let disk = open_limited_disk(shared.disk.clone(), path, limit_bytes, volumes)?;
        anyhow::ensure!(!disk.is_exceeded(), "the promoted copies exceed their share of the tier");
        let (clock, random) = (shared.clock.clone(), shared.random.clone());
        let capacity_bytes = LimitedDisk::usable_bytes(limit_bytes);
        Ok(Promoted::open(path.to_owned(), capacity_bytes, shared.store.cluster, disk, clock, random)?)
    };
    open().or_else(|error| {
        tracing::warn!(dir = %path.display(), reason = format!("{error:#}"), "promoted copies discarded");
        delete_cache(path)?;
        open().with_context(|| format!("cannot open the promoted copies in {}", path.display()))
    })
}
