//! The HTTP client below object_store.
//!
//! The library's own client cannot bypass a proxy for loopback, and it copies response bodies into errors.
//! This one reduces every failure to a [`Cause`] before the library can format or log it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::StreamExt;
use futures::future::BoxFuture;
use hay_common::address::is_loopback;
use http::{HeaderValue, Method};
use http_body_util::BodyExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use reqwest::{Client, Url, redirect};

use crate::config::{CredentialSource, Provider};
use crate::error::{Cause, Refusal, root_cause};
use crate::limits::{CONNECT_TIMEOUT, ERROR_BODY_BYTES_MAX, ERROR_CODE_BYTES_MAX, IDLE_CONNECTION_TIMEOUT};

#[derive(Debug, Clone)]
pub(crate) struct Transport {
    endpoint: Url,
    client: Client,
    provider: Provider,
    credentials: CredentialSource,
}

impl Transport {
    pub fn new(endpoint: &Url, provider: Provider, credentials: CredentialSource) -> reqwest::Result<Self> {
        // Proxies from the environment are meant for external hosts.
        let client = client(endpoint, !endpoint.host_str().is_some_and(is_loopback))?;
        Ok(Self { endpoint: endpoint.clone(), client, provider, credentials })
    }

    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, Cause> {
        let url = Url::parse(&request.uri().to_string()).map_err(|_| Cause::Unexpected)?;
        if url.origin() == self.endpoint.origin() {
            if self.provider == Provider::Gcs && request.method() == Method::PUT {
                add_google_checksum(&mut request).await?;
            }
            let response = exchange(&self.client, request).await;
            let response = response.map_err(|error| Cause::Unreachable(root_cause(&error)))?;
            return check_status(response).await.map_err(Cause::from);
        }
        // Any other server issues credentials.
        if self.credentials != CredentialSource::Instance {
            return Err(Cause::NoCredentials("only the bucket's endpoint may be contacted".to_owned()));
        }
        // These requests are too rare for a pool. Those over plain HTTP are link-local and take no proxy.
        let client = client(&url, url.scheme() == "https");
        let client = client.map_err(|error| Cause::NoCredentials(root_cause(&error)))?;
        let response = exchange(&client, request).await;
        let response = response.map_err(|error| Cause::NoCredentials(root_cause(&error)))?;
        check_status(response).await.map_err(|refusal| Cause::NoCredentials(refusal.to_string()))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Transport {
    // This is the signature that `async_trait` gives the method.
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        Box::pin(async move { self.send(request).await.map_err(|cause| HttpError::new(kind(&cause), cause)) })
    }
}

async fn exchange(client: &Client, request: HttpRequest) -> Result<HttpResponse, HttpError> {
    hay_dns::repeat_during_lookup(|| HttpService::call(client, request.clone())).await
}

/// Makes Google refuse an upload that was corrupted on its way. object_store adds a checksum only for S3. Every object is
/// uploaded in one request, so the body's checksum is the object's.
async fn add_google_checksum(request: &mut HttpRequest) -> Result<(), Cause> {
    let mut parts = request.body().clone().into_data_stream();
    let mut crc = 0;
    while let Some(part) = parts.next().await {
        crc = crc32c::crc32c_append(crc, &part.map_err(|_| Cause::Unexpected)?);
    }
    let value = format!("crc32c={}", BASE64_STANDARD.encode(crc.to_be_bytes()));
    let value = HeaderValue::try_from(value).map_err(|_| Cause::Unexpected)?;
    request.headers_mut().insert("x-goog-hash", value);
    Ok(())
}

/// object_store always retries `Request` and never `Unknown`. All of this crate's requests are idempotent.
fn kind(cause: &Cause) -> HttpErrorKind {
    match cause {
        Cause::Throttled(_) | Cause::Conflict(_) | Cause::ServerError(_) | Cause::Unreachable(_) => {
            HttpErrorKind::Request
        }
        _ => HttpErrorKind::Unknown,
    }
}

fn client(url: &Url, use_proxy: bool) -> reqwest::Result<Client> {
    // ring is the only provider, so it is fine if one is already installed.
    hay_tls::install_provider();
    let mut builder = Client::builder()
        .user_agent(concat!("haystore/", env!("CARGO_PKG_VERSION")))
        .redirect(redirect::Policy::none())
        .http1_only()
        .dns_resolver(hay_dns::Resolver)
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_CONNECTION_TIMEOUT);
    if !use_proxy {
        builder = builder.no_proxy();
    }
    if url.scheme() == "http" {
        // Plain HTTP needs no root certificates, and loading them would fail on a machine that has none.
        builder = builder.tls_certs_only([]);
    }
    builder.build()
}

async fn check_status(response: HttpResponse) -> Result<HttpResponse, Refusal> {
    if response.status().is_success() {
        return Ok(response);
    }
    let status = response.status().as_u16();
    let mut chunks = response.into_body().bytes_stream();
    let mut body = Vec::new();
    while body.len() < ERROR_BODY_BYTES_MAX
        && let Some(Ok(chunk)) = chunks.next().await
    {
        body.extend_from_slice(&chunk);
    }
    Err(Refusal { status, code: error_code(&String::from_utf8_lossy(&body)) })
}

/// The `<Code>` of an XML error, if it looks like one: letters in camel case, unlike a key or a signature.
pub(crate) fn error_code(body: &str) -> Option<String> {
    let (code, _) = body.split_once("<Code>")?.1.split_once("</Code>")?;
    let is_word = code.len() <= ERROR_CODE_BYTES_MAX
        && code.bytes().all(|b| b.is_ascii_alphabetic())
        && code.starts_with(|c: char| c.is_ascii_uppercase())
        && code.contains(|c: char| c.is_ascii_lowercase());
    is_word.then(|| code.to_owned())
}
