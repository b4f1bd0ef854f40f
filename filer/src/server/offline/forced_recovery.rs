//! Forced single-node recovery after a Raft group has permanently lost its quorum. See
//! [`hay_consensus::force_single_node`].

use std::path::Path;

use hay_common::clock::Clock;
use hay_common::disk::SharedDisk;
use hay_common::limits::MIB;
use hay_common::random::Random;
use hay_consensus::{ForcedRecovery, Survivor};
use hay_namespace::command::{Op, Proposal, encode};
use hay_namespace::log_state::log_time;
use hay_namespace::refusal::Refusal;

use super::restored::restore_marker_rows;
use crate::server::config::CACHE_SIZE_MB_DEFAULT;
use crate::server::start::StartError;
use crate::store::{self, Effort};

/// The recovery that guards against the effects of lost commands. It protects the contents that were in use
/// at the log time `since_ms` or later; 0 is always safe.
pub fn forced_recovery<'a>(since_ms: u64, random: &'a dyn Random, clock: &dyn Clock) -> ForcedRecovery<'a> {
    let (_, rows) = restore_marker_rows(since_ms, random, clock);
    ForcedRecovery {
        random,
        commands: vec![encode(&Proposal { wall_ms: clock.wall_ms(), op: Op::Load { rows } })],
    }
}

/// Makes the stopped filer in `dir` the only member of its group. `recovery` supplies randomness and the
/// clock; without it, this is a dry run. The operation can be repeated.
///
/// The filer then starts like one that was [restored](crate::store::restore). Commands that only other
/// members had are lost.
pub async fn force_single_node(
    dir: &Path,
    disk: &SharedDisk,
    recovery: Option<(&dyn Random, &dyn Clock)>,
) -> Result<Survivor, StartError> {
    let failed = |what: String| hay_consensus::StartError::Raft { group: "filer".to_owned(), what };
    let mode = store::mode_of(dir, disk.as_ref()).map_err(store::OpenStoreError::from)?;
    let no_metadata =
        || hay_consensus::StartError::Config(format!("{} contains no filer metadata", dir.display()));
    let (mode, open_disk, open_dir) = (mode.ok_or_else(no_metadata)?, disk.clone(), dir.to_owned());
    let opened = hay_blocking::blocking(disk.as_ref(), move || {
        store::open(&open_dir, mode, CACHE_SIZE_MB_DEFAULT * MIB, open_disk)
    })
    .await;
    let (machine, reader) = opened.map_err(|error| failed(error.to_string()))??;
    let recovery = match recovery {
        None => None,
        Some((random, clock)) => {
            let since_ms = reader.query(Effort::Small, |rows| log_time(rows).map_err(Refusal::from)).await;
            let since_ms = since_ms.map_err(|failure| failed(failure.message))?;
            Some(forced_recovery(since_ms, random, clock))
        }
    };
    drop(reader);
    let raft_dir = dir.join("raft");
    Ok(hay_consensus::force_single_node(&raft_dir, "filer", Box::new(machine), disk, recovery).await?)
}
