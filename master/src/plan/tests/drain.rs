//! Tests of drains. Servers `2n` and `2n + 1` share a rack.

use hay_common::tiers::MoveReason;

use super::*;
use crate::limits::MOVES_PER_SERVER;
use crate::state::{Class, MoveStep, NewVolume, TierLabel};

impl World {
    /// A cluster of single-directory servers that support moves, with a needle in every volume.
    pub(super) fn with_data(servers: u8, replicas: u8) -> Self {
        let mut world = Self::new(0, replicas);
        world.sealed_replicas_report_data = true;
        (0..servers).for_each(|n| world.add_movable_server(n));
        world.settle();
        for n in 0..servers {
            world.servers.get_mut(&n).unwrap().volumes.values_mut().for_each(|report| report.needles = 1);
            world.report(n);
        }
        world
    }

    pub(super) fn add_movable_server(&mut self, n: u8) {
        self.directories
            .insert(n, ("hot", ServerTiering { process: u128::from(n) + 1, ..ServerTiering::default() }));
        self.connect(n, BTreeMap::new());
    }

    pub(super) fn commit_command(&mut self, command: Command) {
        assert_eq!(self.state.apply(command.clone()), Outcome::Done, "{command:?}");
    }

    pub(super) fn start_drain(&mut self, n: u8) {
        self.commit_command(Command::SetDraining { node: node_id(n), draining: true });
    }

    fn begin_drain_moves(&mut self) {
        for (volume, goal) in plan_drain(&self.view(), usize::MAX) {
            assert_eq!(goal.reason, MoveReason::Drain);
            self.commit_command(Command::Move { volume, step: MoveStep::Begin(goal) });
        }
    }

    /// `run_moves` checks after each step that no volume has lost a replica.
    fn run_drain(&mut self) {
        for _ in 0..8 {
            self.run_moves();
            self.begin_drain_moves();
        }
    }

    fn rack_count(&self, volume: VolumeId) -> usize {
        self.servers_of(volume).into_iter().map(|n| n / 2).collect::<BTreeSet<_>>().len()
    }

    /// Executes plans until none is left, checking that writers always have a volume of each class.
    pub(super) fn settle_with_writers(&mut self) {
        for _ in 0..50 {
            assert!(covers_all_size_classes(&select(&self.view(), &[], 0)));
            if !self.step() {
                return;
            }
        }
        panic!("planning does not converge");
    }
}

#[test]
fn drain_empties_the_server_and_keeps_replicas_in_separate_racks() {
    let mut world = World::with_data(4, 2);
    let volumes: Vec<VolumeId> = world.state.volumes_on(node_id(0)).collect();
    assert_eq!(check_drain(&world.view(), &[node_id(0)]), Ok(()));
    world.start_drain(0);
    assert_eq!(plan_drain(&world.view(), usize::MAX), [], "nothing is sealed yet");
    world.settle_with_writers();
    assert_eq!(plan_drain(&world.view(), 1).len(), 1);
    world.begin_drain_moves();
    assert_eq!(
        (world.state.moves.jobs.len(), plan_drain(&world.view(), usize::MAX)),
        (MOVES_PER_SERVER, vec![])
    );
    world.run_drain();
    assert_eq!(
        (holdings(&world.view(), node_id(0)), drain_problem(&world.view(), node_id(0))),
        ((0, 0), None)
    );
    assert!(world.servers[&0].volumes.is_empty());
    assert!(volumes.iter().all(|volume| world.rack_count(*volume) == 2));
}

#[test]
fn open_volumes_stay_writable_until_writers_have_others() {
    let mut world = World::with_data(2, 2);
    world.start_drain(0);
    world.settle_with_writers();
    assert!(world.state.volumes.values().all(|volume| volume.state == VolumeState::Writable));
    assert!(drain_problem(&world.view(), node_id(0)).unwrap().contains("writers have another volume"));
    world.add_movable_server(2);
    world.settle_with_writers();
    assert!(world.state.open_volumes().all(|(_, volume)| !volume.has_member(node_id(0))));
}

#[test]
fn two_members_of_a_volume_drain_together() {
    let mut world = World::with_data(4, 2);
    [0, 2].into_iter().for_each(|n| world.start_drain(n));
    world.run_drain();
    assert!(world.servers[&0].volumes.is_empty() && world.servers[&2].volumes.is_empty());
}

