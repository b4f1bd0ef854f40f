//! Scrubbing: periodically reads every byte of a volume, to find bit rot while another replica is still
//! intact.
//!
//! A pass follows the records in steps and verifies every checksum against the disk. It saves its progress in
//! the scrub file from time to time, so an interrupted pass resumes with little repeated work. The file also
//! lists the corrupt live needles, until they read correctly again or the volume is rewritten. Corruption in
//! deleted needles is harmless and only counted. A scrub never writes to the data file.
//!
//! A corrupt writable volume stops accepting appends, so that the masters seal it. Only sealed volumes are
//! repaired.

mod reader;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::disk::{Disk, atomic_publish};
use hay_common::ids::VolumeId;
use hay_needle::{SUPERBLOCK_BYTES, Scrub, ScrubError, Superblock};

use super::Store;
use super::error::ReadError;
use super::journal::NeedleSlots;
use super::layout::{STATE_BYTES_MAX, VolumePaths, read_all, read_file};
use super::rules::{Rule, is_disabled};
use super::volume::Volume;
use crate::limits::SCRUB_SAVE_BYTES;
use reader::{Reader, VERIFY_ATTEMPTS, VerifiedWindow};

/// Larger than any valid scrub file.
const SCRUB_BYTES_MAX: u64 = 64 << 10;

/// One scrub pass over a volume, or the rest of an interrupted one.
pub struct ScrubPass {
    reader: Reader,
    at: u64,
    /// The progress last saved in the scrub file.
    saved_at: u64,
    /// The number of corrupt ranges that hold no live needle.
    garbage_ranges: u64,
    /// Findings about the state file and the deletion journal.
    other_file_findings: Vec<String>,
}

/// The progress of a pass after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubStep {
    /// Bytes read by this step.
    pub bytes: u64,
    /// Everything below this offset has been verified.
    pub at: u64,
    /// The end of the volume's records.
    pub end: u64,
    /// Progress was just saved, so this is a good point to pause.
    pub is_saved: bool,
    /// The pass is finished.
    pub is_finished: bool,
}

impl Store {
    /// Resumes an interrupted scrub of the volume, or starts one. With `restart`, always starts from the
    /// beginning. Blocks.
    pub fn scrub(&self, id: VolumeId, restart: bool) -> Result<ScrubPass, ReadError> {
        let volume = self.readable(id)?;
        let at = if restart { 0 } else { volume.scrub.load().at };
        if at > 0 {
            tracing::info!(volume = %id, offset = at, "scrub resumed");
        }
        let failed = |source| ReadError::Io { volume: id, offset: at, source };
        let reader = Reader::open(volume).map_err(failed)?;
        Ok(ScrubPass { reader, at, saved_at: at, garbage_ranges: 0, other_file_findings: Vec::new() })
    }

    /// The number of needles known to be corrupt. A corrupt superblock is not counted, because it can be
    /// reconstructed.
    pub fn damaged_needles(&self, id: VolumeId) -> usize {
        let needles = |scrub: &Scrub| scrub.damaged.range(SUPERBLOCK_BYTES as u64..).count();
        self.volume(id).map_or(0, |volume| needles(&volume.scrub.load()))
    }
}

impl ScrubPass {
    /// Verifies the next window. Blocks.
    ///
    /// # Errors
    /// Fails if the whole disk is unreadable or the volume was rewritten meanwhile. Neither marks any needle
    /// as corrupt.
    pub fn step(&mut self) -> io::Result<ScrubStep> {
        let volume = self.reader.volume.clone();
        let end = volume.content.read().end;
        let from = self.at;
        let make_step = |pass: &Self, is_saved, is_finished| ScrubStep {
            bytes: pass.at.saturating_sub(from),
            at: pass.at,
            end,
            is_saved,
            is_finished,
        };
        if volume.retired.load(Ordering::Acquire) {
            return Err(io::Error::other("the volume's file was replaced during the scrub"));
        }
        if from == 0 {
            self.other_file_findings =
                volume.check_state().into_iter().chain(volume.check_journal()).collect();
        }
        if from < end {
            let verified = self.reader.verify_window(from, end)?;
            self.garbage_ranges += self.reader.record_findings(from, &verified);
            self.at = verified.next;
            volume.shared.metrics.scrubbed_bytes.increment(self.at - from);
        }
        if self.at >= end {
            let ended_ms = volume.shared.clock.wall_ms();
            volume.change_scrub(|scrub| (scrub.at, scrub.ended_ms) = (0, ended_ms));
            volume.shared.metrics.scrubs.increment(1);
            return Ok(make_step(self, true, true));
        }
        let is_due = self.at - self.saved_at >= SCRUB_SAVE_BYTES;
        if is_due {
            self.save_progress();
        }
        Ok(make_step(self, is_due, false))
    }

