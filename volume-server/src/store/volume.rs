//! The state of one open volume, shared by its appender, readers and maintenance threads.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use hay_common::disk::{DiskFile, atomic_publish};
use hay_common::ids::{Epoch, Incarnation, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::VolumeTiering;
use hay_needle::{Scrub, Seeds, State};
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use super::appender::Appender;
use super::error::AppendError;
use super::index::NeedleIndex;
use super::journal::Journal;
use super::layout::VolumePaths;
use super::queue::{AppendResults, NewNeedle, Queue, Submission};
use super::rules::{Rule, is_disabled};
use super::shared::Shared;
use super::zero::Preallocator;

/// A volume's index and the extent of its records.
pub(crate) struct Content {
    pub index: NeedleIndex,
    /// The offset of the next record. All records below it are indexed, and were acknowledged or recovered.
    pub end: u64,
    /// Bytes of deleted needles.
    pub garbage: u64,
}

impl Content {
    /// The approximate size after compaction.
    pub fn live_bytes(&self) -> u64 {
        self.end.saturating_sub(self.garbage)
    }
}

/// One open volume.
pub(crate) struct Volume {
    pub id: VolumeId,
    pub class: SizeClass,
    pub incarnation: Incarnation,
    pub seeds: Seeds,
    pub paths: VolumePaths,
    pub shared: Arc<Shared>,
    /// The file handle for appends, their syncs, and reads.
    pub data: Arc<dyn DiskFile>,
    /// A second handle on the same file, for zeroing and checkpoints. The kernel reports a write-back
    /// error once per open file description, so with a shared handle their sync could consume an append's
    /// error.
    pub background_file: Arc<dyn DiskFile>,
    pub content: RwLock<Content>,
    pub state: ArcSwap<State>,
    /// Held while the state file is replaced.
    pub state_change: Mutex<()>,
    pub queue: Queue,
    /// The appender, when it runs as a task in a simulation.
    pub inline_appender: OnceLock<Weak<Mutex<Appender>>>,
    /// The deletion journal, used once the volume is sealed.
    pub journal: Mutex<Journal>,
    /// Held by the appender from the seal until it has truncated the file. The file must not be written to
    /// again before then.
    pub sealing: Mutex<()>,
    pub preallocator: Preallocator,
    /// The file length that the latest checkpoint covers.
    pub checkpoint_at: AtomicU64,
    /// A checkpoint thread has been started.
    pub checkpoint_due: AtomicBool,
    /// Held while a checkpoint is written.
    pub checkpointing: Mutex<()>,
    /// The number of reads since server startup.
    pub reads: AtomicU64,
    /// Scrub progress and corrupt needles. Changes also require `state_change`.
    pub scrub: ArcSwap<Scrub>,
    /// A failed read is being checked against the disk.
    pub verifying: AtomicBool,
    /// Corruption was found when the volume was opened, or in its journal by a scrub.
    pub damaged: AtomicBool,
    /// The data file had corrupt ranges when it was opened.
    pub opened_corrupt: AtomicBool,
    /// The creation time from the superblock.
    pub created_ms: u64,
    /// The files were replaced or deleted. This object still serves reads, but makes no more changes.
    pub retired: AtomicBool,
}

/// A volume's status, as reported to the masters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeInfo {
    pub id: VolumeId,
    /// The highest epoch that the volume has seen.
    pub epoch: Epoch,
    pub class: SizeClass,
    pub state: VolumeState,
    /// Why the volume is read-only, apart from being sealed.
    pub read_only: Option<String>,
    /// Bytes of the superblock and records.
    pub size_bytes: u64,
    /// The number of live needles.
    pub needles: u64,
    /// Bytes that compaction would reclaim.
    pub garbage_bytes: u64,
    pub incarnation: Incarnation,
    /// Reads since server startup.
    pub reads: u64,
    /// A *fill* is in progress: the volume is being copied to this server from other replicas.
    pub filling: bool,
    /// The volume may have lost needles with unknown names.
    pub incomplete: bool,
    /// Needles or other records are corrupt, so the volume must be rewritten.
    pub damaged: bool,
    /// The data file had corrupt ranges when it was opened, which `damaged_needles` does not count.
    pub opened_corrupt: bool,
    /// The number of live needles known to be corrupt.
    pub damaged_needles: u32,
    /// The offset of the first corrupt needle. 0 means the superblock.
    pub first_damaged: Option<u64>,
    /// A scrub is in progress.
    pub scrubbing: bool,
    /// When the last scrub finished, in milliseconds since 1970, or 0 if never.
    pub scrubbed_ms: u64,
    /// When the file was created, in milliseconds since 1970, or 0 if unknown.
    pub created_ms: u64,
    /// An order-independent digest of the needle names, if the volume is sealed and not being filled.
    /// Replicas with the same needles have equal digests.
    pub names: Option<u64>,
    /// The replica whose failure has stopped appends here.
    pub failed_replica: Option<NodeId>,
    /// Why a fill (a copy from other replicas) is failing, or which needles a finished fill could not get.
    pub fill_problem: Option<String>,
    /// Consecutive fill failures caused by this server.
    pub fill_failures: u32,
    pub tiering: VolumeTiering,
}

