//! The single writer thread of a volume. It performs group commit: collects the queued appends, writes and
//! syncs once, updates the index and replies.
//!
//! On ext4 and XFS, a batch in preallocated space uses `RWF_DSYNC`, because `fdatasync` would also wait for background
//! preallocation.
//!
//! Filling the page cache would dominate a large write's CPU time. On ext4 and XFS, synced appends of 1 MiB or more
//! of large contents therefore use `O_DIRECT`, unless the 17 MiB of aligned buffers that all volumes share are in
//! use. The first read of such a chunk thus comes from disk. Preallocation does not use direct I/O, because the
//! next append would first have to read its page from disk.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::disk::{SyncedWriteError, is_full};
use hay_common::ids::{Cookie, Epoch, NeedleKey};
use hay_common::model::{Durability, SizeClass};
use hay_needle::SUPERBLOCK_BYTES;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::batch_builder::{Admission, BatchBuilder};
use super::error::{AppendError, At, DeleteError, StoreError};
use super::group_commit::GroupCommit;
use super::housekeeping;
use super::queue::{AppendResults, Control, NewNeedle, Submission, Work};
use super::rules::{Rule, is_disabled};
use super::volume::Volume;
use crate::limits::{ASYNC_SYNC_EVERY, DIRECT_BATCH_BYTES_MIN};

/// Starts the appender of a writable volume.
pub(crate) fn start(volume: Arc<Volume>) -> io::Result<()> {
    let name = format!("append-{}", volume.id);
    let synced = volume.content.read().end;
    let is_simulated = volume.shared.disk.simulated_latency().is_some();
    let appender = Appender {
        volume,
        synced,
        group_commit: GroupCommit::default(),
        sync_duration: Duration::ZERO,
        dirty_since: None,
    };
    if is_simulated {
        spawn_inline(appender);
        return Ok(());
    }
    std::thread::Builder::new().name(name).spawn(move || appender.run())?;
    Ok(())
}

/// Runs the appender as a task instead of a thread, so that a simulation can schedule it deterministically.
/// The sender of a control command executes it itself ([`Volume::run_inline_appender`]), because waiting for
/// it would block the only thread.
fn spawn_inline(appender: Appender) {
    let volume = appender.volume.clone();
    housekeeping::zero_ahead_if_due(&volume);
    let appender = Arc::new(Mutex::new(appender));
    // An opened volume only ever has one appender, so this cannot fail.
    let _ = volume.inline_appender.set(Arc::downgrade(&appender));
    volume.queue.notifier();
    tokio::spawn(async move {
        loop {
            let timeout = appender.lock().sync_due_in();
            match timeout {
                None => volume.queue.notifier().notified().await,
                Some(timeout) => {
                    let _ = tokio::time::timeout(timeout, volume.queue.notifier().notified()).await;
                }
            }
            hay_blocking::simulate_latency(volume.shared.disk.simulated_latency().unwrap_or_default()).await;
            if appender.lock().run_queued().is_break() {
                return;
            }
        }
    });
}

pub(crate) struct Appender {
    volume: Arc<Volume>,
    /// All bytes below this offset are durable.
    synced: u64,
    /// With async durability: when unsynced data was first seen, on the monotonic clock.
    dirty_since: Option<Duration>,
    group_commit: GroupCommit,
    /// The duration of the last batch's sync.
    sync_duration: Duration,
}

/// The callers of one batch, each with the results that it gets if the write succeeds.
type Callers = Vec<(oneshot::Sender<AppendResults>, AppendResults)>;

impl Drop for Appender {
    /// Fails the queued appends, so that a panic in this thread does not look like a slow queue.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.volume.fail("its appender stopped by a fault in the program");
        }
        self.volume.queue.close();
        loop {
            match self.volume.queue.take(Some(Duration::ZERO), None) {
                Work::Append(remaining) => reject_all(remaining, &self.unwritable()),
                // Dropping the command signals to its sender that the appender is gone.
                Work::Control(_) => {}
                Work::Idle | Work::Closed => return,
            }
        }
    }
}

