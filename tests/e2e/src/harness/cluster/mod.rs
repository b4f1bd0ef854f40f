//! A cluster of real processes on loopback, connected by a network that can inject faults.

mod process;
mod proxy;
pub(crate) mod sockets;

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::group::{Members, filers, masters};
use hay_cluster_client::master::MasterClient;
use hay_cluster_client::{FilerClient, Peers};
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::RealDisk;
use hay_common::ids::NodeId;
use hay_common::random::{SharedRandom, SystemRandom};
use hay_real_postgres::Postgres;
use hay_rpc::credential::ClusterKey;
use hay_rpc::tls::{InternalTls, TlsSettings};
use hay_rpc::{Credentials, Peer, Role};
use serde_json::Value;

use super::{Api, Endpoint, eventually, eventually_async, failure, free_address, hay};
pub use process::{Process, skewed_clock_env};
pub use proxy::{Condition, Link, Network};

/// Timeout for starting many processes on two cores and a slow disk, including elections and the first
/// volumes.
pub const START_TIMEOUT: Duration = Duration::from_secs(240);

/// The name of the file that holds the URL of the filers' database.
const DATABASE_URL_FILE: &str = "postgres.url";
/// The password in that URL, which must never appear in any output.
pub const DATABASE_PASSWORD: &str = "password-that-must-not-be-logged";

/// The topology of a test cluster.
#[derive(Debug, Clone, Copy)]
pub struct Topology {
    pub masters: usize,
    pub volume_servers: usize,
    pub filers: usize,
    pub gateways: usize,
    pub replicas: usize,
    /// Whether the filers share a PostgreSQL database instead of forming a Raft group.
    pub on_postgres: bool,
}

impl Topology {
    /// The topology of most tests. Keep it small, because every such test starts all of its processes.
    pub const DEFAULT: Self =
        Self { masters: 3, volume_servers: 3, filers: 1, gateways: 2, replicas: 2, on_postgres: false };

    /// For tests of the filers, with as few other processes as possible.
    pub const FILERS: Self =
        Self { masters: 1, volume_servers: 1, filers: 3, gateways: 2, replicas: 1, on_postgres: false };
}

/// A running cluster. All its processes are killed on drop.
pub struct Cluster {
    pub network: Network,
    processes: Vec<Process>,
    gateways: Vec<SocketAddr>,
    token: String,
    /// The masters' advertised addresses.
    masters: Vec<String>,
    /// The filers' advertised addresses.
    filers: Vec<String>,
    /// The filers' shared database, if any.
    pub database: Option<Postgres>,
    dir: PathBuf,
    temporary: tempfile::TempDir,
}

/// A process's listen address, and the proxy address that others call.
struct Addresses {
    listen: SocketAddr,
    advertised: SocketAddr,
}

impl Cluster {
    /// Starts a cluster and waits until it is ready.
    pub async fn start(topology: Topology) -> Self {
        Self::start_on(topology, None).await
    }

    /// Like `start`. `first_disk` puts the first volume server on its own disk, given as a path and a
    /// free-space reserve.
    pub async fn start_on(topology: Topology, first_disk: Option<(&Path, u64)>) -> Self {
        Self::launch(topology, first_disk, None, |_| ()).await
    }

    /// Like `start`. `configure` can change each process before its first start.
    pub async fn start_with(topology: Topology, configure: impl FnMut(&mut Process)) -> Self {
        Self::launch(topology, None, None, configure).await
    }

    /// Like `start_with`, with the filers in the distributed mode on the database at `url`.
    pub async fn start_distributed(
        topology: Topology,
        url: &str,
        configure: impl FnMut(&mut Process),
    ) -> Self {
        Self::launch(topology, None, Some(url), configure).await
    }

