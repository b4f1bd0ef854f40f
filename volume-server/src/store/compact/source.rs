//! A compaction's sequential pass over the old file. It selects the needles to copy, records what is
//! unreadable, and checks that every omitted needle was deleted.

use std::ops::Range;

use bytes::Bytes;
use hay_common::disk::{DiskFile, read_exact_at};
use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{
    BlockChecksums, Header, Index, NeedleHeader, NeedlePrefix, Replay, SUPERBLOCK_BYTES, ScannedRecord,
    prefix_len,
};

use super::MissingNeedles;
use super::dead::DeadOffsets;
use crate::limits::{COMPACT_DAMAGED_MAX, COMPACT_SKIP_COST_BYTES};
use crate::store::batch_builder::BatchBuilder;
use crate::store::error::{At, CompactError};
use crate::store::names::Name;
use crate::store::queue::NewNeedle;
use crate::store::rules::{Rule, is_disabled};
use crate::store::volume::Volume;

/// If reading a window fails, it is read again in pieces of this size.
const SECTOR_BYTES: usize = 4096;

/// The state of the pass over the old file.
pub(super) struct Source {
    replay: Replay,
    dead: DeadOffsets,
    end: u64,
    /// The expected offset of the next record.
    at: u64,
    /// The time of the current batch.
    time_ms: u64,
    /// The newest batch time among the needles copied since `take_newest_ms`.
    newest_ms: u64,
    /// Needles with corrupt data, and their offsets.
    damaged: Vec<(Name, u64)>,
    /// Ranges without a valid header, whose needles are unknown.
    gaps: Vec<Range<u64>>,
    /// The number of sectors whose read failed.
    unreadable_sectors: usize,
    /// The sum of the hashed offsets of omitted needles, minus those that tombstones name. It is 0 if exactly
    /// the deleted needles were omitted, which is checked independently of the index.
    omitted_minus_deleted_hash: u64,
    /// The number of omitted needles minus the number of tombstones.
    omitted_minus_deleted_count: i64,
    /// The number of unreadable journal records. This many needles may be omitted without a tombstone.
    corrupt_tombstones: u64,
}

impl Source {
    pub fn new(old: &Volume, dead: DeadOffsets) -> Self {
        let (first, end) = (SUPERBLOCK_BYTES as u64, old.content.read().end);
        Self {
            replay: Replay::new(old.seeds, first, end, end),
            dead,
            end,
            at: first,
            time_ms: 0,
            newest_ms: 0,
            damaged: Vec::new(),
            gaps: Vec::new(),
            unreadable_sectors: 0,
            omitted_minus_deleted_hash: 0,
            omitted_minus_deleted_count: 0,
            corrupt_tombstones: 0,
        }
    }

    /// The offset reached so far.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Reads the next window and adds its live needles to `builder`. Returns the bytes read, or `None` at the
    /// end. A skipped range counts as [`COMPACT_SKIP_COST_BYTES`].
    pub fn read_next(
        &mut self,
        old: &Volume,
        builder: &mut BatchBuilder,
    ) -> Result<Option<u64>, CompactError> {
        if self.skip_dead_range(old) {
            return Ok(Some(COMPACT_SKIP_COST_BYTES));
        }
        let Some(range) = self.replay.next_range() else {
            self.skip_to(self.end, old)?;
            return Ok(None);
        };
        let window = self.window(old, old.data.as_ref(), &range)?;
        let mut records = Vec::new();
        // Use a throwaway index. The old volume's index decides which needles are live.
        self.replay.feed_with_visitor(&window, &mut Index::new(), &mut |record| records.push(record));
        let window = Bytes::from(window);
        for record in records {
            self.skip_to(record.offset, old)?;
            self.at = record.offset + record.header.record_len();
            let start = (record.offset - range.start) as usize;
            let bytes = window.slice(start..start + record.header.record_len() as usize);
            self.process_record(old, record, &bytes, builder)?;
        }
        Ok(Some(range.end - range.start))
    }

