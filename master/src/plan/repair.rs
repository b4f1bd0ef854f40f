//! Plans repairs, which restore a sealed volume's replica count. A *fill* is the job in which one target
//! server copies the needles that it is missing.
//!
//! A replica that may hold the last copy of a needle is never dropped. A member is replaced only by a
//! complete replica. While every available replica may be incomplete, replicas are added or repaired in
//! place, but none is replaced.
//!
//! In a mixed volume, every replica may be incomplete regardless of its report. Each may also hold needles
//! that no other has, even if its server is absent or has lost the file.
//!
//! A new replica is planned only on a server with space for all of it above the reserve. The server makes the
//! final check.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{FILL_FAILURES_MAX, REPLICAS_MAX};
use hay_common::model::VolumeState;

use super::View;
use super::compare::uneven;
use super::copies::{Copy, Worth, copies, is_completing};
use super::growth::{shares, usable};
use super::mixed::{is_quiet, least};
use crate::live::VolumeReport;
use crate::state::{Job, Volume};

/// One fill in a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairStep {
    /// The server that copies the needles.
    pub target: NodeId,
    /// The member that it replaces.
    pub replaces: Option<NodeId>,
    /// Whether the target is already a member, whose replica catches up or is rebuilt.
    pub in_place: bool,
    /// Whether the fill is already in progress.
    pub running: bool,
    /// What has prevented it from finishing so far.
    pub problem: Option<String>,
}

/// A fill that is cancelled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cancelled {
    /// The fill's target.
    pub target: NodeId,
    /// Human-readable reason.
    pub reason: String,
    /// Whether the target remains a member, because it was one before the fill.
    pub stays: bool,
}

/// A repair plan.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Repair {
    /// Fills to cancel first.
    pub cancel: Vec<Cancelled>,
    /// Fills to start or continue.
    pub steps: Vec<RepairStep>,
    /// Current number of complete replicas.
    pub whole: usize,
    /// Target number of replicas.
    pub wanted: usize,
    /// Whether every available replica may be missing needles.
    pub unsure: bool,
}

/// Why a volume cannot be repaired now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Irreparable {
    /// There is no such volume.
    #[error("there is no such volume")]
    Unknown,
    /// Some members have not created it yet.
    #[error("the volume is still being made; nothing was written to it")]
    NotOpened,
    /// It is still writable, or its seal is incomplete.
    #[error(
        "the volume is not sealed; it is sealed by itself when one of its servers fails, or one of its copies may lack needles"
    )]
    NotSealed,
    /// No replica is available to copy from.
    #[error("no server that holds the volume is there: bring one back first")]
    NoSource,
    /// No server can take a new replica.
    #[error("no volume server has room for another copy of the volume above its free-space reserve")]
    NoTarget,
    /// The servers that could take a replica hold other data under the same id.
    #[error(
        "the volume servers that have room for another copy keep other files under this number, which may be another volume: make both one first (`hay cluster adopt-volumes --merge`)"
    )]
    LeftOver,
    /// The server declared lost is reporting a usable replica.
    #[error(
        "that volume server answers, and its copy can be read: the others get from it what they lack, and it need not be given up"
    )]
    Needed,
    /// No server has this id or address.
    #[error(
        "no volume server has the id or the address that is said to be lost, or not any more: see `hay cluster status`"
    )]
    NoServer,
    /// A member may be alive but has not sent a full report yet.
    #[error("one of its volume servers has not said yet what it has: ask again in ten seconds")]
    Unheard,
    /// Several members have this address.
    #[error(
        "several volume servers of the volume have that address: name the lost one by its id, see `hay volume show`"
    )]
    Several,
}

