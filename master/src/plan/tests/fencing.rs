//! Model test: no needle is lost when writers, servers and masters disagree about an epoch.
//!
//! The seeded model uses the masters' real planner and state. Simulated servers follow the replica rules:
//! persist the highest epoch, reject lower ones, accept nothing once sealed, and acknowledge only when every
//! replica has the needle. Requests are delayed or lost, replies are lost, and heartbeats are partitioned
//! independently of appends. Each rule can be broken deliberately, and the test must detect it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hay_common::random::{SeededRandom, SharedRandom};

use super::*;
use crate::state::Member;

/// The rule that is broken deliberately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BrokenRule {
    Nothing,
    /// An append is acknowledged once only the primary has it.
    AckedByPrimaryOnly,
    /// The map shows the seal before any member has persisted the epoch.
    PublishedBeforeSeal,
    /// Replicas accept lower epochs, even after a seal.
    LowerEpochAccepted,
    /// An empty volume is removed from the map before its members have fenced it.
    RemovedBeforeSeal,
}

#[derive(Clone, Default)]
struct Replica {
    epoch: Epoch,
    sealed: bool,
    needles: BTreeSet<u64>,
}

/// An append in flight. It reaches the members one at a time, and each delivery can fail.
struct InFlight {
    needle: u64,
    epoch: Epoch,
    remaining_members: VecDeque<NodeId>,
    failed: bool,
}

struct Model {
    random: SharedRandom,
    broken: BrokenRule,
    state: State,
    live: LiveState,
    policy: Policy,
    now: Duration,
    volume: VolumeId,
    members: Vec<Member>,
    replicas: BTreeMap<NodeId, Replica>,
    sessions: BTreeMap<NodeId, (u64, mpsc::Receiver<ServerCommand>)>,
    partitioned: BTreeSet<NodeId>,
    in_flight: Vec<InFlight>,
    /// The epoch in each writer's lease. Some writers never learn a newer one.
    leases: Vec<Epoch>,
    last_needle: u64,
    acknowledged: BTreeSet<u64>,
    /// The needles on each possible repair source when the map first showed the volume as sealed.
    source_needles_at_seal: Option<Vec<BTreeSet<u64>>>,
}

impl Model {
    fn new(seed: u64, broken: BrokenRule) -> Self {
        let random = SeededRandom::shared(seed);
        let replica_count = 2 + (random.u32() % 2) as u8;
        let world = World::new(replica_count, replica_count);
        let (volume, members) = {
            let (id, volume) = world.state.volumes.iter().next().unwrap();
            (*id, volume.members.clone())
        };
        let replica = Replica { epoch: Epoch(1), ..Replica::default() };
        let replicas = members.iter().map(|m| (m.node, replica.clone())).collect();
        let mut model = Self {
            random,
            broken,
            state: world.state,
            live: LiveState::default(),
            policy: world.policy,
            now: world.now,
            volume,
            members,
            replicas,
            sessions: BTreeMap::new(),
            partitioned: BTreeSet::new(),
            in_flight: Vec::new(),
            leases: vec![Epoch(1); 3],
            last_needle: 0,
            acknowledged: BTreeSet::new(),
            source_needles_at_seal: None,
        };
        model.live.reset(model.now);
        for node in model.replicas.keys().copied().collect::<Vec<_>>() {
            model.connect(node);
        }
        model
    }

    fn connect(&mut self, node: NodeId) {
        let (tx, commands) = mpsc::channel(1000);
        let session = self.live.connect(node, tx, self.now);
        self.sessions.insert(node, (session, commands));
        self.report(node, None);
    }

    fn report(&mut self, node: NodeId, failed: Option<NodeId>) {
        let (replica, session) = (&self.replicas[&node], self.sessions[&node].0);
        let state = if replica.sealed { VolumeState::Sealed } else { VolumeState::Writable };
        let report = VolumeReport {
            state,
            failed_replica: failed,
            read_only_reason: failed.map(|_| "a replica failed".to_owned()),
            needles: replica.needles.len() as u64,
            ..empty_report(self.volume, replica.epoch, SizeClass::Small)
        };
        let report = Report {
            shards: Default::default(),
            full: true,
            node,
            info: Node { address: "x".to_owned(), ..Node::default() },
            digest: volumes_digest([(self.volume, replica.epoch, state)]),
            volumes: vec![report],
            removed: Vec::new(),
            free_bytes: 0,
            reserve_bytes: 0,
            total_bytes: 0,
            sequence: 1,
            partial: false,
            instance: None,
            tiering: None,
            finished_cleanups: Vec::new(),
        };
        let _ = self.live.process_report(session, report, self.now);
    }

