//! Tests of automatic repair, and the model of volume servers that they share. A replica's needles are the set
//! bits of its digest, and needle 0 is the one that a damaged replica cannot read.

mod causes;
mod lost;
mod pacing;
mod salvage;
mod stale;

use super::*;
use crate::live::RepairSummary;
use crate::state::{Class, MemberRole, NewVolume, Peer};

const NEEDLES: u64 = 0b1111;
const NEEDLE_BYTES: u64 = 1 << 20;
/// Small enough that a pass over a few volumes takes several steps.
const STEP_WORK: usize = 16;
const MINUTE: u64 = 60;

/// A cluster whose leader repairs volumes automatically, and creates none.
struct Site {
    world: World,
    stopped: BTreeSet<u8>,
    /// Servers that ignore commands to copy.
    stalled: BTreeSet<u8>,
    /// The volume and target of every repair started.
    started: Vec<(VolumeId, NodeId)>,
    summary: RepairSummary,
}

fn set_needles(report: &mut VolumeReport, needles: u64) {
    report.names_digest = Some(needles);
    report.needles = needles.count_ones().into();
    report.size_bytes = report.needles * NEEDLE_BYTES;
}

pub(super) fn sealed_report(id: VolumeId, epoch: Epoch, needles: u64) -> VolumeReport {
    let mut report = VolumeReport { state: VolumeState::Sealed, ..empty_report(id, epoch, SizeClass::Small) };
    set_needles(&mut report, needles);
    report
}

/// Adds a sealed volume to the map, and returns the report of its replicas.
fn add_sealed(state: &mut State, nodes: Vec<NodeId>) -> VolumeReport {
    let (tier, collection) = (String::new(), String::new());
    let class = Class { size: SizeClass::Small, replicas: nodes.len() as u8, tier: tier.into(), collection };
    state.apply(Command::Create(vec![NewVolume { class, nodes }]));
    let volume = VolumeId(state.last_volume);
    for command in [
        Command::Opened { volume, epoch: Epoch(1) },
        Command::Seal { volume, epoch: Epoch(1), fence: Epoch(1) },
        Command::Sealed { volume, epoch: Epoch(2) },
    ] {
        assert_eq!(state.apply(command), Outcome::Done);
    }
    sealed_report(volume, Epoch(2), NEEDLES)
}

impl World {
    /// Runs one pass as the leader does. Returns it with the volume and target of each repair that it started.
    fn heal(&mut self) -> (HealPass, Vec<(VolumeId, NodeId)>) {
        self.update_survey();
        let (mut pass, mut started) = (HealPass::default(), Vec::new());
        while !pass.is_finished {
            for healing in pass.step(&self.view(), &self.health, STEP_WORK) {
                started.extend(self.commit_healing(healing));
            }
        }
        (pass, started)
    }

    pub(super) fn commit_healing(&mut self, healing: Healing) -> Vec<(VolumeId, NodeId)> {
        let Healing { volume, plan, fingerprint, .. } = healing;
        for (node, is_superseded) in superseded_members(&self.view(), volume, &plan) {
            self.live.repairs.set_superseded(volume, node, is_superseded);
        }
        let steps = self.execute(volume, plan).steps;
        let started: Vec<_> =
            steps.iter().filter(|step| !step.running).map(|step| (volume, step.target)).collect();
        if !started.is_empty() {
            self.live.repairs.record_start(volume, fingerprint, self.now);
        }
        started
    }
}

impl Site {
    /// Servers `2n` and `2n + 1` share a rack.
    fn new(servers: u8) -> Self {
        let mut world = World::new(0, 2);
        (0..servers).for_each(|n| world.connect(n, BTreeMap::new()));
        let (stopped, stalled) = Default::default();
        Self { world, stopped, stalled, started: Vec::new(), summary: RepairSummary::default() }
    }

    fn add_volume(&mut self, servers: &[u8]) -> VolumeId {
        let report = add_sealed(&mut self.world.state, servers.iter().copied().map(node_id).collect());
        for n in servers {
            self.world.servers.get_mut(n).unwrap().volumes.insert(report.id, report.clone());
            self.world.report(*n);
        }
        report.id
    }

    fn change(&mut self, n: u8, id: VolumeId, change: impl FnOnce(&mut VolumeReport)) {
        self.world.change_report(n, id, change);
    }

    fn apply(&mut self, command: Command) {
        assert_eq!(self.world.state.apply(command), Outcome::Done);
    }

    fn restart(&mut self, n: u8) {
        self.stopped.remove(&n);
        self.world.connect(n, self.world.servers[&n].volumes.clone());
    }

    fn change_leader(&mut self) {
        self.world.live.reset(self.world.now);
        self.world.health = HealthTracker::default();
        self.running().into_iter().for_each(|n| self.restart(n));
    }

