//! The connection limit. At the limit, the longest idle connections are evicted for new ones, so idle
//! connections cannot lock other clients out.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::usage::Usage;
use crate::limits::{HTTP_PLACES_CLEARED, HTTP_REST_MIN};

/// Interval at which a waiting connection rechecks for idle ones.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// A listener's connection permits.
pub(crate) struct Places {
    free: Arc<Semaphore>,
    taken: Mutex<BTreeMap<u64, Arc<Usage>>>,
}

/// The permit of one connection, released on drop.
pub(crate) struct Place {
    places: Arc<Places>,
    number: u64,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.taken.lock().remove(&self.number);
    }
}

impl Places {
    /// Allows `count` connections.
    pub(crate) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(count)), taken: Mutex::default() })
    }

    /// Takes a permit for a connection. If none is free, evicts idle connections, or waits while all are
    /// busy.
    pub(crate) async fn take(self: &Arc<Self>, usage: &Arc<Usage>) -> Place {
        loop {
            if self.free.available_permits() == 0 {
                self.clear();
            }
            let permit = tokio::time::timeout(LOOK_AGAIN, Arc::clone(&self.free).acquire_owned()).await;
            // The semaphore is never closed.
            let Ok(Ok(permit)) = permit else { continue };
            // Nothing was read during the wait, so restart the idle time to avoid an immediate eviction.
            usage.rest();
            let mut taken = self.taken.lock();
            let number = taken.last_key_value().map_or(0, |(last, _)| last + 1);
            taken.insert(number, Arc::clone(usage));
            return Place { places: Arc::clone(self), number, _permit: permit };
        }
    }

    /// Asks the longest idle connections to close.
    fn clear(&self) {
        let taken = self.taken.lock();
        let all = taken.values().map(|usage| (usage.idle_for(), usage));
        let mut resting: Vec<(Duration, &Arc<Usage>)> =
            all.filter(|(idle, _)| *idle >= HTTP_REST_MIN).collect();
        if resting.len() > HTTP_PLACES_CLEARED {
            resting.select_nth_unstable_by_key(HTTP_PLACES_CLEARED, |(idle, _)| Reverse(*idle));
            resting.truncate(HTTP_PLACES_CLEARED);
        }
        resting.iter().for_each(|(_, usage)| usage.want());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::gauge::BufferGauge;
    use futures::FutureExt;
    use hay_common::clock::ManualClock;

    #[tokio::test]
    async fn only_who_has_rested_longest_is_asked_for_a_place() {
        let clock = ManualClock::at(0);
        let new = || Usage::new(BufferGauge::default(), clock.clone());
        let places = Places::new(HTTP_PLACES_CLEARED + 3);
        let (mut held, mut all) = (Vec::new(), Vec::new());
        for _ in 0..HTTP_PLACES_CLEARED + 3 {
            let usage = new();
            held.push(places.take(&usage).await);
            all.push(usage);
            clock.advance(HTTP_REST_MIN);
        }
        let at_work = all[0].begin();
        assert!(places.take(&new()).now_or_never().is_none(), "all are taken");
        let asked: Vec<bool> = all.iter().map(|usage| usage.wanted().now_or_never().is_some()).collect();
        assert_eq!(asked.iter().filter(|asked| **asked).count(), HTTP_PLACES_CLEARED);
        assert!(!asked[0] && asked[1] && !asked[HTTP_PLACES_CLEARED + 1], "{asked:?}");
        drop((held.remove(1), at_work));
        let waited = new();
        clock.advance(HTTP_REST_MIN);
        let _place = places.take(&waited).await;
        assert_eq!(waited.idle_for(), Duration::ZERO);
        assert_eq!(places.taken.lock().len(), HTTP_PLACES_CLEARED + 3);
    }
}