    /// Saves the progress in the scrub file.
    pub(super) fn save_progress(&mut self) {
        self.reader.volume.change_scrub(|scrub| scrub.at = self.at);
        self.saved_at = self.at;
    }

    /// The number of live needles known to be corrupt.
    pub fn damaged(&self) -> usize {
        self.reader.volume.scrub.load().damaged.len()
    }

    /// The number of corrupt needles and other findings. Corruption that affects only deleted needles counts
    /// only if it has made the volume read-only.
    pub fn findings(&self) -> usize {
        let is_marked_damaged = self.reader.volume.damaged.load(Ordering::Relaxed);
        (self.damaged() + self.other_file_findings.len()).max(usize::from(is_marked_damaged))
    }

    /// Describes the findings so far.
    pub fn result(&self) -> String {
        let volume = &self.reader.volume;
        let mut parts = vec![volume.damage().unwrap_or_else(|| "all needles are intact".to_owned())];
        if self.garbage_ranges > 0 {
            parts.push(format!("{} corrupt ranges held no live needles", self.garbage_ranges));
        }
        parts.extend(self.other_file_findings.iter().cloned());
        if self.other_file_findings.is_empty() && volume.damaged.load(Ordering::Relaxed) {
            parts.push(
                "corrupt records were found earlier, and remain until the volume is compacted".to_owned(),
            );
        }
        parts.join("; ")
    }
}

impl Reader {
    /// Records the findings for the window at `from`. Returns the number of corrupt ranges that hold no live
    /// needle.
    fn record_findings(&self, from: u64, verified: &VerifiedWindow) -> u64 {
        let volume = &self.volume;
        let range = from..verified.next;
        let is_known = volume.scrub.load().damaged.range(range.clone()).next().is_some();
        if verified.corrupt_ranges.is_empty() && !is_known {
            return 0;
        }
        let damaged = volume.live(&verified.corrupt_ranges);
        let (needles, range_count) = (damaged.len() as u64, verified.corrupt_ranges.len() as u64);
        if is_disabled(Rule::DamageRemembered) {
            return 0;
        }
        let mut is_new = false;
        volume.change_scrub(|scrub| is_new = scrub.replace_damaged(&range, damaged));
        // `is_new` stays false if the volume was rewritten meanwhile, since the bytes may come from another
        // file.
        if is_new && needles > 0 {
            volume.shared.metrics.corrupt.increment(needles);
            tracing::error!(volume = %volume.id, needles, from, to = verified.next, "corrupt live needles found");
        }
        let garbage_ranges =
            if volume.retired.load(Ordering::Acquire) { 0 } else { range_count.saturating_sub(needles) };
        volume.shared.metrics.damaged_garbage.increment(garbage_ranges);
        garbage_ranges
    }
}

impl Volume {
    /// Describes the volume's corrupt live needles, if any.
    pub(super) fn damage(&self) -> Option<String> {
        let scrub = self.scrub.load();
        let first = scrub.damaged.first()?;
        let needles = match scrub.damaged.len() {
            1 => "1 needle is corrupt, at".to_owned(),
            count => format!("{count} needles are corrupt, the first at"),
        };
        Some(format!("{needles} offset {first}"))
    }

    /// Updates the scrub state. The change takes effect even if it cannot be persisted.
    fn change_scrub(&self, change: impl FnOnce(&mut Scrub)) {
        let _guard = self.state_change.lock();
        if self.retired.load(Ordering::Acquire) {
            return;
        }
        let mut next = Scrub::clone(&self.scrub.load());
        change(&mut next);
        if next == **self.scrub.load() {
            return;
        }
        let bytes = next.encode();
        self.scrub.store(Arc::new(next));
        if let Err(error) = atomic_publish(self.shared.disk.as_ref(), &self.paths.scrub, &bytes) {
            tracing::warn!(volume = %self.id, %error, "cannot save scrub progress");
        }
    }

    /// Records a corrupt superblock. The volume accepts no more appends, and is rewritten once it is sealed.
    pub(super) fn record_corrupt_superblock(&self) {
        tracing::error!(volume = %self.id, "superblock corrupt; reconstructed from the state file");
        self.change_scrub(|scrub| {
            scrub.replace_damaged(&(0..SUPERBLOCK_BYTES as u64), [0]);
        });
    }

