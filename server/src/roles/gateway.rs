//! `hay gateway`.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use futures::FutureExt;
use hay_cluster_client::group::{LocalFiler, Members, filers_with_local, masters};
use hay_cluster_client::{FilerClient, MasterClient, Peers, VolumeClient};
use hay_common::disk::{DirLock, Disk};
use hay_common::error::Remedy;
use hay_filer::TokenHash;
use hay_gateway::{Gateway, GatewayConfig, GatewayDeps, Listeners, READ_CACHE_BYTES};
use hay_rpc::{Peer, Role, direct_volume};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::flags::ClusterKeyFlag;
use super::https::HttpsFlags;
use super::operations::{self, Ready};
use super::restored_filer::RestoredFiler;
use super::running::Running;
use super::shared::{GatewayFlags, ProcessFlags};
use super::start::{Environment, run as run_role};
use crate::directory::SPILL_SUBDIR;
use crate::flags::{VaryingSetting, list_address};
use crate::signals::ShutdownSignals;
use crate::tiers::VolumeServers;

/// Flags of `hay gateway`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Example:
  hay gateway --cluster-key ./cluster.key \\
      --masters 127.0.0.1:7001 --filers 127.0.0.1:7003

Gateways are stateless, so you can run any number of them. The HTTP port also serves /healthz, /readyz
and, for administrators, /metrics. --operations serves all three without a token. Point load balancers at
/readyz?for=traffic.")]
pub struct GatewayArgs {
    /// Settings of the gateway.
    #[command(flatten)]
    pub gateway: Box<GatewayFlags>,
    /// Addresses of all masters
    #[arg(long, masters_setting())]
    pub masters: Vec<String>,
    /// Addresses of all filers
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true, env = "HAY_FILERS")]
    #[arg(value_parser = list_address)]
    pub filers: Vec<String>,
    /// Instead of using the filers, serve the backup that `hay filer restore` wrote to this directory. The
    /// gateway is then read-only
    #[arg(long, value_name = "DIR", conflicts_with_all = ["filers", "backup_every"])]
    pub restored_dir: Option<PathBuf>,
    /// Directory where stalled uploads spill under memory pressure; without it, they are evicted instead. It
    /// holds only temporary data
    #[arg(long, value_name = "DIR", env = "HAY_SPILL_DIR")]
    pub spill_dir: Option<PathBuf>,
    /// Stop spilling uploads when the spill directory's disk has less free space than this
    #[arg(long, free_space_reserve_setting(), default_value = "1GiB")]
    pub free_space_reserve: u64,
    /// The cluster key.
    #[command(flatten)]
    pub key: ClusterKeyFlag,
    /// Flags of every server process.
    #[command(flatten)]
    pub process: Box<ProcessFlags>,
}

/// Runs a gateway until it receives a stop signal.
pub fn run(args: GatewayArgs) -> anyhow::Result<()> {
    args.gateway.https.check(args.gateway.http)?;
    let flags = args.process.clone();
    let key = args.key.clone();
    run_role(&flags, &key, Role::Gateway, |env, stop| serve(args, env, stop))
}

async fn serve(args: GatewayArgs, env: Environment, stop: ShutdownSignals) -> anyhow::Result<()> {
    let listener = TcpListener::bind(args.gateway.http).await.with_context(|| {
        format!("cannot listen on {}; choose another address with --http", args.gateway.http)
    })?;
    let token = TokenHash(env.key.seeds().first_tokens().stored);
    let Started { running, ready, traffic, greeting } =
        start(&args, &env, listener, token, None, None).await?;
    let for_traffic = Some(operations::Purpose::Traffic(traffic));
    operations::serve_with_check(&args.process, "gateway", env.metrics, ready, for_traffic).await?;
    greeting.print();
    crate::service_manager::report_started();
    running.until_shutdown(stop).await
}

/// The result of [`start`].
pub(crate) struct Started {
    pub running: Running,
    pub ready: Ready,
    /// Whether a load balancer should send requests here.
    pub traffic: Ready,
    pub greeting: Greeting,
}

/// The lines from which users and scripts learn that a gateway listens, and where.
pub(crate) struct Greeting(String);

impl Greeting {
    pub fn new(https: &HttpsFlags, http: SocketAddr, s3: Option<SocketAddr>) -> Self {
        let s3 = s3.map(|address| format!("S3 API on {}\n", https.url(address)));
        let secure = https.https.map(|address| format!("HTTPS on https://{address}\n"));
        Self(format!(
            "listening on {}\n{}{}",
            https.url(http),
            s3.unwrap_or_default(),
            secure.unwrap_or_default()
        ))
    }

    pub fn print(&self) {
        let mut out = std::io::stdout();
        // Keep running even if the parent process has closed stdout.
        let _ = out.write_all(self.0.as_bytes()).and_then(|()| out.flush());
    }
}

