//! Sends requests and retries transient failures. Retries are safe because reads change nothing, and writes
//! carry the same `Idempotency-Key` on every attempt, so they apply once even if a response is lost.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hay_api as api;
use hay_common::limits::UPLOAD_PIECE_BYTES_MIN;
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http_body_util::Full;
use parking_lot::RwLock;
use reqwest::{RequestBuilder, Response, Url};
use serde::de::DeserializeOwned;

use super::bandwidth::{Bandwidth, ThrottledBody};
use super::error::ApiError;
use super::pools::{CONNECT_TIMEOUT, Pools, root_cause};
use super::proxy::{Foreign, LIMITS_ADVICE, is_from_gateway, older_gateway};
use super::retries::RetryReporter;
use super::routes::{RawRoute, Route, route};
use super::servers::Servers;
use super::sso::Renewer;
use super::tls;
use super::write_options::WriteOptions;
use crate::config::{Target, Token};
use crate::limits::{ERROR_BYTES_MAX, JSON_BYTES_MAX};

/// Timeout for non-streaming responses. Allows for one batch of a recursive delete.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for sending an in-memory body assumes this rate. The server itself rejects slower uploads.
pub(super) const SEND_BYTES_PER_SECOND_MIN: u64 = 4 << 10;
const RETRIES: RetryPolicy = RetryPolicy {
    attempts_max: 6,
    initial_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(3),
};

pub(super) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// A connection pool to one or more equivalent gateways, authenticated as one principal. Cheap to clone.
///
/// Methods retry transient failures unless their documentation says otherwise.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Clone)]
struct Inner {
    pools: Arc<Pools>,
    target: Target,
    servers: Arc<Servers>,
    token: Arc<RwLock<Token>>,
    /// If set, its token replaces `token`.
    renewer: Option<Arc<Renewer>>,
    random: SharedRandom,
    /// How long a server may neither respond nor accept body data before the request fails.
    stall_timeout: Duration,
    /// Rate limit shared by all transfers.
    bandwidth: Option<Arc<Bandwidth>>,
    retries: Option<Arc<RetryReporter>>,
    reads_ciphertext: bool,
    write_options: WriteOptions,
    upload_bytes_max: Arc<AtomicU64>,
}

