//! Tokens from external issuers (OpenID Connect). The bearer acts as the user who has the token's identity
//! (docs/design/tenants.md).
//!
//! The gateway verifies such a token itself, with keys fetched from the issuer. This yields an [`Identity`]
//! and an expiry. The filer looks the identity up like an API key, so it still decides who the caller is and
//! what the caller may do.
//!
//! The gateway hashes a verified token's issuer and subject, with a NUL byte that no secret contains.
//!
//! The issuer's keys are fetched over HTTPS or loopback, without redirects, every ten minutes and at most once a second
//! for an unknown key id. Up to 64 requests wait five seconds for a fetch; others get 503. Cached keys last one day, so
//! an attacker cannot keep a stolen key valid by blocking the issuer.
//!
//! An issuer's symmetric and unsigned tokens are refused, and the `typ` check excludes logout tokens. Verification uses
//! `ring`, because `jsonwebtoken` would add aws-lc, or RustCrypto with its RSA advisory (RUSTSEC-2023-0071).

mod config;
mod fetch;
mod keys;
mod rules;
mod secret;
mod sso;
mod subject;
mod token;

#[cfg(test)]
mod issuer;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::identity::Identity;
use hay_rpc::credential::ClusterKey;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{
    OIDC_FETCH_INTERVAL_MIN, OIDC_FETCH_TIMEOUT, OIDC_KEYS_TTL, OIDC_REFRESH_INTERVAL,
    OIDC_RULES_EXPLAINED_MAX, OIDC_TOKEN_BYTES_MAX, OIDC_WAITING_MAX,
};
use crate::outbound::CaBundle;
use fetch::FetchError;
use keys::{KeySet, USABLE_KEY};
use secret::SecretFile;
use token::{Jwt, OwnTokens};

pub use config::{OidcConfig, OidcConfigError};
pub use keys::{Algorithm, ParseAlgorithmError};
pub use rules::OidcRule;
pub use sso::SsoClient;
pub(crate) use sso::{Redeemed, Sso};
pub(crate) use subject::identity_for_role;
pub(crate) use token::EXPIRED;

const GOOGLE: &str = "https://accounts.google.com";

/// Precedes the reason in the error for an invalid token.
pub(crate) const INVALID_TOKEN: &str = "the bearer token is invalid: ";

/// A token whose signature, audience and times have been checked.
pub(crate) struct Verified {
    pub(crate) identity: Identity,
    /// In Unix milliseconds, including the allowance for clock skew.
    pub(crate) expires_ms: u64,
    /// When the issuer made it.
    pub(crate) issued_ms: u64,
    claims: Value,
}

/// The cached keys of an issuer.
#[derive(Default)]
struct KeyCache {
    /// The last fetched keys, and the time of that fetch.
    keys: Option<(Arc<KeySet>, Duration)>,
    /// Whether the last fetch succeeded.
    is_reachable: bool,
}

struct Issuer {
    name: String,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    /// If set, the keys come from this file, and the issuer is never contacted.
    key_file: Option<PathBuf>,
    /// Holds the bearer token for an issuer that does not publish its keys openly.
    token_file: Option<Arc<SecretFile>>,
    ca: CaBundle,
    clock: SharedClock,
    cached: Mutex<KeyCache>,
    /// Time of the last fetch triggered by an unknown key. The lock is held during such a fetch and the pause
    /// before it, so that other requests wait for its result.
    last_fetch: Arc<tokio::sync::Mutex<Option<Duration>>>,
}

fn unauthenticated(reason: &str) -> Failure {
    Failure::new(ErrorCode::Unauthenticated, format!("{INVALID_TOKEN}{reason}"))
}

impl Issuer {
    async fn load_keys(&self) -> Result<Vec<Value>, FetchError> {
        let Some(file) = &self.key_file else {
            return fetch::keys(&self.name, &self.ca, self.token_file.as_deref()).await;
        };
        let path = file.clone();
        let read = tokio::task::spawn_blocking(move || fetch::keys_in_file(&path)).await;
        read.map_err(|error| FetchError::File(file.clone(), error.to_string()))?
    }

