//! `hay volume-server`.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use futures::FutureExt;
use futures::future::{join_all, select_all};
use hay_cluster_client::group::{Members, masters};
use hay_cluster_client::{DIRECTORY_PORT_STEP, Peers};
use hay_common::address::parse_listen_address;
use hay_common::limits::COMPACT_GARBAGE_PERCENT;
use hay_common::tiers::{Erasure, Tier};
use hay_rpc::{Credentials, Peer, Role, direct_volume, serve_volume, transport};
use hay_volume_server::store::StoreConfig;

use super::flags::{ClusterKeyFlag, ServiceFlags};
use super::listen::{Port, Serving};
use super::operations::{self, Ready};
use super::reachable::once_reachable;
use super::running::Running;
use super::shared::{DataFlags, ProcessFlags, StorageFlags, VolumeFlags};
use super::start::{Environment, run_with_disks};
use super::upgrade;
use crate::directory::DataDirectory;
use crate::flags::VaryingSetting;
use crate::signals::ShutdownSignals;
use crate::tiers::{
    BucketAccessFlag, FailureDomain, Layout, Purpose, ServerConnections, ServerSlot, SharedConfig, TIERING,
    TIERS, TierFlags, Tiers, VolumeServers, machine_name,
};

/// Flags of `hay volume-server`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Example:
  hay volume-server --dir ./volumes --cluster-key ./cluster.key \\
      --masters 127.0.0.1:7001 --rack a

With an SSD, a hard disk and a bucket:
  hay volume-server --dir ./volumes --cluster-key ./cluster.key \\
      --masters 127.0.0.1:7001 --hot-dir /ssd/hay --warm-dir /hdd/hay \\
      --cold-url s3://archive/hay

Each directory has its own gRPC port and is listed as a server of its own. If a tier's port is fixed, each
further directory of that tier listens 200 ports higher.")]
pub struct VolumeServerArgs {
    /// Address to listen on for gRPC; port 0 picks a free port
    #[arg(long, listen_setting(), default_value = "127.0.0.1:7002")]
    pub listen: SocketAddr,
    /// Addresses of all masters
    #[arg(long, masters_setting())]
    pub masters: Vec<String>,
    /// Settings of the volume servers.
    #[command(flatten)]
    pub volumes: VolumeFlags,
    /// With `disk`, each directory counts as a host of its own, so one machine may hold all copies of a volume
    #[arg(long, value_name = "DOMAIN", value_enum, default_value = "host", env = "HAY_FAILURE_DOMAIN")]
    pub failure_domain: FailureDomain,
    /// Storage tier of --dir, for a server with a single directory
    #[arg(long, value_name = "TIER", default_value = "hot", value_parser = ["hot", "warm", "cold"], env = "HAY_TIER")]
    pub tier: String,
    /// Compact a sealed volume once this percentage of it is garbage
    #[arg(long, value_name = "PERCENT", default_value_t = COMPACT_GARBAGE_PERCENT, value_parser = clap::value_parser!(u64).range(1..=100), env = "HAY_COMPACT_GARBAGE")]
    pub compact_garbage: u64,
    /// The data directory.
    #[command(flatten)]
    pub data: DataFlags,
    /// Flags of the roles that serve gRPC.
    #[command(flatten)]
    pub service: ServiceFlags,
    /// Flags of the roles that store bulk data.
    #[command(flatten)]
    pub storage: StorageFlags,
    /// The cluster key.
    #[command(flatten)]
    pub key: ClusterKeyFlag,
    /// Flags of every server process.
    #[command(flatten)]
    pub process: Box<ProcessFlags>,
    /// Directories and bucket of the storage tiers.
    #[command(flatten)]
    pub tiers: Box<TierFlags>,
    /// Whether the cold tier's bucket may be changed.
    #[command(flatten)]
    pub buckets: BucketAccessFlag,
    /// Address to listen on for the warm tier's gRPC [default: a free port on the --listen interface]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_WARM_LISTEN", help_heading = TIERS)]
    pub warm_listen: Option<SocketAddr>,
    /// Address to listen on for the cold tier's gRPC [default: a free port on the --listen interface]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_COLD_LISTEN", help_heading = TIERS)]
    pub cold_listen: Option<SocketAddr>,
    /// Address to listen on for reads of erasure-coded volumes [default: a free port on the --listen interface]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_CODED_LISTEN", help_heading = TIERS)]
    pub coded_listen: Option<SocketAddr>,
    /// The address of the first directory that is being drained, if it is not a free port.
    #[arg(skip)]
    pub draining_listen: Option<SocketAddr>,
    /// Whether other roles run in this process.
    #[arg(skip)]
    pub shares_process: bool,
    /// With any value but `off`, this server accepts shards of erasure-coded volumes. The masters' --erasure
    /// sets the scheme
    #[arg(long, erasure_setting(), default_value = "off", help_heading = TIERING)]
    pub erasure: Erasure,
}

