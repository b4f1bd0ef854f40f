//! The secrets that keys of contents follow from: opened with a master key, and remembered for a while.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::encryption::{Lock, WrappedKey};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{BackupId, ContentHash, DomainKeyId};
use hay_common::random::Random;
use parking_lot::Mutex;

use super::master::MasterKeys;
use super::sealed::{ContentKey, Secret};
use crate::limits::{SECRETS_KNOWN, SECRETS_KNOWN_MAX};

/// See the module.
pub(crate) struct Secrets {
    /// `None`: nothing can be encrypted here, nor opened.
    masters: Option<Arc<dyn MasterKeys>>,
    /// Each with until when it is remembered, on the monotonic clock.
    known: Mutex<HashMap<DomainKeyId, (Arc<Secret>, Duration)>>,
    /// What the parts of the last backup are sealed with that were stored here: see [`super::parts`].
    pub(super) backup: Mutex<Option<(BackupId, WrappedKey)>>,
    clock: SharedClock,
}

fn no_master_key() -> Failure {
    let text = "this takes a master key, and there is none at hand: see docs/encryption.md";
    Failure::new(ErrorCode::KeyUnavailable, text)
}

impl Secrets {
    pub(crate) fn new(masters: Option<Arc<dyn MasterKeys>>, clock: SharedClock) -> Self {
        Self { masters, known: Mutex::default(), backup: Mutex::default(), clock }
    }

    /// Whether there is a master key.
    pub(crate) fn can_open(&self) -> bool {
        self.masters.is_some()
    }

    fn masters(&self) -> Result<&dyn MasterKeys, Failure> {
        self.masters.as_deref().ok_or_else(no_master_key)
    }

    /// The secret in a wrapped one.
    ///
    /// # Errors
    /// `key_unavailable` without the master key for it.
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
            // Those that are used are back at once.
            known.clear();
        }
        known.insert(key.id, (Arc::clone(&secret), now + SECRETS_KNOWN));
        Ok(secret)
    }

    /// The key of a content that is sealed with the secret of this id, from what the filer says of it.
    ///
    /// # Errors
    /// As [`Secrets::open`], also where what was lent does not open.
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

    /// A new secret, wrapped. Nobody relies on it before it has opened once.
    pub(crate) async fn draw(&self, random: &dyn Random) -> Result<WrappedKey, Failure> {
        let (id, mut secret) = (DomainKeyId::from_random(random.u128()), [0; 32]);
        random.fill(&mut secret);
        self.wrapped(id, secret).await
    }

    /// The same secret, wrapped with the newest master key.
    pub(crate) async fn rewrap(&self, key: &WrappedKey) -> Result<WrappedKey, Failure> {
        let secret = self.masters()?.unwrap(key).await?;
        self.wrapped(key.id, secret).await
    }

    async fn wrapped(&self, id: DomainKeyId, secret: [u8; 32]) -> Result<WrappedKey, Failure> {
        let masters = self.masters()?;
        let wrapped = masters.wrap(id, secret).await?;
        // What could not be opened again would be lost with all that is encrypted with it.
        match masters.unwrap(&wrapped).await? == secret {
            true => Ok(wrapped),
            false => {
                Err(Failure::new(ErrorCode::KeyUnavailable, "the master key does not open what it wrapped"))
            }
        }
    }
}
