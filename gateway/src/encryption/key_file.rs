//! Local master keys that follow changes to their file.
//!
//! A file that is replaced by mistake is usually restored, and its keys then exist nowhere. So an unrelated file
//! wraps nothing, and a key that leaves the file still unwraps, which lets a rotation save its secrets.

use std::fmt;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::DomainKeyId;
use parking_lot::Mutex;

use super::local::LocalKeys;
use super::master::{LOCAL_PREFIX, MasterKeys};
use super::reload::Reloaded;

/// A master key file, which is reread at each use.
pub struct KeyFile {
    file: Reloaded<Arc<LocalKeys>>,
    /// The file's contents at startup, and each later version that added a key and was used.
    used: Mutex<Vec<Arc<LocalKeys>>>,
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyFile")
    }
}

impl KeyFile {
    /// Starts with `keys`. Whenever `read` fails, the last good keys remain in use.
    pub fn new(
        keys: LocalKeys,
        read: impl Fn() -> Result<LocalKeys, String> + Send + Sync + 'static,
    ) -> Self {
        let first = Arc::new(keys);
        let file = Reloaded::new(Some(Arc::clone(&first)), move |previous: Option<&Arc<LocalKeys>>| {
            let keys = read()?;
            if previous.is_some_and(|previous| !previous.names().eq(keys.names())) {
                let master_keys = keys.names().collect::<Vec<_>>().join(",");
                tracing::info!(master_keys, "master key file reloaded");
            }
            Ok(Arc::new(keys))
        });
        Self { file, used: Mutex::new(vec![first]) }
    }

    fn used_version_with(&self, name: &str) -> Option<Arc<LocalKeys>> {
        self.used.lock().iter().find(|keys| keys.contains(name)).cloned()
    }

    fn mark_used(&self, keys: &Arc<LocalKeys>) {
        let mut used = self.used.lock();
        if !keys.names().all(|name| used.iter().any(|version| version.contains(name))) {
            used.push(Arc::clone(keys));
        }
    }

    async fn wrap_secret(&self, id: DomainKeyId, secret: [u8; 32]) -> Result<WrappedKey, Failure> {
        let keys = self.file.get().await?;
        if !keys.names().any(|name| self.used_version_with(name).is_some()) {
            let message = "--master-key-file now has none of the keys that the gateway has used; restore the \
                           file, and append a new key to it instead of replacing it";
            return Err(Failure::new(ErrorCode::KeyUnavailable, message));
        }
        self.mark_used(&keys);
        keys.wrap(id, secret).await
    }

    async fn unwrap_secret(&self, key: &WrappedKey) -> Result<[u8; 32], Failure> {
        let current = self.file.get().await?;
        let keys = self.used_version_with(&key.master).unwrap_or(current);
        let secret = MasterKeys::unwrap(keys.as_ref(), key).await?;
        // A stored secret proves that the file belongs to this cluster.
        self.mark_used(&keys);
        Ok(secret)
    }

    async fn probe_file(&self, key: &WrappedKey) -> Result<(), Failure> {
        self.unwrap_secret(key).await?;
        if self.file.get().await?.contains(&key.master) {
            return Ok(());
        }
        let message = format!(
            "master key {} is required, but is no longer in --master-key-file, so a restart would lose it; put it \
             back, or run `hay encryption rotate` on this gateway first",
            key.master
        );
        Err(Failure::new(ErrorCode::KeyUnavailable, message))
    }
}

impl MasterKeys for KeyFile {
    fn wrap(&self, id: DomainKeyId, secret: [u8; 32]) -> BoxFuture<'_, Result<WrappedKey, Failure>> {
        self.wrap_secret(id, secret).boxed()
    }

    fn unwrap<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<[u8; 32], Failure>> {
        self.unwrap_secret(key).boxed()
    }

    fn probe<'a>(&'a self, key: &'a WrappedKey) -> BoxFuture<'a, Result<(), Failure>> {
        self.probe_file(key).boxed()
    }

    fn name_prefix(&self) -> &str {
        LOCAL_PREFIX
    }
}
