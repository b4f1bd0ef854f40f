//! Sends requests and retries transient failures. Retries are safe because reads change nothing, and writes
//! carry the same `Idempotency-Key` on every attempt, so they apply once even if a response is lost.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::ContentHash;
use hay_common::limits::CUT_BYTES_MIN;
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use http::Method;
use http::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderMap, IF_NONE_MATCH, LAST_MODIFIED,
};
use http_body_util::Full;
use percent_encoding::percent_decode_str;
use reqwest::{RequestBuilder, Response, Url};

use super::answer::{EntryType, Stat};
use super::bandwidth::{Bandwidth, Paced};
use super::body::PieceBody;
use super::error::ApiError;
use super::retries::RetryReporter;
use super::routes;
use super::servers::Servers;
use crate::config::{Target, is_here, is_plain};
use crate::remote::RemotePath;

/// Maximum size of an error response body.
pub const ERROR_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a JSON response. Fits a page of 10,000 entries with the longest paths and attributes.
const JSON_BYTES_MAX: usize = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for non-streaming responses. Allows for one batch of a recursive delete.
const SMALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for sending an in-memory body assumes this rate. The server itself rejects slower uploads.
const SENT_BYTES_PER_SECOND_MIN: u64 = 4 << 10;
/// How long sent data may stay unacknowledged before the connection is considered lost.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES: RetryPolicy = RetryPolicy {
    attempts_max: 6,
    pause_first: Duration::from_millis(100),
    pause_max: Duration::from_secs(3),
};

const META_PREFIX: &str = "x-haystore-meta-";
const IDEMPOTENCY_KEY: &str = "idempotency-key";
const TYPE: &str = "x-haystore-type";
const LINK: &str = "x-haystore-link";
/// Request header that asks for the body's ETag in 8 MiB chunks, in case the server chunks it differently.
const WANT_SENT_TAG: &str = "x-haystore-want-sent-etag";
/// Response header with that ETag.
const SENT_TAG: &str = "x-haystore-sent-etag";

/// A connection pool to one or more equivalent gateways, authenticated as one principal. Cheap to clone.
///
/// Methods retry transient failures unless their documentation says otherwise.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Clone)]
struct Inner {
    http: reqwest::Client,
    target: Target,
    servers: Arc<Servers>,
    random: SharedRandom,
    /// How long a server may neither respond nor accept body data before the request fails.
    patience: Duration,
    /// Rate limit shared by all transfers.
    bandwidth: Option<Arc<Bandwidth>>,
    retries: Option<Arc<RetryReporter>>,
}

/// The body of a PUT.
pub enum PutBody {
    /// An in-memory body, which can be sent again.
    Whole(Bytes),
    /// A streamed body. Only its producer can retry.
    Pieces(PieceBody),
}

/// The result of storing a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The server's content hash of the bytes, in the chunks that the client used. The stored file may be
    /// chunked differently and have another ETag.
    pub etag: Option<ContentHash>,
}

impl Stored {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self { etag: tag(headers, SENT_TAG).or_else(|| etag_of(headers)) }
    }
}

impl Client {
    /// Creates a client for `target` without connecting.
    ///
    /// # Errors
    /// Fails if the machine's TLS configuration is unusable.
    pub fn new(target: Target, random: SharedRandom) -> Result<Self, ApiError> {
        // ring is the only provider, so it does not matter if it is already installed.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let http = match connecting(&target).build() {
            // Plain HTTP must work on a machine without CA certificates.
            Err(_) if target.servers.iter().all(|server| is_plain(server)) => {
                connecting(&target).tls_certs_only([]).build()
            }
            built => built,
        };
        let http = http.map_err(|error| ApiError::Connection {
            server: target.servers.join(", "),
            cause: causes(&error),
            reached: false,
        })?;
        let servers = Arc::new(Servers::new(target.servers.clone()));
        let inner =
            Inner { http, target, servers, random, patience: SMALL_TIMEOUT, bandwidth: None, retries: None };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Applies a rate limit to this client's uploads and downloads.
    pub fn limited(self, bandwidth: Option<Arc<Bandwidth>>) -> Self {
        Self { inner: Arc::new(Inner { bandwidth, ..self.inner.as_ref().clone() }) }
    }

