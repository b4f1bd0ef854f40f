//! Changes the replica count of existing volumes, and removes surplus replicas.

use std::time::Duration;

use futures::future::join_all;
use hay_common::ids::VolumeId;
use hay_common::limits::REPLICAS_MAX;
use hay_common::maintenance::ReplicaChange;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::{SET_REPLICAS_BATCH_VOLUMES, URGENT_PLAN_EVERY};
use crate::live::ServerCommand;
use crate::operations::maintenance::{MaintenanceError, check_reported, volume_count};
use crate::plan::{
    CountChange, SurplusPlan, View, differing_volumes, plan_count, plan_restored_count, plan_surplus,
};
use crate::state::{Command, Configuration};

/// The progress of the search for surplus replicas in this term.
#[derive(Default)]
pub(crate) struct SurplusScan {
    after: VolumeId,
    not_before: Duration,
}

fn plan_request(
    view: &View<'_>,
    ids: Option<&[VolumeId]>,
    replicas: u8,
) -> Result<CountChange, MaintenanceError> {
    // A named volume that was empty is dropped by the change, and the request may then be repeated.
    let is_unknown =
        |id: &&VolumeId| id.0 == 0 || !view.state.volumes.contains_key(id) && !view.state.is_dropped(**id);
    if let Some(id) = ids.into_iter().flatten().find(is_unknown) {
        return Err(MaintenanceError::UnknownVolume(*id));
    }
    let planned = plan_count(view, ids, replicas);
    if !planned.as_ref().is_ok_and(|change| change.to_set.is_empty()) {
        check_reported(view)?;
    }
    planned.map_err(|shortfall| MaintenanceError::CannotReplicate(replicas, shortfall))
}

impl MasterCore {
    /// Sets the replica count of these volumes or, with `None`, of all volumes and of new ones. Replicas are
    /// added and removed in the background. With `dry_run`, only describes the change.
    ///
    /// # Errors
    /// See [`MaintenanceError`]. After an error some volumes may have the new count; repeat the call.
    pub async fn set_replicas(
        &self,
        mut volumes: Option<Vec<VolumeId>>,
        replicas: u8,
        dry_run: bool,
    ) -> Result<ReplicaChange, MaintenanceError> {
        if !(1..=REPLICAS_MAX).contains(&usize::from(replicas)) {
            return Err(MaintenanceError::InvalidCount(replicas));
        }
        if let Some(ids) = &mut volumes {
            ids.sort_unstable();
            ids.dedup();
        }
        let CountChange { mut to_set, pending, copy_bytes, freed_bytes } =
            self.with_view(|view| plan_request(view, volumes.as_deref(), replicas))??;
        if !dry_run {
            if volumes.is_none() {
                self.change_maintenance(&Command::SetDefaultReplicas(replicas)).await?;
                *self.previous_replicas.lock() = None;
                // Include volumes that were created since planning. No more can get the old count.
                to_set = self.with_view(|view| differing_volumes(view, replicas))?;
            }
            self.commit_counts(replicas, &to_set).await?;
            tracing::info!(replicas, volumes = to_set.len(), all = volumes.is_none(), "replica count set");
        }
        Ok(ReplicaChange { dry_run, replicas, volumes: volume_count(pending), copy_bytes, freed_bytes })
    }

