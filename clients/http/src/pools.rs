//! Connection pools that soon notice a gateway whose host is off. Such a host sends no reset, and a Kubernetes
//! Service keeps choosing it for almost a minute.

use std::sync::OnceLock;
use std::time::Duration;

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use crate::config::{Target, is_local, is_plain_http};
use crate::error::ApiError;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Connection attempts to a host name that share [`CONNECT_TIMEOUT`].
const CONNECT_ATTEMPTS_MIN: usize = 3;
/// How long a host may acknowledge nothing. Its kernel answers even for a busy gateway.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel counts a closed receive window as silence, and a busy gateway may leave a large body unread.
const UPLOAD_SILENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// A body of this size fits into the initial receive window.
const SMALL_BODY_BYTES_MAX: usize = 32 << 10;

pub(super) struct Pools {
    pub(super) general: reqwest::Client,
    /// For large bodies. Created on first use, because that reads the system's CA certificates again.
    uploads: OnceLock<reqwest::Client>,
}

impl Pools {
    pub(super) fn new(target: &Target) -> Result<Self, ApiError> {
        // ring is the only provider, so it does not matter if it is already installed.
        hay_tls::install_provider();
        Ok(Self { general: new_pool(target, SILENCE_TIMEOUT)?, uploads: OnceLock::new() })
    }

    pub(super) fn for_request(&self, target: &Target, request: &reqwest::Request) -> &reqwest::Client {
        let is_small = |bytes: &[u8]| bytes.len() <= SMALL_BODY_BYTES_MAX;
        if request.body().is_none_or(|body| body.as_bytes().is_some_and(is_small)) {
            return &self.general;
        }
        // The CA file may be gone by now.
        self.uploads
            .get_or_init(|| new_pool(target, UPLOAD_SILENCE_TIMEOUT).unwrap_or_else(|_| self.general.clone()))
    }
}

#[cfg(target_os = "linux")]
fn with_silence_timeout(builder: reqwest::ClientBuilder, timeout: Duration) -> reqwest::ClientBuilder {
    builder.tcp_user_timeout(timeout)
}

/// Other systems have no such option, and end a silent connection when TCP gives up.
#[cfg(not(target_os = "linux"))]
fn with_silence_timeout(builder: reqwest::ClientBuilder, _timeout: Duration) -> reqwest::ClientBuilder {
    builder
}

fn new_pool(target: &Target, silence_timeout: Duration) -> Result<reqwest::Client, ApiError> {
    let builder = || with_silence_timeout(http_builder(target), silence_timeout);
    let pool = if target.servers.iter().all(|server| is_plain_http(server)) {
        // Only a proxy can need CA certificates, and plain HTTP must work on a machine without them.
        let without_certificates = || builder().tls_certs_only([]).build();
        if may_use_proxy(target) {
            builder().build().or_else(|_| without_certificates())
        } else {
            without_certificates()
        }
    } else {
        let config =
            hay_tls::client_config_with(target.ca_file.as_deref(), target.ca_certificates.as_deref())
                .map_err(|error| ApiError::Tls {
                    server: target.servers.join(", "),
                    cause: error.to_string(),
                })?;
        builder().tls_backend_preconfigured(config).build()
    };
    pool.map_err(|error| ApiError::Connection {
        server: target.servers.join(", "),
        cause: root_cause(&error),
        reached: false,
    })
}

fn http_builder(target: &Target) -> reqwest::ClientBuilder {
    let builder = reqwest::Client::builder()
        .http1_only()
        .dns_resolver(RepeatingResolver)
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .tcp_keepalive(Duration::from_secs(4))
        .tcp_keepalive_interval(Duration::from_secs(2))
        .pool_idle_timeout(Duration::from_secs(20))
        // Following a redirect could leak the token.
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("hay/", env!("CARGO_PKG_VERSION")));
    if may_use_proxy(target) { builder } else { builder.no_proxy() }
}

/// Proxy settings from the environment are not meant for loopback addresses.
fn may_use_proxy(target: &Target) -> bool {
    !target.servers.iter().all(|server| is_local(server))
}

/// Repeats a name's addresses. The connector divides its timeout among them, and a load balancer chooses a gateway
/// for each attempt. A shorter timeout would instead use up the request's retries.
struct RepeatingResolver;

impl Resolve for RepeatingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = hay_dns::lookup(name.as_str(), 0).await?;
            let attempts = found.len().max(CONNECT_ATTEMPTS_MIN);
            let addresses: Addrs = Box::new(found.into_iter().cycle().take(attempts));
            Ok(addresses)
        })
    }
}

/// Returns the root cause of an error, because reqwest's own message is only "error sending request".
pub(super) fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    if error.is_timeout() { "timed out".to_owned() } else { cause.to_string() }
}
