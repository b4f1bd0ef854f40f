//! Admits client commands before they are proposed. The log applies commands in the order of their arrival, so a
//! backlog must form here, where tenants can overtake each other.

use hay_common::clock::SharedClock;
use hay_common::error::Failure;
use hay_fair::{FairPool, Owner, Permit};
use hay_metadata::shares::SharingChange;
use hay_metadata::undo::UndoOp;
use hay_namespace::command::{Action, ClientCommand, TokenHash};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::backend::Backend;
use super::core::Core;
use super::reader::Requester;
use crate::fair_queue::{FairQueue, too_many};
use crate::limits::{BULK_STEPS_MAX, COMMANDS_UNCHARGED_MAX, POSTGRES_BULK_STEPS_RESERVE};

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
            charged: FairPool::elastic(COMMANDS_UNCHARGED_MAX, COMMANDS_UNCHARGED_MAX, clock.clone()),
        }
    }
}

/// Held until the command has been applied.
pub(super) enum CommandPermit<'c> {
    Uncharged(SemaphorePermit<'c>),
    /// `None` for an administrator, who needs no permit.
    Charged(Option<Permit>),
}

/// Whether the action can cost as much as a thousand ordinary commands.
fn is_bulk_step(action: &Action) -> bool {
    match action {
        Action::Delete(delete) => delete.recursive && delete.path.ends_with('/'),
        Action::ContinueDelete(..) => true,
        Action::Rename(rename) => rename.from.ends_with('/'),
        Action::Undo(step) => !matches!(step.op, UndoOp::SetTrash { .. }),
        Action::Sharing(sharing) => {
            matches!(sharing.change, SharingChange::Import(_) | SharingChange::ContinueImport { .. })
        }
        _ => false,
    }
}

impl Core {
    /// # Errors
    /// Returns `overloaded` if the command's tenant has more than its share of commands in progress.
    pub(super) async fn admit_command(&self, command: &ClientCommand) -> Result<CommandPermit<'_>, Failure> {
        let is_ordinary = !is_bulk_step(&command.action) && !self.backend.is_exclusive(&command.action);
        if is_ordinary && let Ok(permit) = self.command_gate.uncharged.try_acquire() {
            return Ok(CommandPermit::Uncharged(permit));
        }
        Ok(CommandPermit::Charged(Box::pin(self.charge_command(command)).await?))
    }

    async fn charge_command(&self, command: &ClientCommand) -> Result<Option<Permit>, Failure> {
        let ClientCommand { token, action, .. } = command;
        if matches!(action, Action::Administer(_)) && self.reader.is_administrator(*token).await? {
            return Ok(None);
        }
        let bucket = if let Action::S3(command) = action { command.bucket.as_str() } else { "" };
        let owner = self.reader.owner(Requester { token: *token, bucket }).await?;
        let gate = &self.command_gate;
        let permit = if is_bulk_step(action) {
            gate.bulk_steps.enter(owner).await?
        } else if self.backend.is_exclusive(action) {
            // A key of its own, so that a revocation does not wait for the caller's bulk steps.
            gate.bulk_steps.enter(Owner { key: !owner.key, ..owner }).await?
        } else {
            gate.charged.try_take(owner, 1).map_err(|_| too_many("writes"))?
        };
        Ok(Some(permit))
    }

    /// [`Backend::wait_durable`] for a client. On a database, each call needs a transaction of its own.
    pub(super) async fn wait_durable(&self, token: TokenHash) -> Result<(), Failure> {
        let _permit = match self.backend {
            Backend::Raft(_) => None,
            Backend::Postgres(_) => {
                let owner = self.reader.owner(token.into()).await?;
                Some(self.command_gate.bulk_steps.enter(Owner { key: !owner.key, ..owner }).await?)
            }
        };
        self.backend.wait_durable().await
    }
}
