//! Starts the rebuilds of lost shards, the most endangered volume first, and advances those that are running.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{ShardCommand, ShardId, Tier};

use crate::limits::{COPIES_PER_SOURCE_MAX, HEAL_STEP_WORK};
use crate::live::{RebuildSummary, ServerCommand};
use crate::plan::absence::Absences;
use crate::plan::actions::Plan;
use crate::plan::actions::repair::RepairStep;
use crate::plan::facts::shards::{intact_copy, is_confirmed, lost, problem, shard_bytes, tolerated_failures};
use crate::plan::placement::shards::{Fit, Holder, Holders, misplaced_shard, other_servers};
use crate::plan::shards::{adopt, index};
use crate::plan::survey::{HealthTracker, QueuePosition};
use crate::plan::view::View;
use crate::state::{Command, Node, Rebuild, ShardStep, Stripe, TierLabel};

/// Commits or cancels each running rebuild, or else sends its command.
pub fn advance(view: &View<'_>, plan: &mut Plan) {
    for (&(volume, number), &rebuild) in &view.state.coding.rebuilds {
        let Rebuild { target, generation, is_move } = rebuild;
        let Some((id, holder)) =
            view.state.stripe(volume).and_then(|stripe| stripe.shards(volume).nth(number.into()))
        else {
            continue;
        };
        let report = view.live.shard(target, id, view.now);
        let written = report.filter(|shard| shard.generation >= generation && shard.summary.is_some());
        let failure = report
            .and_then(|shard| shard.failed_rebuild.as_ref())
            .filter(|(failed, _)| *failed == generation);
        let failure =
            failure.map(|(_, error)| error.as_str()).or(written.map(|_| "the new shard is corrupt"));
        let step = if written.is_some_and(|shard| shard.is_intact()) {
            ShardStep::Commit { number, rebuild }
        } else if failure.is_some()
            || !view.live.alive(target, view.now)
            || view.is_draining(target)
            || !is_move && is_confirmed(view, id, holder)
        {
            plan.failed_rebuilds.extend(failure.map(|error| (volume, target, error.to_owned())));
            ShardStep::Cancel { number, rebuild }
        } else {
            let Some(mut layout) = view.state.stripe_layout(volume) else { continue };
            if let Some((address, source)) =
                layout.addresses.get_mut(usize::from(number)).zip(intact_copy(view, id))
            {
                *address = view.state.peer(source).address;
            }
            let bytes_per_s = if is_move {
                Some(view.tiering().unwrap_or_default().move_bytes_per_s)
            } else {
                view.policy.healing.bytes_per_s
            };
            let command = ShardCommand::Rebuild { layout, number, generation, bytes_per_s };
            if view.live.is_shard_command_due(target, &command, view.now) {
                plan.server_commands.push((target, ServerCommand::Shard(command)));
            }
            continue;
        };
        plan.commands.push(Command::Shard { volume, step });
    }
}

/// Gives rebuilds their servers: one rebuild for each target, and `COPIES_PER_SOURCE_MAX` for each source.
pub struct Scheduler<'a> {
    pub view: &'a View<'a>,
    pub holders: Holders<'a>,
    targets: BTreeSet<NodeId>,
    sources: BTreeMap<NodeId, usize>,
    /// The rebuilds to start. Each raises its stripe's generation, so a volume gets one for each plan.
    pub started: BTreeMap<VolumeId, (ShardId, Rebuild)>,
    /// The number of servers examined.
    pub work: usize,
}

impl<'a> Scheduler<'a> {
    pub fn new(view: &'a View<'a>) -> Self {
        let (targets, sources, started) = Default::default();
        let mut scheduler = Self {
            view,
            holders: Holders::in_tiers(view, &[Tier::Warm, Tier::Hot]),
            targets,
            sources,
            started,
            work: 0,
        };
        view.state
            .coding
            .rebuilds
            .iter()
            .for_each(|((id, number), rebuild)| scheduler.occupy(*id, *number, *rebuild));
        scheduler
    }

