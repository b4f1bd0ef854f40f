//! Per-file locks that serialise PATCH requests on one gateway. They are not needed for correctness, but
//! avoid conflicts that would make a request start over.

use std::collections::HashMap;
use std::sync::Arc;

use hay_common::ids::TenantId;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// A tree and a path in it.
type Place = (TenantId, String);

/// Locks of the files being changed.
#[derive(Default)]
pub(crate) struct Turns(Mutex<HashMap<Place, Arc<tokio::sync::Mutex<()>>>>);

/// A lock guard. Dropping it releases the lock, and then removes unused locks from the map.
pub(crate) struct Turn<'t> {
    _held: OwnedMutexGuard<()>,
    _tidy: Tidy<'t>,
}

struct Tidy<'t>(&'t Turns);

impl Drop for Tidy<'_> {
    fn drop(&mut self) {
        self.0.0.lock().retain(|_, turn| Arc::strong_count(turn) > 1);
    }
}

impl Turns {
    /// Waits until no other request on this gateway is changing the file.
    pub(crate) async fn take(&self, place: Place) -> Turn<'_> {
        let tidy = Tidy(self);
        let turn = Arc::clone(self.0.lock().entry(place).or_default());
        Turn { _held: turn.lock_owned().await, _tidy: tidy }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn one_changes_a_file_at_a_time_and_nothing_is_left_behind() {
        let turns = Turns::default();
        let place = |path: &str| (TenantId::from_random(1), path.to_owned());
        let first = turns.take(place("a")).await;
        assert!(turns.take(place("a")).now_or_never().is_none(), "whoever gives up leaves nothing either");
        let other = turns.take(place("b")).now_or_never().expect("another file");
        assert_eq!(turns.0.lock().len(), 2);
        drop(first);
        drop(turns.take(place("a")).now_or_never().expect("its turn"));
        drop(other);
        assert!(turns.0.lock().is_empty());
    }
}
