//! Aggregates denied requests, so that a flood produces one audit record per caller instead of one per
//! request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Action, Outcome};
use crate::limits::{AUDIT_DENIALS_MAX, AUDIT_DENIED_OBJECT_BYTES_MAX};

/// The denied requests that share a caller, action and outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Denied<W> {
    /// The caller. `None` if it is unknown, or if too many distinct callers were already being counted.
    pub who: Option<W>,
    pub action: Action,
    pub outcome: Outcome,
    pub count: u64,
    /// The object of the first of these requests, truncated if it is long.
    pub object: String,
}

/// Counts denials in bounded memory until they are written to the audit log, which happens once a minute.
#[derive(Debug, Clone)]
pub struct Denials<W>(BTreeMap<(Option<W>, Action, Outcome), (u64, String)>);

impl<W: Ord> Default for Denials<W> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<W: Ord> Denials<W> {
    /// Counts one denied request.
    pub fn note(&mut self, who: Option<W>, (action, outcome): (Action, Outcome), object: &str) {
        let object = front(object, AUDIT_DENIED_OBJECT_BYTES_MAX);
        self.add(who, (action, outcome), 1, object);
    }

    /// Removes and returns all counts.
    pub fn take(&mut self) -> Vec<Denied<W>> {
        let counted = std::mem::take(&mut self.0).into_iter();
        let denied =
            |((who, action, outcome), (count, object))| Denied { who, action, outcome, count, object };
        counted.map(denied).collect()
    }

    /// Restores counts that could not be written to the audit log.
    pub fn put_back(&mut self, denied: Vec<Denied<W>>) {
        for Denied { who, action, outcome, count, object } in denied {
            self.add(who, (action, outcome), count, &object);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, who: Option<W>, (action, outcome): (Action, Outcome), count: u64, object: &str) {
        let mut key = (who, action, outcome);
        if self.0.len() >= AUDIT_DENIALS_MAX && !self.0.contains_key(&key) {
            // Keys without a caller are few: one for each action and outcome.
            key.0 = None;
        }
        self.0.entry(key).or_insert_with(|| (0, object.to_owned())).0 += count;
    }
}

/// Truncates `text` to at most `bytes_max` bytes, at a character boundary.
fn front(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default()
}
