//! Decides, without I/O, which of the records found at startup form the log, and what the unreadable ones
//! mean (docs/design/metadata.md).
//!
//! Corruption of acknowledged entries can look like a torn tail. Any of these proves that an unreadable entry had
//! been synced:
//!
//! - A later record's synced offset, which states how much of the segment was durable when that record was written.
//! - A record in a later segment, because a segment is synced before the next is used.
//! - `log/clean-stop.new`, where a clean stop records the log's end. Every release deletes `.new` files at startup,
//!   so that mark cannot go stale.
//!
//! The commit index in a record proves nothing more: with `--durability sync` the synced offset already covers it,
//! and with `async` a committed entry may not be durable. After a crash, last records whose disk sectors were wiped
//! entirely leave no trace, unless the state has applied them.

use std::ops::Range;

use super::end_mark::EndMark;
use super::hard_state::HardState;
use super::record::Header;
use super::scan::{Condition, Found};
use super::segment::FIRST_RECORD;
use crate::storage::types::LogId;

/// What is known about the log apart from its segments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Evidence {
    pub(super) state: HardState,
    pub(super) end_mark: Option<EndMark>,
    /// The last entry that an intact state or snapshot contains.
    pub(super) applied: Option<LogId>,
}

/// An offset in the segment at position `segment` of the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Spot {
    pub(super) segment: usize,
    pub(super) offset: u64,
}

/// An intact record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record {
    pub(super) at: Spot,
    pub(super) id: LogId,
    /// Length of its data, in bytes.
    pub(super) length: u32,
    pub(super) is_membership: bool,
}

/// Consecutive entries that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) indexes: Range<u64>,
    /// Where the first of them is expected. `None` if no segment shows that.
    pub(super) at: Option<Spot>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// One partly written record.
    Torn,
    /// Either an interrupted write or corruption.
    Uncertain,
    /// The entries had been synced.
    Lost,
    /// The header of a segment is destroyed, so it is unknown how many entries it held.
    Unbounded,
}

/// Everything from the first unreadable entry that has no other copy.
#[derive(Debug)]
pub(super) struct Tail {
    pub(super) verdict: Verdict,
    pub(super) gap: Gap,
    /// The intact records after the gap.
    pub(super) readable: Vec<Record>,
    /// One more than the highest index known to have been written.
    pub(super) end_index: u64,
    /// The affected bytes of each segment.
    pub(super) ranges: Vec<(usize, Range<u64>)>,
}

#[derive(Debug, Default)]
pub(super) struct Assessment {
    /// The purge position, raised above the gaps in `covered`.
    pub(super) purged: Option<LogId>,
    /// The entries after `purged`.
    pub(super) records: Vec<Record>,
    /// Where appends continue. `None` if no segment can be continued.
    pub(super) active: Option<Spot>,
    pub(super) committed: Option<u64>,
    /// Unreadable entries that the state contains.
    pub(super) covered: Vec<Gap>,
    pub(super) tail: Option<Tail>,
}

type Item<'a> = (usize, &'a Found);

/// Assesses the records of all segments, which are in order of generation.
pub(super) fn assess(segments: &[Vec<Found>], evidence: Evidence) -> Assessment {
    let numbered = segments.iter().enumerate();
    let items: Vec<Item<'_>> =
        numbered.flat_map(|(n, all)| all.iter().map(move |found| (n, found))).collect();
    let mut walk = Walk {
        evidence,
        items: &items,
        accepted: 0,
        expected: index_after(evidence.state.purged),
        truncate_from: evidence.state.truncating_from.unwrap_or(u64::MAX),
        result: Assessment { purged: evidence.state.purged, ..Assessment::default() },
    };
    walk.accept_records();
    if walk.expected < walk.truncate_from {
        walk.result.tail = walk.judge_tail();
    }
    let last = walk.last_accepted();
    let mut result = walk.result;
    let purged = result.purged.map(|id| id.index);
    result.records.retain(|record| Some(record.id.index) > purged);
    // Appending to a segment that ends below the purge position would leave a gap in its indexes.
    let last = last.filter(|(_, found)| found.is_intact() && found.index >= purged);
    result.active = last.map(|(segment, found)| Spot { segment, offset: found.end });
    result
}

fn index_after(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index.saturating_add(1))
}

fn id_of(header: &Header) -> LogId {
    LogId::new(openraft::CommittedLeaderId::new(header.term, header.leader), header.index)
}

fn intact_record(segment: usize, found: &Found) -> Option<Record> {
    let (Some(header), Condition::Intact { is_membership }) = (found.header, found.condition) else {
        return None;
    };
    let at = Spot { segment, offset: found.offset };
    Some(Record { at, id: id_of(&header), length: header.length, is_membership })
}

struct Walk<'a> {
    evidence: Evidence,
    items: &'a [Item<'a>],
    /// Number of items up to and including the last one that belongs to the log.
    accepted: usize,
    /// The index of the next entry.
    expected: u64,
    truncate_from: u64,
    result: Assessment,
}