/// Plans the steps that restore a volume's replica count.
///
/// # Errors
/// See [`Irreparable`].
pub fn repair(view: &View<'_>, id: VolumeId) -> Result<Repair, Irreparable> {
    let mut planner = Planner::new(view, id)?;
    // Wait for every live member, including fill targets. Its replica may be complete or nearly so, and would
    // be replaced if it were treated as lost.
    if planner.volume.members.iter().any(|member| is_quiet(view, member.node)) {
        return Err(Irreparable::Unheard);
    }
    if !planner.copies.iter().any(Copy::is_there) {
        return Err(Irreparable::NoSource);
    }
    planner.go_on();
    planner.complete();
    planner.add();
    planner.even_out();
    let is_idle = planner.plan.steps.is_empty() && planner.plan.cancel.is_empty();
    let counted = planner.copies.iter().filter(|copy| copy.counts()).count();
    if !is_idle || counted >= planner.plan.wanted {
        return Ok(planner.plan);
    }
    let is_left_over = view.state.nodes.keys().any(|node| planner.has_something_else(*node));
    Err(if is_left_over { Irreparable::LeftOver } else { Irreparable::NoTarget })
}

/// Plans the cancellation of a running repair at an operator's request.
///
/// # Errors
/// See [`Irreparable`].
pub fn give_up(view: &View<'_>, id: VolumeId) -> Result<Repair, Irreparable> {
    let mut planner = Planner::new(view, id)?;
    planner.give_up();
    Ok(planner.plan)
}

/// Plans only catch-up repairs between replicas that hold different needles. A server gets one fill at a
/// time, and only if it has enough free space.
///
/// # Errors
/// See [`Irreparable`].
pub fn even_out(view: &View<'_>, id: VolumeId) -> Result<Repair, Irreparable> {
    let mut planner = Planner::new(view, id)?;
    planner.even_out();
    let mut plan = std::mem::take(&mut planner.plan);
    plan.steps.retain(|step| planner.has_time_and_room(step.target));
    Ok(plan)
}

struct Planner<'a> {
    view: &'a View<'a>,
    id: VolumeId,
    volume: &'a Volume,
    copies: Vec<Copy>,
    is_mixed: bool,
    plan: Repair,
}

impl<'a> Planner<'a> {
    fn new(view: &'a View<'a>, id: VolumeId) -> Result<Self, Irreparable> {
        let volume = view.state.volumes.get(&id).ok_or(Irreparable::Unknown)?;
        match volume.state {
            VolumeState::Creating => return Err(Irreparable::NotOpened),
            VolumeState::Writable if copies(view, id, volume).iter().any(Copy::is_there) => {
                return Err(Irreparable::NotSealed);
            }
            VolumeState::Writable => return Err(Irreparable::NoSource),
            VolumeState::Sealed => {}
        }
        let copies = copies(view, id, volume);
        let is_mixed = view.state.mixed.contains(&id);
        let whole = copies.iter().filter(|copy| copy.worth == Worth::Whole).count();
        let plan = Repair {
            wanted: usize::from(volume.class.replicas),
            whole: if is_mixed { 0 } else { whole },
            unsure: is_mixed || !copies.iter().any(Copy::knows_all),
            ..Repair::default()
        };
        Ok(Self { view, id, volume, copies, is_mixed, plan })
    }

    /// Whether every acknowledged needle is readable: from any one sound replica, or for a mixed volume from
    /// all replicas together.
    fn is_sound(&self) -> bool {
        match self.is_mixed {
            true => self.copies.iter().all(Copy::is_sound),
            false => self.copies.iter().any(Copy::is_sound),
        }
    }

    /// Cancels the running fills. An existing member keeps its replica. A new target may already hold the
    /// last copy of a needle, so its fill is cancelled only if a sound replica exists.
    fn give_up(&mut self) {
        for (target, replaces) in self.view.state.fills(self.id) {
            let stays = self.copies.iter().any(|copy| copy.node == target);
            if stays || self.is_sound() {
                let reason = "somebody has asked for that".to_owned();
                self.plan.cancel.push(Cancelled { target, reason, stays });
            } else {
                let problem = Some("it is not given up: it may hold what no other copy has".to_owned());
                self.plan.steps.push(RepairStep {
                    target,
                    replaces,
                    in_place: false,
                    running: true,
                    problem,
                });
            }
        }
    }