#[test]
fn drain_waits_for_a_better_server_unless_it_is_dead() {
    let mut world = World::with_data(4, 2);
    world.start_drain(0);
    world.settle();
    // Only server 1 would keep these volumes in two racks.
    for (silence, moves) in [(HEARTBEAT_DISCONNECT_GRACE, 0), (HEARTBEAT_TIMEOUT, MOVES_PER_SERVER)] {
        world.now += silence;
        [0, 2, 3].into_iter().for_each(|n| world.report(n));
        assert_eq!(plan_drain(&world.view(), usize::MAX).len(), moves);
        let problem = drain_problem(&world.view(), node_id(0));
        assert_eq!(problem.is_some_and(|problem| problem.contains("waits for server-1")), moves == 0);
    }
}

#[test]
fn server_is_not_empty_until_its_files_are_deleted() {
    let mut world = World::with_data(2, 1);
    let held = holdings(&world.view(), node_id(0));
    world.start_drain(0);
    world.settle();
    world.begin_drain_moves();
    while world.state.moves.releases.is_empty() {
        // The source persists each new epoch, as a confirmation would make it.
        for (id, report) in &mut world.servers.get_mut(&0).unwrap().volumes {
            report.epoch = world.state.volumes[id].epoch;
        }
        world.report(0);
        assert!(world.step());
    }
    assert_eq!(
        (world.state.volume_count_on(node_id(0)), holdings(&world.view(), node_id(0))),
        (held.0 - 1, held)
    );

    world.run_drain();
    let (id, stale) =
        world.servers[&1].volumes.first_key_value().map(|(id, report)| (*id, report.clone())).unwrap();
    world.servers.get_mut(&0).unwrap().volumes.insert(id, stale);
    world.report(0);
    assert_eq!(holdings(&world.view(), node_id(0)).0, 1);
    assert!(drain_problem(&world.view(), node_id(0)).unwrap().contains("not one of its replicas"));
}

#[test]
fn drain_names_the_stale_file_on_its_only_target() {
    let mut world = World::with_data(2, 1);
    let files = world.servers[&0].volumes.clone();
    world.start_drain(0);
    world.settle();
    world.servers.get_mut(&1).unwrap().volumes.extend(files);
    world.report(1);
    assert_eq!(plan_drain(&world.view(), usize::MAX), []);
    let problem = drain_problem(&world.view(), node_id(0)).unwrap();
    assert!(problem.contains("server-1") && problem.contains("already has a file"), "{problem}");
}

#[test]
fn dead_draining_server_is_left_to_repair() {
    let mut world = World::with_data(3, 2);
    world.start_drain(0);
    world.settle();
    world.now += HEARTBEAT_TIMEOUT;
    [1, 2].into_iter().for_each(|n| world.report(n));
    assert_eq!(plan_drain(&world.view(), usize::MAX), []);
    assert!(drain_problem(&world.view(), node_id(0)).unwrap().contains("does not respond"));
}

#[test]
fn drain_is_refused_if_the_other_servers_are_too_few_or_too_small() {
    let check = |world: &World| check_drain(&world.view(), &[node_id(0)]);
    assert!(matches!(
        check(&World::with_data(2, 2)),
        Err(Shortfall::Servers { replicas: 2, servers: 1, .. })
    ));
    assert_eq!(check(&World::new(1, 1)), Err(Shortfall::NewVolumes { replicas: 1, servers: 0 }));

    // Each of three servers has 99 GiB free, and two of them hold 4 volumes of 30 GiB.
    let mut world = World::with_data(3, 1);
    for n in [0, 1] {
        world
            .servers
            .get_mut(&n)
            .unwrap()
            .volumes
            .values_mut()
            .for_each(|report| report.size_bytes = 30 * GIB);
        world.report(n);
    }
    assert_eq!(check(&world), Ok(()));
    world.start_drain(1);
    assert!(matches!(check(&world), Err(Shortfall::Space { bytes, .. }) if bytes == 30 * GIB));

    // Space in another tier does not count.
    let mut world = World::tiered(1, 1);
    world.write();
    assert!(check(&world).unwrap_err().to_string().contains("1 of the hot tier's servers, but 0"));
}

#[test]
fn volume_that_a_read_only_disk_cannot_create_is_dropped_at_once() {
    let mut world = World::new(0, 1);
    let tiering = ServerTiering { read_only_dir: Some("/disk".to_owned()), ..ServerTiering::default() };
    world.directories.insert(0, ("", tiering));
    world.connect(0, BTreeMap::new());
    let class =
        Class { size: SizeClass::Small, replicas: 1, tier: TierLabel::default(), collection: String::new() };
    world.state.apply(Command::Create(vec![NewVolume { class, nodes: vec![node_id(0)] }]));
    assert_eq!(decide(&world.view()).commands, [Command::Abandon { volume: VolumeId(1), epoch: Epoch(1) }]);
}
