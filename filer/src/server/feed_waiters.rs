//! Remembers clients that wait for changes, between the calls of their long poll.

use std::collections::HashMap;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::command::Caller;
use hay_namespace::feed::query::{ChangeCursor, ChangesPage};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::limits::{CHANGES_READS_MAX, CHANGES_WAITER_TTL, CHANGES_WAITERS_CACHED_MAX};
use crate::row_watch::RowNotifier;

/// A caller and its change-feed cursor.
pub(super) type WaiterKey = (Caller, ChangeCursor);

/// Change-feed cursors that are caught up, each with a notifier that fires when new changes may exist.
pub(crate) struct FeedWaiters {
    waiters: Mutex<HashMap<WaiterKey, Waiter>>,
    waiter_added: Notify,
    /// Limits the number of concurrent change-feed reads.
    pub read_permits: Semaphore,
}

impl Default for FeedWaiters {
    fn default() -> Self {
        let read_permits = Semaphore::new(CHANGES_READS_MAX);
        Self { waiters: Mutex::default(), waiter_added: Notify::new(), read_permits }
    }
}

struct Waiter {
    /// The empty page that was last returned.
    page: ChangesPage,
    notifier: RowNotifier,
    /// Expiry on the monotonic clock. A waiting client polls again before then.
    expires_at: Duration,
}

impl FeedWaiters {
    /// Returns the cached page and notifier for a cursor, unless the notifier has fired. Extends the entry's
    /// lifetime.
    pub fn get(&self, key: WaiterKey, now: Duration) -> Option<(ChangesPage, RowNotifier)> {
        let mut waiters = self.waiters.lock();
        let waiter = waiters.get_mut(&key).filter(|waiter| !waiter.notifier.has_fired())?;
        waiter.expires_at = now + CHANGES_WAITER_TTL;
        Some((waiter.page.clone(), waiter.notifier.clone()))
    }

    /// Caches a cursor's empty page for the next call.
    ///
    /// # Errors
    /// Returns `overloaded` if too many clients are waiting.
    pub fn insert(
        &self,
        key: WaiterKey,
        page: &ChangesPage,
        notifier: &RowNotifier,
        now: Duration,
    ) -> Result<(), Failure> {
        let mut waiters = self.waiters.lock();
        if waiters.len() >= CHANGES_WAITERS_CACHED_MAX && !waiters.contains_key(&key) {
            let text = "too many clients are waiting for changes on this filer; try again later";
            return Err(Failure::new(ErrorCode::Overloaded, text));
        }
        let (page, notifier) = (page.clone(), notifier.clone());
        waiters.insert(key, Waiter { page, notifier, expires_at: now + CHANGES_WAITER_TTL });
        drop(waiters);
        self.waiter_added.notify_one();
        Ok(())
    }

    pub fn remove(&self, key: WaiterKey) {
        self.waiters.lock().remove(&key);
    }

    /// Removes entries that have expired or whose notifier has fired. Returns true if none is left.
    pub fn remove_stale(&self, now: Duration) -> bool {
        let mut waiters = self.waiters.lock();
        waiters.retain(|_, waiter| waiter.expires_at > now && !waiter.notifier.has_fired());
        waiters.is_empty()
    }

    /// Waits until a client starts waiting.
    pub async fn wait_for_waiter(&self) {
        self.waiter_added.notified().await;
    }

    /// Returns the number of cached cursors.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.waiters.lock().len()
    }
}
