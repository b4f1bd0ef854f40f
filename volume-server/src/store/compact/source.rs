//! The old file, read in its order: what of it goes into the new one, what can't be read, and whether everything that does not go was
//! deleted by somebody.

use std::ops::Range;

use bytes::Bytes;
use hay_common::disk::{DiskFile, read_exact_at};
use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{Front, Header, Index, NeedleHeader, Replay, SUPERBLOCK_BYTES, Seen, Sums, front_len};

use super::Lacking;
use crate::limits::COMPACT_DAMAGED_MAX;
use crate::store::draft::Draft;
use crate::store::error::{At, CompactError};
use crate::store::names::Name;
use crate::store::queue::NewNeedle;
use crate::store::rules::{Rule, is_broken};
use crate::store::volume::Volume;

/// Pieces in which a window is read where it can't be read at once.
const SECTOR_BYTES: usize = 4096;

/// The pass over the old file.
pub(super) struct Source {
    replay: Replay,
    end: u64,
    /// Where the next record begins, if it can be read.
    at: u64,
    /// When the batch was written whose records come.
    time_ms: u64,
    /// The same of the youngest that was put into the draft.
    youngest_ms: u64,
    /// Needles whose data are damaged, and where their records are.
    damaged: Vec<(Name, u64)>,
    /// Where nothing can be read that says whose it is.
    gaps: Vec<Range<u64>>,
    /// Pieces that the disk did not give.
    unreadable: usize,
    /// Sum over the places of needles that were left behind, less those that tombstones name. Only what was deleted may be left
    /// behind, whatever the index says: then it is 0.
    unexplained: u64,
    /// Their number, likewise.
    unexplained_count: i64,
    /// Records of the journal that can't be read any more: so many needles may be left behind without a tombstone.
    rotten_tombstones: u64,
}

impl Source {
    pub fn of(old: &Volume) -> Self {
        let (first, end) = (SUPERBLOCK_BYTES as u64, old.content.read().end);
        Self {
            replay: Replay::new(old.seeds, first, end, end),
            end,
            at: first,
            time_ms: 0,
            youngest_ms: 0,
            damaged: Vec::new(),
            gaps: Vec::new(),
            unreadable: 0,
            unexplained: 0,
            unexplained_count: 0,
            rotten_tombstones: 0,
        }
    }

    /// Up to where it was read.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Reads on, and puts into `draft` what goes into the new file. Gives the bytes that were read; `None` at the end.
    pub fn read_on(&mut self, old: &Volume, draft: &mut Draft) -> Result<Option<u64>, CompactError> {
        let Some(range) = self.replay.wants() else {
            self.pass_over(self.end, old)?;
            return Ok(None);
        };
        let window = self.window(old, old.data.as_ref(), &range)?;
        let mut records = Vec::new();
        // What a record is worth says the old index, not this one.
        self.replay.feed_and_tell(&window, &mut Index::new(), &mut |record| records.push(record));
        let window = Bytes::from(window);
        for record in records {
            self.pass_over(record.offset, old)?;
            self.at = record.offset + record.header.record_len();
            let start = (record.offset - range.start) as usize;
            let bytes = window.slice(start..start + record.header.record_len() as usize);
            self.take(old, record, &bytes, draft)?;
        }
        Ok(Some(range.end - range.start))
    }

    /// When the youngest of the needles was written that were put into drafts since this was last asked.
    pub fn take_youngest_ms(&mut self) -> u64 {
        std::mem::take(&mut self.youngest_ms)
    }

