//! Tests of mixed volumes: two volumes with the same id. The simulated servers track their needles and copy
//! those of their sources.

use hay_common::limits::VOLUME_BYTES_MAX;

use super::adoption::{by_id, copy, world_with_new_masters};
use super::*;
use crate::plan::{Irreparable, MixedScan, Repair, cancel_repair, catch_up, mixed, plan_member_loss, repair};

const VOLUME: VolumeId = VolumeId(1);
const SERVERS: u8 = 4;

type Needles = BTreeSet<u64>;

fn number(node: NodeId) -> u8 {
    (0..SERVERS).find(|n| id(*n) == node).unwrap()
}

fn holding(needles: &Needles) -> VolumeReport {
    let names_digest = needles.iter().fold(7, |sum: u64, needle| sum.wrapping_mul(31).wrapping_add(*needle));
    VolumeReport {
        needles: needles.len() as u64,
        names_digest: Some(names_digest),
        ..copy(VOLUME.0, 1, VolumeState::Sealed)
    }
}

struct Sim {
    world: World,
    held: BTreeMap<u8, Needles>,
    stopped: BTreeSet<u8>,
    /// A server, and a needle that only it holds and that is corrupt there.
    corrupt: Option<(u8, u64)>,
}

impl Sim {
    /// New masters configured for two replicas. Servers 0 and 1 hold different volumes with the same id; the
    /// others are empty.
    fn new(first: Needles, second: Needles) -> Self {
        let volumes = vec![vec![holding(&first)], vec![holding(&second)], vec![], vec![]];
        let mut world = world_with_new_masters(2, volumes);
        world.paused = (0..SERVERS).collect();
        let held = BTreeMap::from([(0, first), (1, second)]);
        let mut sim = Self { world, held, stopped: BTreeSet::new(), corrupt: None };
        for adoption in adoptions(&sim.world.view()).adopted {
            assert_eq!(sim.world.state.apply(adoption.command), Outcome::Done);
        }
        sim.settle();
        sim
    }

    fn is_mixed(&self) -> bool {
        self.world.state.mixed.contains(&VOLUME)
    }

    fn members(&self) -> BTreeSet<u8> {
        self.world.state.volumes[&VOLUME].members.iter().map(|member| number(member.node)).collect()
    }

    /// The needles that are readable once all members are back.
    fn readable_needles(&self) -> Needles {
        let of_members = self.members().into_iter().filter_map(|n| self.held.get(&n));
        of_members.flatten().copied().collect()
    }

    /// Makes server `n` execute its queued commands.
    fn execute_commands(&mut self, n: u8) {
        while let Ok(server_command) = self.world.servers.get_mut(&n).unwrap().commands.try_recv() {
            let sources = match &server_command {
                ServerCommand::Fill { sources, .. } => sources.iter().map(|peer| number(peer.node)).collect(),
                _ => Vec::new(),
            };
            let copied: Needles = sources.iter().flat_map(|from| self.held[from].clone()).collect();
            let volumes = &mut self.world.servers.get_mut(&n).unwrap().volumes;
            match server_command {
                ServerCommand::Create { volume, epoch, class, .. } => {
                    volumes.insert(volume, fresh(volume, epoch, class));
                }
                ServerCommand::Seal { volume, epoch } => {
                    let known = volumes.get_mut(&volume).unwrap();
                    (known.epoch, known.state) = (epoch, VolumeState::Sealed);
                }
                ServerCommand::Confirm(confirmed) => {
                    for entry in confirmed {
                        let is_replica = entry.role == Some(crate::state::MemberRole::Replica);
                        match volumes.get_mut(&entry.volume) {
                            Some(known) if is_replica && entry.state == VolumeState::Sealed => {
                                (known.epoch, known.state) = (entry.epoch, entry.state);
                            }
                            Some(known) if entry.dropped && known.needles == 0 => {
                                drop(volumes.remove(&entry.volume))
                            }
                            _ => {}
                        }
                    }
                }
                // A target that cannot reach all of its sources retries later.
                ServerCommand::Fill { .. } if sources.iter().any(|from| self.stopped.contains(from)) => {}
                ServerCommand::Fill { epoch, .. } => {
                    let held = self.held.entry(n).or_default();
                    held.extend(copied);
                    let corrupt = self.corrupt.filter(|(at, _)| *at == n || sources.contains(at));
                    if let Some((at, needle)) = corrupt {
                        held.remove(&needle);
                        // Its own file is rebuilt without the corrupt needle.
                        self.corrupt = self.corrupt.filter(|_| at != n);
                    }
                    let incomplete = corrupt.is_some();
                    volumes.insert(VOLUME, VolumeReport { epoch, incomplete, ..holding(held) });
                }
                ServerCommand::FullReport
                | ServerCommand::Acknowledge { .. }
                | ServerCommand::Release { .. }
                | ServerCommand::Purge { .. } => {}
            }
        }
    }

