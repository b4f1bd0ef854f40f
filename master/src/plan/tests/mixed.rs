//! Tests of mixed volumes: two volumes with the same id. The simulated servers track their needles and copy
//! those of their sources.

use hay_common::limits::VOLUME_BYTES_MAX;

use super::adoption::{by_id, report_with_data, world_with_new_masters};
use super::*;
use crate::plan::{Irreparable, MixedScan, Repair, cancel_repair, catch_up, plan_member_loss, scan_mixed};

const VOLUME: VolumeId = VolumeId(1);
const SERVERS: u8 = 4;

type Needles = BTreeSet<u64>;

fn server_number(node: NodeId) -> u8 {
    (0..SERVERS).find(|n| node_id(*n) == node).unwrap()
}

fn report_holding(needles: &Needles) -> VolumeReport {
    let names_digest = needles.iter().fold(7, |sum: u64, needle| sum.wrapping_mul(31).wrapping_add(*needle));
    VolumeReport {
        needles: needles.len() as u64,
        names_digest: Some(names_digest),
        ..report_with_data(VOLUME.0, 1, VolumeState::Sealed)
    }
}

struct MixedCluster {
    world: World,
    /// The needles on each server.
    needles_by_server: BTreeMap<u8, Needles>,
    stopped: BTreeSet<u8>,
    /// A server, and a needle that only it holds and that is corrupt there.
    corrupt: Option<(u8, u64)>,
}

impl MixedCluster {
    /// New masters configured for two replicas. Servers 0 and 1 hold different volumes with the same id; the
    /// others are empty.
    fn new(first: Needles, second: Needles) -> Self {
        let volumes = vec![vec![report_holding(&first)], vec![report_holding(&second)], vec![], vec![]];
        let mut world = world_with_new_masters(2, volumes);
        world.paused = (0..SERVERS).collect();
        let needles_by_server = BTreeMap::from([(0, first), (1, second)]);
        let mut cluster = Self { world, needles_by_server, stopped: BTreeSet::new(), corrupt: None };
        for adoption in adoptions(&cluster.world.view()).adopted {
            assert_eq!(cluster.world.state.apply(adoption.command), Outcome::Done);
        }
        cluster.settle();
        cluster
    }

    fn is_mixed(&self) -> bool {
        self.world.state.mixed.contains(&VOLUME)
    }

    fn members(&self) -> BTreeSet<u8> {
        self.world.state.volumes[&VOLUME].members.iter().map(|member| server_number(member.node)).collect()
    }

    /// The needles that are readable once all members are back.
    fn readable_needles(&self) -> Needles {
        let member_needles = self.members().into_iter().filter_map(|n| self.needles_by_server.get(&n));
        member_needles.flatten().copied().collect()
    }