    async fn launch(
        topology: Topology,
        first_disk: Option<(&Path, u64)>,
        distributed_url: Option<&str>,
        configure: impl FnMut(&mut Process),
    ) -> Self {
        failure::record_panics();
        let temporary = tempfile::Builder::new().prefix("hay-cluster-").tempdir().unwrap();
        let dir = temporary.path().to_owned();
        let key = dir.join("cluster.key");
        hay(&["cluster", "new-key", key.to_str().unwrap()], &[]).ok();
        let database = topology.on_postgres.then(|| Postgres::start(&[]));
        let url = distributed_url.map(str::to_owned).or_else(|| Some(database.as_ref()?.url("postgres")));
        if let Some(url) = &url {
            // The database trusts its socket and needs no password. This one exists so that tests can search
            // the logs for it.
            let url = format!("{url} password={DATABASE_PASSWORD}\n");
            let file =
                File::options().create_new(true).write(true).mode(0o600).open(dir.join(DATABASE_URL_FILE));
            file.unwrap().write_all(url.as_bytes()).unwrap();
        }
        let network = Network::new();
        let addresses = |name: &str| {
            let listen = free_address();
            Addresses { listen, advertised: network.port(name, listen) }
        };
        let allocate = |role: &str, count: usize| -> Vec<(String, Addresses)> {
            (1..=count).map(|n| format!("{role}-{n}")).map(|name| (name.clone(), addresses(&name))).collect()
        };
        let masters = allocate("master", topology.masters);
        let volume_servers = allocate("volume-server", topology.volume_servers);
        let filers = allocate("filer", topology.filers);
        let gateways: Vec<SocketAddr> = (0..topology.gateways).map(|_| free_address()).collect();
        let join = |list: &[(String, Addresses)]| {
            list.iter().map(|(_, addresses)| addresses.advertised.to_string()).collect::<Vec<_>>().join(",")
        };
        let (master_list, filer_list) = (join(&masters), join(&filers));

        let advertised = |list: &[(String, Addresses)]| {
            list.iter().map(|(_, addresses)| addresses.advertised.to_string()).collect()
        };
        let (master_addresses, filer_addresses) = (advertised(&masters), advertised(&filers));
        let mut commands = Vec::new();
        for (name, addresses) in &masters {
            let mut args = service_args("master", &dir, name, addresses);
            args.extend(["--replicas".into(), topology.replicas.to_string()]);
            if topology.masters > 1 {
                args.extend(["--peers".into(), master_list.clone()]);
            }
            commands.push((name.clone(), args));
        }
        for (name, addresses) in &volume_servers {
            let disk = first_disk.filter(|_| name == "volume-server-1");
            let mut args =
                service_args("volume-server", disk.map_or(&dir, |(path, _)| path), name, addresses);
            args.extend(["--masters".into(), master_list.clone(), "--rack".into(), name.clone()]);
            if let Some((_, reserve)) = disk {
                args.extend(["--free-space-reserve".into(), reserve.to_string()]);
            }
            commands.push((name.clone(), args));
        }
        for (name, addresses) in &filers {
            let mut args = service_args("filer", &dir, name, addresses);
            args.extend(["--gateway".into(), format!("http://{}", gateways[0])]);
            args.extend(["--masters".into(), master_list.clone()]);
            if url.is_some() {
                let mode = if distributed_url.is_some() { "distributed" } else { "postgres" };
                let url = dir.join(DATABASE_URL_FILE).display().to_string();
                args.extend(["--path-index-mode".into(), mode.into(), "--postgres-url-file".into(), url]);
            } else if topology.filers > 1 {
                args.extend(["--peers".into(), filer_list.clone()]);
            }
            commands.push((name.clone(), args));
        }
        for (n, http) in gateways.iter().enumerate() {
            let name = format!("gateway-{}", n + 1);
            let (http, spill_dir) = (http.to_string(), dir.join(&name).display().to_string());
            let mut args = vec!["gateway", "--http", &http, "--spill-dir", &spill_dir];
            args.extend(["--masters", &master_list, "--filers", &filer_list]);
            let args = args.into_iter().map(str::to_owned).collect();
            commands.push((name, args));
        }
        let processes = commands
            .into_iter()
            .map(|(name, mut args)| {
                let operations_address = free_address();
                args.extend(["--cluster-key".into(), key.to_str().unwrap().to_owned()]);
                args.extend(["--operations".into(), operations_address.to_string()]);
                let mut process =
                    Process::new(&name, args, operations_address, dir.join(format!("{name}.log")));
                if name.starts_with("gateway") {
                    // Most tests read a file to learn whether the volume servers can serve it.
                    process.variables.push(("HAY_READ_CACHE_MB".to_owned(), "0".to_owned()));
                }
                process
            })
            .collect();
        let mut cluster = Self {
            network,
            processes,
            gateways,
            token: String::new(),
            masters: master_addresses,
            filers: filer_addresses,
            database,
            dir,
            temporary,
        };
        cluster.processes.iter_mut().for_each(configure);
        cluster.start_all();
        cluster.token = eventually("the filer has written the credentials", START_TIMEOUT, || {
            cluster.token_of("filer-1")
        });
        cluster.wait_ready().await;
        if url.is_some() {
            // A gateway can be ready through one filer while another still activates the state-machine version.
            for (name, _) in &filers {
                cluster.wait_process_ready(name).await;
            }
        }
        cluster
    }

    /// Reads the administrator's token from a filer's directory.
    pub fn token_of(&self, filer: &str) -> Result<String, String> {
        let path = self.dir.join(filer).join("credentials.toml");
        let text = std::fs::read_to_string(path).map_err(|e| e.to_string())?;
        let line = text.lines().find_map(|l| l.strip_prefix("token = ")).ok_or("no token")?;
        Ok(line.trim_matches('"').to_owned())
    }