    fn pick(&self, from: usize, to: usize) -> usize {
        from + self.random.u32() as usize % (to - from)
    }

    /// Returns true with a probability of `tenths` in ten.
    fn chance(&self, tenths: usize) -> bool {
        self.pick(0, 10) < tenths
    }

    fn random_member(&self) -> NodeId {
        let at = self.pick(0, self.members.len());
        self.members[at].node
    }

    /// Offers an append to a replica and returns whether it was stored.
    fn try_store(&mut self, node: NodeId, needle: u64, epoch: Epoch) -> bool {
        let rule_broken = self.broken == BrokenRule::LowerEpochAccepted;
        let replica = self.replicas.get_mut(&node).unwrap();
        if !rule_broken && (replica.sealed || epoch < replica.epoch) {
            return false;
        }
        replica.epoch = replica.epoch.max(epoch);
        replica.needles.insert(needle);
        true
    }

    fn step(&mut self) {
        self.now += Duration::from_millis(self.pick(1, 1500) as u64);
        match self.pick(0, 100) {
            0..30 => self.begin_append(),
            30..60 => self.deliver_append(),
            60..75 => {
                let node = self.random_member();
                if !self.partitioned.contains(&node) {
                    let failed = self.chance(2).then(|| self.random_member());
                    self.report(node, failed.filter(|failed| *failed != node));
                }
            }
            75..85 => self.deliver_commands(),
            85..90 => {
                let node = self.random_member();
                if !self.partitioned.remove(&node) {
                    self.partitioned.insert(node);
                } else {
                    self.connect(node);
                }
            }
            90..93 => {
                // After a full disk or a failed sync, a replica seals itself without raising the epoch.
                let (node, seals) = (self.random_member(), self.chance(3));
                self.replicas.get_mut(&node).unwrap().sealed |= seals;
            }
            _ => {
                let writer = self.pick(0, self.leases.len());
                if let Some(volume) = self.state.volumes.get(&self.volume) {
                    self.leases[writer] = volume.epoch;
                }
            }
        }
        self.decide();
    }

    fn begin_append(&mut self) {
        let writer = self.pick(0, self.leases.len());
        let epoch = self.leases[writer];
        let primary = self.random_member();
        self.last_needle += 1;
        let needle = self.last_needle;
        if !self.try_store(primary, needle, epoch) {
            return;
        }
        if self.broken == BrokenRule::AckedByPrimaryOnly {
            self.acknowledge(needle);
        }
        let remaining_members = self.members.iter().map(|m| m.node).filter(|node| *node != primary).collect();
        self.in_flight.push(InFlight { needle, epoch, remaining_members, failed: false });
    }

    /// Tries to deliver one append in flight to its next member.
    fn deliver_append(&mut self) {
        if self.in_flight.is_empty() {
            return;
        }
        let at = self.pick(0, self.in_flight.len());
        let (needle, epoch, node) = {
            let flight = &mut self.in_flight[at];
            (flight.needle, flight.epoch, flight.remaining_members.pop_front().unwrap())
        };
        let delivery = self.pick(0, 10);
        // The request is lost (0), or it is stored and the reply is lost (1), or both arrive.
        let stored = delivery != 0 && self.try_store(node, needle, epoch);
        self.in_flight[at].failed |= !stored || delivery == 1;
        if self.in_flight[at].remaining_members.is_empty() {
            let flight = self.in_flight.swap_remove(at);
            if !flight.failed {
                self.acknowledge(needle);
            }
        }
    }

    fn acknowledge(&mut self, needle: u64) {
        self.acknowledged.insert(needle);
    }