    /// Fetches the issuer's keys. If that fails, the cached keys remain valid.
    async fn refresh(&self) {
        let fetched = hay_dns::timeout(OIDC_FETCH_TIMEOUT, self.load_keys()).await;
        let problem = match fetched {
            Ok(Ok(fetched)) => {
                let keys = KeySet::new(fetched, &self.algorithms);
                if keys.is_empty() {
                    tracing::warn!(issuer = self.name, "token issuer has no usable key: {USABLE_KEY}");
                }
                // Accept an empty set too, since withdrawn keys may have been stolen.
                let keys = Some((Arc::new(keys), self.clock.monotonic()));
                *self.cached.lock() = KeyCache { keys, is_reachable: true };
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the request timed out".to_owned(),
        };
        tracing::warn!(
            issuer = self.name,
            problem,
            "cannot load the keys of a token issuer; cached keys stay valid"
        );
        self.cached.lock().is_reachable = false;
    }

    /// Whether a valid cached key has signed the token. `None` if the key may be one that is not cached.
    fn check_cached(&self, jwt: &Jwt<'_>) -> Option<bool> {
        let (keys, since) = self.cached.lock().keys.clone()?;
        if self.clock.monotonic() >= since + OIDC_KEYS_TTL {
            return None;
        }
        let is_signed = jwt.is_signed_by(&keys);
        (is_signed || jwt.key.as_ref().is_some_and(|id| keys.has(id))).then_some(is_signed)
    }

    /// Like `check_cached`, but fetches the keys if necessary. Fetches are rate-limited against forged key
    /// IDs, and all requests that arrived before a fetch share its result. Recent forged tokens can delay a
    /// valid one, but never cause it to be rejected.
    async fn has_signed(
        self: &Arc<Self>,
        jwt: &Jwt<'_>,
        wait_permits: &Arc<Semaphore>,
    ) -> Result<bool, Failure> {
        if let Some(is_signed) = self.check_cached(jwt) {
            return Ok(is_signed);
        }
        let arrived_at = self.clock.monotonic();
        let _permit = try_acquire(wait_permits)?;
        let mut last_fetch = Arc::clone(&self.last_fetch).lock_owned().await;
        if self.check_cached(jwt).is_none() && last_fetch.is_none_or(|fetched_at| fetched_at < arrived_at) {
            let next = last_fetch.map_or(Duration::ZERO, |fetched_at| fetched_at + OIDC_FETCH_INTERVAL_MIN);
            let pause = next.saturating_sub(self.clock.monotonic());
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            *last_fetch = Some(self.clock.monotonic());
            let issuer = Arc::clone(self);
            // Fetch in a separate task, so that a client disconnect does not cancel it for the other waiters.
            let fetching = tokio::spawn(async move {
                let _last_fetch = last_fetch;
                issuer.refresh().await;
            });
            // A panic counts as a fetch without a result.
            let _ = fetching.await;
        }
        match self.check_cached(jwt) {
            Some(is_signed) => Ok(is_signed),
            None if jwt.key.is_none() && self.cached.lock().is_reachable => Ok(false),
            None if self.cached.lock().is_reachable => {
                Err(unauthenticated(&format!("its issuer has no usable key with its `kid`; {USABLE_KEY}")))
            }
            None => {
                let message = "cannot fetch the keys of the bearer token's issuer; try again later";
                Err(Failure::new(ErrorCode::Unavailable, message))
            }
        }
    }
}

/// Verifies tokens from the configured issuers.
pub(crate) struct Issuers {
    all: Vec<Arc<Issuer>>,
    rules: Vec<OidcRule>,
    own_tokens: Option<OwnTokens>,
    clock: SharedClock,
    /// One permit per request waiting for an issuer. This is limited because each also holds one of the
    /// gateway's shared request permits.
    wait_permits: Arc<Semaphore>,
}

impl Issuers {
    pub(crate) fn new(config: &OidcConfig, clock: &SharedClock) -> Self {
        let issuer = |(name, audiences): &(String, Vec<String>)| {
            Arc::new(Issuer {
                name: name.clone(),
                audiences: audiences.clone(),
                algorithms: config.algorithms.clone(),
                key_file: config.key_files.get(name).cloned(),
                token_file: config.token_files.get(name).cloned(),
                ca: config.ca.clone(),
                clock: clock.clone(),
                cached: Mutex::default(),
                last_fetch: Arc::default(),
            })
        };
        let all = config.issuers.iter().map(issuer).collect();
        Self {
            all,
            rules: config.rules.clone(),
            own_tokens: None,
            clock: clock.clone(),
            wait_permits: Arc::new(Semaphore::new(OIDC_WAITING_MAX)),
        }
    }

    /// Also accepts the tokens that single sign-on makes.
    pub(crate) fn with_own_tokens(self, key: &ClusterKey) -> Self {
        Self { own_tokens: Some(OwnTokens::new(key)), ..self }
    }

    /// Fetches all keys at startup and then periodically, so that withdrawn keys soon stop working. Never
    /// returns.
    pub(crate) async fn refresh_periodically(&self) {
        while !self.all.is_empty() {
            join_all(self.all.iter().map(|issuer| issuer.refresh())).await;
            tokio::time::sleep(OIDC_REFRESH_INTERVAL).await;
        }
        std::future::pending().await
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.all.iter().map(|issuer| issuer.name.as_str())
    }

