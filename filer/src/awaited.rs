//! Rows that somebody waits for, who is woken when one of them changes.
//!
//! Whoever was told that there is nothing new may be told so again, without another look, for as long as the rows that this rested on are
//! as they were. A filer with an engine of its own hears of each change as it is written. On a shared database others write, too: there
//! one look at all of these rows together does for everybody who waits.

use std::collections::HashMap;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_namespace::schema::keys::Key;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Rows as somebody saw them; `None` where there was none.
pub(crate) type Seen = Vec<(Key, Option<Vec<u8>>)>;

/// The rows that somebody waits for.
#[derive(Default)]
pub(crate) struct Awaited(Mutex<HashMap<Key, Row>>);

struct Row {
    /// As it was when somebody last told.
    value: Option<Vec<u8>>,
    changed: watch::Sender<()>,
}

/// Rings when one of some rows changes. A clone of one that has rung has, too.
#[derive(Clone)]
pub(crate) struct Bell(Vec<watch::Receiver<()>>);

impl Bell {
    /// Whether it has rung since it was made.
    pub fn has_rung(&self) -> bool {
        // The other end is there for as long as somebody listens.
        self.0.iter().any(|row| row.has_changed().unwrap_or(true))
    }

    /// Has it ring anew: for what changes from now on.
    pub fn hear(&mut self) {
        self.0.iter_mut().for_each(|row| drop(row.borrow_and_update()));
    }

    /// Comes back when it rings; at once where it has.
    pub async fn rung(&mut self) {
        let mut rows: FuturesUnordered<_> = self.0.iter_mut().map(|row| row.changed()).collect();
        rows.next().await;
    }
}

impl Awaited {
    /// Listens to rows that were as `seen`. Whoever looks at them once more after this misses no change: what he does not see then rings.
    pub fn listen(&self, seen: Seen) -> Bell {
        let mut rows = self.0.lock();
        let listen = |(key, value)| {
            let row = rows.entry(key).or_insert_with(|| Row { value, changed: watch::Sender::new(()) });
            row.changed.subscribe()
        };
        Bell(seen.into_iter().map(listen).collect())
    }

    /// Tells how rows are now, and wakes those who listen to one that is not as it was.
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

    /// Wakes everybody: how the rows are now is not known.
    pub fn ring_all(&self) {
        self.0.lock().values().for_each(|row| row.changed.send_replace(()));
    }

    /// The rows that are still listened to. The others are forgotten.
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
        // Who saw a row before somebody told of a newer one is not left waiting.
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
