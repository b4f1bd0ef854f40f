//! Single sign-on: the authorization code flow with PKCE (RFC 7636), for the console and `hay login`.
//!
//! The gateway calls the issuer for its clients, because Google demands a client secret even with PKCE, and the
//! console may contact no other origin. It stores nothing. The client holds an encrypted *ticket* with the
//! PKCE verifier or the refresh token, so any gateway can continue, and no other secret can reach the issuer.
//!
//! The bearer token is normally the ID token. If the first rule that could match needs claims from the issuer's
//! `UserInfo` endpoint, or a renewal returns no ID token, the gateway signs the claims itself, with a key derived from
//! the cluster key. Asking `UserInfo` for each request would make every read depend on the issuer.

mod provider;
mod rotations;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use hay_api as api;
use hay_cluster_client::filer::RuleMatch;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::random::SharedRandom;
use hay_rpc::credential::ClusterKey;
use hay_rpc::secrets::SecretCipher;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};
use tokio::sync::OwnedMutexGuard;

use super::rules::need_more_claims;
use super::token::OwnTokens;
use super::{GOOGLE, Issuers, OidcConfig, OidcRule, Verified, fetch};
use crate::limits::{OIDC_LEEWAY, SSO_REQUEST_TIMEOUT, SSO_TOKEN_TTL_MAX};
use crate::outbound::trusted;
use provider::{Discovery, Provider, TokenResponse};
use rotations::{Rotations, SpentTokens};

/// Requested if the issuer lists them. Entra and Dex renew tokens only with `offline_access`, and Google refuses it.
const DEFAULT_SCOPES: [&str; 3] = ["profile", "email", "offline_access"];

/// Google returns a refresh token only with these parameters.
const GOOGLE_PARAMETERS: [(&str, &str); 2] = [("access_type", "offline"), ("prompt", "consent")];
/// The claims by which issuers name the client that asked for a token.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "appid", "cid"];
/// The claims that describe a token and not its user. UserInfo cannot supply them.
const TOKEN_CLAIMS: [&str; 7] = ["iss", "sub", "aud", "azp", "exp", "iat", "nbf"];

/// The store's registration with an issuer.
#[derive(Debug, Clone)]
pub struct SsoClient {
    pub issuer: String,
    pub id: String,
    /// Replaces the default scopes, unless it is empty.
    pub scopes: Vec<String>,
    /// A link works only this long after its creator's last sign-in.
    pub link_max_idle: Option<Duration>,
}

#[derive(Serialize, Deserialize)]
enum Ticket {
    Code {
        verifier: String,
        nonce: String,
        redirect_uri: String,
    },
    Refresh {
        token: String,
        subject: String,
        #[serde(default)]
        earlier: Earlier,
    },
}

/// What a renewal must know about the previous token.
#[derive(Default, Serialize, Deserialize)]
struct Earlier {
    /// The claims of the last ID token that rules read.
    claims: Vec<String>,
    issued_ms: u64,
    /// The role and the tenant, without groups.
    user: Option<RuleMatch>,
}

/// The issuer's answer to a ticket.
pub(crate) struct Redeemed {
    pub(crate) token: Result<api::SsoToken, Failure>,
    pub(crate) verified: Verified,
    /// The previous token's user, if its rule does not admit the new token.
    pub(crate) former_user: Option<RuleMatch>,
}

pub(crate) struct Sso {
    provider: Provider,
    rotations: Rotations,
    own_tokens: OwnTokens,
    cipher: SecretCipher,
    clock: SharedClock,
    random: SharedRandom,
}

fn refused(reason: &str) -> Failure {
    Failure::new(ErrorCode::Unauthenticated, reason)
}

