//! Checks that deleting a replica or a shard never costs an acknowledged needle its redundancy, and that an automatic run
//! reaches its intended shape with no command but those that the masters ask for. Also counts the jobs that did
//! so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::{CODED_LABEL, MoveReason, ShardId};
use hay_master::MasterCore;
use hay_master::state::{Job, MemberRole, State, Transfer};

use super::World;
use super::clients::Client;
use super::compare::{healthy_needle_count, names};
use super::machine::Machine;
use super::shards::{self, Stripes, has_whole_stripe, shard_files, shard_id};

/// Interval at which the disks are checked for deleted replicas.
const DISK_CHECK_EVERY: Duration = Duration::from_millis(200);
/// Time limit for the masters to finish all repairs and moves once the faults have ended. A server that is
/// suspected for the fourth time receives no copy for 240 s, and each server starts one catch-up every 10 s.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(300);
/// The cluster has converged once nothing has been left to do for this long.
const CONVERGED_AFTER: Duration = Duration::from_secs(2);

/// Watches the disks and the masters' state from the simulation loop.
#[derive(Default)]
pub struct Watcher {
    next_disk_check: Duration,
    /// The volumes that had a file on each server's disk at the last check.
    files: Vec<BTreeSet<VolumeId>>,
    /// The shards that were on any disk then.
    shards: BTreeSet<ShardId>,
    stripes: Stripes,
    has_found_loss: bool,
    /// The highest map version seen.
    version: u64,
    copies: BTreeMap<VolumeId, (Transfer, MoveReason)>,
    repairs: BTreeSet<(VolumeId, NodeId)>,
    /// Each volume's replica count when it last had exactly that many members.
    replicas: BTreeMap<VolumeId, u8>,
    /// The finished jobs of each kind, and the deleted replicas that had acknowledged needles.
    pub counts: BTreeMap<&'static str, usize>,
}

fn volume_files(machine: &Machine) -> BTreeSet<VolumeId> {
    let image = machine.disk.image();
    let names =
        image.paths().filter_map(|path| path.to_str()?.strip_prefix("/volumes/")?.strip_suffix(".vol"));
    names.filter_map(|name| name.parse().ok()).map(VolumeId).collect()
}

impl Watcher {
    pub fn step(&mut self, world: &World, now: Duration) {
        for master in world.masters.iter().filter_map(|machine| machine.master.lock().clone()) {
            let state = master.state();
            let state = state.read();
            if state.version > self.version && world.layout.is_automatic {
                self.version = state.version;
                self.count_jobs(&state);
            }
            // The start of a rebuild does not raise the version.
            if state.version == self.version && master.is_leader() {
                self.stripes.count_changes(&state, |kind| *self.counts.entry(kind).or_default() += 1);
            }
        }
        if now >= self.next_disk_check {
            self.next_disk_check = now + DISK_CHECK_EVERY;
            let before =
                std::mem::replace(&mut self.files, world.servers.iter().map(|s| volume_files(s)).collect());
            let deleted = before.iter().zip(&self.files).flat_map(|(before, now)| before.difference(now));
            let mut deleted: BTreeSet<_> = deleted.copied().collect();
            if world.layout.scheme.is_some() {
                let names = world.servers.iter().flat_map(|server| shard_files(server));
                let before =
                    std::mem::replace(&mut self.shards, names.filter_map(|name| shard_id(&name)).collect());
                deleted.extend(before.difference(&self.shards).map(|shard| shard.volume));
            }
            for volume in deleted {
                self.check_remaining_replicas(world, volume);
            }
        }
    }

    fn check_remaining_replicas(&mut self, world: &World, volume: VolumeId) {
        let mut needles = world.history.acknowledged();
        needles.retain(|needle| needle.volume == volume);
        *self.counts.entry("deleted_replicas").or_default() += usize::from(!needles.is_empty());
        // An index counts as a replica only together with its shards.
        let has_shards = has_whole_stripe(world, &self.shards, volume);
        let holders = world.servers.iter().enumerate().filter(|(n, _)| {
            self.files[*n].contains(&volume) && (has_shards || world.layout.tier(*n) != CODED_LABEL)
        });
        // A file that cannot be listed now, because its server is down, is assumed to be complete.
        let listings: Vec<_> = holders
            .map(|(_, machine)| machine.server.lock().as_ref().and_then(|server| names(server, volume)))
            .collect();
        let required = world.layout.replicas_min() - usize::from(world.wiped.lock().is_some());
        for needle in needles {
            // A stub has a length of its own.
            let name = (needle.key, needle.cookie, 0)..=(needle.key, needle.cookie, u32::MAX);
            let left = listings
                .iter()
                .filter(|names| names.as_ref().is_none_or(|names| names.range(name.clone()).next().is_some()))
                .count();
            if left < required && !std::mem::replace(&mut self.has_found_loss, true) {
                world.history.violation(format_args!(
                    "a replica was deleted although only {left} others, not {required}, have {needle:?}"
                ));
            }
        }
    }

