//! A real nginx that needs no privileges and touches no files outside its directory.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use super::{ChildGuard, eventually, system_command};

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
