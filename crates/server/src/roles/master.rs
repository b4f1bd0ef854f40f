//! `hay master`.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context;
use hay_consensus::{GrpcTransport, RaftEndpoint};
use hay_master::{Master, MasterConfig, MasterDeps, MasterNetwork};
use hay_proto::rpc::{Role, serve_master, serve_raft, transport};

use super::flags::{ProcessFlags, ServiceFlags};
use super::listen::Port;
use super::operations;
use super::reachable::once_reachable;
use super::start::{Environment, run as run_role, run_until_shutdown};
use crate::directory::DataDirectory;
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
Give all masters the same --replicas and tiering settings, because the leader's values apply. By default,
data is stored on only one server.")]
pub struct MasterArgs {
    /// Address to listen on for gRPC; port 0 picks a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7001", env = "HAY_LISTEN")]
    pub listen: SocketAddr,
    /// Advertised addresses of all masters, including this one. Use the same list on each; omit it for a
    /// single master
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', env = "HAY_PEERS")]
    pub peers: Vec<String>,
    /// Number of replicas for new volumes. If omitted, the cluster keeps its current setting, initially 1
    #[arg(long, value_name = "N", env = "HAY_REPLICAS", value_parser = clap::value_parser!(u8).range(1..=7))]
    pub replicas: Option<u8>,
    /// Flags of the roles that serve gRPC.
    #[command(flatten)]
    pub service: ServiceFlags,
    /// Flags shared by all roles.
    #[command(flatten)]
    pub process: ProcessFlags,
    /// Thresholds for moving contents between tiers.
    #[command(flatten)]
    pub tiering: TieringFlags,
}

/// Runs a master until it receives a stop signal.
pub fn run(args: MasterArgs) -> anyhow::Result<()> {
    let flags = args.process.clone();
    run_role(&flags, Role::Master, |env| serve(args, env))
}

async fn serve(args: MasterArgs, env: Environment) -> anyhow::Result<()> {
    let tiering = args.tiering.policy()?;
    let port = Port::bind(args.listen, args.service.advertise.as_deref(), &env.tls).await?;
    let mut directory = DataDirectory::open(env.disk.as_ref(), &args.service.dir)?;
    let config = MasterConfig {
        address: port.address.clone(),
        durability: args.service.durability.into(),
        replicas: args.replicas,
        tiering,
        ..MasterConfig::standalone(directory.role_dir(env.disk.as_ref(), "master")?)
    };
    let deps = MasterDeps { disk: env.disk.clone(), clock: env.clock.clone(), key: env.key.clone() };
    let endpoint = RaftEndpoint::new();
    let master = if args.peers.is_empty() {
        Master::start(config, deps).await
    } else {
        anyhow::ensure!(
            args.peers.contains(&port.address),
            "--peers must name this master too, as {}, its advertised address",
            port.address
        );
        let credentials = env.credentials(Role::Master, env.new_node());
        let transport = GrpcTransport::shared(credentials);
        Master::join(config, deps, MasterNetwork { peers: args.peers, random: env.random.clone(), transport })
            .await
    };
    let master = master.context("cannot start the master")?;
    endpoint.add(Role::Master, master.group().clone());
    directory.mark_started(env.disk.as_ref())?;
    let watched = master.group().clone();
    crate::gauges::watch_group("master", move || watched.status());
    let ready = master.clone();
    let ready = once_reachable(&port.address, Arc::new(move || ready.check_health()));
    operations::serve(&args.process, "master", env.metrics, ready).await?;
    let address = port.address.clone();
    let services = transport::server()
        .add_service(serve_master(master.clone(), env.guard.clone()))
        .add_service(serve_raft(endpoint, env.guard));
    let serving = port.serve(services);
    tracing::info!(address, "master started");
    let group = master.group().clone();
    let port_exited = serving.exited();
    let failure = async {
        tokio::select! {
            cause = port_exited => cause,
            () = group.wait_stopped() => "the master's Raft log has stopped",
        }
    };
    run_until_shutdown(env.stop, failure, async {
        master.group().hand_over().await;
        master.shutdown().await;
        serving.stop().await;
    })
    .await
}
