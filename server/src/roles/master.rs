//! `hay master`.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use futures::FutureExt;
use hay_consensus::{GrpcTransport, RaftEndpoint};
use hay_master::{Master, MasterConfig, MasterCore, MasterDeps, MasterNetwork, StartError};
use hay_rpc::{Role, serve_master, serve_raft, transport};

use super::flags::{ClusterKeyFlag, ServiceFlags};
use super::integrity::{IntegrityFlags, Membership, Startup};
use super::listen::Port;
use super::operations;
use super::reachable::once_reachable;
use super::running::Running;
use super::shared::{DataFlags, MasterFlags, ProcessFlags};
use super::start::{Environment, run as run_role};
use super::upgrade;
use crate::directory::DataDirectory;
use crate::flags::{VaryingSetting, list_address};
use crate::signals::ShutdownSignals;
use crate::tiers::TieringFlags;

/// Flags of `hay master`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Example:
  hay cluster new-key ./cluster.key
  hay master --dir ./master --cluster-key ./cluster.key --replicas 2

Three masters on three machines, tolerating one failure:
  hay master --dir /srv/master --cluster-key /etc/haystore/cluster.key \\
      --listen 10.0.0.1:7001 --replicas 2 \\
      --peers 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001

The group is bootstrapped once, when all --peers are running and none has belonged to a group before.
Give all masters the same replica, repair and tiering settings, because the leader's values apply. By
default, data is stored on only one server.")]
pub struct MasterArgs {
    /// Address to listen on for gRPC; port 0 picks a free port
    #[arg(long, listen_setting(), default_value = "127.0.0.1:7001")]
    pub listen: SocketAddr,
    /// Advertised addresses of all masters, including this one. Use the same list on each; omit it for a
    /// single master
    #[arg(long, peers_setting(), value_name = "HOST:PORT,…", value_parser = list_address)]
    pub peers: Vec<String>,
    /// Settings of the master.
    #[command(flatten)]
    pub master: Box<MasterFlags>,
    /// The replica count of a new cluster without --replicas, if it is not 1.
    #[arg(skip)]
    pub initial_replicas: Option<u8>,
    /// Protection of the metadata from corruption.
    #[command(flatten)]
    pub integrity: IntegrityFlags,
    /// The data directory.
    #[command(flatten)]
    pub data: DataFlags,
    /// Flags of the roles that serve gRPC.
    #[command(flatten)]
    pub service: ServiceFlags,
    /// The cluster key.
    #[command(flatten)]
    pub key: ClusterKeyFlag,
    /// Flags of every server process.
    #[command(flatten)]
    pub process: Box<ProcessFlags>,
    /// Thresholds for moving contents between tiers.
    #[command(flatten)]
    pub tiering: TieringFlags,
}

impl MasterArgs {
    /// Validates the settings that clap cannot.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        if let Some((replicas_min, replicas)) = self.master.replicas_min.zip(self.master.replicas) {
            anyhow::ensure!(
                replicas_min <= replicas,
                "--replicas-min {replicas_min} exceeds --replicas {replicas}; lower it, or omit it"
            );
        }
        self.tiering.policy().map(drop)
    }
}

/// Runs a master until it receives a stop signal.
pub fn run(args: MasterArgs) -> anyhow::Result<()> {
    let flags = args.process.clone();
    let key = args.key.clone();
    run_role(&flags, &key, Role::Master, |env, stop| serve(args, env, stop))
}

async fn serve(args: MasterArgs, env: Environment, stop: ShutdownSignals) -> anyhow::Result<()> {
    args.check()?;
    let port = Port::bind(args.listen, args.service.advertise.as_deref(), &env.tls).await?;
    anyhow::ensure!(
        args.peers.is_empty() || args.peers.contains(&port.address),
        "--peers must name this master too, as {}, its advertised address",
        port.address
    );
    let process = upgrade::Process {
        env: &env,
        role: Role::Master,
        dir: &args.data.dir,
        masters: &args.peers,
        master_port: Some(&port),
        database: None,
        operations: args.process.operations,
    };
    Box::pin(process.wait_for_upgrade()).await?;
    let directory = DataDirectory::open(env.disk.as_ref(), &args.data.dir)?;
    // Answer probes from now on, because a master with corrupt files may wait for its peers indefinitely.
    let startup = Startup::new("master");
    let ready = once_reachable(&port.address, startup.readiness(MasterCore::check_health));
    operations::serve(&args.process, "master", env.metrics.clone(), ready).await?;
    crate::service_manager::report_started();
    let running = start(&args, &env, &directory, port, &startup).await?;
    directory.mark_started(env.disk.as_ref())?;
    running.until_shutdown(stop).await
}

/// Opens the master, and serves it on `port`.
pub(crate) async fn start(
    args: &MasterArgs,
    env: &Environment,
    directory: &DataDirectory,
    port: Port,
    startup: &Arc<Startup<MasterCore>>,
) -> anyhow::Result<Running> {
    let config = MasterConfig {
        address: port.address.clone(),
        durability: args.data.durability.into(),
        replicas: args.master.replicas,
        initial_replicas: args.initial_replicas,
        replicas_min: args.master.replicas_min,
        policy: args.master.healing.policy(),
        tiering: args.tiering.policy()?,
        integrity: args.integrity.config(),
        ..MasterConfig::standalone(directory.member_dir(env.disk.as_ref(), "master")?)
    };
    let peers = &args.peers;
    let transport = GrpcTransport::shared(env.credentials(Role::Master, env.new_node()));
    let open = || {
        let deps = MasterDeps { disk: env.disk.clone(), clock: env.clock.clone(), key: env.key.clone() };
        if peers.is_empty() {
            return Master::start(config.clone(), deps);
        }
        let network =
            MasterNetwork { peers: peers.clone(), random: env.random.clone(), transport: transport.clone() };
        Master::join(config.clone(), deps, network)
    };
    let membership =
        Membership { role_dir: &config.dir, raft_dir: &config.dir, peers, transport: transport.clone() };
    let master = Box::pin(startup.open(env, &port, membership, open, StartError::damage));
    let master = master.await.context("cannot start the master")?;
    let endpoint = RaftEndpoint::new();
    endpoint.add(Role::Master, master.group().clone());
    let watched = startup.started.get_or_init(|| master.clone()).group().clone();
    crate::gauges::watch_group("master", move || watched.status());
    let address = port.address.clone();
    let services = transport::server()
        .add_service(serve_master(master.clone(), env.guard.clone()))
        .add_service(serve_raft(endpoint, env.guard.clone()));
    let serving = port.serve(services);
    tracing::info!(address, "master started");
    let group = master.group().clone();
    let (watched, leaving, port_exited) = (group.clone(), group.clone(), serving.exited());
    let failure = async move {
        tokio::select! {
            cause = port_exited => cause,
            () = watched.wait_stopped() => "the master's Raft log has stopped",
        }
    };
    Ok(Running {
        role: Role::Master,
        group: Some(group),
        failure: failure.boxed_local().shared(),
        hand_over: Box::pin(async move { leaving.hand_over().await }),
        shutdown: Box::pin(async move {
            master.shutdown().await;
            serving.stop().await;
        }),
    })
}
