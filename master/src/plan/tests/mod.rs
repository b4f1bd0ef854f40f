//! Tests of the planner, and the simulated cluster that they share.
//!
//! `World` is a simulated cluster with numbered servers; `settle` runs the planner until it has nothing left
//! to do.

mod adoption;
mod balance;
mod coding;
mod compare;
mod drain;
mod fencing;
mod garbage;
mod growth;
mod heal;
mod leftovers;
mod losses;
mod manual;
mod mixed;
mod moves;
mod reduced;
mod removal;
mod repairs;
mod replica_count;
mod scale;
mod spread;
mod survival;
mod tiers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{COMMAND_RESEND_INTERVAL, GIB, HEARTBEAT_DISCONNECT_GRACE, HEARTBEAT_TIMEOUT};
use hay_common::model::{SizeClass, VolumeState, volumes_digest};
use hay_common::tiers::{Cleanup, CleanupKind, ServerTiering, ShardId, ShardReport, TieringPolicy};
use proptest::prelude::*;
use tokio::sync::mpsc;

use super::*;
use crate::limits::NODE_FAILED_VOLUMES_MAX;
use crate::live::{LiveState, Report, ReportOutcome, ServerCommand, ShardChanges, VolumeReport};
use crate::state::{Command, Configuration, Node, Outcome, State, Volume};

/// A simulated cluster: a leader that executes its plans, servers that execute its commands, and a clock.
struct World {
    state: State,
    live: LiveState,
    policy: Policy,
    now: Duration,
    servers: BTreeMap<u8, Server>,
    /// Servers that do not execute commands.
    paused: BTreeSet<u8>,
    /// Whether a simulated replica reports at least one needle once it is sealed. This keeps the planner from
    /// dropping the volume as empty.
    sealed_replicas_report_data: bool,
    health: HealthTracker,
    /// The tier label and report of each server that supports moves.
    directories: BTreeMap<u8, (&'static str, ServerTiering)>,
    /// The hosts that servers report, if any.
    hosts: BTreeMap<u8, String>,
}

struct Server {
    session: u64,
    commands: mpsc::Receiver<ServerCommand>,
    volumes: BTreeMap<VolumeId, VolumeReport>,
    free_bytes: u64,
    reserve_bytes: u64,
    total_bytes: u64,
    finished_cleanups: Vec<Cleanup>,
    shards: BTreeMap<ShardId, ShardReport>,
}

/// The id of the simulated server with number `n`.
fn node_id(n: u8) -> NodeId {
    NodeId::from_random(u128::from(n) + 1)
}

fn node_info(n: u8) -> Node {
    Node { address: format!("server-{n}"), rack: format!("rack-{}", n / 2), ..Node::default() }
}

fn empty_report(volume: VolumeId, epoch: Epoch, class: SizeClass) -> VolumeReport {
    VolumeReport {
        id: volume,
        epoch,
        class,
        state: VolumeState::Writable,
        read_only_reason: None,
        size_bytes: 64,
        needles: 0,
        garbage_bytes: 0,
        backfilling: false,
        incomplete: false,
        backfill_problem: None,
        backfill_failures: 0,
        failed_replica: None,
        incarnation: None,
        opened_corrupt: false,
        damaged: 0,
        first_damaged: 0,
        scrubbed_ms: 0,
        names_digest: None,
        digest_since: Duration::ZERO,
        tiering: Default::default(),
    }
}

impl World {
    fn new(servers: u8, replicas: u8) -> Self {
        let mut world = Self {
            state: State::default(),
            live: LiveState::default(),
            policy: Policy::default(),
            now: Duration::from_secs(100),
            servers: BTreeMap::new(),
            paused: BTreeSet::new(),
            sealed_replicas_report_data: true,
            health: HealthTracker::default(),
            directories: BTreeMap::new(),
            hosts: BTreeMap::new(),
        };
        world.live.reset(world.now);
        world.state.apply(Command::Configure(Configuration { replicas }));
        for n in 0..servers {
            world.connect(n, BTreeMap::new());
        }
        world.settle();
        world
    }

