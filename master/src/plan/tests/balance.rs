//! Tests balance and placement moves, and the sharing of servers among all copies.

use hay_common::tiers::MoveReason;

use super::*;
use crate::limits::DRAIN_STEP_WORK;
use crate::plan::placement::new_volumes::domains;
use crate::state::{Class, Goal, Member, MemberRole, MoveStep, Transfer};

const MIB: u64 = 1 << 20;
const AUTO: BalanceRequest = BalanceRequest { is_manual: false, per_server: 2, limit: 1_000 };
const MANUAL: BalanceRequest = BalanceRequest { is_manual: true, ..AUTO };

fn sealed_volume(nodes: impl Iterator<Item = NodeId>, changed_version: u64) -> Volume {
    let members: Vec<Member> = nodes.map(|node| Member { node, role: MemberRole::Replica }).collect();
    let (replicas, tier) = (members.len() as u8, "hot".to_owned());
    let class = Class { size: SizeClass::Large, replicas, tier: tier.into(), collection: String::new() };
    Volume { class, state: VolumeState::Sealed, epoch: Epoch(2), members, changed_version }
}

fn sealed_report(id: VolumeId, size_bytes: u64) -> VolumeReport {
    let report = empty_report(id, Epoch(2), SizeClass::Large);
    VolumeReport { state: VolumeState::Sealed, size_bytes, needles: 1, ..report }
}

/// A `World` whose servers have capacities, and whose copies keep the size of their volume.
struct Cluster {
    world: World,
    sizes: BTreeMap<VolumeId, u64>,
}

impl Cluster {
    /// Each server is given as zone, rack and capacity in GiB.
    fn new(servers: &[(u8, u8, u64)]) -> Self {
        let mut world = World::new(0, 1);
        for (n, (zone, rack, gib)) in (0..).zip(servers) {
            world.directories.insert(n, ("hot", ServerTiering::default()));
            world.connect(n, BTreeMap::new());
            let info = Node { zone: zone.to_string(), rack: rack.to_string(), ..world.info(n) };
            world.state.apply(Command::Register { node: node_id(n), info });
            world.servers.get_mut(&n).unwrap().total_bytes = gib * GIB;
            world.report(n);
        }
        world.settle();
        Self { world, sizes: BTreeMap::new() }
    }

    /// Servers of 100 GiB in one rack, each with this many volumes of 1 GiB.
    fn with_volumes(counts: &[usize]) -> Self {
        let mut cluster = Self::new(&vec![(0, 0, 100); counts.len()]);
        (0..).zip(counts).for_each(|(n, count)| drop(cluster.add(&[n], *count, GIB)));
        cluster
    }

    fn add(&mut self, servers: &[u8], count: usize, bytes: u64) -> Vec<VolumeId> {
        let World { state, servers: all, .. } = &mut self.world;
        let add_one = |_| {
            (state.last_volume, state.version) = (state.last_volume + 1, state.version + 1);
            let id = VolumeId(state.last_volume);
            state.volumes.insert(id, sealed_volume(servers.iter().copied().map(node_id), state.version));
            for n in servers {
                all.get_mut(n).unwrap().volumes.insert(id, sealed_report(id, bytes));
            }
            self.sizes.insert(id, bytes);
            id
        };
        let ids = (0..count).map(add_one).collect();
        self.world.state.rebuild_index();
        servers.iter().for_each(|n| self.world.report(*n));
        ids
    }

    fn step(&mut self) -> bool {
        let world = &mut self.world;
        let has_actions = world.step();
        for n in world.servers.keys().copied().filter(|n| !world.paused.contains(n)).collect::<Vec<_>>() {
            for report in world.servers.get_mut(&n).unwrap().volumes.values_mut() {
                report.size_bytes = self.sizes.get(&report.id).copied().unwrap_or(report.size_bytes);
                if let Some(volume) = world.state.volumes.get(&report.id).filter(|v| v.has_member(node_id(n)))
                {
                    report.epoch = report.epoch.max(volume.epoch);
                }
            }
            world.report(n);
        }
        has_actions
    }

    fn settle(&mut self) {
        assert!((0..100).any(|_| !self.step() && !self.step()), "the moves do not finish");
    }

