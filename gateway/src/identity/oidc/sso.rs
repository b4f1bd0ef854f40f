//! Single sign-on: the authorization code flow with PKCE (RFC 7636), for the console and `hay login`.
//!
//! The gateway calls the issuer for its clients, because Google demands a client secret even with PKCE, and the
//! console may contact no other origin. It keeps no state. The client holds an encrypted *ticket* with the
//! PKCE verifier or the refresh token, so any gateway can continue, and no other secret can reach the issuer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hay_api as api;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::random::SharedRandom;
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::secrets::SecretCipher;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use super::fetch::{self, FetchError};
use super::{Issuers, OidcConfig, Verified};
use crate::limits::{OIDC_LEEWAY, OIDC_REFRESH_INTERVAL, OIDC_WAITING_MAX, SSO_REQUEST_TIMEOUT};
use crate::outbound::{self, CaBundle, trusted};

/// Requested if the issuer lists them. Entra and Dex renew tokens only with `offline_access`, and Google refuses it.
const DEFAULT_SCOPES: [&str; 3] = ["profile", "email", "offline_access"];
const GOOGLE: &str = "https://accounts.google.com";
/// Google returns a refresh token only with these parameters.
const GOOGLE_PARAMETERS: [(&str, &str); 2] = [("access_type", "offline"), ("prompt", "consent")];
/// Escaped in a client's credentials (RFC 6749, section 2.3.1).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The store's registration with an issuer.
#[derive(Clone)]
pub struct SsoClient {
    pub issuer: String,
    pub id: String,
    /// `None` for a public client.
    pub secret: Option<String>,
    /// Replaces the default scopes, unless it is empty.
    pub scopes: Vec<String>,
}

impl fmt::Debug for SsoClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SsoClient")
            .field("issuer", &self.issuer)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct Discovery {
    authorization_endpoint: String,
    token_endpoint: String,
    #[serde(default)]
    scopes_supported: Vec<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Serialize, Deserialize)]
enum Ticket {
    Code { verifier: String, nonce: String, redirect_uri: String },
    Refresh { token: String, subject: String },
}

#[derive(Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    refresh_token: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

pub(crate) struct Sso {
    client: SsoClient,
    ca: CaBundle,
    cipher: SecretCipher,
    clock: SharedClock,
    random: SharedRandom,
    /// The issuer's discovery document, and when it was fetched.
    discovery: Mutex<Option<(Arc<Discovery>, Duration)>>,
    /// One permit per request to the issuer, since anonymous callers cause them.
    permits: Arc<Semaphore>,
}

fn refused(reason: &str) -> Failure {
    Failure::new(ErrorCode::Unauthenticated, reason)
}

impl Sso {
    /// Returns `None` if single sign-on is not configured.
    pub(crate) fn new(
        config: &OidcConfig,
        key: &ClusterKey,
        clock: &SharedClock,
        random: &SharedRandom,
    ) -> Option<Self> {
        Some(Self {
            client: config.sso.clone()?,
            ca: config.ca.clone(),
            // This key derivation label must never change.
            cipher: key.cipher("tickets of single sign-on"),
            clock: clock.clone(),
            random: random.clone(),
            discovery: Mutex::default(),
            permits: Arc::new(Semaphore::new(OIDC_WAITING_MAX)),
        })
    }

    pub(crate) fn issuer(&self) -> &str {
        &self.client.issuer
    }

    /// Whether the issuer made a token for this client, and not for a workload.
    pub(crate) fn is_client_of(&self, token: &Verified) -> bool {
        let is_client = |audience: &Value| audience.as_str() == Some(self.client.id.as_str());
        token.identity.issuer == self.issuer()
            && match token.claims.get("aud") {
                Some(Value::Array(audiences)) => audiences.iter().any(is_client),
                audience => audience.is_some_and(is_client),
            }
    }

