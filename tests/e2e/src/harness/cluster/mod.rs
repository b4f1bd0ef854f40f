//! A cluster of real processes on loopback, connected by a network that can inject faults.

mod process;
mod proxy;

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hay_client::group::{Members, filers, masters};
use hay_client::master::MasterClient;
use hay_client::{FilerClient, Peers};
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::RealDisk;
use hay_common::ids::NodeId;
use hay_common::random::{SharedRandom, SystemRandom};
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::{Credentials, Peer, Role};
use hay_real_postgres::Postgres;
use serde_json::Value;

use super::{Api, Endpoint, eventually, eventually_async, failure, free_address, hay};
pub use process::Process;
pub use proxy::{Link, Network, Way};

/// Timeout for starting many processes on two cores and a slow disk, including elections and the first
/// volumes.
pub const START_WITHIN: Duration = Duration::from_secs(240);

/// The file with the URL of the filers' database. The password below must never appear in any output.
const DATABASE_URL: &str = "postgres.url";
pub const DATABASE_PASSWORD: &str = "a-password-that-nobody-prints";

/// The topology of a test cluster.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    pub masters: usize,
    pub volume_servers: usize,
    pub filers: usize,
    pub gateways: usize,
    pub replicas: usize,
    /// Whether the filers share a PostgreSQL database instead of forming a Raft group.
    pub on_postgres: bool,
}

impl Shape {
    /// The topology of most tests. Each of them pays its startup and running cost.
    pub const USUAL: Self =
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
    _temporary: tempfile::TempDir,
}

/// A process's listen address, and the proxy address that others call.
struct Place {
    listen: SocketAddr,
    called: SocketAddr,
}

impl Cluster {
    /// Starts a cluster and waits until it is ready.
    pub async fn start(shape: Shape) -> Self {
        Self::start_on(shape, None).await
    }

    /// Like `start`. `first` puts the first volume server on its own disk, given as a path and a free-space
    /// reserve.
    pub async fn start_on(shape: Shape, first: Option<(&Path, u64)>) -> Self {
        Self::launch(shape, first, |_| ()).await
    }

    /// Like `start`. `configure` can change each process before its first start.
    pub async fn start_with(shape: Shape, configure: impl FnMut(&mut Process)) -> Self {
        Self::launch(shape, None, configure).await
    }

