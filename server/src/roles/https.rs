//! The HTTPS flags of `hay gateway` and `hay server`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use hay_common::address::parse_listen_address;
use hay_common::clock::SharedClock;
use hay_gateway::HttpsListener;
use hay_rpc::credential::ClusterKey;
use hay_rpc::tls::HttpsIssuer;
use hay_tls::{CertificateFiles, ReloadingCertificate};
use tokio::net::TcpListener;

/// How the HTTP API is protected on the network.
#[derive(Debug, Clone, clap::Args)]
pub struct HttpsFlags {
    /// Also serve the HTTP API on this address, over TLS with a certificate from the cluster key. Clients trust it
    /// through credentials.toml
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_HTTPS")]
    pub https: Option<SocketAddr>,
    /// Accept tokens and other secrets over plain HTTP from other machines, as behind a proxy that ends TLS. Traffic
    /// between servers keeps its TLS
    #[arg(long, env = "HAY_ALLOW_PLAIN_HTTP")]
    pub allow_plain_http: bool,
    /// Serve HTTPS on --http and --s3 with this PEM certificate, followed by any intermediates. It is reloaded when
    /// it changes
    #[arg(long, value_name = "FILE", env = "HAY_TLS_CERT")]
    pub tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert, in PEM format and without a passphrase
    #[arg(long, value_name = "FILE", env = "HAY_TLS_KEY")]
    pub tls_key: Option<PathBuf>,
    #[arg(skip)]
    loaded: OnceLock<Arc<ReloadingCertificate>>,
}

impl HttpsFlags {
    /// Refuses to take tokens in plaintext from the network. `http` is the address of `--http`.
    pub(crate) fn check(&self, http: SocketAddr) -> anyhow::Result<()> {
        let has_certificate = self.tls_cert.is_some() || self.tls_key.is_some();
        anyhow::ensure!(
            has_certificate || self.allow_plain_http || http.ip().to_canonical().is_loopback(),
            "--http {http} would take tokens from other machines without TLS; replace it with --https {}, add \
             --tls-cert and --tls-key, or behind a proxy add --allow-plain-http",
            SocketAddr::new(http.ip(), 8443)
        );
        anyhow::ensure!(
            self.https.is_none_or(|address| address.port() != 0),
            "--https needs a fixed port, such as 8443"
        );
        Ok(())
    }

    /// Opens the port of `--https`, if there is one.
    pub(crate) async fn bind(&self) -> anyhow::Result<Option<TcpListener>> {
        let Some(address) = self.https else { return Ok(None) };
        let socket = TcpListener::bind(address).await;
        socket.map(Some).with_context(|| {
            format!("cannot listen on {address}; choose another address with --https, whose port must differ from that of --http")
        })
    }

    /// Gives the result of [`Self::bind`] its certificates.
    pub(crate) fn listener(
        socket: Option<TcpListener>,
        key: &ClusterKey,
        clock: &SharedClock,
    ) -> anyhow::Result<Option<HttpsListener>> {
        let Some(socket) = socket else { return Ok(None) };
        Ok(Some(HttpsListener { socket, issuer: HttpsIssuer::new(key, clock.clone())? }))
    }

    /// The CA certificates of `--https`, for the credentials file.
    pub(crate) fn ca_certificates(&self, key: &ClusterKey) -> anyhow::Result<Option<String>> {
        Ok(self.https.map(|_| HttpsIssuer::ca_certificates(key)).transpose()?)
    }

    /// Loads the certificate on the first call. Returns `None` for plain HTTP.
    pub fn certificate(&self, clock: &SharedClock) -> anyhow::Result<Option<Arc<ReloadingCertificate>>> {
        if let Some(loaded) = self.loaded.get() {
            return Ok(Some(Arc::clone(loaded)));
        }
        // clap's `requires` would not see values from the configuration file.
        let files = match (self.tls_cert.clone(), self.tls_key.clone()) {
            (Some(cert), Some(key)) => CertificateFiles { cert, key },
            (None, None) => return Ok(None),
            (Some(_), None) => {
                anyhow::bail!("--tls-cert also needs --tls-key, the certificate's private key")
            }
            (None, Some(_)) => anyhow::bail!("--tls-key also needs --tls-cert, the key's certificate"),
        };
        let loaded =
            ReloadingCertificate::load(files, "gateway", clock.clone()).context("cannot serve HTTPS")?;
        Ok(Some(Arc::clone(self.loaded.get_or_init(|| loaded))))
    }

