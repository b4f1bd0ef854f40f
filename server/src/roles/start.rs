//! Startup and shutdown steps shared by all role processes.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use futures::FutureExt;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::ids::NodeId;
use hay_common::random::{SharedRandom, SystemRandom};
use hay_consensus::Group;
use hay_gateway::RenderMetrics;
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::tls::InternalTls;
use hay_proto::rpc::{Credentials, Guard, Peer, Role};

use super::flags::ProcessFlags;
use crate::process;
use crate::restart::{restart, wait_damaged};
use crate::secret_file::check_private;
use crate::signals::ShutdownSignals;

/// The process-wide dependencies of a role.
pub struct Environment {
    pub disk: SharedDisk,
    pub clock: SharedClock,
    pub random: SharedRandom,
    /// Identifies the cluster and signs credentials and leases.
    pub key: Arc<ClusterKey>,
    /// Authenticates and authorises incoming calls.
    pub guard: Arc<Guard>,
    pub tls: Arc<InternalTls>,
    pub metrics: RenderMetrics,
    pub stop: ShutdownSignals,
}

impl Environment {
    /// Returns the credentials with which this process calls others as `role` and `node`.
    pub fn credentials(&self, role: Role, node: NodeId) -> Credentials {
        Credentials::new(self.key.clone(), Peer { role, node }, self.clock.clone()).with_tls(self.tls.clone())
    }

    /// Returns a random node id, for a process that has no persistent one.
    pub fn new_node(&self) -> NodeId {
        NodeId::from_random(self.random.u128())
    }
}

/// Creates the runtime and environment, and runs `serve` to completion.
pub fn run<F>(flags: &ProcessFlags, role: Role, serve: impl FnOnce(Environment) -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    run_with_disks(flags, role, 0, serve)
}

/// Like [`run`], for a process that keeps volumes on `disks` disks.
pub fn run_with_disks<F>(
    flags: &ProcessFlags,
    role: Role,
    disks: usize,
    serve: impl FnOnce(Environment) -> F,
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
        let disk: SharedDisk = RealDisk::shared();
        let random = SystemRandom::shared().context("cannot read random bytes from the system")?;
        let key = Arc::new(load_key(&disk, &flags.cluster_key).await?);
        let guard = Arc::new(Guard::new(&key, clock.clone()));
        let metrics = crate::recorder::install()?;
        crate::rotation::report_step(&key);
        let tls = InternalTls::new(flags.tls.settings(flags.insecure_no_tls)?, &key, role, clock.clone())?;
        tokio::spawn(tls.clone().watch());
        let during_startup = stop.during_startup()?;
        during_startup.run(serve(Environment { disk, clock, random, key, guard, tls, metrics, stop })).await
    })
}

async fn load_key(disk: &SharedDisk, path: &Path) -> anyhow::Result<ClusterKey> {
    let (disk, path) = (disk.clone(), path.to_owned());
    tokio::task::spawn_blocking(move || {
        if let Ok(metadata) = std::fs::metadata(&path) {
            check_private(&path, &metadata, "gives full access to the cluster")?;
        }
        ClusterKey::load(disk.as_ref(), &path)?.with_context(|| {
            format!(
                "cluster key file {0} not found; copy the cluster's key there, or for a new cluster run `hay \
                 cluster new-key {0}`",
                path.display()
            )
        })
    })
    .await?
}

/// Waits for a stop signal, then runs `shutdown`. A second signal aborts it. Fails if `failure` resolves
/// first, with the description of an essential component that has stopped.
pub async fn run_until_shutdown(
    stop: ShutdownSignals,
    failure: impl Future<Output = &'static str>,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    run_member_until_shutdown(stop, None, failure, std::future::ready(()), shutdown).await
}

/// Like [`run_until_shutdown`], with `hand_over` before `shutdown`. Restarts the process if `group` is damaged,
/// in which case the group has handed over by itself.
pub async fn run_member_until_shutdown(
    mut stop: ShutdownSignals,
    group: Option<&Group>,
    failure: impl Future<Output = &'static str>,
    hand_over: impl Future<Output = ()>,
    shutdown: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let signal = tokio::select! {
        biased;
        signal = stop.wait() => signal,
        damage = wait_damaged(group) => return restart(&damage, &mut stop, shutdown).await,
        cause = failure => anyhow::bail!("{cause}; check the log, then restart the process to recover"),
    };
    tracing::info!(signal, "shutting down");
    tokio::select! {
        () = hand_over.then(|()| shutdown) => Ok(()),
        signal = stop.wait() => anyhow::bail!("received {signal} again and aborted the shutdown; the next start will recover"),
    }
}
