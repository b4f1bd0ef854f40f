//! Runs one volume server for each directory of a process.

use std::sync::Arc;

use futures::future::join_all;
use hay_common::tiers::Tier;
use hay_volume_server::store::is_read_only;
use hay_volume_server::{Promoted, TierRole, VolumeServer};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::layout::{Layout, delete_cache};
use super::plan::{PlannedDirectory, Purpose};
use super::probe::Probe;
use super::slot::{ServerConnections, ServerSlot};
use super::stores::{limited_disk, open_cache};
use super::supervisor::{Process, Supervisor, wait_until_reported};
use super::{SharedConfig, blocking};
use crate::limited_disk::LimitedDisk;
use crate::limits::RESTORE_REPORT_TIMEOUT;

/// The volume servers of a process.
#[derive(Clone)]
pub struct VolumeServers {
    process: Arc<Process>,
    supervisors: Arc<Mutex<JoinSet<()>>>,
    exited: CancellationToken,
}

impl VolumeServers {
    /// Starts the servers. `all_connections` has one entry for each directory of `layout`.
    pub async fn start(
        mut layout: Layout,
        shared: &SharedConfig,
        all_connections: Vec<ServerConnections>,
    ) -> anyhow::Result<Self> {
        let (promoted, limited) = start_cache(&mut layout, shared).await.unzip();
        let mut health = std::mem::take(&mut layout.health);
        health.begin(layout.directories().iter().map(|directory| directory.path.clone()).collect());
        if let [only] = layout.directories() {
            health.mark_reported(&only.path);
        }
        let role = TierRole {
            process: shared.random.u128().max(1),
            configured: layout.is_automatic,
            restores_index: layout.restores_index,
            accepts_shards: layout.accepts_shards,
            promoted,
            ..TierRole::default()
        };
        let slots = all_connections.iter().map(|connections| connections.slot.clone()).collect();
        *role.disks.lock() = health.report();
        let (shared, health) = (shared.clone(), Mutex::new(health));
        let process = Arc::new(Process { layout, shared, role, slots, health, saving: Mutex::default() });
        let all = process.layout.directories().iter().zip(all_connections);
        let mut supervisors: Vec<_> =
            all.map(|(directory, connections)| Supervisor::new(&process, directory, connections)).collect();
        if let Some(first) = supervisors.first_mut() {
            first.limited = limited.flatten();
        }
        let servers = Self { process, supervisors: Arc::default(), exited: CancellationToken::new() };
        if let Err(error) = servers.start_each(&mut supervisors).await {
            servers.shutdown().await;
            return Err(error);
        }
        servers.process.record_servers().await;
        for supervisor in supervisors {
            let exit_guard = servers.exited.clone().drop_guard();
            servers.supervisors.lock().spawn(async move {
                let _exit_guard = exit_guard;
                supervisor.run().await;
            });
        }
        Ok(servers)
    }

    async fn start_each(&self, supervisors: &mut [Supervisor]) -> anyhow::Result<()> {
        // New masters must hear of the restored volumes before they have a server to create volumes on, or they
        // would reuse their ids.
        let restores = |supervisor: &Supervisor| {
            self.process.layout.restores_index && supervisor.directory.purpose == Purpose::Stubs
        };
        supervisors.sort_by_key(|supervisor| !restores(supervisor));
        // The disks of a tier open in parallel.
        for tier in supervisors.chunk_by_mut(|a, b| a.directory.label() == b.directory.label()) {
            join_all(tier.iter_mut().map(Supervisor::start))
                .await
                .into_iter()
                .collect::<anyhow::Result<()>>()?;
            let restored = tier.first().filter(|first| restores(first));
            if let Some(server) = restored.and_then(|first| first.connections.slot.get()) {
                wait_for_masters(&server).await?;
            }
        }
        if self.process.shared.outlives_disks {
            return Ok(());
        }
        self.any_directory(|_| Ok(()))
            .map_err(|reasons| anyhow::anyhow!("no directory can hold volumes: {reasons}"))
    }

    /// In the order of [`Layout::directories`].
    pub fn slots(&self) -> &[Arc<ServerSlot>] {
        &self.process.slots
    }