    /// Continues the running fills. A fill is cancelled if it has no source left, if it is stuck and another
    /// server can take over, or if an existing member lacks the space to finish. A target's partial copy is
    /// abandoned only if a sound replica exists.
    fn go_on(&mut self) {
        for (target, replaces) in self.view.state.fills(self.id).collect::<Vec<_>>() {
            let report = self.view.live.report(target, self.id, self.view.now);
            let is_away = !self.view.live.speaks(target, self.view.now);
            let problem = match is_away {
                true => Some("its server does not answer".to_owned()),
                false => report.and_then(|report| report.fill_problem.clone()),
            };
            let is_short = !is_away && self.is_stuck_for_room(target);
            let problem = problem.or_else(|| is_short.then(|| "its disk has no room for it".to_owned()));
            let fails = is_short || report.is_some_and(|report| report.fill_failures >= FILL_FAILURES_MAX);
            let own = self.copies.iter().find(|copy| copy.node == target).copied();
            let in_place = own.is_some();
            if own.is_some_and(|own| own.is_there() && !own.unfit && !self.has_another(target)) {
                let reason = "nobody is left to copy from".to_owned();
                self.plan.cancel.push(Cancelled { target, reason, stays: true });
                continue;
            }
            if self.is_mixed && own.is_some_and(|own| !own.is_there()) {
                // A member of a mixed volume is never replaced. Waiting for this fill would block new
                // replicas and catch-up among the others.
                let reason = match is_away {
                    true => "its server does not answer",
                    false => "its server has lost what it had of the volume",
                };
                self.plan.cancel.push(Cancelled { target, reason: reason.to_owned(), stays: true });
                continue;
            }
            let replaced = if in_place { Some(target) } else { replaces };
            let may_replace = !(self.is_mixed && in_place);
            let instead = match (is_away || fails) && self.is_sound() && may_replace {
                true => self.target(replaced),
                false => None,
            };
            if instead.is_none() && !(in_place && is_short) {
                self.plan.steps.push(RepairStep { target, replaces, in_place, running: true, problem });
                continue;
            }
            let reason = problem.unwrap_or_else(|| "it can't be filled".to_owned());
            self.plan.cancel.push(Cancelled { target, reason, stays: in_place });
            if let Some(other) = instead {
                self.step(other, replaced, false);
            }
        }
    }

    /// Repairs incomplete replicas in place. If no replica is sound, they are repaired one at a time, because
    /// a target cannot be a source. The smallest goes first, so that once it has caught up the other becomes
    /// the smallest. No replica can detect needles that all have lost.
    ///
    /// Mixed volumes are handled in `even_out`, after damaged replicas are rebuilt. A replica that copies
    /// from a damaged one can end up incomplete repeatedly, which would block the rebuild forever.
    fn complete(&mut self) {
        if self.is_mixed {
            return;
        }
        let lacking: Vec<Copy> =
            self.idle().filter(|copy| copy.worth == Worth::Lacking && !copy.unfit).collect();
        if self.is_sound() {
            lacking.into_iter().for_each(|copy| self.step(copy.node, None, true));
        } else if self.plan.steps.is_empty()
            && let Some(least) = lacking.iter().min_by_key(|copy| copy.needles)
            && self.has_another(least.node)
        {
            self.step(least.node, None, true);
        }
    }