impl<'a> Walk<'a> {
    fn last_accepted(&self) -> Option<Item<'a>> {
        self.items.get(self.accepted.checked_sub(1)?).copied()
    }

    /// Where the entry `expected` should be.
    fn gap_start(&self) -> Option<Spot> {
        let next = self.items.get(self.accepted).filter(|(_, found)| found.index <= Some(self.expected));
        let after_last = self.last_accepted().map(|(segment, found)| Spot { segment, offset: found.end });
        next.map(|&(segment, found)| Spot { segment, offset: found.offset }).or(after_last)
    }

    /// Accepts records until an entry is missing that the state does not contain.
    fn accept_records(&mut self) {
        let first = self.expected;
        for (position, item) in self.items.iter().enumerate() {
            let Some(header) = item.1.header else { continue };
            if header.index >= self.truncate_from {
                return;
            }
            if header.index < first {
                if self.expected == first {
                    self.accepted = position + 1;
                }
                continue;
            }
            if header.index < self.expected {
                return;
            }
            let gap_end = header.index + u64::from(!item.1.is_intact());
            if gap_end > self.expected {
                let Some(applied) = self.evidence.applied.filter(|applied| gap_end - 1 <= applied.index)
                else {
                    return;
                };
                // Purge as little as possible, because lagging members and the recovery copy need the rest.
                let id = Some(id_of(&header)).filter(|id| *id <= applied && id.index <= applied.index);
                // Too low a term would not raise the purge position, and the gap would stay in the log.
                let id = id.filter(|id| Some(*id) > self.result.purged);
                self.result.covered.push(Gap { indexes: self.expected..gap_end, at: self.gap_start() });
                self.result.purged = self.result.purged.max(id.or(Some(applied)));
            }
            self.result.records.extend(intact_record(item.0, item.1));
            self.result.committed = self.result.committed.max(header.committed);
            (self.accepted, self.expected) = (position + 1, header.index + 1);
        }
    }

    /// Judges the items after the accepted ones.
    fn judge_tail(&mut self) -> Option<Tail> {
        let first = index_after(self.evidence.state.purged);
        let marked_end = self.evidence.end_mark.map(|mark| mark.end_index);
        let is_unreadable = |found: &Found| found.condition == Condition::UnreadableSegment;
        // The end mark says how many entries an unreadable segment can have held.
        let matters = |(_, found): &Item<'_>| {
            found.index.is_none_or(|index| index >= first)
                && !(is_unreadable(found) && marked_end.is_some_and(|end| end <= self.expected))
        };
        let items: Vec<Item<'_>> = self.items.iter().skip(self.accepted).copied().filter(matters).collect();
        let written_end =
            |(_, found): &Item<'_>| found.index.unwrap_or(0).max(self.expected).saturating_add(1);
        let end_index = items.iter().map(written_end).chain(marked_end).max()?.min(self.truncate_from);
        if end_index <= self.expected {
            return None;
        }
        let from = self.expected.max(index_after(self.evidence.applied));
        let verdict = match items.as_slice() {
            _ if marked_end.is_none() && items.iter().any(|(_, found)| is_unreadable(found)) => {
                Verdict::Unbounded
            }
            _ if marked_end > Some(from) || self.was_synced(&items) => Verdict::Lost,
            [(_, only)] if only.condition == Condition::Partial => Verdict::Torn,
            _ => Verdict::Uncertain,
        };
        let at = self.gap_start();
        if from > self.expected {
            self.result.purged = self.result.purged.max(self.evidence.applied);
            self.result.covered.push(Gap { indexes: self.expected..from.min(end_index), at });
        }
        if end_index <= from && verdict != Verdict::Unbounded {
            return None;
        }
        let mut readable: Vec<Record> =
            items.iter().filter_map(|&(segment, found)| intact_record(segment, found)).collect();
        readable.retain(|record| (from + 1..end_index).contains(&record.id.index));
        let end_index = end_index.max(from + 1);
        let indexes = from..readable.first().map_or(end_index, |record| record.id.index);
        Some(Tail { verdict, gap: Gap { indexes, at }, readable, end_index, ranges: self.ranges(&items) })
    }

    /// The offset in `segment` after the accepted records.
    fn tail_offset(&self, segment: usize) -> u64 {
        self.last_accepted().filter(|last| last.0 == segment).map_or(FIRST_RECORD, |(_, found)| found.end)
    }

    /// Whether a header among `items` proves that the first missing entry was durable.
    fn was_synced(&self, items: &[Item<'_>]) -> bool {
        items.iter().any(|&(segment, found)| {
            found.header.is_some_and(|header| {
                // A segment is synced before the next one is written.
                let follows_gap = items.first().is_some_and(|first| first.0 < segment)
                    || found.offset == FIRST_RECORD && header.index > self.expected;
                // No crash repeats an index.
                header.synced > self.tail_offset(segment) || follows_gap || header.index < self.expected
            })
        })
    }

    fn ranges(&self, items: &[Item<'_>]) -> Vec<(usize, Range<u64>)> {
        let range = |group: &[Item<'_>]| {
            let &(segment, first) = group.first()?;
            let end = group.iter().map(|(_, found)| found.end).max()?;
            Some((segment, self.tail_offset(segment).min(first.offset)..end))
        };
        items.chunk_by(|a, b| a.0 == b.0).filter_map(range).collect()
    }
}
