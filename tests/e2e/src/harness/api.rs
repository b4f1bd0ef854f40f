//! A well-behaved client of the HTTP API.

use std::sync::Once;
use std::time::Duration;

use bytes::Bytes;
use reqwest::header::{CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Body, Method};
use serde_json::Value;

/// Timeout of a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);
/// How long an idle connection is reused. Well below HTTP_IDLE_TIMEOUT (one minute), since a busy test may
/// not notice that the server has closed it.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// A client with or without a token.
#[derive(Clone)]
pub struct Api {
    client: reqwest::Client,
    base: String,
    token: Option<String>,
}

/// A fully buffered response.
#[derive(Debug, Clone)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|v| v.to_str().ok())
    }

    pub fn etag(&self) -> String {
        self.header("etag").unwrap_or_else(|| panic!("no ETag in {:?}", self.headers)).to_owned()
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("invalid JSON ({e}): {:?}", self.text()))
    }

    /// The code of a JSON error, or a description of the body if it is not one.
    pub fn error_code(&self) -> String {
        serde_json::from_slice::<Value>(&self.body)
            .ok()
            .and_then(|v| v["error"]["code"].as_str().map(str::to_owned))
            .unwrap_or_else(|| {
                format!("not a JSON error: {:?}", self.text().chars().take(200).collect::<String>())
            })
    }

    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Asserts that the request succeeded.
    #[track_caller]
    pub fn ok(self) -> Self {
        assert!(self.is_success(), "status {}: {}", self.status, self.error_code());
        self
    }

    /// Asserts that the response has this status and error code.
    #[track_caller]
    pub fn refused(&self, status: u16, code: &str) {
        assert_eq!((self.status, self.error_code().as_str()), (status, code), "{}", self.text());
    }
}

fn builder() -> reqwest::ClientBuilder {
    // Parsing the system's root certificates would take longer than most requests.
    let builder = reqwest::Client::builder().tls_certs_only([]);
    builder.no_proxy().timeout(REQUEST_TIMEOUT).pool_idle_timeout(POOL_IDLE_TIMEOUT)
}

impl Api {
    pub fn new(base: &str, token: Option<&str>) -> Self {
        static PROVIDER: Once = Once::new();
        PROVIDER.call_once(|| {
            // Another test may already have installed the same provider.
            hay_tls::install_provider();
        });
        let client = builder().build().unwrap();
        Self { client, base: base.to_owned(), token: token.map(str::to_owned) }
    }

    /// Returns a client that uses a single HTTP/2 connection.
    pub fn over_http2(&self) -> Self {
        Self { client: builder().http2_prior_knowledge().build().unwrap(), ..self.clone() }
    }

    /// Returns a client of the same server with another token, or none.
    pub fn with_token(&self, token: Option<&str>) -> Self {
        Self { token: token.map(str::to_owned), ..self.clone() }
    }

    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Sends any request. `path` starts with a slash and is already percent-encoded.
    pub async fn try_send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> reqwest::Result<Response> {
        let mut all = HeaderMap::new();
        for (name, value) in headers {
            all.append(
                HeaderName::from_bytes(name.as_bytes()).unwrap(),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            );
        }
        let body = body.into();
        if method == Method::PUT && body.as_bytes().is_some_and(<[u8]>::is_empty) {
            // reqwest sends no length for an empty body, which the server could not distinguish from a
            // forgotten body.
            all.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        let mut request = self.client.request(method, format!("{}{path}", self.base)).headers(all).body(body);
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        let response = request.send().await?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        Ok(Response { status, headers, body: response.bytes().await? })
    }

    /// Like [`Api::try_send`], but panics if there is no response.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<Body>,
    ) -> Response {
        self.try_send(method.clone(), path, headers, body)
            .await
            .unwrap_or_else(|e| panic!("{method} {path}: no response: {e:?}"))
    }

    /// The URL path of a stored file.
    fn file(path: &str) -> String {
        format!("/api/nfs/files/{}", encode_path(path))
    }

