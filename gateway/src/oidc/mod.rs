//! Tokens from external issuers (OpenID Connect). The bearer acts as the user who has the token's identity
//! (docs/design/access-control.md).
//!
//! The gateway verifies such a token itself, with keys fetched from the issuer. This yields an [`Identity`]
//! and an expiry. The filer looks the identity up like an API key, so it still decides who the caller is and
//! what the caller may do.

mod config;
mod fetch;
mod keys;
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
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::app::App;
use crate::limits::{
    OIDC_ASK_PAUSE, OIDC_FETCH_TIMEOUT, OIDC_KEYS_FRESH, OIDC_KEYS_KEPT, OIDC_TOKEN_BYTES_MAX,
    OIDC_WAITING_MAX,
};
use crate::outbound::CaBundle;
use fetch::FetchError;
use keys::{KeySet, USABLE_KEY};
use token::Signed;

pub use config::{OidcConfig, OidcConfigError};
pub use keys::{Algorithm, ParseAlgorithmError};

/// The cached keys of an issuer.
#[derive(Default)]
struct Known {
    /// The last fetched keys, and the time of that fetch.
    keys: Option<(Arc<KeySet>, Duration)>,
    /// Whether the last fetch succeeded.
    is_answering: bool,
}

struct Issuer {
    name: String,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    /// If set, the keys come from this file, and the issuer is never contacted.
    key_file: Option<PathBuf>,
    ca: CaBundle,
    clock: SharedClock,
    known: Mutex<Known>,
    /// Time of the last fetch triggered by an unknown key. The lock is held during such a fetch and the pause
    /// before it, so that other requests wait for its result.
    asked: Arc<tokio::sync::Mutex<Option<Duration>>>,
}

fn refused(why: &str) -> Failure {
    Failure::new(ErrorCode::Unauthenticated, format!("the bearer token opens nothing: {why}"))
}

impl Issuer {
    async fn load_keys(&self) -> Result<Vec<Value>, FetchError> {
        let Some(file) = &self.key_file else { return fetch::keys(&self.name, &self.ca).await };
        let path = file.clone();
        let read = tokio::task::spawn_blocking(move || fetch::keys_in_file(&path)).await;
        read.map_err(|error| FetchError::File(file.clone(), error.to_string()))?
    }

