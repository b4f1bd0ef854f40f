//! Tracks which chunks a download still has to read. Does no I/O.

use std::collections::VecDeque;

use hay_common::model::LocatedChunk;

/// A byte range of one chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChunkSlice {
    /// The chunk and the location of a copy.
    pub(crate) located: LocatedChunk,
    /// Start offset within the chunk.
    pub(crate) start: u32,
    /// Exclusive end offset within the chunk.
    pub(crate) end: u32,
}

/// A gap in a file's chunk list, at this byte offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the chunk list of the file has a gap at byte {0}")]
pub(crate) struct ChunkGap(pub(crate) u64);

/// The remaining part of a download.
#[derive(Debug)]
pub(crate) struct Plan {
    fetched: VecDeque<LocatedChunk>,
    position: u64,
    end: u64,
    next_number: u32,
}

/// Returns a chunk's end offset in its file.
pub(crate) fn end_of(located: &LocatedChunk) -> u64 {
    located.offset.saturating_add(u64::from(located.chunk.size))
}

impl Plan {
    /// Plans the range `start..end` of a file, given its first chunks.
    pub(crate) fn new(start: u64, end: u64, fetched: Vec<LocatedChunk>) -> Self {
        let mut plan = Self { fetched: VecDeque::new(), position: start, end, next_number: 0 };
        plan.extend(fetched);
        plan
    }

    /// Adds the chunks that follow those already known.
    pub(crate) fn extend(&mut self, chunks: Vec<LocatedChunk>) {
        self.fetched.extend(chunks);
        if let Some(last) = self.fetched.back() {
            self.next_number = last.number.saturating_add(1);
        }
    }

    /// Whether the whole range has been handed out.
    pub(crate) fn is_done(&self) -> bool {
        self.position >= self.end
    }

    /// The number of the chunk that must be fetched before [`Plan::next`] can continue, if any.
    pub(crate) fn missing(&self) -> Option<u32> {
        (!self.is_done() && self.fetched.is_empty()).then_some(self.next_number)
    }

    /// The number of the first unknown chunk, if the known ones do not cover the range.
    pub(crate) fn first_unfetched(&self) -> Option<u32> {
        let fetched_end = self.fetched.back().map_or(self.position, end_of);
        (fetched_end < self.end).then_some(self.next_number)
    }

    /// Whether the range ends within or before this chunk.
    pub(crate) fn ends_within(&self, chunk: &LocatedChunk) -> bool {
        end_of(chunk) >= self.end
    }

    /// Returns what [`Plan::next`] will return, if that range begins at the start of a known chunk.
    pub(crate) fn peek(&self) -> Option<ChunkSlice> {
        let located = self.fetched.front().filter(|located| located.offset == self.position)?;
        let end = end_of(located).min(self.end).saturating_sub(located.offset) as u32;
        (end > 0).then(|| ChunkSlice { located: located.clone(), start: 0, end })
    }

    /// Returns the next chunk range, or `None` if the plan is done or needs more chunks.
    ///
    /// # Errors
    /// Returns `ChunkGap` if the chunks leave a gap.
    pub(crate) fn next(&mut self) -> Result<Option<ChunkSlice>, ChunkGap> {
        while !self.is_done() {
            let Some(located) = self.fetched.pop_front() else { return Ok(None) };
            let chunk_end = end_of(&located);
            if chunk_end <= self.position {
                continue;
            }
            let (Some(start), end) = (self.position.checked_sub(located.offset), chunk_end.min(self.end))
            else {
                return Err(ChunkGap(self.position));
            };
            let (Ok(start), Ok(last)) = (u32::try_from(start), u32::try_from(end - located.offset)) else {
                return Err(ChunkGap(self.position));
            };
            self.position = end;
            return Ok(Some(ChunkSlice { located, start, end: last }));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_common::ids::{ContentHash, Cookie, CopyId, VolumeId};
    use hay_common::model::{Chunk, Codec, Copy, CopyState, Location};

    fn located(number: u32, offset: u64, size: u32) -> LocatedChunk {
        let location = Location::Volume { volume: VolumeId(1), cookie: Cookie(number) };
        LocatedChunk {
            number,
            offset,
            chunk: Chunk { hash: ContentHash([0; 32]), size },
            copy: Copy {
                id: CopyId::from_random(u128::from(number)),
                location,
                codec: Codec::PLAIN,
                stored_bytes: size,
                state: CopyState::Live,
            },
            staged: None,
            key_material: None,
        }
    }

    fn parts(plan: &mut Plan) -> Vec<(u32, u32, u32)> {
        std::iter::from_fn(|| plan.next().unwrap()).map(|w| (w.located.number, w.start, w.end)).collect()
    }

    #[test]
    fn range_trims_first_and_last_chunk() {
        let chunks = || vec![located(0, 0, 10), located(1, 10, 10), located(2, 20, 5)];
        for (start, end, expected) in [
            (0, 25, vec![(0, 0, 10), (1, 0, 10), (2, 0, 5)]),
            (9, 11, vec![(0, 9, 10), (1, 0, 1)]),
            (10, 20, vec![(1, 0, 10)]),
            (24, 25, vec![(2, 4, 5)]),
            (5, 5, vec![]),
        ] {
            let mut plan = Plan::new(start, end, chunks());
            assert_eq!(parts(&mut plan), expected, "{start}..{end}");
            assert!(plan.is_done());
        }
    }

    #[test]
    fn plan_reports_the_next_chunk_to_fetch() {
        let mut plan = Plan::new(0, 30, vec![located(0, 0, 10)]);
        assert_eq!(plan.missing(), None);
        assert_eq!(parts(&mut plan), [(0, 0, 10)]);
        assert_eq!(plan.missing(), Some(1));
        plan.extend(vec![located(1, 10, 10), located(2, 20, 10)]);
        assert_eq!(parts(&mut plan), [(1, 0, 10), (2, 0, 10)]);
        assert_eq!(plan.missing(), None);
    }

    #[test]
    fn gap_in_chunk_list_is_an_error() {
        let mut plan = Plan::new(0, 30, vec![located(0, 0, 10), located(2, 20, 10)]);
        plan.next().unwrap();
        assert_eq!(plan.peek(), None);
        assert_eq!(plan.next(), Err(ChunkGap(10)));
    }
}
