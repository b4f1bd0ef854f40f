//! Requests with their retries. Every method may be repeated safely: reads change nothing, and writes carry an
//! `Idempotency-Key` that stays the same over the tries, so that a write whose answer was lost acts once.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::ContentHash;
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
use super::routes;
use super::servers::Servers;
use crate::config::{Target, is_here, is_plain};
use crate::remote::RemotePath;

/// Bytes of an error body that are looked at.
pub const ERROR_BYTES_MAX: usize = 64 << 10;
/// Bytes of a JSON answer: a page of 10,000 entries with the longest paths and attributes.
const JSON_BYTES_MAX: usize = 64 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Answers without a stream come within this time; a recursive delete works through a batch.
const SMALL_TIMEOUT: Duration = Duration::from_secs(120);
/// A whole body on its way may take as long as at this rate: what is slower, the server gives up itself.
const SENT_BYTES_PER_SECOND_MIN: u64 = 4 << 10;
/// How long sent bytes may stay unacknowledged before the connection counts as lost.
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
/// Asks for the tag that bytes have in chunks of 8 MiB, where the server keeps them in others …
const WANT_SENT_TAG: &str = "x-haystore-want-sent-etag";
/// … and says it.
const SENT_TAG: &str = "x-haystore-sent-etag";

/// A connection pool to one server, or to several that do the same, as one principal. Cheap to clone.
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
    /// How long a server that has a request may say nothing, and take nothing of a body that is there.
    patience: Duration,
    /// What limits all transfers together.
    bandwidth: Option<Arc<Bandwidth>>,
}

/// The bytes of a PUT.
pub enum PutBody {
    /// In memory: may be sent again.
    Whole(Bytes),
    /// As they come: the one who fills it decides whether there is another try.
    Pieces(PieceBody),
}

/// What a PUT left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// The content hash that the server computed of the bytes in the chunks that they were sent in. The file may have others, and another ETag.
    pub etag: Option<ContentHash>,
}

impl Stored {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self { etag: tag(headers, SENT_TAG).or_else(|| etag_of(headers)) }
    }
}

impl Client {
    /// A client of `target`. Opens no connection yet.
    ///
    /// # Errors
    /// When the TLS set-up of the machine is unusable.
    pub fn new(target: Target, random: SharedRandom) -> Result<Self, ApiError> {
        // ring is the one provider; that it is installed already is fine.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let http = match connecting(&target).build() {
            // A machine without certificates has no use for them where nothing is encrypted.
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
        let inner = Inner { http, target, servers, random, patience: SMALL_TIMEOUT, bandwidth: None };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The same, whose files come and go no faster than this.
    pub fn limited(self, bandwidth: Option<Arc<Bandwidth>>) -> Self {
        Self { inner: Arc::new(Inner { bandwidth, ..self.inner.as_ref().clone() }) }
    }

    /// The same with less patience.
    #[cfg(any(test, feature = "testing"))]
    pub fn with_patience(self, patience: Duration) -> Self {
        Self { inner: Arc::new(Inner { patience, ..self.inner.as_ref().clone() }) }
    }

    /// The address of the server that is asked.
    pub fn server(&self) -> &str {
        self.inner.servers.current()
    }

    /// Whom it talks to, and as whom.
    pub fn target(&self) -> &Target {
        &self.inner.target
    }

    /// Randomness for names and keys.
    pub fn random(&self) -> &SharedRandom {
        &self.inner.random
    }

    /// A request with the token on it.
    pub(super) fn request(&self, method: Method, route: &str) -> RequestBuilder {
        let token = format!("Bearer {}", self.inner.target.token.reveal());
        let mut value = http::HeaderValue::try_from(token).unwrap_or(http::HeaderValue::from_static(""));
        value.set_sensitive(true);
        self.inner.http.request(method, format!("{}{route}", self.server())).header(AUTHORIZATION, value)
    }

    /// Sends, and turns an error status into an error.
    pub(super) async fn send(&self, request: RequestBuilder) -> Result<Response, ApiError> {
        let (request, asked) = self.asked(request)?;
        let response = request.send().await.map_err(|error| self.lost(&asked, &error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        // 502 and 504 are what a proxy says of a server that is gone.
        if matches!(status.as_u16(), 502..=504) {
            self.inner.servers.leave(&asked);
        }
        let body = self.body(response, ERROR_BYTES_MAX).await.unwrap_or_default();
        Err(ApiError::from_body(status.as_u16(), &body))
    }

    /// Sends, and waits for the head of the answer only so long: the rest of it may be a large file.
    pub(super) async fn send_soon(&self, request: RequestBuilder) -> Result<Response, ApiError> {
        self.send_within(self.inner.patience, request).await
    }

    /// Sends what keeps the server busy for so long before it answers.
    pub(super) async fn send_and_wait(
        &self,
        request: RequestBuilder,
        busy: Duration,
    ) -> Result<Response, ApiError> {
        self.send_within(self.inner.patience + busy, request).await
    }

    /// Sends a body that is in memory, which may take its time.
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

    /// Bytes of a file have come: the next ones wait as long as they have to.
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

    /// A request, and whom it asks. By the time that it fails, others may have moved on to the next server, which is not to blame.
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

    /// The server that was asked can't be relied on: the next one is asked from now on.
    pub(super) fn broken(&self, asked: &Url, cause: String) -> ApiError {
        self.inner.servers.leave(asked);
        ApiError::Connection { server: asked.origin().ascii_serialization(), cause, reached: true }
    }

    /// The same where the connection to it broke, or there was none.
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

    /// Runs `once` until it succeeds, fails for good, or the tries are used up.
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

    /// Waits before try number `attempt`; says whether there is to be one.
    pub async fn pause(&self, error: &ApiError, attempt: u32) -> bool {
        if !error.is_transient() {
            return false;
        }
        match RETRIES.pause(attempt, self.inner.random.as_ref()) {
            Some(pause) => {
                tokio::time::sleep(pause).await;
                true
            }
            None => false,
        }
    }

    /// A new key under which a write acts once.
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

    /// An answer that is no text.
    pub(super) async fn bytes(&self, route: &str) -> Result<Vec<u8>, ApiError> {
        self.with_retries(|| async {
            let response = self.send(self.request(Method::GET, route).timeout(SMALL_TIMEOUT)).await?;
            self.body(response, JSON_BYTES_MAX).await
        })
        .await
    }

    /// Sends a change, which acts once however often it has to be sent.
    pub(super) async fn change(
        &self,
        method: Method,
        route: &str,
        body: Option<&serde_json::Value>,
    ) -> Result<serde_json::Value, ApiError> {
        self.change_and_wait(method, route, body, Duration::ZERO).await
    }

    /// The same for one that keeps the server busy for so long before it answers.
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

    /// One try of storing a file.
    ///
    /// # Errors
    /// What the server or the connection says; [`ApiError::is_transient`] tells whether to try again.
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

    /// One try of sending what a file is to hold.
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
            // An empty body goes without a length unless it is given one, and a server can't tell that from a
            // forgotten one.
            request = request.header(CONTENT_LENGTH, "0");
        }
        let patience = self.inner.patience;
        let response = match body {
            PutBody::Whole(bytes) => self.send_whole(request, bytes).await?,
            // No limit on the whole: as long as pieces go, it goes on.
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

    /// Makes a directory; one that is there is fine.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn make_directory(&self, path: &RemotePath) -> Result<(), ApiError> {
        self.put_directory(path, false).await
    }

    /// Makes a directory that is not there yet.
    ///
    /// # Errors
    /// `is_directory` (or `not_directory`, for a file) where something is there, and what the server or the connection
    /// says, after the retries.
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

    /// Removes a file or directory, with all that is in it if `recursive`. Says how many entries went, where the
    /// server tells.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn remove(&self, path: &RemotePath, recursive: bool) -> Result<Option<u64>, ApiError> {
        let key = self.idempotency_key();
        let route = routes::removal(path, recursive);
        let body = self
            .with_retries(|| async {
                let request = self.request(Method::DELETE, &route).header(IDEMPOTENCY_KEY, &key);
                // The answer to a recursive one comes when all is gone.
                let patience = self.inner.patience * if recursive { 30 } else { 1 };
                self.body(self.send(request.timeout(patience)).await?, ERROR_BYTES_MAX).await
            })
            .await?;
        let answer: Option<serde_json::Value> = serde_json::from_slice(&body).ok();
        Ok(answer.and_then(|answer| answer.get("removed")?.as_u64()))
    }

    /// Gives a file or directory another name. Says whether something was there, and is gone.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn rename(&self, from: &RemotePath, to: &RemotePath, replace: bool) -> Result<bool, ApiError> {
        let wanted = serde_json::json!({ "from": from.as_str(), "to": to.as_str(), "replace": replace });
        let answer = self.change(Method::POST, routes::RENAME, Some(&wanted)).await?;
        Ok(answer.get("replaced").and_then(serde_json::Value::as_bool) == Some(true))
    }