    async fn launch(shape: Shape, first: Option<(&Path, u64)>, configure: impl FnMut(&mut Process)) -> Self {
        failure::remember_why();
        let temporary = tempfile::Builder::new().prefix("hay-cluster-").tempdir().unwrap();
        let dir = temporary.path().to_owned();
        let key = dir.join("cluster.key");
        hay(&["cluster", "new-key", key.to_str().unwrap()], &[]).ok();
        let database = shape.on_postgres.then(|| Postgres::start(&[]));
        if let Some(database) = &database {
            // The database trusts its socket and needs no password. This one exists so that tests can search
            // the logs for it.
            let url = format!("{} password={DATABASE_PASSWORD}\n", database.url("postgres"));
            let file = File::options().create_new(true).write(true).mode(0o600).open(dir.join(DATABASE_URL));
            file.unwrap().write_all(url.as_bytes()).unwrap();
        }
        let network = Network::new();
        let place = |name: &str| {
            let listen = free_address();
            Place { listen, called: network.port(name, listen) }
        };
        let named = |role: &str, count: usize| -> Vec<(String, Place)> {
            (1..=count).map(|n| format!("{role}-{n}")).map(|name| (name.clone(), place(&name))).collect()
        };
        let masters = named("master", shape.masters);
        let volume_servers = named("volume-server", shape.volume_servers);
        let filers = named("filer", shape.filers);
        let gateways: Vec<SocketAddr> = (0..shape.gateways).map(|_| free_address()).collect();
        let at = |list: &[(String, Place)]| {
            list.iter().map(|(_, place)| place.called.to_string()).collect::<Vec<_>>().join(",")
        };
        let (at_masters, at_filers) = (at(&masters), at(&filers));

        let called =
            |list: &[(String, Place)]| list.iter().map(|(_, place)| place.called.to_string()).collect();
        let (masters_at, filers_at) = (called(&masters), called(&filers));
        let mut line = Vec::new();
        for (name, place) in &masters {
            let mut args = service("master", &dir, name, place);
            args.extend(["--replicas".into(), shape.replicas.to_string()]);
            if shape.masters > 1 {
                args.extend(["--peers".into(), at_masters.clone()]);
            }
            line.push((name.clone(), args));
        }
        for (name, place) in &volume_servers {
            let disk = first.filter(|_| name == "volume-server-1");
            let mut args = service("volume-server", disk.map_or(&dir, |(path, _)| path), name, place);
            args.extend(["--masters".into(), at_masters.clone(), "--rack".into(), name.clone()]);
            if let Some((_, reserve)) = disk {
                args.extend(["--free-space-reserve".into(), reserve.to_string()]);
            }
            line.push((name.clone(), args));
        }
        for (name, place) in &filers {
            let mut args = service("filer", &dir, name, place);
            args.extend(["--gateway".into(), format!("http://{}", gateways[0])]);
            args.extend(["--masters".into(), at_masters.clone()]);
            if database.is_some() {
                let url = dir.join(DATABASE_URL).display().to_string();
                args.extend([
                    "--path-index-mode".into(),
                    "postgres".into(),
                    "--postgres-url-file".into(),
                    url,
                ]);
            } else if shape.filers > 1 {
                args.extend(["--peers".into(), at_filers.clone()]);
            }
            line.push((name.clone(), args));
        }
        for (n, http) in gateways.iter().enumerate() {
            let name = format!("gateway-{}", n + 1);
            let (http, aside) = (http.to_string(), dir.join(&name).display().to_string());
            let mut args = vec!["gateway", "--http", &http, "--aside-dir", &aside];
            args.extend(["--masters", &at_masters, "--filers", &at_filers]);
            let args = args.into_iter().map(str::to_owned).collect();
            line.push((name, args));
        }
        let processes = line
            .into_iter()
            .map(|(name, mut args)| {
                let operations = free_address();
                args.extend(["--cluster-key".into(), key.to_str().unwrap().to_owned()]);
                args.extend(["--operations".into(), operations.to_string()]);
                Process::new(&name, args, operations, dir.join(format!("{name}.log")))
            })
            .collect();
        let mut cluster = Self {
            network,
            processes,
            gateways,
            token: String::new(),
            masters: masters_at,
            filers: filers_at,
            database,
            dir,
            _temporary: temporary,
        };
        cluster.processes.iter_mut().for_each(configure);
        cluster.start_all();
        cluster.token =
            eventually("the filer has written the credentials", START_WITHIN, || cluster.token_of("filer-1"));
        cluster.wait_ready().await;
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
                self.network.runs(&process.name, pid);
            }
        }
    }

    /// Starts one process that is not running.
    pub fn start_one(&mut self, name: &str) {
        let pid = self.process(name).start();
        self.network.runs(name, pid);
    }

    /// The data directory of a process.
    pub fn directory(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Deletes the data directory of a stopped process.
    pub fn wipe(&mut self, name: &str) {
        assert!(!self.process(name).is_running(), "{name} runs");
        std::fs::remove_dir_all(self.dir.join(name)).unwrap();
    }

    /// Waits until a process reports that it is ready.
    pub async fn wait_up(&mut self, name: &str) {
        let api = Api::new(&format!("http://{}", self.process(name).operations), None);
        eventually_async(&format!("{name} is up"), START_WITHIN, || async {
            let asked = api.try_send(reqwest::Method::GET, "/readyz", &[], "").await;
            let answer = asked.map_err(|e| e.to_string())?;
            if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
        })
        .await;
    }

    /// Waits until every gateway reports that it is ready.
    pub async fn wait_ready(&mut self) {
        for n in 0..self.gateways.len() {
            let api = self.api(n);
            for process in &mut self.processes {
                process.check();
            }
            eventually_async("a gateway is ready", START_WITHIN, || async {
                let asked = api.try_send(reqwest::Method::GET, "/readyz", &[], "").await;
                let answer = asked.map_err(|e| e.to_string())?;
                if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
            })
            .await;
        }
    }

    /// Waits until the cluster can tolerate a failure: all filers have caught up with their leader, all
    /// volume servers are alive, and no volume is being created. Masters may still lag.
    pub async fn wait_whole(&mut self) {
        self.wait_ready().await;
        let servers = self.names("volume-server").len();
        eventually("every filer follows, and every volume server is heard", START_WITHIN, || {
            let status = self.status();
            let follows = |member: &Value| member["leader"] == true || member["lag"] == 0;
            let follow = status["filers"].as_array().is_some_and(|all| all.iter().all(follows));
            let alive =
                status["nodes"].as_array().into_iter().flatten().filter(|n| n["alive"] == true).count();
            let creating = status["volumes"]["creating"].as_u64();
            if follow && alive == servers && creating == Some(0) { Ok(()) } else { Err(status.to_string()) }
        });
    }

    /// Looks up a process by name, such as `volume-server-2`.
    pub fn process(&mut self, name: &str) -> &mut Process {
        self.processes
            .iter_mut()
            .find(|process| process.name == name)
            .unwrap_or_else(|| panic!("there is no {name}"))
    }

    /// The names of all processes of a role. An empty role matches all.
    pub fn names(&self, role: &str) -> Vec<String> {
        self.processes.iter().map(|p| p.name.clone()).filter(|name| name.starts_with(role)).collect()
    }

    /// Kills all processes at once.
    pub fn kill_all(&mut self) {
        self.processes.iter().filter(|p| p.is_running()).for_each(Process::kill_at_once);
        self.processes.iter_mut().for_each(Process::kill);
    }

    /// Applies `link` in both directions between a process and all others whose names start with `there`.
    pub fn cut_off(&self, name: &str, there: &str, link: Link) {
        for other in self.processes.iter().filter(|p| p.name.starts_with(there) && p.name != name) {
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

    /// Creates the credentials of a newly started gateway.
    fn credentials(&self) -> (Credentials, SharedClock, SharedRandom) {
        let key = ClusterKey::load(&RealDisk, &self.dir.join("cluster.key")).unwrap().unwrap();
        let (clock, random) = (SystemClock::shared(), SystemRandom::shared().unwrap());
        let peer = Peer { role: Role::Gateway, node: NodeId::from_random(random.u128()) };
        (Credentials::new(Arc::new(key), peer, clock.clone()), clock, random)
    }

    /// A filer client with a gateway's credentials.
    pub fn filer_client(&self) -> FilerClient {
        let (credentials, clock, random) = self.credentials();
        let members = Members::at(&self.filers).unwrap();
        FilerClient::remote(filers(members, &credentials, clock.clone(), random.clone()), clock, random)
    }

    /// A master client with a gateway's credentials.
    pub fn master_client(&self) -> MasterClient {
        let (credentials, clock, random) = self.credentials();
        let members = Members::at(&self.masters).unwrap();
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

    /// The output of `hay cluster status --json`.
    pub fn status(&self) -> Value {
        let ran =
            hay(&["--server", &self.url(0), "--token", &self.token, "--json", "cluster", "status"], &[]);
        let status = ran.json();
        let ready = status["ready"].as_bool().unwrap_or_else(|| panic!("no status: {status} {}", ran.stderr));
        assert_eq!(ran.code, Some(i32::from(!ready || status["degraded"] == true)), "{status}");
        status
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        failure::show(self.processes.iter().map(|process| (process.name.as_str(), process.log_file())));
    }
}

fn service(role: &str, dir: &Path, name: &str, place: &Place) -> Vec<String> {
    let dir = dir.join(name);
    let (listen, called) = (place.listen.to_string(), place.called.to_string());
    [role, "--dir", dir.to_str().unwrap(), "--listen", &listen, "--advertise", &called]
        .map(str::to_owned)
        .to_vec()
}
