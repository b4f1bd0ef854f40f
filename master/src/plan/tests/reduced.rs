//! Tests of `--replicas-min`, and of the cause that writers get without it. Servers `2n` and `2n + 1` share a rack.

use super::*;
use crate::error::describe_shortage;

impl World {
    /// Gives each server a host of its own.
    pub(super) fn with_minimum(servers: u8, replicas: u8, replicas_min: Option<u8>) -> Self {
        let mut world = Self::new(servers, replicas);
        world.hosts = (0..servers).map(|n| (n, format!("host-{n}"))).collect();
        world.state.apply(Command::SetReplicasMin(replicas_min));
        world.pass_without(Duration::ZERO, &[]);
        world
    }

    /// Lets time pass, after which all servers but `silent` report.
    fn pass_without(&mut self, time: Duration, silent: &[u8]) {
        self.now += time;
        self.paused = silent.iter().copied().collect();
        for n in self.servers.keys().copied().filter(|n| !silent.contains(n)).collect::<Vec<_>>() {
            self.report(n);
        }
        self.settle();
    }

    /// The numbers of members that the leased volumes have.
    fn leased_widths(&self) -> BTreeSet<usize> {
        select(&self.view(), &[], 0).iter().map(|leased| leased.replicas.len()).collect()
    }

    fn reduced(&self) -> Vec<VolumeId> {
        let is_reduced = |volume: &Volume| volume.members.len() < usize::from(volume.class.replicas);
        self.state.volumes.iter().filter(|(_, volume)| is_reduced(volume)).map(|(id, _)| *id).collect()
    }
}

#[test]
fn reduced_volumes_take_writes_until_the_host_returns_and_are_then_repaired() {
    let mut world = World::with_minimum(3, 3, Some(2));
    world.policy.healing.after = None;
    world.pass_without(HEARTBEAT_DISCONNECT_GRACE, &[2]);
    let reduced = world.reduced();
    assert_eq!(reduced.len(), 4, "one of each class for each host");
    assert_eq!(world.leased_widths(), [2].into());
    world.survey();
    assert!(reduced.iter().all(|id| world.health.is_under_replicated(*id)));
    world.pass_without(HEARTBEAT_TIMEOUT, &[2]);
    assert_eq!(world.reduced(), reduced, "a longer outage needs no more volumes");
    assert_eq!(shortage(&world.view(), &select(&world.view(), &[], 0)), None);

    world.pass_without(Duration::ZERO, &[]);
    assert_eq!(world.leased_widths(), [3].into());
    assert!(reduced.iter().all(|id| world.state.volumes[id].state == VolumeState::Sealed));
    for _ in &reduced {
        world.survey();
        let healings = HealPass::default().step(&world.view(), &world.health, usize::MAX);
        for Healing { volume, epoch, plan, .. } in healings {
            world.commit_command(Command::Backfill {
                volume,
                epoch,
                target: plan.steps[0].target,
                replaces: None,
            });
        }
        world.settle();
    }
    assert_eq!(world.reduced(), []);
    assert!(world.state.maintenance.raised.is_empty());
}

#[test]
fn no_reduced_volume_is_created_while_a_full_one_fits() {
    let mut world = World::with_minimum(4, 3, Some(2));
    world.pass_without(HEARTBEAT_TIMEOUT, &[3]);
    assert_eq!(world.leased_widths(), [3].into());
    world.servers.get_mut(&2).unwrap().free_bytes = 0;
    world.pass_without(HEARTBEAT_TIMEOUT, &[3]);
    assert_eq!(world.reduced(), [], "a full disk is not a missing host");
}

#[test]
fn first_start_and_election_create_no_reduced_volume() {
    assert!(World::with_minimum(2, 3, Some(2)).state.volumes.is_empty());
    let mut world = World::with_minimum(3, 3, Some(2));
    world.live.reset(world.now);
    for n in [0, 1] {
        world.connect(n, world.servers[&n].volumes.clone());
    }
    world.pass_without(HEARTBEAT_DISCONNECT_GRACE / 2, &[2]);
    assert_eq!(world.reduced(), []);
    assert_eq!(shortage(&world.view(), &[]), Some(Shortage::Unreported("server-2".to_owned())));
    world.pass_without(HEARTBEAT_DISCONNECT_GRACE / 2, &[2]);
    assert_eq!(world.leased_widths(), [2].into());
}

#[test]
fn writers_learn_that_all_servers_are_down() {
    let mut world = World::with_minimum(1, 1, None);
    world.pass_without(HEARTBEAT_TIMEOUT, &[0]);
    let found = shortage(&world.view(), &[]);
    assert!(matches!(found, Some(Shortage::TooFew { available: 0, .. })), "{found:?}");
}

#[test]
fn reduced_volume_needs_separate_hosts() {
    let mut world = World::with_minimum(3, 3, Some(2));
    world.hosts.insert(1, "host-0".to_owned());
    world.pass_without(HEARTBEAT_TIMEOUT, &[2]);
    assert_eq!(world.reduced(), []);
    let message = describe_shortage(&shortage(&world.view(), &[]).unwrap());
    assert!(message.contains("--replicas-min needs 2 separate hosts"), "{message}");
}

#[test]
fn reduced_volumes_use_every_available_host() {
    let mut world = World::with_minimum(4, 4, Some(2));
    world.pass_without(HEARTBEAT_TIMEOUT, &[1, 2, 3]);
    assert_eq!(world.reduced(), []);
    world.pass_without(Duration::ZERO, &[2, 3]);
    assert_eq!(world.leased_widths(), [2].into());
    world.pass_without(Duration::ZERO, &[3]);
    assert_eq!(world.leased_widths(), [3].into());
}

#[test]
fn failing_reduced_volumes_are_replaced_up_to_a_limit() {
    let mut world = World::with_minimum(3, 3, Some(2));
    world.pass_without(HEARTBEAT_TIMEOUT, &[2]);
    for _ in 0..3 * world.policy.active_per_class_max {
        world.reduced().into_iter().for_each(|id| world.live.avoid(id, world.now));
        world.settle();
    }
    assert_eq!(world.reduced().len(), 4 * world.policy.active_per_class_max);
}

#[test]
fn shortage_names_the_missing_server_and_the_flag() {
    let mut world = World::with_minimum(3, 3, None);
    world.pass_without(HEARTBEAT_TIMEOUT, &[2]);
    assert_eq!(world.leased(&[]), []);
    let message = describe_shortage(&shortage(&world.view(), &[]).unwrap());
    for words in ["needs 3 volume servers", "only 2", "down: server-2", "--replicas-min 2"] {
        assert!(message.contains(words), "{message}");
    }
}
