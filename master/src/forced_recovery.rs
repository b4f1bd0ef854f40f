//! Forced recovery of one surviving master after quorum loss. See [`hay_consensus::force_single_node`].

use std::path::Path;

use hay_common::disk::SharedDisk;
use hay_common::random::Random;
use hay_consensus::{ForcedRecovery, Survivor};

use crate::error::{ChangeError, StartError};
use crate::machine::Machine;
use crate::state::Command;

/// The recovery that guards against the effects of lost commands.
///
/// # Errors
/// Fails if its command cannot be encoded.
pub fn forced_recovery(random: &dyn Random) -> Result<ForcedRecovery<'_>, StartError> {
    let command = Command::ForceRecovery.encode().map_err(ChangeError::from)?;
    Ok(ForcedRecovery { random, commands: vec![command] })
}

/// Makes the stopped master in `dir` the only member of its group. If `random` is `None`, only reports what
/// would change. Safe to repeat.
///
/// The lost masters may have created, sealed and repaired volumes without this one's knowledge; see
/// [`Command::ForceRecovery`].
///
/// # Errors
/// See [`StartError`].
pub async fn force_single_node(
    dir: &Path,
    disk: &SharedDisk,
    random: Option<&dyn Random>,
) -> Result<Survivor, StartError> {
    let (machine, _) = Machine::new(disk.clone());
    let recovery = random.map(forced_recovery).transpose()?;
    Ok(hay_consensus::force_single_node(dir, "master", Box::new(machine), disk, recovery).await?)
}
