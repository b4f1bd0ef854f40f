//! The steps that a move adds to a fill: verifying the copy, and deleting what has been replaced.

use std::sync::Arc;
use std::time::Duration;

use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::HEARTBEAT_VOLUMES_MAX;
use hay_common::tiers::{Cleanup, CleanupKind};
use tokio::sync::watch;

use super::outcome::FillError;
use super::{Member, Replication};
use crate::grpc::copy;
use crate::server::stopping;
use crate::store::rules::{Rule, is_broken};
use crate::tiers::Verification;

/// Interval at which a release checks whether the cancelled fill of its volume has stopped.
const FILL_POLL: Duration = Duration::from_millis(50);

/// A master's order to delete what a move has left behind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CleanupOrder {
    pub cleanup: Cleanup,
    /// For a release, the volume's members. `None` if the volume has been dropped.
    pub members: Option<Vec<Member>>,
}

impl Replication {
    /// Reads a moved copy back from the disk and, if it consists of stubs, from the bucket.
    pub(super) async fn verify_copy(
        self: &Arc<Self>,
        volume: VolumeId,
        epoch: Epoch,
    ) -> Result<(), FillError> {
        if is_broken(Rule::CopyVerified) {
            return Ok(());
        }
        let unverified = |error: &dyn std::fmt::Display| FillError::Unverified(error.to_string());
        let mut pass =
            self.blocking(move |own| Ok(own.store.scrub(volume, true))).await?.map_err(|e| unverified(&e))?;
        loop {
            self.still_wanted(volume, epoch)?;
            let step;
            (step, pass) = self.blocking(move |_| Ok((pass.step(), pass))).await?;
            if step.map_err(|error| unverified(&error))?.is_over {
                break;
            }
        }
        if pass.damaged() > 0 {
            return Err(unverified(&pass.result()));
        }
        if let Some(cold) = &self.tiers.cold {
            cold.delete_unused(volume).await?;
            let mut progress = Verification::default();
            while !progress.is_over {
                self.still_wanted(volume, epoch)?;
                cold.verify_more(volume, &mut progress).await?;
                progress.problem.take().map_or(Ok(()), Err)?;
            }
        }
        tracing::info!(%volume, %epoch, "copy verified");
        Ok(())
    }

    /// Carries out an order in the background, unless it is already running. The masters repeat an order until a
    /// report names it as finished.
    pub fn clean_up(self: &Arc<Self>, order: CleanupOrder, mut stopped: watch::Receiver<bool>) {
        let cleanup = order.cleanup;
        if !self.cleaning.lock().insert(cleanup) {
            return;
        }
        let own = self.clone();
        tokio::spawn(async move {
            let done = tokio::select! {
                () = stopping(&mut stopped) => return,
                done = own.clean_up_now(&order) => done,
            };
            match done {
                Ok(()) => {
                    let mut cleaned = own.cleaned.lock();
                    if cleaned.len() < HEARTBEAT_VOLUMES_MAX {
                        cleaned.push(cleanup);
                    }
                    own.news.notify_one();
                }
                Err(reason) => tracing::warn!(volume = %cleanup.volume, reason, "old data is kept for now"),
            }
            own.cleaning.lock().remove(&cleanup);
        });
    }

    /// Takes the orders that have finished since the last call.
    pub fn take_cleaned(&self) -> Vec<Cleanup> {
        std::mem::take(&mut self.cleaned.lock())
    }

    pub(super) async fn clean_up_now(self: &Arc<Self>, order: &CleanupOrder) -> Result<(), String> {
        let Cleanup { kind, volume, epoch } = order.cleanup;
        match kind {
            CleanupKind::Release => self.release(volume, epoch, order.members.as_deref()).await,
            CleanupKind::Purge => {
                let cold = self.tiers.cold.as_ref().ok_or("this server has no bucket")?;
                tracing::info!(%volume, %epoch, "purge started");
                let objects = cold.purge(volume, epoch).await.map_err(|error| error.to_string())?;
                tracing::info!(%volume, objects, "objects purged");
                Ok(())
            }
        }
    }

    /// Deletes the replica that left `volume` in `epoch`. A stale order succeeds without effect.
    async fn release(
        self: &Arc<Self>,
        volume: VolumeId,
        epoch: Epoch,
        members: Option<&[Member]>,
    ) -> Result<(), String> {
        let is_member = !is_broken(Rule::StaleReleaseIgnored)
            && self.entry(volume).lock().standing.is_member_since(epoch);
        if is_member || self.store.has_seen(volume, epoch) {
            tracing::info!(%volume, %epoch, "stale release order ignored");
            return Ok(());
        }
        tracing::info!(%volume, %epoch, "release started");
        // A cancelled fill may still be uploading. It stops when it learns that this server has left.
        self.entry(volume).lock().standing.leave(epoch);
        while *self.filling.lock() == Some(volume) {
            tokio::time::sleep(FILL_POLL).await;
        }
        if let Some(members) = members.filter(|_| !is_broken(Rule::MembersChecked)) {
            self.check_members(volume, members).await?;
        }
        let released = self.blocking(move |own| own.store.release(volume, epoch)).await;
        if released.map_err(|error| error.to_string())? {
            self.entries.write().remove(&volume);
            self.tiers.cold.iter().for_each(|cold| cold.forget(volume));
            tracing::info!(%volume, "volume released");
        }
        Ok(())
    }

    /// Checks that every member has a sealed replica that is as complete as the local one.
    async fn check_members(&self, volume: VolumeId, members: &[Member]) -> Result<(), String> {
        if members.is_empty() || members.iter().any(|member| member.node == self.node) {
            return Err("the order names no other server that has the volume".to_owned());
        }
        let is_complete = self.store.state(volume).is_some_and(|state| !state.incomplete);
        for Member { address, .. } in members {
            let listed = async { copy::is_incomplete(&self.peers.volume(address)?, volume).await };
            let is_incomplete = listed.await.map_err(|failure| format!("{address}: {}", failure.message))?;
            if is_incomplete && is_complete {
                return Err(format!(
                    "the replica at {address} may be missing needles; run `hay volume repair {volume}`"
                ));
            }
        }
        Ok(())
    }
}
