//! Signs and sends requests to one store. It follows no redirect, and decodes no `Content-Encoding`.

use std::iter::successors;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::random::SharedRandom;
use hay_s3::headers::put_text;
use hay_s3::key_file::KeyPair;
use hay_s3::signature::sign;
use hay_s3::xml::Element;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use sha2::{Digest, Sha256};
use tokio::time::{sleep, timeout};

use super::proxy;
use super::request::Resource;
use crate::error::{Error, Result, message_of};
use crate::limits::{CONNECT_TIMEOUT, DOCUMENT_BYTES_MAX, RESPONSE_HEADERS_MAX, RETRIES, STALL_TIMEOUT};
use crate::report::Event;

const PAYLOAD_HASH: &str = "x-amz-content-sha256";
/// Earlier retries are routine, as after an idle connection was closed.
const REPORTED_RETRY: u32 = 4;

pub(crate) type Body = BoxBody<Bytes, hyper::Error>;

fn body_of(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed()
}

pub(crate) fn empty_body() -> Body {
    body_of(Bytes::new())
}

/// What a migration gets from its process.
#[derive(Clone)]
pub struct Environment {
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub notify: Arc<dyn Fn(Event<'_>) + Send + Sync>,
}

impl Environment {
    /// Waits before the next attempt, or returns the error if there is to be none.
    pub(crate) async fn back_off(&self, error: Error, failures: &mut u32) -> Result<()> {
        if !error.is_transient() {
            return Err(error);
        }
        *failures += 1;
        let Some(pause) = RETRIES.pause(*failures, self.random.as_ref()) else {
            return Err(Error::RetriesExhausted(Box::new(error)));
        };
        if *failures == REPORTED_RETRY {
            (self.notify)(Event::Retrying(&error.to_string()));
        }
        sleep(pause).await;
        Ok(())
    }
}

/// The address of an S3 API that takes the bucket in the path.
#[derive(Debug, Clone)]
pub struct Endpoint {
    url: String,
    host: String,
    region: String,
    ca_file: Option<PathBuf>,
}

impl Endpoint {
    /// Returns `None` unless `url` is `http[s]://HOST[:PORT]`.
    pub fn parse(url: &str, region: &str, ca_file: Option<PathBuf>) -> Option<Self> {
        let uri: Uri = url.trim().to_ascii_lowercase().parse().ok()?;
        let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
        let host = uri.authority()?.to_string();
        let is_plain = !host.contains('@') && uri.path() == "/" && uri.query().is_none();
        is_plain.then(|| Self { url: format!("{scheme}://{host}"), host, region: region.to_owned(), ca_file })
    }

    pub fn url(&self) -> &str {
        &self.url
    }
}

pub(super) struct Transport {
    /// The store's role and URL, for errors.
    store: String,
    endpoint: Endpoint,
    key: KeyPair,
    client: Client<HttpsConnector<HttpConnector>, Body>,
    environment: Environment,
    /// Until the store has answered, a failure to connect is probably a wrong URL, and is not retried.
    has_answered: AtomicBool,
    /// The store is known to be Haystore, so each of its responses has a request ID.
    is_haystore: bool,
}

impl Transport {
    pub fn new(role: &str, endpoint: Endpoint, key: KeyPair, environment: Environment) -> Result<Self> {
        let tls = hay_tls::client_config(endpoint.ca_file.as_deref())
            .map_err(|error| Error::Usage(error.to_string()))?;
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let client = Client::builder(TokioExecutor::new())
            .http1_max_headers(RESPONSE_HEADERS_MAX)
            .build(HttpsConnector::from((connector, tls)));
        let store = format!("the {role} {}", endpoint.url);
        Ok(Self {
            store,
            endpoint,
            key,
            client,
            environment,
            has_answered: AtomicBool::new(false),
            is_haystore: false,
        })
    }

    /// Retries even the first request, because another client has reached the store and found it to be Haystore.
    pub fn known_reachable(self) -> Self {
        Self { has_answered: AtomicBool::new(true), is_haystore: true, ..self }
    }

    /// Sends a request that can be repeated safely, and reads its response.
    pub async fn call(
        &self,
        method: Method,
        resource: &Resource,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        let mut failures = 0;
        loop {
            match self.call_once(method.clone(), resource, headers.clone(), body.clone()).await {
                Err(error) if self.has_answered.load(Ordering::Relaxed) => {
                    self.environment.back_off(error, &mut failures).await?;
                }
                result => return result,
            }
        }
    }

    pub async fn call_once(
        &self,
        method: Method,
        resource: &Resource,
        mut headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        put_text(&mut headers, PAYLOAD_HASH, &hex::encode(Sha256::digest(&body)));
        let is_post = method == Method::POST;
        if is_post || method == Method::PUT {
            headers.insert("content-length", body.len().into());
        }
        let is_head = method == Method::HEAD;
        let sent = self.send(method, resource, headers, body_of(body)).await;
        if is_head && matches!(sent, Err(Error::Unreachable { .. })) {
            // Without a request ID, only the body shows that an error is the store's.
            self.send(Method::GET, resource, HeaderMap::new(), empty_body()).await?;
        }
        let (head, body) = sent?.into_parts();
        let body = self.read(body).await?;
        // A slow completion sends its status before it knows the outcome.
        if is_post && Element::parse(&body, "Error").is_ok() {
            return Err(self.refusal(StatusCode::INTERNAL_SERVER_ERROR, &body));
        }
        Ok(Response::from_parts(head, body))
    }