impl Appender {
    fn run(mut self) {
        housekeeping::zero_ahead_if_due(&self.volume);
        loop {
            let timeout = self.sync_due_in();
            if timeout == Some(Duration::ZERO) {
                self.sync_if_dirty();
                continue;
            }
            let delay = self.group_commit.delay();
            let polls = self.group_commit.polls();
            if polls > 0 {
                self.group_commit.record_poll(self.volume.queue.poll(polls));
            }
            let work = self.volume.queue.take(timeout, delay);
            if self.execute(work).is_break() {
                return;
            }
        }
    }

    /// Processes all queued work without waiting for more. Used in simulations.
    pub(crate) fn run_queued(&mut self) -> ControlFlow<()> {
        loop {
            match self.volume.queue.take(Some(Duration::ZERO), None) {
                Work::Idle if self.sync_due_in() != Some(Duration::ZERO) => return ControlFlow::Continue(()),
                work => self.execute(work)?,
            }
        }
    }

    fn execute(&mut self, work: Work) -> ControlFlow<()> {
        match work {
            Work::Append(submissions) => self.append(submissions),
            Work::Control(Control::Seal { epoch, done }) => {
                let volume = self.volume.clone();
                let _sealing = volume.sealing.lock();
                let sealed = self.seal(epoch);
                let is_finished = sealed.is_ok();
                if is_finished {
                    // Close the queue before replying, so that the next request finds no appender instead of
                    // one that is exiting.
                    self.volume.queue.close();
                }
                // The caller may have cancelled.
                let _ = done.send(sealed);
                if is_finished {
                    self.finish_seal();
                    return ControlFlow::Break(());
                }
            }
            Work::Control(Control::Delete { names, done }) => {
                // The caller may have cancelled.
                let _ = done.send(self.delete(&names));
            }
            Work::Control(Control::Close { done }) => {
                let closed = self.close();
                let _ = done.send(closed);
                return ControlFlow::Break(());
            }
            Work::Idle => self.sync_if_dirty(),
            Work::Closed => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    /// With async durability: the time until unsynced data must be synced, whether or not appends continue.
    fn sync_due_in(&mut self) -> Option<Duration> {
        // Everything that a checkpoint covers is durable.
        self.synced = self.synced.max(self.volume.checkpoint_at.load(Ordering::Relaxed));
        if self.synced >= self.volume.content.read().end || self.volume.state.load().read_only.is_some() {
            self.dirty_since = None;
            return None;
        }
        let now = self.volume.shared.clock.monotonic();
        let since = *self.dirty_since.get_or_insert(now);
        Some(ASYNC_SYNC_EVERY.saturating_sub(now.saturating_sub(since)))
    }

    fn append(&mut self, submissions: Vec<Submission>) {
        let volume = self.volume.clone();
        // With async durability this batch may have no sync.
        self.sync_duration = Duration::ZERO;
        if let Err(error) = volume.writable().and_then(|()| self.raise_epoch(&submissions)) {
            return reject_all(submissions, &error);
        }
        let (mut builder, callers) = self.builder(submissions);
        let outcome = if builder.is_empty() { Ok(()) } else { self.commit(&mut builder) };
        if outcome.is_ok() && !builder.is_empty() {
            self.add_to_index(&builder);
        }
        let needles = callers.iter().map(|(_, results)| results.len()).sum();
        self.group_commit.batch(needles, volume.queue.needles(), self.sync_duration);
        let metrics = &volume.shared.metrics;
        for (reply, mut results) in callers {
            if let Err(error) = &outcome {
                results.iter_mut().filter(|a| a.is_ok()).for_each(|a| *a = Err(error.clone()));
            }
            let rejected = results.iter().filter(|a| a.is_err()).count();
            if rejected > 0 {
                metrics.appends_refused.increment(rejected as u64);
            }
            // If the caller has cancelled, its needle stays stored. A retry uses another cookie.
            let _ = reply.send(results);
        }
        housekeeping::zero_ahead_if_due(&volume);
        housekeeping::checkpoint_if_due(&volume);
    }

    /// Persists a higher epoch before the append that carries it, so that lower epochs are still rejected
    /// after a crash.
    fn raise_epoch(&self, submissions: &[Submission]) -> Result<(), AppendError> {
        let highest = submissions.iter().flat_map(|s| &s.needles).map(|n| n.epoch).max().unwrap_or_default();
        if highest <= self.volume.state.load().epoch || is_disabled(Rule::EpochPersisted) {
            return Ok(());
        }
        self.volume.change_state(|state| state.epoch = state.epoch.max(highest)).map_err(|error| {
            if is_full(&error) {
                return AppendError::StorageFull;
            }
            self.volume.fail(&format!("its epoch could not be persisted: {error}"));
            self.unwritable()
        })
    }

    fn builder(&self, submissions: Vec<Submission>) -> (BatchBuilder, Callers) {
        let volume = &self.volume;
        let epoch = volume.state.load().epoch;
        let start = volume.content.read().end;
        // A volume that is not zeroed ahead has its `zeroed_to` below the end.
        let zeroed_to = volume.preallocator.zeroed_to().max(start);
        // This duplicate check almost never reads the disk, because the hash is not in the index.
        let contains = |key, cookie| {
            volume.find_slots(key, cookie).map(|found_slots| !found_slots.is_empty()).map_err(|error| {
                // If it was the index that could not be read, the volume is already unwritable.
                if volume.writable().is_ok() {
                    volume.fail(&format!("a record could not be read: {error}"));
                }
                self.unwritable()
            })
        };
        // Space that is already zeroed needs no more disk, but the reserve still applies.
        let has_space_for =
            |bytes: u64| volume.shared.space.has_space_for((start + bytes).saturating_sub(zeroed_to));
        let admission = Admission {
            volume: volume.id,
            epoch,
            contains: &contains,
            bytes_max: volume.shared.config.volume_bytes_max,
            has_space_for: &has_space_for,
        };
        let mut builder = BatchBuilder::new(volume.seeds, start);
        builder.reserve(submissions.iter().flat_map(|submission| &submission.needles).map(NewNeedle::length));
        let callers = submissions.into_iter().map(|submission| {
            let results =
                submission.needles.into_iter().map(|needle| builder.add(needle, &admission)).collect();
            (submission.reply, results)
        });
        let callers = callers.collect();
        (builder, callers)
    }

    fn commit(&mut self, builder: &mut BatchBuilder) -> Result<(), AppendError> {
        let volume = self.volume.clone();
        let is_synced = volume.shared.config.durability == Durability::Sync;
        let _running = is_synced.then(|| volume.shared.syncs.begin());
        let is_preallocated = builder.end() <= volume.preallocator.zeroed_to();
        volume.preallocator.claim_up_to(builder.end());
        let synced =
            if is_disabled(Rule::SyncedLengthRecorded) { SUPERBLOCK_BYTES as u64 } else { self.synced };
        builder.close(synced, volume.shared.clock.wall_ms());
        if is_disabled(Rule::CheckpointAfterData) {
            self.add_to_index(builder);
            housekeeping::checkpoint_now(&volume);
        }
        // Combine the write and the sync only in preallocated space, where the disk cannot be full. An error
        // from the combined call does not show whether the write or the sync failed.
        if is_synced && is_preallocated && !is_disabled(Rule::SyncBeforeAck) {
            return self.write_synced(builder);
        }
        if let Err(error) = self.write(builder, is_synced) {
            return Err(self.write_failed(&error, builder));
        }
        if volume.class == SizeClass::Large {
            volume.shared.space.subtract(builder.end() - builder.start());
        }
        if is_synced {
            self.sync(builder.end())?;
        }
        Ok(())
    }

    /// Writes a batch without syncing it. Small needles stay in the page cache, because they are read soon,
    /// and so does a batch whose callers do not wait for the disk, or for which too few buffers are idle.
    fn write(&self, builder: &BatchBuilder, is_synced: bool) -> io::Result<()> {
        let (volume, len) = (&self.volume, builder.end() - builder.start());
        let append =
            |buffers: &mut [Vec<u8>]| volume.data.append_at(&builder.slices(), builder.start(), buffers);
        match is_synced && volume.class == SizeClass::Large && len >= DIRECT_BATCH_BYTES_MIN {
            true => volume.shared.with_direct_buffers(len as usize, append),
            false => append(&mut []),
        }
    }

    fn write_synced(&mut self, builder: &BatchBuilder) -> Result<(), AppendError> {
        let started_at = self.volume.shared.clock.monotonic();
        match self.volume.data.write_synced_at(&builder.slices(), builder.start()) {
            Ok(()) => self.sync_ended(builder.end(), started_at, Ok(())),
            Err(SyncedWriteError::Write(error)) => Err(self.write_failed(&error, builder)),
            Err(SyncedWriteError::Sync(error)) => self.sync_ended(builder.end(), started_at, Err(error)),
        }
    }

    /// One `fdatasync`.
    fn sync(&mut self, end: u64) -> Result<(), AppendError> {
        let started_at = self.volume.shared.clock.monotonic();
        let synced = if is_disabled(Rule::SyncBeforeAck) { Ok(()) } else { self.volume.data.sync_data() };
        self.sync_ended(end, started_at, synced)
    }

    /// Handles the result of a sync that began at `started_at`. After an error the disk contents are unknown,
    /// so the volume becomes read-only and the sync is never retried.
    fn sync_ended(
        &mut self,
        end: u64,
        started_at: Duration,
        synced: io::Result<()>,
    ) -> Result<(), AppendError> {
        let metrics = &self.volume.shared.metrics;
        self.sync_duration = self.volume.shared.clock.monotonic().saturating_sub(started_at);
        metrics.sync_seconds.record(self.sync_duration);
        metrics.syncs.increment(1);
        match synced {
            Ok(()) => {
                self.synced = end;
                Ok(())
            }
            Err(_) if is_disabled(Rule::FailedSyncIsFinal) => self.sync(end),
            Err(error) => {
                self.volume.fail(&format!("a sync failed: {error}"));
                Err(self.unwritable())
            }
        }
    }

    /// A full disk is recoverable: the partial write is undone and the volume stays writable. Any other error
    /// makes it read-only.
    fn write_failed(&self, error: &io::Error, builder: &BatchBuilder) -> AppendError {
        let volume = &self.volume;
        if !is_full(error) {
            volume.fail(&format!("a write failed: {error}"));
            return self.unwritable();
        }
        volume.shared.space.mark_exhausted();
        if let Err(undo_error) = undo(volume, builder) {
            volume.fail(&format!("a write met a full disk and could not be undone: {undo_error}"));
            return self.unwritable();
        }
        tracing::warn!(volume = %volume.id, "disk full");
        AppendError::StorageFull
    }

    fn delete(&mut self, names: &[(NeedleKey, Cookie)]) -> Result<usize, DeleteError> {
        let volume = self.volume.clone();
        volume.writable()?;
        let found_slots = volume.slots_to_delete(names)?;
        if found_slots.is_empty() {
            return volume.delete_result(names, &found_slots);
        }
        let mut builder = BatchBuilder::new(volume.seeds, volume.content.read().end);
        found_slots.iter().for_each(|(key, cookie, slot)| builder.delete(*key, *cookie, slot.offset));
        if builder.end() > volume.shared.config.volume_bytes_max {
            return Err(AppendError::Full(volume.id).into());
        }
        if !is_disabled(Rule::TombstoneWritten) {
            self.commit(&mut builder)?;
        }
        volume.remove_entries(&found_slots);
        volume.content.write().end = builder.end();
        if volume.content.read().index.has_many_changes(false) {
            housekeeping::checkpoint_now(&volume);
        }
        volume.delete_result(names, &found_slots)
    }

    fn unwritable(&self) -> AppendError {
        self.volume.writable().err().unwrap_or(AppendError::Closing)
    }

    /// Adds the batch to the index, which makes its needles readable.
    fn add_to_index(&self, builder: &BatchBuilder) {
        let index_guard = self.volume.lock_index_changes();
        let mut content = self.volume.content.write();
        for entry in &builder.entries {
            content.index.insert_stored(entry.name, entry.offset, entry.length);
        }
        content.end = builder.end();
        drop(content);
        drop(index_guard);
        let metrics = &self.volume.shared.metrics;
        metrics.appends.increment(builder.entries.len() as u64);
        metrics.append_bytes.increment(builder.data_bytes);
        metrics.appends_per_sync.record(builder.entries.len() as f64);
        metrics.bytes_per_sync.record((builder.end() - builder.start()) as f64);
    }

    fn sync_if_dirty(&mut self) {
        let end = self.volume.content.read().end;
        // Never sync after a failure: a second sync would falsely report success.
        if self.synced < end && self.volume.state.load().read_only.is_none() {
            // A failure is recorded in the volume's state.
            let _ = self.sync(end);
        }
    }

    /// Persists the seal and the epoch, which fences writers. The caller waits only for this step.
    fn seal(&mut self, epoch: Epoch) -> Result<(), StoreError> {
        self.sync_if_dirty();
        let volume = self.volume.clone();
        let end = volume.content.read().end;
        volume
            .change_state(|state| {
                state.epoch = state.epoch.max(epoch);
                state.sealed = state.sealed.or(Some(end));
            })
            .inspect_err(|error| {
                if !is_full(error) {
                    // Report the failure, so that the masters do not wait for a seal that this server cannot
                    // persist.
                    volume.fail(&format!("its seal could not be persisted: {error}"));
                }
            })
            .at(&volume.paths.state)
    }

    /// After a seal, truncates the file, writes a checkpoint and packs the index. May take long on a slow
    /// disk.
    fn finish_seal(&self) {
        let volume = &self.volume;
        volume.preallocator.stop();
        if volume.state.load().read_only.is_none() {
            housekeeping::truncate(volume, volume.content.read().end);
            housekeeping::checkpoint_now(volume);
            // `filling` is set while this replica is being copied from other servers.
            if !volume.state.load().filling {
                housekeeping::pack(volume);
                (volume.shared.config.trim)();
            }
        }
    }

    fn close(&mut self) -> Result<(), StoreError> {
        self.volume.queue.close();
        loop {
            match self.volume.queue.take(Some(Duration::ZERO), None) {
                Work::Append(remaining) => self.append(remaining),
                Work::Control(Control::Seal { done, .. } | Control::Close { done }) => {
                    let _ = done.send(Err(StoreError::Closed(self.volume.id)));
                }
                Work::Control(Control::Delete { done, .. }) => {
                    let _ = done.send(Err(AppendError::Closing.into()));
                }
                Work::Idle | Work::Closed => break,
            }
        }
        self.sync_if_dirty();
        self.volume.preallocator.stop();
        if self.volume.state.load().read_only.is_none() {
            housekeeping::checkpoint_now(&self.volume);
        }
        Ok(())
    }
}

/// Truncates the partial write that a full disk left after the last record.
fn undo(volume: &Volume, builder: &BatchBuilder) -> io::Result<()> {
    volume.preallocator.truncate_to(builder.start(), || {
        volume.data.set_len(builder.start())?;
        volume.data.sync_data()
    })
}

fn reject_all(submissions: Vec<Submission>, error: &AppendError) {
    for submission in submissions {
        let _ = submission.reply.send(vec![Err(error.clone()); submission.needles.len()]);
    }
}
