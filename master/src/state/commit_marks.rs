//! The latest acknowledged commits of filers on PostgreSQL. A filer that starts looks for them in its database
//! (docs/design/partitioning.md).

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::limits::COMMIT_MARKS_MAX;

/// One commit. It is encoded by position, so fields must keep their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitMark {
    /// Increases whenever an operator replaces the database's contents.
    pub generation: u64,
    /// The id of the filer process.
    pub filer: u64,
    /// Distinguishes the filer's concurrent transactions.
    pub slot: u32,
    /// Increases with every transaction of the filer process.
    pub number: u64,
    /// When the transaction began, in Unix milliseconds.
    pub at_ms: u64,
}

/// Returns the latest mark of each filer's slot in the latest generation, newest first.
pub(crate) fn merge_marks(kept: &[CommitMark], added: &[CommitMark]) -> Vec<CommitMark> {
    let mut marks = [kept, added].concat();
    let generation = marks.iter().map(|mark| mark.generation).max();
    marks.retain(|mark| Some(mark.generation) == generation);
    marks.sort_by_key(|mark| (mark.filer, mark.slot, Reverse(mark.number)));
    marks.dedup_by_key(|mark| (mark.filer, mark.slot));
    marks.sort_by_key(|mark| Reverse(mark.at_ms));
    marks.truncate(COMMIT_MARKS_MAX);
    marks
}
