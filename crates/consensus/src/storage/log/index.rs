//! In-memory index of the log: the disk location of each entry, and a cache of the newest entries.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::segment::Segment;
use crate::limits::LOG_CACHE_BYTES;
use crate::storage::types::{Entry, LogId};

/// The disk location of an entry's record.
#[derive(Clone)]
pub(crate) struct Location {
    pub(crate) segment: Arc<Segment>,
    pub(crate) offset: u64,
    /// Length of the record's data, in bytes.
    pub(crate) length: u32,
}

struct Slot {
    id: LogId,
    /// `None` until the entry is written.
    location: Option<Location>,
    /// Cumulative size of the entries up to and including this one. The count may start at a purged entry.
    cumulative_bytes: u64,
}

/// The result of a lookup: a cached entry or its disk location.
pub(crate) enum Located {
    InMemory(Entry),
    OnDisk(LogId, Location),
}

/// Index of the entries from the purge position to the end of the log.
#[derive(Default)]
pub(crate) struct LogIndex {
    pub(crate) purged: Option<LogId>,
    slots: VecDeque<Slot>,
    /// The newest entries and their sizes. Ends at the last slot.
    cache: VecDeque<(Entry, usize)>,
    cache_bytes: usize,
}

impl LogIndex {
    pub(crate) fn new(purged: Option<LogId>, locations: Vec<(LogId, Location)>) -> Self {
        let mut cumulative_bytes = 0;
        let slots = locations.into_iter().map(|(id, location)| {
            cumulative_bytes += u64::from(location.length);
            Slot { id, location: Some(location), cumulative_bytes }
        });
        Self { purged, slots: slots.collect(), ..Self::default() }
    }

    /// The id of the last entry, or of the last purged entry if the log is empty.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.slots.back().map(|slot| slot.id).or(self.purged)
    }

    /// The id of the entry at `index`. Also works for the last purged entry.
    pub(crate) fn id(&self, index: u64) -> Option<LogId> {
        match self.purged {
            Some(purged) if purged.index == index => Some(purged),
            _ => self.position(index).and_then(|at| self.slots.get(at)).map(|slot| slot.id),
        }
    }

    /// Total size of all entries except the first.
    pub(crate) fn bytes(&self) -> u64 {
        let ends = self.slots.front().zip(self.slots.back());
        ends.map_or(0, |(first, last)| last.cumulative_bytes - first.cumulative_bytes)
    }

    /// Total size of the entries after `index`.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        match self.position(index).and_then(|at| self.slots.get(at)).zip(self.slots.back()) {
            Some((slot, last)) => last.cumulative_bytes - slot.cumulative_bytes,
            None => self.bytes(),
        }
    }

    fn first(&self) -> Option<u64> {
        self.slots.front().map(|slot| slot.id.index)
    }

    fn position(&self, index: u64) -> Option<usize> {
        let at = usize::try_from(index.checked_sub(self.first()?)?).ok()?;
        (at < self.slots.len()).then_some(at)
    }

    /// Adds an entry that is not written yet. It is visible to readers immediately.
    pub(crate) fn push(&mut self, entry: Entry, bytes: usize) {
        let cumulative_bytes = self.slots.back().map_or(0, |slot| slot.cumulative_bytes) + bytes as u64;
        self.slots.push_back(Slot { id: entry.log_id, location: None, cumulative_bytes });
        self.cache_bytes += bytes;
        self.cache.push_back((entry, bytes));
    }

    /// Records the disk locations of the entries starting at `first`, and evicts old entries from the cache.
    pub(crate) fn written(&mut self, first: u64, locations: Vec<Location>) {
        if let Some(at) = self.position(first) {
            for (slot, location) in self.slots.range_mut(at..).zip(locations) {
                slot.location = Some(location);
            }
        }
        while self.cache_bytes > LOG_CACHE_BYTES {
            let oldest = self.slots.len().saturating_sub(self.cache.len());
            // Never evict an unwritten entry, because the cache holds its only copy.
            if self.slots.get(oldest).is_none_or(|slot| slot.location.is_none()) {
                break;
            }
            self.evict_oldest();
        }
    }

    fn evict_oldest(&mut self) {
        if let Some((_, bytes)) = self.cache.pop_front() {
            self.cache_bytes -= bytes;
        }
    }

    /// Looks up the entries in `from..to`, up to `bytes_max` in total. The first entry is returned regardless
    /// of its size.
    pub(crate) fn read(&self, from: u64, to: u64, bytes_max: usize) -> Vec<Located> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let first = from.max(self.first().unwrap_or(u64::MAX));
        let uncached = self.slots.len().saturating_sub(self.cache.len());
        for index in first..to {
            let Some(at) = self.position(index) else { break };
            let Some(slot) = self.slots.get(at) else { break };
            let (item, size) = match at.checked_sub(uncached).and_then(|at| self.cache.get(at)) {
                Some((entry, size)) => (Located::InMemory(entry.clone()), *size),
                None => match &slot.location {
                    Some(location) => (Located::OnDisk(slot.id, location.clone()), location.length as usize),
                    None => break,
                },
            };
            bytes += size;
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(item);
        }
        found
    }

    /// The disk location of an entry, if it has been written.
    pub(crate) fn location(&self, index: u64) -> Option<Location> {
        self.position(index).and_then(|at| self.slots.get(at)).and_then(|slot| slot.location.clone())
    }

    /// The first written entries among `indexes` that share a segment and start within `bytes_max` of each
    /// other.
    pub(crate) fn written_run(&self, indexes: Range<u64>, bytes_max: u64) -> Vec<(LogId, Location)> {
        let from = indexes.start.max(self.first().unwrap_or(u64::MAX));
        let Some(first) = self.location(from) else { return Vec::new() };
        let is_near = |location: &Location| {
            location.segment.generation == first.segment.generation
                && location.offset < first.offset + bytes_max
        };
        (from..indexes.end)
            .map_while(|index| self.id(index).zip(self.location(index).filter(is_near)))
            .collect()
    }

    /// The last entry that has been written or purged.
    pub(crate) fn last_written(&self) -> Option<LogId> {
        self.slots.iter().rev().find(|slot| slot.location.is_some()).map(|slot| slot.id).or(self.purged)
    }

    /// Whether the log still contains this entry.
    pub(crate) fn contains_entry(&self, id: LogId) -> bool {
        self.position(id.index).and_then(|at| self.slots.get(at)).is_some_and(|slot| slot.id == id)
    }

    /// Removes the entries at and after `index`.
    pub(crate) fn truncate(&mut self, index: u64) {
        while self.slots.back().is_some_and(|slot| slot.id.index >= index) {
            self.slots.pop_back();
            if let Some((_, bytes)) = self.cache.pop_back() {
                self.cache_bytes -= bytes;
            }
        }
    }

    /// Removes the entries up to and including `upto`.
    pub(crate) fn purge(&mut self, upto: LogId) {
        while self.slots.front().is_some_and(|slot| slot.id.index <= upto.index) {
            if self.cache.len() == self.slots.len() {
                self.evict_oldest();
            }
            self.slots.pop_front();
        }
        self.purged = self.purged.max(Some(upto));
    }

    /// The generation of the oldest segment that still holds an entry.
    pub(crate) fn oldest_generation(&self) -> Option<u64> {
        self.slots.front().and_then(|slot| slot.location.as_ref()).map(|location| location.segment.generation)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}