    /// Starts all processes that are not running.
    pub fn start_all(&mut self) {
        for process in &mut self.processes {
            if !process.is_running() {
                let pid = process.start();
                self.network.register_pid(&process.name, pid);
            }
        }
    }

    /// Starts one process that is not running.
    pub fn start_one(&mut self, name: &str) {
        let pid = self.process(name).start();
        self.network.register_pid(name, pid);
    }

    /// Starts one more volume server in a rack of its own, and returns its name.
    pub fn add_volume_server(&mut self) -> String {
        self.add_volume_server_with(|_| ())
    }

    /// Like `add_volume_server`. `configure` can change the process before its first start.
    pub fn add_volume_server_with(&mut self, configure: impl FnOnce(&mut Process)) -> String {
        let name = format!("volume-server-{}", self.names("volume-server").len() + 1);
        let (listen, operations) = (free_address(), free_address());
        let addresses = Addresses { listen, advertised: self.network.port(&name, listen) };
        let args = service_args("volume-server", &self.dir, &name, &addresses);
        let mut process = Process::new(&name, args, operations, self.dir.join(format!("{name}.log")));
        process.add_args(&["--masters", &self.masters.join(","), "--rack", &name]);
        process.add_args(&["--cluster-key", self.dir.join("cluster.key").to_str().unwrap()]);
        process.add_args(&["--operations", &operations.to_string()]);
        configure(&mut process);
        self.processes.push(process);
        self.start_one(&name);
        name
    }