    fn connect(&mut self, n: u8, volumes: BTreeMap<VolumeId, VolumeReport>) {
        self.state.apply(Command::Register { node: node_id(n), info: self.info(n) });
        let (tx, commands) = mpsc::channel(100);
        let session = self.live.connect(node_id(n), tx, self.now);
        // This server does not report its disk size.
        let (free_bytes, reserve_bytes, total_bytes) = (100 * GIB, GIB, 0);
        let server = Server {
            shards: BTreeMap::new(),
            session,
            commands,
            volumes,
            free_bytes,
            reserve_bytes,
            total_bytes,
            finished_cleanups: Vec::new(),
        };
        self.servers.insert(n, server);
        self.report(n);
    }

    fn info(&self, n: u8) -> Node {
        self.directories
            .get(&n)
            .map_or(node_info(n), |(tier, _)| Node { tier: (*tier).into(), ..node_info(n) })
    }

    /// Makes server `n` send a heartbeat that lists all of its volumes.
    fn report(&mut self, n: u8) {
        let server = &self.servers[&n];
        let volumes: Vec<VolumeReport> = server.volumes.values().cloned().collect();
        let report = Report {
            shards: ShardChanges { changed: server.shards.values().cloned().collect(), removed: Vec::new() },
            full: true,
            node: node_id(n),
            info: Node { host: self.hosts.get(&n).cloned().unwrap_or_default(), ..self.info(n) },
            digest: volumes_digest(volumes.iter().map(|v| (v.id, v.epoch, v.state))),
            volumes,
            removed: Vec::new(),
            free_bytes: server.free_bytes,
            reserve_bytes: server.reserve_bytes,
            total_bytes: server.total_bytes,
            sequence: 1,
            partial: false,
            instance: None,
            tiering: self.directories.get(&n).map(|(_, tiering)| tiering.clone()),
            finished_cleanups: server.finished_cleanups.clone(),
        };
        assert_eq!(self.live.process_report(server.session, report, self.now), ReportOutcome::Accepted);
    }

    fn view(&self) -> View<'_> {
        let wall_ms = self.now.as_millis() as u64;
        View { state: &self.state, live: &self.live, now: self.now, wall_ms, policy: &self.policy }
    }

    /// Computes and executes one plan. Returns whether the plan had any actions.
    fn step(&mut self) -> bool {
        let plan = decide(&self.view());
        let has_actions = plan != Plan::default();
        for (node, server_command) in plan.server_commands {
            self.live.send(node, server_command, self.now);
        }
        self.live.mark_confirmed(self.state.version);
        for command in plan.commands {
            let outcome = self.state.apply(command.clone());
            assert!(!matches!(outcome, Outcome::Refused(_)), "{command:?}: {outcome:?}");
            if let (Command::Create(volumes) | Command::CreateReduced(volumes), Outcome::Created(ids)) =
                (&command, &outcome)
            {
                ids.iter()
                    .zip(volumes)
                    .for_each(|(id, volume)| self.live.record_created(*id, volume, self.now));
            }
            if let Command::Backfilled { volume, target, .. }
            | Command::PartlyBackfilled { volume, target, .. } = command
            {
                self.live.mark_repaired(target, volume);
            }
        }
        for n in self.servers.keys().copied().filter(|n| !self.paused.contains(n)).collect::<Vec<_>>() {
            self.execute_commands(n);
        }
        has_actions
    }

