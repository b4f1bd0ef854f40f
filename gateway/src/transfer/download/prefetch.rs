//! Prefetches the rest of a large file's manifest while its first chunks are sent.
//!
//! Deleting or replacing a file removes its manifest immediately, but its contents remain for the garbage
//! collection grace period. The prefetched pages let a download in progress finish. While the manifest
//! exists, each page is still requested again when it is needed, so that the filer rechecks access.
//!
//! Keeping the manifest for a grace period too would double the time until the space returns.

use std::collections::VecDeque;
use std::time::Duration;

use hay_common::limits::GC_GRACE;
use hay_common::model::LocatedChunk;
use hay_fair::Permit;

use super::plan::Plan;

/// Prefetched manifest pages that follow those in the plan.
#[derive(Default)]
pub(crate) struct PrefetchedPages {
    pages: VecDeque<Page>,
    /// When the manifest was found to be deleted, on the monotonic clock.
    deleted_at: Option<Duration>,
}

struct Page {
    chunks: Vec<LocatedChunk>,
    _permit: Permit,
}

impl PrefetchedPages {
    /// Returns the number of the next chunk to prefetch, if the download needs more.
    pub(crate) fn next_to_fetch(&self, plan: &Plan) -> Option<u32> {
        if self.deleted_at.is_some() {
            // The manifest is gone, so nothing more can be fetched.
            return None;
        }
        match self.pages.back().and_then(|page| page.chunks.last()) {
            Some(last) if plan.ends_within(last) => None,
            Some(last) => last.number.checked_add(1),
            None => plan.first_unfetched(),
        }
    }

    /// Stores a page together with the permit that accounts for it.
    pub(crate) fn push(&mut self, chunks: Vec<LocatedChunk>, permit: Permit) {
        self.pages.push_back(Page { chunks, _permit: permit });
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
    pub(crate) fn is_within_grace_period(&mut self, now: Duration) -> bool {
        now.saturating_sub(*self.deleted_at.get_or_insert(now)) < GC_GRACE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_file_is_readable_for_the_grace_period() {
        let mut prefetch = PrefetchedPages::default();
        let deleted_at = Duration::from_secs(5);
        let delays = [Duration::ZERO, GC_GRACE / 2, GC_GRACE];
        assert_eq!(
            delays.map(|delay| prefetch.is_within_grace_period(deleted_at + delay)),
            [true, true, false]
        );
    }
}