    /// The servers that a rebuild reads from.
    fn sources_of(&self, id: VolumeId, number: u8, is_move: bool) -> impl Iterator<Item = NodeId> + use<'a> {
        let view = self.view;
        let shards = view.state.stripe(id).into_iter().flat_map(move |stripe| stripe.shards(id));
        shards
            .filter(move |(shard, node)| {
                (shard.number == number) == is_move && view.live.alive(*node, view.now)
            })
            .map(|(_, node)| node)
    }

    fn occupy(&mut self, id: VolumeId, number: u8, rebuild: Rebuild) {
        self.targets.insert(rebuild.target);
        self.sources_of(id, number, rebuild.is_move)
            .for_each(|node| *self.sources.entry(node).or_default() += 1);
    }

    /// The best server for a shard that fits at least as well as `worst`. It may be busy.
    pub fn target(&mut self, stripe: &Stripe, id: ShardId, worst: Fit) -> Option<Holder<'a>> {
        let (view, bytes) = (self.view, shard_bytes(self.view, id.volume, stripe));
        self.work += self.holders.0.len() + stripe.holders.len();
        let mut others = other_servers(view, &stripe.holders, id.number);
        others.extend(
            view.state
                .coding
                .rebuilds_of(id.volume)
                .filter_map(|(_, rebuild)| view.state.nodes.get(&rebuild.target)),
        );
        // Hot directories are small, so they take only the shards of stripes that already use them.
        let is_hot = |info: &Node| info.tier == TierLabel::Hot;
        let uses_hot = stripe.holders.iter().filter_map(|node| view.state.nodes.get(node)).any(is_hot);
        let current =
            stripe.holders.get(usize::from(id.number)).filter(|node| problem(view, id, **node).is_none());
        let is_eligible = |holder: &&Holder<'a>| {
            holder.has_space_for(bytes)
                && (uses_hot || !is_hot(holder.info))
                && current != Some(&holder.node)
                && !view.live.shards.has_failed(id.volume, holder.node, view.now)
        };
        let fits = self
            .holders
            .0
            .iter()
            .filter(is_eligible)
            .map(|holder| (Fit::of(stripe.scheme, stripe.domain, holder.info, &others), holder));
        let best = fits
            .filter(|(fit, _)| *fit <= worst)
            .min_by_key(|(fit, holder)| (*fit, is_hot(holder.info), self.targets.contains(&holder.node)));
        best.map(|(_, holder)| holder.clone())
    }

    /// Starts a rebuild or a move, if its servers are free.
    pub fn start(&mut self, stripe: &Stripe, id: ShardId, target: NodeId, is_move: bool) -> bool {
        let is_busy =
            |node: NodeId| self.sources.get(&node).is_some_and(|count| *count >= COPIES_PER_SOURCE_MAX);
        if self.targets.contains(&target)
            || self.started.contains_key(&id.volume)
            || self.sources_of(id.volume, id.number, is_move).any(is_busy)
        {
            return false;
        }
        // Lost masters may have used later generations.
        let files = self.view.live.nodes().filter_map(|(_, live)| live.shards.files.get(&id));
        let used = files
            .map(|shard| shard.failed_rebuild.as_ref().map_or(0, |failed| failed.0).max(shard.generation));
        let rebuild =
            Rebuild { target, generation: used.fold(stripe.generation, u64::max).saturating_add(1), is_move };
        self.occupy(id.volume, id.number, rebuild);
        self.started.insert(id.volume, (id, rebuild));
        true
    }

    /// The server on which a lost shard can be rebuilt, or why there is none.
    fn rebuild_target(&mut self, stripe: &Stripe, id: ShardId) -> Result<NodeId, String> {
        let (view, volume) = (self.view, id.volume);
        // A corrupt shard still has most of its blocks.
        let is_present = |(shard, node): &(ShardId, NodeId)| {
            view.live.shard(*node, *shard, view.now).is_some_and(|shard| shard.summary.is_some())
        };
        self.work += view.state.nodes.len();
        if stripe.shards(volume).filter(is_present).count() < stripe.scheme.data()
            && intact_copy(view, id).is_none()
        {
            return Err(format!(
                "too few shards are left; bring their servers back, or run `hay volume abandon {volume}`"
            ));
        }
        self.target(stripe, id, Fit::Crowded).map(|holder| holder.node).ok_or_else(|| {
            match self.holders.0.iter().find(|holder| view.live.shards.has_failed(volume, holder.node, view.now)) {
                Some(holder) => format!("the rebuild of a shard failed on {} and will be repeated; see its log", holder.info.address),
                None => format!("{} needs {} healthy hosts with free space; replace the lost host or disk, and set tiering.erasure on it", stripe.scheme, stripe.holders.len()),
            }
        })
    }

    fn rebuild_lost(
        &mut self,
        id: VolumeId,
        stripe: &Stripe,
        absences: &Absences,
        summary: &mut RebuildSummary,
    ) {
        let view = self.view;
        let is_last_copy = tolerated_failures(view, id).is_none_or(|failures| failures == 0);
        let (mut waits, mut is_irreparable) = (false, false);
        for (shard, node) in lost(view, id, stripe)
            .filter(|(shard, _)| !view.state.coding.rebuilds.contains_key(&(id, shard.number)))
        {
            let obstacle =
                match (self.rebuild_target(stripe, shard), absences.shard_hold(view, id, node, is_last_copy))
                {
                    (Err(cause), _) => {
                        is_irreparable = true;
                        Some(format!("volume {id}: {cause}"))
                    }
                    (Ok(_), Some(hold)) => {
                        summary.problem.is_none().then(|| hold.describe(view, id)).flatten()
                    }
                    (Ok(target), None) if self.start(stripe, shard, target, false) => continue,
                    (Ok(_), None) => None,
                };
            (waits, summary.problem) = (true, summary.problem.take().or(obstacle));
        }
        summary.waiting += u32::from(waits);
        summary.irreparable += u32::from(is_irreparable);
    }

    /// Moves a shard that shares a host, or crowds a rack or zone.
    fn correct_placement(&mut self, id: VolumeId, stripe: &Stripe) -> Option<bool> {
        let view = self.view;
        if view.in_maintenance()
            || lost(view, id, stripe).next().is_some()
            || view.state.coding.rebuilds_of(id).next().is_some()
        {
            return None;
        }
        let (number, fit) = misplaced_shard(view, stripe)?;
        let shard = ShardId { volume: id, stripe: stripe.id, number };
        let target =
            self.target(stripe, shard, if fit == Fit::SharedHost { Fit::Crowded } else { Fit::Good })?;
        Some(self.start(stripe, shard, target.node, true))
    }
}