    /// The addresses of the hot tier's directories.
    pub fn hot_addresses(&self) -> Vec<String> {
        let hot = self.directories().filter(|(directory, _)| directory.tier == Tier::Hot);
        hot.map(|(_, slot)| slot.address.clone()).collect()
    }

    fn directories(&self) -> impl Iterator<Item = (&PlannedDirectory, &Arc<ServerSlot>)> {
        self.process.layout.directories().iter().zip(self.slots())
    }

    /// The readiness check: the servers can serve reads, and some directory has space for writes.
    pub fn ready(&self) -> Result<(), String> {
        self.ready_to_read()?;
        self.any_directory(VolumeServer::ready)
    }

    /// Like [`VolumeServers::ready`], but full disks do not count.
    pub fn ready_to_read(&self) -> Result<(), String> {
        // The process stays ready while a disk that has returned waits for the masters.
        for (directory, slot) in self.directories().filter(|(_, slot)| !slot.has_failed()) {
            let ready = slot.get().map_or(Ok(()), |server| server.ready_to_read());
            ready.map_err(|reason| self.with_tier_name(directory, reason))?;
        }
        self.any_directory(VolumeServer::ready_to_read)
    }

    /// Succeeds if some configured directory is in service and passes `check`.
    fn any_directory(&self, check: impl Fn(&VolumeServer) -> Result<(), String>) -> Result<(), String> {
        let mut reasons = Vec::new();
        for (directory, slot) in
            self.directories().filter(|(directory, _)| directory.purpose == Purpose::Volumes)
        {
            reasons.push(match slot.get().map(|server| check(&server)) {
                Some(Ok(())) => return Ok(()),
                Some(Err(reason)) => self.with_tier_name(directory, reason),
                None => {
                    let (dir, health) = (&directory.path, self.process.health.lock());
                    format!("{}: {}", dir.display(), health.failure(dir).unwrap_or("its server has stopped"))
                }
            });
        }
        Err(reasons.join("; "))
    }

    fn with_tier_name(&self, directory: &PlannedDirectory, reason: String) -> String {
        match self.slots().len() {
            1 => reason,
            _ => format!("{} tier: {reason}", directory.tier),
        }
    }

    /// Resolves when a task of any server has ended, unless its disk had failed.
    pub async fn exited(&self) {
        self.exited.cancelled().await;
    }

    /// Stops all servers. The first stops last, because it closes the cache that the others use.
    pub async fn shutdown(&self) {
        let mut supervisors = std::mem::take(&mut *self.supervisors.lock());
        supervisors.shutdown().await;
        if let Some((first, others)) = self.slots().split_first() {
            join_all(others.iter().map(|slot| slot.shutdown())).await;
            first.shutdown().await;
        }
    }
}

/// Opens the cache of promoted copies, and the size limit of the first directory, whose disk it shares. A failure
/// counts as one of that directory.
async fn start_cache(
    layout: &mut Layout,
    shared: &SharedConfig,
) -> Option<(Arc<Promoted>, Option<Arc<LimitedDisk>>)> {
    let (path, size) = layout.plan.cache.clone()?;
    let first =
        layout.directories().first().filter(|first| !layout.failures.contains_key(&first.path))?.clone();
    let (dir, shared) = (first.path.clone(), shared.clone());
    let (probe, has_missed_erasures) =
        (Probe::new(&shared.disk, &dir), layout.health.has_missed_erasures(&dir));
    let open = blocking(move || {
        if is_read_only(shared.disk.as_ref(), &first.path) {
            return Ok(None);
        }
        if has_missed_erasures {
            delete_cache(&path)?;
        }
        let limited = limited_disk(&first, &shared)?;
        Ok(Some((open_cache(&path, size, limited.as_deref(), &shared)?, limited)))
    });
    probe.guard(open).await.map_err(|error| layout.failures.insert(dir, format!("{error:#}"))).ok()?
}

async fn wait_for_masters(server: &VolumeServer) -> anyhow::Result<()> {
    tokio::time::timeout(RESTORE_REPORT_TIMEOUT, wait_until_reported(server)).await.map_err(|_| {
        let cause = server.ready_to_read().err().unwrap_or_default();
        anyhow::anyhow!(
            "the cold volumes are restored, but {cause}; start the masters, then repeat this command"
        )
    })
}
