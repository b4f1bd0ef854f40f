//! Forced recovery of one surviving master after quorum loss. See [`hay_consensus::force_single_node`].

use std::path::Path;

use hay_common::disk::SharedDisk;
use hay_common::random::Random;
use hay_consensus::{ForcedRecovery, RAFT_MEMBERS_MAX, Survivor};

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
    let run = async |recovery| {
        let (machine, _) = Machine::new(disk.clone());
        hay_consensus::force_single_node(dir, "master", Box::new(machine), disk, recovery).await
    };
    let survivor = run(None).await?;
    let Some(random) = random else { return Ok(survivor) };
    let mut recovery = forced_recovery(random)?;
    recovery.commands = vec![recovery.commands; skips(&survivor)].concat();
    Ok(run(Some(recovery)).await?)
}

/// How often the recovery skips volume ids and epochs, so that it assigns none that another recovery of the same
/// group does. Each member has a range of its own, and starts above the ranges of the recoveries that it knows of.
fn skips(survivor: &Survivor) -> usize {
    let rank = survivor.others.iter().filter(|(id, _)| *id < survivor.member).count();
    survivor.competing_recoveries * RAFT_MEMBERS_MAX + rank + 1
}