    fn execute_commands(&mut self, n: u8) {
        let server = self.servers.get_mut(&n).unwrap();
        let mut executed = false;
        while let Ok(server_command) = server.commands.try_recv() {
            executed = true;
            match server_command {
                ServerCommand::Create { volume, epoch, class, .. } => {
                    server.volumes.insert(volume, empty_report(volume, epoch, class));
                }
                ServerCommand::Seal { volume, epoch } => {
                    let replica = server.volumes.get_mut(&volume).unwrap();
                    replica.epoch = epoch;
                    replica.state = VolumeState::Sealed;
                    replica.needles = replica.needles.max(u64::from(self.sealed_replicas_report_data));
                }
                ServerCommand::Confirm(confirmed) => {
                    // A server never deletes a non-empty volume, even if the master reports it as dropped.
                    let is_removable =
                        |v: &VolumeReport| confirmed.iter().any(|c| c.dropped && c.volume == v.id);
                    server.volumes.retain(|_, volume| volume.needles > 0 || !is_removable(volume));
                }
                ServerCommand::FullReport
                | ServerCommand::Shard(_)
                | ServerCommand::Acknowledge { .. }
                | ServerCommand::Scrub { .. } => {}
                ServerCommand::Release { volume, epoch, .. } => {
                    server.volumes.remove(&volume);
                    server.finished_cleanups.push(Cleanup { kind: CleanupKind::Release, volume, epoch });
                }
                ServerCommand::Purge { volume, epoch } => {
                    server.finished_cleanups.push(Cleanup { kind: CleanupKind::Purge, volume, epoch });
                }
                ServerCommand::Backfill { volume, epoch, class, .. } => {
                    let (state, needles) = (VolumeState::Sealed, u64::from(self.sealed_replicas_report_data));
                    let report = VolumeReport { state, needles, ..empty_report(volume, epoch, class) };
                    server.volumes.insert(volume, report);
                }
            }
        }
        if executed {
            self.report(n);
        }
    }

    /// Executes plans until the planner has nothing left to do.
    fn settle(&mut self) {
        for _ in 0..50 {
            if !self.step() {
                return;
            }
        }
        panic!("planning does not converge: {:?}", decide(&self.view()));
    }

    /// Updates the survey. Returns it with the number of volumes rechecked.
    fn update_survey(&mut self) -> (Survey, usize) {
        let (changed, mut health) = (self.live.take_changed_volumes(), std::mem::take(&mut self.health));
        let checked = health.update(&self.view(), changed, usize::MAX);
        let summary = survey(&self.view(), &health);
        self.health = health;
        (summary, checked)
    }

    fn survey(&mut self) -> Survey {
        let (summary, _) = self.update_survey();
        let mut full_scan = HealthTracker::default();
        full_scan.update(&self.view(), BTreeSet::new(), usize::MAX);
        assert_eq!(summary, survey(&self.view(), &full_scan), "the incremental survey matches a full scan");
        assert!(self.health.faulty_after(VolumeId(0)).eq(full_scan.faulty_after(VolumeId(0))));
        summary
    }

    /// Makes the servers report the scrubs that the removal of surplus replicas waits for.
    fn finish_scrubs(&mut self) {
        let wall_ms = self.view().wall_ms;
        while let Some(&(node, volume)) = plan_surplus(&self.view(), VolumeId(0)).scrubs.first() {
            let n = self.servers.keys().copied().find(|n| node_id(*n) == node).unwrap();
            self.change_report(n, volume, |report| report.scrubbed_ms = wall_ms);
        }
    }

    fn leased(&self, avoid: &[VolumeId]) -> Vec<VolumeId> {
        select(&self.view(), avoid, 0).into_iter().map(|leased| leased.volume).collect()
    }

    fn change_report(&mut self, n: u8, volume: VolumeId, change: impl FnOnce(&mut VolumeReport)) {
        change(self.servers.get_mut(&n).unwrap().volumes.get_mut(&volume).unwrap());
        self.report(n);
    }
}

#[test]
fn first_server_gets_volumes_of_each_class() {
    let mut world = World::new(1, 1);
    assert_eq!(world.state.volumes.len(), 4);
    let leased = select(&world.view(), &[], 0);
    assert!(covers_all_size_classes(&leased));
    assert_eq!(leased.len(), 4);
    assert_eq!(leased[0].replicas, ["server-0"]);
    assert_eq!(shortage(&world.view(), &leased), None);
    assert!(!world.step(), "nothing more to do");
    let no_servers = World::new(0, 1);
    assert_eq!(shortage(&no_servers.view(), &[]), Some(Shortage::NoServers));
}

