//! The interface to master keys, whether local or in Vault.

use std::fmt;

use futures::future::BoxFuture;
use hay_common::encryption::WrappedKey;
use hay_common::error::Failure;
use hay_common::ids::DomainKeyId;

/// Wraps secrets with the newest master key, and unwraps them with whichever key wrapped them.
pub trait MasterKeys: fmt::Debug + Send + Sync {
    /// Wraps a secret, binding it to `id`.
    ///
    /// # Errors
    /// Returns `key_unavailable` or `unavailable`.
    fn wrap(&self, id: DomainKeyId, secret: [u8; 32]) -> BoxFuture<'_, Result<WrappedKey, Failure>>;

    /// Unwraps a secret.
    ///
    /// # Errors
    /// Returns `key_unavailable` if no key can unwrap it, or `unavailable`.
    fn unwrap<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<[u8; 32], Failure>>;

    /// Background job that keeps the credentials for the key service from expiring. Never returns.
    fn renew_credentials(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}
