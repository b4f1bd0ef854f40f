//! The calls that single sign-on makes to the issuer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;

use super::{SsoClient, refused};
use crate::identity::oidc::fetch::{self, FetchError};
use crate::identity::oidc::secret::SecretFile;
use crate::identity::oidc::token::decoded;
use crate::identity::oidc::try_acquire;
use crate::limits::{OIDC_REFRESH_INTERVAL, OIDC_WAITING_MAX, SSO_REQUEST_TIMEOUT};
use crate::outbound::{self, CaBundle};

/// Escaped in a client's credentials (RFC 6749, section 2.3.1).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Deserialize)]
pub(super) struct Discovery {
    pub authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    revocation_endpoint: Option<String>,
    #[serde(default)]
    pub scopes_supported: Vec<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    /// Only Entra has this.
    cloud_instance_name: Option<Value>,
}

impl Discovery {
    pub fn is_entra(&self) -> bool {
        self.cloud_instance_name.is_some()
            || self.token_endpoint.starts_with("https://login.microsoftonline.")
    }
}

#[derive(Deserialize)]
pub(super) struct TokenResponse {
    pub id_token: Option<String>,
    pub access_token: Option<String>,
    pub refresh_token: Option<String>,
    /// Some issuers send a string.
    expires_in: Option<Value>,
    error: Option<String>,
    error_description: Option<String>,
}

impl TokenResponse {
    /// The lifetime of the access token.
    pub fn lifetime(&self) -> Option<Duration> {
        let seconds = self.expires_in.as_ref()?;
        seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok()).map(Duration::from_secs)
    }
}

/// Whether an error code means that the issuer does not accept the client's ID or secret.
fn refuses_client(error: &str) -> bool {
    matches!(error, "invalid_client" | "unauthorized_client")
}

/// The reply to a posted form.
struct FormReply {
    url: Url,
    status: StatusCode,
    body: Result<TokenResponse, serde_json::Error>,
}

impl FormReply {
    fn error(&self) -> Option<&str> {
        self.body.as_ref().ok()?.error.as_deref()
    }
}

pub(super) struct Provider {
    pub client: SsoClient,
    /// `None` for a public client.
    secret: Option<Arc<SecretFile>>,
    ca: CaBundle,
    clock: SharedClock,
    /// The issuer's discovery document, and when it was last requested.
    discovery: Mutex<Option<(Arc<Discovery>, Duration)>>,
    /// One permit per request to the issuer, since anonymous callers cause them.
    permits: Arc<Semaphore>,
}

impl Provider {
    pub fn new(client: SsoClient, secret: Option<Arc<SecretFile>>, ca: CaBundle, clock: SharedClock) -> Self {
        Self {
            client,
            secret,
            ca,
            clock,
            discovery: Mutex::default(),
            permits: Arc::new(Semaphore::new(OIDC_WAITING_MAX)),
        }
    }

    /// Falls back to the previous document, because the other endpoints may still work.
    pub async fn discovery(&self) -> Result<Arc<Discovery>, Failure> {
        let cached = self.discovery.lock().clone();
        let now = self.clock.monotonic();
        if let Some((discovery, requested_at)) = &cached
            && now < *requested_at + OIDC_REFRESH_INTERVAL
        {
            return Ok(Arc::clone(discovery));
        }
        let discovery = match self.call(fetch::discover(&self.client.issuer, &self.ca, None)).await {
            Ok(fetched) => Arc::new(fetched),
            Err(failure) => cached.ok_or(failure)?.0,
        };
        *self.discovery.lock() = Some((Arc::clone(&discovery), now));
        Ok(discovery)
    }

    /// Calls the token endpoint.
    ///
    /// # Errors
    /// Returns `unauthenticated` only if repeating the request cannot help, because clients then drop their ticket.
    pub async fn request_token(
        &self,
        grant_type: &str,
        fields: &[(&str, &str)],
    ) -> Result<TokenResponse, Failure> {
        let discovery = self.discovery().await?;
        let form = [&[("grant_type", grant_type)], fields].concat();
        let request = async {
            let reply = self.post(&discovery, &discovery.token_endpoint, &form).await?;
            reply.body.map_err(|error| FetchError::Malformed(reply.url, error))
        };
        let mut response: TokenResponse = self.call(request).await?;
        for token in [&mut response.id_token, &mut response.access_token, &mut response.refresh_token] {
            token.take_if(|token| token.is_empty());
        }
        let Some(error) = &response.error else {
            let has_token = response.id_token.is_some() || response.access_token.is_some();
            return if has_token { Ok(response) } else { Err(self.unavailable(&"its reply has no token")) };
        };
        let description = response.error_description.map(|text| format!(": {text}")).unwrap_or_default();
        let is_misconfigured = refuses_client(error);
        let advice =
            if is_misconfigured { "; check --sso-client-id and --sso-client-secret-file" } else { "" };
        let problem = format!("the issuer refused the sign-in ({error}{description}){advice}");
        // An expired client secret must not sign every user out.
        let is_transient = matches!(error.as_str(), "temporarily_unavailable" | "server_error" | "slow_down")
            || (is_misconfigured && grant_type == "refresh_token");
        Err(if is_transient { self.unavailable(&problem) } else { refused(&problem) })
    }

