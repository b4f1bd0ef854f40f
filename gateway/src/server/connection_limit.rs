//! The connection limit. At the limit, the longest idle connections are evicted for new ones, so idle
//! connections cannot lock other clients out.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::{HTTP_EVICTION_BATCH, HTTP_EVICTION_IDLE_MIN};
use crate::message::activity::Activity;

/// Interval at which a waiting connection rechecks for idle ones.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A listener's connection permits.
pub(crate) struct ConnectionLimit {
    free: Arc<Semaphore>,
    connections: Mutex<BTreeMap<u64, Arc<Activity>>>,
}

/// The permit of one connection, released on drop.
pub(crate) struct ConnectionPermit {
    limit: Arc<ConnectionLimit>,
    number: u64,
    _permit: OwnedSemaphorePermit,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.limit.connections.lock().remove(&self.number);
    }
}

impl ConnectionLimit {
    /// Allows `count` connections.
    pub(crate) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(count)), connections: Mutex::default() })
    }

    /// Takes a permit for a connection. If none is free, evicts idle connections, or waits while all are
    /// busy.
    pub(crate) async fn take(self: &Arc<Self>, activity: &Arc<Activity>) -> ConnectionPermit {
        loop {
            if self.free.available_permits() == 0 {
                self.evict_idle();
            }
            let permit = tokio::time::timeout(RECHECK_INTERVAL, Arc::clone(&self.free).acquire_owned()).await;
            // The semaphore is never closed.
            let Ok(Ok(permit)) = permit else { continue };
            // Nothing was read during the wait, so restart the idle time to avoid an immediate eviction.
            activity.reset_idle_time();
            let mut connections = self.connections.lock();
            let number = connections.last_key_value().map_or(0, |(last, _)| last + 1);
            connections.insert(number, Arc::clone(activity));
            return ConnectionPermit { limit: Arc::clone(self), number, _permit: permit };
        }
    }

    /// Asks the longest idle connections to close.
    fn evict_idle(&self) {
        let connections = self.connections.lock();
        let all = connections.values().map(|activity| (activity.idle_for(), activity));
        let mut idle_connections: Vec<(Duration, &Arc<Activity>)> =
            all.filter(|(idle, _)| *idle >= HTTP_EVICTION_IDLE_MIN).collect();
        if idle_connections.len() > HTTP_EVICTION_BATCH {
            idle_connections.select_nth_unstable_by_key(HTTP_EVICTION_BATCH, |(idle, _)| Reverse(*idle));
            idle_connections.truncate(HTTP_EVICTION_BATCH);
        }
        idle_connections.iter().for_each(|(_, activity)| activity.request_close());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::gauge::BufferGauge;
    use futures::FutureExt;
    use hay_common::clock::ManualClock;

    #[tokio::test]
    async fn only_longest_idle_connections_are_evicted() {
        let clock = ManualClock::at(0);
        let new = || Activity::new(BufferGauge::default(), clock.clone());
        let limit = ConnectionLimit::new(HTTP_EVICTION_BATCH + 3);
        let (mut held, mut all) = (Vec::new(), Vec::new());
        for _ in 0..HTTP_EVICTION_BATCH + 3 {
            let activity = new();
            held.push(limit.take(&activity).await);
            all.push(activity);
            clock.advance(HTTP_EVICTION_IDLE_MIN);
        }
        let busy = all[0].begin();
        assert!(limit.take(&new()).now_or_never().is_none(), "all permits are taken");
        let evicted: Vec<bool> =
            all.iter().map(|activity| activity.close_requested().now_or_never().is_some()).collect();
        assert_eq!(evicted.iter().filter(|evicted| **evicted).count(), HTTP_EVICTION_BATCH);
        assert!(!evicted[0] && evicted[1] && !evicted[HTTP_EVICTION_BATCH + 1], "{evicted:?}");
        drop((held.remove(1), busy));
        let waited = new();
        clock.advance(HTTP_EVICTION_IDLE_MIN);
        let _connection_permit = limit.take(&waited).await;
        assert_eq!(waited.idle_for(), Duration::ZERO);
        assert_eq!(limit.connections.lock().len(), HTTP_EVICTION_BATCH + 3);
    }
}