    fn count_jobs(&mut self, state: &State) {
        let mut count = |kind| *self.counts.entry(kind).or_default() += 1;
        let is_replica = |id: &VolumeId, node: NodeId| {
            let mut members = state.volumes.get(id).into_iter().flat_map(|volume| &volume.members);
            members.any(|member| member.node == node && member.role == MemberRole::Replica)
        };
        for (_, (_, reason)) in self.copies.iter().filter(|(id, (copy, _))| is_replica(id, copy.target)) {
            count(match reason {
                MoveReason::Drain => "drain_moves",
                MoveReason::Placement => "placement_moves",
                MoveReason::Balance if state.maintenance.balancing => "manual_balance_moves",
                MoveReason::Balance => "automatic_balance_moves",
                MoveReason::Operator => "manual_tier_moves",
                _ => "automatic_tier_moves",
            });
        }
        for _ in self.repairs.iter().filter(|(id, target)| is_replica(id, *target)) {
            count("automatic_repairs");
        }
        for (id, volume) in &state.volumes {
            let wanted = state.full_replicas(*id, volume);
            if state.peers(volume).len() == usize::from(wanted)
                && let Some(before) = self.replicas.insert(*id, wanted).filter(|before| *before != wanted)
            {
                count(if before < wanted { "replicas_raised" } else { "replicas_lowered" });
            }
        }
        let copies =
            state.moves.jobs.iter().filter_map(|(id, job)| Some((*id, (job.transfer?, job.goal.reason))));
        self.copies = copies.collect();
        // Copies that only raise the replica count are counted above.
        let repairs = state.jobs.values().filter_map(|job| match job {
            Job::Backfill { volume, target, .. } if !state.maintenance.raised.contains(volume) => {
                Some((*volume, *target))
            }
            Job::Backfill { .. } | Job::Seal { .. } => None,
        });
        self.repairs = repairs.collect();
    }
}

fn leader(world: &World) -> Option<Arc<MasterCore>> {
    world.masters.iter().filter_map(|machine| machine.master.lock().clone()).find(|master| master.is_leader())
}

/// Describes something that the masters have yet to do.
fn unfinished_work(world: &World) -> Option<String> {
    let Some(leader) = leader(world) else { return Some("no leader".to_owned()) };
    let (moves, state) = (leader.job_list(false).map(|list| list.jobs).unwrap_or_default(), leader.state());
    let stale_files = leader.status().warnings.into_iter().find(|text| text.contains("stale replica files"));
    let state = state.read();
    let wiped = *world.wiped.lock();
    if !state.jobs.is_empty() || !state.moves.jobs.is_empty() || !state.moves.releases.is_empty() {
        return Some(format!("jobs {:?}, moves {moves:?}", state.jobs));
    }
    for (id, volume) in state.volumes.iter().filter(|(_, volume)| volume.state != VolumeState::Creating) {
        let counts: Vec<_> =
            volume.members.iter().map(|member| healthy_needle_count(world, member.node, *id)).collect();
        // Replicas that are all marked incomplete have no other from which to learn that they are not.
        let is_beyond_repair =
            counts.iter().all(Option::is_none) && !wiped.is_some_and(|node| volume.has_member(node));
        if counts.len() != usize::from(volume.class.replicas) || counts.contains(&None) && !is_beyond_repair {
            return Some(format!(
                "volume {id} is {volume:?}, and its healthy replicas have {counts:?} needles"
            ));
        }
        if volume.members.iter().any(|member| state.maintenance.draining.contains(&member.node)) {
            return Some(format!("volume {id} is on a drained server: {volume:?}"));
        }
    }
    if let Some(node) = wiped.filter(|node| state.nodes.contains_key(node)) {
        return Some(format!("the lost server {node} is still registered"));
    }
    shards::unfinished_work(world, &state)
        .or(stale_files)
        .or_else(|| state.maintenance.balancing.then(|| "balancing has not ended".to_owned()))
}

/// The volume and server of the command `hay volume repair VOLUME --lost-server SERVER`, if the status asks for it.
fn requested_loss(world: &World) -> Option<(VolumeId, String)> {
    let problem = leader(world)?.repair_progress().problem?;
    problem.split('`').find_map(|command| {
        let (volume, server) = command.strip_prefix("hay volume repair ")?.split_once(" --lost-server ")?;
        Some((VolumeId(volume.parse().ok()?), server.to_owned()))
    })
}

/// Gives up the lost disk's replica if the status asks for that. The masters may ask only if no other replica is
/// known to be complete, so that the lost one may have held the only instance of a needle.
async fn follow_request(world: &World, client: &Client) {
    let Some((id, server)) = requested_loss(world) else { return };
    // An operator would restore any other server instead.
    if world.wiped.lock().is_none_or(|node| node.to_string() != server) {
        return;
    }
    let volume = leader(world).and_then(|leader| leader.state().read().volumes.get(&id).cloned());
    let Some(volume) = volume else { return };
    if volume.replicas().any(|node| healthy_needle_count(world, node, id).is_some()) {
        return;
    }
    let result = client.master.repair_without(id, &server, false).await.map(drop);
    world.history.repairs.fetch_add(usize::from(result.is_ok()), Ordering::Relaxed);
    world.trace.record(format_args!("checker: volume {id} gives up its lost member: {result:?}"));
}

/// Waits until every volume has exactly its number of healthy replicas, drained servers are empty, a
/// lost server is forgotten, no stale file is left, and balancing has ended.
pub async fn check_convergence(world: &World, client: &Client) {
    let (started, mut last_busy) = (world.time.now(), world.time.now());
    while world.time.now() - last_busy < CONVERGED_AFTER {
        if let Some(work) = unfinished_work(world) {
            last_busy = world.time.now();
            if last_busy - started > CONVERGE_TIMEOUT {
                return world.history.violation(format_args!("the cluster did not repair itself: {work}"));
            }
            follow_request(world, client).await;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}