    /// Returns whether it has skipped one. Its needles are checked against the tombstones like other omitted ones.
    fn skip_dead_range(&mut self, old: &Volume) -> bool {
        let range =
            self.replay.next_record().filter(|at| *at == self.at).and_then(|at| self.dead.range_at(old, at));
        let Some(range) = range.filter(|range| range.end <= self.end) else { return false };
        range.needles.into_iter().for_each(|offset| self.record_omitted(offset));
        self.time_ms = range.time_ms.unwrap_or(self.time_ms);
        self.at = range.end;
        self.replay.skip_to(range.end);
        true
    }

    /// Returns the newest batch time among the needles copied since the last call.
    pub fn take_newest_ms(&mut self) -> u64 {
        std::mem::take(&mut self.newest_ms)
    }

    /// Reads a range of one of the old volume's files. Unreadable sectors become zeros, which fail checksum
    /// verification.
    pub fn window(
        &mut self,
        old: &Volume,
        file: &dyn DiskFile,
        range: &Range<u64>,
    ) -> Result<Vec<u8>, CompactError> {
        let mut window = vec![0; (range.end - range.start) as usize];
        if read_exact_at(file, &mut window, range.start).is_ok() {
            return Ok(window);
        }
        for (piece, at) in window.chunks_mut(SECTOR_BYTES).zip((range.start..).step_by(SECTOR_BYTES)) {
            if read_exact_at(file, piece, at).is_err() {
                piece.fill(0);
                self.unreadable_sectors += 1;
            }
        }
        self.check_damage_limit(old).map(|()| window)
    }

    fn check_damage_limit(&self, old: &Volume) -> Result<(), CompactError> {
        let count = self.damaged.len().max(self.gaps.len()).max(self.unreadable_sectors);
        if count > COMPACT_DAMAGED_MAX { Err(CompactError::TooMuchDamage(old.id)) } else { Ok(()) }
    }

    /// Advances to the next record at `to`, recording any skipped bytes as a gap.
    fn skip_to(&mut self, to: u64, old: &Volume) -> Result<(), CompactError> {
        if to <= self.at {
            return Ok(());
        }
        if old.state.load().incomplete {
            // The gap may hold needles that the index does not know. Keep the old file, so that an operator
            // can recover them.
            return Err(CompactError::Lost(old.id));
        }
        self.gaps.push(self.at..to);
        self.at = to;
        // The gap may have held a batch header. A time that is too recent only delays orphan detection, but
        // one that is too old could get a needle deleted.
        self.time_ms = old.shared.clock.wall_ms();
        self.check_damage_limit(old)
    }

    fn process_record(
        &mut self,
        old: &Volume,
        record: ScannedRecord,
        bytes: &Bytes,
        builder: &mut BatchBuilder,
    ) -> Result<(), CompactError> {
        let ScannedRecord { offset, header, intact } = record;
        let needle = match header {
            Header::Needle(needle) => needle,
            Header::Tombstone { offset, .. } => {
                self.deleted(offset);
                return Ok(());
            }
            Header::Batch(batch) => {
                self.time_ms = batch.time_ms;
                return Ok(());
            }
        };
        if !old.holds(needle.key, needle.cookie, offset).at(&old.paths.data)? {
            self.record_omitted(offset);
            return Ok(());
        }
        match needle_to_copy(old, offset, needle, bytes, intact) {
            Some(copied) => {
                builder.put(copied);
                self.newest_ms = self.newest_ms.max(self.time_ms);
                Ok(())
            }
            None => {
                self.damaged.push(((needle.key, needle.cookie, needle.length), offset));
                self.check_damage_limit(old)
            }
        }
    }

    fn record_omitted(&mut self, offset: u64) {
        self.omitted_minus_deleted_hash = self.omitted_minus_deleted_hash.wrapping_add(hash_offset(offset));
        self.omitted_minus_deleted_count += 1;
    }

