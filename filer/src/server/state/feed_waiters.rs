//! Remembers clients that wait for changes, between the calls of their long poll.

use std::collections::HashMap;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::Failure;
use hay_fair::{FairPool, Owner, Permit};
use hay_namespace::command::Caller;
use hay_namespace::feed::query::{ChangeCursor, ChangesPage};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::fair_queue::too_many;
use crate::limits::{CHANGES_WAITER_TTL, CHANGES_WAITERS_MAX, CHANGES_WAITERS_RESERVE};
use crate::row_watch::RowNotifier;

/// A caller and its change-feed cursor.
pub(crate) type WaiterKey = (Caller, ChangeCursor);

/// Change-feed cursors that are caught up, each with a notifier that fires when new changes may exist.
pub(crate) struct FeedWaiters {
    /// Each with its expiry on the monotonic clock. A waiting client polls again before then.
    waiters: Mutex<HashMap<WaiterKey, (Waiter, Duration)>>,
    waiter_added: Notify,
    /// The calls that are waiting. Several may share one cursor.
    calls: FairPool,
}

#[derive(Clone)]
pub(crate) struct Waiter {
    pub owner: Owner,
    /// The empty page that was last returned.
    pub page: ChangesPage,
    pub notifier: RowNotifier,
}

impl FeedWaiters {
    pub fn new(clock: SharedClock) -> Self {
        let calls =
            FairPool::elastic(CHANGES_WAITERS_MAX, CHANGES_WAITERS_RESERVE, clock).named("filer_watchers");
        Self { waiters: Mutex::default(), waiter_added: Notify::new(), calls }
    }

    /// Admits a call that is about to wait.
    ///
    /// # Errors
    /// Returns `overloaded` if too many calls are waiting, and the tenant has its share of them.
    pub fn admit(&self, owner: Owner) -> Result<Permit, Failure> {
        self.calls.try_take(owner, 1).map_err(|_| too_many("long polls for changes"))
    }

    /// Returns the cached waiter for a cursor, unless its notifier has fired. Extends the entry's lifetime.
    pub(crate) fn get(&self, key: WaiterKey, now: Duration) -> Option<Waiter> {
        let mut waiters = self.waiters.lock();
        let (waiter, expires_at) =
            waiters.get_mut(&key).filter(|(waiter, _)| !waiter.notifier.has_fired())?;
        *expires_at = now + CHANGES_WAITER_TTL;
        Some(waiter.clone())
    }

    /// Caches a waiter for its next call. If the cache is full, that call reads the feed instead.
    pub(crate) fn insert(&self, key: WaiterKey, waiter: &Waiter, now: Duration) {
        let mut waiters = self.waiters.lock();
        if waiters.len() < CHANGES_WAITERS_MAX || waiters.contains_key(&key) {
            waiters.insert(key, (waiter.clone(), now + CHANGES_WAITER_TTL));
        }
        drop(waiters);
        self.waiter_added.notify_one();
    }

    pub fn remove(&self, key: WaiterKey) {
        self.waiters.lock().remove(&key);
    }

    /// Removes entries that have expired or whose notifier has fired. Returns true if none is left.
    pub fn remove_stale(&self, now: Duration) -> bool {
        let mut waiters = self.waiters.lock();
        waiters.retain(|_, (waiter, expires_at)| *expires_at > now && !waiter.notifier.has_fired());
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
