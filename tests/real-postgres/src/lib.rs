//! A real PostgreSQL for tests: from the packages of the system, in a directory of its own, on a Unix socket. It is gone with the
//! process that started it, however that ends: a keeper waits for the end of a pipe that nobody else holds.
//!
//! What is acknowledged survives the death of the server, not that of the machine: nothing is synced.

#![expect(clippy::panic, reason = "a test that has no database must fail, and only tests use this crate")]

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, geteuid, kill_process};

/// Tries to reach a server that starts, and how long each waits for the next.
const TRIES: u32 = 600;
const PAUSE: Duration = Duration::from_millis(100);

/// Ends the server whose process id stands in its directory, and removes the directory, once its input ends.
const KEEPER: &str = r#"
trap '' INT TERM HUP
cat >/dev/null
pid=$(head -n 1 "$1/data/postmaster.pid" 2>/dev/null)
if [ -n "$pid" ] && kill -QUIT "$pid" 2>/dev/null; then
    tries=0
    while [ "$tries" -lt 50 ] && kill -0 "$pid" 2>/dev/null; do sleep 0.1; tries=$((tries + 1)); done
fi
rm -rf "$1"
"#;

/// What a certificate for this machine is made by.
const CERTIFICATE: &str = "\
[req]
distinguished_name = name
x509_extensions = use
prompt = no
[name]
CN = localhost
[use]
subjectAltName = DNS:localhost
basicConstraints = critical, CA:FALSE
";

/// A running server.
pub struct Postgres {
    dir: PathBuf,
    port: u16,
    programs: PathBuf,
    /// As whom it runs, where that is not who runs the tests: it refuses to be root's.
    user: Option<(u32, u32)>,
    settings: Vec<String>,
    server: Option<Child>,
    /// Its input is the pipe.
    _keeper: Child,
}

fn must<T, E: std::fmt::Display>(done: Result<T, E>, what: &str) -> T {
    done.unwrap_or_else(|error| panic!("{what}: {error}"))
}

/// Where the newest server of the system is.
fn programs() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut found: Vec<(u32, PathBuf)> = versions
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path().join("bin"))))
        .filter(|(_, bin)| bin.join("initdb").exists())
        .collect();
    found.sort();
    match found.pop() {
        Some((_, bin)) => bin,
        None => panic!("there is no PostgreSQL: `sh scripts/setup.sh tests` installs it"),
    }
}

/// Somebody who is not root.
fn somebody() -> (u32, u32) {
    let users = must(fs::read_to_string("/etc/passwd"), "who there is");
    let ids = |name: &str| {
        let line = users.lines().find(|line| line.split(':').next() == Some(name))?;
        let mut ids = line.split(':').skip(2).map_while(|id| id.parse().ok());
        Some((ids.next()?, ids.next()?))
    };
    ids("postgres").or_else(|| ids("nobody")).unwrap_or_else(|| panic!("nobody is there to run PostgreSQL"))
}