/// Serves HTTP on `listener`. `token` is the administrator's token for the initial keys and buckets. `local` has the
/// volume servers of this process. The gateway calls them and `local_filer` directly.
pub(crate) async fn start(
    args: &GatewayArgs,
    env: &Environment,
    listener: TcpListener,
    token: TokenHash,
    local: Option<&VolumeServers>,
    local_filer: Option<LocalFiler>,
) -> anyhow::Result<Started> {
    let shared_config = args.gateway.config(&env.clock)?;
    let initial_setup = args.restored_dir.is_none().then(|| args.gateway.s3.initial_setup()).transpose()?;
    let master_members = Members::from_addresses(&args.masters).context("--masters")?;
    let https = HttpsFlags::listener(args.gateway.https.bind().await?, &env.key, &env.clock)?;
    let listeners = Listeners { http: listener, https, s3: args.gateway.s3.listen().await? };
    // The spill directory is emptied at startup, so no other gateway may use it.
    let spill_lock =
        args.spill_dir.as_deref().map(|dir| lock_spill_dir(env.disk.as_ref(), dir)).transpose()?;
    if let Some(dir) = &args.spill_dir {
        env.followed.load(dir);
    }
    let caller = Peer { role: Role::Gateway, node: env.new_node() };
    let mut credentials = env.credentials(caller.role, caller.node);
    let (clock, random) = (env.clock.clone(), env.random.clone());
    let (filer_client, restored) = match &args.restored_dir {
        Some(dir) => {
            credentials = credentials.read_only();
            let restored = RestoredFiler::start(dir, env).await?;
            (restored.client(env), Some(restored))
        }
        None => {
            let members = Members::from_addresses(&args.filers).context("--filers")?;
            let members = members.admitted_by(env.followed.filers(&credentials));
            let filers = filers_with_local(members, local_filer, &credentials, clock.clone(), random.clone());
            (FilerClient::remote(filers, clock.clone(), random.clone()), None)
        }
    };
    let master_members = master_members.admitted_by(env.followed.masters(&credentials));
    let master_client = MasterClient::start_beside(
        local.iter().flat_map(|volumes| volumes.slots()).map(|slot| slot.address.clone()).collect(),
        masters(master_members, &credentials, clock.clone(), random.clone()),
        clock.clone(),
        random.clone(),
    );
    let peers = Peers::new(Some(credentials));
    if let Some(volumes) = local {
        for slot in volumes.slots() {
            peers.register(&slot.address, direct_volume(slot.clone(), env.guard.clone(), caller));
        }
        // Promotion from the other tiers relies on all reads of a needle reaching one replica.
        peers.prefer(volumes.hot_addresses());
    }
    let deps = GatewayDeps {
        filer: filer_client,
        master: master_client.clone(),
        volumes: VolumeClient::new(peers),
        disk: env.disk.clone(),
        clock,
        random,
        key: env.key.clone(),
        metrics: env.metrics.clone(),
        // The gateway already checks the filers and masters itself.
        ready: Vec::new(),
    };
    if let Some(setup) = initial_setup {
        while let Err(failure) = setup.apply(&deps, token).await {
            // The filers' quorum may need the other roles of this process, so a long outage must not stop it.
            if local.is_none() || !matches!(failure.code.remedy(), Remedy::RetryLater | Remedy::Refresh) {
                return Err(failure.into());
            }
            tracing::warn!(%failure, "initial setup still waits for the filers");
        }
    }
    let memory = crate::process::memory_limit();
    let given_cache_bytes = args.gateway.read_cache_mb.map(|mb| (mb as usize) << 20);
    let mut config = GatewayConfig {
        spill_dir: args.spill_dir.as_ref().map(|dir| dir.join(SPILL_SUBDIR)),
        free_space_reserve_bytes: args.free_space_reserve,
        read_cache_bytes: given_cache_bytes.unwrap_or(memory.scale(READ_CACHE_BYTES)),
        ..shared_config
    };
    if restored.is_some() {
        // Reads with a weight would move data between tiers.
        (config.tenant_weights, config.default_weight, config.backups) = (Default::default(), 0, None);
        config.uses_stored_weights = false;
    }
    let gateway = Gateway::start(config, deps, listeners, CancellationToken::new())
        .await
        .context("cannot start the gateway")?;
    let (watched, traffic) = (master_client.clone(), gateway.traffic_check());
    let greeting = Greeting::new(&args.gateway.https, gateway.address(), gateway.s3_address());
    let running = Running {
        role: Role::Gateway,
        group: None,
        failure: std::future::pending().boxed_local().shared(),
        // The requests in flight may need the other roles of the process.
        hand_over: Box::pin(gateway.shutdown()),
        shutdown: Box::pin(async move {
            master_client.shutdown().await;
            if let Some(restored) = restored {
                restored.shutdown().await;
            }
            drop(spill_lock);
        }),
    };
    Ok(Started { running, ready: Arc::new(move || watched.ready()), traffic, greeting })
}

fn lock_spill_dir(disk: &dyn Disk, dir: &Path) -> anyhow::Result<Box<dyn DirLock>> {
    disk.create_dir_all(dir)
        .with_context(|| format!("cannot create the spill directory {}", dir.display()))?;
    disk.lock(&dir.join("lock")).with_context(|| {
        format!("{} is in use by another gateway; choose another directory with --spill-dir", dir.display())
    })
}
