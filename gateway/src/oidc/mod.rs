//! Tokens of other issuers (OpenID Connect): whoever shows one is the user who has that identity (docs/design/access-control.md).
//!
//! A gateway verifies such a token by itself, with keys that it asks the issuer for. What is left of it is an [`Identity`] and an end, and the filer is
//! asked for that as for a key: so who somebody is, and what he may do, is decided where it always is.

mod fetch;
mod keys;
mod token;

#[cfg(test)]
mod issuer;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::identity::Identity;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::app::App;
use crate::limits::{
    OIDC_ASK_PAUSE, OIDC_FETCH_TIMEOUT, OIDC_ISSUERS_MAX, OIDC_KEYS_FRESH, OIDC_KEYS_KEPT,
    OIDC_TOKEN_BYTES_MAX, OIDC_WAITING_MAX,
};
use keys::KeySet;
use token::Signed;

pub(crate) use fetch::{asking, trusted};

pub use keys::{Algorithm, ParseAlgorithmError};

/// Issuers whose tokens a gateway takes.
#[derive(Debug, Clone, Default)]
pub struct OidcConfig {
    /// Each with those for whom its tokens have to be.
    issuers: Vec<(String, Vec<String>)>,
    algorithms: Vec<Algorithm>,
}

/// Why issuers can't be used as they are named.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OidcConfigError {
    /// Others could answer in its place.
    #[error("the issuer {0:?} can't be trusted: its address begins with https://, or is on this machine")]
    Address(String),
    /// It is not said whom its tokens are for.
    #[error(
        "name the audience of each issuer, in the same order, or one for all: there are {0} issuers and {1} audiences"
    )]
    Audiences(usize, usize),
    /// There are too many.
    #[error("a gateway takes tokens of {OIDC_ISSUERS_MAX} issuers at most")]
    TooMany,
}

impl OidcConfig {
    /// Takes tokens of these issuers, each for the audience that stands in its place, or all for the same one. Who stands there twice has two.
    ///
    /// # Errors
    /// See [`OidcConfigError`].
    pub fn new(
        issuers: &[String],
        audiences: &[String],
        algorithms: Vec<Algorithm>,
    ) -> Result<Self, OidcConfigError> {
        let matches = audiences.len() == issuers.len() || (audiences.len() == 1 && !issuers.is_empty());
        if !matches || audiences.iter().any(String::is_empty) {
            return Err(OidcConfigError::Audiences(issuers.len(), audiences.len()));
        }
        let mut taken: Vec<(String, Vec<String>)> = Vec::new();
        for (issuer, audience) in issuers.iter().zip(audiences.iter().cycle()) {
            if fetch::trusted(issuer).is_none() {
                return Err(OidcConfigError::Address(issuer.clone()));
            }
            match taken.iter_mut().find(|(known, _)| known == issuer) {
                Some((_, known)) => known.push(audience.clone()),
                None => taken.push((issuer.clone(), vec![audience.clone()])),
            }
        }
        match taken.len() <= OIDC_ISSUERS_MAX {
            true => Ok(Self { issuers: taken, algorithms }),
            false => Err(OidcConfigError::TooMany),
        }
    }
}

/// What is known of an issuer's keys.
#[derive(Default)]
struct Known {
    /// Those that it told last, and when.
    keys: Option<(Arc<KeySet>, Duration)>,
    /// Whether it told them when it was last asked.
    is_answering: bool,
}

struct Issuer {
    name: String,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    clock: SharedClock,
    known: Mutex<Known>,
    /// When it was last asked for a key that somebody showed. Held by who asks, and by who waits to: the others wait for that.
    asked: Arc<tokio::sync::Mutex<Option<Duration>>>,
}

fn refused(why: &str) -> Failure {
    Failure::new(ErrorCode::Unauthenticated, format!("the bearer token opens nothing: {why}"))
}