    /// Rewrites the state file from memory if the copy on disk differs. The next startup cannot open the
    /// volume without it. Returns the finding, if any.
    fn check_state(&self) -> Option<String> {
        let _guard = self.state_change.lock();
        if self.retired.load(Ordering::Acquire) {
            return None;
        }
        let (disk, path, known) = (self.shared.disk.as_ref(), &self.paths.state, self.state.load().encode());
        let found = disk.open_uncached(path).and_then(|file| read_all(file.as_ref(), STATE_BYTES_MAX));
        if found.is_ok_and(|found| found == known) {
            return None;
        }
        let written = atomic_publish(disk, path, &known);
        let error = written.as_ref().err().map(tracing::field::display);
        tracing::error!(volume = %self.id, rewritten = written.is_ok(), error, "state file corrupt");
        Some(match written {
            Ok(()) => "the state file was corrupt and has been rewritten".to_owned(),
            Err(error) => format!("the state file is corrupt and cannot be rewritten: {error}"),
        })
    }

    /// Marks the volume for compaction if its journal is corrupt. The index still knows the deletions, but
    /// would not after a restart. Returns the finding, if any.
    fn check_journal(&self) -> Option<String> {
        let corrupt =
            || "the deletion journal is corrupt until the volume is compacted or repaired".to_owned();
        match self.is_journal_corrupt(VERIFY_ATTEMPTS) {
            // A volume that was rewritten meanwhile no longer has this journal.
            Ok(true) if !self.retired.load(Ordering::Acquire) => {
                self.damaged.store(true, Ordering::Relaxed);
                self.shared.metrics.corrupt.increment(1);
                tracing::error!(volume = %self.id, "deletion journal corrupt");
                Some(corrupt())
            }
            // Corruption that was found at startup has been logged already.
            Ok(_) => (self.journal.lock().damaged > 0).then(corrupt),
            // Scrub the needles anyway.
            Err(error) => {
                tracing::error!(volume = %self.id, %error, "cannot open deletion journal");
                Some(format!("the deletion journal cannot be opened: {error}"))
            }
        }
    }

    /// Removes deleted needles from the list of corrupt ones.
    pub(super) fn clear_damage(&self, found_slots: &NeedleSlots) {
        self.change_scrub(|scrub| {
            found_slots.iter().for_each(|(_, _, slot)| _ = scrub.damaged.remove(&slot.offset))
        });
    }

    /// Called when a read fails. Verifies the record on disk and records any corruption before the reader
    /// gets its error, so that no append is acknowledged after that.
    pub(super) async fn verify_after_error(self: &Arc<Self>, error: &ReadError) {
        let (ReadError::Corrupt { offset, .. } | ReadError::Io { offset, .. }) = *error else { return };
        if self.scrub.load().damaged.contains(&offset) {
            return;
        }
        // Run one check at a time, because many readers may hit the same needle.
        let Some(verifying) = VerifyGuard::begin(self) else { return };
        let verify = move || {
            if let Err(error) = verify_at(&verifying.0, offset) {
                tracing::warn!(volume = %verifying.0.id, offset, %error, "cannot verify record after failed read");
            }
            Ok(())
        };
        // Only completion matters, not the result.
        let _ = self.blocking(verify).await;
    }
}

/// Verifies the window that begins with the record at `offset`.
fn verify_at(volume: &Arc<Volume>, offset: u64) -> io::Result<()> {
    let end = volume.content.read().end;
    if offset < end {
        let mut reader = Reader::open(volume.clone())?;
        let verified = reader.verify_window(offset, end)?;
        reader.record_findings(offset, &verified);
    }
    Ok(())
}

/// A guard that is held while a failed read is being checked.
struct VerifyGuard(Arc<Volume>);

impl VerifyGuard {
    fn begin(volume: &Arc<Volume>) -> Option<Self> {
        let is_free = !volume.verifying.swap(true, Ordering::AcqRel);
        is_free.then(|| Self(volume.clone()))
    }
}

impl Drop for VerifyGuard {
    fn drop(&mut self) {
        self.0.verifying.store(false, Ordering::Release);
    }
}

/// Loads the scrub file. An unusable one is ignored, and the scrub starts from the beginning.
pub(super) fn load(disk: &dyn Disk, paths: &VolumePaths, superblock: &Superblock) -> Scrub {
    let (volume, incarnation) = (superblock.volume, superblock.incarnation);
    let unusable = match read_file(disk, &paths.scrub, SCRUB_BYTES_MAX) {
        Ok(None) => None,
        Ok(Some(bytes)) => match Scrub::decode(&bytes, volume, incarnation) {
            Ok(scrub) => return scrub,
            // The volume has been rewritten since.
            Err(ScrubError::Foreign) => None,
            Err(error) => Some(error.to_string()),
        },
        Err(error) => Some(error.to_string()),
    };
    if let Some(reason) = unusable {
        tracing::warn!(%volume, reason, "scrub file unusable; scrub restarts from the beginning");
    }
    Scrub::new(volume, incarnation)
}
