//! `hay server`, which runs all roles in one process.
//!
//! A single server connects its roles by direct calls. With `--peers`, the process is a [`machine`] of a cluster.

mod args;
mod cluster_flags;
mod drop_in_settings;
mod environment;
mod machine;
mod offline;
mod read_ports;
mod redundancy;
mod roles;
mod surviving;
mod volumes;

use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::random::SystemRandom;
use hay_rpc::credential::ClusterKey;
use tokio::net::TcpListener;

use crate::directory::{Credentials, DataDirectory, GatewayAddress};
use crate::restart::restart;
use crate::roles::gateway::Greeting;
use crate::roles::shared::FilerFlags;
use crate::roles::{HttpsFlags, operations};
use crate::tiers::Tiers;
use crate::{key_origin, process, signals};

pub use args::Args;
pub(crate) use args::DEFAULT_DIR;
pub use drop_in_settings::DropInSettings;
pub use environment::Environment;
pub use offline::OfflineStore;
pub use roles::Roles;

/// Runs all roles until the process receives a stop signal.
pub fn run(args: Args) -> anyhow::Result<()> {
    // Validate these flags before touching the data directory.
    args.gateway.https.check(args.gateway.http)?;
    args.gateway.oidc.config()?;
    args.gateway.master_key.keys()?;
    args.tiering.policy()?;
    args.gateway.weights.by_tenant()?;
    args.gateway.backups.schedule()?;
    if !args.is_past_state {
        args.gateway.s3.initial_setup()?;
        FilerFlags::check_variables(std::env::var_os)?;
    }
    // Before a machine reports that DIR/cluster.key is missing.
    crate::directory::check_disk(&args.data.dir)?;
    if !args.cluster.peers.is_empty() {
        return machine::run(&args);
    }
    args.check_cluster_flags()?;
    let tiers = args.resolved_tiers(&args.data.dir)?;
    if !args.filer.begin_empty {
        check_mounted(&args.data.dir, &tiers)?;
    }
    let workers = args.worker_threads();
    let flags = args.process.clone();
    process::run("server", &flags.traces, flags.log_format, workers, tiers.disks(), serve(args))
}

/// Refuses to create a store beside tier directories that already belong to one. Its new key would be left in the mount
/// point of the missing disk, and could be mistaken for the real key.
fn check_mounted(dir: &Path, tiers: &Tiers) -> anyhow::Result<()> {
    let is_new =
        ["format", "cluster.key"].iter().all(|name| matches!(dir.join(name).try_exists(), Ok(false)));
    match is_new.then(|| tiers.used_directory()).flatten() {
        Some(used) => anyhow::bail!(
            "{} belongs to an existing store, but {} has neither its metadata nor its cluster.key. Mount the disk of --dir, \
             or recover as docs/operations/disks.md describes. A new store needs empty directories",
            used.display(),
            dir.display()
        ),
        None => Ok(()),
    }
}

async fn serve(args: Args) -> anyhow::Result<()> {
    args.log_cluster_variables();
    let clock = SystemClock::shared();
    let stop = signals::ShutdownSignals::listen(clock.clone()).context("cannot install signal handlers")?;
    stop.during_startup()?.run(Box::pin(serve_until(args, clock, stop))).await
}

async fn serve_until(
    args: Args,
    clock: SharedClock,
    mut stop: signals::ShutdownSignals,
) -> anyhow::Result<()> {
    // Bind first, so that a server that cannot listen leaves its data untouched.
    let listener = TcpListener::bind(args.gateway.http).await.map_err(|error| args.bind_error(&error))?;
    let https_socket = args.gateway.https.bind().await?;
    let s3_listener = args.gateway.s3.listen().await?;
    let s3_address = s3_listener.as_ref().map(TcpListener::local_addr).transpose()?;
    let address = listener.local_addr().context("the HTTP listener has no address")?;
    let (url, ca_file) = args.gateway.https.client_settings(address, &clock)?;
    let operations_port = match args.process.operations {
        Some(address) => Some(operations::bind(address).await?),
        None => None,
    };

    let disk: SharedDisk = RealDisk::shared();
    let random = SystemRandom::shared().context("cannot read random bytes from the system")?;
    let directory = DataDirectory::open(disk.as_ref(), &args.data.dir)?;
    anyhow::ensure!(
        !directory.is_joined(),
        "{} belongs to a machine of a cluster, and does not hold the whole store; start it with its --peers",
        args.data.dir.display()
    );
    directory.end_standby()?;
    let key_path = directory.join("cluster.key");
    let key = match ClusterKey::load(disk.as_ref(), &key_path)? {
        Some(key) => key,
        None if directory.is_new() => {
            key_origin::mark_generated(disk.as_ref(), &directory)?;
            redundancy::create_key(&args, disk.as_ref(), &key_path, random.as_ref())?
        }
        None => anyhow::bail!("{} is missing; restore it from a backup", key_path.display()),
    };
    key_origin::mark_in_use(&key_path);
    crate::rotation::check_key(disk.as_ref(), &directory, &key)?;
    let for_clients =
        GatewayAddress { url, ca_file, ca_certificates: args.gateway.https.ca_certificates(&key)? };
    let (credentials, is_new) = Credentials::for_directory(
        disk.as_ref(),
        &directory,
        for_clients,
        args.filer.new_token,
        random.as_ref(),
    )?;
    let credentials = credentials.follow_key(disk.as_ref(), &directory.join("credentials.toml"), &key)?;
    let https = HttpsFlags::listener(https_socket, &key, &clock)?;

    let metrics = crate::recorder::install()?;
    crate::rotation::report_step(&key);
    let env = Environment { disk: disk.clone(), clock, random, key: Arc::new(key), metrics: metrics.clone() };
    let token = hay_filer::TokenHash(credentials.stored_hash(&env.key));
    let listeners = hay_gateway::Listeners { http: listener, https, s3: s3_listener };
    let roles = Roles::start(&args, &directory, env, listeners, token, is_new).await?;
    directory.mark_started(disk.as_ref())?;
    key_origin::remove_marker(&directory);
    let ready = roles.observe();
    if let Some(listener) = operations_port {
        operations::serve_on(listener, "server", metrics, ready, Some(roles.traffic_check()));
    }

    Greeting::new(&args.gateway.https, address, s3_address).print();
    crate::service_manager::report_started();
    let signal = tokio::select! {
        biased;
        signal = stop.wait() => signal,
        damage = roles.damaged() => return restart(&damage, &mut stop, roles.shutdown()).await,
        cause = roles.exited() => anyhow::bail!("{cause}; check the log, then restart the process to recover"),
    };
    tracing::info!(signal, "shutting down");
    tokio::select! {
        () = roles.shutdown() => Ok(()),
        signal = stop.wait() => anyhow::bail!("received {signal} again and aborted the shutdown; the next start will recover"),
    }
}
