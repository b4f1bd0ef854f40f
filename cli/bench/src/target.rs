//! Describes the server under test: its address, credentials, disk and durability setting.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_api::ClusterStatus;
use hay_command::{CommandError, Exit, Output};
use hay_http_client::Client;
use hay_http_client::config::Target;
use http::HeaderValue;
use reqwest::Url;
use tokio::runtime::Runtime;
use tokio_rustls::rustls::pki_types::ServerName;

use super::connection::Address;

pub fn authorization(target: &Target) -> Result<HeaderValue, CommandError> {
    HeaderValue::try_from(format!("Bearer {}", target.token.reveal()))
        .map_err(|_| CommandError::usage("the token contains invalid characters"))
}

/// Returns a dummy header of the same length, so that baselines never see the token.
pub fn dummy_authorization(authorization: &HeaderValue) -> HeaderValue {
    let filler = "x".repeat(authorization.len());
    HeaderValue::try_from(filler).unwrap_or(HeaderValue::from_static("x"))
}

pub fn server_address(target: &Target) -> Result<Address, CommandError> {
    let [server] = target.servers.as_slice() else {
        return Err(CommandError::usage("`hay bench` measures a single gateway; choose one with --server"));
    };
    if Url::parse(server).is_ok_and(|url| url.path() != "/") {
        let message = format!("`hay bench` needs the gateway's own address, without a path, not {server}");
        return Err(CommandError::usage(message));
    }
    let Some(url) = Url::parse(server).ok().filter(|url| url.scheme() == "https") else {
        return resolve_url(server).map(Address::from);
    };
    let config = hay_tls::client_config_with(target.ca_file.as_deref(), target.ca_certificates.as_deref())
        .map_err(|error| CommandError::usage(error.to_string()))?;
    let name = ServerName::try_from(host(&url).to_owned())
        .map_err(|error| CommandError::usage(format!("{server}: {error}")))?;
    let tls = Some((Arc::new(config).into(), name));
    Ok(Address { socket: resolve(&url)?, host: url.authority().to_owned(), tls })
}

/// Resolves an `http://` URL to a socket address.
pub fn resolve_url(server: &str) -> Result<SocketAddr, CommandError> {
    let url = Url::parse(server).ok().filter(|url| url.scheme() == "http");
    resolve(&url.ok_or_else(|| {
        CommandError::usage(format!("`hay bench` needs a server at http://HOST:PORT, not {server}"))
    })?)
}

fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

fn resolve(url: &Url) -> Result<SocketAddr, CommandError> {
    let unreachable = |cause: &str| CommandError {
        exit: Exit::Unreachable,
        ..CommandError::local(format!("{}: {cause}", host(url)))
    };
    let addresses = (host(url), url.port_or_known_default().unwrap_or_default()).to_socket_addrs();
    let addresses = addresses.map_err(|error| unreachable(&error.to_string()))?;
    // Servers listen on IPv4 by default, but `localhost` often resolves to IPv6 first.
    addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| unreachable("the host has no address"))
}

/// Returns `configured`, or else the directory of the credentials file, which holds the server's data. `flag`
/// is the option that sets `configured`.
pub fn baseline_dir(configured: Option<&Path>, flag: &str, target: &Target, out: Output) -> PathBuf {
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
