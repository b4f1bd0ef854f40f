//! Where commands wait for their turn. Those of one lane that wait together share a transaction.

use std::collections::VecDeque;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::PROPOSALS_WAITING_MAX;
use hay_namespace::command::Reply;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::lease::Fence;
use super::transaction::Asked;
use super::turn::{LANES, Turn};
use crate::limits::POSTGRES_COMMANDS_MAX;

/// A command, and who waits for what it gives.
pub(super) struct Waiting {
    pub asked: Asked,
    pub fence: Option<Fence>,
    pub reply: oneshot::Sender<Result<Reply, Failure>>,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Waiting>,
    /// Somebody works on it, and will look again.
    at_work: bool,
}

/// All lanes, and the one of those that run alone.
pub(super) struct Lanes(Vec<Mutex<Lane>>);

impl Default for Lanes {
    fn default() -> Self {
        Self((0..=LANES).map(|_| Mutex::default()).collect())
    }
}

impl Lanes {
    fn of(&self, turn: Turn) -> Option<&Mutex<Lane>> {
        self.0.get(match turn {
            Turn::Lane(lane) => usize::from(lane),
            Turn::Alone => usize::from(LANES),
        })
    }

    /// Puts a command into its lane. Says whether somebody has to begin to work on it.
    ///
    /// # Errors
    /// `overloaded` where too many wait.
    pub fn push(&self, turn: Turn, waiting: Waiting) -> Result<bool, Failure> {
        let full =
            || Failure::new(ErrorCode::Overloaded, "too many commands wait for the metadata's database");
        let mut lane = self.of(turn).ok_or_else(full)?.lock();
        if lane.waiting.len() >= PROPOSALS_WAITING_MAX / usize::from(LANES) {
            return Err(full());
        }
        lane.waiting.push_back(waiting);
        Ok(!std::mem::replace(&mut lane.at_work, true))
    }

    /// The commands of the next transaction. None: whoever worked on the lane is done.
    pub fn next(&self, turn: Turn) -> Vec<Waiting> {
        let Some(mut lane) = self.of(turn).map(Mutex::lock) else { return Vec::new() };
        let most = if turn == Turn::Alone { 1 } else { POSTGRES_COMMANDS_MAX };
        // What the background does shows its lease, and is alone in its transaction: without the lease that fails, with all that is in it.
        let until_fenced = lane.waiting.iter().position(|waiting| waiting.fence.is_some());
        let most = most.min(until_fenced.unwrap_or(usize::MAX).max(1)).min(lane.waiting.len());
        lane.at_work = most > 0;
        lane.waiting.drain(..most).collect()
    }
}
