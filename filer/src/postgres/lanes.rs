//! Per-lane command queues. A *lane* serializes the commands of the tenants that hash to it, and different
//! lanes run concurrently. Commands that wait in the same lane share a transaction.

use std::collections::VecDeque;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::PROPOSALS_QUEUED_MAX;
use hay_namespace::command::Reply;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::fence::Fence;
use super::locks::{LANES, LockMode};
use super::transaction::TenantProposal;
use crate::limits::POSTGRES_COMMANDS_MAX;

/// A queued command and the channel for its reply.
pub(super) struct QueuedCommand {
    pub command: TenantProposal,
    pub fence: Option<Fence>,
    pub reply: oneshot::Sender<Result<Reply, Failure>>,
}

#[derive(Default)]
struct Lane {
    waiting: VecDeque<QueuedCommand>,
    /// True while a worker is running. It checks the queue again before it stops.
    has_worker: bool,
}

/// One queue per lane, plus one for exclusive commands.
pub(super) struct Lanes(Vec<Mutex<Lane>>);

impl Default for Lanes {
    fn default() -> Self {
        Self((0..=LANES).map(|_| Mutex::default()).collect())
    }
}

impl Lanes {
    fn lane_for(&self, lock_mode: LockMode) -> Option<&Mutex<Lane>> {
        self.0.get(match lock_mode {
            LockMode::Lane(lane) => usize::from(lane),
            LockMode::Exclusive => usize::from(LANES),
        })
    }

    /// Enqueues a command. Returns true if the caller must start a worker for the lane.
    ///
    /// # Errors
    /// Returns `overloaded` if the queue is full.
    pub fn push(&self, lock_mode: LockMode, command: QueuedCommand) -> Result<bool, Failure> {
        let full = || {
            Failure::new(
                ErrorCode::Overloaded,
                "too many commands are queued for the metadata database; try again later",
            )
        };
        let mut lane = self.lane_for(lock_mode).ok_or_else(full)?.lock();
        if lane.waiting.len() >= PROPOSALS_QUEUED_MAX / usize::from(LANES) {
            return Err(full());
        }
        lane.waiting.push_back(command);
        Ok(!std::mem::replace(&mut lane.has_worker, true))
    }

    /// Dequeues the commands for the next transaction. An empty result means that the lane's worker must
    /// stop.
    pub fn next(&self, lock_mode: LockMode) -> Vec<QueuedCommand> {
        let Some(mut lane) = self.lane_for(lock_mode).map(Mutex::lock) else { return Vec::new() };
        let count = if lock_mode == LockMode::Exclusive { 1 } else { POSTGRES_COMMANDS_MAX };
        // A background command is fenced by the lease and gets its own transaction, because a lost lease
        // fails the whole transaction.
        let first_fenced = lane.waiting.iter().position(|queued| queued.fence.is_some());
        let count = count.min(first_fenced.unwrap_or(usize::MAX).max(1)).min(lane.waiting.len());
        lane.has_worker = count > 0;
        lane.waiting.drain(..count).collect()
    }
}
