//! A move transfers a replica to another server or tier. It starts with a fill, which copies the replica.
//! This module has the later steps: verifying the copy, the release that deletes the old replica, and the
//! purge that deletes the volume's objects from the bucket.

use std::sync::Arc;
use std::time::Duration;

use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::HEARTBEAT_VOLUMES_MAX;
use hay_common::tiers::{Cleanup, CleanupKind};
use tokio::sync::watch;

use super::fill_progress::FillError;
use super::{Fill, Member, Replication};
use crate::peers::copy;
use crate::shutdown::stopping;
use crate::store::rules::{Rule, is_disabled};
use crate::tiers::{Cold, Verification};

/// Interval at which a release checks whether the cancelled fill of its volume has stopped.
const FILL_POLL: Duration = Duration::from_millis(50);

/// A master's command to delete what a move has left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CleanupCommand {
    pub cleanup: Cleanup,
    /// For a release, the volume's members. `None` if the volume has been dropped.
    pub members: Option<Vec<Member>>,
}

impl Replication {
    /// Reads a filled replica back from the disk and, if it consists of stubs, from the bucket.
    pub(super) async fn verify_copy(self: &Arc<Self>, fill: &Fill) -> Result<(), FillError> {
        let Fill { volume, epoch, .. } = *fill;
        if is_disabled(Rule::CopyVerified) {
            return Ok(());
        }
        let unverified = |error: &dyn std::fmt::Display| FillError::Unverified(error.to_string());
        let mut pass = self
            .blocking(move |this| Ok(this.store.scrub(volume, true)))
            .await?
            .map_err(|e| unverified(&e))?;
        loop {
            self.check_not_cancelled(volume, epoch)?;
            let step;
            (step, pass) = self.blocking(move |_| Ok((pass.step(), pass))).await?;
            if step.map_err(|error| unverified(&error))?.is_finished {
                break;
            }
        }
        if pass.damaged() > 0 {
            return Err(unverified(&pass.result()));
        }
        if let Some(cold) = &self.tiers.cold {
            // Other replicas may refer to the objects of an existing member.
            if fill.move_options.is_some() {
                cold.delete_unused(volume).await?;
            }
            let mut progress = Verification::default();
            while !progress.is_finished {
                self.check_not_cancelled(volume, epoch)?;
                cold.verify_more(volume, &mut progress).await?;
                progress.problem.take().map_or(Ok(()), Err)?;
            }
        }
        tracing::info!(%volume, %epoch, "copy verified");
        Ok(())
    }

    /// Carries out a command in the background, unless it is already running. The masters repeat a command
    /// until a report names it as finished.
    pub fn clean_up(self: &Arc<Self>, command: CleanupCommand, mut stopped: watch::Receiver<bool>) {
        let cleanup = command.cleanup;
        if !self.running_cleanups.lock().insert(cleanup) {
            return;
        }
        let this = self.clone();
        tokio::spawn(async move {
            let done = tokio::select! {
                () = stopping(&mut stopped) => return,
                done = this.run_cleanup(&command) => done,
            };
            match done {
                Ok(()) => this.report_cleanup(cleanup),
                Err(reason) => {
                    tracing::warn!(volume = %cleanup.volume, reason, "cleanup after move failed; will retry")
                }
            }
            this.running_cleanups.lock().remove(&cleanup);
        });
    }

    /// Names a finished command in the next report.
    pub(super) fn report_cleanup(&self, cleanup: Cleanup) {
        let mut cleaned = self.cleaned.lock();
        if cleaned.len() < HEARTBEAT_VOLUMES_MAX {
            cleaned.push(cleanup);
        }
        self.report_now.notify_one();
    }

    /// Takes the commands that have finished since the last call.
    pub fn take_cleaned(&self) -> Vec<Cleanup> {
        std::mem::take(&mut self.cleaned.lock())
    }

    pub(super) async fn run_cleanup(self: &Arc<Self>, command: &CleanupCommand) -> Result<(), String> {
        let Cleanup { kind, volume, epoch } = command.cleanup;
        match kind {
            CleanupKind::Release => self.release(volume, epoch, command.members.as_deref()).await,
            CleanupKind::Salvage => Err("a salvage runs only as part of a fill".to_owned()),
            CleanupKind::Purge => {
                let cold = self.tiers.cold.as_ref().ok_or("this server has no bucket")?;
                tracing::info!(%volume, %epoch, "purge started");
                // Another store may have taken the claim while this server was suspended or cut off.
                if let Some(claimer) = &self.tiers.claimer {
                    claimer.step().await.map_err(|error| error.to_string())?;
                }
                let objects = cold.purge(volume, epoch).await.map_err(|error| error.to_string())?;
                tracing::info!(%volume, objects, "objects purged");
                Ok(())
            }
        }
    }

    /// Deletes the replica that left `volume` in `epoch`. A stale command succeeds without effect.
    async fn release(
        self: &Arc<Self>,
        volume: VolumeId,
        epoch: Epoch,
        members: Option<&[Member]>,
    ) -> Result<(), String> {
        let is_member = !is_disabled(Rule::StaleReleaseIgnored)
            && self.entry(volume).lock().status.is_member_since(epoch);
        if is_member || self.store.has_reached_epoch(volume, epoch) {
            tracing::info!(%volume, %epoch, "stale release command ignored");
            return Ok(());
        }
        tracing::info!(%volume, %epoch, "release started");
        // A cancelled fill may still be uploading. It stops when it learns that this server has left.
        self.entry(volume).lock().status.leave(epoch);
        self.tiers.cold.iter().for_each(|cold| cold.set_member(volume, false));
        while *self.running_fill.lock() == Some(volume) {
            tokio::time::sleep(FILL_POLL).await;
        }
        if let Some(members) = members.filter(|_| !is_disabled(Rule::MembersChecked)) {
            self.check_members(volume, members).await?;
        }
        if let Some(cold) = &self.tiers.cold {
            cold.claim_before_release(volume, members.is_some()).await.map_err(|error| error.to_string())?;
        }
        let released = self.blocking(move |this| this.store.release(volume, epoch)).await;
        if released.map_err(|error| error.to_string())? {
            self.entries.write().remove(&volume);
            self.tiers.cold.iter().for_each(Cold::forget_removed);
            tracing::info!(%volume, "volume released");
        }
        Ok(())
    }

    /// Checks that every member has a sealed replica that is as complete as the local one.
    async fn check_members(&self, volume: VolumeId, members: &[Member]) -> Result<(), String> {
        if members.is_empty() || members.iter().any(|member| member.node == self.node) {
            return Err("the release command names no other replica of the volume".to_owned());
        }
        let is_complete = self.store.state(volume).is_some_and(|state| !state.incomplete);
        for Member { address, .. } in members {
            let query = async { copy::is_incomplete(&self.peers.volume(address)?, volume).await };
            let is_incomplete = query.await.map_err(|failure| format!("{address}: {}", failure.message))?;
            if is_incomplete && is_complete {
                return Err(format!(
                    "the replica at {address} may be missing needles; run `hay volume repair {volume}`"
                ));
            }
        }
        Ok(())
    }
}