    /// Makes server `n` execute its queued commands.
    fn execute_commands(&mut self, n: u8) {
        while let Ok(server_command) = self.world.servers.get_mut(&n).unwrap().commands.try_recv() {
            let sources = match &server_command {
                ServerCommand::Backfill { sources, .. } => {
                    sources.iter().map(|peer| server_number(peer.node)).collect()
                }
                _ => Vec::new(),
            };
            let copied: Needles =
                sources.iter().flat_map(|from| self.needles_by_server[from].clone()).collect();
            let volumes = &mut self.world.servers.get_mut(&n).unwrap().volumes;
            match server_command {
                ServerCommand::Create { volume, epoch, class, .. } => {
                    volumes.insert(volume, empty_report(volume, epoch, class));
                }
                ServerCommand::Seal { volume, epoch } => {
                    let report = volumes.get_mut(&volume).unwrap();
                    (report.epoch, report.state) = (epoch, VolumeState::Sealed);
                }
                ServerCommand::Confirm(confirmed) => {
                    for entry in confirmed {
                        let is_replica = entry.role == Some(crate::state::MemberRole::Replica);
                        match volumes.get_mut(&entry.volume) {
                            Some(report) if is_replica && entry.state == VolumeState::Sealed => {
                                (report.epoch, report.state) = (entry.epoch, entry.state);
                            }
                            Some(report) if entry.dropped && report.needles == 0 => {
                                drop(volumes.remove(&entry.volume))
                            }
                            _ => {}
                        }
                    }
                }
                // A target that cannot reach all of its sources retries later.
                ServerCommand::Backfill { .. } if sources.iter().any(|from| self.stopped.contains(from)) => {}
                ServerCommand::Backfill { epoch, .. } => {
                    let needles = self.needles_by_server.entry(n).or_default();
                    needles.extend(copied);
                    let corrupt = self.corrupt.filter(|(corrupt_server, _)| {
                        *corrupt_server == n || sources.contains(corrupt_server)
                    });
                    if let Some((corrupt_server, needle)) = corrupt {
                        needles.remove(&needle);
                        // Its own file is rebuilt without the corrupt needle.
                        self.corrupt = self.corrupt.filter(|_| corrupt_server != n);
                    }
                    let incomplete = corrupt.is_some();
                    volumes.insert(VOLUME, VolumeReport { epoch, incomplete, ..report_holding(needles) });
                }
                ServerCommand::FullReport
                | ServerCommand::Shard(_)
                | ServerCommand::Scrub { .. }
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
            let volume_ids: Vec<VolumeId> = self.world.servers[&n].volumes.keys().copied().collect();
            let sent = confirm(&self.world.view(), node_id(n), volume_ids);
            let now = self.world.now;
            self.world.live.send(node_id(n), ServerCommand::Confirm(sent), now);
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
        let MixedScan { matching, due_for_catch_up, .. } = scan_mixed(&self.world.view(), VolumeId(0), 99);
        if !matching.is_empty() {
            assert_eq!(self.world.state.apply(Command::MarkReconciled(matching)), Outcome::Done);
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
    let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    assert!(cluster.is_mixed() && cluster.members() == BTreeSet::from([0, 1]));
    cluster.stop_server(1);
    assert!(cluster.world.survey().first_under_replicated.contains(&VOLUME));
    let plan = repair(&cluster.world.view(), VOLUME).unwrap();
    assert!(
        plan.all_incomplete && plan.complete_replicas == 0 && plan.steps[0].replaces.is_none(),
        "{plan:?}"
    );
    cluster.run_plan(Ok(plan));
    assert!(
        cluster.members().len() == 3 && cluster.members().contains(&1),
        "a replica is added and none is replaced"
    );
    cluster.reconcile();
    assert!(cluster.is_mixed(), "the present replicas match, but one is absent");
    // The state machine also rejects a replacement that was planned earlier.
    let epoch = cluster.world.state.volumes[&VOLUME].epoch;
    let command = Command::Backfill { volume: VOLUME, epoch, target: node_id(3), replaces: Some(node_id(1)) };
    assert!(matches!(cluster.world.state.apply(command), Outcome::Refused(_)));

    cluster.heal();
    assert!(!cluster.is_mixed());
    let all = Needles::from([1, 2, 3, 4, 5]);
    assert!(
        cluster.members().iter().all(|n| cluster.needles_by_server[n] == all),
        "{:?}",
        cluster.needles_by_server
    );
    // It is now an ordinary volume, with three replicas and a target of two.
    let gone: Vec<u8> = cluster.members().into_iter().take(2).collect();
    gone.iter().for_each(|n| cluster.stop_server(*n));
    cluster.run_plan(repair(&cluster.world.view(), VOLUME));
    assert!(gone.iter().any(|n| !cluster.members().contains(n)), "a lost member was replaced");
    assert_eq!(cluster.readable_needles(), all);
}

#[test]
fn dead_catch_up_target_does_not_block_repair() {
    let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    let plan = catch_up(&cluster.world.view(), VOLUME).unwrap();
    assert_eq!(plan.steps.first().map(|step| step.target), Some(node_id(1)));
    cluster.world.execute(VOLUME, plan);
    cluster.stop_server(1);
    cluster.run_plan(repair(&cluster.world.view(), VOLUME));
    assert!(cluster.members().len() == 3 && cluster.members().contains(&1), "{:?}", cluster.members());
    assert_eq!(cluster.readable_needles(), Needles::from([1, 2, 3, 4, 5]));
    cluster.heal();
    assert!(
        !cluster.is_mixed() && cluster.members().iter().all(|n| cluster.needles_by_server[n].len() == 5),
        "{:?}",
        cluster.needles_by_server
    );
}

#[test]
fn lost_file_of_mixed_volume_is_not_recreated() {
    let mut cluster = MixedCluster::new(Needles::from([1, 2]), Needles::from([3]));
    // With as many servers as replicas, a lost replica of an ordinary volume would be rebuilt in place.
    (2..SERVERS).for_each(|n| cluster.stop_server(n));
    let file = cluster.world.servers.get_mut(&1).unwrap().volumes.remove(&VOLUME).unwrap();
    cluster.settle();
    assert_eq!(repair(&cluster.world.view(), VOLUME), Err(Irreparable::NoTarget));
    cluster.reconcile();
    assert!(cluster.is_mixed());
    cluster.world.servers.get_mut(&1).unwrap().volumes.insert(VOLUME, file);
    cluster.heal();
    assert_eq!((cluster.is_mixed(), cluster.needles_by_server[&0].len()), (false, 3));
}

#[test]
fn operator_can_abandon_lost_member() {
    let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    let request =
        |cluster: &MixedCluster, server: &str| plan_member_loss(&cluster.world.view(), VOLUME, server);
    assert_eq!(request(&cluster, "server-1"), Err(Irreparable::ReplicaAvailable));
    assert_eq!(request(&cluster, "server-3"), Ok(None), "the server is not a member");
    assert_eq!(request(&cluster, "server-33"), Err(Irreparable::UnknownServer));
    cluster.stop_server(1);
    let (command, cancelled) = request(&cluster, "server-1").unwrap().unwrap();
    assert!(cancelled.target == node_id(1) && cancelled.reason.contains("up to 2 needles"), "{cancelled:?}");
    assert_eq!(request(&cluster, &node_id(1).to_string()).unwrap().unwrap().0, command, "by its id, too");
    assert_eq!(cluster.world.state.apply(command.clone()), Outcome::Done);
    assert!(matches!(cluster.world.state.apply(command), Outcome::Refused(_)), "a repeat has no effect");
    cluster.settle();
    cluster.reconcile();
    assert!(!cluster.is_mixed() && cluster.members() == BTreeSet::from([0]), "a single replica is not mixed");
    cluster.run_plan(repair(&cluster.world.view(), VOLUME));
    assert_eq!(cluster.members().len(), 2);
    // The last replica is never abandoned.
    let mut cluster = MixedCluster::new(Needles::from([1]), Needles::from([2]));
    [0, 1].into_iter().for_each(|n| cluster.stop_server(n));
    assert_eq!(request(&cluster, "server-1"), Err(Irreparable::NoSource));
}

#[test]
fn live_member_is_abandoned_only_if_it_needs_rebuild() {
    type Change = fn(&mut VolumeReport);
    let cases: [(Change, bool); 4] = [
        (|report| report.incomplete = true, false),
        (|report| report.backfilling = true, false),
        (|report| report.damaged = 1, true),
        (|report| report.read_only_reason = Some("a sync failed".to_owned()), true),
    ];
    for (number, (change, is_removable)) in cases.into_iter().enumerate() {
        let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
        cluster.world.change_report(1, VOLUME, change);
        let planned = plan_member_loss(&cluster.world.view(), VOLUME, "server-1");
        assert_eq!(planned.is_ok_and(|lost| lost.is_some()), is_removable, "case {number}");
    }
}

/// The lost server was wiped and is back at its old address with a new id.
#[test]
fn repeated_abandon_spares_replacement_at_same_address() {
    let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    [1, 2].into_iter().for_each(|n| cluster.stop_server(n));
    assert_eq!(
        cluster.world.state.apply(Command::Register { node: node_id(3), info: node_info(1) }),
        Outcome::Done
    );
    let request = |cluster: &MixedCluster| plan_member_loss(&cluster.world.view(), VOLUME, "server-1");
    let (command, lost) = request(&cluster).unwrap().unwrap();
    assert_eq!(lost.target, node_id(1));
    assert_eq!(cluster.world.state.apply(command), Outcome::Done);
    let plan = repair(&cluster.world.view(), VOLUME).unwrap();
    cluster.world.execute(VOLUME, plan);
    assert_eq!(
        (cluster.members(), request(&cluster)),
        (BTreeSet::from([0, 3]), Ok(None)),
        "the backfill has not started yet"
    );
    cluster.settle();
    assert_eq!(request(&cluster), Err(Irreparable::ReplicaAvailable));
}

#[test]
fn incomplete_replica_catches_up_unless_file_is_full() {
    // Volumes are sealed when nearly full, so this is the common case.
    for (size_bytes, target) in [(VOLUME_BYTES_MAX / 100 * 96, 1), (VOLUME_BYTES_MAX - 1, 0)] {
        let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
        cluster
            .world
            .change_report(1, VOLUME, |report| (report.incomplete, report.size_bytes) = (true, size_bytes));
        let plan = catch_up(&cluster.world.view(), VOLUME).unwrap();
        assert_eq!(plan.steps.first().map(|step| step.target), Some(node_id(target)), "{size_bytes} bytes");
    }
}

/// Each replica may need space for all of the other's data, even if both have the same size.
#[test]
fn mixed_catch_up_needs_space_for_both_volumes() {
    let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5]));
    (0..2).for_each(|n| cluster.world.change_report(n, VOLUME, |report| report.size_bytes = 10 * GIB));
    for (available, steps) in [(10 * GIB - 1, 0), (10 * GIB, 1)] {
        cluster.world.set_available_space(node_id(1), available);
        assert_eq!(catch_up(&cluster.world.view(), VOLUME).unwrap().steps.len(), steps, "{available} bytes");
    }
}

/// As long as the damaged replica exists, any replica that copies from it is incomplete.
#[test]
fn corrupt_mixed_replica_is_always_rebuilt() {
    for has_others in [true, false] {
        let mut cluster = MixedCluster::new(Needles::from([1, 2, 3]), Needles::from([4, 5, 6]));
        (2..SERVERS).filter(|_| !has_others).for_each(|n| cluster.stop_server(n));
        cluster.corrupt = Some((1, 6));
        cluster.world.change_report(1, VOLUME, |report| report.damaged = 1);
        for _ in 0..5 {
            cluster.reconcile();
            cluster.run_plan(repair(&cluster.world.view(), VOLUME));
        }
        assert!(!cluster.is_mixed(), "other servers: {has_others}, {:?}", cluster.needles_by_server);
        let all = Needles::from([1, 2, 3, 4, 5]);
        assert!(
            cluster.members().iter().all(|n| cluster.needles_by_server[n] == all),
            "{:?}",
            cluster.needles_by_server
        );
        assert_eq!(cluster.members().len(), if has_others { 3 } else { 2 });
    }
}

#[test]
fn identical_adopted_replicas_are_not_mixed() {
    let same = Needles::from([1, 2]);
    let cluster = MixedCluster::new(same.clone(), same);
    assert!(!cluster.is_mixed() && cluster.members().len() == 2);
}

/// The target would otherwise hold both volumes and report itself complete.
#[test]
fn server_with_conflicting_data_is_not_a_target() {
    let mut cluster = MixedCluster::new(Needles::from([1]), Needles::from([1]));
    // The only possible targets hold a different volume with the same id.
    for n in 2..SERVERS {
        let other = Needles::from([7, 8]);
        cluster.needles_by_server.insert(n, other.clone());
        let volumes = by_id([report_holding(&other)]);
        cluster.world.servers.get_mut(&n).unwrap().volumes.extend(volumes);
    }
    cluster.stop_server(1);
    assert_eq!(repair(&cluster.world.view(), VOLUME), Err(Irreparable::ConflictingData));
    let merged = merges(&cluster.world.view());
    assert_eq!(cluster.world.state.apply(merged.adopted[0].command.clone()), Outcome::Done);
    cluster.heal();
    assert!(
        !cluster.is_mixed() && cluster.needles_by_server.values().all(|needles| needles.len() == 3),
        "{:?}",
        cluster.needles_by_server
    );
}

/// For example, a replica that was replaced while its server was absent.
#[test]
fn matching_stale_replica_can_be_a_target() {
    let same = Needles::from([1, 2]);
    let mut cluster = MixedCluster::new(same.clone(), same.clone());
    let stale = by_id([report_holding(&same)]);
    cluster.world.servers.get_mut(&2).unwrap().volumes.extend(stale);
    cluster.needles_by_server.insert(2, same);
    [3, 1].into_iter().for_each(|n| cluster.stop_server(n));
    cluster.run_plan(repair(&cluster.world.view(), VOLUME));
    assert_eq!(cluster.members(), BTreeSet::from([0, 2]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// No sequence of repairs and server outages loses a needle that any server contributed.
    #[test]
    fn repairs_lose_no_needle_of_mixed_volume(
        events in prop::collection::vec((0u8..5, 0..SERVERS), 0..16),
    ) {
        let all: Needles = (1..=6).collect();
        let mut cluster = MixedCluster::new((1..=4).collect(), (4..=6).collect());
        for (event, n) in events {
            match event {
                0 => cluster.stop_server(n),
                1 => cluster.restart_server(n),
                2 => cluster.run_plan(repair(&cluster.world.view(), VOLUME)),
                3 => cluster.run_plan(cancel_repair(&cluster.world.view(), VOLUME)),
                _ => cluster.reconcile(),
            }
            prop_assert_eq!(&cluster.readable_needles(), &all, "after event {} of server {}: {:?}", event, n, cluster.needles_by_server);
        }
        cluster.heal();
        prop_assert!(!cluster.is_mixed(), "{:?}", cluster.world.state.volumes[&VOLUME]);
        prop_assert!(cluster.members().iter().all(|n| cluster.needles_by_server[n] == all), "{:?}", cluster.needles_by_server);
    }
}