    /// Advances the time until absent servers count as dead and the others have executed their commands.
    fn settle(&mut self) {
        for _ in 0..(HEARTBEAT_TIMEOUT.as_secs() + 10) {
            self.world.now += Duration::from_secs(1);
            for n in (0..SERVERS).filter(|n| !self.stopped.contains(n)).collect::<Vec<_>>() {
                self.execute_commands(n);
                self.world.report(n);
            }
            self.world.step();
        }
    }

    fn stop_server(&mut self, n: u8) {
        self.stopped.insert(n);
        self.settle();
    }

    fn restart_server(&mut self, n: u8) {
        if self.stopped.remove(&n) {
            let volumes = self.world.servers[&n].volumes.clone();
            self.world.connect(n, volumes);
            let held: Vec<VolumeId> = self.world.servers[&n].volumes.keys().copied().collect();
            let sent = confirm(&self.world.view(), id(n), held);
            let now = self.world.now;
            self.world.live.send(id(n), ServerCommand::Confirm(sent), now);
            self.settle();
        }
    }

    fn run_plan(&mut self, plan: Result<Repair, Irreparable>) {
        if let Ok(plan) = plan {
            self.world.execute(VOLUME, plan);
            self.settle();
        }
    }

    /// Runs the leader's automatic reconciliation once.
    fn reconcile(&mut self) {
        let MixedScan { matching, due_for_catch_up, .. } = mixed(&self.world.view(), VolumeId(0), 99);
        if !matching.is_empty() {
            assert_eq!(self.world.state.apply(Command::ClearMixed(matching)), Outcome::Done);
        }
        for (volume, _) in due_for_catch_up {
            self.run_plan(catch_up(&self.world.view(), volume));
        }
    }

    /// Brings all servers back and lets automatic reconciliation finish.
    fn heal(&mut self) {
        (0..SERVERS).for_each(|n| self.restart_server(n));
        for _ in 0..10 {
            self.reconcile();
        }
    }
}

#[test]
fn members_of_mixed_volume_are_never_replaced() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    assert!(sim.is_mixed() && sim.members() == BTreeSet::from([0, 1]));
    sim.stop_server(1);
    assert!(sim.world.survey().under_replicated_first.contains(&VOLUME));
    let plan = repair(&sim.world.view(), VOLUME).unwrap();
    assert!(plan.all_incomplete && plan.complete == 0 && plan.steps[0].replaces.is_none(), "{plan:?}");
    sim.run_plan(Ok(plan));
    assert!(
        sim.members().len() == 3 && sim.members().contains(&1),
        "a replica is added and none is replaced"
    );
    sim.reconcile();
    assert!(sim.is_mixed(), "the present replicas match, but one is absent");
    // The state machine also rejects a replacement that was planned earlier.
    let epoch = sim.world.state.volumes[&VOLUME].epoch;
    let command = Command::Fill { volume: VOLUME, epoch, target: id(3), replaces: Some(id(1)) };
    assert!(matches!(sim.world.state.apply(command), Outcome::Refused(_)));

    sim.heal();
    assert!(!sim.is_mixed());
    let all = Needles::from([1, 2, 3, 4, 5]);
    assert!(sim.members().iter().all(|n| sim.held[n] == all), "{:?}", sim.held);
    // It is now an ordinary volume, with three replicas and a target of two.
    let gone: Vec<u8> = sim.members().into_iter().take(2).collect();
    gone.iter().for_each(|n| sim.stop_server(*n));
    sim.run_plan(repair(&sim.world.view(), VOLUME));
    assert!(gone.iter().any(|n| !sim.members().contains(n)), "a lost member was replaced");
    assert_eq!(sim.readable_needles(), all);
}

#[test]
fn dead_catch_up_target_does_not_block_repair() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    let plan = catch_up(&sim.world.view(), VOLUME).unwrap();
    assert_eq!(plan.steps.first().map(|step| step.target), Some(id(1)));
    sim.world.execute(VOLUME, plan);
    sim.stop_server(1);
    sim.run_plan(repair(&sim.world.view(), VOLUME));
    assert!(sim.members().len() == 3 && sim.members().contains(&1), "{:?}", sim.members());
    assert_eq!(sim.readable_needles(), Needles::from([1, 2, 3, 4, 5]));
    sim.heal();
    assert!(!sim.is_mixed() && sim.members().iter().all(|n| sim.held[n].len() == 5), "{:?}", sim.held);
}

