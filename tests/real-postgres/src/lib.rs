//! Starts a real PostgreSQL server for tests, from the system's packages, in a temporary directory and on a
//! Unix socket. The server is cleaned up however the test process ends: a cleanup process waits for a pipe to
//! close that only the test process holds.
//!
//! `fsync` is off, so acknowledged commits survive a crash of the server but not of the machine.

#![allow(clippy::panic, reason = "a test that has no database must fail, and only tests use this crate")]

#[allow(clippy::indexing_slicing, reason = "a wrong node number is a bug in the test")]
mod cockroach;

pub use cockroach::Cockroach;

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, geteuid, kill_process};

/// Number of readiness checks for a starting server, `READY_CHECK_INTERVAL` apart.
const READY_CHECKS_MAX: u32 = 600;
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The cleanup script. When its input closes, it stops the server whose process id is in the directory, and
/// removes the directory.
const CLEANUP_SCRIPT: &str = r#"
trap '' INT TERM HUP
cat >/dev/null
pid=$(head -n 1 "$1/data/postmaster.pid" 2>/dev/null)
if [ -n "$pid" ] && kill -QUIT "$pid" 2>/dev/null; then
    tries=0
    while [ "$tries" -lt 50 ] && kill -0 "$pid" 2>/dev/null; do sleep 0.1; tries=$((tries + 1)); done
fi
rm -rf "$1"
"#;

/// The OpenSSL configuration for a self-signed `localhost` certificate.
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
    bin_dir: PathBuf,
    /// The user and group to run as if the tests run as root, which PostgreSQL refuses.
    user: Option<(u32, u32)>,
    settings: Vec<String>,
    server: Option<Child>,
    /// Holds the pipe to the cleanup script's standard input.
    _cleanup: Child,
}

fn or_panic<T, E: std::fmt::Display>(result: Result<T, E>, action: &str) -> T {
    result.unwrap_or_else(|error| panic!("cannot {action}: {error}"))
}

/// Returns the `bin` directory of PostgreSQL: the newest in Debian's layout, or else the one on the `PATH`.
fn bin_dir() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let mut found: Vec<(u32, PathBuf)> = versions
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.path().join("bin"))))
        .filter(|(_, bin)| bin.join("initdb").exists())
        .collect();
    found.sort();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).find(|bin| bin.join("initdb").exists());
    match found.pop().map(|(_, bin)| bin).or(on_path) {
        Some(bin) => bin,
        None => panic!("PostgreSQL is not installed; run `sh scripts/setup.sh tests`"),
    }
}

/// Returns the user and group ids of `postgres`, or else of `nobody`.
fn unprivileged_user() -> (u32, u32) {
    let users = or_panic(fs::read_to_string("/etc/passwd"), "read /etc/passwd");
    let ids = |name: &str| {
        let line = users.lines().find(|line| line.split(':').next() == Some(name))?;
        let mut ids = line.split(':').skip(2).map_while(|id| id.parse().ok());
        Some((ids.next()?, ids.next()?))
    };
    ids("postgres")
        .or_else(|| ids("nobody"))
        .unwrap_or_else(|| panic!("neither user `postgres` nor `nobody` exists"))
}

