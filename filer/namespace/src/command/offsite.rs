//! The commands of the jobs that ship contents to the off-site bucket and fetch them back.

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::Copy;
use hay_common::offsite::Placement;
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::schema::offsite::{FetchRow, ReplicaCount, SavedKeyRow, ShipperRow};

/// A command that names an outdated epoch changes nothing, and replies `done: 0`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsiteOp {
    /// Replaces the shipper's row with one of the next epoch.
    Advance(Box<ShipperRow>),
    /// Records uploads, and removes their copies from the shipping queue.
    Shipped { epoch: u64, copies: Vec<Shipped> },
    /// Points restored copies at their new needles, and removes them from the fetch queue.
    Fetched(Vec<Fetched>),
    /// Points lost copies at new needles. See [`crate::features::offsite::HEALING_SINCE`].
    Healed(Vec<Healed>),
    /// Replaces that row. See [`crate::features::offsite::SAVED_KEY_SINCE`].
    RecordKey(SavedKeyRow),
    /// Stores the masters' replica count, as not pending. See [`crate::features::offsite::REPLICA_COUNT_SINCE`].
    RecordReplicas(ReplicaCount),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healed {
    pub hash: ContentHash,
    /// The copy as it was when its bytes were read from the bucket.
    pub lost: Copy,
    /// The new needle. Its id goes to whichever of the two needles is collected.
    pub needle: Copy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shipped {
    pub hash: ContentHash,
    pub copy: CopyId,
    /// `None` if the copy could not be read.
    pub placement: Option<Placement>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    pub row: FetchRow,
    /// The needle, with a new id under which it is collected if the copy no longer needs it. `None` if the copy
    /// was deleted or abandoned before it was fetched.
    pub needle: Option<Copy>,
}

/// The result of an [`OffsiteOp`]. In a [`Reply`] it is the number of operations that took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Applied,
    /// Another shipper has raised the epoch, and nothing was changed.
    Fenced,
}

impl Outcome {
    /// Returns `None` for the reply to another kind of operation.
    pub fn of(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Progress { done: 0, .. } => Some(Self::Fenced),
            Reply::Progress { .. } => Some(Self::Applied),
            _ => None,
        }
    }
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        Self::Progress { done: u64::from(outcome == Outcome::Applied), more: false }
    }
}
