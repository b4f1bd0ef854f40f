//! Prefetches the rest of a large file's manifest while its first chunks are sent.
//!
//! Deleting or replacing a file removes its manifest immediately, but its contents remain for the garbage
//! collection grace period. The prefetched pages let a download in progress finish. While the manifest
//! exists, each page is still requested again when it is needed, so that the filer rechecks access.

use std::collections::VecDeque;
use std::time::Duration;

use hay_common::limits::GC_GRACE;
use hay_common::model::LocatedChunk;
use tokio::sync::OwnedSemaphorePermit;

use super::plan::Plan;

/// Prefetched manifest pages that follow those in the plan.
#[derive(Default)]
pub(crate) struct Ahead {
    pages: VecDeque<Page>,
    /// When the manifest was found to be deleted, on the monotonic clock.
    gone_since: Option<Duration>,
}

struct Page {
    chunks: Vec<LocatedChunk>,
    _places: OwnedSemaphorePermit,
}

impl Ahead {
    /// Returns the number of the next chunk to prefetch, if the download needs more.
    pub(crate) fn wanted(&self, plan: &Plan) -> Option<u32> {
        if self.gone_since.is_some() {
            // The manifest is gone, so nothing more can be fetched.
            return None;
        }
        match self.pages.back().and_then(|page| page.chunks.last()) {
            Some(last) if plan.ends_by(last) => None,
            Some(last) => last.number.checked_add(1),
            None => plan.unknown(),
        }
    }

    /// Stores a page together with the permits that account for it.
    pub(crate) fn keep(&mut self, chunks: Vec<LocatedChunk>, places: OwnedSemaphorePermit) {
        self.pages.push_back(Page { chunks, _places: places });
    }

    /// Takes the page that starts with chunk `number`, if it was prefetched, and discards earlier pages.
    pub(crate) fn take(&mut self, number: u32) -> Option<Vec<LocatedChunk>> {
        while let Some(page) = self.pages.pop_front() {
            match page.chunks.first() {
                Some(first) if first.number < number => {}
                Some(first) if first.number == number => return Some(page.chunks),
                _ => return None,
            }
        }
        None
    }

    /// Records that the manifest is gone, and returns whether its contents are still within the grace period.
    pub(crate) fn is_in_time(&mut self, now: Duration) -> bool {
        now.saturating_sub(*self.gone_since.get_or_insert(now)) < GC_GRACE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_gone_is_read_for_as_long_as_what_it_held_stays() {
        let mut ahead = Ahead::default();
        let gone = Duration::from_secs(5);
        let later = [Duration::ZERO, GC_GRACE / 2, GC_GRACE];
        assert_eq!(later.map(|later| ahead.is_in_time(gone + later)), [true, true, false]);
    }
}
