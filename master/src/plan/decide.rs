//! The leader's planner: decides which commands to propose and which to send to volume servers.

use std::collections::BTreeMap;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_VOLUMES_MAX, PROPOSAL_COMMANDS_MAX};
use hay_common::model::VolumeState;
use hay_common::tiers::IndexSource;

use super::actions::Plan;
use super::facts::compare::still_needs_repair;
use super::facts::replicas::{has_sealed, is_repairing_in_place, reports, seal, sources};
use super::moves::{cleanup, progress};
use super::recovery::adopt::{empty_duplicates, may_assign_ids, skip_ids};
use super::recovery::leftovers::forget_replaced;
use super::recovery::salvage::salvage_source;
use super::redistribution::drain::due_to_close;
use super::view::{FillLevel, View};
use super::writes::garbage::due_for_seal;
use super::writes::growth::{growth, superseded};
use super::writes::last_resort::last_resort;
use super::writes::reduced::reduced_volumes;
use super::{confirm, shards};
use crate::limits::VOLUME_CREATE_TIMEOUT;
use crate::live::{ServerCommand, VolumeReport};
use crate::state::{Command, Job, MemberRole, Volume};

/// Computes the leader's next actions.
pub fn decide(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    plan.commands.extend(skip_ids(view));
    let mut due_for_seal = due_for_seal(view);
    due_for_seal.extend(due_to_close(view));
    for (id, volume) in view.state.open_volumes() {
        match volume.state {
            VolumeState::Creating => plan_creation(view, id, volume, &mut plan),
            VolumeState::Writable => plan_writable(view, id, volume, due_for_seal.contains(&id), &mut plan),
            VolumeState::Sealed => {}
        }
    }
    for job in view.state.jobs.values() {
        match job {
            Job::Seal { volume, epoch } => plan_seal(view, *volume, *epoch, &mut plan),
            Job::Backfill { volume, target, replaces } => {
                plan_backfill(view, *volume, *target, *replaces, &mut plan)
            }
        }
    }
    let obsolete: BTreeMap<VolumeId, &Volume> =
        superseded(view).into_iter().chain(empty_duplicates(view)).collect();
    for (id, volume) in obsolete.into_iter().filter(|(id, _)| !due_for_seal.contains(id)) {
        plan.commands.push(seal(view, id, volume));
    }
    progress::advance(view, &mut plan);
    cleanup::advance(view, &mut plan);
    crate::plan::repair::shards::advance(view, &mut plan);
    plan.commands.extend(remove_empty(view));
    plan.commands.extend(forget_replaced(view));
    for (node, mut confirmations) in confirm::changes(view) {
        while !confirmations.is_empty() {
            let rest = confirmations.split_off(confirmations.len().min(HEARTBEAT_VOLUMES_MAX));
            plan.server_commands
                .push((node, ServerCommand::Confirm(std::mem::replace(&mut confirmations, rest))));
        }
    }
    // Create nothing while a new id could collide with a volume that a server holds.
    if may_assign_ids(view) {
        plan.commands.extend(create_volumes(view));
    }
    plan
}

fn create_volumes(view: &View<'_>) -> Option<Command> {
    let full = [growth(view), last_resort(view)].concat();
    if !full.is_empty() {
        return Some(Command::Create(full));
    }
    let reduced = reduced_volumes(view);
    (!reduced.is_empty()).then_some(Command::CreateReduced(reduced))
}

/// Opens a new volume once every member has created it, and resends the command to those that have not.
/// Abandons it if a member is dead or fails to create it in time. That is safe because no writer knows the
/// volume yet, and a replacement is cheap.
fn plan_creation(view: &View<'_>, id: VolumeId, volume: &Volume, plan: &mut Plan) {
    let was_opened =
        |r: &VolumeReport| r.needles > 0 || r.epoch > volume.epoch || r.state == VolumeState::Sealed;
    if !view.state.skipped_ids.is_empty() && reports(view, id, volume).any(was_opened) {
        // Lost masters with a newer log already opened it, so it may hold data.
        plan.commands.push(Command::Opened { volume: id, epoch: volume.epoch });
        return;
    }
    if volume.members.iter().any(|member| cannot_create(view, id, member.node)) {
        plan.commands.push(Command::Abandon { volume: id, epoch: volume.epoch });
        return;
    }
    let mut all_created = true;
    for member in &volume.members {
        let report = view.live.report(member.node, id, view.now);
        if report.is_some_and(|r| r.epoch == volume.epoch && r.state == VolumeState::Writable) {
            continue;
        }
        all_created = false;
        if report.is_none() && view.live.is_command_due(member.node, id, volume.epoch, view.now) {
            let members = view.state.peers(volume);
            let class = volume.class.size;
            plan.server_commands.push((
                member.node,
                ServerCommand::Create { volume: id, epoch: volume.epoch, class, members },
            ));
        }
    }
    if all_created {
        plan.commands.push(Command::Opened { volume: id, epoch: volume.epoch });
    }
}

