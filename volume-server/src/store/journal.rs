//! The journal of a sealed volume. Its data file never changes, so its tombstones go to this separate file.

use std::io;
use std::sync::Arc;

use hay_common::disk::{DiskFile, OpenMode, read_exact_at};
use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{IndexWriter, Outcome, Replay, Seeds, Slot};

use super::batch_builder::BatchBuilder;
use super::error::{At, StoreError};
use super::layout::VolumePaths;
use super::resync::rewrite_and_sync;
use super::rules::{Rule, is_disabled};
use super::shared::Shared;

/// Needle names with their slots.
pub(super) type NeedleSlots = Vec<(NeedleKey, Cookie, Slot)>;

/// The deletion journal of a sealed volume. Its file is created with the first tombstone.
#[derive(Default)]
pub(crate) struct Journal {
    file: Option<Arc<dyn DiskFile>>,
    end: u64,
    /// The number of corrupt ranges found when the journal was opened.
    pub damaged: u64,
}

/// The acknowledged part of a journal.
pub(crate) struct JournalExtent {
    pub file: Arc<dyn DiskFile>,
    pub end: u64,
    /// The whole journal was readable when the volume was opened, so the index includes all its deletions.
    pub was_intact: bool,
}

impl Journal {
    /// Returns the acknowledged part of the journal, or `None` if there is no file.
    pub fn written(&self) -> Option<JournalExtent> {
        self.file.clone().map(|file| JournalExtent { file, end: self.end, was_intact: self.damaged == 0 })
    }

    /// Opens the journal and applies its tombstones to `index`. Also returns the bytes that they deleted. An
    /// unreadable tombstone makes its needle reappear, which the caller must report.
    pub fn open(
        shared: &Shared,
        paths: &VolumePaths,
        seeds: Seeds,
        index: &mut dyn IndexWriter,
    ) -> Result<(Self, u64), StoreError> {
        let path = &paths.tombstones;
        let file = match shared.disk.open(path, shared.open_mode()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Self::default(), 0)),
            opened => opened.at(path)?,
        };
        let outcome = replay(file.as_ref(), seeds, index).at(path)?;
        if outcome.corrupt_count > 0 {
            shared.metrics.corrupt.increment(outcome.corrupt_count);
            tracing::error!(file = %path.display(), ranges = outcome.corrupt_count, "deletion journal corrupt");
        }
        let is_writable = !shared.space.is_read_only();
        if let Some(offset) = outcome.torn.filter(|_| is_writable) {
            // The tail holds no content, so it is not quarantined. A corrupt last batch looks the same, and
            // its needles then reappear.
            shared.metrics.torn_tails.increment(1);
            tracing::warn!(file = %path.display(), offset, "torn tail of deletion journal truncated");
            file.set_len(outcome.end).at(path)?;
        }
        // Corrupt records and those of a newer program cannot be rewritten. The volume becomes read-only
        // instead.
        if is_writable && outcome.corrupt_count == 0 {
            rewrite_and_sync(
                file.as_ref(),
                seeds.for_journal(),
                outcome.synced.min(outcome.end),
                outcome.end,
            )
            .at(path)?;
        }
        Ok((Self { file: Some(file), end: outcome.end, damaged: outcome.corrupt_count }, outcome.garbage))
    }

    /// Appends tombstones and syncs them. `seeds` are those of the data file.
    pub fn append(
        &mut self,
        shared: &Shared,
        paths: &VolumePaths,
        seeds: Seeds,
        found_slots: &NeedleSlots,
    ) -> io::Result<()> {
        let path = &paths.tombstones;
        let disk = shared.disk.as_ref();
        let mut builder = BatchBuilder::new(seeds.for_journal(), self.end);
        found_slots.iter().for_each(|(key, cookie, slot)| builder.delete(*key, *cookie, slot.offset));
        builder.close(self.end, shared.clock.wall_ms());
        let file = match &self.file {
            Some(file) => file.clone(),
            None => {
                let file = disk.open(path, OpenMode::CreateNew)?;
                self.file = Some(file.clone());
                // Sync the directory first, or a crash could lose the whole file. A failed sync is always
                // final, so wrap the error to keep it from being taken for a full disk.
                disk.sync_dir(&paths.dir).map_err(io::Error::other)?;
                file
            }
        };
        if let Err(error) = file.write_all_at(&builder.slices(), builder.start()) {
            // Remove any part of the failed tombstones.
            file.set_len(self.end).and_then(|()| file.sync_data()).map_err(io::Error::other)?;
            return Err(error);
        }
        if !is_disabled(Rule::JournalSynced) {
            file.sync_data().map_err(io::Error::other)?;
        }
        self.end = builder.end();
        Ok(())
    }
}

/// Replays a journal, removing its needles from `index`. `seeds` are those of the data file.
pub(super) fn replay(file: &dyn DiskFile, seeds: Seeds, index: &mut dyn IndexWriter) -> io::Result<Outcome> {
    replay_all(file, Replay::new(seeds.for_journal(), 0, file.len()?, 0), index)
}

pub(super) fn replay_all(
    file: &dyn DiskFile,
    mut replay: Replay,
    index: &mut dyn IndexWriter,
) -> io::Result<Outcome> {
    let mut window = Vec::new();
    while let Some(range) = replay.next_range() {
        window.resize((range.end - range.start) as usize, 0);
        read_exact_at(file, &mut window, range.start)?;
        replay.feed(&window, index);
    }
    Ok(replay.finish())
}