    fn begin(&mut self, volume: VolumeId, source: u8, target: u8, reason: MoveReason) {
        let (source, target) = (Some(node_id(source)), Some(node_id(target)));
        let step = MoveStep::Begin(Goal { tier: "hot".into(), source, target, reason });
        assert_eq!(self.world.state.apply(Command::Move { volume, step }), Outcome::Done);
    }

    fn plan(&self, request: BalanceRequest) -> BalancePlan {
        plan_balance(&self.world.view(), request)
    }

    /// Balances as the leader does, replanning while moves run. Returns the reasons of the moves.
    fn balance(&mut self, request: BalanceRequest) -> Vec<MoveReason> {
        let mut reasons = Vec::new();
        for _ in 0..2_000 {
            let BalancePlan { moves, unfinished, .. } = self.plan(request);
            let is_finished = moves.is_empty() && unfinished.is_empty();
            self.world.live.moves.uneven_tiers = unfinished;
            for (volume, goal) in moves {
                reasons.push(goal.reason);
                let command = Command::Move { volume, step: MoveStep::Begin(goal) };
                assert_eq!(self.world.state.apply(command), Outcome::Done);
            }
            if !self.step() && is_finished && self.world.state.moves.jobs.is_empty() {
                return reasons;
            }
        }
        panic!("balancing does not end after {} moves", reasons.len());
    }

    fn counts(&self) -> Vec<usize> {
        let count = |server: &Server| server.volumes.keys().filter(|id| self.sizes.contains_key(id)).count();
        self.world.servers.values().map(count).collect()
    }

    fn spread(&self, id: VolumeId) -> crate::state::FailureDomains {
        let nodes: Vec<NodeId> = self.world.servers_of(id).into_iter().map(node_id).collect();
        domains(&self.world.view(), &nodes)
    }

    fn copies(&self) -> Vec<(VolumeId, Transfer)> {
        self.world.state.moves.jobs.iter().filter_map(|(id, job)| Some((*id, job.transfer?))).collect()
    }

    fn copying(&self) -> Vec<VolumeId> {
        self.copies().into_iter().map(|(id, _)| id).collect()
    }
}

#[test]
fn new_servers_get_their_share_by_capacity_with_no_wasted_move() {
    let mut cluster = Cluster::new(&[(0, 0, 100), (0, 0, 100), (0, 0, 100), (0, 0, 200)]);
    cluster.add(&[0], 40, GIB);
    cluster.add(&[1], 10, GIB);
    assert_eq!(cluster.balance(MANUAL), [MoveReason::Balance; 30]);
    assert_eq!(cluster.counts(), [10, 10, 10, 20]);
}

#[test]
fn automatic_balancing_starts_above_ten_points_and_stops_well_below() {
    let mut cluster = Cluster::with_volumes(&[69, 60]);
    assert_eq!(cluster.plan(AUTO), BalancePlan::default(), "an even tier is not scanned");
    cluster.add(&[0], 3, GIB);
    cluster.balance(AUTO);
    assert!(matches!(cluster.counts()[..], [68, 64] | [69, 63]), "{:?}", cluster.counts());
    cluster.add(&[0], 3, GIB);
    assert_eq!(cluster.plan(AUTO), BalancePlan::default());
}

#[test]
fn nearly_empty_server_is_filled_once_it_lacks_a_gibibyte() {
    let mut cluster = Cluster::new(&[(0, 0, 1_000); 2]);
    cluster.add(&[0], 18, 100 * MIB);
    assert_eq!(cluster.balance(AUTO), []);
    cluster.add(&[0], 4, 100 * MIB);
    cluster.balance(AUTO);
    assert_eq!(cluster.counts(), [12, 10], "it continues beyond half of the share");
}

#[test]
fn only_manual_balancing_moves_writable_volumes_and_only_older_ones() {
    let mut cluster = Cluster::new(&[(0, 0, 100); 2]);
    let on_first: Vec<VolumeId> = cluster.world.state.volumes_on(node_id(0)).collect();
    for id in &on_first {
        cluster.sizes.insert(*id, MIB);
        cluster.world.change_report(0, *id, |report| (report.needles, report.size_bytes) = (1, MIB));
    }
    cluster.world.live.moves.uneven_tiers.insert("hot".into());
    assert_eq!(cluster.plan(AUTO).moves, []);
    cluster.world.live.moves.track_manual_balancing(Some(VolumeId(0)));
    assert_eq!(cluster.plan(MANUAL).moves, []);
    cluster.world.live.moves.reset_balancing();
    cluster.balance(MANUAL);
    assert_eq!(cluster.counts(), [on_first.len() / 2; 2]);
}