#[test]
fn lost_file_of_mixed_volume_is_not_recreated() {
    let mut sim = Sim::new(Needles::from([1, 2]), Needles::from([3]));
    // With as many servers as replicas, a lost replica of an ordinary volume would be rebuilt in place.
    (2..SERVERS).for_each(|n| sim.stop_server(n));
    let file = sim.world.servers.get_mut(&1).unwrap().volumes.remove(&VOLUME).unwrap();
    sim.settle();
    assert_eq!(repair(&sim.world.view(), VOLUME), Err(Irreparable::NoTarget));
    sim.reconcile();
    assert!(sim.is_mixed());
    sim.world.servers.get_mut(&1).unwrap().volumes.insert(VOLUME, file);
    sim.heal();
    assert_eq!((sim.is_mixed(), sim.held[&0].len()), (false, 3));
}

#[test]
fn operator_can_abandon_lost_member() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    let request = |sim: &Sim, server: &str| plan_member_loss(&sim.world.view(), VOLUME, server);
    assert_eq!(request(&sim, "server-1"), Err(Irreparable::ReplicaAvailable));
    assert_eq!(request(&sim, "server-3"), Ok(None), "the server is not a member");
    assert_eq!(request(&sim, "server-33"), Err(Irreparable::UnknownServer));
    sim.stop_server(1);
    let (command, cancelled) = request(&sim, "server-1").unwrap().unwrap();
    assert!(cancelled.target == id(1) && cancelled.reason.contains("up to 2 needles"), "{cancelled:?}");
    assert_eq!(request(&sim, &id(1).to_string()).unwrap().unwrap().0, command, "by its id, too");
    assert_eq!(sim.world.state.apply(command.clone()), Outcome::Done);
    assert!(matches!(sim.world.state.apply(command), Outcome::Refused(_)), "a repeat has no effect");
    sim.settle();
    sim.reconcile();
    assert!(!sim.is_mixed() && sim.members() == BTreeSet::from([0]), "a single replica is not mixed");
    sim.run_plan(repair(&sim.world.view(), VOLUME));
    assert_eq!(sim.members().len(), 2);
    // The last replica is never abandoned.
    let mut sim = Sim::new(Needles::from([1]), Needles::from([2]));
    [0, 1].into_iter().for_each(|n| sim.stop_server(n));
    assert_eq!(request(&sim, "server-1"), Err(Irreparable::NoSource));
}

#[test]
fn live_member_is_abandoned_only_if_it_needs_rebuild() {
    type Change = fn(&mut VolumeReport);
    let cases: [(Change, bool); 4] = [
        (|copy| copy.incomplete = true, false),
        (|copy| copy.filling = true, false),
        (|copy| copy.damaged = 1, true),
        (|copy| copy.read_only_reason = Some("a sync failed".to_owned()), true),
    ];
    for (number, (change, is_removable)) in cases.into_iter().enumerate() {
        let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
        sim.world.change(1, VOLUME, change);
        let planned = plan_member_loss(&sim.world.view(), VOLUME, "server-1");
        assert_eq!(planned.is_ok_and(|lost| lost.is_some()), is_removable, "case {number}");
    }
}

/// The lost server was wiped and is back at its old address with a new id.
#[test]
fn repeated_abandon_spares_replacement_at_same_address() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    [1, 2].into_iter().for_each(|n| sim.stop_server(n));
    assert_eq!(sim.world.state.apply(Command::Register { node: id(3), info: info(1) }), Outcome::Done);
    let request = |sim: &Sim| plan_member_loss(&sim.world.view(), VOLUME, "server-1");
    let (command, lost) = request(&sim).unwrap().unwrap();
    assert_eq!(lost.target, id(1));
    assert_eq!(sim.world.state.apply(command), Outcome::Done);
    let plan = repair(&sim.world.view(), VOLUME).unwrap();
    sim.world.execute(VOLUME, plan);
    assert_eq!(
        (sim.members(), request(&sim)),
        (BTreeSet::from([0, 3]), Ok(None)),
        "the fill has not started yet"
    );
    sim.settle();
    assert_eq!(request(&sim), Err(Irreparable::ReplicaAvailable));
}

#[test]
fn incomplete_replica_catches_up_unless_file_is_full() {
    // Volumes are sealed when nearly full, so this is the common case.
    for (size_bytes, target) in [(VOLUME_BYTES_MAX / 100 * 96, 1), (VOLUME_BYTES_MAX - 1, 0)] {
        let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
        sim.world.change(1, VOLUME, |copy| (copy.incomplete, copy.size_bytes) = (true, size_bytes));
        let plan = catch_up(&sim.world.view(), VOLUME).unwrap();
        assert_eq!(plan.steps.first().map(|step| step.target), Some(id(target)), "{size_bytes} bytes");
    }
}