pub fn start_command(id: ShardId, rebuild: Rebuild) -> Command {
    Command::Shard {
        volume: id.volume,
        step: ShardStep::Rebuild { stripe: id.stripe, number: id.number, rebuild },
    }
}

/// One pass over the coded volumes that need attention, in steps of bounded work.
#[derive(Debug, Default)]
pub struct ShardPass {
    position: Option<QueuePosition>,
    pub is_finished: bool,
    pub examined: u32,
    pub summary: RebuildSummary,
}

impl ShardPass {
    /// Examines the next volumes. The caller must commit the result before the next step.
    pub fn step(&mut self, view: &View<'_>, health: &HealthTracker) -> Plan {
        let (mut scheduler, absences, mut plan) = (Scheduler::new(view), Absences::of(view), Plan::default());
        let mut restorer = index::Restorer::new(view);
        self.is_finished = true;
        for position in health.shard_queue(self.position) {
            if scheduler.work >= HEAL_STEP_WORK {
                self.is_finished = false;
                break;
            }
            let id = position.volume;
            (self.position, self.examined) = (Some(position), self.examined + 1);
            scheduler.work += view.state.nodes.len();
            let Some(volume) = view.state.volumes.get(&id) else { continue };
            if let Some(adoption) =
                adopt::adopt_stripe(view, id, volume).or_else(|| adopt::attach_shards(view, id))
            {
                plan.commands.push(adoption);
            } else if let Some(stripe) = view.state.stripe(id) {
                restorer.plan(id, volume, &absences, &mut plan);
                scheduler.rebuild_lost(id, stripe, &absences, &mut self.summary);
                scheduler.correct_placement(id, stripe);
            }
        }
        plan.commands.extend(scheduler.started.into_values().map(|(id, rebuild)| start_command(id, rebuild)));
        plan
    }
}

/// The rebuilds that are running or that an operator's repair would start, and why any other cannot start.
pub fn requested_rebuilds(view: &View<'_>, id: VolumeId) -> (Vec<RepairStep>, Option<String>) {
    let Some(stripe) = view.state.stripe(id) else { return Default::default() };
    let (mut scheduler, mut steps, mut obstacle) = (Scheduler::new(view), Vec::new(), None);
    for (shard, holder) in lost(view, id, stripe) {
        let running = view.state.coding.rebuilds.get(&(id, shard.number));
        match running.map_or_else(|| scheduler.rebuild_target(stripe, shard), |rebuild| Ok(rebuild.target)) {
            Err(cause) => obstacle = Some(cause),
            Ok(target) => {
                let host = view.state.nodes.get(&target).map(|info| &info.host);
                scheduler.holders.0.retain(|other| Some(&other.info.host) != host);
                let in_place = target == holder;
                steps.push(RepairStep {
                    target,
                    replaces: (!in_place).then_some(holder),
                    in_place,
                    running: running.is_some(),
                    problem: None,
                });
            }
        }
    }
    (steps, obstacle)
}