#[test]
fn balance_keeps_replicas_in_separate_zones() {
    let mut cluster = Cluster::new(&[(0, 0, 100), (1, 0, 100), (1, 1, 100), (1, 2, 100)]);
    cluster.add(&[0, 1], 30, GIB);
    cluster.balance(MANUAL);
    assert_eq!(cluster.counts(), [30, 10, 10, 10]);
}

#[test]
fn placement_is_corrected_towards_a_new_zone_before_a_new_rack() {
    let mut cluster = Cluster::new(&[(0, 0, 100), (0, 0, 100), (0, 1, 100), (1, 0, 100)]);
    cluster.add(&[3], 1, 9 * MIB);
    let volume = cluster.add(&[0, 1], 1, MIB)[0];
    assert_eq!(cluster.balance(AUTO), [MoveReason::Placement]);
    assert!(cluster.world.servers_of(volume).contains(&3));
    assert_eq!(cluster.plan(AUTO), BalancePlan::default());
}

#[test]
fn draining_and_full_servers_get_nothing() {
    let mut cluster = Cluster::with_volumes(&[20, 0, 0, 0]);
    cluster.world.state.apply(Command::SetDraining { node: node_id(1), draining: true });
    cluster.world.servers.get_mut(&2).unwrap().free_bytes = 2 * GIB;
    cluster.world.report(2);
    cluster.balance(MANUAL);
    assert_eq!(cluster.counts(), [10, 0, 0, 10]);
}

#[test]
fn balancing_waits_for_repairs_absent_servers_and_the_window() {
    let mut cluster = Cluster::with_volumes(&[20, 0]);
    let blocker =
        |cluster: &Cluster, count| balance_blocker(&cluster.world.view(), count).unwrap_or_default();
    assert_eq!(blocker(&cluster, 0), "");
    assert!(blocker(&cluster, 1).contains("under-replicated"));
    cluster.world.now += HEARTBEAT_DISCONNECT_GRACE;
    cluster.world.report(0);
    assert!(blocker(&cluster, 0).contains("server-1 is absent"));
    cluster.world.now += HEARTBEAT_TIMEOUT;
    cluster.world.report(0);
    assert!(blocker(&cluster, 1).contains("server-1 is absent"));
    assert_eq!(blocker(&cluster, 0), "", "a dead server does not block balancing forever");
    cluster.world.report(1);
    cluster.world.state.apply(Command::SetWindow { end_ms: Some(cluster.world.view().wall_ms + 1_000) });
    assert!(blocker(&cluster, 0).contains("maintenance window"));
}

#[test]
fn a_source_serves_two_copies_and_a_target_one() {
    let mut cluster = Cluster::with_volumes(&[0; 4]);
    let volumes = cluster.add(&[0], 4, GIB);
    for (volume, target) in volumes.iter().zip([1, 1, 2, 3]) {
        cluster.begin(*volume, 0, target, MoveReason::Balance);
    }
    cluster.world.paused.extend([1, 2, 3]);
    cluster.settle();
    assert_eq!(cluster.copying(), [volumes[0], volumes[2]]);
    cluster.world.paused.clear();
    cluster.settle();
    assert_eq!(cluster.counts(), [0, 2, 1, 1]);
}

#[test]
fn running_copy_yields_to_a_drain_and_both_yield_to_a_repair() {
    let mut cluster = Cluster::with_volumes(&[0; 3]);
    let [balanced, placed, drained, repaired] = [0, 0, 1, 1].map(|n| cluster.add(&[n], 1, GIB)[0]);
    cluster.world.paused.insert(2);
    cluster.begin(balanced, 0, 2, MoveReason::Balance);
    cluster.settle();
    cluster.begin(placed, 0, 2, MoveReason::Placement);
    cluster.settle();
    assert_eq!(cluster.copying(), [balanced]);
    cluster.begin(drained, 1, 2, MoveReason::Drain);
    cluster.settle();
    assert_eq!(cluster.copying(), [drained]);
    let repair = Command::Backfill { volume: repaired, epoch: Epoch(2), target: node_id(2), replaces: None };
    assert_eq!(cluster.world.state.apply(repair), Outcome::Done);
    assert_eq!(decide(&cluster.world.view()).aborted, [], "yielding is not a failure");
    cluster.settle();
    assert_eq!(cluster.copying(), []);
    cluster.world.paused.clear();
    cluster.settle();
    assert_eq!(cluster.counts(), [0, 1, 4]);
}