    /// Returns the claims at the UserInfo endpoint, or none if the issuer does not serve them for this token.
    pub async fn user_info(
        &self,
        access_token: Option<&str>,
        subject: &str,
    ) -> Result<Map<String, Value>, Failure> {
        let discovery = self.discovery().await?;
        // Entra's endpoint is on another host, and has nothing that its ID token lacks.
        let endpoint = discovery.userinfo_endpoint.as_ref().filter(|_| !discovery.is_entra());
        let Some((endpoint, access_token)) = endpoint.zip(access_token) else { return Ok(Map::new()) };
        let request = async {
            let response = self.send(endpoint, |http, url| http.get(url).bearer_auth(access_token)).await?;
            Ok((response.status(), fetch::read_body(response).await?))
        };
        let (status, body) = self.call(request).await?;
        if !status.is_success() {
            tracing::warn!(issuer = self.client.issuer, %status, "UserInfo refused; rules see only the ID token");
            return Ok(Map::new());
        }
        // A signed reply needs no verification, because it arrives in the same way as a plain one.
        let signed = || decoded(str::from_utf8(&body).ok()?.split('.').nth(1)?);
        match serde_json::from_slice::<Map<_, _>>(&body).ok().or_else(signed) {
            Some(claims) if claims.get("sub").and_then(Value::as_str) == Some(subject) => Ok(claims),
            Some(_) => {
                Err(refused("the claim \"sub\" in the issuer's UserInfo differs from that of the sign-in"))
            }
            None => Err(self.unavailable(&"its UserInfo is neither JSON nor a signed JWT")),
        }
    }

    /// Revokes a refresh token (RFC 7009). Returns false if the issuer offers no revocation.
    pub async fn revoke(&self, token: &str) -> Result<bool, Failure> {
        let discovery = self.discovery().await?;
        let Some(endpoint) = &discovery.revocation_endpoint else { return Ok(false) };
        let form = [("token", token), ("token_type_hint", "refresh_token")];
        let request = async {
            let reply = self.post(&discovery, endpoint, &form).await?;
            // Google reports a token that has already ended as an error.
            let is_revoked = reply.status.is_success() || reply.error() == Some("invalid_token");
            if is_revoked { Ok(true) } else { Err(FetchError::Status(reply.url, reply.status)) }
        };
        self.call(request).await
    }

    /// Posts a form with the client's credentials. If the issuer refuses a new secret, tries the previous one.
    async fn post(
        &self,
        discovery: &Discovery,
        endpoint: &str,
        form: &[(&str, &str)],
    ) -> Result<FormReply, FetchError> {
        let Some(file) = &self.secret else { return self.post_with(discovery, endpoint, form, None).await };
        let mut secrets = file.values().await.peekable();
        loop {
            let secret = secrets.next().unwrap_or_default();
            let reply = self.post_with(discovery, endpoint, form, Some(&secret)).await?;
            let is_refused =
                reply.status == StatusCode::UNAUTHORIZED || reply.error().is_some_and(refuses_client);
            if is_refused && secrets.peek().is_some() {
                file.refuse(&secret);
                continue;
            }
            // Only an issued token proves the secret. A revocation may succeed without one.
            if reply.status.is_success() && reply.error().is_none() && endpoint == discovery.token_endpoint {
                file.accept(secret);
            }
            return Ok(reply);
        }
    }

    async fn post_with(
        &self,
        discovery: &Discovery,
        endpoint: &str,
        form: &[(&str, &str)],
        secret: Option<&str>,
    ) -> Result<FormReply, FetchError> {
        let mut form = form.to_vec();
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic =
            methods.is_none_or(|methods| methods.iter().any(|name| name == "client_secret_basic"));
        let id = self.client.id.as_str();
        let build = |http: Client, url| {
            let mut request = http.post(url);
            match secret {
                Some(secret) if takes_basic => {
                    request = request.basic_auth(
                        utf8_percent_encode(id, RESERVED),
                        Some(utf8_percent_encode(secret, RESERVED)),
                    );
                }
                Some(secret) => form.extend([("client_id", id), ("client_secret", secret)]),
                None => form.push(("client_id", id)),
            }
            request.form(&form)
        };
        let response = self.send(endpoint, build).await?;
        let (url, status) = (response.url().clone(), response.status());
        Ok(FormReply { url, status, body: serde_json::from_slice(&fetch::read_body(response).await?) })
    }

    /// A status that asks for a later attempt is an error.
    async fn send(
        &self,
        endpoint: &str,
        build: impl FnOnce(Client, Url) -> RequestBuilder,
    ) -> Result<Response, FetchError> {
        let url = fetch::endpoint(&self.client.issuer, endpoint)?;
        let failed = |error| FetchError::Http(url.clone(), error);
        let http = outbound::client(&url, &self.ca).build().map_err(failed)?;
        let response = build(http, url.clone()).send().await.map_err(failed)?;
        let status = response.status();
        if status.is_server_error()
            || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
        {
            return Err(FetchError::Status(url, status));
        }
        Ok(response)
    }

    async fn call<T>(&self, request: impl Future<Output = Result<T, FetchError>>) -> Result<T, Failure> {
        let _permit = try_acquire(&self.permits)?;
        match hay_dns::timeout(SSO_REQUEST_TIMEOUT, request).await {
            Ok(result) => result.map_err(|error| self.unavailable(&error)),
            Err(_) => Err(self.unavailable(&"the request timed out")),
        }
    }

    /// Logs the cause, which anonymous callers should not see.
    pub fn unavailable(&self, problem: &dyn fmt::Display) -> Failure {
        let issuer = &self.client.issuer;
        tracing::warn!(issuer, %problem, "single sign-on failed");
        let text = format!("the issuer {issuer} is unavailable; try again later, or see the gateway's log");
        Failure::new(ErrorCode::Unavailable, text)
    }
}