    pub async fn put(&self, path: &str, body: impl Into<Body>) -> Response {
        self.put_with(path, &[], body).await
    }

    pub async fn put_with(&self, path: &str, headers: &[(&str, &str)], body: impl Into<Body>) -> Response {
        self.send(Method::PUT, &Self::file(path), headers, body).await
    }

    pub async fn try_put(&self, path: &str, body: impl Into<Body>) -> reqwest::Result<Response> {
        self.try_send(Method::PUT, &Self::file(path), &[], body).await
    }

    pub async fn get(&self, path: &str) -> Response {
        self.get_with(path, &[]).await
    }

    pub async fn get_with(&self, path: &str, headers: &[(&str, &str)]) -> Response {
        self.send(Method::GET, &Self::file(path), headers, "").await
    }

    pub async fn try_get(&self, path: &str) -> reqwest::Result<Response> {
        self.try_send(Method::GET, &Self::file(path), &[], "").await
    }

    pub async fn head(&self, path: &str) -> Response {
        self.send(Method::HEAD, &Self::file(path), &[], "").await
    }

    pub async fn head_with(&self, path: &str, headers: &[(&str, &str)]) -> Response {
        self.send(Method::HEAD, &Self::file(path), headers, "").await
    }

    pub async fn delete(&self, path: &str) -> Response {
        self.delete_with(path, &[]).await
    }

    pub async fn delete_with(&self, path: &str, headers: &[(&str, &str)]) -> Response {
        self.send(Method::DELETE, &Self::file(path), headers, "").await
    }

    pub async fn try_delete(&self, path: &str) -> reqwest::Result<Response> {
        self.try_send(Method::DELETE, &Self::file(path), &[], "").await
    }

    /// Starts a GET with a streamed body, for files too large to hold in memory.
    pub async fn get_streaming(&self, path: &str) -> reqwest::Result<reqwest::Response> {
        let mut request = self.client.get(format!("{}{}", self.base, Self::file(path)));
        if let Some(token) = &self.token {
            request = request.bearer_auth(token);
        }
        request.send().await
    }

    /// Fetches one page of a listing. `query` has no leading question mark.
    pub async fn list_page(&self, dir: &str, query: &str) -> Response {
        let path = format!("/api/nfs/list/{}?{query}", encode_path(dir));
        self.send(Method::GET, path.trim_end_matches('?'), &[], "").await
    }

    /// Fetches all pages of a listing, as (path, type) pairs.
    pub async fn list_all(&self, dir: &str, recursive: bool, limit: usize) -> Vec<(String, String)> {
        let mut all = Vec::new();
        let mut after = String::new();
        loop {
            let query = format!("recursive={recursive}&limit={limit}{after}");
            let page = self.list_page(dir, &query).await.ok().json();
            let entries = page["entries"].as_array().expect("entries is a list").clone();
            assert!(entries.len() <= limit, "a page of {} with limit={limit}", entries.len());
            for entry in &entries {
                all.push((string_field(entry, "path"), string_field(entry, "type")));
            }
            match page["next"].as_str() {
                Some(next) => after = format!("&after={}", encode_component(next)),
                None => return all,
            }
            assert!(all.len() < 1_000_000, "the listing of {dir:?} never ends");
        }
    }

    /// Fetches `/api/nfs/cluster/status`.
    pub async fn status(&self) -> Value {
        self.send(Method::GET, "/api/nfs/cluster/status", &[], "").await.ok().json()
    }
}

fn string_field(entry: &Value, field: &str) -> String {
    entry[field].as_str().unwrap_or_else(|| panic!("no {field} in {entry}")).to_owned()
}

/// Percent-encodes everything but unreserved characters and slashes.
pub fn encode_path(path: &str) -> String {
    path.split('/').map(encode_component).collect::<Vec<_>>().join("/")
}

fn encode_component(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => out.push(char::from(byte)),
            other => out.push_str(&format!("%{other:02X}")),
        }
    }
    out
}