    /// Calls `report` with the cause when a request is first retried.
    pub fn reporting_retries(self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        let retries = Some(Arc::new(RetryReporter::new(report)));
        Self { inner: Arc::new(Inner { retries, ..self.inner.as_ref().clone() }) }
    }

    /// Overrides the timeout for an unresponsive server.
    #[cfg(any(test, feature = "testing"))]
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { inner: Arc::new(Inner { patience, ..self.inner.as_ref().clone() }) }
    }

    /// The URL of the gateway currently in use.
    pub fn server(&self) -> &str {
        self.inner.servers.current()
    }

    /// The configured servers and token.
    pub fn target(&self) -> &Target {
        &self.inner.target
    }

    /// The random source for generating ids and idempotency keys.
    pub fn random(&self) -> &SharedRandom {
        &self.inner.random
    }

    /// Builds a request with the bearer token.
    pub(super) fn request(&self, method: Method, route: &str) -> RequestBuilder {
        let token = format!("Bearer {}", self.inner.target.token.reveal());
        let mut value = http::HeaderValue::try_from(token).unwrap_or(http::HeaderValue::from_static(""));
        value.set_sensitive(true);
        self.inner.http.request(method, format!("{}{route}", self.server())).header(AUTHORIZATION, value)
    }

    /// Sends a request once and converts an error status into an `ApiError`.
    pub(super) async fn send(&self, request: RequestBuilder) -> Result<Response, ApiError> {
        let (request, asked) = self.asked(request)?;
        let response = request.send().await.map_err(|error| self.lost(&asked, &error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        // Fail over on these statuses. A proxy returns 502 or 504 when the server behind it is down.
        if matches!(status.as_u16(), 502..=504) {
            self.inner.servers.leave(&asked);
        }
        let body = self.body(response, ERROR_BYTES_MAX).await.unwrap_or_default();
        Err(ApiError::from_body(status.as_u16(), &body))
    }

    /// Sends a request with a timeout on the response headers only, since the body may be a large file.
    pub(super) async fn send_soon(&self, request: RequestBuilder) -> Result<Response, ApiError> {
        self.send_within(self.inner.patience, request).await
    }

    /// Sends a request, extending the timeout by the expected processing time `busy`.
    pub(super) async fn send_and_wait(
        &self,
        request: RequestBuilder,
        busy: Duration,
    ) -> Result<Response, ApiError> {
        self.send_within(self.inner.patience + busy, request).await
    }

    /// Sends an in-memory body, extending the timeout in proportion to its size.
    pub(super) async fn send_whole(
        &self,
        request: RequestBuilder,
        bytes: Bytes,
    ) -> Result<Response, ApiError> {
        let sending = Duration::from_secs(bytes.len() as u64 / SENT_BYTES_PER_SECOND_MIN);
        let body = match &self.inner.bandwidth {
            Some(bandwidth) if !bytes.is_empty() => {
                reqwest::Body::wrap(Paced::new(Full::new(bytes), bandwidth.clone()))
            }
            _ => bytes.into(),
        };
        self.send_within(self.inner.patience + sending, request.body(body)).await
    }

    /// Accounts for downloaded bytes, sleeping as the rate limit requires.
    pub(super) async fn has_come(&self, bytes: usize) {
        if let Some(bandwidth) = &self.inner.bandwidth {
            bandwidth.take(bytes).await;
        }
    }

    async fn send_within(&self, limit: Duration, request: RequestBuilder) -> Result<Response, ApiError> {
        let (request, asked) = self.asked(request)?;
        let sent = tokio::time::timeout(limit, self.send(request)).await;
        sent.unwrap_or_else(|_| Err(self.silent(&asked)))
    }

    /// Returns the request together with its URL, so that a failure is attributed to the right server. Other
    /// requests may have failed over by then.
    fn asked(&self, request: RequestBuilder) -> Result<(RequestBuilder, Url), ApiError> {
        let (http, request) = request.build_split();
        let request = request.map_err(|error| ApiError::Connection {
            server: self.server().to_owned(),
            cause: causes(&error),
            reached: false,
        })?;
        let asked = request.url().clone();
        Ok((RequestBuilder::from_parts(http, request), asked))
    }

    fn silent(&self, asked: &Url) -> ApiError {
        self.broken(asked, "it does not answer".into())
    }

    /// Fails over from the server at `asked` and returns a connection error with `cause`.
    pub(super) fn broken(&self, asked: &Url, cause: String) -> ApiError {
        self.inner.servers.leave(asked);
        ApiError::Connection { server: asked.origin().ascii_serialization(), cause, reached: true }
    }

    /// Like `broken`, for a connection that broke or could not be established.
    pub(super) fn lost(&self, asked: &Url, error: &reqwest::Error) -> ApiError {
        self.inner.servers.leave(asked);
        let server = asked.origin().ascii_serialization();
        ApiError::Connection { server, cause: causes(error), reached: !error.is_connect() }
    }

    async fn body(&self, mut response: Response, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
        let (mut body, asked) = (Vec::new(), response.url().clone());
        while let Some(piece) = response.chunk().await.map_err(|error| self.lost(&asked, &error))? {
            if body.len() + piece.len() > bytes_max {
                return Err(ApiError::Answer {
                    what: self.server().to_owned(),
                    cause: format!("a body of more than {bytes_max} bytes"),
                });
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }

    /// Calls `once` until it succeeds, fails permanently or runs out of attempts.
    pub async fn with_retries<T, F>(&self, mut once: impl FnMut() -> F) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let mut attempt = 0;
        loop {
            let error = match once().await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            attempt += 1;
            if !self.pause(&error, attempt).await {
                return Err(error);
            }
        }
    }

    /// Backs off before retry number `attempt`. Returns `false` if the request should not be retried.
    pub async fn pause(&self, error: &ApiError, attempt: u32) -> bool {
        if !error.is_transient() {
            return false;
        }
        match RETRIES.pause(attempt, self.inner.random.as_ref()) {
            Some(pause) => {
                if let Some(retries) = self.inner.retries.as_ref().filter(|_| attempt == 1) {
                    retries.report(error);
                }
                tokio::time::sleep(pause).await;
                true
            }
            None => false,
        }
    }

    /// Generates a random idempotency key.
    pub fn idempotency_key(&self) -> String {
        format!("{:032x}", self.inner.random.u128())
    }

    pub(super) async fn json<T: serde::de::DeserializeOwned>(
        &self,
        method: Method,
        route: &str,
    ) -> Result<T, ApiError> {
        self.with_retries(|| self.json_once(method.clone(), route)).await
    }

    pub(super) async fn json_once<T: serde::de::DeserializeOwned>(
        &self,
        method: Method,
        route: &str,
    ) -> Result<T, ApiError> {
        let response = self.send(self.request(method, route).timeout(SMALL_TIMEOUT)).await?;
        let body = self.body(response, JSON_BYTES_MAX).await?;
        serde_json::from_slice(&body)
            .map_err(|error| ApiError::Answer { what: route.to_owned(), cause: error.to_string() })
    }

    /// Fetches a binary response.
    pub(super) async fn bytes(&self, route: &str) -> Result<Vec<u8>, ApiError> {
        self.with_retries(|| async {
            let response = self.send(self.request(Method::GET, route).timeout(SMALL_TIMEOUT)).await?;
            self.body(response, JSON_BYTES_MAX).await
        })
        .await
    }

    /// Sends a write request with an idempotency key, so that it applies once despite retries.
    pub(super) async fn change(
        &self,
        method: Method,
        route: &str,
        body: Option<&serde_json::Value>,
    ) -> Result<serde_json::Value, ApiError> {
        self.change_and_wait(method, route, body, Duration::ZERO).await
    }

    /// Like `change`, extending the timeout by the expected processing time `busy`.
    pub(super) async fn change_and_wait(
        &self,
        method: Method,
        route: &str,
        body: Option<&serde_json::Value>,
        busy: Duration,
    ) -> Result<serde_json::Value, ApiError> {
        let key = self.idempotency_key();
        let body = body.map(ToString::to_string).unwrap_or_default();
        self.with_retries(|| async {
            let mut request = self.request(method.clone(), route).header(IDEMPOTENCY_KEY, &key);
            if !body.is_empty() {
                request = request.header(CONTENT_TYPE, "application/json").body(body.clone());
            }
            let response = self.send(request.timeout(self.inner.patience + busy)).await?;
            match self.body(response, JSON_BYTES_MAX).await? {
                empty if empty.is_empty() => Ok(serde_json::Value::Null),
                answer => serde_json::from_slice(&answer)
                    .map_err(|error| ApiError::Answer { what: route.to_owned(), cause: error.to_string() }),
            }
        })
        .await
    }

    /// Makes one attempt to store a file. `key` is the idempotency key.
    ///
    /// # Errors
    /// Does not retry. Use [`ApiError::is_transient`] to decide whether to call again.
    pub async fn put_once(
        &self,
        path: &RemotePath,
        key: &str,
        content_type: Option<&str>,
        body: PutBody,
    ) -> Result<Stored, ApiError> {
        let mut request = self.request(Method::PUT, &routes::file(path)).header(IDEMPOTENCY_KEY, key);
        if let Some(content_type) = content_type {
            request = request.header(CONTENT_TYPE, content_type);
        }
        self.send_body(request, body).await
    }

    /// Makes one attempt to send a file's contents.
    pub(super) async fn send_body(
        &self,
        mut request: RequestBuilder,
        body: PutBody,
    ) -> Result<Stored, ApiError> {
        let is_empty = match &body {
            PutBody::Whole(bytes) => bytes.is_empty(),
            PutBody::Pieces(pieces) => pieces.left() == Some(0),
        };
        if is_empty {
            // An empty body would otherwise be sent without a length, which the server cannot distinguish
            // from a missing one.
            request = request.header(CONTENT_LENGTH, "0");
        }
        let patience = self.inner.patience;
        let response = match body {
            // The server may split a body of this size into content-defined chunks.
            PutBody::Whole(bytes) if bytes.len() > CUT_BYTES_MIN => {
                self.send_whole(request.header(WANT_SENT_TAG, "?1"), bytes).await?
            }
            PutBody::Whole(bytes) => self.send_whole(request, bytes).await?,
            // A stream has no overall timeout, only a limit on stalls.
            PutBody::Pieces(pieces) => {
                let pace = pieces.pace();
                let request = request.header(WANT_SENT_TAG, "?1");
                let body = match &self.inner.bandwidth {
                    Some(bandwidth) => reqwest::Body::wrap(Paced::new(pieces, bandwidth.clone())),
                    None => reqwest::Body::wrap(pieces),
                };
                let (request, asked) = self.asked(request.body(body))?;
                tokio::select! {
                    sent = self.send(request) => sent?,
                    () = pace.stalled(patience) => return Err(self.silent(&asked)),
                }
            }
        };
        Ok(Stored::of(response.headers()))
    }

    /// Creates a directory. Succeeds if it already exists.
    pub async fn make_directory(&self, path: &RemotePath) -> Result<(), ApiError> {
        self.put_directory(path, false).await
    }

    /// Creates a directory that must not exist yet.
    ///
    /// # Errors
    /// Returns `is_directory` if the directory exists, or `not_directory` if a file has the path.
    pub async fn make_new_directory(&self, path: &RemotePath) -> Result<(), ApiError> {
        self.put_directory(path, true).await
    }

    async fn put_directory(&self, path: &RemotePath, only_new: bool) -> Result<(), ApiError> {
        let key = self.idempotency_key();
        let route = routes::file(&path.as_directory());
        self.with_retries(|| async {
            let mut request = self.request(Method::PUT, &route).header(IDEMPOTENCY_KEY, &key);
            if only_new {
                request = request.header(IF_NONE_MATCH, "*");
            }
            self.send(request.header(CONTENT_LENGTH, "0").timeout(SMALL_TIMEOUT)).await.map(drop)
        })
        .await
    }

    /// Removes a file or directory, including its contents if `recursive`. Returns the number of removed
    /// entries if the server reports it.
    pub async fn remove(&self, path: &RemotePath, recursive: bool) -> Result<Option<u64>, ApiError> {
        let key = self.idempotency_key();
        let route = routes::removal(path, recursive);
        let body = self
            .with_retries(|| async {
                let request = self.request(Method::DELETE, &route).header(IDEMPOTENCY_KEY, &key);
                // The server responds to a recursive delete only after removing everything.
                let patience = self.inner.patience * if recursive { 30 } else { 1 };
                self.body(self.send(request.timeout(patience)).await?, ERROR_BYTES_MAX).await
            })
            .await?;
        let answer: Option<serde_json::Value> = serde_json::from_slice(&body).ok();
        Ok(answer.and_then(|answer| answer.get("removed")?.as_u64()))
    }

    /// Renames a file or directory. Returns whether an existing entry was replaced.
    pub async fn rename(&self, from: &RemotePath, to: &RemotePath, replace: bool) -> Result<bool, ApiError> {
        let wanted = serde_json::json!({ "from": from.as_str(), "to": to.as_str(), "replace": replace });
        let answer = self.change(Method::POST, routes::RENAME, Some(&wanted)).await?;
        Ok(answer.get("replaced").and_then(serde_json::Value::as_bool) == Some(true))
    }

    /// Returns the metadata of a file or directory.
    pub async fn stat(&self, path: &RemotePath) -> Result<Stat, ApiError> {
        let route = routes::file(path);
        self.with_retries(|| async {
            match self.send(self.request(Method::HEAD, &route).timeout(SMALL_TIMEOUT)).await {
                // A HEAD response has no body that could name the cause.
                Err(error @ ApiError::Refused { status: 503, .. }) => {
                    let cause = self.ready().await.err();
                    Err(cause.filter(|cause| cause.code() == error.code()).unwrap_or(error))
                }
                sent => Ok(stat_of(path, sent?.headers())),
            }
        })
        .await
    }

    /// Returns the tenant's usage in bytes and objects.
    pub async fn usage(&self) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, routes::USAGE).await
    }

    /// Checks that all roles are ready, without retrying. The error gives the reason if they are not.
    pub async fn ready(&self) -> Result<(), ApiError> {
        self.send(self.request(Method::GET, routes::READY).timeout(CONNECT_TIMEOUT)).await.map(drop)
    }

    /// Fetches another cluster process's metrics from its operations port, without retrying.
    pub async fn metrics_at(&self, operations: SocketAddr) -> Result<String, ApiError> {
        // The operations port needs no token, so do not send it.
        let request = self.inner.http.get(format!("http://{operations}{}", routes::METRICS));
        let response = self.send(request.timeout(CONNECT_TIMEOUT)).await?;
        let body = self.body(response, JSON_BYTES_MAX).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Fetches the gateway's `/metrics`, without retrying.
    pub async fn metrics(&self) -> Result<String, ApiError> {
        let response = self.send(self.request(Method::GET, routes::METRICS).timeout(SMALL_TIMEOUT)).await?;
        let body = self.body(response, JSON_BYTES_MAX).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

/// Configures the underlying HTTP client.
fn connecting(target: &Target) -> reqwest::ClientBuilder {
    let builder = reqwest::Client::builder()
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .tcp_keepalive(Duration::from_secs(15))
        .tcp_user_timeout(TCP_USER_TIMEOUT)
        .pool_idle_timeout(Duration::from_secs(20))
        // Following a redirect could leak the token.
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("hay/", env!("CARGO_PKG_VERSION")));
    // Proxy settings from the environment are not meant for loopback addresses.
    if target.servers.iter().all(|server| is_here(server)) { builder.no_proxy() } else { builder }
}

/// Returns the root cause of an error, because reqwest's own message is only "error sending request".
fn causes(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    if error.is_timeout() { "it took too long".to_owned() } else { cause.to_string() }
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

/// Parses the content hash from the `ETag` header.
pub(super) fn etag_of(headers: &HeaderMap) -> Option<ContentHash> {
    tag(headers, ETAG.as_str())
}

fn tag(headers: &HeaderMap, name: &str) -> Option<ContentHash> {
    let quoted = text(headers, name)?;
    quoted.trim().strip_prefix('"')?.strip_suffix('"')?.parse().ok()
}

fn stat_of(path: &RemotePath, headers: &HeaderMap) -> Stat {
    let directory = text(headers, TYPE) == Some("directory");
    let metadata: BTreeMap<String, String> = headers
        .iter()
        .filter_map(|(name, value)| {
            let name = name.as_str().strip_prefix(META_PREFIX)?;
            Some((name.to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
        })
        .collect();
    Stat {
        path: format!("/{}", path.as_str()),
        kind: if directory { EntryType::Directory } else { EntryType::File },
        size: text(headers, CONTENT_LENGTH.as_str()).and_then(|v| v.parse().ok()).filter(|_| !directory),
        etag: etag_of(headers).map(|hash| hash.to_string()),
        modified: text(headers, LAST_MODIFIED.as_str()).map(str::to_owned),
        content_type: text(headers, CONTENT_TYPE.as_str()).map(str::to_owned).filter(|_| !directory),
        metadata,
        link: text(headers, LINK).map(|place| percent_decode_str(place).decode_utf8_lossy().into_owned()),
        chunks: None,
    }
}
