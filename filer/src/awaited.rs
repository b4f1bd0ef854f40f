//! Change notifications for watched rows.
//!
//! A "no new changes" reply can be repeated without another read as long as the rows that it depended on are
//! unchanged. With an embedded engine, the filer reports each change as it is written. A shared database has
//! other writers, so the filer polls all watched rows together, once for all waiters.

use std::collections::HashMap;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_namespace::schema::keys::Key;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Rows as a reader saw them. `None` means that the row was absent.
pub(crate) type Seen = Vec<(Key, Option<Vec<u8>>)>;

/// The registry of watched rows.
#[derive(Default)]
pub(crate) struct Awaited(Mutex<HashMap<Key, Row>>);

struct Row {
    /// The last reported value.
    value: Option<Vec<u8>>,
    changed: watch::Sender<()>,
}

/// A notifier that fires when any of a set of rows changes. A clone inherits the fired state.
#[derive(Clone)]
pub(crate) struct Bell(Vec<watch::Receiver<()>>);

impl Bell {
    /// Returns true if the notifier has fired since it was created or reset.
    pub fn has_rung(&self) -> bool {
        // The sender exists as long as there is a receiver.
        self.0.iter().any(|row| row.has_changed().unwrap_or(true))
    }

    /// Resets the notifier, so that only later changes fire it.
    pub fn hear(&mut self) {
        self.0.iter_mut().for_each(|row| drop(row.borrow_and_update()));
    }

    /// Waits until the notifier fires. Returns immediately if it already has.
    pub async fn rung(&mut self) {
        let mut rows: FuturesUnordered<_> = self.0.iter_mut().map(|row| row.changed()).collect();
        rows.next().await;
    }
}

impl Awaited {
    /// Watches the rows in `seen`. A caller that rereads them after this call misses no change: any change
    /// that it does not see fires the notifier.
    pub fn listen(&self, seen: Seen) -> Bell {
        let mut rows = self.0.lock();
        let listen = |(key, value)| {
            let row = rows.entry(key).or_insert_with(|| Row { value, changed: watch::Sender::new(()) });
            row.changed.subscribe()
        };
        Bell(seen.into_iter().map(listen).collect())
    }

    /// Reports current row values and wakes the watchers of rows that have changed.
    pub fn tell<'r>(&self, now: impl Iterator<Item = (&'r Key, Option<&'r [u8]>)>) {
        let mut rows = self.0.lock();
        if rows.is_empty() {
            return;
        }
        for (key, value) in now {
            if let Some(row) = rows.get_mut(key).filter(|row| row.value.as_deref() != value) {
                row.value = value.map(<[u8]>::to_vec);
                row.changed.send_replace(());
            }
        }
    }

    /// Wakes all watchers. Used when the current values are unknown.
    pub fn ring_all(&self) {
        self.0.lock().values().for_each(|row| row.changed.send_replace(()));
    }

    /// Returns the keys that still have watchers, and removes the others.
    pub fn keys(&self) -> Vec<Key> {
        let mut rows = self.0.lock();
        rows.retain(|_, row| row.changed.receiver_count() > 0);
        rows.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn row(key: u8, value: Option<u8>) -> (Key, Option<Vec<u8>>) {
        (vec![key], value.map(|value| vec![value]))
    }

    fn tell(awaited: &Awaited, rows: &[(Key, Option<Vec<u8>>)]) {
        awaited.tell(rows.iter().map(|(key, value)| (key, value.as_deref())));
    }

    #[test]
    fn a_bell_rings_for_its_own_rows_and_only_when_they_change() {
        let awaited = Awaited::default();
        let mut one = awaited.listen(vec![row(1, Some(1)), row(2, None)]);
        let other = awaited.listen(vec![row(3, Some(1))]);
        tell(&awaited, &[row(1, Some(1)), row(2, None), row(4, Some(1))]);
        assert!(!one.has_rung() && one.rung().now_or_never().is_none());
        tell(&awaited, &[row(2, Some(5))]);
        assert!(one.has_rung() && !other.has_rung());
        let mut late = one.clone();
        assert!(late.has_rung() && late.rung().now_or_never().is_some());
        assert!(one.has_rung(), "it is not the clone's alone");
        one.hear();
        assert!(!one.has_rung());
        tell(&awaited, &[row(1, None)]);
        assert!(one.has_rung());
        // A watcher that registered with a stale value is still woken.
        let behind = awaited.listen(vec![row(2, None)]);
        tell(&awaited, &[row(2, Some(6))]);
        assert!(behind.has_rung());
        awaited.ring_all();
        assert!(other.has_rung());
    }

    #[test]
    fn nothing_is_kept_that_nobody_listens_to() {
        let awaited = Awaited::default();
        let bell = awaited.listen(vec![row(1, None), row(2, None)]);
        let other = awaited.listen(vec![row(2, None)]);
        drop(bell);
        assert_eq!(awaited.keys(), [vec![2]]);
        drop(other);
        assert!(awaited.keys().is_empty());
    }
}