    /// Checks that an issuer is configured. An identity from any other could never be used.
    ///
    /// # Errors
    /// Returns `precondition_failed`, listing the configured issuers.
    pub(crate) fn check(&self, issuer: &str) -> Result<(), Failure> {
        let names: Vec<_> = self.names().collect();
        let text = match names.as_slice() {
            names if names.contains(&issuer) => return Ok(()),
            [] => "no external issuer is configured; start the gateways with --oidc-issuer".to_owned(),
            names => format!(
                "issuer {issuer:?} is not configured; the configured issuers are {}",
                names.join(", ")
            ),
        };
        Err(Failure::new(ErrorCode::PreconditionFailed, text))
    }

    /// Verifies an external token. Returns the hash by which the filer knows its identity, and its expiry in
    /// Unix milliseconds. Returns `None` if it is not an external token.
    ///
    /// # Errors
    /// Returns `unauthenticated` for an invalid token, `unavailable` if the issuer's keys are needed and
    /// cannot be fetched, or `overloaded`.
    pub(crate) async fn verify(&self, token: &str) -> Result<Option<([u8; 32], u64)>, Failure> {
        Ok(self.read(token).await?.map(|token| (token.identity.token_hash(), token.expires_ms)))
    }

    pub(crate) fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    pub(crate) fn rules_of(&self, issuer: &str) -> impl Iterator<Item = &OidcRule> {
        self.rules.iter().filter(move |rule| rule.issuer == issuer)
    }

    /// Returns the rule of `role`, which need not admit the token, or else the first rule that does.
    pub(crate) fn select_rule(&self, token: &Verified, role: Option<&str>) -> Option<&OidcRule> {
        self.rules.iter().find(|rule| match role {
            Some(role) => rule.role == role,
            None => rule.mismatches(token).next().is_none(),
        })
    }

    /// The error for a token that has neither a rule nor a user. It names the rules that came closest.
    pub(crate) fn explain_refusal(&self, token: &Verified) -> Failure {
        let mut rules: Vec<_> = self.rules_of(&token.identity.issuer).collect();
        rules.sort_by_cached_key(|rule| rule.mismatches(token).count());
        let mut reasons = vec![
            "authentication failed: the bearer token is valid, but its identity is not mapped to a user"
                .to_owned(),
        ];
        let refusals = rules.iter().take(OIDC_RULES_EXPLAINED_MAX).filter_map(|rule| rule.apply(token).err());
        reasons.extend(refusals.map(|failure| failure.message));
        Failure::new(ErrorCode::Unauthenticated, reasons.join("; "))
    }

    /// Like [`Issuers::verify`], but returns the token's identity and claims.
    pub(crate) async fn read(&self, token: &str) -> Result<Option<Verified>, Failure> {
        if self.all.is_empty() || !token::looks_like_jwt(token) {
            return Ok(None);
        }
        if token.len() > OIDC_TOKEN_BYTES_MAX {
            return Err(unauthenticated("it is too long; have the issuer send fewer groups or other claims"));
        }
        let jwt = Jwt::read(token).map_err(unauthenticated)?;
        // Google documents both spellings.
        let name = if jwt.claims.iss == "accounts.google.com" { GOOGLE } else { &jwt.claims.iss };
        let issuer = self.all.iter().find(|issuer| issuer.name == name);
        let issuer = issuer.ok_or_else(|| unauthenticated("its issuer is not configured"))?;
        // Do the cheap checks first, so that an expired token never triggers a fetch.
        let expires_ms = jwt.expires_ms(&issuer.audiences, self.clock.wall_ms()).map_err(unauthenticated)?;
        let is_signed = match jwt.is_own() {
            true => self.own_tokens.as_ref().is_some_and(|own| own.has_signed(&jwt)),
            // Boxed, so that it does not enlarge the future of every request.
            false => Box::pin(issuer.has_signed(&jwt, &self.wait_permits)).await?,
        };
        if !is_signed {
            return Err(unauthenticated("its signature does not match"));
        }
        let issued_ms = jwt.issued_ms();
        let identity = Identity { issuer: issuer.name.clone(), subject: jwt.claims.sub };
        Ok(Some(Verified { identity, expires_ms, issued_ms, claims: jwt.document }))
    }
}

/// Takes a permit to wait for an issuer. The caller's tenant is not known yet, so all callers share the limit.
fn try_acquire(limit: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Failure> {
    let message = "too many requests are waiting for the identity provider; try again later";
    Arc::clone(limit).try_acquire_owned().map_err(|_| Failure::new(ErrorCode::Overloaded, message))
}