/// Each replica may need space for all of the other's data, even if both have the same size.
#[test]
fn mixed_catch_up_needs_space_for_both_volumes() {
    let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    (0..2).for_each(|n| sim.world.change(n, VOLUME, |copy| copy.size_bytes = 10 * GIB));
    for (room, steps) in [(10 * GIB - 1, 0), (10 * GIB, 1)] {
        sim.world.set_spare_space(id(1), room);
        assert_eq!(catch_up(&sim.world.view(), VOLUME).unwrap().steps.len(), steps, "{room} bytes");
    }
}

/// As long as the damaged replica exists, any replica that copies from it is incomplete.
#[test]
fn corrupt_mixed_replica_is_always_rebuilt() {
    for has_others in [true, false] {
        let mut sim = Sim::new(Needles::from([1, 2, 3]), Needles::from([4, 5, 6]));
        (2..SERVERS).filter(|_| !has_others).for_each(|n| sim.stop_server(n));
        sim.corrupt = Some((1, 6));
        sim.world.change(1, VOLUME, |copy| copy.damaged = 1);
        for _ in 0..5 {
            sim.reconcile();
            sim.run_plan(repair(&sim.world.view(), VOLUME));
        }
        assert!(!sim.is_mixed(), "other servers: {has_others}, {:?}", sim.held);
        let all = Needles::from([1, 2, 3, 4, 5]);
        assert!(sim.members().iter().all(|n| sim.held[n] == all), "{:?}", sim.held);
        assert_eq!(sim.members().len(), if has_others { 3 } else { 2 });
    }
}

#[test]
fn identical_adopted_replicas_are_not_mixed() {
    let same = Needles::from([1, 2]);
    let sim = Sim::new(same.clone(), same);
    assert!(!sim.is_mixed() && sim.members().len() == 2);
}

/// The target would otherwise hold both volumes and report itself complete.
#[test]
fn server_with_conflicting_data_is_not_a_target() {
    let mut sim = Sim::new(Needles::from([1]), Needles::from([1]));
    // The only possible targets hold a different volume with the same id.
    for n in 2..SERVERS {
        let other = Needles::from([7, 8]);
        sim.held.insert(n, other.clone());
        let volumes = by_id([holding(&other)]);
        sim.world.servers.get_mut(&n).unwrap().volumes.extend(volumes);
    }
    sim.stop_server(1);
    assert_eq!(repair(&sim.world.view(), VOLUME), Err(Irreparable::ConflictingData));
    let merged = merges(&sim.world.view());
    assert_eq!(sim.world.state.apply(merged.adopted[0].command.clone()), Outcome::Done);
    sim.heal();
    assert!(!sim.is_mixed() && sim.held.values().all(|held| held.len() == 3), "{:?}", sim.held);
}

/// For example, a replica that was replaced while its server was absent.
#[test]
fn matching_stale_replica_can_be_a_target() {
    let same = Needles::from([1, 2]);
    let mut sim = Sim::new(same.clone(), same.clone());
    let left = by_id([holding(&same)]);
    sim.world.servers.get_mut(&2).unwrap().volumes.extend(left);
    sim.held.insert(2, same);
    [3, 1].into_iter().for_each(|n| sim.stop_server(n));
    sim.run_plan(repair(&sim.world.view(), VOLUME));
    assert_eq!(sim.members(), BTreeSet::from([0, 2]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// No sequence of repairs and server outages loses a needle that any server contributed.
    #[test]
    fn repairs_lose_no_needle_of_mixed_volume(
        events in prop::collection::vec((0u8..5, 0..SERVERS), 0..16),
    ) {
        let all: Needles = (1..=6).collect();
        let mut sim = Sim::new((1..=4).collect(), (4..=6).collect());
        for (what, n) in events {
            match what {
                0 => sim.stop_server(n),
                1 => sim.restart_server(n),
                2 => sim.run_plan(repair(&sim.world.view(), VOLUME)),
                3 => sim.run_plan(cancel_repair(&sim.world.view(), VOLUME)),
                _ => sim.reconcile(),
            }
            prop_assert_eq!(&sim.readable_needles(), &all, "after event {} of server {}: {:?}", what, n, sim.held);
        }
        sim.heal();
        prop_assert!(!sim.is_mixed(), "{:?}", sim.world.state.volumes[&VOLUME]);
        prop_assert!(sim.members().iter().all(|n| sim.held[n] == all), "{:?}", sim.held);
    }
}