#[test]
fn nearly_full_volume_gets_successor_and_full_one_is_sealed() {
    let mut world = World::new(1, 1);
    let volume = world.leased(&[])[0];
    let max = world.policy.volume_bytes_max;
    world.change_report(0, volume, |report| report.size_bytes = max / 100 * 86);
    world.settle();
    assert_eq!(world.state.volumes.len(), 5, "a successor is created in advance");
    assert!(world.leased(&[]).contains(&volume), "it is still written to");
    world.change_report(0, volume, |report| report.size_bytes = max / 100 * 96);
    assert!(!world.leased(&[]).contains(&volume));
    world.settle();
    let sealed = &world.state.volumes[&volume];
    assert_eq!((sealed.state, sealed.epoch), (VolumeState::Sealed, Epoch(2)));
    assert_eq!(world.servers[&0].volumes[&volume].epoch, Epoch(2), "fenced at the server first");
    assert_eq!(world.state.volumes.len(), 5);
}

#[test]
fn unwritable_volumes_are_replaced_up_to_limit() {
    let mut world = World::new(1, 1);
    for _ in 0..40 {
        let Some(volume) = world.leased(&[]).first().copied() else { break };
        world.change_report(0, volume, |report| report.read_only_reason = Some("a failed sync".to_owned()));
        assert!(!world.leased(&[]).contains(&volume));
        world.settle();
    }
    // Each failed volume is sealed for repair and replaced, until the server has too many failures.
    let failed = world.state.volumes.values().filter(|volume| volume.state == VolumeState::Sealed);
    assert_eq!(failed.count(), world.state.volumes.len());
    let others = SIZE_CLASSES.len() * world.policy.active_per_class - 1;
    assert_eq!(world.state.volumes.len(), NODE_FAILED_VOLUMES_MAX + others);
}

#[test]
fn unwritable_only_replica_is_sealed_and_repaired() {
    let mut world = World::new(2, 1);
    let volume = world.leased(&[])[0];
    let holder = world.state.volumes[&volume].members[0].node;
    let n = if holder == node_id(0) { 0 } else { 1 };
    world.change_report(n, volume, |report| {
        report.read_only_reason = Some("a sync failed".to_owned());
        report.needles = 7;
    });
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    assert_eq!(world.survey().first_under_replicated, [volume]);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.steps.len(), plan.steps[0].target, plan.steps[0].replaces), (1, node_id(1 - n), None));
    // While its only server is absent, a volume cannot be fenced, and it may still be healthy.
    let other = world.leased(&[])[0];
    let n = if world.state.volumes[&other].members[0].node == node_id(0) { 0 } else { 1 };
    world.paused.insert(n);
    world.now += HEARTBEAT_TIMEOUT;
    world.report(1 - n);
    world.settle();
    assert_eq!(world.state.volumes[&other].state, VolumeState::Writable);
}

#[test]
fn unreported_volume_is_not_leased() {
    let mut world = World::new(1, 1);
    let volume = world.leased(&[])[0];
    world.servers.get_mut(&0).unwrap().volumes.remove(&volume);
    world.report(0);
    assert!(!world.leased(&[]).contains(&volume));
    world.settle();
    assert_eq!(world.state.volumes.len(), 5);
    assert_eq!(
        world.state.volumes[&volume].state,
        VolumeState::Writable,
        "the volume is not sealed without a replica"
    );
}

