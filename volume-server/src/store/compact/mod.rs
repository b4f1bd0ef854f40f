//! Compaction: rewrites a sealed volume without its deleted needles, while reads and deletes continue.
//!
//! The new file is created beside the old one, and startup treats it like any other rewrite (`rebuild.rs`):
//! it is deleted until its state marks it as finished, and replaces the old file from then on. The steps are:
//!
//! 1. Read the old file in order and copy the live needles with their original checksums. Corrupt needles
//!    must come from other replicas. Long ranges of deleted needles are skipped (`dead.rs`).
//! 2. Read the new file back and build its index from what was read.
//! 3. Apply the concurrent deletions to the new file. Then block deletes and state changes, apply the
//!    remaining deletions, compare the two indexes, publish the new state and switch files (`switch.rs`).
//!
//! Only needles named by a tombstone are dropped, whatever the index contains. If tombstones became corrupt
//! after the index applied them, at most that many other needles are dropped. Any failure before the new
//! state is published leaves the old file unchanged.
//!
//! Batch times are preserved, for orphan detection. The old file stays if no replica can supply a needle, or if an
//! incomplete volume has an unreadable region, which may hold unindexed needles.
//!
//! A failed compaction backs off from a minute to a day. A disk failure during the switch leaves the volume
//! read-only until a restart. Compaction ignores `--background-rate` while the disk is short of space.

mod dead;
mod source;
mod switch;

use std::sync::Arc;

use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::space::compaction_floor;
use hay_needle::{Replay, SUPERBLOCK_BYTES};
use parking_lot::MutexGuard;

use super::batch_builder::BatchBuilder;
use super::error::{At, CompactError, StoreError};
use super::layout::{VolumePaths, read_window};
use super::names::Name;
use super::queue::NewNeedle;
use super::rebuild::discard;
use super::recover::{self, Opened};
use super::rules::{Rule, is_disabled};
use super::{Store, volume::Volume};
use crate::limits::COMPACT_STEP_BYTES;
use dead::DeadOffsets;
use source::Source;

/// A running compaction. A server has at most one.
pub(crate) struct Compaction {
    old: Arc<Volume>,
    /// Written only by the compaction steps. It has no appender and is not visible in the store.
    new: Arc<Volume>,
    source: Source,
    /// The old file has been read to its end.
    is_copied: bool,
    /// The read-back of the latest writes, if one is in progress.
    check: Option<Replay>,
    /// Bytes that must stay free on the disk.
    min_free_bytes: u64,
    /// The length of the old volume's deletion journal when the compaction began.
    initial_journal_len: u64,
    /// The old journal has been processed up to this length.
    journal_applied_to: u64,
    /// The new file has been read back up to this offset.
    read_back_to: u64,
}

/// The result of one compaction step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompactionStep {
    /// Bytes read and written by this step.
    pub moved_bytes: u64,
    /// Bytes read so far by the whole compaction.
    pub done_bytes: u64,
    /// Total bytes to read.
    pub total_bytes: u64,
    pub next: Next,
}

/// What the caller must do after a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Run another step.
    Step,
    /// Fetch the locally unreadable needles from other replicas.
    Repair(MissingNeedles),
    /// Nothing: the new file has replaced the old one, freeing this many bytes.
    Done(u64),
}

/// The needles that a compaction cannot read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingNeedles {
    /// Needles with corrupt data.
    pub damaged: Vec<Name>,
    /// There are also unreadable ranges whose needles are unknown. See [`Store::lost_in_compaction`].
    pub has_gaps: bool,
}

impl Store {
    /// Starts compacting a sealed volume, however little garbage it has. Blocks.
    ///
    /// # Errors
    /// Returns `NotSealed`, or `RewriteInProgress` if another rewrite of the volume exists. Also fails for an
    /// unknown volume, too little free space or an I/O error.
    pub fn begin_compaction(&self, id: VolumeId) -> Result<(), CompactError> {
        let mut current = self.compaction.lock();
        if let Some(leftover) = current.take() {
            // Left over from a compaction that a bug ended early.
            discard(self.shared.disk.as_ref(), &leftover.new.paths)?;
        }
        if let Some(volume) = self.volume(id) {
            // Wait for the appender, which may still be truncating the file after the seal.
            drop(volume.sealing.lock());
        }
        let guard = self.creation.lock();
        let old = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        let state = old.state.load_full();
        if state.sealed.is_none() || state.filling {
            return Err(CompactError::NotSealed(id));
        }
        if self.active_rebuild(id).is_some() || self.unresolved_rewrites.read().contains_key(&id) {
            return Err(CompactError::RewriteInProgress(id));
        }
        let live_bytes = old.content.read().live_bytes();
        let min_free_bytes = self.min_free_bytes(id, live_bytes)?;
        let paths = VolumePaths::rewrite(&self.shared.config.dir, id);
        discard(self.shared.disk.as_ref(), &paths)?;
        self.write_initial_files(&paths, id, state.epoch, old.class, &state.members, true)?;
        let new = match recover::open_at(&self.shared, id, paths.clone())? {
            Opened::Volume(new) => new,
            Opened::Broken(broken) => {
                return Err(StoreError::Unusable { path: paths.data, reason: broken.reason }.into());
            }
        };
        let journal = old.journal.lock().written();
        // New volumes must not wait for the journal to be read.
        drop(guard);
        let initial_journal_len = journal.as_ref().map_or(0, |written| written.end);
        *current = Some(Compaction {
            source: Source::new(&old, DeadOffsets::load(&old, journal)),
            old,
            new,
            is_copied: false,
            check: None,
            min_free_bytes,
            initial_journal_len,
            journal_applied_to: 0,
            read_back_to: SUPERBLOCK_BYTES as u64,
        });
        Ok(())
    }

