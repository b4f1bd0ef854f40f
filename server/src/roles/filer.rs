//! `hay filer`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use futures::FutureExt;
use hay_cluster_client::group::{Members, masters};
use hay_cluster_client::{MasterClient, Peers, Remover, ReplicaReader, VolumeClient, Writer};
use hay_consensus::{GrpcTransport, RaftEndpoint};
use hay_filer::{
    CollectorConfig, Filer, FilerConfig, FilerDeps, FilerNetwork, PackerConfig, PostgresAddress, StartError,
};
use hay_rpc::tls::HttpsIssuer;
use hay_rpc::{Role, serve_filer, serve_raft, transport};

use super::administrator::{Administrator, RegistrationDeps};
use super::flags::{ClusterKeyFlag, ServiceFlags};
use super::integrity::{IntegrityFlags, Membership, Startup};
use super::last_point;
use super::listen::Port;
use super::offsite::OffsiteFlags;
use super::operations;
use super::reachable::once_reachable;
use super::running::{Running, supervise};
use super::shared::{DataFlags, FilerFlags, ProcessFlags, StorageFlags};
use super::start::{Environment, run as run_role};
use super::upgrade;
use crate::directory::{DataDirectory, GatewayAddress, free_space_reserve};
use crate::empty_metadata::{EmptyMetadataGuard, MetadataLocation};
use crate::flags::{VaryingSetting, list_address};
use crate::signals::ShutdownSignals;

/// Flags of `hay filer`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Example:
  hay filer --dir ./filer --cluster-key ./cluster.key \\
      --masters 127.0.0.1:7001 --gateway http://127.0.0.1:8080

Three filers on three machines, tolerating one failure:
  hay filer --dir /srv/filer --cluster-key /etc/haystore/cluster.key \\
      --listen 10.0.0.21:7003 \\
      --gateway https://10.0.0.31:8443 \\
      --masters 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 \\
      --peers 10.0.0.21:7003,10.0.0.22:7003,10.0.0.23:7003

The group is bootstrapped once, when all --peers are running and none has belonged to a group before.
Filers without metadata first wait until the masters confirm that the volumes hold no data.

Any number of stateless filers can share one PostgreSQL database, without a Raft group:
  hay filer --dir /srv/filer --cluster-key /etc/haystore/cluster.key \\
      --listen 10.0.0.21:7003 --masters 10.0.0.1:7001 \\
      --path-index-mode postgres \\
      --postgres-url-file /etc/haystore/postgres.url

The first start creates the tenant `default` and writes its administrator's token to
DIR/credentials.toml. The token is the same on every filer.")]
pub struct FilerArgs {
    /// Address to listen on for gRPC; port 0 picks a free port
    #[arg(long, listen_setting(), default_value = "127.0.0.1:7003")]
    pub listen: SocketAddr,
    /// Addresses of all masters, used to locate volumes
    #[arg(long, masters_setting())]
    pub masters: Vec<String>,
    /// Advertised addresses of all filers, including this one. Use the same list on each; omit it for a
    /// single filer
    #[arg(long, peers_setting(), value_name = "HOST:PORT,…", value_parser = list_address)]
    pub peers: Vec<String>,
    /// Gateway URL to write to the credentials file
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080", env = "HAY_GATEWAY")]
    pub gateway: String,
    /// The certificates that the credentials file names for `gateway`, if this process serves it.
    #[arg(skip)]
    pub gateway_ca_file: Option<PathBuf>,
    /// Settings of the filer.
    #[command(flatten)]
    pub filer: Box<FilerFlags>,
    /// Protection of the metadata from corruption.
    #[command(flatten)]
    pub integrity: IntegrityFlags,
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
    /// The off-site copy.
    #[command(flatten)]
    pub offsite: Box<OffsiteFlags>,
}

/// Runs a filer until it receives a stop signal.
pub fn run(args: FilerArgs) -> anyhow::Result<()> {
    FilerFlags::check_variables(std::env::var_os)?;
    let flags = args.process.clone();
    let key = args.key.clone();
    run_role(&flags, &key, Role::Filer, |env, stop| serve(args, env, stop))
}

impl FilerArgs {
    /// Validates the settings that clap cannot.
    pub(crate) fn check(&self, env: &Environment) -> anyhow::Result<()> {
        Members::from_addresses(&self.masters).context("--masters")?;
        let mode = self.filer.embedded_mode()?;
        self.offsite.config(mode.is_none(), &env.key, &env.clock, &env.random).map(drop)
    }

