//! Carries out a plan.

use futures::future::join_all;
use hay_common::ids::VolumeId;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::format::comma_list;
use crate::plan::Plan;
use crate::state::{Command, Outcome, ShardStep};

#[derive(Debug, thiserror::Error)]
pub(crate) enum PlannerError {
    #[error("cannot record the cluster configuration: {0}")]
    Configure(ChangeError),
    #[error("cannot change the volume map: {0}")]
    Change(ChangeError),
    #[error("cannot change volume {0} in the volume map: {1}")]
    ChangeVolume(VolumeId, ChangeError),
}

impl PlannerError {
    fn of_command(command: &Command, error: ChangeError) -> Self {
        match command {
            Command::Opened { volume, .. }
            | Command::Abandon { volume, .. }
            | Command::Seal { volume, .. }
            | Command::Sealed { volume, .. }
            | Command::Remove { volume, .. }
            | Command::Backfilled { volume, .. }
            | Command::PartlyBackfilled { volume, .. }
            | Command::Shard { volume, .. }
            | Command::Move { volume, .. } => Self::ChangeVolume(*volume, error),
            _ => Self::Change(error),
        }
    }
}

/// Sends a plan's commands to the servers, and proposes its changes.
pub(crate) async fn execute(core: &MasterCore, plan: Plan) -> Result<(), PlannerError> {
    {
        let now = core.clock.monotonic();
        let mut live = core.live.lock();
        plan.server_commands.into_iter().for_each(|(node, command)| live.send(node, command, now));
        for (volume, reason) in plan.aborted {
            metrics::counter!("hay_master_moves_failed_total").increment(1);
            tracing::warn!(%volume, reason, "move aborted");
            live.moves.record_failure(volume, reason, now);
        }
        for (volume, target, reason) in plan.failed_rebuilds {
            tracing::warn!(%volume, %target, reason, "shard rebuild aborted");
            live.shards.record_failure(volume, target, now);
        }
    }
    if plan.commands.is_empty() {
        return Ok(());
    }
    // Propose the commands concurrently, so that they share a log entry.
    let outcomes = join_all(plan.commands.iter().map(|command| core.change(command))).await;
    let mut result = Ok(());
    for (command, outcome) in plan.commands.iter().zip(outcomes) {
        let outcome = outcome.map_err(|error| PlannerError::of_command(command, error));
        result = result.and(outcome.map(|outcome| record_applied(core, command, &outcome)));
    }
    core.notify();
    result
}

/// Updates the soft state after a planned command has been applied, and logs the change.
fn record_applied(core: &MasterCore, command: &Command, outcome: &Outcome) {
    match (command, outcome) {
        (Command::Create(volumes) | Command::CreateReduced(volumes), Outcome::Created(ids)) => {
            let now = core.clock.monotonic();
            let mut live = core.live.lock();
            ids.iter().zip(volumes).for_each(|(id, volume)| live.record_created(*id, volume, now));
            drop(live);
            let replicas = volumes.first().map(|volume| volume.nodes.len());
            if matches!(command, Command::CreateReduced(_)) {
                tracing::warn!(
                    ids = comma_list(ids),
                    replicas,
                    "volumes created with too few replicas; hosts are missing"
                );
            } else {
                tracing::info!(ids = comma_list(ids), replicas, "volumes created");
            }
        }
        (
            Command::Backfilled { volume, target, .. } | Command::PartlyBackfilled { volume, target, .. },
            _,
        ) => {
            core.record_repair(*volume, *target, matches!(command, Command::Backfilled { .. }));
        }
        (Command::Move { volume, step }, _) => core.record_move_step(*volume, step),
        (Command::Shard { volume, step: ShardStep::Rebuild { number, rebuild, .. } }, _) => {
            tracing::info!(%volume, shard = number, target = %rebuild.target, "shard rebuild started");
        }
        (Command::Shard { volume, step: ShardStep::Commit { number, rebuild } }, _) => {
            metrics::counter!("hay_master_shards_rebuilt_total").increment(u64::from(!rebuild.is_move));
            tracing::info!(%volume, shard = number, target = %rebuild.target, "shard rebuild committed");
        }
        (Command::Opened { volume, .. }, _) => tracing::debug!(%volume, "volume opened for writes"),
        (Command::Seal { volume, .. }, _) => tracing::debug!(%volume, "sealing volume"),
        (Command::Sealed { volume, epoch }, _) => tracing::info!(%volume, %epoch, "volume sealed"),
        (Command::Abandon { volume, .. }, _) => tracing::info!(%volume, "volume creation abandoned"),
        (Command::Remove { volume, .. }, _) => tracing::info!(%volume, "empty volume removed"),
        (Command::Forget { node }, _) => tracing::info!(%node, "replaced volume server removed"),
        (Command::SkipIds { upto }, _) => tracing::info!(%upto, "skipped volume ids of earlier masters"),
        _ => {}
    }
}