    /// Begins a sign-in. With a `port` in the state, the console hands the code on to `hay login`.
    pub(crate) async fn start(
        &self,
        redirect_uri: &str,
        port: Option<usize>,
    ) -> Result<api::SsoStart, Failure> {
        if trusted(redirect_uri).is_none() {
            let text = "single sign-on needs an https:// address, or an http:// address on loopback; use the \
                        address that is registered with the issuer";
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        let discovery = self.discovery().await?;
        let mut url = fetch::endpoint(self.issuer(), &discovery.authorization_endpoint)
            .map_err(|error| self.unavailable(&error))?;
        let secret = || format!("{:032x}{:032x}", self.random.u128(), self.random.u128());
        let (verifier, nonce) = (secret(), secret());
        let state = port.map_or_else(secret, |port| format!("{}.{port}", secret()));
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client.id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &self.scope(&discovery))
            .append_pair("state", &state)
            .append_pair("nonce", &nonce)
            .append_pair("code_challenge", &BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier)))
            .append_pair("code_challenge_method", "S256");
        if self.issuer() == GOOGLE {
            url.query_pairs_mut().extend_pairs(GOOGLE_PARAMETERS);
        }
        let ticket = self.encrypt(&Ticket::Code { verifier, nonce, redirect_uri: redirect_uri.to_owned() });
        Ok(api::SsoStart { url: url.into(), state, ticket })
    }

    fn scope(&self, discovery: &Discovery) -> String {
        let mut scopes = vec!["openid"];
        if self.client.scopes.is_empty() {
            let supported = discovery.scopes_supported.iter().map(String::as_str);
            scopes.extend(supported.filter(|scope| DEFAULT_SCOPES.contains(scope)));
        }
        scopes.extend(self.client.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"));
        scopes.join(" ")
    }

    /// Obtains a token with a ticket. The first ticket of a sign-in also needs the `code`.
    ///
    /// # Errors
    /// Returns `unauthenticated` if the user must sign in again.
    pub(crate) async fn redeem(
        &self,
        issuers: &Issuers,
        ticket: &str,
        code: Option<&str>,
    ) -> Result<api::SsoToken, Failure> {
        let ticket =
            self.decrypt(ticket).ok_or_else(|| refused("the sign-in did not begin at this store"))?;
        let (form, claim, expected, previous) = match (&ticket, code) {
            (Ticket::Code { verifier, nonce, redirect_uri }, Some(code)) => {
                let form = vec![
                    ("grant_type", "authorization_code"),
                    ("code", code),
                    ("code_verifier", verifier.as_str()),
                    ("redirect_uri", redirect_uri.as_str()),
                ];
                // The nonce binds the code to the ticket even if the issuer ignores PKCE.
                (form, "nonce", nonce, None)
            }
            (Ticket::Refresh { token, subject }, None) => {
                let form = vec![("grant_type", "refresh_token"), ("refresh_token", token.as_str())];
                (form, "sub", subject, Some(token.clone()))
            }
            _ => {
                let text = "send `code` with the first ticket of a sign-in, and with no other";
                return Err(Failure::new(ErrorCode::InvalidArgument, text));
            }
        };
        let discovery = self.discovery().await?;
        let response = self.call(self.request_token(&discovery, form)).await?;
        if let Some(error) = response.error {
            let description = response.error_description.map(|text| format!(": {text}")).unwrap_or_default();
            let advice = match error.as_str() {
                "invalid_client" | "unauthorized_client" => {
                    "; check --sso-client-id and --sso-client-secret-file"
                }
                _ => "",
            };
            return Err(refused(&format!("the issuer refused the sign-in ({error}{description}){advice}")));
        }
        // An access token is opaque or meant for another audience at most issuers.
        let token = response.id_token.unwrap_or_default();
        let verified =
            issuers.read(&token).await?.ok_or_else(|| refused("the issuer returned no ID token"))?;
        if !self.is_client_of(&verified)
            || verified.claims.get(claim).and_then(Value::as_str) != Some(expected.as_str())
        {
            return Err(refused("the issuer's token belongs to another sign-in"));
        }
        let subject = verified.identity.subject;
        let accepted_for = Duration::from_millis(verified.expires_ms.saturating_sub(self.clock.wall_ms()));
        let next = response.refresh_token.or(previous);
        let ticket = next.map(|token| self.encrypt(&Ticket::Refresh { token, subject: subject.clone() }));
        Ok(api::SsoToken {
            token,
            subject,
            expires_in: accepted_for.saturating_sub(OIDC_LEEWAY).as_secs(),
            ticket,
        })
    }

    async fn request_token<'a>(
        &'a self,
        discovery: &Discovery,
        mut form: Vec<(&'a str, &'a str)>,
    ) -> Result<TokenResponse, FetchError> {
        let url = fetch::endpoint(self.issuer(), &discovery.token_endpoint)?;
        let failed = |error| FetchError::Http(url.clone(), error);
        let mut request = outbound::client(&url, &self.ca).build().map_err(failed)?.post(url.clone());
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic =
            methods.is_none_or(|methods| methods.iter().any(|name| name == "client_secret_basic"));
        let id = self.client.id.as_str();
        match self.client.secret.as_deref() {
            Some(secret) if takes_basic => {
                request = request.basic_auth(
                    utf8_percent_encode(id, RESERVED),
                    Some(utf8_percent_encode(secret, RESERVED)),
                );
            }
            Some(secret) => form.extend([("client_id", id), ("client_secret", secret)]),
            None => form.push(("client_id", id)),
        }
        let response = request.form(&form).send().await.map_err(failed)?;
        let status = response.status();
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(FetchError::Status(url, status));
        }
        fetch::read_json(response).await
    }

    async fn discovery(&self) -> Result<Arc<Discovery>, Failure> {
        let (cached, now) = (self.discovery.lock().clone(), self.clock.monotonic());
        if let Some((discovery, fetched_at)) = cached
            && now < fetched_at + OIDC_REFRESH_INTERVAL
        {
            return Ok(discovery);
        }
        let discovery = Arc::new(self.call(fetch::discover(self.issuer(), &self.ca, None)).await?);
        *self.discovery.lock() = Some((Arc::clone(&discovery), now));
        Ok(discovery)
    }

    async fn call<T>(&self, request: impl Future<Output = Result<T, FetchError>>) -> Result<T, Failure> {
        let _permit = super::try_acquire(&self.permits)?;
        match tokio::time::timeout(SSO_REQUEST_TIMEOUT, request).await {
            Ok(result) => result.map_err(|error| self.unavailable(&error)),
            Err(_) => Err(self.unavailable(&"the request timed out")),
        }
    }

    /// Logs the cause, which anonymous callers should not see.
    fn unavailable(&self, problem: &dyn fmt::Display) -> Failure {
        tracing::warn!(issuer = self.issuer(), %problem, "single sign-on failed");
        let text =
            format!("the issuer {} is unavailable; try again later, or see the gateway's log", self.issuer());
        Failure::new(ErrorCode::Unavailable, text)
    }

    fn encrypt(&self, ticket: &Ticket) -> String {
        let plain = serde_json::to_vec(ticket).unwrap_or_default();
        BASE64_URL_SAFE_NO_PAD.encode(self.cipher.encrypt(
            self.issuer().as_bytes(),
            &plain,
            self.random.as_ref(),
        ))
    }

    fn decrypt(&self, ticket: &str) -> Option<Ticket> {
        let encrypted = BASE64_URL_SAFE_NO_PAD.decode(ticket).ok()?;
        serde_json::from_slice(&self.cipher.decrypt(self.issuer().as_bytes(), &encrypted)?).ok()
    }
}
