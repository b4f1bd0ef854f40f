//! Limits concurrent copies, by repairs and moves together: one for each target server, and
//! `COPIES_PER_SOURCE_MAX` for each source.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::FILL_FAILURES_MAX;

use crate::limits::COPIES_PER_SOURCE_MAX;
use crate::live::VolumeReport;
use crate::plan::facts::replicas::{has_not_started, sources};
use crate::plan::view::View;
use crate::state::{Job, Transfer, Volume};

/// The servers that a set of copies occupies.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slots {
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

/// The server that supplies the bulk of a copy. The target asks the others only for what is still missing.
pub(crate) fn source(view: &View<'_>, id: VolumeId, volume: &Volume, target: NodeId) -> Option<NodeId> {
    sources(view, id, volume, target).first().map(|peer| peer.node)
}

/// The repairs that are copying. A stuck one is left out, or it would block its servers for all other volumes.
/// A target runs its repairs one at a time, so only its first is included.
pub(crate) fn running_copies(view: &View<'_>) -> impl Iterator<Item = Transfer> {
    let mut targets = BTreeSet::new();
    view.state.jobs.values().filter_map(move |job| {
        let Job::Backfill { volume: id, target, .. } = *job else { return None };
        if targets.contains(&target) {
            return None;
        }
        let volume = view.state.volumes.get(&id)?;
        let report = view.live.report(target, id, view.now);
        // A target with failures of its own gets no further repair until it has used up its attempts.
        let is_failing = report.is_some_and(|report| {
            report.backfill_problem.is_some() && !(1..FILL_FAILURES_MAX).contains(&report.backfill_failures)
        });
        let rebuilds_itself = report.is_some_and(VolumeReport::needs_rebuild).then_some(target);
        let source = source(view, id, volume, target).or(rebuilds_itself)?;
        let is_stuck =
            is_failing || !view.live.alive(target, view.now) || has_not_started(view, id, volume, target);
        (!is_stuck && targets.insert(target)).then_some(Transfer { source, target })
    })
}
