//! Queues commands by lock mode and groups them into transactions. Each queue has at most one transaction in
//! progress, and queues take turns.

use std::collections::{HashMap, VecDeque};

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::PROPOSALS_QUEUED_MAX;
use hay_namespace::command::Reply;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::proposal::TenantProposal;
use crate::limits::POSTGRES_TENANT_QUEUED_MAX;
use crate::postgres::access::fence::Fence;
use crate::postgres::access::locks::LockMode;

/// A queued command and the channel for its reply.
pub(crate) struct QueuedCommand {
    pub command: TenantProposal,
    pub fence: Option<Fence>,
    pub reply: oneshot::Sender<Result<Reply, Failure>>,
}

/// A worker runs one transaction. It calls [`Queues::next`] and then [`Queues::finish`].
pub(crate) struct Queues {
    workers_max: usize,
    /// Commands per transaction.
    commands_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// A queue exists while it has commands or a transaction in progress.
    queues: HashMap<LockMode, VecDeque<QueuedCommand>>,
    /// The queues that have commands and no transaction in progress, in the order of their turns.
    ready: VecDeque<LockMode>,
    /// The number of commands in all queues.
    total: usize,
    workers: usize,
    /// Workers that have not dequeued their commands yet.
    starting: usize,
}

impl Queues {
    pub fn new(workers_max: usize, commands_max: usize) -> Self {
        Self { workers_max, commands_max, state: Mutex::default() }
    }

    /// Enqueues a command.
    ///
    /// # Errors
    /// Returns `overloaded` if its queue is full, or all queues together are.
    pub fn push(&self, lock_mode: LockMode, command: QueuedCommand) -> Result<(), Failure> {
        let mut state = self.state.lock();
        let length = state.queues.get(&lock_mode).map(VecDeque::len);
        if state.total >= PROPOSALS_QUEUED_MAX || length >= Some(POSTGRES_TENANT_QUEUED_MAX) {
            let text = "too many commands are queued for the metadata database; try again later";
            return Err(Failure::new(ErrorCode::Overloaded, text));
        }
        if length.is_none() {
            state.ready.push_back(lock_mode);
        }
        state.queues.entry(lock_mode).or_default().push_back(command);
        state.total += 1;
        Ok(())
    }

    /// Returns the number of workers that the caller must start. Call it after every `push` and `finish`.
    pub fn claim_workers(&self) -> usize {
        let mut state = self.state.lock();
        let count = state.ready.len().saturating_sub(state.starting).min(self.workers_max - state.workers);
        state.workers += count;
        state.starting += count;
        count
    }

    /// Dequeues the commands of one transaction, if any are left, and returns them with their queues.
    ///
    /// With `may_share`, other tenants of the first tenant's lane fill the transaction. Arbitrary sets of
    /// tenants would nearly always overlap with those of other filers, and wait for their locks.
    pub fn next(&self, may_share: bool) -> (Vec<LockMode>, Vec<QueuedCommand>) {
        let mut state = self.state.lock();
        let State { queues, ready, total, starting, .. } = &mut *state;
        *starting -= 1;
        let (mut taken, mut commands) = (Vec::new(), Vec::new());
        let (lane, mut free) = (ready.front().and_then(|first| first.lane()), self.commands_max);
        ready.retain(|lock_mode| {
            if free == 0 || lock_mode.lane() != lane {
                return true;
            }
            let Some(waiting) = queues.get_mut(lock_mode) else { return false };
            let unfenced = waiting.iter().take(free).take_while(|queued| queued.fence.is_none()).count();
            // A background command is fenced by the lease and gets its own transaction, because a lost lease
            // fails the whole transaction.
            if unfenced == 0 && !commands.is_empty() {
                return true;
            }
            commands.extend(waiting.drain(..unfenced.max(1).min(waiting.len())));
            taken.push(*lock_mode);
            free = if may_share && unfenced > 0 { free - unfenced } else { 0 };
            false
        });
        *total -= commands.len();
        (taken, commands)
    }

    /// Ends a worker whose transaction had commands from the queues `taken`.
    pub fn finish(&self, taken: Vec<LockMode>) {
        let mut state = self.state.lock();
        state.workers -= 1;
        for lock_mode in taken {
            if state.queues.get(&lock_mode).is_none_or(VecDeque::is_empty) {
                state.queues.remove(&lock_mode);
            } else {
                state.ready.push_back(lock_mode);
            }
        }
    }
}