    /// The URL of the listening address.
    pub fn url(&self, address: SocketAddr) -> String {
        format!("{}://{address}", if self.tls_cert.is_some() { "https" } else { "http" })
    }

    /// Returns the server URL and the CA file for the credentials of clients on this machine.
    pub fn client_settings(
        &self,
        address: SocketAddr,
        clock: &SharedClock,
    ) -> anyhow::Result<(String, Option<PathBuf>)> {
        if let Some(https) = self.https {
            // Reports an unusable --tls-cert before the data directory is opened.
            self.certificate(clock)?;
            return Ok((format!("https://{}", SocketAddr::new(local_ip(https), https.port())), None));
        }
        let (Some(certificate), Some(file)) = (self.certificate(clock)?, &self.tls_cert) else {
            return Ok((self.url(address), None));
        };
        let names = certificate.current().cert.first().map(hay_tls::host_names).unwrap_or_default();
        let url = local_url(address, &names).unwrap_or_else(|| {
            let url = named_url(address, &names).unwrap_or_else(|| self.url(address));
            tracing::warn!(
                file = %file.display(),
                %url,
                "certificate does not name the listening address; if the URL in credentials.toml does not \
                 work, set HAY_CREDENTIALS to that file and HAY_SERVER to a URL that the certificate covers"
            );
            url
        });
        // Symbolic links stay unresolved, so that the path still applies after a renewal.
        let ca_file =
            std::path::absolute(file).with_context(|| format!("cannot locate {}", file.display()))?;
        Ok((url, Some(ca_file)))
    }
}

/// The IP address at which this machine reaches the listening `address`.
fn local_ip(address: SocketAddr) -> IpAddr {
    match address {
        _ if !address.ip().is_unspecified() => address.ip(),
        SocketAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    }
}

/// A URL that reaches `address` without DNS and whose host is among the certificate's `names`.
fn local_url(address: SocketAddr, names: &[String]) -> Option<String> {
    let ip = local_ip(address);
    let is_named = |host: &str| names.iter().any(|name| name.eq_ignore_ascii_case(host));
    if is_named(&ip.to_string()) {
        return Some(format!("https://{}", SocketAddr::new(ip, address.port())));
    }
    let is_localhost = ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
    (is_localhost && is_named("localhost")).then(|| format!("https://localhost:{}", address.port()))
}

/// The URL with the first of `names` that is neither a wildcard nor an IPv6 address.
fn named_url(address: SocketAddr, names: &[String]) -> Option<String> {
    let name = names.iter().find(|name| !name.contains(['*', ':']))?;
    Some(format!("https://{name}:{}", address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_url_uses_a_host_that_the_certificate_names() {
        for (address, names, expected) in [
            ("127.0.0.1:1", "a.example localhost 127.0.0.1", Some("https://127.0.0.1:1")),
            ("0.0.0.0:1", "a.example 127.0.0.1", Some("https://127.0.0.1:1")),
            ("[::]:1", "::1", Some("https://[::1]:1")),
            ("0.0.0.0:1", "a.example LocalHost", Some("https://localhost:1")),
            ("10.0.0.1:1", "localhost 10.0.0.1", Some("https://10.0.0.1:1")),
            ("10.0.0.1:1", "*.example a.example localhost", Some("https://a.example:1")),
            ("127.0.0.1:1", "*.example", None),
        ] {
            let (address, names) = (address.parse().unwrap(), names.split(' ').map(str::to_owned));
            let names: Vec<String> = names.collect();
            assert_eq!(
                local_url(address, &names).or_else(|| named_url(address, &names)).as_deref(),
                expected
            );
        }
    }
}
