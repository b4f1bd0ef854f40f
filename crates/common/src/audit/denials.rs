//! What was refused, counted: a flood is one record for each who caused it, and not one for each request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Action, Outcome};
use crate::limits::{AUDIT_DENIALS_MAX, AUDIT_DENIED_OBJECT_BYTES_MAX};

/// Something that was refused, and how often.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denied<W> {
    /// To whom; `None`: to nobody who is known, or to those who came when too many others had.
    pub who: Option<W>,
    /// What they wanted.
    pub action: Action,
    /// Why.
    pub outcome: Outcome,
    /// How often.
    pub count: u64,
    /// What the first of them was about; cut where it is long.
    pub object: String,
}

/// Counts what is refused until somebody writes it down, which is done once a minute. However much that is, it takes bounded memory.
#[derive(Debug, Clone)]
pub struct Denials<W>(BTreeMap<(Option<W>, Action, Outcome), (u64, String)>);

impl<W: Ord> Default for Denials<W> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<W: Ord> Denials<W> {
    /// Counts something that was refused.
    pub fn note(&mut self, who: Option<W>, (action, outcome): (Action, Outcome), object: &str) {
        let object = front(object, AUDIT_DENIED_OBJECT_BYTES_MAX);
        self.add(who, (action, outcome), 1, object);
    }

    /// Takes out all that was counted.
    pub fn take(&mut self) -> Vec<Denied<W>> {
        let counted = std::mem::take(&mut self.0).into_iter();
        let denied =
            |((who, action, outcome), (count, object))| Denied { who, action, outcome, count, object };
        counted.map(denied).collect()
    }

    /// Counts once more what could not be written down.
    pub fn put_back(&mut self, denied: Vec<Denied<W>>) {
        for Denied { who, action, outcome, count, object } in denied {
            self.add(who, (action, outcome), count, &object);
        }
    }

    /// Whether there is nothing to write down.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, who: Option<W>, (action, outcome): (Action, Outcome), count: u64, object: &str) {
        let mut key = (who, action, outcome);
        if self.0.len() >= AUDIT_DENIALS_MAX && !self.0.contains_key(&key) {
            // There are few such keys: one for each thing that can be wanted, and why it is refused.
            key.0 = None;
        }
        self.0.entry(key).or_insert_with(|| (0, object.to_owned())).0 += count;
    }
}

/// The front of a text, whole characters up to so many bytes.
fn front(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default()
}
