//! Decides whether an open may keep the kernel's cached pages.
//!
//! The kernel drops pages some time after the reply to an open, and another open can finish before that.

use std::collections::BTreeSet;

pub enum Pages {
    Current,
    /// Some may be of another version. Holds the descriptors that have been told to drop them.
    Stale(BTreeSet<u64>),
}

impl Pages {
    pub fn mark_stale(&mut self) {
        *self = Self::Stale(BTreeSet::new());
    }

    /// Returns whether the new descriptor may keep the pages.
    pub fn open(&mut self, descriptor: u64) -> bool {
        let Self::Stale(dropping) = self else { return true };
        dropping.insert(descriptor);
        false
    }

    /// A request through a descriptor shows that the kernel has finished opening it.
    pub fn note_use(&mut self, descriptor: u64) {
        if let Self::Stale(dropping) = self
            && dropping.contains(&descriptor)
        {
            *self = Self::Current;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_open_drops_stale_pages_until_one_has_finished() {
        let mut pages = Pages::Current;
        pages.mark_stale();
        assert!(!pages.open(2));
        assert!(!pages.open(4));
        pages.note_use(2);
        assert!(pages.open(6));
    }

    #[test]
    fn open_of_an_earlier_version_leaves_pages_stale() {
        let mut pages = Pages::Current;
        pages.mark_stale();
        assert!(!pages.open(2));
        pages.mark_stale();
        pages.note_use(2);
        assert!(!pages.open(4));
    }
}
