//! Passes client commands through the [gate](crate::server::state::command_gate).

use hay_common::error::Failure;
use hay_fair::{Owner, Permit};
use hay_namespace::command::description::describe;
use hay_namespace::command::{Action, ClientCommand, TokenHash};

use crate::fair_queue::too_many;
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::server::reader::Requester;
use crate::server::state::command_gate::CommandPermit;

impl Core {
    /// # Errors
    /// Returns `overloaded` if the command's tenant has more than its share of commands in progress.
    pub(crate) async fn admit_command(&self, command: &ClientCommand) -> Result<CommandPermit<'_>, Failure> {
        let is_bulk_step = describe(&command.action).handling.is_bulk_step;
        let is_ordinary = !is_bulk_step && !self.backend.is_exclusive(&command.action);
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
        let is_bulk_step = describe(action).handling.is_bulk_step;
        let permit = if is_bulk_step {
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
    pub(crate) async fn wait_durable(&self, token: TokenHash) -> Result<(), Failure> {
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
