//! Describes the server under test: its address, credentials, disk and durability setting.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use hay_api::ClusterStatus;
use hay_command::{CommandError, Exit, Output};
use hay_http_client::Client;
use hay_http_client::config::Target;
use http::HeaderValue;
use tokio::runtime::Runtime;

pub fn authorization(target: &Target) -> Result<HeaderValue, CommandError> {
    HeaderValue::try_from(format!("Bearer {}", target.token.reveal()))
        .map_err(|_| CommandError::usage("the token contains invalid characters"))
}

/// Returns a dummy header of the same length, so that baselines never see the token.
pub fn dummy_authorization(authorization: &HeaderValue) -> HeaderValue {
    let filler = "x".repeat(authorization.len());
    HeaderValue::try_from(filler).unwrap_or(HeaderValue::from_static("x"))
}

pub fn server_address(target: &Target) -> Result<SocketAddr, CommandError> {
    let [server] = target.servers.as_slice() else {
        return Err(CommandError::usage("`hay bench` measures a single gateway; choose one with --server"));
    };
    resolve_url(server)
}

/// Resolves an `http://` URL to a socket address.
pub fn resolve_url(server: &str) -> Result<SocketAddr, CommandError> {
    let unusable =
        || CommandError::usage(format!("`hay bench` needs a server at http://HOST:PORT, not {server}"));
    let url = reqwest::Url::parse(server).map_err(|_| unusable())?;
    if url.scheme() != "http" {
        return Err(unusable());
    }
    let host = url.host_str().ok_or_else(unusable)?.trim_matches(['[', ']']).to_owned();
    let port = url.port_or_known_default().ok_or_else(unusable)?;
    let mut addresses = (host.as_str(), port).to_socket_addrs().map_err(|error| CommandError {
        exit: Exit::Unreachable,
        ..CommandError::local(format!("{host}: {error}"))
    })?;
    addresses.next().ok_or_else(unusable)
}

/// Returns `configured`, or else the directory of the credentials file, which holds the server's data. `flag`
/// is the option that sets `configured`.
pub fn baseline_dir((configured, flag): (Option<&Path>, &str), target: &Target, out: Output) -> PathBuf {
    if let Some(dir) = configured {
        return dir.to_owned();
    }
    let credentials_dir = target.credentials.as_deref().and_then(Path::parent);
    match credentials_dir.filter(|dir| !dir.as_os_str().is_empty()) {
        Some(dir) => dir.to_owned(),
        None => {
            out.note(format_args!(
                "hay: the baselines write to the current directory; set {flag} to a directory on the server's disk"
            ));
            PathBuf::from(".")
        }
    }
}

/// Reads the server's durability setting from the cluster status.
pub fn durability(runtime: &Runtime, client: &Client) -> String {
    let status = runtime.block_on(client.cluster_status()).ok();
    status.and_then(|status| find_durability(&status)).unwrap_or_else(|| "unknown".to_owned())
}

/// Returns the filers' durability setting, or else the masters'.
pub fn find_durability(status: &ClusterStatus) -> Option<String> {
    let master_durability = status.master.as_ref().map(|master| &master.durability);
    status.durability.iter().chain(master_durability).find(|durability| !durability.is_empty()).cloned()
}
