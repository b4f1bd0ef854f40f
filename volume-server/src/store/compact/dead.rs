//! Finds the ranges of the old file that hold only deleted needles, so that a compaction need not read them.

use hay_common::disk::read_exact_at;
use hay_needle::{ALIGN_BYTES, HEADER_BYTES, Header, Index, Replay};

use crate::limits::{COMPACT_SKIP_BYTES_MIN, COMPACT_TOMBSTONES_MAX};
use crate::store::journal::JournalExtent;
use crate::store::layout::read_window;
use crate::store::volume::Volume;

/// A range that starts with a record.
pub(super) struct DeadRange {
    pub end: u64,
    /// The offsets of its needles.
    pub needles: Vec<u64>,
    /// The time of the batch that the range begins.
    pub time_ms: Option<u64>,
}

/// The offsets that the journal's tombstones name, sorted, in units of [`ALIGN_BYTES`].
#[derive(Default)]
pub(super) struct DeadOffsets(Vec<u32>);

impl DeadOffsets {
    /// An unreadable or omitted tombstone only makes the compaction read more. Blocks.
    pub fn load(old: &Volume, journal: Option<JournalExtent>) -> Self {
        let Some(JournalExtent { file, end, .. }) = journal else { return Self::default() };
        let (mut replay, mut offsets) = (Replay::new(old.seeds.for_journal(), 0, end, end), Vec::new());
        while offsets.len() < COMPACT_TOMBSTONES_MAX
            && let Some(range) = replay.next_range()
            && let Ok(window) = read_window(file.as_ref(), &range)
        {
            replay.feed_with_visitor(&window, &mut Index::new(), &mut |record| {
                if let Header::Tombstone { offset, .. } = record.header {
                    offsets.push((offset / ALIGN_BYTES as u64) as u32);
                }
            });
        }
        offsets.sort_unstable();
        offsets.dedup();
        Self(offsets)
    }

    fn within(&self, start: u64, end: u64) -> &[u32] {
        let position = |bound: u64| self.0.partition_point(|units| offset_of(*units) < bound);
        self.0.get(position(start)..position(end)).unwrap_or_default()
    }

    /// Returns the dead range at `offset`, if it is worth a seek: a large deleted needle, or a batch with a tombstone
    /// for each of its records. The caller reads anything else, including whatever fails here. Blocks.
    pub fn range_at(&self, old: &Volume, offset: u64) -> Option<DeadRange> {
        let range = match header_at(old, offset)? {
            Header::Batch(batch) => {
                let first = offset + HEADER_BYTES as u64;
                let end = first + u64::from(batch.bytes);
                let dead = self.within(first, end);
                let range = match dead.len() == batch.records as usize {
                    true => DeadRange {
                        end,
                        needles: dead.iter().copied().map(offset_of).collect(),
                        time_ms: None,
                    },
                    false => dead_needle(old, first, header_at(old, first)?)?,
                };
                DeadRange { time_ms: Some(batch.time_ms), ..range }
            }
            header => dead_needle(old, offset, header)?,
        };
        (range.end - offset >= COMPACT_SKIP_BYTES_MIN).then_some(range)
    }
}

fn offset_of(units: u32) -> u64 {
    u64::from(units) * ALIGN_BYTES as u64
}

fn header_at(old: &Volume, offset: u64) -> Option<Header> {
    let mut bytes = [0; HEADER_BYTES];
    read_exact_at(old.data.as_ref(), &mut bytes, offset).ok()?;
    Some(Header::decode(&bytes, old.seeds, offset).ok()?.0)
}

fn dead_needle(old: &Volume, offset: u64, header: Header) -> Option<DeadRange> {
    let Header::Needle(needle) = header else { return None };
    let is_live = old.holds(needle.key, needle.cookie, offset).ok()?;
    (!is_live).then(|| DeadRange { end: offset + header.record_len(), needles: vec![offset], time_ms: None })
}