fn cannot_create(view: &View<'_>, id: VolumeId, node: NodeId) -> bool {
    let requested = view.live.create_requested_at(node, id);
    let is_late = requested.is_some_and(|at| view.now.saturating_sub(at) >= VOLUME_CREATE_TIMEOUT);
    view.live.report(node, id, view.now).is_none()
        && (!view.live.alive(node, view.now) || view.live.is_read_only(node) || is_late)
}

/// Seals a writable volume if it is full, is due for a seal, or was already sealed by a member. Also seals
/// it if a replica is lost or unwritable (even the only one), or if one of several replicas has lost data,
/// knowingly or not. Only sealed volumes can be compared and repaired.
fn plan_writable(view: &View<'_>, id: VolumeId, volume: &Volume, is_due_for_seal: bool, plan: &mut Plan) {
    if view.state.sealing(id).is_some() {
        return;
    }
    let is_already_sealed = reports(view, id, volume)
        .any(|report| report.state == VolumeState::Sealed || report.epoch > volume.epoch);
    let has_lost_data = volume.members.len() > 1
        && (reports(view, id, volume).any(|report| report.incomplete)
            || volume.members.iter().any(|member| view.is_rolled_back(member.node, id)));
    let is_full = is_due_for_seal || view.fill_level(id, volume) == FillLevel::Full;
    let must_move = view.state.moves.jobs.get(&id).is_some_and(|job| !job.paused)
        || volume.members.iter().any(|member| view.live.is_draining(member.node));
    if is_already_sealed
        || has_lost_data
        || is_full
        || must_move && reports(view, id, volume).next().is_some()
        || has_lost_replica(view, id, volume)
    {
        plan.commands.push(seal(view, id, volume));
    }
}

/// Removes sealed volumes that are empty. An append needs every member, and each has durably refused appends
/// since the seal, so nothing was acknowledged, even if leases remain. All members must report the volume
/// empty, because a disk can lose synced writes.
fn remove_empty(view: &View<'_>) -> impl Iterator<Item = Command> {
    let is_removable = |node: NodeId, id: VolumeId, volume: &Volume| {
        // A volume appears once per member, so consider only the primary's entry.
        volume.members.first().is_some_and(|member| member.node == node)
            && volume.state == VolumeState::Sealed
            && volume.members.iter().all(|member| member.role == MemberRole::Replica)
            && view.state.backfills(id).next().is_none()
            && view.is_empty(id, volume)
            && reports(view, id, volume).all(|report| has_sealed(report, volume.epoch))
    };
    let found = view.live.empty_replicas().filter_map(move |(node, id)| {
        let volume = view.state.volumes.get(&id).filter(|volume| is_removable(node, id, volume))?;
        Some(Command::Remove { volume: id, epoch: volume.epoch })
    });
    // The next plan handles the rest.
    found.take(PROPOSAL_COMMANDS_MAX)
}

fn has_lost_replica(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let report = |node| view.live.report(node, id, view.now);
    let is_lost = |node| match report(node) {
        Some(report) => report.read_only_reason.is_some(),
        None => !view.live.alive(node, view.now) || view.live.is_reporting(node, view.now),
    };
    // Without a survivor the volume can be neither fenced nor written to, and all members may still return.
    let has_survivor = volume.members.iter().any(|member| report(member.node).is_some());
    has_survivor && volume.members.iter().any(|member| is_lost(member.node))
}