#[test]
fn avoided_volumes_are_replaced_but_kept() {
    let mut world = World::new(1, 1);
    let all = world.leased(&[]);
    let now = world.now;
    all.iter().for_each(|volume| world.live.avoid(*volume, now));
    assert_eq!(world.leased(&all), []);
    world.settle();
    let replacements = world.leased(&all);
    assert_eq!(replacements.len(), 4);
    assert!(replacements.iter().all(|volume| !all.contains(volume)));
    assert!(all.iter().all(|volume| world.state.volumes.contains_key(volume)));
}

#[test]
fn full_disk_blocks_creation_and_reports_shortage() {
    let mut world = World::new(1, 1);
    world.servers.get_mut(&0).unwrap().free_bytes = GIB + crate::limits::LAST_RESORT_FREE_BYTES - 1;
    world.report(0);
    let all = world.leased(&[]);
    assert_eq!(all.len(), 4, "existing volumes stay leased; the server enforces its own reserve");
    let now = world.now;
    all.iter().for_each(|volume| world.live.avoid(*volume, now));
    assert!(!world.step());
    let short = shortage(&world.view(), &[]).unwrap();
    assert!(matches!(short, Shortage::NoSpace { with_space: 0, required: 1, .. }), "{short:?}");
    let message = crate::error::describe_shortage(&short);
    assert!(
        message.contains("1040 MiB are free, and 1024 MiB are reserved (--free-space-reserve)"),
        "{message}"
    );
}

#[test]
fn dead_server_is_excluded_and_commands_are_resent() {
    let mut world = World::new(2, 1);
    assert_eq!(world.leased(&[]).len(), 8);
    world.now += HEARTBEAT_TIMEOUT / 2;
    world.report(0);
    world.now += HEARTBEAT_TIMEOUT / 2;
    assert!(world.live.alive(node_id(0), world.now) && !world.live.alive(node_id(1), world.now));
    let leased = select(&world.view(), &[], 0);
    assert!(leased.iter().all(|leased| leased.replicas == ["server-0"]), "{leased:?}");
    assert!(covers_all_size_classes(&leased));
    assert!(!world.live.alive(node_id(9), world.now), "no heartbeat in this term");
    assert!(
        world.live.alive(node_id(9), Duration::from_secs(101)),
        "no server is dead before the first timeout"
    );

    // An ignored command is resent, but only after a delay.
    let mut world = World::new(1, 1);
    let volume = world.leased(&[])[0];
    let now = world.now;
    world.live.avoid(volume, now);
    let plan = decide(&world.view());
    plan.commands.into_iter().for_each(|command| drop(world.state.apply(command)));
    let first = decide(&world.view()).server_commands;
    assert_eq!(first.len(), 1);
    world.live.send(first[0].0, first[0].1.clone(), now);
    assert_eq!(decide(&world.view()).server_commands, []);
    world.now += COMMAND_RESEND_INTERVAL;
    assert_eq!(decide(&world.view()).server_commands, first);
}

#[test]
fn replicas_are_on_different_servers_and_racks() {
    let world = World::new(4, 2);
    assert_eq!(world.state.volumes.len(), 16);
    for volume in world.state.volumes.values() {
        let racks: BTreeSet<&str> =
            volume.members.iter().map(|m| world.state.nodes[&m.node].rack.as_str()).collect();
        assert_eq!(racks.len(), 2, "{volume:?}");
        assert_eq!(volume.state, VolumeState::Writable);
    }
    let single_server = World::new(1, 2);
    assert!(single_server.state.volumes.is_empty(), "too few servers");
}

