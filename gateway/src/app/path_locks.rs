//! Per-file locks that serialise PATCH requests on one gateway. They are not needed for correctness, but
//! avoid conflicts that would make a request start over.

use std::collections::HashMap;
use std::sync::Arc;

use hay_common::ids::TenantId;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// A tree and a path in it.
type LockKey = (TenantId, String);

/// Locks of the files being changed.
#[derive(Default)]
pub(crate) struct PathLocks(Mutex<HashMap<LockKey, Arc<tokio::sync::Mutex<()>>>>);

/// A lock guard. Dropping it releases the lock, and then removes unused locks from the map.
pub(crate) struct PathGuard<'t> {
    _guard: OwnedMutexGuard<()>,
    _cleanup: Cleanup<'t>,
}

struct Cleanup<'t>(&'t PathLocks);

impl Drop for Cleanup<'_> {
    fn drop(&mut self) {
        self.0.0.lock().retain(|_, file_lock| Arc::strong_count(file_lock) > 1);
    }
}

impl PathLocks {
    /// Waits until no other request on this gateway is changing the file.
    pub(crate) async fn acquire(&self, key: LockKey) -> PathGuard<'_> {
        let cleanup = Cleanup(self);
        let file_lock = Arc::clone(self.0.lock().entry(key).or_default());
        PathGuard { _guard: file_lock.lock_owned().await, _cleanup: cleanup }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn lock_is_exclusive_and_cleaned_up() {
        let locks = PathLocks::default();
        let key = |path: &str| (TenantId::from_random(1), path.to_owned());
        let first = locks.acquire(key("a")).await;
        assert!(locks.acquire(key("a")).now_or_never().is_none(), "a cancelled waiter leaves no lock behind");
        let other = locks.acquire(key("b")).now_or_never().expect("another file");
        assert_eq!(locks.0.lock().len(), 2);
        drop(first);
        drop(locks.acquire(key("a")).now_or_never().expect("the lock is free"));
        drop(other);
        assert!(locks.0.lock().is_empty());
    }
}
