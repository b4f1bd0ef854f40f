//! `hay server --peers`: one *machine* of a cluster, which runs the separate [roles](crate::roles) in one process.
//!
//! The gateway calls this machine's filer and volume servers directly. All other calls use gRPC, as between separate
//! processes. The roles share the directory's lock, the metrics and the memory limit. They start concurrently, so that a
//! member which waits for its group delays no other role.

mod join;
mod locate;
mod readiness;
mod settings;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use anyhow::{Context, ensure};
use futures::channel::mpsc;
use futures::{FutureExt, StreamExt, stream};
use hay_cluster_client::group::LocalFiler;
use hay_cluster_client::machine_address::PortOffset;
use hay_common::clock::SystemClock;
use hay_filer::TokenHash;
use hay_rpc::{DynFiler, Peer, Role, direct_filer};
use tokio::net::TcpSocket;

use self::readiness::Readiness;
use self::settings::Settings;
use super::args::Args;
use crate::directory::{Credentials, DataDirectory, free_space_reserve};
use crate::limits::HTTP_BACKLOG;
use crate::process;
use crate::roles::flags::ServiceFlags;
use crate::roles::listen::Port;
use crate::roles::operations::{self, Purpose};
use crate::roles::running::{Running, supervise};
use crate::roles::start::Environment;
use crate::roles::{FilerArgs, filer, gateway, last_point, master, upgrade, volume_server};
use crate::signals::ShutdownSignals;
use crate::tiers::Tiers;

/// Runs the machine until the process receives a stop signal.
pub(super) fn run(args: &Args) -> anyhow::Result<()> {
    ensure!(
        args.listen.is_none(),
        "--listen cannot be combined with --peers; remove it. A machine's masters already answer at their addresses \
         in --peers"
    );
    let clock = SystemClock::shared();
    let address = locate::own_address(&args.cluster.peers, args.cluster.advertise.as_ref(), clock.as_ref())?;
    let settings = Settings { args, listen_ip: locate::listen_ip(&address), address };
    settings.master().check()?;
    let tiers = settings.volume_server().resolved_tiers()?;
    process::run(
        "server",
        &args.process.traces,
        args.process.log_format,
        args.worker_threads(),
        tiers.disks(),
        async {
            let stop = ShutdownSignals::listen(clock.clone()).context("cannot install signal handlers")?;
            let env = Environment::load(&args.process, &settings.key(), Role::Master, clock).await?;
            stop.during_startup()?.run(Box::pin(serve(&settings, &tiers, &env, stop))).await
        },
    )
}

/// What the roles of a machine share.
struct Machine<'a> {
    settings: &'a Settings<'a>,
    /// The master's environment.
    env: &'a Environment,
    directory: DataDirectory,
    readiness: Arc<Readiness>,
    /// The gateway's binding of this machine's filer, once that has started.
    filer: Arc<OnceLock<DynFiler>>,
    /// Takes each role that has started.
    started: mpsc::UnboundedSender<anyhow::Result<Running>>,
}

async fn serve(
    settings: &Settings<'_>,
    tiers: &Tiers,
    env: &Environment,
    stop: ShutdownSignals,
) -> anyhow::Result<()> {
    let (args, is_peer) = (settings.args, settings.is_peer());
    let roles: &[&str] = if is_peer {
        &["master", "volume server", "filer", "gateway"]
    } else {
        &["volume server", "gateway"]
    };
    tracing::info!(address = %settings.address, roles = roles.join(", "), "machine starting");
    roles.iter().for_each(|role| crate::gauges::publish_role(role));

    // Try the ports first, so that a machine that cannot listen leaves its data untouched. Those that are not served
    // yet are closed again, so that callers fail over at once.
    let http = reserve(args.gateway.http).map_err(|error| args.bind_error(&error))?;
    let filer_args = settings.filer(args.gateway.https.client_settings(http.local_addr()?, &env.clock)?);
    filer_args.check(env)?;
    drop(args.gateway.https.bind().await?);
    drop(args.gateway.s3.listen().await?);
    drop(volume_server::bind(&settings.volume_server(), env).await.context(PORTS_HINT)?);
    let mut master_port = None;
    if is_peer {
        drop(bind(filer_args.listen, &filer_args.service, env).await?);
        let master_args = settings.master();
        master_port = Some(bind(master_args.listen, &master_args.service, env).await?);
    }
    let process = upgrade::Process {
        env,
        role: Role::Master,
        dir: &args.data.dir,
        masters: &filer_args.masters,
        master_port: master_port.as_ref(),
        database: if is_peer { filer_args.database()? } else { None },
        operations: args.process.operations,
    };
    Box::pin(process.wait_for_upgrade()).await?;
    let readiness = Readiness::new(is_peer);
    if let Some(address) = args.process.operations {
        let (for_roles, for_traffic) = (readiness.clone(), readiness.clone());
        let ready = Arc::new(move || for_roles.check_roles());
        let traffic = Purpose::Traffic(Arc::new(move || for_traffic.check_traffic()));
        operations::serve_on(
            operations::bind(address).await?,
            "server",
            env.metrics.clone(),
            ready,
            Some(traffic),
        );
    }

    let directory = DataDirectory::open(env.disk.as_ref(), &args.data.dir)?;
    join::check_cluster(env, &directory)?;
    join::check_listed(settings, &directory)?;
    crate::service_manager::report_started();
    join::meet_peers(settings, env, &directory, master_port.as_ref(), &readiness).await?;
    directory.end_standby()?;
    crate::rotation::check_key(env.disk.as_ref(), &directory, &env.key)?;

    let (started, roles) = mpsc::unbounded();
    let machine = Machine { settings, env, directory, readiness, filer: Arc::default(), started };
    let starting = machine.start(master_port, &filer_args, tiers, http);
    let failure = starting.into_stream().filter_map(async |result| result.err().map(Err));
    let filers = settings.peers(PortOffset::Filer);
    let gateway_env = env.with_role(&args.process, Role::Gateway)?;
    let has_copy = args.offsite.offsite_url.is_some();
    let last_point = has_copy.then(|| last_point::wait(&filers, &gateway_env, Role::Gateway).boxed_local());
    supervise(stream::select(roles, failure), stop, last_point).await
}