    /// Raises the counts of a restored store to that of the lost one. A higher count stays, and so does one that an
    /// operator has set since. `--replicas` stays too, unless the lost store's count overrode it.
    ///
    /// # Errors
    /// See [`MaintenanceError`]. After an error, repeat the call.
    pub async fn restore_replicas(
        &self,
        replicas: u8,
        was_overridden: bool,
    ) -> Result<ReplicaChange, MaintenanceError> {
        let (present, is_overridden) = self.with_view(|view| {
            (view.state.configuration.replicas, view.state.maintenance.overridden_replicas.is_some())
        })?;
        let is_chosen = is_overridden || self.replicas.is_some() && !was_overridden;
        let mut raised = Vec::new();
        if present == replicas || present < replicas && !is_chosen {
            let plan = |view: &View<'_>| {
                check_reported(view)?;
                plan_restored_count(view, replicas)
                    .map_err(|shortfall| MaintenanceError::CannotReplicate(replicas, shortfall))
            };
            raised = self.with_view(plan)??;
            if was_overridden && !is_overridden {
                self.change_maintenance(&Command::SetDefaultReplicas(replicas)).await?;
            } else if present < replicas {
                self.change_maintenance(&Command::Configure(Configuration { replicas })).await?;
            }
            self.commit_counts(replicas, &raised).await?;
            tracing::info!(replicas, volumes = raised.len(), "replica count of the lost store restored");
        }
        let volumes = volume_count(raised.len());
        Ok(ReplicaChange { dry_run: false, replicas, volumes, copy_bytes: 0, freed_bytes: 0 })
    }

    async fn commit_counts(&self, replicas: u8, volumes: &[VolumeId]) -> Result<(), MaintenanceError> {
        for batch in volumes.chunks(SET_REPLICAS_BATCH_VOLUMES) {
            self.change_maintenance(&Command::SetReplicas { replicas, volumes: batch.to_vec() }).await?;
        }
        Ok(())
    }

    /// Removes surplus members from some volumes, if a step is due.
    pub(crate) async fn remove_surplus(&self, scan: &mut SurplusScan) {
        let now = self.clock.monotonic();
        if now < scan.not_before || self.shared.state.read().surplus_count() == 0 {
            return;
        }
        scan.not_before = now + URGENT_PLAN_EVERY;
        let Ok(plan) = self.with_view(|view| plan_surplus(view, scan.after)) else { return };
        let SurplusPlan { commands, scrubs, next } = plan;
        scan.after = next;
        for (node, volume) in scrubs {
            self.live.lock().send(node, ServerCommand::Scrub { volume }, now);
        }
        self.commit_removals(&commands).await;
    }

    async fn commit_removals(&self, commands: &[Command]) {
        let outcomes = join_all(commands.iter().map(|command| self.change(command))).await;
        for (command, outcome) in commands.iter().zip(outcomes) {
            let (Command::RemoveSurplus { volume, node, .. }
            | Command::RemoveLostSurplus { volume, node, .. }) = command
            else {
                continue;
            };
            match outcome {
                Ok(_) => tracing::info!(%volume, %node, "surplus replica removed"),
                Err(error) => {
                    tracing::warn!(%volume, %node, %error, "surplus replica not removed; will retry")
                }
            }
            self.notify();
        }
    }

    /// Records this master's configured replica count if it differs from the cluster's, unless an operator has
    /// overridden that very count.
    pub(crate) async fn configure(&self) -> Result<(), ChangeError> {
        let (before, overridden, is_new, initial) = {
            let state = self.shared.state.read();
            let (before, overridden) = (state.configuration.replicas, state.maintenance.overridden_replicas);
            let is_unused = state.last_volume == 0 && overridden.is_none();
            let initial = self.initial_replicas.filter(|initial| is_unused && *initial > before);
            (before, overridden, state.nodes.is_empty() || initial.is_some(), initial)
        };
        if let Some(flag) = self.replicas.filter(|flag| Some(*flag) == overridden && *flag != before) {
            tracing::info!(
                flag,
                replicas = before,
                "--replicas is overridden by `hay volume set-replicas --all`"
            );
        }
        // A changed flag ends the override even if it equals the cluster's count.
        if let Some(replicas) = self.replicas.or(initial).filter(|flag| *flag != overridden.unwrap_or(before))
        {
            self.change(&Command::Configure(Configuration { replicas })).await?;
            // A new cluster only has the default, so there is nothing to warn about.
            if !is_new && replicas != before {
                tracing::warn!(
                    replicas,
                    before,
                    "replica count for new volumes changed; if unintended, check that all masters have the \
                     same --replicas"
                );
                *self.previous_replicas.lock() = Some(before);
            }
        }
        self.warn_if_unreplicated();
        Ok(())
    }
}