impl Client {
    /// Creates a client for `target` without connecting.
    ///
    /// # Errors
    /// Fails if the CA file is unusable.
    pub fn new(target: Target, random: SharedRandom) -> Result<Self, ApiError> {
        let servers = Arc::new(Servers::new(target.servers.clone()));
        let inner = Inner {
            pools: Arc::new(Pools::new(&target)?),
            token: Arc::new(RwLock::new(target.token.clone())),
            target,
            servers,
            random,
            stall_timeout: RESPONSE_TIMEOUT,
            bandwidth: None,
            retries: None,
            renewer: None,
            reads_ciphertext: false,
            write_options: WriteOptions::default(),
            upload_bytes_max: Arc::new(AtomicU64::new(u64::MAX)),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Applies a rate limit to this client's uploads and downloads.
    pub fn with_bandwidth(self, bandwidth: Option<Arc<Bandwidth>>) -> Self {
        Self { inner: Arc::new(Inner { bandwidth, ..self.inner.as_ref().clone() }) }
    }

    /// Makes downloads deliver the ciphertext of an object that S3 stored with SSE-C, instead of failing.
    pub fn with_ciphertext(self, reads_ciphertext: bool) -> Self {
        Self { inner: Arc::new(Inner { reads_ciphertext, ..self.inner.as_ref().clone() }) }
    }

    /// Returns a client whose writes have these options.
    pub fn with_write_options(&self, write_options: WriteOptions) -> Self {
        Self { inner: Arc::new(Inner { write_options, ..self.inner.as_ref().clone() }) }
    }

    pub(super) fn reads_ciphertext(&self) -> bool {
        self.inner.reads_ciphertext
    }

    /// Calls `report` with the cause when a request is first retried.
    pub fn with_retry_reporter(self, report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        let retries = Some(Arc::new(RetryReporter::new(report)));
        Self { inner: Arc::new(Inner { retries, ..self.inner.as_ref().clone() }) }
    }

    /// Whether this client limits the rate of its transfers.
    pub fn has_bandwidth_limit(&self) -> bool {
        self.inner.bandwidth.is_some()
    }

    /// The size that callers should keep an upload's requests to. The client itself does not enforce it.
    pub fn upload_bytes_max(&self) -> u64 {
        self.inner.upload_bytes_max.load(Ordering::Relaxed)
    }

    /// Reports that an upload is repeated in requests of `bytes` after `cause`. Unless the cause may have been an
    /// outage, this also lowers [`Client::upload_bytes_max`] for all clones.
    pub fn note_smaller_uploads(&self, bytes: u64, cause: &ApiError) {
        if let Some(retries) = &self.inner.retries {
            retries.report(cause);
        }
        if !cause.is_transient() {
            self.inner.upload_bytes_max.fetch_min(bytes, Ordering::Relaxed);
        }
    }

    /// Overrides the timeout for an unresponsive server.
    #[cfg(any(test, feature = "testing"))]
    pub fn with_stall_timeout(self, stall_timeout: Duration) -> Self {
        Self { inner: Arc::new(Inner { stall_timeout, ..self.inner.as_ref().clone() }) }
    }

    /// The URL of the gateway currently in use.
    pub fn server(&self) -> &str {
        self.inner.servers.current()
    }

    /// Replaces the token of this client and all its clones, starting with the next attempt of any request.
    pub fn set_token(&self, token: Token) {
        *self.inner.token.write() = token;
    }

    pub(super) fn with_renewer(self, renewer: Renewer) -> Self {
        Self { inner: Arc::new(Inner { renewer: Some(Arc::new(renewer)), ..self.inner.as_ref().clone() }) }
    }

    /// Returns a client with the same connections and another token.
    pub(super) fn acting_as(&self, token: Token) -> Self {
        let token = Arc::new(RwLock::new(token));
        Self { inner: Arc::new(Inner { token, renewer: None, ..self.inner.as_ref().clone() }) }
    }

    /// The servers and token with which the client was created.
    pub fn target(&self) -> &Target {
        &self.inner.target
    }

    /// The random source for generating ids and idempotency keys.
    pub fn random(&self) -> &SharedRandom {
        &self.inner.random
    }

    /// How long a server may neither respond nor accept body data before the request fails.
    pub(super) fn stall_timeout(&self) -> Duration {
        self.inner.stall_timeout
    }

    pub(super) fn bandwidth(&self) -> Option<&Arc<Bandwidth>> {
        self.inner.bandwidth.as_ref()
    }

    /// Builds a request with the bearer token and the route's JSON body.
    pub(super) fn request(&self, route: &RawRoute) -> RequestBuilder {
        let value = bearer(&self.inner.token.read());
        let mut request =
            self.inner.pools.general.request(route.method.clone(), format!("{}{route}", self.server()));
        if !route.json.is_empty() {
            request = request.header(CONTENT_TYPE, "application/json").body(route.json.clone());
        }
        self.inner.write_options.add_to(request).header(AUTHORIZATION, value)
    }

    /// Sends a request once. Returns only a gateway's successful response.
    pub(super) async fn send(&self, request: RequestBuilder) -> Result<Response, ApiError> {
        let request = match &self.inner.renewer {
            Some(renewer) => {
                let value = bearer(&Arc::clone(renewer).token().await?);
                request.headers([(AUTHORIZATION, value)].into_iter().collect())
            }
            None => request,
        };
        let request = self.build(request)?;
        let url = request.url().clone();
        // No upload can use smaller requests than this. A streamed body is assumed to be large.
        let is_upload = request
            .body()
            .is_some_and(|body| body.as_bytes().is_none_or(|bytes| bytes.len() >= UPLOAD_PIECE_BYTES_MIN));
        let pool = self.inner.pools.for_request(&self.inner.target, &request);
        let response =
            pool.execute(request).await.map_err(|error| match self.transport_error(&url, &error) {
                // A proxy that refuses a body may close the connection before its response can be read.
                ApiError::Connection { server, cause, reached: true } if is_upload => {
                    ApiError::Connection { server, cause: format!("{cause}; {LIMITS_ADVICE}"), reached: true }
                }
                other => other,
            })?;
        if tls::requires_https(&response) {
            return Err(self.tls_error(&url, tls::USE_HTTPS.into()));
        }
        let status = response.status().as_u16();
        if !is_from_gateway(response.headers()) {
            return Err(self.foreign_error(&Foreign {
                url: &url,
                status,
                headers: response.headers(),
                is_upload,
            }));
        }
        self.inner.servers.accept(&url);
        if let Some(cause) = older_gateway(response.headers()) {
            // As in an outage, another gateway may work, and mounts and mirrors continue after the upgrade.
            return Err(self.connection_error(&url, cause));
        }
        if response.status().is_success() {
            return Ok(response);
        }
        if matches!(status, 502..=504) {
            self.inner.servers.fail_over(&url);
        }
        let body = self.body(response, ERROR_BYTES_MAX).await.unwrap_or_default();
        let error = ApiError::from_body(status, &body);
        if error.is_proxy_not_found() {
            return Err(self.foreign_error(&Foreign {
                url: &url,
                status,
                headers: &http::HeaderMap::new(),
                is_upload,
            }));
        }
        Err(error)
    }

    /// Returns the error for a response that is not a gateway's, and fails over if another server may work.
    fn foreign_error(&self, response: &Foreign<'_>) -> ApiError {
        let error = response.error();
        if let ApiError::Tls { cause, .. } = error {
            return self.tls_error(response.url, cause);
        }
        self.inner.servers.accept(response.url);
        if error.is_transient() {
            self.inner.servers.fail_over(response.url);
        }
        error
    }

    /// Sends a request with a timeout on the response headers only, since the body may be a large file.
    pub(super) async fn send_streaming(&self, request: RequestBuilder) -> Result<Response, ApiError> {
        self.send_within(self.inner.stall_timeout, request).await
    }

    /// Sends a request, extending the timeout by `processing_time`, the time the server is expected to need.
    pub(super) async fn send_slow(
        &self,
        request: RequestBuilder,
        processing_time: Duration,
    ) -> Result<Response, ApiError> {
        self.send_within(self.inner.stall_timeout + processing_time, request).await
    }

    /// Sends an in-memory body, extending the timeout in proportion to its size.
    pub(super) async fn send_buffered(
        &self,
        request: RequestBuilder,
        bytes: Bytes,
    ) -> Result<Response, ApiError> {
        let send_time = Duration::from_secs(bytes.len() as u64 / SEND_BYTES_PER_SECOND_MIN);
        let body = match &self.inner.bandwidth {
            Some(bandwidth) if !bytes.is_empty() => {
                reqwest::Body::wrap(ThrottledBody::new(Full::new(bytes), bandwidth.clone()))
            }
            _ => bytes.into(),
        };
        self.send_within(self.inner.stall_timeout + send_time, request.body(body)).await
    }

    /// Accounts for downloaded bytes, sleeping as the rate limit requires.
    pub(super) async fn throttle_download(&self, bytes: usize) {
        if let Some(bandwidth) = &self.inner.bandwidth {
            bandwidth.throttle(bytes).await;
        }
    }

    async fn send_within(&self, limit: Duration, request: RequestBuilder) -> Result<Response, ApiError> {
        let (request, url) = self.with_url(request)?;
        let sent = tokio::time::timeout(limit, self.send(request)).await;
        sent.unwrap_or_else(|_| Err(self.timeout_error(&url)))
    }

    /// Returns the request together with its URL, so that a failure is attributed to the right server. Other
    /// requests may have failed over by then. The request moves to the pool that suits its body.
    pub(super) fn with_url(&self, request: RequestBuilder) -> Result<(RequestBuilder, Url), ApiError> {
        let request = self.build(request)?;
        let url = request.url().clone();
        let pool = self.inner.pools.for_request(&self.inner.target, &request);
        Ok((RequestBuilder::from_parts(pool.clone(), request), url))
    }

    fn build(&self, request: RequestBuilder) -> Result<reqwest::Request, ApiError> {
        request.build().map_err(|error| ApiError::Connection {
            server: self.server().to_owned(),
            cause: root_cause(&error),
            reached: false,
        })
    }

    pub(super) fn timeout_error(&self, url: &Url) -> ApiError {
        self.connection_error(url, "no response before the timeout".into())
    }

    /// Fails over from the server at `url` and returns a connection error with `cause`.
    pub(super) fn connection_error(&self, url: &Url, cause: String) -> ApiError {
        self.inner.servers.fail_over(url);
        ApiError::Connection { server: url.origin().ascii_serialization(), cause, reached: true }
    }

    /// Like `connection_error`, for a connection that broke or could not be established.
    pub(super) fn transport_error(&self, url: &Url, error: &reqwest::Error) -> ApiError {
        if let Some(cause) = tls::handshake_failure(error) {
            return self.tls_error(url, cause);
        }
        self.inner.servers.fail_over(url);
        let server = url.origin().ascii_serialization();
        ApiError::Connection { server, cause: root_cause(error), reached: !error.is_connect() }
    }

    /// Returns the error for a refused scheme or certificate. It is transient while another server may work.
    fn tls_error(&self, url: &Url, cause: String) -> ApiError {
        let server = url.origin().ascii_serialization();
        if self.inner.servers.refuse(url) {
            ApiError::Connection { server, cause, reached: false }
        } else {
            ApiError::Tls { server, cause }
        }
    }

    pub(super) async fn body(&self, mut response: Response, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
        let (mut body, url) = (Vec::new(), response.url().clone());
        while let Some(piece) = response.chunk().await.map_err(|error| self.transport_error(&url, &error))? {
            if body.len() + piece.len() > bytes_max {
                return Err(ApiError::InvalidResponse {
                    request: self.server().to_owned(),
                    cause: format!("a body of more than {bytes_max} bytes"),
                });
            }
            body.extend_from_slice(&piece);
        }
        Ok(body)
    }

    /// Calls `attempt_request` until it succeeds, fails permanently or runs out of attempts.
    pub async fn with_retries<T, F>(&self, mut attempt_request: impl FnMut() -> F) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let mut attempt = 0;
        loop {
            let error = match attempt_request().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            attempt += 1;
            if !self.back_off(&error, attempt).await {
                return Err(error);
            }
        }
    }

    /// Backs off before retry number `attempt`. Returns `false` if the request should not be retried.
    pub async fn back_off(&self, error: &ApiError, attempt: u32) -> bool {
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

    /// Generates a random idempotency key, unless [`WriteOptions::idempotency_key`] fixes it.
    pub fn idempotency_key(&self) -> String {
        self.inner
            .write_options
            .idempotency_key
            .clone()
            .unwrap_or_else(|| format!("{:032x}", self.inner.random.u128()))
    }

    /// Sends a request that is safe to repeat, such as a read, and returns its reply.
    pub async fn call<R: DeserializeOwned>(&self, route: Route<(), R>) -> Result<R, ApiError> {
        parse_json(&route, &self.bytes(&route).await?)
    }

    /// Like [`Client::call`], with an idempotency key, so that a write applies once despite retries.
    pub async fn mutate<R: DeserializeOwned>(&self, route: Route<(), R>) -> Result<R, ApiError> {
        parse_json(&route, &self.send_mutation(&route).await?)
    }

    /// Like [`Client::call`], without retrying.
    pub async fn call_once<R: DeserializeOwned>(&self, route: Route<(), R>) -> Result<R, ApiError> {
        parse_json(&route, &self.bytes_once(&route).await?)
    }

    /// Like [`Client::call`], and returns the response's body unparsed.
    pub(super) async fn bytes(&self, route: &RawRoute) -> Result<Vec<u8>, ApiError> {
        self.with_retries(|| self.bytes_once(route)).await
    }

    async fn bytes_once(&self, route: &RawRoute) -> Result<Vec<u8>, ApiError> {
        let response = self.send(self.request(route).timeout(RESPONSE_TIMEOUT)).await?;
        self.body(response, JSON_BYTES_MAX).await
    }

    async fn send_mutation(&self, route: &RawRoute) -> Result<Vec<u8>, ApiError> {
        let key = self.idempotency_key();
        let timeout = self.inner.stall_timeout + route.processing_time;
        self.with_retries(|| async {
            let request = self.request(route).header(IDEMPOTENCY_KEY, &key);
            self.body(self.send(request.timeout(timeout)).await?, JSON_BYTES_MAX).await
        })
        .await
    }

    /// Checks that all roles are ready, without retrying. The error gives the reason if they are not.
    pub async fn ready(&self) -> Result<(), ApiError> {
        self.send(self.request(&route(&api::GET_READINESS)).timeout(CONNECT_TIMEOUT)).await.map(drop)
    }

    /// Fetches another cluster process's metrics from its operations port (health and metrics), without
    /// retrying.
    pub async fn metrics_at(&self, operations: SocketAddr) -> Result<String, ApiError> {
        // The operations port needs no token, and is not a gateway's API.
        let request =
            self.inner.pools.general.get(format!("http://{operations}{}", api::GET_METRICS.definition.path));
        let (request, url) = self.with_url(request.timeout(CONNECT_TIMEOUT))?;
        let response = request.send().await.map_err(|error| self.transport_error(&url, &error))?;
        if !response.status().is_success() {
            return Err(ApiError::from_body(response.status().as_u16(), b""));
        }
        let body = self.body(response, JSON_BYTES_MAX).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Fetches the gateway's `/metrics`, without retrying.
    pub async fn metrics(&self) -> Result<String, ApiError> {
        let body = self.bytes_once(&route(&api::GET_METRICS)).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

fn bearer(token: &Token) -> http::HeaderValue {
    let text = format!("Bearer {}", token.reveal());
    let mut value = http::HeaderValue::try_from(text).unwrap_or(http::HeaderValue::from_static(""));
    value.set_sensitive(true);
    value
}

/// Parses a reply. A type without data, such as `()`, accepts any.
pub(super) fn parse_json<T: DeserializeOwned>(route: &RawRoute, json: &[u8]) -> Result<T, ApiError> {
    let json = if size_of::<T>() == 0 { b"null" } else { json };
    serde_json::from_slice(json)
        .map_err(|error| ApiError::InvalidResponse { request: route.to_string(), cause: error.to_string() })
}