    /// Adds replicas to replace lost or unusable ones. If no other server can take one, it is rebuilt on its
    /// own server, provided that the server is reporting. In a mixed volume, damaged replicas are always
    /// rebuilt eventually, however many others exist.
    fn add(&mut self) {
        let mut replaceable: Vec<Copy> = self.idle().filter(|copy| !copy.counts()).collect();
        replaceable.sort_by_key(Copy::must_be_rebuilt);
        let may_replace = !self.plan.unsure;
        for copy in replaceable {
            let enough = self.missing() == 0;
            // A damaged replica of a mixed volume must be rebuilt anyway. Otherwise it would never match the
            // others, and the volume would stay mixed.
            if enough && !(self.is_mixed && copy.unfit) {
                continue;
            }
            // The last replica is the source, so it is not replaced.
            let has_another = self.copies.iter().any(|other| other.node != copy.node);
            let replaces = (may_replace && has_another).then_some(copy.node);
            let target = if enough { None } else { self.target(replaces) };
            match target {
                Some(target) => self.step(target, replaces, false),
                None if copy.must_be_rebuilt()
                    // A new file would be mistaken for the lost one.
                    && !(self.is_mixed && copy.worth == Worth::Gone)
                    && self.room(copy.node, 0).is_some()
                    // Do not take a source away from other fills; this replica may be one.
                    && (self.is_sound() || self.plan.steps.is_empty()) =>
                {
                    self.step(copy.node, None, true);
                }
                None => {}
            }
        }
        while self.missing() > 0 {
            let Some(target) = self.target(None) else { return };
            self.step(target, None, false);
        }
    }

    /// Plans one catch-up step for replicas that report no loss but hold different needles. Repeated steps
    /// give every replica the union of all needles.
    fn even_out(&mut self) {
        let least = || match self.is_mixed {
            true => least(self.view, self.id, self.volume),
            false => uneven(self.view, self.id, self.volume).first().copied(),
        };
        if self.plan.steps.is_empty()
            && self.plan.cancel.is_empty()
            && let Some(least) = least()
        {
            self.step(least, None, true);
        }
    }

    fn step(&mut self, target: NodeId, replaces: Option<NodeId>, in_place: bool) {
        self.plan.steps.push(RepairStep { target, replaces, in_place, running: false, problem: None });
    }

    /// The replicas that no planned step or cancellation involves.
    fn idle(&self) -> impl Iterator<Item = Copy> {
        let steps = &self.plan.steps;
        let is_busy =
            |node: NodeId| steps.iter().any(|step| step.target == node || step.replaces == Some(node));
        let cancelled = |node| self.plan.cancel.iter().any(|cancelled| cancelled.target == node);
        self.copies.iter().copied().filter(move |copy| !is_busy(copy.node) && !cancelled(copy.node))
    }

    /// Whether another replica can serve as a source.
    fn has_another(&self, node: NodeId) -> bool {
        self.copies
            .iter()
            .any(|copy| copy.node != node && copy.is_there() && !is_completing(self.volume, copy.node))
    }

    /// Number of replicas that will still be missing after the planned steps.
    fn missing(&self) -> usize {
        let steps = &self.plan.steps;
        let leaves = |copy: &Copy| steps.iter().any(|step| step.replaces == Some(copy.node));
        let stay = self.copies.iter().filter(|copy| copy.counts() && !leaves(copy));
        let counts = |node: NodeId| self.copies.iter().any(|copy| copy.node == node && copy.counts());
        // In a mixed volume, a fill may have to stay although its target is absent. Do not count it, so that
        // another replica is added.
        let is_away = |node: NodeId| self.is_mixed && !self.view.live.speaks(node, self.view.now);
        let coming = steps.iter().filter(|step| !(step.running && is_away(step.target)));
        let coming = coming.filter(|step| !step.in_place || !counts(step.target));
        self.plan.wanted.saturating_sub(stay.count() + coming.count())
    }

    /// The free space that a server would have left after storing the whole volume, of which it already has
    /// `held` bytes. Excludes the reserve and the headroom for writers. `None` if the volume does not fit.
    fn room(&self, node: NodeId, held: u64) -> Option<u64> {
        let lacking = self.view.size(self.id, self.volume).saturating_sub(held);
        let known = self.view.live.node(node)?;
        known.free_bytes.checked_sub(self.view.room_bytes(known).saturating_add(lacking))
    }

