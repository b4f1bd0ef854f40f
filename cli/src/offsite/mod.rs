//! `hay offsite`. Except for the running store's status, these commands need only the bucket and the cluster key.

mod flags;
mod open;
mod rebuild;
mod restore;
mod status;
mod upkeep;

use hay_command::{CommandError, Exit};

pub use self::flags::OffsiteCommand;
use crate::environment::{Global, block_on};

pub fn run(command: OffsiteCommand, global: &Global) -> Result<Exit, CommandError> {
    let out = global.output();
    match command {
        OffsiteCommand::Status(source) if source.from.is_none() => {
            block_on(status::status(global.context()?))
        }
        OffsiteCommand::Status(source) => block_on(upkeep::status(&source, out)),
        OffsiteCommand::Restore(args) => block_on(restore::restore(&args, out)),
        OffsiteCommand::Open(args) => open::open(*args, out),
        OffsiteCommand::Follow(args) => block_on(restore::follow(&args, out)),
        OffsiteCommand::Verify(args) => block_on(upkeep::verify(&args, out)),
        OffsiteCommand::Prune(args) => block_on(upkeep::prune(&args, out)),
    }
}
