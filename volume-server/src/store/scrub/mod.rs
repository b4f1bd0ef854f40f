//! Reading every byte of a volume in its turn, so that what rots is found while another copy is whole.
//!
//! A pass follows the records, a step at a time, and compares every sum with what the medium holds. How far it is stands in a small
//! file beside the volume, written now and then: one that breaks off anywhere goes on from there, and reads a little twice. Which
//! live needles are damaged stands there too, until they are found whole or the volume is written anew. Damage in what was deleted
//! costs nobody anything; it is counted. Nothing here writes to the data.
//!
//! A volume that takes appends takes none any more once it is damaged, so that the masters seal it: only what is sealed is mended.

mod look;

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::disk::{Disk, atomic_publish};
use hay_common::ids::VolumeId;
use hay_needle::{SUPERBLOCK_BYTES, Scrub, ScrubError, Superblock};

use super::Store;
use super::error::ReadError;
use super::layout::{VolumePaths, read_file, whole_file};
use super::recover::STATE_BYTES_MAX;
use super::rules::{Rule, is_broken};
use super::tombstones::Places;
use super::volume::Volume;
use crate::limits::SCRUB_NOTE_BYTES;
use look::{LOOKS, Look, Reader};

/// More than such a file ever has.
const SCRUB_BYTES_MAX: u64 = 64 << 10;

/// One pass through a volume, or what was left of it.
pub struct Pass {
    reader: Reader,
    at: u64,
    /// Up to here it is written down.
    noted: u64,
    /// Damaged places that hold no live needle.
    harmless: u64,
}

/// How far a pass is after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scrubbed {
    /// Bytes that the step has read.
    pub bytes: u64,
    /// All below are done …
    pub at: u64,
    /// … of so many.
    pub end: u64,
    /// It is written down how far it is: a good moment to break off.
    pub is_noted: bool,
    /// There is nothing left to read.
    pub is_over: bool,
}

impl Store {
    /// Goes on with the pass through a volume that was broken off, or begins one; `anew`: from the beginning in any case. Blocks.
    ///
    /// # Errors
    /// `NoVolume`, `Broken`; I/O.
    pub fn scrub(&self, id: VolumeId, anew: bool) -> Result<Pass, ReadError> {
        let volume = self.readable(id)?;
        let at = if anew { 0 } else { volume.scrub.load().at };
        if at > 0 {
            tracing::info!(volume = %id, at, "reading the volume through goes on where it stood");
        }
        let failed = |source| ReadError::Io { volume: id, offset: at, source };
        let reader = Reader::open(volume).map_err(failed)?;
        Ok(Pass { reader, at, noted: at, harmless: 0 })
    }

    /// How many needles of a volume are known to be damaged. The superblock is none: what it says is known.
    pub fn damaged_needles(&self, id: VolumeId) -> usize {
        let needles = |scrub: &Scrub| scrub.damaged.range(SUPERBLOCK_BYTES as u64..).count();
        self.volume(id).map_or(0, |volume| needles(&volume.scrub.load()))
    }
}

impl Pass {
    /// Reads on for a moment. Blocks.
    ///
    /// # Errors
    /// Where the disk does not answer at all, or the volume was written anew meanwhile: that says nothing of its needles.
    pub fn step(&mut self) -> io::Result<Scrubbed> {
        let volume = self.reader.volume.clone();
        let end = volume.content.read().end;
        let from = self.at;
        let scrubbed = |pass: &Self, is_noted, is_over| Scrubbed {
            bytes: pass.at.saturating_sub(from),
            at: pass.at,
            end,
            is_noted,
            is_over,
        };
        if volume.retired.load(Ordering::Acquire) {
            return Err(io::Error::other("the volume was written anew meanwhile"));
        }
        if from == 0 {
            volume.check_state();
            volume.check_journal();
        }
        if from < end {
            let look = self.reader.look(from, end)?;
            self.harmless += self.reader.remember(from, &look);
            self.at = look.next;
            volume.shared.meters.scrubbed_bytes.increment(self.at - from);
        }
        if self.at >= end {
            let ended_ms = volume.shared.clock.wall_ms();
            volume.change_scrub(|scrub| (scrub.at, scrub.ended_ms) = (0, ended_ms));
            volume.shared.meters.scrubs.increment(1);
            return Ok(scrubbed(self, true, true));
        }
        let is_due = self.at - self.noted >= SCRUB_NOTE_BYTES;
        if is_due {
            self.note();
        }
        Ok(scrubbed(self, is_due, false))
    }

