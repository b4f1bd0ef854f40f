//! Change notifications for watched rows.
//!
//! A "no new changes" reply can be repeated without another read as long as the rows that it depended on are
//! unchanged. With an embedded engine, the filer reports each change as it is written. A shared database has
//! other writers, so the filer polls all watched rows together, once for all waiters.

use std::collections::HashMap;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_namespace::schema::keys::{Family, Key};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Rows as a reader saw them. `None` means that the row was absent.
pub(crate) type ObservedRows = Vec<(Key, Option<Vec<u8>>)>;

/// Stands for all cursors of webhooks, whose keys are not known in advance. Only an embedded engine reports them.
pub(crate) const ANY_WEBHOOK_CURSOR: &[u8] = &[Family::WebhookCursor as u8];

/// The registry of watched rows.
#[derive(Default)]
pub(crate) struct RowWatches(Mutex<HashMap<Key, WatchedRow>>);

struct WatchedRow {
    /// The last reported value.
    value: Option<Vec<u8>>,
    changed: watch::Sender<()>,
}

/// A notifier that fires when any of a set of rows changes. A clone inherits the fired state.
#[derive(Clone)]
pub(crate) struct RowNotifier(Vec<watch::Receiver<()>>);

impl RowNotifier {
    /// Returns true if the notifier has fired since it was created or reset.
    pub fn has_fired(&self) -> bool {
        // The sender exists as long as there is a receiver.
        self.0.iter().any(|row| row.has_changed().unwrap_or(true))
    }

    /// Resets the notifier, so that only later changes fire it.
    pub fn reset(&mut self) {
        self.0.iter_mut().for_each(|row| drop(row.borrow_and_update()));
    }

    /// Waits until the notifier fires. Returns immediately if it already has.
    pub async fn fired(&mut self) {
        let mut rows: FuturesUnordered<_> = self.0.iter_mut().map(|row| row.changed()).collect();
        rows.next().await;
    }
}

impl RowWatches {
    /// Watches the rows in `seen`. A caller that rereads them after this call misses no change: any change
    /// that it does not see fires the notifier.
    pub fn subscribe(&self, seen: ObservedRows) -> RowNotifier {
        let mut rows = self.0.lock();
        let subscribe = |(key, value)| {
            let row =
                rows.entry(key).or_insert_with(|| WatchedRow { value, changed: watch::Sender::new(()) });
            row.changed.subscribe()
        };
        RowNotifier(seen.into_iter().map(subscribe).collect())
    }

    /// Reports current row values and wakes the watchers of rows that have changed.
    pub fn report<'r>(&self, current: impl Iterator<Item = (&'r Key, Option<&'r [u8]>)>) {
        let mut rows = self.0.lock();
        if rows.is_empty() {
            return;
        }
        for (key, value) in current {
            if key.strip_prefix(ANY_WEBHOOK_CURSOR).is_some_and(|rest| !rest.is_empty())
                && let Some(cursors) = rows.get(ANY_WEBHOOK_CURSOR)
            {
                cursors.changed.send_replace(());
            }
            if let Some(row) = rows.get_mut(key).filter(|row| row.value.as_deref() != value) {
                row.value = value.map(<[u8]>::to_vec);
                row.changed.send_replace(());
            }
        }
    }

    /// Wakes all watchers. Used when the current values are unknown.
    pub fn wake_all(&self) {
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

    fn report(watches: &RowWatches, rows: &[(Key, Option<Vec<u8>>)]) {
        watches.report(rows.iter().map(|(key, value)| (key, value.as_deref())));
    }

    #[test]
    fn notifier_fires_only_when_its_rows_change() {
        let watches = RowWatches::default();
        let mut one = watches.subscribe(vec![row(1, Some(1)), row(2, None)]);
        let other = watches.subscribe(vec![row(3, Some(1))]);
        report(&watches, &[row(1, Some(1)), row(2, None), row(4, Some(1))]);
        assert!(!one.has_fired() && one.fired().now_or_never().is_none());
        report(&watches, &[row(2, Some(5))]);
        assert!(one.has_fired() && !other.has_fired());
        let mut cloned = one.clone();
        assert!(cloned.has_fired() && cloned.fired().now_or_never().is_some());
        assert!(one.has_fired(), "waiting on a clone must not reset the original");
        one.reset();
        assert!(!one.has_fired());
        report(&watches, &[row(1, None)]);
        assert!(one.has_fired());
        // A watcher that registered with a stale value is still woken.
        let stale = watches.subscribe(vec![row(2, None)]);
        report(&watches, &[row(2, Some(6))]);
        assert!(stale.has_fired());
        watches.wake_all();
        assert!(other.has_fired());
    }

    #[test]
    fn rows_without_watchers_are_removed() {
        let watches = RowWatches::default();
        let notifier = watches.subscribe(vec![row(1, None), row(2, None)]);
        let other = watches.subscribe(vec![row(2, None)]);
        drop(notifier);
        assert_eq!(watches.keys(), [vec![2]]);
        drop(other);
        assert!(watches.keys().is_empty());
    }
}
