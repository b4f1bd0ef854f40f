//! Runs the volume server of one directory: stops it when its disk fails, and starts another when the disk
//! returns or is replaced.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hay_common::disk::SharedDisk;
use hay_volume_server::store::{StoreError, is_read_only};
use hay_volume_server::{Deps, DirectoryFacts, TierRole, VolumeServer, VolumeServerConfig};
use parking_lot::Mutex;

use super::health::Health;
use super::layout::{Layout, delete_cache};
use super::plan::{PlannedDirectory, Purpose};
use super::probe::{Identity, Probe, check_mount_point};
use super::slot::{ServerConnections, ServerSlot};
use super::stores::{limited_disk, store_config};
use super::{SharedConfig, blocking};
use crate::copies::{directory_identity, newly_filled_ms};
use crate::limited_disk::LimitedDisk;
use crate::limits::{DISK_PROBE_INTERVAL, DISK_REOPEN_DELAY_MAX, REPORT_POLL};
use crate::mounts;

/// What the supervisors of a process share.
pub(super) struct Process {
    pub layout: Layout,
    pub shared: SharedConfig,
    /// The fields that are the same for all directories.
    pub role: TierRole,
    /// In the order of [`Layout::directories`].
    pub slots: Vec<Arc<ServerSlot>>,
    pub health: Mutex<Health>,
    /// Held while `health` is saved.
    pub saving: Mutex<()>,
}

impl Process {
    fn update_health<T>(&self, change: impl FnOnce(&mut Health) -> T) -> T {
        let mut health = self.health.lock();
        let result = change(&mut health);
        *self.role.disks.lock() = health.report();
        result
    }

    /// A read-only cache would fail every delete of a needle that it holds.
    async fn stop_promotion_when_read_only(self: &Arc<Self>, server: &VolumeServer) {
        while !server.store().is_read_only() {
            tokio::time::sleep(DISK_PROBE_INTERVAL).await;
        }
        self.update_health(|health| health.mark_read_only(&server.store().config().dir));
        self.record_servers().await;
        self.role.promoted.iter().for_each(|promoted| promoted.disable());
    }

    /// Follows every change of the set of running servers.
    pub async fn record_servers(self: &Arc<Self>) {
        if let Some(promoted) = &self.role.promoted {
            // The lock keeps an older list from replacing a newer one.
            let _health = self.health.lock();
            let servers: Vec<_> = self.slots.iter().filter_map(|slot| slot.get()).collect();
            promoted.set_origins(servers.iter().map(|server| server.store()));
        }
        let (Some(data_dir), this) = (self.layout.health_dir.clone(), self.clone()) else { return };
        let save = move || {
            let _saving = this.saving.lock();
            let health = this.health.lock().clone();
            health.store(this.shared.disk.as_ref(), &data_dir)
        };
        if let Err(error) = blocking(save).await {
            tracing::warn!(%error, "cannot write disks.toml");
        }
    }
}

pub(super) struct Supervisor {
    process: Arc<Process>,
    pub directory: PlannedDirectory,
    pub connections: ServerConnections,
    /// The cache of promoted copies, if it is on this disk.
    cache: Option<PathBuf>,
    /// The size limit for the first start, if the cache shares it.
    pub limited: Option<Arc<LimitedDisk>>,
    probe: Probe,
    identity: Identity,
}

impl Supervisor {
    pub fn new(process: &Arc<Process>, directory: &PlannedDirectory, connections: ServerConnections) -> Self {
        let is_first = process.layout.directories().first() == Some(directory);
        Self {
            process: process.clone(),
            directory: directory.clone(),
            connections,
            cache: process.layout.plan.cache.clone().filter(|_| is_first).map(|(path, _)| path),
            limited: None,
            probe: Probe::new(&process.shared.disk, &directory.path),
            identity: None,
        }
    }