    /// Writes down how far it is.
    pub(super) fn note(&mut self) {
        self.reader.volume.change_scrub(|scrub| scrub.at = self.at);
        self.noted = self.at;
    }

    /// Live needles that are known to be damaged.
    pub fn damaged(&self) -> usize {
        self.reader.volume.scrub.load().damaged.len()
    }

    /// What is known of the volume now, in words.
    pub fn result(&self) -> String {
        let harmless = match self.harmless {
            0 => String::new(),
            places => format!("; {places} damaged places held nothing that is needed"),
        };
        let volume = &self.reader.volume;
        let beside = match volume.damaged.load(Ordering::Relaxed) {
            true => "; something beside them is damaged, and goes when the volume is compacted",
            false => "",
        };
        format!("{}{harmless}{beside}", volume.damage().unwrap_or_else(|| "all needles are whole".to_owned()))
    }
}

impl Reader {
    /// Enters what a look from `from` on has found. Gives how many damaged places hold no live needle.
    fn remember(&self, from: u64, look: &Look) -> u64 {
        let volume = &self.volume;
        let range = from..look.next;
        let is_known = volume.scrub.load().damaged.range(range.clone()).next().is_some();
        if look.flaws.is_empty() && !is_known {
            return 0;
        }
        let damaged = volume.live(&look.flaws);
        let (needles, places) = (damaged.len() as u64, look.flaws.len() as u64);
        if is_broken(Rule::DamageRemembered) {
            return 0;
        }
        let mut is_news = false;
        volume.change_scrub(|scrub| is_news = scrub.found(&range, damaged));
        // Not where the volume was written anew meanwhile: what was read may be another file.
        if is_news && needles > 0 {
            volume.shared.meters.corrupt.increment(needles);
            tracing::error!(volume = %volume.id, needles, from, to = look.next, "live needles are damaged");
        }
        let harmless =
            if volume.retired.load(Ordering::Acquire) { 0 } else { places.saturating_sub(needles) };
        volume.shared.meters.damaged_garbage.increment(harmless);
        harmless
    }
}

impl Volume {
    /// Which of its live needles are damaged, in words.
    pub(super) fn damage(&self) -> Option<String> {
        let scrub = self.scrub.load();
        let first = scrub.damaged.first()?;
        let needles = match scrub.damaged.len() {
            1 => "1 needle is damaged, at".to_owned(),
            count => format!("{count} needles are damaged, the first at"),
        };
        Some(format!("{needles} offset {first}"))
    }