    /// Makes one attempt, and returns a successful response with its body unread.
    pub async fn send(
        &self,
        method: Method,
        resource: &Resource,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Response<Incoming>> {
        let is_put = method == Method::PUT;
        let has_progressed = Arc::new(AtomicBool::new(false));
        let progress = Arc::clone(&has_progressed);
        let body = body.map_frame(move |frame| {
            progress.store(true, Ordering::Relaxed);
            frame
        });
        let request = Request::from_parts(self.signed_head(method, resource, headers)?, body.boxed());
        let mut pending = pin!(self.client.request(request));
        let response = loop {
            match timeout(STALL_TIMEOUT, &mut pending).await {
                Ok(Ok(response)) => break response,
                Ok(Err(error)) if error.is_connect() => {
                    return Err(Error::Unreachable { store: self.store.clone(), cause: root_cause(&error) });
                }
                Ok(Err(error)) if is_from_body(&error) => {
                    return Err(Error::Interrupted {
                        store: "the source".to_owned(),
                        cause: root_cause(&error),
                    });
                }
                Ok(Err(error)) if is_put => {
                    let advice =
                        "a proxy may limit requests (nginx: client_max_body_size; Traefik: readTimeout)";
                    let cause = format!("{}; {advice}", root_cause(&error));
                    return Err(Error::Interrupted { store: self.store.clone(), cause });
                }
                Ok(Err(error)) => return Err(self.interrupted(&error)),
                Err(_) if has_progressed.swap(false, Ordering::Relaxed) => {}
                Err(elapsed) => return Err(self.interrupted(&elapsed)),
            }
        };
        let status = response.status();
        let has_request_id = proxy::has_request_id(response.headers());
        if status.is_success() {
            if !has_request_id && (self.is_haystore || proxy::is_web_page(response.headers())) {
                return Err(self.foreign(status));
            }
            self.has_answered.store(true, Ordering::Relaxed);
            return Ok(response);
        }
        let body = self.read(response.into_body()).await?;
        if !has_request_id && error_field(&body, "Code").is_none() && proxy::is_misleading(status) {
            return Err(self.foreign(status));
        }
        self.has_answered.store(true, Ordering::Relaxed);
        Err(self.refusal(status, &body))
    }

    fn signed_head(
        &self,
        method: Method,
        resource: &Resource,
        headers: HeaderMap,
    ) -> Result<http::request::Parts> {
        let request =
            Request::builder().method(method).uri(format!("{}{resource}", self.endpoint.url)).body(());
        let (mut head, ()) = request.map_err(|error| Error::NotCopyable(error.to_string()))?.into_parts();
        head.headers = headers;
        put_text(&mut head.headers, "host", &self.endpoint.host);
        if !head.headers.contains_key(PAYLOAD_HASH) {
            put_text(&mut head.headers, PAYLOAD_HASH, "UNSIGNED-PAYLOAD");
        }
        sign(&mut head, &self.key, &self.endpoint.region, self.environment.clock.wall_ms()).map_err(
            |failure| {
                Error::Usage(format!("cannot sign requests to {}: {}", self.store, message_of(&failure)))
            },
        )?;
        Ok(head)
    }

    pub async fn next_piece(&self, body: &mut Incoming) -> Result<Option<Bytes>> {
        let frame = timeout(STALL_TIMEOUT, body.frame()).await.map_err(|error| self.interrupted(&error))?;
        let frame = frame.transpose().map_err(|error| self.interrupted(&error))?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    async fn read(&self, mut body: Incoming) -> Result<Bytes> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.next_piece(&mut body).await? {
            if bytes.len() + piece.len() > DOCUMENT_BYTES_MAX {
                return Err(Error::InvalidResponse(format!(
                    "{} sent more than {DOCUMENT_BYTES_MAX} bytes",
                    self.store
                )));
            }
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes.into())
    }

    fn interrupted(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        Error::Interrupted { store: self.store.clone(), cause: root_cause(error) }
    }

    fn foreign(&self, status: StatusCode) -> Error {
        let advice = proxy::advice(status);
        let cause = format!("status {} came from a proxy or another server; {advice}", status.as_u16());
        Error::Unreachable { store: self.store.clone(), cause }
    }

    fn refusal(&self, status: StatusCode, body: &[u8]) -> Error {
        let field = |name| error_field(body, name);
        let code = field("Code");
        let message = field("Detail").or_else(|| field("Message"));
        // The store's own errors lack a body after HEAD.
        let fallback = if proxy::is_misleading(status) { "it gave no reason" } else { proxy::advice(status) };
        Error::Response {
            store: self.store.clone(),
            status: status.as_u16(),
            code: format!("{:.100}", code.as_deref().or(status.canonical_reason()).unwrap_or_default()),
            message: format!("{:.500}", message.as_deref().unwrap_or(fallback)),
        }
    }
}

/// Reads a field of an S3 error. MinIO's administration API has the same fields in JSON.
fn error_field(body: &[u8], name: &str) -> Option<String> {
    let xml = Element::parse(body, "Error").unwrap_or_default();
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    xml.text_of(name).ok().flatten().or_else(|| json.get(name)?.as_str()).map(str::to_owned)
}

/// Whether the request's own body has failed. Only a body that is streamed from the source can.
fn is_from_body(error: &dyn std::error::Error) -> bool {
    error.source().and_then(|cause| cause.downcast_ref()).is_some_and(hyper::Error::is_user)
}

fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    successors(Some(error), |&error| error.source()).last().unwrap_or(error).to_string()
}