#[test]
fn seal_waits_only_for_live_members() {
    let mut world = World::new(2, 2);
    let (volume, members) =
        world.state.volumes.iter().map(|(id, v)| (*id, v.members.clone())).next().unwrap();
    let server = |member: usize| if members[member].node == node_id(0) { 0 } else { 1 };
    // One replica has sealed itself; the other still accepts appends.
    world.change_report(server(0), volume, |report| report.state = VolumeState::Sealed);
    let plan = decide(&world.view());
    assert!(plan.commands.contains(&Command::Seal { volume, epoch: Epoch(1), fence: Epoch(1) }));
    plan.commands.into_iter().for_each(|command| drop(world.state.apply(command)));
    let plan = decide(&world.view());
    let sent: BTreeSet<NodeId> = plan
        .server_commands
        .iter()
        .filter(|(_, command)| *command == ServerCommand::Seal { volume, epoch: Epoch(2) })
        .map(|(n, _)| *n)
        .collect();
    assert_eq!(sent.len(), 2);
    world.change_report(server(0), volume, |report| report.epoch = Epoch(2));
    assert!(!decide(&world.view()).commands.contains(&Command::Sealed { volume, epoch: Epoch(2) }));
    // The other replica dies instead of answering.
    world.now += HEARTBEAT_TIMEOUT;
    world.report(server(0));
    assert!(decide(&world.view()).commands.contains(&Command::Sealed { volume, epoch: Epoch(2) }));
}

#[test]
fn seal_does_not_wait_for_failed_disk() {
    let mut world = World::new(3, 3);
    let volume = *world.state.volumes.keys().next().unwrap();
    // This server is alive but can no longer persist anything.
    world.paused.insert(2);
    world.change_report(2, volume, |report| report.read_only_reason = Some("a write failed".to_owned()));
    let plan = decide(&world.view());
    plan.commands.into_iter().for_each(|command| drop(world.state.apply(command)));
    assert_eq!(world.state.sealing(volume), Some(Epoch(2)));
    let sealed = Command::Sealed { volume, epoch: Epoch(2) };
    let seal = |world: &mut World, n| {
        world.change_report(n, volume, |report| {
            report.epoch = Epoch(2);
            report.state = VolumeState::Sealed;
        });
    };
    assert!(!decide(&world.view()).commands.contains(&sealed), "no member has persisted the seal");
    seal(&mut world, 0);
    assert!(!decide(&world.view()).commands.contains(&sealed), "the other healthy member is awaited");
    seal(&mut world, 1);
    assert!(decide(&world.view()).commands.contains(&sealed));
    // A replica that stopped because of another's failure can still seal, so the master waits for it.
    world.change_report(2, volume, |report| report.failed_replica = Some(node_id(1)));
    assert!(!decide(&world.view()).commands.contains(&sealed));
}

/// Splits a server's full report into `parts` and delivers the first `delivered` of them.
fn report_in_parts(world: &mut World, n: u8, parts: usize, delivered: usize) -> Vec<ReportOutcome> {
    let server = &world.servers[&n];
    let volumes: Vec<VolumeReport> = server.volumes.values().cloned().collect();
    let digest = volumes_digest(volumes.iter().map(|v| (v.id, v.epoch, v.state)));
    let (session, size) = (server.session, volumes.len().div_ceil(parts));
    let mut outcomes = Vec::new();
    for (at, part) in volumes.chunks(size).enumerate().take(delivered) {
        let report = Report {
            shards: Default::default(),
            full: at == 0,
            node: node_id(n),
            info: node_info(n),
            volumes: part.to_vec(),
            removed: Vec::new(),
            free_bytes: 100 * GIB,
            reserve_bytes: GIB,
            total_bytes: 200 * GIB,
            digest,
            sequence: 1,
            partial: at + 1 < parts,
            instance: None,
            tiering: None,
            finished_cleanups: Vec::new(),
        };
        outcomes.push(world.live.process_report(session, report, world.now));
    }
    outcomes
}