    /// Returns the bytes that must stay free while `live_bytes` more are written. Normally that is the
    /// reserve plus some space for writers. If the disk is nearly full, or holds more garbage than writers
    /// have space left, compaction may use most of the reserve: it frees more than it uses, and writers would
    /// soon be stuck without it.
    fn min_free_bytes(&self, id: VolumeId, live_bytes: u64) -> Result<u64, StoreError> {
        let (space, reserve) = (&self.shared.space, self.shared.config.reserve_bytes);
        let min_free_bytes = match self.is_nearly_full() || self.is_garbage_urgent(&self.infos()) {
            true => compaction_floor(space.get().free, reserve),
            false => reserve.saturating_add(self.shared.config.headroom_bytes / 2),
        };
        match space.leaves(min_free_bytes, live_bytes) {
            true => Ok(min_free_bytes),
            false => Err(StoreError::InsufficientSpace {
                volume: id,
                needed: live_bytes,
                free_above_reserve: space.free_above_reserve(),
            }),
        }
    }

    /// Runs the next step of the current compaction. An error or the final step ends the compaction. Blocks
    /// briefly.
    ///
    /// # Errors
    /// The old file is unchanged after every error except `SwitchFailed`.
    pub fn compact(&self) -> Result<CompactionStep, CompactError> {
        let mut current = self.compaction.lock();
        let Some(compaction) = current.as_mut() else { return Err(CompactError::Cancelled) };
        let result = self.step(compaction);
        match &result {
            Ok(CompactionStep { next: Next::Done(_), .. }) | Err(CompactError::SwitchFailed { .. }) => {
                *current = None
            }
            Ok(_) => {}
            Err(_) => cancel(&mut current),
        }
        result
    }

    fn step(&self, compaction: &mut Compaction) -> Result<CompactionStep, CompactError> {
        let (moved_bytes, next) = match compaction.check.take() {
            Some(replay) => (compaction.read_back(replay)?, Next::Step),
            None if !compaction.is_copied => (compaction.copy()?, Next::Step),
            None => (0, self.switch(compaction)?),
        };
        let (done_bytes, total_bytes) = compaction.progress();
        Ok(CompactionStep { moved_bytes, done_bytes, total_bytes, next })
    }

    /// Adds needles that the compaction could not read, fetched from other replicas. Blocks.
    ///
    /// # Errors
    /// Same as [`Store::compact`].
    pub fn repair_compaction(&self, needles: Vec<NewNeedle>) -> Result<(), CompactError> {
        let mut current = self.compaction.lock();
        let Some(compaction) = current.as_mut() else { return Err(CompactError::Cancelled) };
        let repaired = compaction.repair(needles);
        if repaired.is_err() {
            cancel(&mut current);
        }
        repaired
    }

    /// Filters another replica's needle names down to those that may have been in a locally unreadable range.
    /// Blocks.
    pub fn lost_in_compaction(&self, mut names: Vec<Name>) -> Vec<Name> {
        let current = self.compaction.lock();
        let Some(Compaction { old, source, .. }) = current.as_ref() else { return Vec::new() };
        names.retain(|(key, cookie, _)| source.may_have_lost(old, *key, *cookie));
        names
    }

    /// Cancels the current compaction, if any, and deletes its files. Blocks.
    pub fn abort_compaction(&self) {
        cancel(&mut self.compaction.lock());
    }

