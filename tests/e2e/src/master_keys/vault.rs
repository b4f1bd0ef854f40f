//! Runs a real Vault in development mode on loopback, with TLS and a private CA.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::TIMEOUT;
use crate::harness::{ChildGuard, eventually, free_address};

pub const ROOT_TOKEN: &str = "haystore-test-root-token";

/// A Vault server, which is killed when it is dropped.
pub struct Vault {
    server: Option<ChildGuard>,
    address: SocketAddr,
    dir: TempDir,
}

/// Vault also listens on the port after its own, for cluster traffic.
fn free_port_pair() -> SocketAddr {
    loop {
        let (first, second) = (free_address(), free_address());
        if second.port() == first.port() + 1 {
            return first;
        }
    }
}

impl Vault {
    /// Starts the program that the variable `HAY_VAULT` names, and waits until it serves.
    pub fn start() -> Self {
        let mut vault = Self { server: None, address: free_port_pair(), dir: tempfile::tempdir().unwrap() };
        let log = File::create(vault.path("log")).unwrap();
        let mut command = vault.command();
        command.args(["server", "-dev-tls", "-dev-no-store-token", "-dev-tls-cert-dir"]).arg(vault.dir());
        command.args(["-dev-root-token-id", ROOT_TOKEN, "-dev-listen-address", &vault.address.to_string()]);
        command.stdout(log.try_clone().unwrap()).stderr(log);
        vault.server = Some(ChildGuard(command.spawn().unwrap()));
        eventually("Vault starts", TIMEOUT, || {
            let log = std::fs::read_to_string(vault.path("log")).unwrap();
            if log.contains("Root Token:") { Ok(()) } else { Err(log) }
        });
        vault
    }

    pub fn stop(&mut self) {
        self.server = None;
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    /// A temporary directory that tests may use too.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    pub fn ca_file(&self) -> String {
        self.path("vault-ca.pem").display().to_string()
    }

    /// Replaces a file atomically. Only its owner can read it.
    pub fn write(&self, name: &str, text: &str) -> String {
        let mut file = tempfile::NamedTempFile::new_in(self.dir()).unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file.persist(self.path(name)).unwrap();
        self.path(name).display().to_string()
    }

    fn command(&self) -> Command {
        let program = std::env::var("HAY_VAULT").expect("HAY_VAULT, which `make test-interop` sets");
        // The modes of the files that Vault Agent writes depend on the umask.
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "umask 022 && exec \"$0\" \"$@\"", &program]).stdin(Stdio::null());
        command.env_clear().env("HOME", self.dir()).current_dir(self.dir());
        command.env("VAULT_ADDR", self.url()).env("VAULT_CACERT", self.ca_file());
        command.envs([("CHECKPOINT_DISABLE", "1"), ("DBUS_SESSION_BUS_ADDRESS", "disabled:")]);
        command
    }

    /// Runs a `vault` command as root. Returns its output, or null if that is not JSON.
    #[track_caller]
    pub fn run(&self, line: &str) -> Value {
        self.run_as(ROOT_TOKEN, line)
    }

    #[track_caller]
    pub fn run_as(&self, token: &str, line: &str) -> Value {
        let mut command = self.command();
        command.args(line.split(' ')).envs([("VAULT_TOKEN", token), ("VAULT_FORMAT", "json")]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "vault {line}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }
}
