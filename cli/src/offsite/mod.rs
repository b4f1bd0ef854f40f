//! `hay offsite`. The commands in `status` and `online` call a running store. The others need only the bucket and
//! the cluster key.

mod flags;
pub(crate) mod inspect;
mod online;
mod open;
pub(crate) mod prune;
mod rebuild;
mod restore;
mod saved_key;
mod status;

use hay_command::{CommandError, Exit};

pub use self::flags::OffsiteCommand;
use crate::support::environment::{Global, block_on};

pub fn run(command: OffsiteCommand, global: &Global) -> Result<Exit, CommandError> {
    let out = global.output();
    match command {
        OffsiteCommand::Status(source) if source.from.is_none() => {
            block_on(status::status(global.context()?))
        }
        OffsiteCommand::Status(source) => block_on(inspect::status(&source, out)),
        OffsiteCommand::Wait(args) => block_on(online::wait(&args, global.context()?)),
        OffsiteCommand::Audit => block_on(online::audit(global.context()?)),
        OffsiteCommand::End => block_on(online::end(global.context()?)),
        OffsiteCommand::Heal => block_on(online::heal(global.context()?)),
        OffsiteCommand::Restore(args) => block_on(restore::restore(&args, out)),
        OffsiteCommand::Open(args) => open::open(*args, out),
        OffsiteCommand::Follow(args) => block_on(restore::follow(&args, out)),
        OffsiteCommand::Verify(args) => block_on(inspect::verify(&args, out)),
        OffsiteCommand::Prune(args) => block_on(prune::prune(&args, out)),
    }
}