#[test]
fn repair_without_a_source_does_not_block_a_drain() {
    let mut cluster = Cluster::with_volumes(&[0; 3]);
    let [repaired, drained] = [0, 1].map(|n| cluster.add(&[n], 1, GIB)[0]);
    let repair = Command::Backfill { volume: repaired, epoch: Epoch(2), target: node_id(2), replaces: None };
    assert_eq!(cluster.world.state.apply(repair), Outcome::Done);
    cluster.world.paused.extend([0, 2]);
    cluster.world.now += HEARTBEAT_TIMEOUT;
    [1, 2].into_iter().for_each(|n| cluster.world.report(n));
    cluster.begin(drained, 1, 2, MoveReason::Drain);
    cluster.settle();
    assert_eq!(cluster.copying(), [drained]);
}

#[test]
fn drain_plans_take_turns_over_the_volumes_of_a_blocked_server() {
    let mut cluster = Cluster::with_volumes(&[0; 2]);
    let searches = DRAIN_STEP_WORK / 2;
    // No other server can take these.
    cluster.add(&[0, 1], searches, MIB);
    let movable = cluster.add(&[0], 1, MIB)[0];
    cluster.world.start_drain(0);
    let (view, mut cursors) = (cluster.world.view(), DrainCursors::new());
    assert_eq!(continue_drain(&view, usize::MAX, &mut cursors), []);
    assert!(cursors[&node_id(0)] < movable);
    let found = (0..3).flat_map(|_| continue_drain(&view, usize::MAX, &mut cursors)).next();
    assert_eq!(found.map(|(id, _)| id), Some(movable));
}

#[test]
fn balance_move_ends_when_its_target_disappears() {
    let mut cluster = Cluster::with_volumes(&[0; 2]);
    let volumes = cluster.add(&[0], 2, GIB);
    cluster.world.paused.insert(1);
    volumes.iter().for_each(|volume| cluster.begin(*volume, 0, 1, MoveReason::Balance));
    cluster.settle();
    assert_eq!(cluster.copying(), [volumes[0]]);
    cluster.world.now += HEARTBEAT_TIMEOUT;
    cluster.world.report(0);
    cluster.settle();
    assert!(cluster.world.state.moves.jobs.is_empty());
    assert!(volumes.iter().all(|volume| cluster.world.servers_of(*volume) == [0]));
}

