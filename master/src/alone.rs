//! Forced recovery of one surviving master after quorum loss. See [`hay_consensus::go_on_alone`].

use std::path::Path;

use hay_common::disk::SharedDisk;
use hay_common::random::Random;
use hay_consensus::{GoingOn, Survivor};

use crate::error::{ChangeError, StartError};
use crate::machine::Machine;
use crate::state::Command;

/// Makes the stopped master in `dir` the only member of its group. If `random` is `None`, only reports what
/// would change. Safe to repeat.
///
/// The lost masters may have created, sealed and repaired volumes without this one's knowledge; see
/// [`Command::GoOn`].
///
/// # Errors
/// See [`StartError`].
pub async fn go_on_alone(
    dir: &Path,
    disk: &SharedDisk,
    random: Option<&dyn Random>,
) -> Result<Survivor, StartError> {
    let (machine, _) = Machine::new(disk.clone());
    let going_on = match random {
        Some(random) => {
            let command = Command::GoOn.encode().map_err(ChangeError::from)?;
            Some(GoingOn { random, commands: vec![command] })
        }
        None => None,
    };
    Ok(hay_consensus::go_on_alone((dir, "master"), Box::new(machine), disk, going_on).await?)
}