    /// The database that holds the metadata, if one does. [`start`] refuses a database together with `--peers`.
    pub(crate) fn database(&self) -> anyhow::Result<Option<PostgresAddress>> {
        if self.filer.path_index_mode.embedded().is_some() || !self.peers.is_empty() {
            return Ok(None);
        }
        let address = self.filer.postgres.shared_address(self.process.insecure_no_tls)?;
        Ok(Some(address.distributed(self.filer.path_index_mode.is_distributed())))
    }
}

async fn serve(args: FilerArgs, env: Environment, stop: ShutdownSignals) -> anyhow::Result<()> {
    args.check(&env)?;
    let port = Port::bind(args.listen, args.service.advertise.as_deref(), &env.tls).await?;
    let process = upgrade::Process {
        env: &env,
        role: Role::Filer,
        dir: &args.data.dir,
        masters: &args.masters,
        master_port: None,
        database: args.database()?,
        operations: args.process.operations,
    };
    Box::pin(process.wait_for_upgrade()).await?;
    let directory = DataDirectory::open(env.disk.as_ref(), &args.data.dir)?;
    directory.end_standby()?;
    crate::rotation::check_key(env.disk.as_ref(), &directory, &env.key)?;
    anyhow::ensure!(
        args.peers.is_empty() || args.peers.contains(&port.address),
        "--peers must name this filer too, as {}, its advertised address",
        port.address
    );
    // Answer probes from now on, because a filer without metadata may wait for the masters indefinitely.
    let startup = Startup::new("filer");
    let ready = once_reachable(&port.address, startup.readiness(Filer::ready));
    operations::serve(&args.process, "filer", env.metrics.clone(), ready).await?;
    crate::service_manager::report_started();
    let running = start(&args, env.clone(), &directory, port, &startup).await?;
    directory.mark_started(env.disk.as_ref())?;
    let last_point = async {
        // A filer without other voters ships the point by itself, after its last write.
        let voters = startup.started.get().map(|filer| filer.voter_addresses()).unwrap_or_default();
        if voters.len() > 1 {
            last_point::wait(&voters, &env, Role::Filer).await;
        }
    };
    let last_point = args.offsite.offsite_url.is_some().then(|| last_point.boxed_local());
    supervise(futures::stream::iter([Ok(running)]), stop, last_point).await
}