    /// The first start. Fails only if the process must not run without this directory.
    pub async fn start(&mut self) -> anyhow::Result<()> {
        let opened = match self.process.layout.failures.get(&self.directory.path).cloned() {
            Some(reason) => Err(anyhow::anyhow!(reason)),
            None => self.open().await,
        };
        let Err(error) = opened else { return Ok(()) };
        let is_misconfigured = error.chain().any(|cause| {
            matches!(cause.downcast_ref(), Some(StoreError::InUse(_) | StoreError::ForeignCluster { .. }))
        });
        if is_misconfigured || !self.is_probed() {
            let dir = self.directory.path.display();
            return Err(error).with_context(|| format!("cannot start the volume server in {dir}"));
        }
        self.mark_failed(&format!("{error:#}"));
        Ok(())
    }

    /// Returns only if a task of the server ends unexpectedly.
    pub async fn run(mut self) {
        loop {
            let Some(server) = self.connections.slot.get() else {
                self.reopen().await;
                continue;
            };
            let is_probed = self.is_probed();
            let serving = async {
                wait_until_reported(&server).await;
                self.process.update_health(|health| health.mark_reported(&self.directory.path));
                if self.cache.is_some() {
                    self.process.stop_promotion_when_read_only(&server).await;
                }
                std::future::pending::<()>().await;
            };
            let reason = tokio::select! {
                () = serving => return,
                () = server.any_task_ended() => return,
                reason = self.probe.failure(&self.identity), if is_probed => reason,
            };
            self.mark_failed(&reason);
            // Wait even for a hung disk, because the old server must not write among a new one's files.
            tokio::join!(server.shutdown(), self.process.record_servers());
        }
    }

    /// A process's only disk stays in service, so that whatever is still readable can be read, unless its failure
    /// would stop other roles. The cold tier's index has its own recovery procedure.
    fn is_probed(&self) -> bool {
        let Process { layout, shared, .. } = self.process.as_ref();
        let may_fail = layout.disks() > 1 || (shared.outlives_disks && layout.is_automatic);
        may_fail && self.directory.purpose != Purpose::Stubs
    }

    fn mark_failed(&mut self, reason: &str) {
        self.limited = None;
        self.connections.slot.mark_failed();
        if let Some(promoted) = self.process.role.promoted.as_ref().filter(|_| self.cache.is_some()) {
            promoted.disable();
        }
        if self.process.update_health(|health| health.mark_failed(&self.directory.path, reason)) {
            tracing::error!(dir = %self.directory.path.display(), reason, "disk failed");
        }
    }

    async fn reopen(&mut self) {
        // Opening can read every volume, so attempts on an unchanged directory become rarer.
        let (mut previous, mut waited, mut delay) = (None, Duration::ZERO, Duration::ZERO);
        loop {
            tokio::time::sleep(DISK_PROBE_INTERVAL).await;
            waited += DISK_PROBE_INTERVAL;
            let found = self.probe.check().await;
            if previous.replace(found.clone()).as_ref() != Some(&found) {
                delay = Duration::ZERO;
            } else if waited < delay {
                continue;
            }
            match found {
                Err(reason) => self.mark_failed(&reason),
                Ok(_) => match self.open().await {
                    Ok(()) => break,
                    Err(error) => self.mark_failed(&format!("{error:#}")),
                },
            }
            (waited, delay) = (Duration::ZERO, (2 * delay).clamp(DISK_PROBE_INTERVAL, DISK_REOPEN_DELAY_MAX));
        }
        self.process.record_servers().await;
        tracing::info!(dir = %self.directory.path.display(), "disk back in service");
        if self.cache.is_some() {
            tracing::warn!("promotion is off because its disk failed; restart the process to resume it");
        }
    }