    /// Whether a member has no running fill and has space for the data that it is missing.
    fn has_time_and_room(&self, node: NodeId) -> bool {
        let is_its_own = |job: &Job| matches!(job, Job::Fill { target, .. } if *target == node);
        let report = self.view.live.report(node, self.id, self.view.now);
        // In a mixed volume the overlap between replicas is unknown. Two of equal size may share nothing.
        let held = |report: &VolumeReport| if self.is_mixed { 0 } else { report.size_bytes };
        !self.view.state.jobs.values().any(is_its_own)
            && report.is_some_and(|report| self.room(node, held(report)).is_some())
    }

    /// Whether a fill's target is making no progress and is short of space. A failed rebuild has already
    /// deleted its partial file.
    fn is_stuck_for_room(&self, target: NodeId) -> bool {
        let report = self.view.live.report(target, self.id, self.view.now);
        let grows = report.filter(|report| !report.is_unfit());
        report.is_none_or(|report| report.fill_failures > 0)
            && self.room(target, grows.map_or(0, |report| report.size_bytes)).is_none()
    }

    /// Whether a non-member holds what may be a different volume with the same id. A fill would silently
    /// merge the two on that server, and the other replicas would be incomplete without being marked. A
    /// replica that matches a member's is merely stale, and does not count.
    fn has_something_else(&self, node: NodeId) -> bool {
        let is_member = self.volume.members.iter().any(|member| member.node == node);
        let report = |node: NodeId| self.view.live.report(node, self.id, self.view.now);
        let held = |node: NodeId| report(node).and_then(|report| Some((report.names?, report.needles)));
        let is_known =
            |own: (u64, u64)| self.volume.members.iter().any(|member| held(member.node) == Some(own));
        !self.view.state.passed_over.is_empty()
            && !is_member
            && report(node).is_some_and(|report| report.needles > 0)
            && !held(node).is_some_and(is_known)
    }

    /// Chooses a non-member for a new replica, preferring a different zone and rack from the remaining
    /// members.
    fn target(&self, replaces: Option<NodeId>) -> Option<NodeId> {
        let Self { view, volume, plan, .. } = self;
        let new = plan.steps.iter().filter(|step| !step.in_place && !step.running).count();
        if volume.members.len() + new >= REPLICAS_MAX {
            return None;
        }
        let stay = volume.members.iter().map(|m| m.node).filter(|node| Some(*node) != replaces);
        let stay: Vec<_> = stay.chain(plan.steps.iter().map(|step| step.target)).collect();
        let infos = stay.iter().filter_map(|node| view.state.nodes.get(node));
        let is_new = |node: &NodeId| {
            !volume.members.iter().any(|m| m.node == *node)
                && !plan.steps.iter().any(|step| step.target == *node)
                && !self.has_something_else(*node)
                && !stay.iter().any(|other| view.live.share_process(*other, *node))
        };
        let candidates = view.live.nodes().filter(|(node, _)| is_new(node) && usable(view, *node));
        let ranked = candidates.filter_map(|(node, _)| {
            let info = view.state.nodes.get(&node).filter(|info| info.tier == volume.class.tier)?;
            let room = self.room(node, 0)?.checked_sub(self.coming(node))?;
            Some((shares(info, infos.clone()), std::cmp::Reverse(room), node))
        });
        ranked.min().map(|(_, _, node)| node)
    }

    /// Bytes that fills of other volumes will still write to a server, which its free space does not reflect
    /// yet.
    fn coming(&self, node: NodeId) -> u64 {
        let others = self.view.state.jobs.values().filter_map(|job| match job {
            Job::Fill { volume, target, .. } if *target == node && *volume != self.id => Some(*volume),
            Job::Fill { .. } | Job::Seal { .. } => None,
        });
        let lacking = others.filter_map(|id| {
            let held = self.view.live.report(node, id, self.view.now).map_or(0, |report| report.size_bytes);
            Some(self.view.size(id, self.view.state.volumes.get(&id)?).saturating_sub(held))
        });
        lacking.sum()
    }
}
