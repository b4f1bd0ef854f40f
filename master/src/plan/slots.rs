//! Limits concurrent copies, by repairs and moves together: one for each target server, and
//! `COPIES_PER_SOURCE_MAX` for each source.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::NodeId;

use super::heal::running_copies;
use super::view::View;
use crate::limits::COPIES_PER_SOURCE_MAX;
use crate::state::Transfer;

/// The servers that a set of copies occupies.
#[derive(Debug, Clone, Default)]
pub(super) struct Slots {
    targets: BTreeSet<NodeId>,
    sources: BTreeMap<NodeId, usize>,
}

impl Slots {
    pub fn of_repairs(view: &View<'_>) -> Self {
        let mut slots = Self::default();
        running_copies(view).for_each(|copy| slots.occupy(copy));
        // These servers are between two repairs.
        slots.targets.extend(&view.live.repairs.reserved);
        slots
    }

    /// Adds the running copies of all moves.
    pub fn with_moves(mut self, view: &View<'_>) -> Self {
        view.state.moves.jobs.values().filter_map(|job| job.transfer).for_each(|copy| self.occupy(copy));
        self
    }

    pub fn is_free(&self, Transfer { source, target }: Transfer) -> bool {
        !self.targets.contains(&target)
            && self.sources.get(&source).is_none_or(|copies| *copies < COPIES_PER_SOURCE_MAX)
    }

    pub fn occupy(&mut self, Transfer { source, target }: Transfer) {
        self.targets.insert(target);
        *self.sources.entry(source).or_default() += 1;
    }
}