impl VolumeServerArgs {
    /// Validates the tier settings. It changes nothing on disk.
    ///
    /// # Errors
    /// Fails if settings are incomplete or contradict each other.
    pub fn resolved_tiers(&self) -> anyhow::Result<Tiers> {
        let label =
            Tier::from_label(&self.tier).with_context(|| format!("--tier {} is not a tier", self.tier))?;
        let mut tiers = self.tiers.resolve(&self.data.dir, label, self.erasure)?;
        tiers.bucket_access = self.buckets.access();
        ensure!(
            self.warm_listen.is_none() || !self.tiers.warm_dir.is_empty(),
            "storage.tiers.warm.listen is set without a directory; set storage.tiers.warm.dir (--warm-dir)"
        );
        ensure!(
            self.cold_listen.is_none() || self.tiers.cold_url.is_some(),
            "storage.tiers.cold.listen is set without a bucket; set storage.tiers.cold.url (--cold-url)"
        );
        if let Some(dir) = tiers.bucket_directory() {
            ensure!(
                self.tiers.cold_shared,
                "the cold tier keeps only one copy of each volume in {}; if all volume servers share that \
                 directory and it is itself redundant, declare it with storage.tiers.cold.shared: true \
                 (--cold-shared)",
                dir.display()
            );
        }
        Ok(tiers)
    }

    /// Binds the port of the directory at `position` in a tier that starts at `listen`, or else a free one.
    async fn additional_port(
        &self,
        listen: Option<SocketAddr>,
        position: usize,
        flag: &str,
        env: &Environment,
    ) -> anyhow::Result<Port> {
        let mut listen = listen.unwrap_or_else(|| {
            let mut ephemeral = self.listen;
            ephemeral.set_port(0);
            ephemeral
        });
        if listen.port() != 0 {
            let port = usize::from(listen.port()) + position * DIRECTORY_PORT_STEP;
            listen.set_port(u16::try_from(port).with_context(|| {
                format!("a directory would listen on port {port}; choose a lower port with {flag}")
            })?);
        }
        Port::bind_additional(listen, flag, self.service.advertise.as_deref(), &env.tls).await
    }
}

/// Runs a volume server until it receives a stop signal.
pub fn run(args: VolumeServerArgs) -> anyhow::Result<()> {
    let tiers = args.resolved_tiers()?;
    let flags = args.process.clone();
    let key = args.key.clone();
    run_with_disks(&flags, &key, Role::VolumeServer, tiers.disks(), |env, stop| serve(args, tiers, env, stop))
}

async fn serve(
    args: VolumeServerArgs,
    tiers: Tiers,
    env: Environment,
    stop: ShutdownSignals,
) -> anyhow::Result<()> {
    Members::from_addresses(&args.masters).context("--masters")?;
    // Bind first, so that a server that cannot listen leaves its data untouched.
    let ports = bind(&args, &env).await?;
    let process = upgrade::Process {
        env: &env,
        role: Role::VolumeServer,
        dir: &args.data.dir,
        masters: &args.masters,
        master_port: None,
        database: None,
        operations: args.process.operations,
    };
    Box::pin(process.wait_for_upgrade()).await?;
    let directory = DataDirectory::open(env.disk.as_ref(), &args.data.dir)?;
    let Started { running, volumes, ready_to_read } = start(&args, &tiers, &env, &directory, ports).await?;
    let can_read = ready_to_read.clone();
    let ready = Arc::new(move || can_read().and_then(|()| volumes.ready()));
    let for_reads = Some(operations::Purpose::Reads(ready_to_read));
    operations::serve_with_check(&args.process, "volume server", env.metrics, ready, for_reads).await?;
    crate::service_manager::report_started();
    running.until_shutdown(stop).await
}

/// Binds the ports of the configured directories, in the layout's order: hot, warm, cold and coded.
pub(crate) async fn bind(args: &VolumeServerArgs, env: &Environment) -> anyhow::Result<Vec<Port>> {
    let mut ports = vec![Port::bind(args.listen, args.service.advertise.as_deref(), &env.tls).await?];
    for position in 1..args.tiers.hot_dir.len() {
        ports.push(args.additional_port(Some(args.listen), position, "--listen", env).await?);
    }
    for position in 0..args.tiers.warm_dir.len() {
        ports.push(args.additional_port(args.warm_listen, position, "--warm-listen", env).await?);
    }
    if args.tiers.cold_url.is_some() {
        ports.push(args.additional_port(args.cold_listen, 0, "--cold-listen", env).await?);
    }
    if args.erasure != Erasure::Off {
        ports.push(args.additional_port(args.coded_listen, 0, "--coded-listen", env).await?);
    }
    Ok(ports)
}

/// The result of [`start`].
pub(crate) struct Started {
    pub running: Running,
    pub volumes: VolumeServers,
    pub ready_to_read: Ready,
}

