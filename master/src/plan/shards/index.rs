//! Decides where a new index of a coded volume comes from, and restores the index when none is intact.

use std::collections::BTreeSet;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::FILL_FAILURES_MAX;
use hay_common::tiers::{IndexSource, StripeLayout};

use crate::plan::absence::Absences;
use crate::plan::actions::Plan;
use crate::plan::facts::mixed::is_awaiting_report;
use crate::plan::facts::replicas::{has_not_started, replica_states};
use crate::plan::facts::shards::is_serving;
use crate::plan::placement::targets::Targets;
use crate::plan::view::View;
use crate::state::{Command, Job, TierLabel, Volume};

/// The members that have every needle, or have yet to report.
fn sound_members(view: &View<'_>, id: VolumeId, volume: &Volume) -> impl Iterator<Item = NodeId> {
    let replicas = replica_states(view, id, volume).into_iter();
    replicas
        .filter(|replica| replica.is_sound() || is_awaiting_report(view, replica.node))
        .map(|replica| replica.node)
}

/// Whether only the shards know all needles of a volume.
pub fn is_lost(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    sound_members(view, id, volume).next().is_none()
}

/// What the target of a copy needs to know if it is an index server.
pub fn fill_stripe(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    target: NodeId,
) -> Option<(StripeLayout, IndexSource)> {
    let layout = view.state.stripe_layout(id).filter(|_| view.state.is_index_server(target))?;
    if view.state.stripe(id).is_none() {
        return Some((layout, IndexSource::Encode));
    }
    let has_source = view.state.is_accepting_loss(id, target)
        || sound_members(view, id, volume).any(|node| view.state.is_index_server(node));
    Some((layout, if has_source { IndexSource::Copy } else { IndexSource::Restore }))
}

/// Starts repairs that read the shards, one for each index server. Ordinary repair then adds the other indexes.
pub struct Restorer<'a> {
    view: &'a View<'a>,
    busy: BTreeSet<NodeId>,
}

impl<'a> Restorer<'a> {
    pub fn new(view: &'a View<'a>) -> Self {
        let target = |job: &Job| match job {
            Job::Backfill { volume, target, .. } => view
                .live
                .report(*target, *volume, view.now)
                .is_none_or(|report| report.backfill_problem.is_none())
                .then_some(*target),
            Job::Seal { .. } => None,
        };
        Self { view, busy: view.state.jobs.values().filter_map(target).collect() }
    }

    /// The index server that would restore a lost index: a member if one is running.
    pub fn target(&self, id: VolumeId, volume: &Volume) -> Option<NodeId> {
        let view = self.view;
        if !is_serving(view, id) || !is_lost(view, id, volume) || view.state.mixed.contains(&id) {
            return None;
        }
        let may_try = |node: NodeId| !view.live.shards.has_failed(id, node, view.now);
        let running = view.state.backfills(id).map(|(target, _)| target);
        let mut members = running.chain(volume.replicas()).filter(|node| view.state.is_index_server(*node));
        members.find(|node| view.live.is_responsive(*node, view.now) && may_try(*node)).or_else(|| {
            Targets::of(view, &self.busy)
                .choose(&TierLabel::Coded, 0, &[], |node| !volume.has_member(node) && may_try(node))
        })
    }

    pub(crate) fn plan(&mut self, id: VolumeId, volume: &Volume, absences: &Absences, plan: &mut Plan) {
        let (view, epoch, Some(target)) = (self.view, volume.epoch, self.target(id, volume)) else { return };
        if let Some((running, _)) = view.state.backfills(id).next() {
            let is_failing = view
                .live
                .report(running, id, view.now)
                .is_some_and(|report| report.backfill_failures >= FILL_FAILURES_MAX)
                || has_not_started(view, id, volume, running);
            plan.failed_rebuilds
                .extend(is_failing.then(|| (id, running, "cannot restore the index".to_owned())));
            let is_stuck =
                is_failing || !view.live.alive(running, view.now) || !view.state.is_index_server(running);
            return plan
                .commands
                .extend(is_stuck.then_some(Command::CancelBackfill { volume: id, target: running }));
        }
        if volume.replicas().any(|node| absences.shard_hold(view, id, node, true).is_some())
            || !self.busy.insert(target)
        {
            return;
        }
        plan.commands.push(match volume.has_member(target) {
            true => Command::RepairInPlace { volume: id, epoch, target },
            false => Command::Backfill { volume: id, epoch, target, replaces: None },
        });
    }
}