impl Issuer {
    /// Asks it for its keys. Those that are known are good until it tells others.
    async fn ask(&self) {
        let told = tokio::time::timeout(OIDC_FETCH_TIMEOUT, fetch::keys(&self.name)).await;
        let problem = match told {
            Ok(Ok(told)) => {
                let keys = KeySet::of(told, &self.algorithms);
                if keys.is_empty() {
                    tracing::warn!(
                        issuer = self.name,
                        "an issuer of tokens tells no key of an algorithm that is taken here: none of its tokens is good"
                    );
                }
                // That there is none is an answer, too: what it has withdrawn may have been stolen.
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
            "an issuer of tokens does not tell its keys: known ones are still good"
        );
        self.known.lock().is_answering = false;
    }

    /// Its keys, if the one of that name is among them.
    fn keys_with(&self, id: &str) -> Option<Arc<KeySet>> {
        let known = self.known.lock();
        let (keys, since) = known.keys.as_ref()?;
        let is_good = self.clock.monotonic() < *since + OIDC_KEYS_KEPT && keys.has(id);
        is_good.then(|| Arc::clone(keys))
    }

    /// The same. Where the key is new it is asked for them, but not for every token that somebody has made up: all who came before it was asked share
    /// the answer, and it is asked so often at most. Nobody is refused for what others have made up a moment ago.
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
            // Whoever goes away must not leave the others without an answer.
            let asking = tokio::spawn(async move {
                let _asked = asked;
                issuer.ask().await;
            });
            // One that has panicked has told nothing.
            let _ = asking.await;
        }
        match self.keys_with(id) {
            Some(keys) => Ok(keys),
            None if self.known.lock().is_answering => Err(refused("its key is none of its issuer's")),
            None => {
                let text = "the issuer of the bearer token does not tell its keys now: try again in a moment";
                Err(Failure::new(ErrorCode::Unavailable, text))
            }
        }
    }
}

/// Verifies tokens of the issuers that a gateway was told of.
pub(crate) struct Issuers {
    all: Vec<Arc<Issuer>>,
    clock: SharedClock,
    /// One permit for each request that waits for an issuer. Each has a place among the requests in work, too, and those are for everybody.
    places: Arc<Semaphore>,
}

impl Issuers {
    pub(crate) fn new(config: &OidcConfig, clock: &SharedClock) -> Self {
        let issuer = |(name, audiences): &(String, Vec<String>)| {
            Arc::new(Issuer {
                name: name.clone(),
                audiences: audiences.clone(),
                algorithms: config.algorithms.clone(),
                clock: clock.clone(),
                known: Mutex::default(),
                asked: Arc::default(),
            })
        };
        let all = config.issuers.iter().map(issuer).collect();
        Self { all, clock: clock.clone(), places: Arc::new(Semaphore::new(OIDC_WAITING_MAX)) }
    }

    /// Asks for keys before anybody needs them, and again and again: what an issuer has withdrawn is not good for long. Never ends.
    pub(crate) async fn keep_fresh(&self) {
        while !self.all.is_empty() {
            join_all(self.all.iter().map(|issuer| issuer.ask())).await;
            tokio::time::sleep(OIDC_KEYS_FRESH).await;
        }
        std::future::pending().await
    }

    /// Refuses an issuer whose tokens are not taken: what it calls somebody would never let him in.
    ///
    /// # Errors
    /// `precondition_failed`, with those that are.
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

    /// What the filer knows the holder of a token by, and when that ends, in ms. `None`: it is no such token, but a key's.
    ///
    /// # Errors
    /// `unauthenticated` for one that is not good here; `unavailable` where its issuer would have to say, and does not; `overloaded`.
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
        // First what costs nothing: nobody is asked for the key of a token that is over.
        let ends_ms = signed.ends_ms(&issuer.audiences, self.clock.wall_ms()).map_err(refused)?;
        if !signed.is_by(issuer.find_key(&signed.key, &self.places).await?.as_ref()) {
            return Err(refused("its issuer has not signed it"));
        }
        let identity = Identity { issuer: signed.claims.iss, subject: signed.claims.sub };
        Ok(Some((identity.token_hash(), ends_ms)))
    }
}