impl Postgres {
    /// Returns the server that all tests of this process share. Each test creates its own databases.
    pub fn shared() -> &'static Self {
        static SHARED: OnceLock<Postgres> = OnceLock::new();
        SHARED.get_or_init(|| Self::start(&[]))
    }

    /// Starts a new server with extra settings, such as `max_connections=20`.
    pub fn start(settings: &[&str]) -> Self {
        let settings = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let mut postgres = Self::new(5432, settings);
        postgres.start_again();
        postgres
    }

    /// Starts a new server with TLS on `localhost`. Also returns its port and certificate file.
    pub fn start_with_tls() -> (Self, u16, PathBuf) {
        // Find a free port. If another process takes it before the server does, the test fails.
        let free = or_panic(std::net::TcpListener::bind(("127.0.0.1", 0)), "find a free port");
        let port = or_panic(free.local_addr(), "find a free port").port();
        drop(free);
        let settings = ["listen_addresses=localhost", "ssl=on"].map(str::to_owned).to_vec();
        let mut postgres = Self::new(port, settings);
        let (certificate, key) = (postgres.dir.join("server.crt"), postgres.dir.join("server.key"));
        or_panic(fs::write(postgres.dir.join("server.cnf"), CERTIFICATE), "write the OpenSSL configuration");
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
        let temp_dir = or_panic(
            tempfile::Builder::new().prefix("hay-postgres-").tempdir(),
            "create the server's directory",
        );
        let user = geteuid().is_root().then(unprivileged_user);
        if let Some((user, group)) = user {
            or_panic(
                std::os::unix::fs::chown(temp_dir.path(), Some(user), Some(group)),
                "change the directory's owner",
            );
        }
        // From here on, the cleanup script removes the directory.
        let dir = temp_dir.keep();
        let mut cleanup = as_user(Command::new("sh"), user);
        cleanup.args(["-c", CLEANUP_SCRIPT, "cleanup"]).arg(&dir).stdin(Stdio::piped());
        let cleanup = or_panic(
            cleanup.stdout(Stdio::null()).stderr(Stdio::null()).spawn(),
            "start the cleanup process",
        );
        let postgres =
            Self { dir, port, bin_dir: bin_dir(), user, settings, server: None, _cleanup: cleanup };
        let data = postgres.dir.join("data");
        let args = ["-U", "postgres", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync", "-D"];
        postgres.run(postgres.program("initdb").args(args).arg(data));
        postgres
    }

    fn program(&self, name: &str) -> Command {
        let mut command = as_user(Command::new(self.bin_dir.join(name)), self.user);
        command.current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    fn run(&self, command: &mut Command) -> String {
        let output = or_panic(command.output(), "run a PostgreSQL program");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command:?}: {stderr}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Restarts the server on the same data after [`Postgres::kill`].
    pub fn start_again(&mut self) {
        for _ in 0..READY_CHECKS_MAX {
            let has_exited = match &mut self.server {
                None => true,
                Some(server) => or_panic(server.try_wait(), "poll the server").is_some(),
            };
            if has_exited {
                // Leftovers of a killed server can make the start fail briefly, so retry.
                self.server = Some(self.spawn());
            }
            let mut ready = self.program("pg_isready");
            ready.args(["-q", "-p", &self.port.to_string(), "-h"]).arg(&self.dir).stderr(Stdio::null());
            if or_panic(ready.status(), "run pg_isready").success() {
                return;
            }
            std::thread::sleep(READY_CHECK_INTERVAL);
        }
        let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
        panic!("PostgreSQL did not start: {log}");
    }

    fn spawn(&self) -> Child {
        let path = self.dir.join("log");
        let log = || or_panic(File::options().create(true).append(true).open(&path), "open the server's log");
        let mut server = self.program("postgres");
        server.args(["-p", &self.port.to_string(), "-D"]).arg(self.dir.join("data")).arg("-k").arg(&self.dir);
        for setting in ["listen_addresses=", "fsync=off", "max_connections=200"] {
            server.args(["-c", setting]);
        }
        for setting in &self.settings {
            server.args(["-c", setting]);
        }
        or_panic(server.stdout(log()).stderr(log()).spawn(), "start the server")
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            or_panic(server.kill(), "kill the server");
            or_panic(server.wait(), "kill the server");
        }
    }

    /// Creates an empty database and returns its connection string.
    pub fn database(&self) -> String {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("test_{}", NEXT.fetch_add(1, Ordering::Relaxed));
        self.psql("postgres", &format!("CREATE DATABASE {name}"));
        self.url(&name)
    }

    /// Returns the connection string for `database`.
    pub fn url(&self, database: &str) -> String {
        format!("host={} port={} user=postgres dbname={database}", self.dir.display(), self.port)
    }

    /// Runs `sql` with `psql` and returns the output: one line per row, with `|` between columns.
    pub fn psql(&self, database: &str, sql: &str) -> String {
        let mut psql = self.program("psql");
        psql.args(["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-d", database]);
        psql.args(["-p", &self.port.to_string(), "-h"]).arg(&self.dir);
        self.run(psql.arg("-c").arg(sql)).trim_end().to_owned()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Let the server shut down, so that it releases its kernel resources. The cleanup script does the
        // rest when its pipe closes after this.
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