/// Opens the filer, serves it on `port`, and starts its background jobs.
pub(crate) async fn start(
    args: &FilerArgs,
    env: Environment,
    directory: &DataDirectory,
    port: Port,
    startup: &Arc<Startup<Filer>>,
) -> anyhow::Result<Running> {
    let master_members = Members::from_addresses(&args.masters).context("--masters")?;
    let engine = args.filer.path_index_mode.embedded();
    let mut offsite = args.offsite.config(engine.is_none(), &env.key, &env.clock, &env.random)?;
    offsite.begins_empty = args.filer.begin_empty;
    offsite.directory_identity = crate::copies::directory_identity(directory.path(), env.random.as_ref());
    let ca_file = args.gateway_ca_file.clone();
    // A separate filer cannot know whether its gateways have --https or a certificate of their own.
    let may_use_cluster_key = ca_file.is_none() && args.gateway.starts_with("https://");
    let ca_certificates = may_use_cluster_key.then(|| HttpsIssuer::ca_certificates(&env.key)).transpose()?;
    let address = GatewayAddress { url: args.gateway.clone(), ca_file, ca_certificates };
    let administrator = Administrator::for_directory(&env, directory, address, args.filer.new_token)?;
    let signer = env.credentials(Role::Filer, env.new_node());
    env.followed.load(directory.path());
    let master_members = master_members.admitted_by(env.followed.masters(&signer));
    let masters = masters(master_members, &signer, env.clock.clone(), env.random.clone());
    let empty_metadata_guard = EmptyMetadataGuard {
        masters: masters.clone(),
        clock: env.clock.clone(),
        random: env.random.clone(),
        metadata: match engine {
            None => MetadataLocation::Postgres,
            Some(_) if args.peers.iter().all(|peer| *peer == port.address) => MetadataLocation::SingleFiler,
            Some(_) => MetadataLocation::Group,
        },
        skip_check: args.filer.begin_empty,
        wait_reason: startup.wait_reason.clone(),
    };
    let dir =
        empty_metadata_guard.check_directory(directory, env.disk.as_ref(), args.filer.begin_empty).await?;
    let config = FilerConfig {
        address: port.address.clone(),
        bootstrap_check: empty_metadata_guard.bootstrap_check(),
        durability: args.data.durability.into(),
        free_space_reserve_bytes: free_space_reserve(
            env.disk.as_ref(),
            &dir,
            args.storage.free_space_reserve,
        )?,
        integrity: args.integrity.config(),
        offsite,
        ..args.filer.config(&dir, env.key.cluster())?
    };
    let deps = FilerDeps { disk: env.disk.clone(), clock: env.clock.clone(), random: env.random.clone() };
    let filer = if engine.is_none() {
        anyhow::ensure!(
            args.peers.is_empty(),
            "filers on PostgreSQL do not form a Raft group; remove --peers"
        );
        let database = args
            .filer
            .postgres
            .shared_address(args.process.insecure_no_tls)?
            .distributed(args.filer.path_index_mode.is_distributed());
        empty_metadata_guard.check_database(&database).await.context("cannot start the filer")?;
        let failover = args.filer.on_lost_commits.config(masters.clone());
        Filer::on_postgres_with(config, deps, database, failover).await.map_err(anyhow::Error::from)
    } else {
        let (peers, transport) = (&args.peers, GrpcTransport::shared(signer.clone()));
        let raft_dir = dir.join("raft");
        let membership =
            Membership { role_dir: &dir, raft_dir: &raft_dir, peers, transport: transport.clone() };
        let network = || FilerNetwork { peers: peers.clone(), transport: transport.clone() };
        let join = || Filer::join(config.clone(), deps.clone(), network());
        Box::pin(startup.open(&env, &port, membership, join, StartError::damage)).await
    };
    let filer = filer.context("cannot start the filer")?;
    let endpoint = RaftEndpoint::new();
    if let Some(group) = filer.group() {
        endpoint.add(Role::Filer, group.clone());
    }
    let peers = Peers::new(Some(signer.clone()));
    let replicas = Arc::new(ReplicaReader::new(masters.clone(), peers.clone()));
    filer.merge(replicas.clone(), args.filer.merge_every);
    filer.audit_losses(replicas.clone());
    let needles = Arc::new(Remover::new(masters.clone(), peers.clone()));
    filer.collect(CollectorConfig { gc_grace: args.filer.gc_grace, ..CollectorConfig::new(needles) });
    let lease_client = MasterClient::start(masters, env.clock.clone(), env.random.clone());
    let needles = Writer::new(lease_client.clone(), VolumeClient::new(peers), env.random.clone());
    filer.consolidate(replicas.clone(), needles.clone(), args.filer.gc_grace);
    filer.ship(lease_client, replicas, needles.clone());
    filer.deliver_events(env.key.clone());
    filer.reencrypt_secrets(&env.key);
    filer.pack(PackerConfig { stage_bytes_max: args.filer.stage_max, needles: Arc::new(needles) });
    // This precedes the first answer to a readiness probe.
    let registration_deps = RegistrationDeps { disk: env.disk, clock: env.clock, random: env.random, signer };
    let registration = administrator.start_registration(filer.clone(), registration_deps);
    let watched = startup.started.get_or_init(|| filer.clone()).clone();
    crate::gauges::watch_group("filer", move || watched.group_status());
    let address = port.address.clone();
    let services = transport::server()
        .add_service(serve_filer(filer.clone(), env.guard.clone()))
        .add_service(serve_raft(endpoint, env.guard));
    let serving = port.serve(services);
    tracing::info!(address, "filer started");
    let (watched, leaving, port_exited) = (filer.clone(), filer.clone(), serving.exited());
    let failure = async move {
        tokio::select! {
            cause = port_exited => cause,
            () = watched.stopped() => "the filer's Raft log has stopped",
        }
    };
    Ok(Running {
        role: Role::Filer,
        group: filer.group().cloned(),
        failure: failure.boxed_local().shared(),
        hand_over: Box::pin(async move { leaving.hand_over().await }),
        shutdown: Box::pin(async move {
            registration.abort();
            serving.stop().await;
            if let Err(error) = filer.shutdown().await {
                tracing::error!(%error, "filer shutdown failed; the next start will recover");
            }
        }),
    })
}
