//! Admits client commands before they are proposed. The log applies commands in the order of their arrival, so a
//! backlog must form here, where tenants can overtake each other.
//!
//! Ordinary commands overtake a waiting bulk step, so its sequence number may fall out of the session's window, and
//! the filer refuses it as too old. The gateway then sends the step again in a session that only such commands use.
//!
//! If there are several filers, a wait ends with `overloaded` after two seconds, because a gateway takes three
//! seconds of silence for a failed filer.

use hay_common::clock::SharedClock;
use hay_fair::{FairPool, Permit};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::fair_queue::FairQueue;
use crate::limits::{BULK_STEPS_MAX, COMMANDS_UNCHARGED_MAX, POSTGRES_BULK_STEPS_RESERVE};
use crate::server::backend::Backend;

pub(crate) struct CommandGate {
    pub bulk_steps: FairQueue,
    /// Ordinary commands never wait here. Up to this limit, their tenant is not even looked up.
    pub uncharged: Semaphore,
    /// Further ordinary commands. A tenant is refused before it can fill the backend's queue.
    pub charged: FairPool,
}

impl CommandGate {
    pub fn new(backend: &Backend, clock: &SharedClock) -> Self {
        let reserve = match backend {
            Backend::Raft(_) => 0,
            // A database runs the transactions of different tenants in parallel.
            Backend::Postgres(_) => POSTGRES_BULK_STEPS_RESERVE,
        };
        let running = FairPool::elastic(BULK_STEPS_MAX, reserve, clock.clone());
        Self {
            bulk_steps: backend.fair_queue("bulk operations", running, clock),
            uncharged: Semaphore::new(COMMANDS_UNCHARGED_MAX),
            charged: FairPool::elastic(COMMANDS_UNCHARGED_MAX, COMMANDS_UNCHARGED_MAX, clock.clone())
                .named("filer_charged_commands"),
        }
    }
}

/// Held until the command has been applied.
pub(crate) enum CommandPermit<'c> {
    Uncharged(SemaphorePermit<'c>),
    /// `None` for an administrator, who needs no permit.
    Charged(Option<Permit>),
}
