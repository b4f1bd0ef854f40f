//! Erases the old bytes of files that have been encrypted, once garbage collection has deleted them
//! (docs/design/tenants.md).
//!
//! A compaction rewrites much to erase little. The job therefore runs one at a time, and lets each residue wait, so
//! that one compaction covers many files.
//!
//! A residue first waits for one grace period, or 24 if it is costly to erase, which limits how often each file is
//! rewritten. Compacting the metadata can purge log entries that the off-site copy lacks, which costs a new base.

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::filer::conversion::{ConversionStep, Residue, ResidueSite};
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::volume::{VolumeJob, VolumeJobState};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_jobs::{Job, Next, Progress};

use crate::app::App;
use crate::limits::CONVERSION_POLL_INTERVAL;
use crate::operations::compaction::compact_by_move;

/// The grace periods that a residue waits in an ordinary volume.
const WAIT_PERIODS: u128 = 1;
/// Likewise in the metadata, and in a cold or coded volume, which must be fetched as a whole.
const COSTLY_WAIT_PERIODS: u128 = 24;
const PASSES_PER_PERIOD: u32 = 60;
const COMPACTION_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A failed compaction may have copied a whole volume, so the pause after it grows to this.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);

pub(crate) struct PlaintextRemoval {
    app: Arc<App>,
    gateway: u64,
    /// The last residue of the current pass so far.
    after: Option<ResidueSite>,
    /// A failure in the current pass. It is reported at the end, so that it holds up no other residue.
    failure: Option<Failure>,
}

impl Job for PlaintextRemoval {
    const NAME: &'static str = "plaintext-removal";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        loop {
            let (residues, gc_grace) = self.app.deps.filer.residues(self.gateway, self.after).await?;
            if residues.is_empty() {
                self.after = None;
                let pause = (gc_grace / PASSES_PER_PERIOD).max(CONVERSION_POLL_INTERVAL);
                return self.failure.take().map_or(Ok(Next::Idle(pause)), Err);
            }
            for (residue, periods) in residues {
                self.after = Some(residue.site);
                if let Err(failure) = self.erase(residue, periods, progress).await {
                    self.failure = Some(failure);
                }
            }
        }
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        Duration::from_secs(1 << failures.min(12)).min(RETRY_DELAY_MAX)
    }
}

impl PlaintextRemoval {
    pub(crate) fn new(app: Arc<App>) -> Self {
        let gateway = app.deps.random.u64();
        Self { app, gateway, after: None, failure: None }
    }

    /// `periods` is the number of grace periods that the residue has waited.
    async fn erase(&self, residue: Residue, periods: u128, progress: &Progress) -> Result<(), Failure> {
        let is_erased = match residue.site {
            ResidueSite::Volume(id) if periods >= WAIT_PERIODS => {
                progress.set_detail(format!("compacting volume {id}"));
                self.compact_volume(id, periods).await?
            }
            ResidueSite::Metadata if periods >= COSTLY_WAIT_PERIODS => {
                progress.set_detail("compacting the filers' metadata");
                self.compact_metadata().await?
            }
            ResidueSite::Volume(_) | ResidueSite::Metadata => false,
        };
        if is_erased {
            self.app.deps.filer.commit_conversion(ConversionStep::Compacted(residue)).await?;
            tracing::info!(copies = residue.copies, "old bytes of encrypted files erased");
        }
        Ok(())
    }

    /// Returns false if a later pass must continue.
    async fn compact_volume(&self, id: VolumeId, periods: u128) -> Result<bool, Failure> {
        let master = &self.app.deps.master;
        let volume = match master.volume(id).await {
            // The masters remove a volume that is empty.
            Err(failure) if failure.code == ErrorCode::VolumeNotFound => return Ok(true),
            volume => volume?,
        };
        if volume.state == VolumeState::Writable {
            master.seal_volume(id, false).await?;
            return Ok(false);
        }
        let is_early = volume.is_cold_or_coded() && periods < COSTLY_WAIT_PERIODS;
        // A repair or a move may be copying the old bytes.
        let is_copied = volume.members.iter().any(|member| member.filling);
        if is_early || is_copied || compact_by_move(&self.app, &volume).await? {
            return Ok(false);
        }
        let compacted = self.compact_replicas(&volume).await;
        match master.volume(id).await {
            Err(failure) if failure.code == ErrorCode::VolumeNotFound => Ok(true),
            current => Ok(compacted? && current?.epoch == volume.epoch),
        }
    }

    /// Returns false if a server has restarted meanwhile.
    async fn compact_replicas(&self, volume: &VolumeInfo) -> Result<bool, Failure> {
        for member in &volume.members {
            let request = |status_only| {
                self.app.deps.volumes.job(&member.address, volume.id, VolumeJob::Compact, status_only)
            };
            let mut status = request(false).await?;
            while matches!(status.state, VolumeJobState::Waiting | VolumeJobState::Running) {
                self.wait().await?;
                status = request(true).await?;
            }
            match status.state {
                VolumeJobState::Done => {}
                VolumeJobState::Failed => {
                    let message = format!(
                        "cannot compact volume {} on {}: {}",
                        volume.id, member.address, status.result
                    );
                    return Err(Failure::new(ErrorCode::Unavailable, message));
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Returns false if a later pass must continue.
    async fn compact_metadata(&self) -> Result<bool, Failure> {
        let filer = &self.app.deps.filer;
        let before = filer.scrub_filers(false).await?;
        // Filers that share a database have no members, and stage nothing.
        if before.is_empty() {
            return Ok(true);
        }
        if before.iter().any(|member| member.running) {
            return Ok(false);
        }
        let mut members = filer.compact_filers().await?;
        while members.iter().any(|member| member.running) {
            self.wait().await?;
            members = filer.scrub_filers(false).await?;
        }
        for member in members {
            if let Some(cause) = member.error.or(member.damage) {
                let message = format!("cannot compact the metadata of filer {}: {cause}", member.address);
                return Err(Failure::new(ErrorCode::Unavailable, message));
            }
        }
        Ok(true)
    }

    /// Pauses, and renews this gateway's lease on the work.
    async fn wait(&self) -> Result<(), Failure> {
        tokio::time::sleep(COMPACTION_POLL_INTERVAL).await;
        self.app.deps.filer.residues(self.gateway, None).await.map(drop)
    }
}
