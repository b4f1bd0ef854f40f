//! One command queue per tenant, and one for exclusive commands. Queues run concurrently, and commands that
//! wait in the same tenant's queue share a transaction.

use std::collections::{HashMap, VecDeque};

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::PROPOSALS_QUEUED_MAX;
use hay_namespace::command::Reply;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::fence::Fence;
use super::locks::LockMode;
use super::transaction::TenantProposal;
use crate::limits::{POSTGRES_COMMANDS_MAX, POSTGRES_TENANT_QUEUED_MAX};

/// A queued command and the channel for its reply.
pub(super) struct QueuedCommand {
    pub command: TenantProposal,
    pub fence: Option<Fence>,
    pub reply: oneshot::Sender<Result<Reply, Failure>>,
}

#[derive(Default)]
pub(super) struct Queues(Mutex<State>);

#[derive(Default)]
struct State {
    /// A queue exists while its worker runs. The worker checks it again before it stops.
    queues: HashMap<LockMode, VecDeque<QueuedCommand>>,
    /// The number of commands in all queues.
    total: usize,
}

impl Queues {
    /// Enqueues a command. Returns true if the caller must start a worker for the queue.
    ///
    /// # Errors
    /// Returns `overloaded` if the queue is full, or all tenants' queues together are.
    pub fn push(&self, lock_mode: LockMode, command: QueuedCommand) -> Result<bool, Failure> {
        let mut state = self.0.lock();
        let length = state.queues.get(&lock_mode).map(VecDeque::len);
        let are_all_full = lock_mode != LockMode::Exclusive && state.total >= PROPOSALS_QUEUED_MAX;
        if are_all_full || length >= Some(POSTGRES_TENANT_QUEUED_MAX) {
            let text = "too many commands are queued for the metadata database; try again later";
            return Err(Failure::new(ErrorCode::Overloaded, text));
        }
        state.queues.entry(lock_mode).or_default().push_back(command);
        state.total += 1;
        Ok(length.is_none())
    }

    /// Dequeues the commands for the next transaction. An empty result means that the queue's worker must
    /// stop.
    pub fn next(&self, lock_mode: LockMode) -> Vec<QueuedCommand> {
        let mut state = self.0.lock();
        let Some(waiting) = state.queues.get_mut(&lock_mode).filter(|waiting| !waiting.is_empty()) else {
            state.queues.remove(&lock_mode);
            return Vec::new();
        };
        let count = if lock_mode == LockMode::Exclusive { 1 } else { POSTGRES_COMMANDS_MAX };
        // A background command is fenced by the lease and gets its own transaction, because a lost lease
        // fails the whole transaction.
        let first_fenced = waiting.iter().position(|queued| queued.fence.is_some());
        let count = count.min(first_fenced.unwrap_or(usize::MAX).max(1)).min(waiting.len());
        let commands = waiting.drain(..count).collect();
        state.total -= count;
        commands
    }
}
