//! Remembers clients that wait for changes, between the calls of their long poll.

use std::collections::HashMap;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::command::Caller;
use hay_namespace::feed::query::{ChangeCursor, ChangesPage};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::awaited::Bell;
use crate::limits::{CHANGES_LOOKS_MAX, CHANGES_QUIET_KEPT, CHANGES_QUIET_MAX};

/// A caller and its change-feed cursor.
pub(super) type Place = (Caller, ChangeCursor);

/// Change-feed cursors that are caught up, each with a notifier that fires when new changes may exist.
pub(crate) struct Quiet {
    places: Mutex<HashMap<Place, Waiting>>,
    begun: Notify,
    /// Limits the number of concurrent change-feed reads.
    pub places_to_look: Semaphore,
}

impl Default for Quiet {
    fn default() -> Self {
        let places_to_look = Semaphore::new(CHANGES_LOOKS_MAX);
        Self { places: Mutex::default(), begun: Notify::new(), places_to_look }
    }
}

struct Waiting {
    /// The empty page that was last returned.
    page: ChangesPage,
    bell: Bell,
    /// Expiry on the monotonic clock. A waiting client polls again before then.
    until: Duration,
}

impl Quiet {
    /// Returns the cached page and notifier for a cursor, unless the notifier has fired. Extends the entry's
    /// lifetime.
    pub fn at(&self, place: Place, now: Duration) -> Option<(ChangesPage, Bell)> {
        let mut places = self.places.lock();
        let waiting = places.get_mut(&place).filter(|waiting| !waiting.bell.has_rung())?;
        waiting.until = now + CHANGES_QUIET_KEPT;
        Some((waiting.page.clone(), waiting.bell.clone()))
    }

    /// Caches a cursor's empty page for the next call.
    ///
    /// # Errors
    /// Returns `overloaded` if too many clients are waiting.
    pub fn keep(&self, place: Place, page: &ChangesPage, bell: &Bell, now: Duration) -> Result<(), Failure> {
        let mut places = self.places.lock();
        if places.len() >= CHANGES_QUIET_MAX && !places.contains_key(&place) {
            let text = "too many wait for changes at this filer: try again in a moment";
            return Err(Failure::new(ErrorCode::Overloaded, text));
        }
        let (page, bell) = (page.clone(), bell.clone());
        places.insert(place, Waiting { page, bell, until: now + CHANGES_QUIET_KEPT });
        drop(places);
        self.begun.notify_one();
        Ok(())
    }

    /// Removes entries that have expired or whose notifier has fired. Returns true if none is left.
    pub fn forget(&self, now: Duration) -> bool {
        let mut places = self.places.lock();
        places.retain(|_, waiting| waiting.until > now && !waiting.bell.has_rung());
        places.is_empty()
    }

    /// Waits until a client starts waiting.
    pub async fn somebody(&self) {
        self.begun.notified().await;
    }

    /// Returns the number of cached cursors.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.places.lock().len()
    }
}
