//! Calls to Vault's HTTP API.

use std::io;
use std::path::PathBuf;

use hay_common::error::{ErrorCode, Failure};
use hay_common::text_file;
use reqwest::header::{HeaderMap, HeaderValue};
use reqwest::{Client, Method, RequestBuilder, StatusCode, Url};
use serde_json::Value;

use super::{VaultConfig, VaultError, unavailable};
use crate::encryption::reload::Reloaded;
use crate::limits::{TEXT_FILE_BYTES_MAX, VAULT_RESPONSE_BYTES_MAX, VAULT_TIMEOUT};
use crate::outbound::{self, CaBundle, certificate_advice, root_cause};

pub(super) struct VaultClient {
    /// See [`VaultConfig::flags`].
    pub(super) flags: &'static str,
    connections: Reloaded<Connections>,
    address: Url,
}

/// An HTTP client, and the contents of the CA file that it trusts.
#[derive(Clone)]
struct Connections {
    http: Client,
    ca_pem: Option<Vec<u8>>,
}

/// The settings from which [`Connections`] are made.
struct Connector {
    flags: &'static str,
    address: Url,
    headers: HeaderMap,
    ca_file: Option<PathBuf>,
}

/// A failed call.
pub(super) struct CallError {
    /// `unavailable` if a retry may help, otherwise `key_unavailable`.
    pub(super) failure: Failure,
    /// The status with which Vault refused the call, if it did.
    pub(super) status: Option<StatusCode>,
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        Self { failure, status: None }
    }
}

impl CallError {
    pub(super) fn is_forbidden(&self) -> bool {
        self.status == Some(StatusCode::FORBIDDEN)
    }

    pub(super) fn with_advice(self, advice: &str) -> Failure {
        Failure::new(self.failure.code, format!("{}; {advice}", self.failure.message))
    }
}

impl Connector {
    /// Keeps the `previous` client unless the CA file has changed.
    fn connect(&self, previous: Option<&Connections>) -> Result<Connections, String> {
        let flags = self.flags;
        let ca_pem = self
            .ca_file
            .as_deref()
            .and_then(|file| text_file::regular_file_contents(file, TEXT_FILE_BYTES_MAX));
        if let Some(previous) = previous.filter(|previous| previous.ca_pem == ca_pem) {
            return Ok(previous.clone());
        }
        let ca = match &self.ca_file {
            Some(file) => CaBundle::read(file)
                .map_err(|error| format!("{flags}-ca-file {}: {error}", file.display()))?,
            None => CaBundle::default(),
        };
        let builder = outbound::client(&self.address, &ca).default_headers(self.headers.clone());
        let http = builder.build().map_err(|error| {
            format!(
                "cannot create a client for Vault ({}); if the system has no CA certificates, set {flags}-ca-file",
                root_cause(&error)
            )
        })?;
        Ok(Connections { http, ca_pem })
    }
}

impl VaultClient {
    pub(super) fn new(config: &VaultConfig) -> Result<Self, VaultError> {
        let flags = config.flags;
        let address = outbound::trusted(&config.address).ok_or_else(|| {
            VaultError(format!("{flags}-address must be an https:// URL, or an http:// URL on loopback"))
        })?;
        let mut headers = HeaderMap::new();
        // Vault Agent and Vault Proxy can be set to require this header.
        headers.insert("x-vault-request", HeaderValue::from_static("true"));
        if let Some(namespace) = &config.namespace {
            let value = HeaderValue::from_bytes(namespace.as_bytes()).map_err(|_| {
                VaultError(format!(
                    "{flags}-namespace {namespace:?} is invalid: it contains control characters"
                ))
            })?;
            headers.insert("x-vault-namespace", value);
        }
        let connector =
            Connector { flags, address: address.clone(), headers, ca_file: config.ca_file.clone() };
        let first = connector.connect(None).map_err(VaultError)?;
        let connections = Reloaded::new(Some(first), move |previous| connector.connect(previous));
        Ok(Self { flags, connections, address })
    }

    /// Calls a path below `/v1/`.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        token: Option<&HeaderValue>,
        body: Option<&Value>,
    ) -> Result<Value, CallError> {
        let mut url = self.address.clone();
        url.set_path(&format!("/v1/{path}"));
        let mut request = self.connections.get().await?.http.request(method, url);
        if let Some(token) = token {
            request = request.header("x-vault-token", token.clone());
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        hay_dns::timeout(VAULT_TIMEOUT, self.send(request, path)).await.unwrap_or_else(|_| {
            tracing::warn!(cause = "the request timed out", "Vault request failed");
            Err(Failure::new(ErrorCode::Unavailable, "the gateway cannot reach Vault").into())
        })
    }

    async fn send(&self, request: RequestBuilder, path: &str) -> Result<Value, CallError> {
        let flags = self.flags;
        let mut response = request.send().await.map_err(|error| unreachable(error, flags))?;
        let (status, mut bytes) = (response.status(), Vec::new());
        while let Some(piece) = response.chunk().await.map_err(|error| unreachable(error, flags))? {
            if bytes.len() + piece.len() > VAULT_RESPONSE_BYTES_MAX {
                let message = format!(
                    "Vault's response to {path} exceeds {VAULT_RESPONSE_BYTES_MAX} bytes; check {flags}-address"
                );
                return Err(unavailable(message).into());
            }
            bytes.extend_from_slice(&piece);
        }
        let reply: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if status.is_success() {
            return Ok(reply);
        }
        let is_transient = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        let code = if is_transient { ErrorCode::Unavailable } else { ErrorCode::KeyUnavailable };
        let errors = messages(&reply, "errors");
        let failure = Failure::new(code, format!("Vault refused {path} with {status} ({errors})"));
        Err(CallError { failure, status: Some(status) })
    }
}

/// Converts a token into a header value that is never logged.
pub(super) fn parse_token(text: &str) -> Option<HeaderValue> {
    let mut token = HeaderValue::from_str(text.trim()).ok().filter(|token| !token.is_empty())?;
    token.set_sensitive(true);
    Some(token)
}

/// Follows the token in the file that `flag` names.
pub(super) fn follow_token(flag: String, file: PathBuf) -> Reloaded<HeaderValue> {
    Reloaded::new(None, move |_| {
        let text = text_file::read_path(&file, TEXT_FILE_BYTES_MAX);
        let text = text.map_err(|error| format!("cannot read {flag}: {error}"))?;
        parse_token(&text).ok_or_else(|| format!("{flag} must contain one line with a token"))
    })
}

/// Converts a connection error. Clients see only the OS error; other causes may contain host names and are
/// only logged.
fn unreachable(error: reqwest::Error, flags: &str) -> Failure {
    // The URL may contain a password.
    let error = error.without_url();
    let cause = root_cause(&error);
    tracing::warn!(%cause, "Vault request failed");
    let os_error = cause.downcast_ref::<io::Error>().filter(|cause| cause.raw_os_error().is_some());
    let detail = os_error
        .map_or_else(|| certificate_advice(&error, &format!("{flags}-ca-file")), |os| format!(": {os}"));
    Failure::new(ErrorCode::Unavailable, format!("the gateway cannot reach Vault{detail}"))
}

/// Joins a response's `errors` or `warnings` into one line.
pub(super) fn messages(reply: &Value, field: &str) -> String {
    let all = reply.get(field).and_then(Value::as_array).into_iter().flatten();
    all.filter_map(Value::as_str).flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}
