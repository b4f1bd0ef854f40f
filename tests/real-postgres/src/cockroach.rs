//! A temporary CockroachDB cluster on loopback.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::{READY_CHECK_INTERVAL, READY_CHECKS_MAX, bin_dir, or_panic};

/// When its input closes, the script kills the nodes and removes their directory.
const CLEANUP_SCRIPT: &str =
    r#"trap '' INT TERM HUP; cat >/dev/null; kill -KILL $(cat "$1"/*.pid); sleep 0.2; rm -rf "$1""#;

/// Running nodes. `HAY_COCKROACH` names the program.
pub struct Cockroach {
    dir: PathBuf,
    ports: Vec<u16>,
    /// The ports that filers and other nodes call.
    advertised: Vec<u16>,
    nodes: Vec<Option<Child>>,
    _cleanup: Child,
}

impl Cockroach {
    /// Starts a cluster of `count` nodes.
    pub fn start(count: usize) -> Self {
        let mut cluster = Self::stopped(count, |_, listen| listen);
        for node in 0..count {
            cluster.start_again(node);
            cluster.wait_for(node, "SELECT true");
        }
        cluster
    }

    /// Creates a cluster without starting its nodes. `proxy` maps a node and its address to the one that it advertises.
    pub fn stopped(count: usize, proxy: impl Fn(usize, SocketAddr) -> SocketAddr) -> Self {
        let dir = or_panic(tempfile::Builder::new().prefix("hay-cockroach-").tempdir(), "create a directory")
            .keep();
        let mut cleanup = Command::new("sh");
        cleanup.args(["-c", CLEANUP_SCRIPT, "cleanup"]).arg(&dir).stdin(Stdio::piped());
        let cleanup =
            or_panic(cleanup.stdout(Stdio::null()).stderr(Stdio::null()).spawn(), "start the cleanup");
        let ports: Vec<_> = (0..count).map(|_| free_port()).collect();
        let advertised =
            (0..count).map(|node| proxy(node, ([127, 0, 0, 1], ports[node]).into()).port()).collect();
        Self { dir, ports, advertised, nodes: (0..count).map(|_| None).collect(), _cleanup: cleanup }
    }

    /// Starts a node on its data, without waiting for it. Returns its process id.
    pub fn start_again(&mut self, node: usize) -> u32 {
        let program = or_panic(std::env::var("HAY_COCKROACH"), "read HAY_COCKROACH; run `make test-interop`");
        let path = self.dir.join(format!("{node}.log"));
        let log = || or_panic(File::options().create(true).append(true).open(&path), "open the node's log");
        let mut command = Command::new(program);
        // Without these, a node reports to its maker and probes for a cloud's instance metadata.
        command.env("COCKROACH_SKIP_ENABLING_DIAGNOSTIC_REPORTING", "true");
        command.env("COCKROACH_SKIP_UPDATE_CHECK", "true").env("COCKROACH_CRASH_REPORTS", "");
        // The default takes minutes to replicate a new cluster's ranges.
        command.env("COCKROACH_SCAN_MAX_IDLE_TIME", "100ms");
        // A node would otherwise exit when a busy disk delays a sync.
        command.env("COCKROACH_ENGINE_MAX_SYNC_DURATION", "1h").env("COCKROACH_LOG_MAX_SYNC_DURATION", "1h");
        command.args(["start", "--insecure", "--http-addr=127.0.0.1:0", "--max-sql-memory=512MiB"]);
        command
            .arg(format!("--store=node{node}"))
            .arg(format!("--advertise-addr=127.0.0.1:{}", self.advertised[node]))
            .arg(format!("--listen-addr=127.0.0.1:{}", self.ports[node]));
        if node > 0 {
            command.arg(format!("--join=127.0.0.1:{}", self.advertised[0]));
        }
        command.current_dir(&self.dir).stdin(Stdio::null()).stdout(log()).stderr(log());
        let child = or_panic(command.spawn(), "start a node");
        or_panic(fs::write(path.with_extension("pid"), format!("{}\n", child.id())), "record the process id");
        self.nodes[node].insert(child).id()
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.nodes[node].take() {
            or_panic(fs::remove_file(self.dir.join(format!("{node}.pid"))), "forget the process id");
            or_panic(child.kill().and_then(|()| child.wait()), "kill the node");
        }
    }

    /// Ends a node's idle transactions, as `idle_in_transaction_session_timeout` does from version 20.2.
    pub fn end_idle_transactions(&self, node: usize) {
        let cancel = "CANCEL SESSIONS IF EXISTS SELECT session_id FROM crdb_internal.node_sessions \
                      WHERE application_name = 'haystore filer' AND kv_txn IS NOT NULL AND active_queries = ''";
        if let Err(error) = self.sql(node, "defaultdb", cancel) {
            assert!(error.contains("timeout"), "{error}");
        }
    }

    /// Waits until the cluster survives the loss of a node.
    pub fn wait_replicated(&self) {
        let is_replicated = "SELECT bool_and(array_length(replicas, 1) >= 3 AND learner_replicas[1] IS NULL) \
                             FROM crdb_internal.ranges_no_leases";
        self.wait_for(0, is_replicated);
    }

    /// Waits until `condition` returns true on a node.
    pub fn wait_for(&self, node: usize, condition: &str) {
        let mut checks = 0..3 * READY_CHECKS_MAX;
        loop {
            let result = self.sql(node, "defaultdb", condition);
            if result.as_deref() == Ok("t") {
                return;
            }
            let log = || fs::read_to_string(self.dir.join(format!("{node}.log"))).unwrap_or_default();
            assert!(checks.next().is_some(), "{condition}: {result:?}\n{}", log());
            std::thread::sleep(READY_CHECK_INTERVAL);
        }
    }

    /// Creates an empty database and returns its connection string, which lists all nodes and ends with its name.
    pub fn database(&self) -> String {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        let name = format!("test_{}", NEXT.fetch_add(1, Ordering::Relaxed));
        or_panic(self.sql(0, "defaultdb", &format!("CREATE DATABASE {name}")), "create a database");
        let ports: Vec<_> = self.advertised.iter().map(u16::to_string).collect();
        let hosts = vec!["127.0.0.1"; ports.len()].join(",");
        format!("host={hosts} port={} user=root load_balance_hosts=random dbname={name}", ports.join(","))
    }

    /// Runs `sql` on a node. Returns the output as [`crate::Postgres::psql`] does, or the error.
    pub fn sql(&self, node: usize, database: &str, sql: &str) -> Result<String, String> {
        let url = format!(
            "postgres://root@127.0.0.1:{}/{database}?gssencmode=disable&connect_timeout=5",
            self.ports[node]
        );
        let mut psql = Command::new(bin_dir().join("psql"));
        let output =
            or_panic(psql.args(["-XqAt", "-c", sql, &url]).stdin(Stdio::null()).output(), "run psql");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

/// Returns a port below the ephemeral range, so that no connection takes it while its node is down.
fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let port = (5_000 + (std::process::id() * 32 + NEXT.fetch_add(1, Ordering::Relaxed)) % 4_000) as u16;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}
