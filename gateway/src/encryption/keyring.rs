//! Master keys from several *sources*, such as a file and Vault, for moving from one to another.
//!
//! Each wrapped secret names its master key, and the name selects the source that unwraps it: the key file or one of
//! two Vault keys. A move is therefore an ordinary rotation, which replaces each secret's row atomically and stores no
//! state of its own. A separate setting selects the source that wraps, so that every gateway can unwrap with the new
//! key before any wraps with it.
//!
//! The name of a Vault key omits the server's address and namespace, which can change while the key stays the same. A
//! gateway refuses two sources with one name, because rotation would skip the old key's secrets and the status would
//! hide them.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use hay_common::encryption::WrappedKey;
use hay_common::error::Failure;
use hay_common::ids::DomainKeyId;

use super::master::{MasterKeys, missing_key, source_name};

/// Two sources give their keys the same names, so rotation could not tell which one wrapped a secret.
#[derive(Debug, thiserror::Error)]
#[error(
    "both Vault keys would be recorded as {0}; give the new key a name or a mount that the old one does not have"
)]
pub struct SameKeyName(String);

/// Wraps with one source, and unwraps with the source that the wrapped secret names.
#[derive(Debug)]
pub struct Keyring {
    wrapping: Arc<dyn MasterKeys>,
    /// Includes `wrapping`.
    sources: Vec<Arc<dyn MasterKeys>>,
}

impl Keyring {
    /// The `others` only unwrap.
    ///
    /// # Errors
    /// See [`SameKeyName`].
    pub fn new(wrapping: Arc<dyn MasterKeys>, others: Vec<Arc<dyn MasterKeys>>) -> Result<Self, SameKeyName> {
        let mut sources = vec![Arc::clone(&wrapping)];
        for other in others {
            if sources.iter().any(|source| source.name_prefix() == other.name_prefix()) {
                return Err(SameKeyName(source_name(other.as_ref()).to_owned()));
            }
            sources.push(other);
        }
        Ok(Self { wrapping, sources })
    }

    fn source_of(&self, key: &WrappedKey) -> Result<&dyn MasterKeys, Failure> {
        if let Some(source) = self.sources.iter().find(|source| key.master.starts_with(source.name_prefix()))
        {
            return Ok(source.as_ref());
        }
        let available: Vec<_> = self.sources.iter().map(|source| source_name(source.as_ref())).collect();
        Err(missing_key(&key.master, &available.join(", ")))
    }
}

impl MasterKeys for Keyring {
    fn wrap(&self, id: DomainKeyId, secret: [u8; 32]) -> BoxFuture<'_, Result<WrappedKey, Failure>> {
        self.wrapping.wrap(id, secret)
    }

    fn unwrap<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<[u8; 32], Failure>> {
        async move { MasterKeys::unwrap(self.source_of(key)?, key).await }.boxed()
    }

    fn probe<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<(), Failure>> {
        async move { self.source_of(key)?.probe(key).await }.boxed()
    }

    fn name_prefix(&self) -> &str {
        ""
    }

    fn sources(&self) -> &[Arc<dyn MasterKeys>] {
        &self.sources
    }

    fn renew_credentials(&self) -> BoxFuture<'_, ()> {
        join_all(self.sources.iter().map(|source| source.renew_credentials())).map(drop).boxed()
    }
}
