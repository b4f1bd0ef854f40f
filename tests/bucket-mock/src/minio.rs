//! Runs a real MinIO server in a temporary directory.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::or_panic;

/// Readiness checks for a starting server, `PAUSE` apart.
const CHECKS_MAX: u32 = 1200;
const PAUSE: Duration = Duration::from_millis(100);
/// The time for one readiness check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A MinIO server on loopback with the bucket `archive`. It is killed when it is dropped.
pub struct Minio {
    address: SocketAddr,
    dir: TempDir,
    server: Option<Child>,
}

impl Minio {
    pub const ACCESS_KEY: &'static str = "haystore-test-access";
    pub const SECRET_KEY: &'static str = "haystore-test-secret";
    pub const BUCKET: &'static str = "archive";

    /// Starts the program that the variable `HAY_MINIO` names, and waits until it serves.
    pub fn start() -> Self {
        let dir =
            or_panic(tempfile::Builder::new().prefix("hay-minio-").tempdir(), "create MinIO's directory");
        // On a single drive, MinIO takes each directory for a bucket.
        or_panic(fs::create_dir_all(dir.path().join("data").join(Self::BUCKET)), "create MinIO's bucket");
        let free = TcpListener::bind(("127.0.0.1", 0)).and_then(|listener| listener.local_addr());
        let mut minio = Self { address: or_panic(free, "find a free port"), dir, server: None };
        minio.restart();
        minio
    }

    /// The value for `cold.endpoint`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Kills the server, if it runs.
    pub fn stop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _ = server.kill();
            let _ = server.wait();
        }
    }

    /// Stops the server if it runs, and starts it with the same port and data.
    pub fn restart(&mut self) {
        self.stop();
        self.server = Some(self.spawn());
        for _ in 0..CHECKS_MAX {
            if self.server.as_mut().is_some_and(|server| !matches!(server.try_wait(), Ok(None))) {
                break;
            }
            if self.is_ready().unwrap_or(false) {
                return;
            }
            std::thread::sleep(PAUSE);
        }
        let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        panic!("MinIO did not start on {}: {log}", self.address);
    }

    fn spawn(&self) -> Child {
        let program = or_panic(std::env::var("HAY_MINIO"), "read HAY_MINIO, which `make test-interop` sets");
        let dir = self.dir.path();
        let log =
            || or_panic(File::options().create(true).append(true).open(dir.join("log")), "open MinIO's log");
        let mut command = Command::new(&program);
        command.args(["server", "--quiet", "--address", &self.address.to_string()]).arg(dir.join("data"));
        command.env_clear().env("HOME", dir).envs([
            ("MINIO_ROOT_USER", Self::ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", Self::SECRET_KEY),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
            // Allows the root file system as a drive, and reserves less memory.
            ("MINIO_CI_CD", "on"),
        ]);
        or_panic(command.stdin(Stdio::null()).stdout(log()).stderr(log()).spawn(), &format!("run {program}"))
    }

    /// This route, unlike `live` and `ready`, fails until the server accepts writes.
    fn is_ready(&self) -> io::Result<bool> {
        let mut socket = TcpStream::connect_timeout(&self.address, CHECK_TIMEOUT)?;
        socket.set_read_timeout(Some(CHECK_TIMEOUT))?;
        let request = format!("GET /minio/health/cluster HTTP/1.0\r\nHost: {}\r\n\r\n", self.address);
        socket.write_all(request.as_bytes())?;
        let mut status = [0; 12];
        socket.read_exact(&mut status)?;
        Ok(status.ends_with(b" 200"))
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        self.stop();
    }
}