    /// What is at a path.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn stat(&self, path: &RemotePath) -> Result<Stat, ApiError> {
        let route = routes::file(path);
        self.with_retries(|| async {
            let response = self.send(self.request(Method::HEAD, &route).timeout(SMALL_TIMEOUT)).await?;
            Ok(stat_of(path, response.headers()))
        })
        .await
    }

    /// Bytes and objects of the tenant.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn usage(&self) -> Result<serde_json::Value, ApiError> {
        self.json(Method::GET, routes::USAGE).await
    }

    /// Whether every role can do its work, asked once. An error says why not.
    ///
    /// # Errors
    /// What the server or the connection says.
    pub async fn ready(&self) -> Result<(), ApiError> {
        self.send(self.request(Method::GET, routes::READY).timeout(CONNECT_TIMEOUT)).await.map(drop)
    }

    /// The figures of another process of the cluster, on its operations port.
    ///
    /// # Errors
    /// What the connection says.
    pub async fn metrics_at(&self, operations: SocketAddr) -> Result<String, ApiError> {
        // Without the token: it is nothing to a port that asks for none.
        let request = self.inner.http.get(format!("http://{operations}{}", routes::METRICS));
        let response = self.send(request.timeout(CONNECT_TIMEOUT)).await?;
        let body = self.body(response, JSON_BYTES_MAX).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// The figures of `/metrics`, asked once.
    ///
    /// # Errors
    /// What the server or the connection says.
    pub async fn metrics(&self) -> Result<String, ApiError> {
        let response = self.send(self.request(Method::GET, routes::METRICS).timeout(SMALL_TIMEOUT)).await?;
        let body = self.body(response, JSON_BYTES_MAX).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

/// How servers are reached.
fn connecting(target: &Target) -> reqwest::ClientBuilder {
    let builder = reqwest::Client::builder()
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .tcp_keepalive(Duration::from_secs(15))
        .tcp_user_timeout(TCP_USER_TIMEOUT)
        .pool_idle_timeout(Duration::from_secs(20))
        // A redirect would carry the token to wherever it points.
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("hay/", env!("CARGO_PKG_VERSION")));
    // The environment names proxies for what is outside.
    if target.servers.iter().all(|server| is_here(server)) { builder.no_proxy() } else { builder }
}

/// An error with its causes: reqwest's own text is "error sending request".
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

/// The content hash in an `ETag`.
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