    /// Fetches the issuer's keys. If that fails, the cached keys remain valid.
    async fn ask(&self) {
        let told = tokio::time::timeout(OIDC_FETCH_TIMEOUT, self.load_keys()).await;
        let problem = match told {
            Ok(Ok(told)) => {
                let keys = KeySet::of(told, &self.algorithms);
                if keys.is_empty() {
                    tracing::warn!(issuer = self.name, "token issuer has no usable key: {USABLE_KEY}");
                }
                // Accept an empty set too, since withdrawn keys may have been stolen.
                let keys = Some((Arc::new(keys), self.clock.monotonic()));
                *self.known.lock() = Known { keys, is_answering: true };
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it did not answer in time".to_owned(),
        };
        tracing::warn!(
            issuer = self.name,
            problem,
            "cannot load the keys of a token issuer; cached keys stay valid"
        );
        self.known.lock().is_answering = false;
    }

    /// Returns the cached keys if they are still valid and include `id`.
    fn keys_with(&self, id: &str) -> Option<Arc<KeySet>> {
        let known = self.known.lock();
        let (keys, since) = known.keys.as_ref()?;
        let is_good = self.clock.monotonic() < *since + OIDC_KEYS_KEPT && keys.has(id);
        is_good.then(|| Arc::clone(keys))
    }

    /// Like `keys_with`, but fetches the keys if `id` is unknown. Fetches are rate-limited against forged key
    /// IDs, and all requests that arrived before a fetch share its result. Recent forged tokens can delay a
    /// valid one, but never cause it to be rejected.
    async fn find_key(self: &Arc<Self>, id: &str, places: &Arc<Semaphore>) -> Result<Arc<KeySet>, Failure> {
        if let Some(keys) = self.keys_with(id) {
            return Ok(keys);
        }
        let came = self.clock.monotonic();
        let _place = App::enter(places)?;
        let mut asked = Arc::clone(&self.asked).lock_owned().await;
        if self.keys_with(id).is_none() && asked.is_none_or(|before| before < came) {
            let next = asked.map_or(Duration::ZERO, |before| before + OIDC_ASK_PAUSE);
            let pause = next.saturating_sub(self.clock.monotonic());
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            *asked = Some(self.clock.monotonic());
            let issuer = Arc::clone(self);
            // Fetch in a separate task, so that a client disconnect does not cancel it for the other waiters.
            let asking = tokio::spawn(async move {
                let _asked = asked;
                issuer.ask().await;
            });
            // A panic counts as a fetch without a result.
            let _ = asking.await;
        }
        match self.keys_with(id) {
            Some(keys) => Ok(keys),
            None if self.known.lock().is_answering => {
                Err(refused(&format!("its issuer has no usable key with its `kid`; {USABLE_KEY}")))
            }
            None => {
                let text = "the issuer of the bearer token does not tell its keys now: try again in a moment";
                Err(Failure::new(ErrorCode::Unavailable, text))
            }
        }
    }
}

/// Verifies tokens from the configured issuers.
pub(crate) struct Issuers {
    all: Vec<Arc<Issuer>>,
    clock: SharedClock,
    /// One permit per request waiting for an issuer. This is limited because each also holds one of the
    /// gateway's shared request permits.
    places: Arc<Semaphore>,
}

impl Issuers {
    pub(crate) fn new(config: &OidcConfig, clock: &SharedClock) -> Self {
        let issuer = |(name, audiences): &(String, Vec<String>)| {
            Arc::new(Issuer {
                name: name.clone(),
                audiences: audiences.clone(),
                algorithms: config.algorithms.clone(),
                key_file: config.key_files.get(name).cloned(),
                ca: config.ca.clone(),
                clock: clock.clone(),
                known: Mutex::default(),
                asked: Arc::default(),
            })
        };
        let all = config.issuers.iter().map(issuer).collect();
        Self { all, clock: clock.clone(), places: Arc::new(Semaphore::new(OIDC_WAITING_MAX)) }
    }

    /// Fetches all keys at startup and then periodically, so that withdrawn keys soon stop working. Never
    /// returns.
    pub(crate) async fn keep_fresh(&self) {
        while !self.all.is_empty() {
            join_all(self.all.iter().map(|issuer| issuer.ask())).await;
            tokio::time::sleep(OIDC_KEYS_FRESH).await;
        }
        std::future::pending().await
    }

    /// Checks that an issuer is configured. An identity from any other could never be used.
    ///
    /// # Errors
    /// Returns `precondition_failed`, listing the configured issuers.
    pub(crate) fn check(&self, issuer: &str) -> Result<(), Failure> {
        let names: Vec<_> = self.all.iter().map(|known| known.name.as_str()).collect();
        let text = match names.as_slice() {
            names if names.contains(&issuer) => return Ok(()),
            [] => {
                "no tokens of other issuers are taken here: start the gateways with --oidc-issuer".to_owned()
            }
            names => format!("no tokens of {issuer:?} are taken here, only of {}", names.join(", ")),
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
        if self.all.is_empty() || !token::is_signed(token) {
            return Ok(None);
        }
        if token.len() > OIDC_TOKEN_BYTES_MAX {
            return Err(refused("it is too long"));
        }
        let signed = Signed::read(token).map_err(refused)?;
        let issuer = self.all.iter().find(|issuer| issuer.name == signed.claims.iss);
        let issuer = issuer.ok_or_else(|| refused("tokens of its issuer are not taken here"))?;
        // Do the cheap checks first, so that an expired token never triggers a fetch.
        let ends_ms = signed.ends_ms(&issuer.audiences, self.clock.wall_ms()).map_err(refused)?;
        if !signed.is_by(issuer.find_key(&signed.key, &self.places).await?.as_ref()) {
            return Err(refused("its issuer has not signed it"));
        }
        let identity = Identity { issuer: signed.claims.iss, subject: signed.claims.sub };
        Ok(Some((identity.token_hash(), ends_ms)))
    }
}