/// Completes a seal once a member has persisted the higher epoch. An append needs every member, so exactly
/// one is required to fence the volume.
///
/// It also waits for the other live members, so that the map is not behind what they know. It does not wait
/// for a member that others could not reach, which learns of the seal on its return, or for one whose disk
/// has failed, which may never answer.
fn plan_seal(view: &View<'_>, id: VolumeId, epoch: Epoch, plan: &mut Plan) {
    let Some(volume) = view.state.volumes.get(&id) else { return };
    let (mut acknowledged, mut awaited) = (0, 0);
    for member in &volume.members {
        match view.live.report(member.node, id, view.now) {
            Some(report) if has_sealed(report, epoch) => acknowledged += 1,
            Some(report) => {
                let has_failed = report.read_only_reason.is_some() && report.failed_replica.is_none();
                awaited += usize::from(!has_failed && !view.live.is_suspected(member.node, view.now));
                if view.live.is_command_due(member.node, id, epoch, view.now) {
                    plan.server_commands.push((member.node, ServerCommand::Seal { volume: id, epoch }));
                }
            }
            // The member is dead or has lost the volume, so it cannot acknowledge appends either.
            None => {}
        }
    }
    if acknowledged > 0 && awaited == 0 {
        plan.commands.push(Command::Sealed { volume: id, epoch });
    }
}

/// Drives one repair. The command is resent until the target reports the volume sealed in the repair's epoch.
/// The target replaces another member only if its copy is complete.
fn plan_backfill(view: &View<'_>, id: VolumeId, target: NodeId, replaces: Option<NodeId>, plan: &mut Plan) {
    let Some(volume) = view.state.volumes.get(&id) else { return };
    let report = view.live.report(target, id, view.now);
    if let Some(report) = report.filter(|r| has_sealed(r, volume.epoch) && r.read_only_reason.is_none()) {
        let epoch = volume.epoch;
        plan.commands.push(match report.incomplete {
            false => Command::Backfilled { volume: id, epoch, target },
            true => Command::PartlyBackfilled { volume: id, epoch, target },
        });
        return;
    }
    let accept_loss = view.state.is_accepting_loss(id, target);
    let salvage = salvage_source(view, id, target);
    // The member of a revived volume starts without a file.
    let is_revived = view.state.is_being_revived(id, volume);
    if accept_loss
        && !is_revived
        && volume.replicas().any(|node| view.live.report(node, id, view.now).is_none())
    {
        // Only needles that no remaining member has were given up.
        return;
    }
    if is_repairing_in_place(volume, target)
        && !accept_loss
        && salvage.is_none()
        && report.is_some_and(|report| report.state == VolumeState::Sealed && report.is_healthy())
        && !still_needs_repair(view, id, volume, target)
    {
        // The target finished while another repair raised the epoch, so just send it the new epoch. The other
        // repair may be waiting for this replica, and there may be no other source.
        if view.live.is_command_due(target, id, volume.epoch, view.now) {
            plan.server_commands.push((target, ServerCommand::Seal { volume: id, epoch: volume.epoch }));
        }
        return;
    }
    let mixed = accept_loss || view.state.mixed.contains(&id);
    if mixed && !is_revived && is_repairing_in_place(volume, target) && report.is_none() {
        // A new file would be mistaken for the one that the target has lost or cannot open.
        return;
    }
    let sources = sources(view, id, volume, target);
    // A corrupt or unwritable replica is rebuilt, from its own readable needles if there is no other source.
    let can_rebuild_locally =
        accept_loss || salvage.is_some() || report.is_some_and(VolumeReport::needs_rebuild);
    let stripe = shards::index::fill_stripe(view, id, volume, target);
    if sources.is_empty() && !can_rebuild_locally && !matches!(stripe, Some((_, IndexSource::Restore)))
        || !view.live.is_command_due(target, id, volume.epoch, view.now)
    {
        return;
    }
    let members = volume.members.iter().filter(|member| Some(member.node) != replaces);
    let members = members.map(|member| view.state.peer(member.node)).collect();
    let (epoch, class, size_bytes) = (volume.epoch, volume.class.size, view.size(id, volume));
    let backfill = ServerCommand::Backfill {
        volume: id,
        epoch,
        class,
        sources,
        members,
        size_bytes,
        mixed,
        accept_loss,
        move_options: None,
        salvage: salvage.map(Box::new),
        stripe,
        bytes_per_s: view.policy.healing.bytes_per_s.unwrap_or(0),
    };
    plan.server_commands.push((target, backfill));
}