    /// Accounts for a tombstone of the needle at `offset`, which was not copied to the new file.
    pub fn deleted(&mut self, offset: u64) {
        self.omitted_minus_deleted_hash = self.omitted_minus_deleted_hash.wrapping_sub(hash_offset(offset));
        self.omitted_minus_deleted_count -= 1;
    }

    /// Accounts for a tombstone of a needle that was copied and is deleted in the new file too. If it was
    /// corrupt here, the copy came from another replica.
    pub fn deleted_in_new_file(&mut self, offset: u64) {
        self.damaged.retain(|(_, damaged)| *damaged != offset);
    }

    /// Accounts for journal records that became unreadable after the index applied them.
    pub fn add_corrupt_tombstones(&mut self, records: u64) {
        self.corrupt_tombstones += records;
    }

    fn is_gap(&self, offset: u64) -> bool {
        self.gaps.iter().any(|gap| gap.contains(&offset))
    }

    /// Whether every omitted needle was deleted. If unreadable ranges may hold tombstones, the index is
    /// trusted instead. That is safe because the volume is not incomplete in that case.
    pub fn omitted_only_deleted(&self) -> bool {
        let is_due_to_corruption = u64::try_from(self.omitted_minus_deleted_count)
            .is_ok_and(|count| (1..=self.corrupt_tombstones).contains(&count));
        self.omitted_minus_deleted_hash == 0 || !self.gaps.is_empty() || is_due_to_corruption
    }

    /// Returns the needles that other replicas must supply, if any. Excludes corrupt needles that have since
    /// been deleted.
    pub fn missing(&mut self, old: &Volume) -> Option<MissingNeedles> {
        let (missing, deleted_since): (Vec<_>, Vec<_>) = std::mem::take(&mut self.damaged)
            .into_iter()
            // If the lookup fails, treat the needle as missing, since another replica may have it.
            .partition(|((key, cookie, _), offset)| old.holds(*key, *cookie, *offset).unwrap_or(true));
        self.damaged = missing;
        deleted_since.iter().for_each(|(_, offset)| self.record_omitted(*offset));
        let missing = MissingNeedles {
            damaged: self.damaged.iter().map(|(name, _)| *name).collect(),
            has_gaps: !self.gaps.is_empty(),
        };
        (missing.has_gaps || !missing.damaged.is_empty()).then_some(missing)
    }

    /// Whether the index places this needle in an unreadable range.
    pub fn may_have_lost(&self, old: &Volume, key: NeedleKey, cookie: Cookie) -> bool {
        old.slots(key, cookie).is_ok_and(|mut slots| slots.any(|slot| self.is_gap(slot.offset)))
    }
}

/// Returns the needle with its original checksums, or `None` if its data is corrupt.
fn needle_to_copy(
    old: &Volume,
    offset: u64,
    needle: NeedleHeader,
    record: &Bytes,
    intact: bool,
) -> Option<NewNeedle> {
    let NeedleHeader { key, cookie, codec, length } = needle;
    let prefix = NeedlePrefix::decode(record, old.seeds, offset, key, cookie).ok()?;
    let start = prefix_len(length);
    let data = record.slice(start..start + length as usize);
    let checksums = if is_disabled(Rule::OnlyIntactDataCopied) {
        BlockChecksums::of([&data[..]])
    } else if intact || prefix.data(record).is_ok() {
        prefix.checksums.plain(length)
    } else {
        return None;
    };
    Some(NewNeedle {
        epoch: old.state.load().epoch,
        key,
        cookie,
        codec,
        parts: vec![data],
        length,
        checksums,
    })
}

/// Hashes an offset, so that different sets of offsets are very unlikely to have the same sum.
fn hash_offset(offset: u64) -> u64 {
    let mix = (offset + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mix = (mix ^ mix >> 31).wrapping_mul(0xd6e8_feb8_6659_fd93);
    mix ^ mix >> 32
}
