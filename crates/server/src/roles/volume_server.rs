//! `hay volume-server`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hay_client::Peers;
use hay_client::group::{Members, masters};
use hay_common::limits::COMPACT_GARBAGE_PERCENT;
use hay_common::units::{parse_duration, parse_size};
use hay_proto::rpc::{Credentials, Peer, Role, serve_volume, transport};
use hay_volume_server::store::StoreConfig;
use hay_volume_server::{Deps, VolumeServer, VolumeServerConfig};

use super::flags::{ProcessFlags, ServiceFlags, StorageFlags};
use super::listen::Port;
use super::operations;
use super::start::{Environment, run as run_role, until_stopped};
use crate::directory::{DataDirectory, reserve};
use crate::standalone::IndexFlag;

/// Flags of `hay volume-server`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Example:
  hay volume-server --dir ./volumes --cluster-key ./cluster.key \\
      --masters 127.0.0.1:7001 --rack a")]
pub struct VolumeServerArgs {
    /// Address to listen on for gRPC; port 0 picks a free port
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:7002", env = "HAY_LISTEN")]
    pub listen: SocketAddr,
    /// Addresses of all masters
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true, env = "HAY_MASTERS")]
    pub masters: Vec<String>,
    /// Rack of this server; replicas are spread across racks
    #[arg(long, value_name = "NAME", default_value = "", env = "HAY_RACK")]
    pub rack: String,
    /// Zone of this server; replicas are spread across zones
    #[arg(long, value_name = "NAME", default_value = "", env = "HAY_ZONE")]
    pub zone: String,
    /// Storage tier of this server's disk
    #[arg(long, value_name = "TIER", default_value = "hot", value_parser = ["hot", "warm", "cold"], env = "HAY_TIER")]
    pub tier: String,
    /// How often to scrub (read and verify) every volume; 0 scrubs only on request
    #[arg(long, value_name = "TIME", default_value = "14d", value_parser = parse_duration, env = "HAY_SCRUB_EVERY")]
    pub scrub_every: Duration,
    /// Compact a sealed volume once this percentage of it is garbage
    #[arg(long, value_name = "PERCENT", default_value_t = COMPACT_GARBAGE_PERCENT, value_parser = clap::value_parser!(u64).range(1..=100), env = "HAY_COMPACT_GARBAGE")]
    pub compact_garbage: u64,
    /// Disk bandwidth limit for background jobs, in bytes per second; 0 uses whatever clients leave free
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_size, env = "HAY_BACKGROUND_RATE")]
    pub background_rate: u64,
    /// Where to keep the needle index; an on-disk index saves memory
    #[arg(long, value_enum, default_value = "memory", env = "HAY_NEEDLE_INDEX")]
    pub needle_index: IndexFlag,
    /// Block cache size of an on-disk needle index, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..), env = "HAY_INDEX_CACHE_MB")]
    pub index_cache_mb: u32,
    /// Flags of the roles that serve gRPC.
    #[command(flatten)]
    pub service: ServiceFlags,
    /// Flags of the roles that store bulk data.
    #[command(flatten)]
    pub storage: StorageFlags,
    /// Flags shared by all roles.
    #[command(flatten)]
    pub process: ProcessFlags,
}

/// Runs a volume server until it receives a stop signal.
pub fn run(args: VolumeServerArgs) -> anyhow::Result<()> {
    let flags = args.process.clone();
    run_role(&flags, |env| serve(args, env))
}

async fn serve(args: VolumeServerArgs, env: Environment) -> anyhow::Result<()> {
    let members = Members::at(&args.masters).context("--masters")?;
    let port = Port::take(args.listen, args.service.advertise.as_deref(), &args.process).await?;
    let mut directory = DataDirectory::open(env.disk.as_ref(), &args.service.dir)?;
    let dir = directory.role(env.disk.as_ref(), "volume")?;
    let store = StoreConfig {
        durability: args.service.durability.into(),
        reserve_bytes: reserve(env.disk.as_ref(), &dir, args.storage.free_space_reserve)?,
        trim: crate::allocator::trim,
        scrub_every: args.scrub_every,
        needle_index: args.needle_index.into(),
        index_cache_bytes: (args.index_cache_mb as usize) << 20,
        compact_garbage_percent: args.compact_garbage,
        chore_bytes_per_s: args.background_rate,
        ..StoreConfig::new(dir, env.key.cluster())
    };
    let config = VolumeServerConfig {
        store,
        address: port.address.clone(),
        rack: args.rack,
        zone: args.zone,
        tier: args.tier,
    };
    let (key, clock, random) = (env.key.clone(), env.clock.clone(), env.random.clone());
    // The node id for signing calls is known only after the directory is opened.
    let sign = move |node| Credentials::new(key, Peer { role: Role::VolumeServer, node }, clock);
    let (as_client, as_peer) = (sign.clone(), sign);
    let clock = env.clock.clone();
    let deps = Deps {
        disk: env.disk.clone(),
        clock: env.clock.clone(),
        random: env.random.clone(),
        lease_key: env.key.public(),
        master: Box::new(move |node| masters(members, &as_client(node), clock, random)),
        peers: Box::new(move |node| Peers::new(Some(as_peer(node)))),
    };
    let volumes = VolumeServer::start(config, deps).await.context("the volume server did not start")?;
    directory.complete(env.disk.as_ref())?;
    let ready = volumes.clone();
    operations::serve(&args.process, "volume server", env.metrics, Arc::new(move || ready.ready())).await?;
    let address = port.address.clone();
    let serving = port.serve(transport::server().add_service(serve_volume(volumes.clone(), env.guard)));
    tracing::info!(address, node = %volumes.node(), "the volume server serves");
    let (port, tasks) = (serving.gone(), volumes.gone());
    let gone = async {
        tokio::select! {
            what = port => what,
            () = tasks => "a task of the volume server has ended",
        }
    };
    until_stopped(env.stop, gone, async {
        serving.stop().await;
        volumes.shutdown().await;
    })
    .await
}