    /// Cancels any compaction of the volume, and blocks compaction while the guard is held. Required before
    /// changing more than a volume's state. Master commands take priority over compaction.
    pub(super) fn block_compaction(&self, id: VolumeId) -> MutexGuard<'_, Option<Compaction>> {
        let mut current = self.compaction.lock();
        if current.as_ref().is_some_and(|compaction| compaction.old.id == id) {
            cancel(&mut current);
        }
        current
    }
}

/// Deletes the compaction's files. Any that remain are deleted at the next startup or the next rewrite of the
/// volume.
fn cancel(current: &mut Option<Compaction>) {
    let Some(Compaction { new, .. }) = current.take() else { return };
    new.delete_index_rows();
    if let Err(error) = discard(new.shared.disk.as_ref(), &new.paths) {
        let reason = error.full_message();
        tracing::warn!(volume = %new.id, reason, "cannot delete the files of a cancelled compaction");
    }
}

impl Compaction {
    /// Returns the bytes read so far and the total to read.
    fn progress(&self) -> (u64, u64) {
        let (old, new) = (self.old.content.read(), self.new.content.read());
        (self.source.at() + self.read_back_to, old.end + old.live_bytes().max(new.end))
    }

    fn copy(&mut self) -> Result<u64, CompactError> {
        let mut builder = BatchBuilder::new(self.new.seeds, self.new.content.read().end);
        let mut read = 0;
        while read < COMPACT_STEP_BYTES && !self.is_copied {
            match self.source.read_next(&self.old, &mut builder)? {
                Some(bytes) => read += bytes,
                None => self.is_copied = true,
            }
        }
        let newest_ms = self.source.take_newest_ms();
        let written = self.write(&mut builder, newest_ms)?;
        if self.is_copied {
            self.schedule_read_back();
        }
        Ok(read + written)
    }

    /// Appends to the new file and syncs it. Returns the bytes written.
    fn write(&self, builder: &mut BatchBuilder, time_ms: u64) -> Result<u64, CompactError> {
        if builder.is_empty() {
            return Ok(0);
        }
        let (new, bytes) = (&self.new, builder.end() - builder.start());
        let space = &new.shared.space;
        if !space.leaves(self.min_free_bytes, bytes) {
            return Err(StoreError::InsufficientSpace {
                volume: new.id,
                needed: bytes,
                free_above_reserve: space.free_above_reserve(),
            }
            .into());
        }
        builder.close(builder.start(), time_ms);
        new.data.write_all_at(&builder.slices(), builder.start()).at(&new.paths.data)?;
        if !is_disabled(Rule::CompactionSynced) {
            new.data.sync_data().at(&new.paths.data)?;
        }
        space.subtract(bytes);
        new.shared.metrics.compaction_bytes.increment(bytes);
        new.content.write().end = builder.end();
        Ok(bytes)
    }

    /// Schedules the read-back of everything written since the last one.
    fn schedule_read_back(&mut self) {
        let end = self.new.content.read().end;
        self.check = Some(Replay::new(self.new.seeds, self.read_back_to, end, end));
    }

    /// Reads back part of the new file and indexes it. Returns the bytes read.
    fn read_back(&mut self, mut replay: Replay) -> Result<u64, CompactError> {
        let new = &self.new;
        let mut read = 0;
        while read < COMPACT_STEP_BYTES
            && let Some(range) = replay.next_range()
        {
            let window = read_window(new.data.as_ref(), &range).at(&new.paths.data)?;
            replay.feed(&window, &mut new.content.write().index);
            read += window.len() as u64;
            self.read_back_to = range.end;
        }
        new.content.write().index.replayed().at(&new.paths.data)?;
        if replay.next_range().is_some() {
            self.check = Some(replay);
            return Ok(read);
        }
        let end = new.content.read().end;
        if replay.intact_end() != Some(end) {
            return Err(CompactError::VerificationFailed(new.id));
        }
        self.read_back_to = end;
        Ok(read)
    }

    fn repair(&mut self, needles: Vec<NewNeedle>) -> Result<(), CompactError> {
        let mut builder = BatchBuilder::new(self.new.seeds, self.new.content.read().end);
        for needle in needles {
            // Skip a needle that two replicas supplied, or that was wrongly thought to be missing.
            if !self.new_file_has(needle.key, needle.cookie)? {
                builder.put(needle);
            }
        }
        let now_ms = self.new.shared.clock.wall_ms();
        self.write(&mut builder, now_ms)?;
        for entry in &builder.entries {
            self.new.content.write().index.insert_stored(entry.name, entry.offset, entry.length);
        }
        self.schedule_read_back();
        Ok(())
    }

    fn new_file_has(&self, key: NeedleKey, cookie: Cookie) -> Result<bool, CompactError> {
        let found_slots = self.new.find_slots(key, cookie).at(&self.new.paths.data)?;
        Ok(!found_slots.is_empty())
    }
}