    /// One server executes its queued commands and reports.
    fn deliver_commands(&mut self) {
        let node = self.random_member();
        if self.partitioned.contains(&node) {
            return;
        }
        while let Ok(server_command) = self.sessions.get_mut(&node).unwrap().1.try_recv() {
            let replica = self.replicas.get_mut(&node).unwrap();
            match server_command {
                ServerCommand::Seal { volume, epoch } if volume == self.volume => {
                    replica.epoch = replica.epoch.max(epoch);
                    replica.sealed = true;
                }
                ServerCommand::Confirm(confirmed) => {
                    let is_sealed = |c: &&crate::live::Confirmed| {
                        c.volume == self.volume && c.state == VolumeState::Sealed
                    };
                    if let Some(confirmed) = confirmed.iter().find(is_sealed) {
                        replica.epoch = replica.epoch.max(confirmed.epoch);
                        replica.sealed = true;
                    }
                }
                _ => {}
            }
        }
        self.report(node, None);
    }

    fn decide(&mut self) {
        let view =
            View { state: &self.state, live: &self.live, now: self.now, wall_ms: 0, policy: &self.policy };
        let plan = decide(&view);
        for (node, server_command) in plan.server_commands {
            self.live.send(node, server_command, self.now);
        }
        self.live.mark_confirmed(self.state.version);
        for command in plan.commands {
            if matches!(command, Command::Create(_)) {
                continue;
            }
            self.state.apply(command);
        }
        if self.broken == BrokenRule::PublishedBeforeSeal
            && let Some(epoch) = self.state.sealing(self.volume)
        {
            self.state.apply(Command::Sealed { volume: self.volume, epoch });
        }
        if self.broken == BrokenRule::RemovedBeforeSeal
            && self.replicas.keys().all(|node| {
                self.live.report(*node, self.volume, self.now).is_some_and(VolumeReport::is_empty)
            })
        {
            self.state.volumes.remove(&self.volume);
        }
        let Some(volume) = self.state.volumes.get(&self.volume) else { return };
        if self.source_needles_at_seal.is_none() && volume.state == VolumeState::Sealed {
            let has_sealed = |replica: &&Replica| replica.sealed && replica.epoch >= volume.epoch;
            let mut sources: Vec<&Replica> = self.replicas.values().filter(has_sealed).collect();
            if sources.is_empty() {
                sources.extend(self.replicas.values());
            }
            self.source_needles_at_seal =
                Some(sources.into_iter().map(|report| report.needles.clone()).collect());
        }
    }

    /// Checks the invariants and describes the first violation.
    fn check(&self) -> Result<(), String> {
        if let Some(needle) = self.acknowledged.first()
            && !self.state.volumes.contains_key(&self.volume)
        {
            return Err(format!("needle {needle} was acknowledged, but its volume was removed from the map"));
        }
        for needle in &self.acknowledged {
            for (node, replica) in &self.replicas {
                if !replica.needles.contains(needle) {
                    return Err(format!("needle {needle} was acknowledged and is not on {node}"));
                }
            }
        }
        for replica in self.source_needles_at_seal.iter().flatten() {
            if let Some(lost) = self.acknowledged.difference(replica).next() {
                return Err(format!("needle {lost} was acknowledged, and a repair would not have copied it"));
            }
        }
        Ok(())
    }
}

/// The first seed that violates an invariant, with the violation.
fn first_violation(broken: BrokenRule, seeds: u64) -> Option<(u64, String)> {
    let (mut sealed, mut removed, mut acknowledged) = (0, 0, 0);
    for seed in 0..seeds {
        let mut model = Model::new(seed, broken);
        for _ in 0..120 {
            model.step();
            if let Err(violation) = model.check() {
                return Some((seed, violation));
            }
        }
        sealed += u64::from(model.source_needles_at_seal.is_some());
        removed += u64::from(!model.state.volumes.contains_key(&model.volume));
        acknowledged += model.acknowledged.len();
    }
    assert!(removed > seeds / 1000, "{removed} removals");
    assert!(sealed > seeds / 4, "{sealed} seals");
    assert!(acknowledged > seeds as usize, "{acknowledged} needles");
    None
}

#[test]
fn epoch_disagreements_lose_no_needles() {
    // Removals are rare, so fewer seeds would not cover one.
    let seeds = hay_simulated_disk::seed_count(10_000).max(2_500);
    assert_eq!(first_violation(BrokenRule::Nothing, seeds), None);
}

#[test]
fn model_detects_each_broken_rule() {
    for broken in [
        BrokenRule::AckedByPrimaryOnly,
        BrokenRule::PublishedBeforeSeal,
        BrokenRule::LowerEpochAccepted,
        BrokenRule::RemovedBeforeSeal,
    ] {
        assert!(first_violation(broken, 500).is_some(), "{broken:?} was not detected");
    }
}