    /// What the disk gives of one of the old volume's files. Zeros stand for the rest: no checksum takes them for something else.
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
                self.unreadable += 1;
            }
        }
        self.bounded(old).map(|()| window)
    }

    fn bounded(&self, old: &Volume) -> Result<(), CompactError> {
        let most = self.damaged.len().max(self.gaps.len()).max(self.unreadable);
        if most > COMPACT_DAMAGED_MAX { Err(CompactError::TooMuchDamage(old.id)) } else { Ok(()) }
    }

    /// The next record begins at `to`.
    fn pass_over(&mut self, to: u64, old: &Volume) -> Result<(), CompactError> {
        if to <= self.at {
            return Ok(());
        }
        if old.state.load().incomplete {
            // Something may stand there that the index does not know either. People may still get it out of the old file.
            return Err(CompactError::Lost(old.id));
        }
        self.gaps.push(self.at..to);
        self.at = to;
        // The mark of a batch may have stood there. Too young costs patience, too old could cost a needle.
        self.time_ms = old.shared.clock.wall_ms();
        self.bounded(old)
    }

    fn take(
        &mut self,
        old: &Volume,
        record: Seen,
        bytes: &Bytes,
        draft: &mut Draft,
    ) -> Result<(), CompactError> {
        let Seen { offset, header, intact } = record;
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
            self.left_behind(offset);
            return Ok(());
        }
        match copied(old, offset, needle, bytes, intact) {
            Some(copied) => {
                draft.put(copied);
                self.youngest_ms = self.youngest_ms.max(self.time_ms);
                Ok(())
            }
            None => {
                self.damaged.push(((needle.key, needle.cookie, needle.length), offset));
                self.bounded(old)
            }
        }
    }

    fn left_behind(&mut self, offset: u64) {
        self.unexplained = self.unexplained.wrapping_add(mixed(offset));
        self.unexplained_count += 1;
    }

    /// A tombstone names the needle at `offset`, and nothing of that needle is in the new file.
    pub fn deleted(&mut self, offset: u64) {
        self.unexplained = self.unexplained.wrapping_sub(mixed(offset));
        self.unexplained_count -= 1;
    }

    /// The same of a needle that is in the new file, and is deleted there. Another replica may have given it.
    pub fn deleted_there(&mut self, offset: u64) {
        self.damaged.retain(|(_, damaged)| *damaged != offset);
    }

    /// So many records of the journal, which the index has taken in, can't be read any more.
    pub fn has_rotten(&mut self, records: u64) {
        self.rotten_tombstones += records;
    }

    fn is_gap(&self, offset: u64) -> bool {
        self.gaps.iter().any(|gap| gap.contains(&offset))
    }

    /// Whether all that was left behind was deleted. Where tombstones may stand that can't be read only the index knows: it does, as
    /// the volume is not incomplete then.
    pub fn is_explained(&self) -> bool {
        let has_rotted = u64::try_from(self.unexplained_count)
            .is_ok_and(|count| (1..=self.rotten_tombstones).contains(&count));
        self.unexplained == 0 || !self.gaps.is_empty() || has_rotted
    }

    /// What other replicas have to give, where there is something. A damaged needle that was deleted meanwhile is not missed.
    pub fn lacking(&mut self, old: &Volume) -> Option<Lacking> {
        let (lacking, gone): (Vec<_>, Vec<_>) = std::mem::take(&mut self.damaged)
            .into_iter()
            // What can't be told is missed: others may have it.
            .partition(|((key, cookie, _), offset)| old.holds(*key, *cookie, *offset).unwrap_or(true));
        self.damaged = lacking;
        gone.iter().for_each(|(_, offset)| self.left_behind(*offset));
        let lacking = Lacking {
            damaged: self.damaged.iter().map(|(name, _)| *name).collect(),
            and_unnamed: !self.gaps.is_empty(),
        };
        (lacking.and_unnamed || !lacking.damaged.is_empty()).then_some(lacking)
    }

    /// Whether a needle may have stood where nothing can be read.
    pub fn may_have_lost(&self, old: &Volume, key: NeedleKey, cookie: Cookie) -> bool {
        old.slots(key, cookie).is_ok_and(|mut slots| slots.any(|slot| self.is_gap(slot.offset)))
    }
}

/// The needle as it came, with the sums that it came with; `None` where its data are not what they were.
fn copied(
    old: &Volume,
    offset: u64,
    needle: NeedleHeader,
    record: &Bytes,
    intact: bool,
) -> Option<NewNeedle> {
    let NeedleHeader { key, cookie, codec, length } = needle;
    let front = Front::decode(record, old.seeds, offset, key, cookie).ok()?;
    let start = front_len(length);
    let data = record.slice(start..start + length as usize);
    let sums = if is_broken(Rule::WholeCopied) {
        Sums::of([&data[..]])
    } else if intact || front.data(record).is_ok() {
        front.sums.plain(length)
    } else {
        return None;
    };
    Some(NewNeedle { epoch: old.state.load().epoch, key, cookie, codec, parts: vec![data], length, sums })
}

/// So that no two sets of places have the same sum.
fn mixed(offset: u64) -> u64 {
    let mixed = (offset + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ mixed >> 31).wrapping_mul(0xd6e8_feb8_6659_fd93);
    mixed ^ mixed >> 32
}

/// Reads what is there of a file that was just written.
pub(super) fn read_window(file: &dyn DiskFile, range: &Range<u64>) -> std::io::Result<Vec<u8>> {
    let mut window = vec![0; (range.end - range.start) as usize];
    read_exact_at(file, &mut window, range.start)?;
    Ok(window)
}