fn audiences(token: &Verified) -> &[Value] {
    match token.claims.get("aud") {
        Some(Value::Array(audiences)) => audiences,
        audience => audience.map_or(&[], std::slice::from_ref),
    }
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
            provider: Provider::new(
                config.sso.clone()?,
                config.sso_secret.clone(),
                config.ca.clone(),
                clock.clone(),
            ),
            rotations: Rotations::new(),
            own_tokens: OwnTokens::new(key),
            // This key derivation label must never change.
            cipher: key.cipher("tickets of single sign-on"),
            clock: clock.clone(),
            random: random.clone(),
        })
    }

    pub(crate) fn issuer(&self) -> &str {
        &self.provider.client.issuer
    }

    pub(crate) fn link_max_idle(&self) -> Option<Duration> {
        self.provider.client.link_max_idle
    }

    /// Whether the issuer made a token for this client, and not for a workload or another client.
    pub(crate) fn is_client_of(&self, token: &Verified) -> bool {
        self.may_be_client_of(token) && (audiences(token).len() == 1 || token.claims.get("azp").is_some())
    }

    /// Also true for a token with several audiences that names no client.
    fn may_be_client_of(&self, token: &Verified) -> bool {
        let is_client = |name: &Value| name.as_str() == Some(self.provider.client.id.as_str());
        token.identity.issuer == self.issuer()
            && audiences(token).iter().any(is_client)
            && CLIENT_CLAIMS.iter().find_map(|claim| token.claims.get(claim)).is_none_or(is_client)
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
        let discovery = self.provider.discovery().await?;
        let mut url = fetch::endpoint(self.issuer(), &discovery.authorization_endpoint)
            .map_err(|error| self.provider.unavailable(&error))?;
        let secret = || format!("{:032x}{:032x}", self.random.u128(), self.random.u128());
        let (verifier, nonce) = (secret(), secret());
        let state = port.map_or_else(secret, |port| format!("{}.{port}", secret()));
        let scopes = self.scopes(&discovery);
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.provider.client.id)
            .append_pair("redirect_uri", redirect_uri)
            .append_pair("scope", &scopes.join(" "))
            .append_pair("state", &state)
            .append_pair("nonce", &nonce)
            .append_pair("code_challenge", &BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier)))
            .append_pair("code_challenge_method", "S256");
        if self.issuer() == GOOGLE {
            url.query_pairs_mut().extend_pairs(GOOGLE_PARAMETERS);
        } else if scopes.contains(&"offline_access") && !discovery.is_entra() {
            // Required by OpenID Connect Core, section 11. Entra would stop every user who may not give consent.
            url.query_pairs_mut().append_pair("prompt", "consent");
        }
        let ticket = self.encrypt(&Ticket::Code { verifier, nonce, redirect_uri: redirect_uri.to_owned() });
        Ok(api::SsoStart { url: url.into(), state, ticket })
    }

    fn scopes<'a>(&'a self, discovery: &'a Discovery) -> Vec<&'a str> {
        let mut scopes = vec!["openid"];
        if self.provider.client.scopes.is_empty() {
            let supported = discovery.scopes_supported.iter().map(String::as_str);
            scopes.extend(supported.filter(|scope| DEFAULT_SCOPES.contains(scope)));
        }
        scopes.extend(
            self.provider.client.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid"),
        );
        scopes
    }

    /// Obtains a token with a ticket. The first ticket of a sign-in also needs the `code`.
    ///
    /// # Errors
    /// Returns `unauthenticated` if the user must sign in again.
    pub(crate) async fn redeem(
        self: &Arc<Self>,
        issuers: &Issuers,
        ticket: &str,
        code: Option<&str>,
    ) -> Result<Redeemed, Failure> {
        let (response, id_token, subject, earlier) = match (self.open(ticket)?, code) {
            (Ticket::Code { verifier, nonce, redirect_uri }, Some(code)) => {
                let fields = [("code", code), ("code_verifier", &verifier), ("redirect_uri", &redirect_uri)];
                let response = self.provider.request_token("authorization_code", &fields).await?;
                // The nonce binds the code to the ticket even if the issuer ignores PKCE.
                let id_token = self.id_token(issuers, &response, "nonce", &nonce).await?;
                let subject = id_token
                    .as_ref()
                    .ok_or_else(|| refused("the issuer returned no ID token"))?
                    .identity
                    .subject
                    .clone();
                (response, id_token, subject, Earlier::default())
            }
            (Ticket::Refresh { token, subject, earlier }, None) => {
                let response = self.refresh(&subject, token).await?;
                let id_token = self.id_token(issuers, &response, "sub", &subject).await?;
                (response, id_token, subject, earlier)
            }
            _ => {
                let text = "send `code` with the first ticket of a sign-in, and with no other";
                return Err(Failure::new(ErrorCode::InvalidArgument, text));
            }
        };
        let mut needed: BTreeSet<_> =
            issuers.rules_of(self.issuer()).flat_map(OidcRule::claim_names).collect();
        needed.retain(|name| !TOKEN_CLAIMS.contains(&name.as_str()));
        let token =
            self.bearer_token(issuers, &response, id_token.as_ref(), &subject, &needed, &earlier).await?;
        let verified =
            issuers.read(&token).await?.ok_or_else(|| refused("the issuer's ID token is not a JWT"))?;
        let was_in_id_token = |name: &String| {
            id_token.as_ref().map_or(earlier.claims.contains(name), |id| id.claims.get(name).is_some())
        };
        let claims: Vec<_> = needed.into_iter().filter(was_in_id_token).collect();
        let user = issuers.select_rule(&verified, None).and_then(|rule| rule.apply(&verified).ok());
        let user = user.map(|user| RuleMatch { groups: Vec::new(), claimed_groups: Vec::new(), ..user });
        let former_user = earlier.user.filter(|former| Some(former) != user.as_ref());
        // Keeping the old value would keep a group that the issuer has removed.
        if let Some(name) = claims.iter().find(|name| verified.claims.get(name).is_none()) {
            let token = Err(refused(&format!(
                "the issuer renewed the sign-in without an ID token, and its UserInfo lacks the claim {name:?}"
            )));
            return Ok(Redeemed { token, verified, former_user });
        }
        let accepted_for = Duration::from_millis(verified.expires_ms.saturating_sub(self.clock.wall_ms()));
        let expires_in = accepted_for.saturating_sub(OIDC_LEEWAY).as_secs();
        let earlier = Earlier { claims, issued_ms: verified.issued_ms, user };
        let ticket = response
            .refresh_token
            .map(|token| self.encrypt(&Ticket::Refresh { token, subject: subject.clone(), earlier }));
        Ok(Redeemed {
            token: Ok(api::SsoToken { token, subject, expires_in, ticket }),
            verified,
            former_user,
        })
    }

    /// Verifies the response's ID token, whose `claim` must tie it to the ticket. A renewal need not have one.
    async fn id_token(
        &self,
        issuers: &Issuers,
        response: &TokenResponse,
        claim: &str,
        expected: &str,
    ) -> Result<Option<Verified>, Failure> {
        let Some(token) = issuers.read(response.id_token.as_deref().unwrap_or_default()).await? else {
            return Ok(None);
        };
        if !self.may_be_client_of(&token) || token.claims.get(claim).and_then(Value::as_str) != Some(expected)
        {
            return Err(refused("the issuer's token belongs to another sign-in"));
        }
        Ok(Some(token))
    }

    /// Returns the ID token if it suffices, or else signs one with the `needed` claims. An access token is opaque or meant
    /// for another audience at most issuers.
    async fn bearer_token(
        &self,
        issuers: &Issuers,
        response: &TokenResponse,
        id_token: Option<&Verified>,
        subject: &str,
        needed: &BTreeSet<String>,
        earlier: &Earlier,
    ) -> Result<String, Failure> {
        let of_id_token = |name: &str| id_token?.claims.get(name).cloned();
        let mut claims = Map::new();
        if id_token
            .map_or(!needed.is_empty(), |token| need_more_claims(issuers.rules_of(self.issuer()), token))
        {
            claims = self.provider.user_info(response.access_token.as_deref(), subject).await?;
            claims.retain(|name, _| needed.contains(name) && of_id_token(name).is_none());
        }
        if let Some(token) = &response.id_token
            && claims.is_empty()
            && id_token.is_some_and(|id| self.is_client_of(id))
        {
            return Ok(token.clone());
        }
        let now_s = self.clock.wall_ms() / 1_000;
        let lifetime = response.lifetime().unwrap_or(SSO_TOKEN_TTL_MAX).min(SSO_TOKEN_TTL_MAX);
        let client = self.provider.client.id.as_str();
        for (name, text) in [("iss", self.issuer()), ("sub", subject), ("aud", client), ("azp", client)] {
            claims.insert(name.to_owned(), text.into());
        }
        // The issuer's clock may be ahead. Only a token that is not older removes groups.
        claims.insert("iat".to_owned(), now_s.max(earlier.issued_ms.div_ceil(1_000)).into());
        claims.insert("exp".to_owned(), (now_s + lifetime.as_secs()).into());
        for name in needed.iter().map(String::as_str).chain(["aud", "exp", "iat", "_claim_names"]) {
            claims.extend(of_id_token(name).map(|value| (name.to_owned(), value)));
        }
        Ok(self.own_tokens.sign(&claims.into()))
    }

    /// Spends a refresh token. The response always has the next one.
    async fn refresh(self: &Arc<Self>, subject: &str, presented: String) -> Result<TokenResponse, Failure> {
        let mut spent = self.lock(subject).await?;
        let sso = Arc::clone(self);
        // In a task of its own, so that the successor is recorded even if the client disconnects.
        let exchange = tokio::spawn(async move {
            let token = spent.latest(&presented, sso.clock.monotonic());
            let mut response =
                sso.provider.request_token("refresh_token", &[("refresh_token", &token)]).await?;
            match &response.refresh_token {
                Some(successor) if *successor != token => {
                    spent.record(&presented, &token, successor, sso.clock.monotonic())
                }
                _ => response.refresh_token = Some(token),
            }
            Ok(response)
        });
        exchange.await.map_err(|error| self.provider.unavailable(&error))?
    }

    /// Revokes a ticket's refresh token. Returns false if the issuer offers no revocation.
    pub(crate) async fn revoke(&self, ticket: &str) -> Result<bool, Failure> {
        let Ticket::Refresh { token, subject, .. } = self.open(ticket)? else {
            return Err(Failure::new(
                ErrorCode::InvalidArgument,
                "this sign-in was never completed; send the latest ticket",
            ));
        };
        let mut spent = self.lock(&subject).await?;
        self.provider.revoke(&spent.latest(&token, self.clock.monotonic())).await
    }

    async fn lock(&self, subject: &str) -> Result<OwnedMutexGuard<SpentTokens>, Failure> {
        let locked = tokio::time::timeout(SSO_REQUEST_TIMEOUT, self.rotations.lock(subject)).await;
        locked.map_err(|_| self.provider.unavailable(&"another renewal of the same user takes too long"))
    }

    fn open(&self, ticket: &str) -> Result<Ticket, Failure> {
        self.decrypt(ticket).ok_or_else(|| refused("the sign-in did not begin at this store"))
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
