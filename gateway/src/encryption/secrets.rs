//! Unwraps and caches the secrets from which content keys are derived.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::encryption::{Lock, WrappedKey};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, ContentHash, DomainKeyId};
use hay_common::random::Random;
use parking_lot::Mutex;

use super::health::UnusableKeys;
use super::master::MasterKeys;
use super::sealed::{ContentKey, Secret};
use crate::limits::{SECRETS_KNOWN, SECRETS_KNOWN_MAX};

/// A gateway's master keys and its cache of unwrapped secrets.
pub(crate) struct Secrets {
    /// With `None`, this gateway can neither encrypt nor decrypt.
    masters: Option<Arc<dyn MasterKeys>>,
    /// Cached secrets with their expiry on the monotonic clock.
    known: Mutex<HashMap<DomainKeyId, (Arc<Secret>, Duration)>>,
    /// The secret of the last backup whose parts this gateway stored; see [`super::parts`].
    pub(super) backup: Mutex<Option<(BackupId, WrappedKey)>>,
    /// The result of the last check of the master keys; see [`super::health`].
    pub(super) unusable: Mutex<UnusableKeys>,
    clock: SharedClock,
}

fn no_master_key() -> Failure {
    let text = "the gateway has no master key; start it with --master-key-file or --vault-address";
    Failure::new(ErrorCode::KeyUnavailable, text)
}

impl Secrets {
    pub(crate) fn new(masters: Option<Arc<dyn MasterKeys>>, clock: SharedClock) -> Self {
        Self { masters, known: Mutex::default(), backup: Mutex::default(), unusable: Mutex::default(), clock }
    }

    /// Whether there is a master key.
    pub(crate) fn can_open(&self) -> bool {
        self.masters.is_some()
    }

    fn masters(&self) -> Result<&dyn MasterKeys, Failure> {
        self.masters.as_deref().ok_or_else(no_master_key)
    }

    /// See [`MasterKeys::renew_credentials`].
    pub(crate) async fn renew_credentials(&self) {
        match &self.masters {
            Some(masters) => masters.renew_credentials().await,
            None => std::future::pending().await,
        }
    }

    /// Checks that a secret can be unwrapped, bypassing the cache.
    pub(super) async fn probe(&self, key: &WrappedKey) -> Result<(), Failure> {
        self.masters()?.unwrap(key).await.map(drop)
    }

    /// Unwraps a secret, using the cache.
    ///
    /// # Errors
    /// Returns `key_unavailable` without the required master key.
    pub(crate) async fn open(&self, key: &WrappedKey) -> Result<Arc<Secret>, Failure> {
        let now = self.clock.monotonic();
        if let Some((secret, until)) = self.known.lock().get(&key.id)
            && now < *until
        {
            return Ok(Arc::clone(secret));
        }
        let secret = Arc::new(Secret(self.masters()?.unwrap(key).await?));
        let mut known = self.known.lock();
        if known.len() >= SECRETS_KNOWN_MAX {
            // Secrets in use are cached again on their next lookup.
            known.clear();
        }
        known.insert(key.id, (Arc::clone(&secret), now + SECRETS_KNOWN));
        Ok(secret)
    }

    /// Returns the key of a content encrypted under the secret `sealed_with`, using the `lock` that the filer
    /// returned.
    ///
    /// # Errors
    /// See [`Secrets::open`]. Also fails if a rewrapped content key cannot be unwrapped.
    pub(crate) async fn content_key(
        &self,
        lock: &Lock,
        (hash, sealed_with): (&ContentHash, DomainKeyId),
    ) -> Result<ContentKey, Failure> {
        let secret = self.open(&lock.key).await?;
        if lock.content_key.is_empty() {
            return Ok(secret.content_key(hash));
        }
        let opened = secret.unwrap((hash, sealed_with), &lock.content_key);
        opened.map_err(|_| {
            Failure::new(ErrorCode::KeyUnavailable, format!("the key of content {hash} does not open"))
        })
    }

    /// Generates and wraps a new secret, and verifies that it can be unwrapped.
    pub(crate) async fn draw(&self, random: &dyn Random) -> Result<WrappedKey, Failure> {
        let (id, mut secret) = (DomainKeyId::from_random(random.u128()), [0; 32]);
        random.fill(&mut secret);
        self.wrapped(id, secret).await
    }

    /// Rewraps a secret with the newest master key.
    pub(crate) async fn rewrap(&self, key: &WrappedKey) -> Result<WrappedKey, Failure> {
        let secret = self.masters()?.unwrap(key).await?;
        self.wrapped(key.id, secret).await
    }

    async fn wrapped(&self, id: DomainKeyId, secret: [u8; 32]) -> Result<WrappedKey, Failure> {
        let masters = self.masters()?;
        let wrapped = masters.wrap(id, secret).await?;
        // A secret that cannot be unwrapped would lose all data encrypted under it.
        match masters.unwrap(&wrapped).await? == secret {
            true => Ok(wrapped),
            false => {
                Err(Failure::new(ErrorCode::KeyUnavailable, "the master key does not open what it wrapped"))
            }
        }
    }
}