/// Opens the directories, and serves them on `ports`, which come from [`bind`].
pub(crate) async fn start(
    args: &VolumeServerArgs,
    tiers: &Tiers,
    env: &Environment,
    directory: &DataDirectory,
    mut ports: Vec<Port>,
) -> anyhow::Result<Started> {
    env.followed.load(directory.path());
    let shared = shared_config(args, env)?;
    let layout = Layout::prepare(tiers, directory, &shared).await?;
    let mut draining = 0..;
    for unconfigured in layout.directories().iter().skip(ports.len()) {
        let (listen, position, flag) = match unconfigured.purpose {
            Purpose::Coded => (args.coded_listen, 0, "--coded-listen"),
            _ => (args.draining_listen, draining.next().unwrap_or_default(), "--listen"),
        };
        ports.push(args.additional_port(listen, position, flag, env).await?);
    }
    let slots: Vec<_> = ports.iter().map(|port| ServerSlot::new(port.address.clone())).collect();
    let all_connections =
        slots.iter().map(|slot| connections(slot, &slots, args, env)).collect::<anyhow::Result<_>>()?;
    let volumes = VolumeServers::start(layout, &shared, all_connections).await?;
    directory.mark_started(env.disk.as_ref())?;
    let address = slots.first().map_or("", |slot| &slot.address);
    let for_reads = volumes.clone();
    let ready_to_read = once_reachable(address, Arc::new(move || for_reads.ready_to_read()));
    let mut serving = Vec::new();
    for (port, slot) in ports.into_iter().zip(volumes.slots()) {
        let service = serve_volume(slot.clone(), env.guard.clone());
        serving.push(port.serve(transport::server().add_service(service)));
        if let Some(server) = slot.get() {
            tracing::info!(address = slot.address, node = %server.node(), "volume server started");
        }
    }
    let ports = select_all(serving.iter().map(|port| port.exited().boxed()));
    let (watched, stopping) = (volumes.clone(), volumes.clone());
    let failure = async move {
        tokio::select! {
            (cause, ..) = ports => cause,
            () = watched.exited() => "a volume server task has stopped unexpectedly",
        }
    };
    let running = Running {
        role: Role::VolumeServer,
        group: None,
        failure: failure.boxed_local().shared(),
        hand_over: Box::pin(std::future::ready(())),
        shutdown: Box::pin(async move {
            join_all(serving.into_iter().map(Serving::stop)).await;
            stopping.shutdown().await;
        }),
    };
    Ok(Started { running, volumes, ready_to_read })
}

fn shared_config(args: &VolumeServerArgs, env: &Environment) -> anyhow::Result<SharedConfig> {
    let store = StoreConfig {
        compact_garbage_percent: args.compact_garbage,
        ..args.volumes.store_config(&args.data, env.key.cluster())
    };
    Ok(SharedConfig {
        store,
        free_space_reserve: args.storage.free_space_reserve,
        machine: args.volumes.host.clone().map_or_else(machine_name, Ok)?,
        failure_domain: args.failure_domain,
        outlives_disks: args.shares_process,
        rack: args.volumes.rack.clone().unwrap_or_default(),
        zone: args.volumes.zone.clone().unwrap_or_default(),
        disk: env.disk.clone(),
        clock: env.clock.clone(),
        random: env.random.clone(),
        key: env.key.clone(),
    })
}

fn connections(
    slot: &Arc<ServerSlot>,
    all_slots: &[Arc<ServerSlot>],
    args: &VolumeServerArgs,
    env: &Environment,
) -> anyhow::Result<ServerConnections> {
    let members = Members::from_addresses(&args.masters).context("--masters")?;
    let members =
        members.admitted_by(env.followed.masters(&env.credentials(Role::VolumeServer, env.new_node())));
    let (key, clock, tls) = (env.key.clone(), env.clock.clone(), env.tls.clone());
    // The node id for signing calls is known only after the directory is opened.
    let sign = move |node| {
        Credentials::new(key.clone(), Peer { role: Role::VolumeServer, node }, clock.clone())
            .with_tls(tls.clone())
    };
    let (as_client, as_peer) = (sign.clone(), sign);
    let (clock, random) = (env.clock.clone(), env.random.clone());
    let all_slots = all_slots.to_vec();
    let guard = env.guard.clone();
    Ok(ServerConnections {
        slot: slot.clone(),
        master: Arc::new(move |node| {
            masters(members.clone(), &as_client(node), clock.clone(), random.clone())
        }),
        peers: Arc::new(move |node| {
            let peers = Peers::new(Some(as_peer(node)));
            // Moves and coding between this process's directories need no socket and no TLS.
            let caller = Peer { role: Role::VolumeServer, node };
            for slot in &all_slots {
                peers.register(&slot.address, direct_volume(slot.clone(), guard.clone(), caller));
            }
            peers
        }),
    })
}