    async fn open(&mut self) -> anyhow::Result<()> {
        let (limited, dir) = (self.limited.take(), self.directory.path.clone());
        let was_mount_point = self.process.health.lock().was_mount_point(&dir);
        let takes_volumes = self.directory.purpose == Purpose::Volumes;
        let check = move || {
            if takes_volumes && !dir.join("node").exists() {
                mounts::check(&dir)?;
            }
            check_mount_point(&dir, was_mount_point)
        };
        let is_mount_point = self.probe.guard(blocking(check)).await?;
        let start = Box::pin(self.start_server(limited));
        let server = if self.is_probed() { self.probe.guard(start).await? } else { start.await? };
        if self.is_probed() {
            // After a failure here, no later check matches, so the server is stopped.
            self.identity = Some(self.probe.check().await.ok().flatten().unwrap_or_default());
        }
        self.process
            .update_health(|health| health.mark_open(&self.directory.path, server.node(), is_mount_point));
        self.connections.slot.set(Some(server));
        Ok(())
    }

    /// What a cold-tier server needs to claim the bucket. Offline commands claim nothing.
    async fn directory_facts(&self) -> anyhow::Result<Option<DirectoryFacts>> {
        if self.directory.purpose != Purpose::Stubs || self.process.layout.health_dir.is_none() {
            return Ok(None);
        }
        let (dir, random) = (self.directory.path.clone(), self.process.shared.random.clone());
        blocking(move || {
            let identity = directory_identity(&dir, random.as_ref());
            Ok(Some(DirectoryFacts { identity, newly_filled_ms: newly_filled_ms(&dir) }))
        })
        .await
    }

    async fn start_server(&self, limited: Option<Arc<LimitedDisk>>) -> anyhow::Result<Arc<VolumeServer>> {
        let (Process { layout, shared, .. }, directory) = (self.process.as_ref(), &self.directory);
        let (process, planned) = (self.process.clone(), directory.clone());
        // The cache has missed the erasures since the failure.
        let stale_cache = self.cache.clone().filter(|_| self.connections.slot.has_failed());
        let (store, limited, device) = blocking(move || {
            if !is_read_only(process.shared.disk.as_ref(), &planned.path) {
                stale_cache.as_deref().map_or(Ok(()), delete_cache)?;
            }
            let device = planned.path.metadata().ok().map(|metadata| metadata.dev());
            let limited = if limited.is_some() { limited } else { limited_disk(&planned, &process.shared)? };
            Ok((store_config(&planned, &process.layout, &process.shared)?, limited, device))
        })
        .await?;
        let facts = self.directory_facts().await?;
        let ServerConnections { slot, master, peers } = self.connections.clone();
        let config = VolumeServerConfig {
            store,
            address: slot.address.clone(),
            rack: shared.rack.clone(),
            zone: shared.zone.clone(),
            tier: directory.label().to_owned(),
        };
        let deps = Deps {
            disk: limited.map_or_else(|| shared.disk.clone(), |disk| disk as SharedDisk),
            clock: shared.clock.clone(),
            random: shared.random.clone(),
            lease_key: shared.key.public(),
            master: Box::new(move |node| master(node)),
            peers: Box::new(move |node| peers(node)),
        };
        let draining = layout.is_automatic && directory.purpose == Purpose::Draining;
        let role = TierRole {
            draining,
            bucket: layout.bucket.clone().filter(|_| directory.purpose == Purpose::Stubs),
            directory: facts,
            shares_cache: self.cache.is_none() || slot.has_failed(),
            host: layout.host(directory, shared),
            device,
            ..self.process.role.clone()
        };
        let server = VolumeServer::start_in_tier(config, deps, role).await?;
        if layout.is_automatic {
            let dir = directory.path.display();
            tracing::info!(tier = %directory.tier, %dir, address = slot.address, draining, "tier opened");
        }
        Ok(server)
    }
}

pub(super) async fn wait_until_reported(server: &VolumeServer) {
    while server.ready_to_read().is_err() {
        tokio::time::sleep(REPORT_POLL).await;
    }
}