    /// Changes what is known of its scrub. That holds at once, whether it can be written down or not.
    fn change_scrub(&self, change: impl FnOnce(&mut Scrub)) {
        let _one_at_a_time = self.state_change.lock();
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
            tracing::warn!(volume = %self.id, %error, "how far the volume was read through could not be written down");
        }
    }

    /// Its superblock can't be read: it takes no appends any more, and is written anew once it is sealed.
    pub(super) fn lost_superblock(&self) {
        tracing::error!(volume = %self.id, "its superblock is damaged; what it said is known by its state file");
        self.change_scrub(|scrub| {
            scrub.found(&(0..SUPERBLOCK_BYTES as u64), [0]);
        });
    }

    /// Writes its state anew where the medium has another: it is known here, and without it the next start can't open the volume.
    fn check_state(&self) {
        let _one_at_a_time = self.state_change.lock();
        if self.retired.load(Ordering::Acquire) {
            return;
        }
        let (disk, path, known) = (self.shared.disk.as_ref(), &self.paths.state, self.state.load().encode());
        let found = disk.open_uncached(path).and_then(|file| whole_file(file.as_ref(), STATE_BYTES_MAX));
        if found.is_ok_and(|found| found == known) {
            return;
        }
        let written = atomic_publish(disk, path, &known);
        tracing::error!(volume = %self.id, ?written, "its state file was damaged, and is written anew");
    }

    /// Has it written anew where tombstones have rotted, as long as its index knows what they said: the next start would not.
    fn check_journal(&self) {
        match self.has_journal_rotted(LOOKS) {
            // Of one that was written anew meanwhile the journal is gone.
            Ok(true) if !self.retired.load(Ordering::Acquire) => {
                self.damaged.store(true, Ordering::Relaxed);
                self.shared.meters.corrupt.increment(1);
                tracing::error!(volume = %self.id, "the journal of its deletions is damaged");
            }
            Ok(_) => {}
            // Its needles are read all the same.
            Err(error) => {
                tracing::error!(volume = %self.id, %error, "the journal of its deletions can't be opened")
            }
        }
    }

    /// What is deleted is missed by nobody.
    pub(super) fn forget_damage(&self, places: &Places) {
        self.change_scrub(|scrub| {
            places.iter().for_each(|(_, _, slot)| _ = scrub.damaged.remove(&slot.offset))
        });
    }

    /// A reader has met something that can't be read as it was written. The medium itself is asked, and what is damaged is
    /// remembered, before the reader hears of it: no append is acknowledged behind that.
    pub(super) async fn met(self: &Arc<Self>, error: &ReadError) {
        let (ReadError::Corrupt { offset, .. } | ReadError::Io { offset, .. }) = *error else { return };
        if self.scrub.load().damaged.contains(&offset) {
            return;
        }
        // One at a time: many may read the same needle.
        let Some(looking) = Looking::begin(self) else { return };
        let look = move || {
            if let Err(error) = look_at(&looking.0, offset) {
                tracing::warn!(volume = %looking.0.id, offset, %error, "what a reader has met could not be looked at");
            }
            Ok(())
        };
        // Its end is all that is waited for.
        let _ = self.blocking(look).await;
    }
}

/// Looks at the record that begins at `offset`, and some behind it.
fn look_at(volume: &Arc<Volume>, offset: u64) -> io::Result<()> {
    let end = volume.content.read().end;
    if offset < end {
        let mut reader = Reader::open(volume.clone())?;
        let look = reader.look(offset, end)?;
        reader.remember(offset, &look);
    }
    Ok(())
}

/// Somebody looks at what a reader has met.
struct Looking(Arc<Volume>);

impl Looking {
    fn begin(volume: &Arc<Volume>) -> Option<Self> {
        let is_free = !volume.looking.swap(true, Ordering::AcqRel);
        is_free.then(|| Self(volume.clone()))
    }
}

impl Drop for Looking {
    fn drop(&mut self) {
        self.0.looking.store(false, Ordering::Release);
    }
}

/// What was written down of a volume's scrub. What can't be used is done without: then all is read again.
pub(super) fn load(disk: &dyn Disk, paths: &VolumePaths, block: &Superblock) -> Scrub {
    let (volume, incarnation) = (block.volume, block.incarnation);
    let unusable = match read_file(disk, &paths.scrub, SCRUB_BYTES_MAX) {
        Ok(None) => None,
        Ok(Some(bytes)) => match Scrub::decode(&bytes, volume, incarnation) {
            Ok(scrub) => return scrub,
            // The volume was written anew since.
            Err(ScrubError::Foreign) => None,
            Err(error) => Some(error.to_string()),
        },
        Err(error) => Some(error.to_string()),
    };
    if let Some(reason) = unusable {
        tracing::warn!(%volume, reason, "how far the volume was read through is not known; that begins anew");
    }
    Scrub::new(volume, incarnation)
}