/// The roles' own errors name flags that `hay server` does not have.
const PORTS_HINT: &str = "the machine's ports follow from its address in --peers or --advertise";

async fn bind(listen: SocketAddr, service: &ServiceFlags, env: &Environment) -> anyhow::Result<Port> {
    Port::bind(listen, service.advertise.as_deref(), &env.tls).await.context(PORTS_HINT)
}

/// Binds `address` without listening.
fn reserve(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

impl Machine<'_> {
    async fn start(
        &self,
        mut master_port: Option<Port>,
        filer_args: &FilerArgs,
        tiers: &Tiers,
        http: TcpSocket,
    ) -> anyhow::Result<()> {
        if !self.directory.is_joined() {
            self.start_master(master_port.take()).await?;
            if let Some(master) = self.readiness.master.started.get() {
                join::wait_for_group(master.group()).await;
            }
            self.directory.mark_joined(self.env.disk.as_ref())?;
        }
        tokio::try_join!(
            self.start_master(master_port),
            self.start_filer(filer_args),
            self.start_storage(tiers, http)
        )?;
        let Some(master) = self.readiness.master.started.get() else { return Ok(()) };
        join::watch_for_other_store(self.settings, self.env, &self.directory, master.group()).await
    }

    fn add(&self, running: Running) {
        // The receiver outlives this machine's startup.
        let _ = self.started.unbounded_send(Ok(running));
    }

    async fn start_master(&self, port: Option<Port>) -> anyhow::Result<()> {
        let Some(port) = port else { return Ok(()) };
        let args = self.settings.master();
        self.add(
            Box::pin(master::start(&args, self.env, &self.directory, port, &self.readiness.master)).await?,
        );
        Ok(())
    }

    async fn start_filer(&self, args: &FilerArgs) -> anyhow::Result<()> {
        if !self.settings.is_peer() {
            return Ok(());
        }
        let env = self.env.with_role(&args.process, Role::Filer)?;
        let port = bind(args.listen, &args.service, &env).await?;
        let guard = env.guard.clone();
        self.add(Box::pin(filer::start(args, env, &self.directory, port, &self.readiness.filer)).await?);
        if let Some(filer) = self.readiness.filer.started.get() {
            let caller = Peer { role: Role::Gateway, node: self.env.new_node() };
            self.filer.get_or_init(|| direct_filer(filer.clone(), guard, caller));
        }
        Ok(())
    }

    /// Starts the volume servers, and then the gateway, which calls them directly.
    async fn start_storage(&self, tiers: &Tiers, http: TcpSocket) -> anyhow::Result<()> {
        let args = self.settings.volume_server();
        let env = self.env.with_role(&args.process, Role::VolumeServer)?;
        let ports = volume_server::bind(&args, &env).await.context(PORTS_HINT)?;
        let storage = Box::pin(volume_server::start(&args, tiers, &env, &self.directory, ports)).await?;
        self.add(storage.running);
        self.readiness.volumes.get_or_init(|| storage.ready_to_read);

        let env = self.env.with_role(&args.process, Role::Gateway)?;
        let reserve_bytes =
            free_space_reserve(env.disk.as_ref(), self.directory.path(), args.storage.free_space_reserve)?;
        let args = self.settings.gateway(reserve_bytes);
        let listener = http.listen(HTTP_BACKLOG).map_err(|error| self.settings.args.bind_error(&error))?;
        let token = self.administrator_token();
        let filer = self.settings.is_peer().then(|| LocalFiler {
            address: self.settings.address.of(PortOffset::Filer),
            service: self.filer.clone(),
            is_in_group: self.settings.args.filer.path_index_mode.embedded().is_some(),
        });
        let gateway =
            Box::pin(gateway::start(&args, &env, listener, token, Some(&storage.volumes), filer)).await?;
        self.add(gateway.running);
        self.readiness.gateway.get_or_init(|| gateway.ready);
        self.readiness.traffic.get_or_init(|| gateway.traffic);
        gateway.greeting.print();
        Ok(())
    }

    /// A grown store has a random token in its credentials file. A new cluster's token derives from the key.
    fn administrator_token(&self) -> TokenHash {
        let Environment { disk, key, .. } = self.env;
        let credentials =
            Credentials::load(disk.as_ref(), &self.directory.join("credentials.toml")).ok().flatten();
        TokenHash(credentials.map_or(key.seeds().first_tokens().stored, |found| found.stored_hash(key)))
    }
}
