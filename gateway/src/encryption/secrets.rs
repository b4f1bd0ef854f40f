//! Unwraps and caches secrets. A secret is the key of a tenant or of the cluster from which content keys are
//! derived. It is stored only in wrapped form, encrypted with a master key.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hay_common::clock::SharedClock;
use hay_common::encryption::{KeyMaterial, WrappedKey};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, ContentHash, DomainKeyId};
use hay_common::random::Random;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::format::{ContentKey, Secret};
use super::master::{MasterKeys, source_name};
use crate::limits::{SECRET_CACHE_ENTRIES_MAX, SECRET_CACHE_TTL};

/// The names of the master keys that cannot be used, each with the cause.
pub(crate) type UnusableKeys = BTreeMap<String, String>;

/// One of several sources of master keys, which no stored secret depends on.
pub(crate) struct UnusedSource {
    /// The name of its newest key, or of the source if it fails.
    pub(crate) name: String,
    /// Why it could not wrap and unwrap a secret.
    pub(crate) problem: Option<String>,
}

/// A gateway's master keys and its cache of unwrapped secrets.
pub(crate) struct Secrets {
    /// With `None`, this gateway can neither encrypt nor decrypt.
    master_keys: Option<Arc<dyn MasterKeys>>,
    /// Cached secrets with their expiry on the monotonic clock.
    cache: Mutex<HashMap<DomainKeyId, (Arc<Secret>, Duration)>>,
    /// The secret of the last backup whose parts this gateway stored; see [`super::backup`].
    pub(super) backup: Mutex<Option<(BackupId, WrappedKey)>>,
    /// The result of the last check of the master keys; see [`crate::jobs::key_health`].
    pub(crate) unusable: Mutex<UnusableKeys>,
    /// Becomes true once this gateway has generated a secret, or its check of the master keys has found one.
    pub(crate) are_used: watch::Sender<bool>,
    clock: SharedClock,
}

fn no_master_key() -> Failure {
    let message = "the gateway has no master key; start it with --master-key-file or --vault-address";
    Failure::new(ErrorCode::KeyUnavailable, message)
}

impl Secrets {
    pub(crate) fn new(master_keys: Option<Arc<dyn MasterKeys>>, clock: SharedClock) -> Self {
        Self {
            master_keys,
            cache: Mutex::default(),
            backup: Mutex::default(),
            unusable: Mutex::default(),
            are_used: watch::Sender::new(false),
            clock,
        }
    }

    /// Whether there is a master key.
    pub(crate) fn has_master_key(&self) -> bool {
        self.master_keys.is_some()
    }

    fn master_keys(&self) -> Result<&dyn MasterKeys, Failure> {
        self.master_keys.as_deref().ok_or_else(no_master_key)
    }

    /// See [`MasterKeys::renew_credentials`].
    pub(crate) async fn renew_credentials(&self) {
        match &self.master_keys {
            Some(master_keys) => master_keys.renew_credentials().await,
            None => std::future::pending().await,
        }
    }

    /// Checks that a secret can be unwrapped, bypassing the cache.
    pub(crate) async fn probe(&self, key: &WrappedKey) -> Result<(), Failure> {
        self.master_keys()?.probe(key).await
    }

    /// Tests the sources that hold none of the master keys `in_use`: the new one before a move, and the old one
    /// after it. Returns nothing if the gateway has only one source.
    pub(crate) async fn unused_sources(&self, in_use: &BTreeMap<String, u64>) -> Vec<UnusedSource> {
        let mut probes = Vec::new();
        for source in self.master_keys.as_deref().map(MasterKeys::sources).unwrap_or_default() {
            if !in_use.keys().any(|name| name.starts_with(source.name_prefix())) {
                probes.push(probe_unused(source.as_ref()));
            }
        }
        join_all(probes).await
    }

    /// Unwraps a secret, using the cache.
    ///
    /// # Errors
    /// Returns `key_unavailable` without the required master key.
    pub(crate) async fn unwrap_cached(&self, key: &WrappedKey) -> Result<Arc<Secret>, Failure> {
        let now = self.clock.monotonic();
        if let Some((secret, expiry)) = self.cache.lock().get(&key.id)
            && now < *expiry
        {
            return Ok(Arc::clone(secret));
        }
        let secret = Arc::new(Secret(self.master_keys()?.unwrap(key).await?));
        let mut cache = self.cache.lock();
        if cache.len() >= SECRET_CACHE_ENTRIES_MAX {
            // Secrets in use are cached again on their next lookup.
            cache.clear();
        }
        cache.insert(key.id, (Arc::clone(&secret), now + SECRET_CACHE_TTL));
        Ok(secret)
    }

    /// Returns the key of a content encrypted under the secret `original_secret`, using the key material that
    /// the filer returned.
    ///
    /// # Errors
    /// See [`Secrets::unwrap_cached`]. Also fails if a rewrapped content key cannot be unwrapped.
    pub(crate) async fn content_key(
        &self,
        key_material: &KeyMaterial,
        hash: &ContentHash,
        original_secret: DomainKeyId,
    ) -> Result<ContentKey, Failure> {
        let secret = self.unwrap_cached(&key_material.key).await?;
        if key_material.content_key.is_empty() {
            return Ok(secret.content_key(hash));
        }
        let unwrapped = secret.unwrap(hash, original_secret, &key_material.content_key);
        unwrapped.map_err(|_| {
            Failure::new(ErrorCode::KeyUnavailable, format!("cannot unwrap the key of content {hash}"))
        })
    }

    /// Generates and wraps a new secret, and verifies that it can be unwrapped.
    pub(crate) async fn generate(&self, random: &dyn Random) -> Result<WrappedKey, Failure> {
        let (id, mut secret) = (DomainKeyId::from_random(random.u128()), [0; 32]);
        random.fill(&mut secret);
        self.are_used.send_replace(true);
        wrap_verified(self.master_keys()?, id, secret).await
    }

    /// Rewraps a secret with the newest master key.
    pub(crate) async fn rewrap(&self, key: &WrappedKey) -> Result<WrappedKey, Failure> {
        let secret = self.master_keys()?.unwrap(key).await?;
        wrap_verified(self.master_keys()?, key.id, secret).await
    }
}

async fn probe_unused(source: &dyn MasterKeys) -> UnusedSource {
    match wrap_verified(source, DomainKeyId::from_random(0), [0; 32]).await {
        Ok(wrapped) => UnusedSource { name: wrapped.master, problem: None },
        Err(failure) => UnusedSource { name: source_name(source).to_owned(), problem: Some(failure.message) },
    }
}

async fn wrap_verified(
    master_keys: &dyn MasterKeys,
    id: DomainKeyId,
    secret: [u8; 32],
) -> Result<WrappedKey, Failure> {
    let wrapped = master_keys.wrap(id, secret).await?;
    // A secret that cannot be unwrapped would lose all data encrypted under it.
    match master_keys.unwrap(&wrapped).await? == secret {
        true => Ok(wrapped),
        false => Err(Failure::new(
            ErrorCode::KeyUnavailable,
            "the master key cannot unwrap a secret that it just wrapped",
        )),
    }
}
