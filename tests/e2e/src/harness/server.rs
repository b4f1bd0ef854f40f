//! Runs `hay server` as a child process, on a directory that survives restarts.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::{Api, Endpoint, Metrics, OFFLINE_ENV, RawResponse, eventually, failure, hay_binary};

/// Time allowed for startup. It is generous, because the server may replay a log on a slow, shared disk.
const START_TIMEOUT: Duration = Duration::from_secs(240);
/// Time allowed for a graceful shutdown: the server's `SHUTDOWN_GRACE` plus an allowance for a slow disk.
const STOP_TIMEOUT: Duration = Duration::from_secs(180);

/// Counts the servers started, to give each its own log file.
static STARTS: AtomicU32 = AtomicU32::new(0);

/// Options for starting a server.
#[derive(Debug, Clone, Default)]
pub struct StartOptions {
    /// The data directory. If `None`, a temporary one is created and removed with the server.
    pub dir: Option<PathBuf>,
    /// Additional arguments of `hay server`.
    pub args: Vec<String>,
    /// Whether to wait only until the server listens, and not for `/readyz`. A server on a full disk may
    /// never become ready.
    pub wait_for_port_only: bool,
}

impl StartOptions {
    /// Disables staging of small contents in the metadata, so that every acknowledged content is in a volume.
    pub fn unstaged() -> Self {
        Self { args: vec!["--stage-max=0".into()], ..Self::default() }
    }
}

/// The binary, working directory and environment variables of a server's process.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    /// If `None`, it is [`hay_binary`].
    pub binary: Option<PathBuf>,
    /// If `None`, the test's working directory is inherited.
    pub working_dir: Option<PathBuf>,
    /// Additional environment variables.
    pub variables: Vec<(String, String)>,
}

/// A running server, killed when it is dropped.
pub struct Server {
    start: StartOptions,
    environment: Environment,
    dir: PathBuf,
    temporary: Option<tempfile::TempDir>,
    child: Option<Child>,
    http: SocketAddr,
    token: String,
    log: PathBuf,
}

impl Server {
    /// Starts a server on a temporary directory and waits until it is ready.
    pub fn start() -> Self {
        Self::start_with(StartOptions::default())
    }

    pub fn start_with(start: StartOptions) -> Self {
        Self::start_in(start, Environment::default())
    }

    pub fn start_in(start: StartOptions, environment: Environment) -> Self {
        failure::record_panics();
        let temporary =
            start.dir.is_none().then(|| tempfile::Builder::new().prefix("hay-test-").tempdir().unwrap());
        let dir = match (&start.dir, &temporary) {
            (Some(dir), _) => dir.clone(),
            (None, Some(temporary)) => temporary.path().join("data"),
            (None, None) => unreachable!(),
        };
        let number = STARTS.fetch_add(1, Ordering::Relaxed);
        let log = std::env::temp_dir().join(format!("hay-test-{}-{number}.log", std::process::id()));
        let unassigned = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut server = Self {
            start,
            environment,
            dir,
            temporary,
            child: None,
            http: unassigned,
            token: String::new(),
            log,
        };
        server.launch();
        server
    }

    fn launch(&mut self) {
        assert!(self.child.is_none(), "the server is already running");
        let mut child = spawn(&self.dir, &self.start.args, &self.environment, &self.log);
        let addresses = watch_stdout(&mut child);
        self.child = Some(child);
        self.http = eventually("the server prints its address", START_TIMEOUT, || {
            if let Some(status) = self.child.as_mut().and_then(|c| c.try_wait().unwrap()) {
                panic!("the server exited during startup with {status}");
            }
            addresses.try_recv().map_err(|e| e.to_string())
        });
        self.token = read_credential(&self.dir, "token");
        if !self.start.wait_for_port_only {
            self.wait_ready();
        }
    }

    /// Waits until all services are ready.
    pub fn wait_ready(&mut self) {
        eventually("GET /readyz returns 200", START_TIMEOUT, || {
            if let Some(status) = self.child.as_mut().and_then(|c| c.try_wait().unwrap()) {
                panic!("the server exited before it was ready, with {status}");
            }
            let response = self.raw_get("/readyz").map_err(|e| e.to_string())?;
            if response.status == 200 {
                Ok(())
            } else {
                Err(format!("{}: {}", response.status, response.text()))
            }
        });
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&self) {
        kill_process(self.pid(), Signal::TERM).unwrap();
    }

