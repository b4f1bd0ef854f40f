//! Startup steps shared by all role processes.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::ids::NodeId;
use hay_common::random::{SharedRandom, SystemRandom};
use hay_common::shell;
use hay_gateway::RenderMetrics;
use hay_rpc::credential::ClusterKey;
use hay_rpc::tls::InternalTls;
use hay_rpc::{Credentials, Guard, Peer, Role};

use super::flags::ClusterKeyFlag;
use super::followed::Followed;
use super::shared::ProcessFlags;
use crate::process;
use crate::secret_file::check_private;
use crate::signals::ShutdownSignals;

/// The dependencies of a role.
#[derive(Clone)]
pub struct Environment {
    pub disk: SharedDisk,
    pub clock: SharedClock,
    pub random: SharedRandom,
    /// Identifies the cluster and signs credentials and leases.
    pub key: Arc<ClusterKey>,
    /// Authenticates and authorises incoming calls.
    pub guard: Arc<Guard>,
    /// Has the role's certificate.
    pub tls: Arc<InternalTls>,
    pub metrics: RenderMetrics,
    pub followed: Followed,
}

impl Environment {
    /// Loads the cluster key and installs the metrics recorder, so a process calls this once.
    pub async fn load(
        flags: &ProcessFlags,
        key: &ClusterKeyFlag,
        role: Role,
        clock: SharedClock,
    ) -> anyhow::Result<Self> {
        let disk: SharedDisk = RealDisk::shared();
        let random = SystemRandom::shared().context("cannot read random bytes from the system")?;
        let key = Arc::new(load_key(&disk, &key.cluster_key).await?);
        let guard = Arc::new(Guard::new(&key, clock.clone()));
        let metrics = crate::recorder::install()?;
        crate::rotation::report_step(&key);
        let tls = start_tls(flags, role, &key, &clock)?;
        let followed = Followed::new(&disk, key.cluster(), clock.clone());
        Ok(Self { disk, clock, random, key, guard, tls, metrics, followed })
    }

    /// The environment of a further role in the same process.
    pub fn with_role(&self, flags: &ProcessFlags, role: Role) -> anyhow::Result<Self> {
        Ok(Self { tls: start_tls(flags, role, &self.key, &self.clock)?, ..self.clone() })
    }

    /// Returns the credentials with which this process calls others as `role` and `node`.
    pub fn credentials(&self, role: Role, node: NodeId) -> Credentials {
        Credentials::new(self.key.clone(), Peer { role, node }, self.clock.clone()).with_tls(self.tls.clone())
    }

    /// Returns a random node id, for a process that has no persistent one.
    pub fn new_node(&self) -> NodeId {
        NodeId::from_random(self.random.u128())
    }
}

fn start_tls(
    flags: &ProcessFlags,
    role: Role,
    key: &Arc<ClusterKey>,
    clock: &SharedClock,
) -> anyhow::Result<Arc<InternalTls>> {
    let tls = InternalTls::new(flags.tls.settings(flags.insecure_no_tls)?, key, role, clock.clone())?;
    tokio::spawn(tls.clone().watch());
    Ok(tls)
}

/// Creates the runtime and environment, and runs `serve` to completion.
pub fn run<F>(
    flags: &ProcessFlags,
    key: &ClusterKeyFlag,
    role: Role,
    serve: impl FnOnce(Environment, ShutdownSignals) -> F,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    run_with_disks(flags, key, role, 0, serve)
}

/// Like [`run`], for a process that keeps volumes on `disks` disks.
pub fn run_with_disks<F>(
    flags: &ProcessFlags,
    key: &ClusterKeyFlag,
    role: Role,
    disks: usize,
    serve: impl FnOnce(Environment, ShutdownSignals) -> F,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    // Roles often share a machine, and one thread serves a role faster than two that keep waking each other.
    // Only a gateway has enough work for each byte to gain from all cores.
    let workers = match (flags.workers, role) {
        (0, Role::Gateway) => process::cores(),
        (0, _) => (process::cores() / 2).max(1),
        (workers, _) => workers,
    };
    process::run(&role.to_string(), &flags.traces, flags.log_format, workers, disks, async {
        let clock = SystemClock::shared();
        let stop = ShutdownSignals::listen(clock.clone()).context("cannot install signal handlers")?;
        let env = Environment::load(flags, key, role, clock).await?;
        stop.during_startup()?.run(serve(env, stop)).await
    })
}

async fn load_key(disk: &SharedDisk, path: &Path) -> anyhow::Result<ClusterKey> {
    let (disk, path) = (disk.clone(), path.to_owned());
    tokio::task::spawn_blocking(move || {
        if let Ok(metadata) = std::fs::metadata(&path) {
            check_private(&path, &metadata, "gives full access to the cluster")?;
        }
        crate::key_origin::mark_in_use(&path);
        ClusterKey::load(disk.as_ref(), &path)?.with_context(|| {
            format!(
                "cluster key file {} not found; copy the cluster's key there, or for a new cluster run `hay \
                 cluster new-key {}`",
                path.display(),
                shell::word(path.display())
            )
        })
    })
    .await?
}