impl Postgres {
    /// One for all tests of this process. Each takes databases of its own.
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Postgres> = OnceLock::new();
        SHARED.get_or_init(|| Self::start(&[]))
    }

    /// A new one with further settings, as in `max_connections=20`.
    pub fn start(settings: &[&str]) -> Self {
        let settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let mut postgres = Self::new(5432, settings);
        postgres.start_again();
        postgres
    }

    /// A new one that listens on `localhost`, and speaks TLS there. Gives its port and the file that vouches for it.
    pub fn start_with_tls() -> (Self, u16, PathBuf) {
        // Free a moment ago; whoever else takes it makes the start fail, and the test.
        let free = must(std::net::TcpListener::bind(("127.0.0.1", 0)), "a port");
        let port = must(free.local_addr(), "a port").port();
        drop(free);
        let settings = ["listen_addresses=localhost", "ssl=on"].map(str::to_owned).to_vec();
        let mut postgres = Self::new(port, settings);
        let (certificate, key) = (postgres.dir.join("server.crt"), postgres.dir.join("server.key"));
        must(fs::write(postgres.dir.join("server.cnf"), CERTIFICATE), "a certificate");
        let mut openssl = as_user(Command::new("openssl"), postgres.user);
        openssl
            .current_dir(&postgres.dir)
            .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"]);
        postgres
            .run(openssl.args(["-config", "server.cnf", "-keyout"]).arg(&key).arg("-out").arg(&certificate));
        postgres.settings.push(format!("ssl_cert_file={}", certificate.display()));
        postgres.settings.push(format!("ssl_key_file={}", key.display()));
        postgres.start_again();
        (postgres, port, certificate)
    }

    fn new(port: u16, settings: Vec<String>) -> Self {
        let made = must(tempfile::Builder::new().prefix("hay-postgres-").tempdir(), "a directory");
        let user = geteuid().is_root().then(somebody);
        if let Some((user, group)) = user {
            must(std::os::unix::fs::chown(made.path(), Some(user), Some(group)), "the directory's owner");
        }
        // From here on the keeper removes it.
        let dir = made.keep();
        let mut keeper = as_user(Command::new("sh"), user);
        keeper.args(["-c", KEEPER, "keeper"]).arg(&dir).stdin(Stdio::piped());
        let keeper = must(keeper.stdout(Stdio::null()).stderr(Stdio::null()).spawn(), "a keeper");
        let postgres =
            Self { dir, port, programs: programs(), user, settings, server: None, _keeper: keeper };
        let data = postgres.dir.join("data");
        let args = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync", "-D"];
        postgres.run(postgres.program("initdb").args(args).arg(data));
        postgres
    }

    fn program(&self, name: &str) -> Command {
        let mut command = as_user(Command::new(self.programs.join(name)), self.user);
        command.current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    fn run(&self, command: &mut Command) -> String {
        let ran = must(command.output(), "PostgreSQL's programs");
        let said = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.success(), "{command:?}: {said}");
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }

    /// Starts the server after [`Postgres::kill`], on the same data.
    pub fn start_again(&mut self) {
        for _ in 0..TRIES {
            let ended = match &mut self.server {
                None => true,
                Some(server) => must(server.try_wait(), "the server").is_some(),
            };
            if ended {
                // What a killed one has left may be in its way for a moment.
                self.server = Some(self.spawn());
            }
            let mut ready = self.program("pg_isready");
            ready.args(["-q", "-p", &self.port.to_string(), "-h"]).arg(&self.dir).stderr(Stdio::null());
            if must(ready.status(), "pg_isready").success() {
                return;
            }
            std::thread::sleep(PAUSE);
        }
        let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        panic!("PostgreSQL does not start: {log}");
    }

    fn spawn(&self) -> Child {
        let path = self.dir.join("log");
        let log = || must(File::options().create(true).append(true).open(&path), "the server's log");
        let mut server = self.program("postgres");
        server.args(["-p", &self.port.to_string(), "-D"]).arg(self.dir.join("data")).arg("-k").arg(&self.dir);
        for setting in ["listen_addresses=", "fsync=off", "max_connections=200"] {
            server.args(["-c", setting]);
        }
        for setting in &self.settings {
            server.args(["-c", setting]);
        }
        must(server.stdout(log()).stderr(log()).spawn(), "the server")
    }

    /// Ends it at once (SIGKILL), in the middle of whatever it does.
    pub fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            must(server.kill(), "the server's end");
            must(server.wait(), "the server's end");
        }
    }

    /// How a new, empty database is reached.
    pub fn database(&self) -> String {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("test_{}", NEXT.fetch_add(1, Ordering::Relaxed));
        self.ask("postgres", &format!("CREATE DATABASE {name}"));
        self.url(&name)
    }

    /// How a database is reached.
    pub fn url(&self, database: &str) -> String {
        format!("host={} port={} user=postgres dbname={database}", self.dir.display(), self.port)
    }

    /// What `psql` says to a statement: a row a line, with bars between its columns.
    pub fn ask(&self, database: &str, sql: &str) -> String {
        let mut psql = self.program("psql");
        psql.args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-d", database]);
        psql.args(["-p", &self.port.to_string(), "-h"]).arg(&self.dir);
        self.run(psql.arg("-c").arg(sql)).trim_end().to_owned()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // In order, so that nothing of it stays in the kernel. The keeper does the rest when its pipe closes, after this.
        if let Some(server) = &mut self.server {
            let _ = kill_process(Pid::from_child(server), Signal::QUIT);
            let _ = server.wait();
        }
    }
}

fn as_user(mut command: Command, user: Option<(u32, u32)>) -> Command {
    if let Some((user, group)) = user {
        command.uid(user).gid(group);
    }
    command.env_clear().env("PATH", "/usr/bin:/bin").env("LC_ALL", "C");
    command
}