    /// Waits for the process to exit.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("the process is running");
        let status = eventually("the server exits", STOP_TIMEOUT, || match child.try_wait().unwrap() {
            Some(status) => Ok(status),
            None => Err("still running".to_owned()),
        });
        child.wait().unwrap();
        status
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.terminate();
        self.wait_for_exit()
    }

    /// Adds arguments, which take effect at the next start.
    pub fn add_args(&mut self, args: &[&str]) {
        self.start.args.extend(args.iter().map(|arg| (*arg).to_owned()));
    }

    /// Skews the wall clock from the next start on.
    pub fn set_clock_skew(&mut self, skew_s: i64) {
        let variables = super::skewed_clock_env(skew_s).map(|(name, value)| (name.to_owned(), value));
        // Of two variables with the same name, the later one applies.
        self.environment.variables.extend(variables);
    }

    /// Kills the server if it is running, and starts it again on the same directory.
    pub fn restart(&mut self) {
        self.kill();
        self.launch();
    }

    /// Restarts the server and kills it once `after` has passed, whether or not startup has finished.
    pub fn start_and_kill(&mut self, after: Duration) {
        self.kill();
        let mut child = spawn(&self.dir, &self.start.args, &self.environment, &self.log);
        let _addresses = watch_stdout(&mut child);
        std::thread::sleep(after);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Interrupts a first start: launches a server and kills it once `after` has passed.
    pub fn interrupt_first_start(start: &StartOptions, after: Duration) {
        let dir = start.dir.as_deref().expect("the directory outlives the start");
        let log = dir.with_extension("first-start.log");
        let mut child = spawn(dir, &start.args, &Environment::default(), &log);
        let _addresses = watch_stdout(&mut child);
        std::thread::sleep(after);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(self.child.as_ref().expect("the process is running"))
    }

    pub fn address(&self) -> SocketAddr {
        self.http
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.http)
    }

    pub fn token(&self) -> &str {
        &self.token
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn credentials(&self) -> PathBuf {
        self.dir.join("credentials.toml")
    }

    /// The server's stderr output across all restarts.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The file that receives its stderr.
    pub fn log_file(&self) -> &Path {
        &self.log
    }

    /// A client with the administrator's token.
    pub fn api(&self) -> Api {
        Api::new(&self.url(), Some(&self.token))
    }

    /// The server as an HTTP endpoint, like a cluster's gateway.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint { http: self.http, token: self.token.clone(), pid: self.pid() }
    }

    /// See [`Endpoint::raw`].
    pub fn raw(&self, head: &str, body: &[u8]) -> std::io::Result<RawResponse> {
        self.endpoint().raw(head, body)
    }

    /// See [`Endpoint::request`].
    pub fn request(&self, head: &str, body: &[u8]) -> Vec<u8> {
        self.endpoint().request(head, body)
    }

    fn raw_get(&self, path: &str) -> std::io::Result<RawResponse> {
        self.raw(&format!("GET {path} HTTP/1.1"), b"")
    }

    /// See [`Endpoint::metrics`].
    pub fn metrics(&self) -> Metrics {
        self.endpoint().metrics()
    }

    /// See [`Endpoint::memory_bytes`].
    pub fn memory_bytes(&self, field: &str) -> u64 {
        self.endpoint().memory_bytes(field)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            failure::print_logs([("the server", self.log.as_path())]);
            if std::env::var_os("HAY_KEEP").is_some() {
                if let Some(temporary) = self.temporary.take() {
                    println!("---- data directory kept: {}", temporary.keep().display());
                }
                return;
            }
        }
        let _ = std::fs::remove_file(&self.log);
    }
}

/// A server shared by tests that do not disturb others, each using its own path prefix. It runs while any of
/// them holds it.
pub fn shared_server() -> Arc<Server> {
    static SHARED: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    let mut shared = SHARED.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
    if let Some(server) = shared.upgrade() {
        return server;
    }
    let server = Arc::new(Server::start());
    *shared = Arc::downgrade(&server);
    server
}

fn spawn(dir: &Path, args: &[String], environment: &Environment, log: &Path) -> Child {
    let stderr = File::options().create(true).append(true).open(log).unwrap();
    let http = if args.iter().any(|a| a == "--http") { &[][..] } else { &["--http", "127.0.0.1:0"][..] };
    let mut command = Command::new(environment.binary.clone().unwrap_or_else(hay_binary));
    if let Some(working_dir) = &environment.working_dir {
        command.current_dir(working_dir);
    }
    command
        .arg("server")
        .arg("--dir")
        .arg(dir)
        .args(http)
        .args(args)
        .env_remove("HAY_SERVER")
        .env_remove("HAY_TOKEN")
        .env_remove("AWS_SESSION_TOKEN")
        .envs(OFFLINE_ENV)
        .envs(environment.variables.iter().cloned())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(stderr)
        .spawn()
        .unwrap()
}

/// Drains stdout so that the server never blocks on it, and yields the listen addresses that it prints.
fn watch_stdout(child: &mut Child) -> Receiver<SocketAddr> {
    let stdout = child.stdout.take().expect("stdout is a pipe");
    let (sender, addresses) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            let parsed = line.split_once("listening on http://").and_then(|(_, rest)| {
                let end = rest.find(|c: char| c.is_whitespace() || c == '/').unwrap_or(rest.len());
                rest[..end].parse().ok()
            });
            if let Some(address) = parsed {
                let _ = sender.send(address);
            }
        }
    });
    addresses
}

/// Reads the value of a `name = "value"` line in DIR/credentials.toml.
fn read_credential(dir: &Path, name: &str) -> String {
    let path = dir.join("credentials.toml");
    let text = std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    text.lines()
        .filter_map(|l| l.split_once('='))
        .find(|(n, _)| n.trim() == name)
        .map(|(_, v)| v.trim().trim_matches('"').to_owned())
        .unwrap_or_else(|| panic!("{} has no {name}", path.display()))
}