#[test]
fn outdated_balance_move_ends_without_a_copy() {
    let mut cluster = Cluster::new(&[(0, 0, 100), (0, 1, 100), (0, 1, 100), (0, 2, 100)]);
    let volumes = cluster.add(&[0, 1], 2, GIB);
    cluster.begin(volumes[0], 0, 2, MoveReason::Balance);
    cluster.settle();
    cluster.begin(volumes[1], 0, 3, MoveReason::Balance);
    cluster.world.state.apply(Command::SetDraining { node: node_id(1), draining: true });
    cluster.settle();
    assert!(cluster.world.state.moves.jobs.is_empty());
    assert_eq!(cluster.counts(), [2, 2, 0, 0]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn balancing_ends_at_a_local_optimum_and_never_narrows_a_spread(
        servers in prop::collection::vec((0u8..2, 0u8..2, 50u64..200), 3..7),
        volumes in prop::collection::vec((0u8..3, 1u8..4, 1u64..2_000), 1..25),
    ) {
        let mut cluster = Cluster::new(&servers);
        for (first, replicas, mib) in volumes {
            cluster.add(&(0..replicas).map(|n| (first + n) % 3).collect::<Vec<_>>(), 1, mib * MIB);
        }
        let before: Vec<_> = cluster.sizes.keys().map(|id| (*id, cluster.spread(*id))).collect();
        cluster.balance(MANUAL);
        let view = cluster.world.view();
        let all: Vec<NodeId> = view.state.nodes.keys().copied().collect();
        let bytes = |node| view.live.node(node).unwrap().volumes.bytes() as f64;
        let capacity = |node| view.live.node(node).unwrap().total_bytes as f64;
        let mean = all.iter().copied().map(bytes).sum::<f64>() / all.iter().copied().map(capacity).sum::<f64>();
        for (id, before) in before {
            let members: Vec<NodeId> = cluster.world.servers_of(id).into_iter().map(node_id).collect();
            let (spread, half) = (cluster.spread(id), cluster.sizes[&id] as f64 / 2.0);
            prop_assert!(spread.is_at_least(before));
            prop_assert!(!domains(&view, &all).allows_better_spread(spread, members.len()));
            for (source, target) in members.iter().flat_map(|s| all.iter().map(move |t| (*s, *t))) {
                let after: Vec<NodeId> = members.iter().map(|m| if *m == source { target } else { *m }).collect();
                let gain = (bytes(source) - half) / capacity(source) - (bytes(target) + half) / capacity(target);
                let is_allowed = !members.contains(&target) && domains(&view, &after).is_at_least(spread);
                prop_assert!(!is_allowed || gain < 0.0101 * mean, "volume {id} could still move");
            }
        }
        prop_assert_eq!(cluster.plan(AUTO).moves, []);
    }
}

/// 1,000 servers in two zones and 50 racks. Each volume has a replica in each zone, and the last rack is empty.
#[test]
fn large_cluster_is_planned_in_one_pass() {
    let volumes: u32 = if hay_simulated_disk::is_soak_run() { 1_000_000 } else { 20_000 };
    let node = |n: u32| NodeId::from_random(u128::from(n) + 1);
    let mut world = World::new(0, 2);
    let mut reports = vec![Vec::new(); 1_000];
    for id in (1..=volumes).map(VolumeId) {
        let servers = [id.0 % 500, 500 + id.0 % 480];
        world.state.volumes.insert(id, sealed_volume(servers.into_iter().map(node), id.0.into()));
        servers.into_iter().for_each(|n| reports[n as usize].push(sealed_report(id, GIB)));
    }
    let connect = |world: &mut World, n: u32, total_bytes: u64| {
        let (zone, rack) = ((n / 500).to_string(), (n / 20).to_string());
        let info = Node { address: n.to_string(), zone, rack, tier: "hot".into(), ..Node::default() };
        world.state.nodes.insert(node(n), info.clone());
        let volumes = reports[n as usize].clone();
        let report = Report {
            shards: Default::default(),
            full: true,
            node: node(n),
            info,
            digest: volumes_digest(volumes.iter().map(|v| (v.id, v.epoch, v.state))),
            volumes,
            removed: Vec::new(),
            free_bytes: total_bytes / 2,
            reserve_bytes: 0,
            total_bytes,
            sequence: 1,
            partial: false,
            instance: None,
            tiering: Some(ServerTiering::default()),
            finished_cleanups: Vec::new(),
        };
        let session = world.live.connect(node(n), mpsc::channel(1).0, world.now);
        assert_eq!(world.live.process_report(session, report, world.now), ReportOutcome::Accepted);
    };
    let (capacity, replicas) = (u64::from(volumes) / 250 * GIB, 2 * volumes as usize);
    (0..980).for_each(|n| connect(&mut world, n, capacity));
    world.state.rebuild_index();
    assert_eq!(plan_balance(&world.view(), AUTO), BalancePlan::default());

    (980..1_000).for_each(|n| connect(&mut world, n, capacity));
    let plan = plan_balance(&world.view(), AUTO);
    assert_eq!(plan.moves.len(), 20 * AUTO.per_server);
    assert!(plan.examined < replicas / 10, "{}", plan.examined);

    // The second zone is now far emptier, but every volume must keep a replica in the first.
    (500..980).for_each(|n| connect(&mut world, n, 4 * capacity));
    (980..1_000).for_each(|n| drop(world.state.nodes.remove(&node(n))));
    let plan = plan_balance(&world.view(), AUTO);
    assert_eq!(plan.moves, []);
    assert!(plan.examined <= 2 * replicas, "{}", plan.examined);
}