    fn running(&self) -> Vec<u8> {
        self.world.servers.keys().copied().filter(|n| !self.stopped.contains(n)).collect()
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.world.now += Duration::from_secs(1);
            self.running().into_iter().for_each(|n| self.world.report(n));
            let (pass, started) = self.world.heal();
            self.summary = pass.summary(&self.world.view());
            self.started.extend(started);
            let StaleScan { commands, server_commands, .. } = scan_stale(&self.world.view(), None);
            commands.into_iter().for_each(|command| self.apply(command));
            for (node, command) in server_commands {
                self.world.live.send(node, command, self.world.now);
            }
            self.world.finish_scrubs();
            plan_surplus(&self.world.view(), VolumeId(0))
                .commands
                .into_iter()
                .for_each(|command| self.apply(command));
            self.execute_plan();
        }
    }

    fn execute_plan(&mut self) {
        let plan = decide(&self.world.view());
        self.world.live.mark_confirmed(self.world.state.version);
        for command in plan.commands.into_iter().filter(|command| !matches!(command, Command::Create(_))) {
            if let Command::Backfilled { volume, target, .. }
            | Command::PartlyBackfilled { volume, target, .. } = command
            {
                self.world.live.mark_repaired(target, volume);
            }
            self.apply(command);
        }
        for (node, command) in plan.server_commands {
            self.world.live.send(node, command, self.world.now);
        }
        for n in self.running() {
            while let Ok(command) = self.world.servers.get_mut(&n).unwrap().commands.try_recv() {
                self.execute(n, command);
            }
            let volumes = self.world.servers.get_mut(&n).unwrap().volumes.values_mut();
            // Stands in for confirmations.
            for report in volumes.filter(|report| !report.backfilling) {
                let volume = self.world.state.volumes.get(&report.id);
                let is_replica = |volume: &&Volume| {
                    volume.members.iter().any(|m| m.node == node_id(n) && m.role == MemberRole::Replica)
                };
                report.epoch = volume.filter(is_replica).map_or(report.epoch, |volume| volume.epoch);
            }
        }
    }

    fn execute(&mut self, n: u8, command: ServerCommand) {
        match command {
            ServerCommand::Backfill { volume, epoch, sources, .. } if !self.stalled.contains(&n) => {
                self.fill(n, volume, epoch, &sources);
            }
            ServerCommand::Release { volume, epoch, .. } => {
                let server = self.world.servers.get_mut(&n).unwrap();
                server.volumes.retain(|id, report| *id != volume || report.epoch >= epoch);
                server.finished_cleanups.push(Cleanup { kind: CleanupKind::Release, volume, epoch });
            }
            ServerCommand::Seal { volume, epoch } => {
                self.change(n, volume, |report| (report.epoch, report.state) = (epoch, VolumeState::Sealed));
            }
            _ => {}
        }
    }

    fn fill(&mut self, n: u8, id: VolumeId, epoch: Epoch, sources: &[Peer]) {
        let is_used = |m: &u8| *m == n || sources.iter().any(|source| source.node == node_id(*m));
        let servers = self.running().into_iter().filter(is_used);
        let replicas: Vec<_> = servers.filter_map(|m| self.world.servers[&m].volumes.get(&id)).collect();
        let union = |mask: fn(&VolumeReport) -> u64| {
            replicas.iter().fold(0, |all, report| all | report.names_digest.unwrap() & mask(report))
        };
        let (listed, readable) = (union(|_| u64::MAX), union(|report| !u64::from(report.damaged > 0)));
        let report = VolumeReport {
            incomplete: listed != readable || replicas.iter().all(|report| report.incomplete),
            backfill_problem: (listed != readable).then(|| "1 needle is unreadable".to_owned()),
            ..sealed_report(id, epoch, readable)
        };
        self.world.servers.get_mut(&n).unwrap().volumes.insert(id, report);
    }

    fn members(&self, id: VolumeId) -> Vec<u8> {
        let volume = &self.world.state.volumes[&id];
        self.world.servers.keys().copied().filter(|n| volume.has_member(node_id(*n))).collect()
    }

    fn needles(&self, n: u8, id: VolumeId) -> Option<u64> {
        self.world.servers[&n].volumes.get(&id)?.names_digest
    }

    #[track_caller]
    fn assert_healed(&mut self) {
        assert_eq!((self.world.survey().under_replicated, &self.summary), (0, &RepairSummary::default()));
    }

    #[track_caller]
    fn assert_problem(&self, words: &str) {
        assert!(self.summary.problem.as_ref().is_some_and(|text| text.contains(words)), "{:?}", self.summary);
    }
}

fn corrupt(report: &mut VolumeReport) {
    (report.damaged, report.first_damaged) = (1, 4096);
}

fn make_read_only(report: &mut VolumeReport) {
    report.read_only_reason = Some("a sync failed".to_owned());
}

fn tear(needles: u64) -> impl FnOnce(&mut VolumeReport) {
    move |report| {
        set_needles(report, needles);
        report.incomplete = true;
    }
}
