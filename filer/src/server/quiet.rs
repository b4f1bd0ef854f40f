//! Those who wait for changes, from one of their calls to the next.

use std::collections::HashMap;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::command::Caller;
use hay_namespace::feed::query::{ChangeCursor, ChangesPage};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::awaited::Bell;
use crate::limits::{CHANGES_LOOKS_MAX, CHANGES_QUIET_KEPT, CHANGES_QUIET_MAX};

/// Who asked from where on.
pub(super) type Place = (Caller, ChangeCursor);

/// Places in feeds behind which there was nothing, and what rings when that may be otherwise.
pub(crate) struct Quiet {
    places: Mutex<HashMap<Place, Waiting>>,
    begun: Notify,
    /// So many of those who follow trees look for changes at once.
    pub places_to_look: Semaphore,
}

impl Default for Quiet {
    fn default() -> Self {
        let places_to_look = Semaphore::new(CHANGES_LOOKS_MAX);
        Self { places: Mutex::default(), begun: Notify::new(), places_to_look }
    }
}

struct Waiting {
    /// Without changes.
    page: ChangesPage,
    bell: Bell,
    /// On the monotonic clock. Whoever waits asks again before.
    until: Duration,
}

impl Quiet {
    /// What was answered there and what rings, if it has not.
    pub fn at(&self, place: Place, now: Duration) -> Option<(ChangesPage, Bell)> {
        let mut places = self.places.lock();
        let waiting = places.get_mut(&place).filter(|waiting| !waiting.bell.has_rung())?;
        waiting.until = now + CHANGES_QUIET_KEPT;
        Some((waiting.page.clone(), waiting.bell.clone()))
    }

    /// Keeps a place, and the page without changes that it got, for the next call.
    ///
    /// # Errors
    /// `overloaded` where too many wait.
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

    /// Forgets who asks no more, and places that are quiet no longer. Says whether none is left.
    pub fn forget(&self, now: Duration) -> bool {
        let mut places = self.places.lock();
        places.retain(|_, waiting| waiting.until > now && !waiting.bell.has_rung());
        places.is_empty()
    }

    /// Comes back when somebody waits.
    pub async fn somebody(&self) {
        self.begun.notified().await;
    }

    /// How many places are kept.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.places.lock().len()
    }
}