#[test]
fn partial_report_marks_no_volume_lost() {
    let mut world = World::new(2, 2);
    let reported = world.servers[&1].volumes.clone();
    for is_new in [false, true] {
        if is_new {
            let (tx, commands) = mpsc::channel(100);
            let session = world.live.connect(node_id(1), tx, world.now);
            let server = Server {
                shards: BTreeMap::new(),
                session,
                commands,
                volumes: reported.clone(),
                free_bytes: 100 * GIB,
                reserve_bytes: GIB,
                total_bytes: 0,
                finished_cleanups: Vec::new(),
            };
            world.servers.insert(1, server);
        }
        for delivered in 1..4 {
            let outcomes = report_in_parts(&mut world, 1, 4, delivered);
            assert_eq!(outcomes, vec![ReportOutcome::Accepted; delivered], "new stream: {is_new}");
            let seals = |c: &Command| matches!(c, Command::Seal { .. });
            assert!(!decide(&world.view()).commands.iter().any(seals), "new stream: {is_new}");
        }
        report_in_parts(&mut world, 1, 4, 4);
        assert!(world.live.is_reporting(node_id(1), world.now));
        assert_eq!(decide(&world.view()), Plan::default());
    }
    // A volume that is still unlisted after the last part counts as lost.
    let gone = *reported.keys().next().unwrap();
    world.servers.get_mut(&1).unwrap().volumes.remove(&gone);
    report_in_parts(&mut world, 1, 3, 3);
    let seal = Command::Seal { volume: gone, epoch: Epoch(1), fence: Epoch(1) };
    assert!(decide(&world.view()).commands.contains(&seal));
}

#[test]
fn leader_stall_marks_no_server_dead() {
    let mut world = World::new(2, 2);
    world.now += HEARTBEAT_TIMEOUT * 2;
    assert!(!world.live.alive(node_id(0), world.now));
    let now = world.now;
    world.live.restart_timeouts(now);
    world.report(0);
    assert!(world.live.alive(node_id(1), world.now), "its reports may still be queued");
    assert!(!decide(&world.view()).commands.iter().any(|c| matches!(c, Command::Seal { .. })));
    world.now += HEARTBEAT_TIMEOUT;
    world.report(0);
    assert!(decide(&world.view()).commands.iter().any(|c| matches!(c, Command::Seal { .. })));
}

proptest! {
    #[test]
    fn plans_converge_and_leases_stay_valid(
        events in prop::collection::vec((0u8..3, 0u8..8, 0usize..20), 0..30),
        replicas in 1u8..3,
    ) {
        let mut world = World::new(3, replicas);
        for (server, event, choice) in events {
            let reported: Vec<VolumeId> = world.servers[&server].volumes.keys().copied().collect();
            let Some(volume) = reported.get(choice % reported.len().max(1)).copied() else { continue };
            let max = world.policy.volume_bytes_max;
            match event {
                0 => world.change_report(server, volume, |r| r.size_bytes = max),
                1 => world.change_report(server, volume, |r| r.size_bytes = max / 100 * 90),
                2 => world.change_report(server, volume, |r| r.read_only_reason = Some("x".to_owned())),
                3 => world.change_report(server, volume, |r| r.state = VolumeState::Sealed),
                4 => {
                    let volumes = world.servers[&server].volumes.clone();
                    world.connect(server, volumes);
                }
                5 => {
                    world.servers.get_mut(&server).unwrap().volumes.remove(&volume);
                    world.report(server);
                }
                6 => world.change_report(server, volume, |r| r.garbage_bytes = max / 2),
                _ => {
                    let now = world.now;
                    world.live.avoid(volume, now);
                }
            }
            world.settle();
            world.survey();
            let avoid = world.leased(&[]).into_iter().take(1).collect::<Vec<_>>();
            for leased in select(&world.view(), &avoid, choice) {
                prop_assert!(!avoid.contains(&leased.volume));
                let volume = &world.state.volumes[&leased.volume];
                prop_assert_eq!((volume.epoch, volume.state), (leased.epoch, VolumeState::Writable));
                prop_assert_eq!(leased.replicas.len(), usize::from(replicas));
                for member in &volume.members {
                    let n = (0..3).find(|n| node_id(*n) == member.node).unwrap();
                    let report = &world.servers[&n].volumes[&leased.volume];
                    prop_assert!(report.state == VolumeState::Writable && report.read_only_reason.is_none());
                    prop_assert!(report.size_bytes < max / 100 * 95 + 100);
                }
            }
        }
    }
}
