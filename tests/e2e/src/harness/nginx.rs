//! A real nginx that needs no privileges and touches no files outside its directory.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use super::{
    Api, ChildGuard, CommandOutput, eventually, free_address, hay, root, self_signed, system_command,
};

/// nginx with the configuration of docs/operations/network.md, which serves gateways below `/store`.
pub struct Proxy {
    _nginx: ChildGuard,
    dir: tempfile::TempDir,
    scheme: &'static str,
    address: SocketAddr,
}

impl Proxy {
    /// Starts it without TLS. The directives `extra` follow the documented ones.
    pub fn start(gateway: SocketAddr, extra: &str) -> Self {
        Self::launch("http", &[gateway], extra)
    }

    /// Starts it with a self-signed certificate.
    pub fn start_tls(gateways: &[SocketAddr]) -> Self {
        Self::launch("https", gateways, "")
    }

    fn launch(scheme: &'static str, gateways: &[SocketAddr], extra: &str) -> Self {
        let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
        self_signed(dir.path(), "files.example.com");
        let document = std::fs::read_to_string(root().join("docs/operations/network.md")).unwrap();
        let mut http = document.split_once("```nginx\n").unwrap().1.split_once("```").unwrap().0.to_owned();
        let servers: Vec<String> = gateways.iter().map(|gateway| format!("server {gateway};")).collect();
        for (documented, actual) in [
            ("server 127.0.0.1:8080;", servers.join(" ")),
            ("443 ssl", if scheme == "https" { format!("{address} ssl") } else { address.to_string() }),
            ("/etc/ssl", dir.path().display().to_string()),
            ("/var/log/nginx", dir.path().display().to_string()),
        ] {
            assert!(http.contains(documented), "the documented configuration lacks {documented}");
            http = http.replace(documented, &actual);
        }
        Self { _nginx: start_nginx(dir.path(), address, &(http + extra)), dir, scheme, address }
    }

    /// The directory of its configuration and logs.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn origin(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    pub fn url(&self) -> String {
        format!("{}/store", self.origin())
    }

    /// Runs `hay` through the proxy, with the token of `api`.
    pub fn hay(&self, api: &Api, args: &[&str]) -> CommandOutput {
        hay(args, &[("HAY_SERVER", &format!("{}/", self.url())), ("HAY_TOKEN", api.token().unwrap())])
    }
}

/// Starts nginx with its files in `dir` and the directives `http` in its `http` block. Waits until it listens
/// on `address`.
pub fn start_nginx(dir: &Path, address: SocketAddr, http: &str) -> ChildGuard {
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .join(" ");
    // A single process keeps the test's user, and leaves no workers behind when it is killed.
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {paths}\n{http}\n}}"
    );
    std::fs::write(dir.join("nginx.conf"), configuration).unwrap();
    let mut command = system_command("nginx");
    command.arg("-p").arg(dir).args(["-c", "nginx.conf", "-e", "error.log"]).stdin(Stdio::null());
    let mut running = ChildGuard(command.spawn().expect("nginx is installed: run `scripts/setup.sh tests`"));
    eventually("nginx listens", Duration::from_secs(60), || {
        let exit = running.0.try_wait().unwrap();
        assert!(exit.is_none(), "nginx exited: {:?}", std::fs::read_to_string(dir.join("error.log")));
        TcpStream::connect(address).map_err(|error| error.to_string())
    });
    running
}