    /// The data directory of a process.
    pub fn directory(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Deletes the data directory of a stopped process.
    pub fn wipe(&mut self, name: &str) {
        assert!(!self.process(name).is_running(), "{name} is still running");
        std::fs::remove_dir_all(self.dir.join(name)).unwrap();
    }

    /// Waits until a process reports that it is ready.
    pub async fn wait_process_ready(&mut self, name: &str) {
        let api = Api::new(&format!("http://{}", self.process(name).operations_address), None);
        eventually_async(&format!("{name} is ready"), START_TIMEOUT, || async {
            let result = api.try_send(reqwest::Method::GET, "/readyz", &[], "").await;
            let response = result.map_err(|e| e.to_string())?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        })
        .await;
    }

    /// Waits until every gateway reports that it is ready.
    pub async fn wait_ready(&mut self) {
        for n in 0..self.gateways.len() {
            let api = self.api(n);
            for process in &mut self.processes {
                process.assert_not_exited();
            }
            eventually_async("a gateway is ready", START_TIMEOUT, || async {
                let result = api.try_send(reqwest::Method::GET, "/readyz", &[], "").await;
                let response = result.map_err(|e| e.to_string())?;
                if response.status == 200 { Ok(()) } else { Err(response.text()) }
            })
            .await;
        }
    }

    /// Waits until the cluster can tolerate a failure: all filers have caught up with their leader, all
    /// volume servers are alive, and no volume is being created. Masters may still lag.
    pub async fn wait_healthy(&mut self) {
        self.wait_ready().await;
        let servers = self.names("volume-server").len();
        eventually("all filers are caught up and all volume servers are alive", START_TIMEOUT, || {
            let status = self.status();
            let is_caught_up = |member: &Value| member["leader"] == true || member["lag"] == 0;
            let all_caught_up = status["filers"].as_array().is_some_and(|all| all.iter().all(is_caught_up));
            let alive =
                status["nodes"].as_array().into_iter().flatten().filter(|n| n["alive"] == true).count();
            let creating = status["volumes"]["creating"].as_u64();
            if all_caught_up && alive == servers && creating == Some(0) {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
    }

    /// Looks up a process by name, such as `volume-server-2`.
    pub fn process(&mut self, name: &str) -> &mut Process {
        self.processes
            .iter_mut()
            .find(|process| process.name == name)
            .unwrap_or_else(|| panic!("no process is named {name}"))
    }

    /// The names of all processes of a role. An empty role matches all.
    pub fn names(&self, role: &str) -> Vec<String> {
        self.processes.iter().map(|p| p.name.clone()).filter(|name| name.starts_with(role)).collect()
    }

    /// Kills all processes at once.
    pub fn kill_all(&mut self) {
        self.processes.iter().filter(|p| p.is_running()).for_each(Process::send_kill);
        self.processes.iter_mut().for_each(Process::kill);
    }

    /// Applies `link` in both directions between a process and all others whose names start with `prefix`.
    pub fn partition(&self, name: &str, prefix: &str, link: Link) {
        for other in self.processes.iter().filter(|p| p.name.starts_with(prefix) && p.name != name) {
            self.network.set(name, &other.name, link);
            self.network.set(&other.name, name, link);
        }
    }

    /// A client of gateway `n`, counting from 0 and wrapping around.
    pub fn api(&self, n: usize) -> Api {
        Api::new(&self.url(n), Some(&self.token))
    }

    /// Clients of all gateways.
    pub fn apis(&self) -> Vec<Api> {
        (0..self.gateways.len()).map(|n| self.api(n)).collect()
    }

    /// The endpoint of gateway `n`.
    pub fn endpoint(&mut self, n: usize) -> Endpoint {
        let (http, token) = (self.gateways[n % self.gateways.len()], self.token.clone());
        let pid = self.process(&format!("gateway-{}", n % self.gateways.len() + 1)).pid();
        Endpoint { http, token, pid }
    }

    /// The masters' advertised addresses.
    pub fn masters(&self) -> &[String] {
        &self.masters
    }

    pub fn gateways(&self) -> &[SocketAddr] {
        &self.gateways
    }

    pub fn key(&self) -> Arc<ClusterKey> {
        Arc::new(ClusterKey::load(&RealDisk, &self.dir.join("cluster.key")).unwrap().unwrap())
    }

    /// Creates the credentials of a newly started gateway.
    fn credentials(&self) -> (Credentials, SharedClock, SharedRandom) {
        let key = self.key();
        let (clock, random) = (SystemClock::shared(), SystemRandom::shared().unwrap());
        let peer = Peer { role: Role::Gateway, node: NodeId::from_random(random.u128()) };
        let tls = InternalTls::new(TlsSettings::default(), &key, peer.role, clock.clone()).unwrap();
        (Credentials::new(key, peer, clock.clone()).with_tls(tls), clock, random)
    }

    /// A filer client with a gateway's credentials.
    pub fn filer_client(&self) -> FilerClient {
        let (credentials, clock, random) = self.credentials();
        let members = Members::from_addresses(&self.filers).unwrap();
        FilerClient::remote(filers(members, &credentials, clock.clone(), random.clone()), clock, random)
    }

    /// A master client with a gateway's credentials.
    pub fn master_client(&self) -> MasterClient {
        let (credentials, clock, random) = self.credentials();
        let members = Members::from_addresses(&self.masters).unwrap();
        MasterClient::start(masters(members, &credentials, clock.clone(), random.clone()), clock, random)
    }

    /// Volume server clients with a gateway's credentials.
    pub fn peers(&self) -> Peers {
        Peers::new(Some(self.credentials().0))
    }

    /// The name of the master that advertises `address`.
    pub fn master_at(&self, address: &str) -> String {
        let number =
            self.masters.iter().position(|known| known == address).expect("a master of this cluster");
        format!("master-{}", number + 1)
    }

    /// The name of the filer that advertises `address`.
    pub fn filer_at(&self, address: &str) -> String {
        let number = self.filers.iter().position(|known| known == address).expect("a filer of this cluster");
        format!("filer-{}", number + 1)
    }

    /// The environment that lets `hay` use any of the gateways.
    pub fn environment(&self) -> [(&'static str, String); 2] {
        let urls: Vec<String> = (0..self.gateways.len()).map(|n| self.url(n)).collect();
        [("HAY_SERVER", urls.join(",")), ("HAY_TOKEN", self.token.clone())]
    }

    /// The URL of gateway `n`.
    pub fn url(&self, n: usize) -> String {
        format!("http://{}", self.gateways[n % self.gateways.len()])
    }

    /// Waits until the status has this health, and a reason that contains `reason` unless that is empty.
    pub fn wait_health(&self, health: &str, reason: &str) {
        eventually(&format!("the status is {health}"), START_TIMEOUT, || {
            let status = self.status();
            let is_found =
                status["health"] == health && status["health_reasons"].to_string().contains(reason);
            if is_found { Ok(()) } else { Err(status.to_string()) }
        });
    }

    /// The output of `hay cluster status --json`.
    pub fn status(&self) -> Value {
        let result =
            hay(&["--server", &self.url(0), "--token", &self.token, "--json", "cluster", "status"], &[]);
        let status = result.json();
        let ready =
            status["ready"].as_bool().unwrap_or_else(|| panic!("no status: {status} {}", result.stderr));
        assert_eq!(result.code, Some(i32::from(!ready || status["health"] == "critical")), "{status}");
        status
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        failure::print_logs(self.processes.iter().map(|process| (process.name.as_str(), process.log_file())));
        self.temporary.disable_cleanup(std::thread::panicking() && std::env::var_os("HAY_KEEP").is_some());
    }
}

fn service_args(role: &str, dir: &Path, name: &str, addresses: &Addresses) -> Vec<String> {
    let dir = dir.join(name);
    let (listen, advertised) = (addresses.listen.to_string(), addresses.advertised.to_string());
    [role, "--dir", dir.to_str().unwrap(), "--listen", &listen, "--advertise", &advertised]
        .map(str::to_owned)
        .to_vec()
}
