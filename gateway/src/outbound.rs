//! HTTP clients for outside services: token issuers and Vault.

use std::error::Error;
use std::fs::File;
use std::iter::successors;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::address::is_loopback;
use hay_common::last_good::LastGood;
use hay_common::text_file::regular_file_contents;
use reqwest::{Client, ClientBuilder, Url, redirect};

/// Larger CA files are used, but their changes go unnoticed.
const WATCHED_FILE_BYTES_MAX: u64 = 4 << 20;

/// Certificate authorities that are trusted in addition to the system's. A server's own certificate counts too.
/// Each new client gets the current contents of their file.
#[derive(Debug, Clone, Default)]
pub struct CaBundle(Option<Arc<CaFile>>);

#[derive(Debug)]
struct CaFile {
    path: PathBuf,
    trust: LastGood<Trust>,
}

#[derive(Debug, Clone)]
struct Trust {
    /// What the file held when `config` was made.
    contents: Option<Vec<u8>>,
    config: rustls::ClientConfig,
}

impl CaFile {
    fn current(&self) -> rustls::ClientConfig {
        let path = self.path.display();
        let load = |previous: &Trust| {
            let contents = regular_file_contents(&self.path, WATCHED_FILE_BYTES_MAX);
            if contents == previous.contents {
                return Ok(previous.clone());
            }
            let config = hay_tls::client_config(Some(&self.path))?;
            tracing::info!(%path, "CA certificates reloaded");
            Ok::<_, hay_tls::Error>(Trust { contents, config })
        };
        let warn = |error: &str| tracing::warn!(%path, error, "cannot reload CA certificates; using the previous ones");
        self.trust.reload(load, warn).config
    }
}

/// Why a file of CA certificates is unusable.
#[derive(Debug, thiserror::Error)]
pub enum CaBundleError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file is not a list of certificates.
    #[error("the file must contain one or more valid certificates in PEM format")]
    Invalid,
}

impl CaBundle {
    /// Reads certificates in PEM format.
    ///
    /// # Errors
    /// See [`CaBundleError`].
    pub fn read(file: &Path) -> Result<Self, CaBundleError> {
        File::open(file)?;
        let contents = regular_file_contents(file, WATCHED_FILE_BYTES_MAX);
        let config = hay_tls::client_config(Some(file)).map_err(|_| CaBundleError::Invalid)?;
        let trust = LastGood::new(Trust { contents, config });
        Ok(Self(Some(Arc::new(CaFile { path: file.to_owned(), trust }))))
    }
}

/// Parses a URL that cannot be intercepted in transit: HTTPS, or HTTP on loopback.
pub(crate) fn trusted(address: &str) -> Option<Url> {
    let url = Url::parse(address).ok()?;
    let is_local = url.host_str().map(is_loopback)?;
    (url.scheme() == "https" || (url.scheme() == "http" && is_local)).then_some(url)
}

fn builder() -> ClientBuilder {
    // ring is the only provider, so it is fine if one is already installed.
    hay_tls::install_provider();
    Client::builder().redirect(redirect::Policy::none()).dns_resolver(hay_dns::Resolver)
}

/// Configures an HTTP client for a [`trusted`] URL. It does not follow redirects. Limit its requests with
/// [`hay_dns::timeout`].
pub(crate) fn client(address: &Url, ca: &CaBundle) -> ClientBuilder {
    let mut builder = builder();
    if address.host_str().is_some_and(is_loopback) {
        // Proxies from the environment are meant for external hosts.
        builder = builder.no_proxy();
    }
    if address.scheme() == "http" {
        // Plain HTTP needs no root certificates, and loading them would fail on a machine that has none.
        return builder.tls_certs_only([]);
    }
    match ca.0.as_deref() {
        Some(file) => builder.tls_backend_preconfigured(file.current()),
        None => builder,
    }
}

/// Returns the innermost cause of an error. Unlike the outer ones, it contains no URL.
pub(crate) fn root_cause(error: &reqwest::Error) -> &(dyn Error + 'static) {
    successors(error.source(), |&cause| cause.source()).last().unwrap_or(error)
}

/// Returns the next step if the error concerns certificates. `flag` names the service's CA file.
pub(crate) fn certificate_advice(error: &reqwest::Error, flag: &str) -> String {
    // The TLS error is nested in I/O errors, which hide its type.
    if root_cause(error).to_string().contains("certificate") {
        format!("; its certificate must be valid for the host, and issued by a CA of the system or of {flag}")
    } else {
        String::new()
    }
}
