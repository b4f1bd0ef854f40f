//! Fetches an issuer's signing keys by OpenID Connect Discovery.

use hay_common::address::is_loopback;
use reqwest::{Client, ClientBuilder, Url, redirect};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::limits::OIDC_DOCUMENT_BYTES_MAX;

/// Why an issuer's keys could not be fetched.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("{0} does not answer as it should: {1:?}")]
    Http(Url, #[source] reqwest::Error),
    #[error("{0} answers {1}")]
    Status(Url, reqwest::StatusCode),
    #[error("the document at {0} has more than {OIDC_DOCUMENT_BYTES_MAX} bytes")]
    TooLarge(Url),
    #[error("the document at {0} is not understood: {1}")]
    Malformed(Url, #[source] serde_json::Error),
    #[error("it calls itself {0:?}: name it so")]
    Another(String),
    #[error("its keys are at {0:?}, which is no place for them: they come by https")]
    Place(String),
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

#[derive(Deserialize)]
struct Told {
    keys: Vec<Value>,
}

/// Parses a URL that cannot be intercepted in transit: HTTPS, or HTTP on loopback.
pub(crate) fn trusted(address: &str) -> Option<Url> {
    let url = Url::parse(address).ok()?;
    let is_here = url.host_str().map(is_loopback)?;
    (url.scheme() == "https" || (url.scheme() == "http" && is_here)).then_some(url)
}

/// Configures an HTTP client for such a URL. It does not follow redirects.
pub(crate) fn asking(address: &Url) -> ClientBuilder {
    // ring is the only provider, so it is fine if one is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut builder = Client::builder().redirect(redirect::Policy::none());
    if address.host_str().is_some_and(is_loopback) {
        // Proxies from the environment are meant for external hosts.
        builder = builder.no_proxy();
    }
    if address.scheme() == "http" {
        // Plain HTTP needs no root certificates, and loading them would fail on a machine that has none.
        builder = builder.tls_certs_only([]);
    }
    builder
}

/// Fetches all keys that `issuer` publishes.
pub(super) async fn keys(issuer: &str) -> Result<Vec<Value>, FetchError> {
    let place = |address: &str| trusted(address).ok_or_else(|| FetchError::Place(address.to_owned()));
    let at = place(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))?;
    let found: Discovery = document(at.clone()).await?;
    if found.issuer != issuer {
        return Err(FetchError::Another(found.issuer));
    }
    let from = place(&found.jwks_uri)?;
    if at.scheme() == "https" && from.scheme() != "https" {
        return Err(FetchError::Place(found.jwks_uri));
    }
    Ok(document::<Told>(from).await?.keys)
}

async fn document<T: DeserializeOwned>(url: Url) -> Result<T, FetchError> {
    let failed = |error| FetchError::Http(url.clone(), error);
    // Use a new client each time. Fetches are too rare to benefit from pooled connections.
    let http = asking(&url).build().map_err(failed)?;
    let mut answer = http.get(url.clone()).send().await.map_err(failed)?;
    if !answer.status().is_success() {
        return Err(FetchError::Status(url, answer.status()));
    }
    let mut bytes = Vec::new();
    while let Some(piece) = answer.chunk().await.map_err(failed)? {
        if bytes.len() + piece.len() > OIDC_DOCUMENT_BYTES_MAX {
            return Err(FetchError::TooLarge(url));
        }
        bytes.extend_from_slice(&piece);
    }
    serde_json::from_slice(&bytes).map_err(|error| FetchError::Malformed(url, error))
}