impl Volume {
    /// Queues needles for the appender. The results arrive in the same order once the batch is written.
    pub fn submit(&self, needles: Vec<NewNeedle>) -> Result<oneshot::Receiver<AppendResults>, AppendError> {
        self.writable()?;
        let (reply, results) = oneshot::channel();
        self.queue.submit(Submission { needles, reply })?;
        Ok(results)
    }

    /// In a simulation, runs the appender's queued work before returning. Otherwise does nothing, because the
    /// appender has its own thread.
    pub fn run_inline_appender(&self) {
        if let Some(appender) = self.inline_appender.get().and_then(Weak::upgrade) {
            // The appender's task decides whether to exit on its next turn.
            let _ = appender.lock().run_queued();
        }
    }

    /// Checks that the volume accepts appends.
    pub fn writable(&self) -> Result<(), AppendError> {
        if self.state.load().sealed.is_some() {
            return Err(AppendError::Sealed(self.id));
        }
        match self.read_only_reason().or_else(|| self.index_failure()) {
            Some(reason) => Err(AppendError::ReadOnly { volume: self.id, reason }),
            None => Ok(()),
        }
    }

    /// Why the index database cannot accept changes. This is a fault of the process, so it is not reported as
    /// a fault of the volume.
    pub(super) fn index_failure(&self) -> Option<String> {
        self.shared.index_db.as_ref().and_then(|index_db| index_db.failure()).map(str::to_owned)
    }

    /// Whether the volume has corruption that needs another replica or a rewrite.
    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed) || !self.scrub.load().damaged.is_empty()
    }

    /// Why the volume is read-only, apart from being sealed. A corrupt needle counts, so that the volume gets
    /// sealed and can then be repaired.
    fn read_only_reason(&self) -> Option<String> {
        let state = self.state.load();
        state.read_only.clone().or_else(|| if state.sealed.is_none() { self.damage() } else { None })
    }

    /// Persists a state change, unless the disk is [read-only](super::read_only), then makes it visible. Blocks.
    pub fn change_state(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let _guard = self.state_change.lock();
        if self.retired.load(Ordering::Acquire) {
            return Err(io::Error::other("the volume's file has been replaced"));
        }
        let mut next = State::clone(&self.state.load());
        change(&mut next);
        if next != **self.state.load() {
            let stays_in_memory = next.read_only.is_some() && self.shared.space.is_read_only();
            if !stays_in_memory && !is_disabled(Rule::StatePersisted) {
                atomic_publish(self.shared.disk.as_ref(), &self.paths.state, &next.encode())?;
            }
            self.state.store(Arc::new(next));
        }
        Ok(())
    }

    /// Marks the volume incomplete: an unknown needle may have been lost. This takes effect even if it cannot
    /// be persisted.
    pub fn mark_incomplete(&self) -> io::Result<()> {
        let _guard = self.state_change.lock();
        if self.state.load().incomplete || self.retired.load(Ordering::Acquire) {
            return Ok(());
        }
        let next = State { incomplete: true, ..State::clone(&self.state.load()) };
        self.state.store(Arc::new(next.clone()));
        atomic_publish(self.shared.disk.as_ref(), &self.paths.state, &next.encode())
    }

    /// Makes the volume read-only until it is rebuilt, after a failed write or sync. The first reason is
    /// kept.
    pub fn fail(&self, reason: &str) {
        let _guard = self.state_change.lock();
        let mut next = State::clone(&self.state.load());
        if next.read_only.is_some() || self.retired.load(Ordering::Acquire) {
            return;
        }
        next.read_only = Some(reason.to_owned());
        // Update memory first, because this process must reject appends even if the disk can no longer
        // persist the state.
        self.state.store(Arc::new(next.clone()));
        self.shared.metrics.failed_volumes.increment(1);
        tracing::error!(volume = %self.id, reason, "volume is now read-only");
        if let Err(error) = atomic_publish(self.shared.disk.as_ref(), &self.paths.state, &next.encode()) {
            tracing::error!(volume = %self.id, %error, "cannot persist read-only state");
        }
    }

    pub fn info(&self) -> VolumeInfo {
        let state = self.state.load();
        let scrub = self.scrub.load();
        let read_only = self.read_only_reason();
        let content = self.content.read();
        VolumeInfo {
            id: self.id,
            epoch: state.epoch,
            class: self.class,
            state: if state.sealed.is_some() { VolumeState::Sealed } else { VolumeState::Writable },
            read_only,
            size_bytes: content.end,
            needles: content.index.totals().len() as u64,
            garbage_bytes: content.garbage,
            incarnation: self.incarnation,
            reads: self.reads.load(Ordering::Relaxed),
            filling: state.filling,
            incomplete: state.incomplete,
            damaged: self.is_damaged(),
            opened_corrupt: self.opened_corrupt.load(Ordering::Relaxed),
            damaged_needles: scrub.damaged.len() as u32,
            first_damaged: scrub.damaged.first().copied(),
            scrubbing: scrub.at > 0,
            scrubbed_ms: scrub.ended_ms,
            created_ms: self.created_ms,
            names: (state.sealed.is_some() && !state.filling).then(|| content.index.totals().digest()),
            failed_replica: None,
            fill_problem: None,
            fill_failures: 0,
            tiering: VolumeTiering::default(),
        }
    }
}
