//! Tests which volumes the planner moves between tiers, and where writes go.

use hay_common::tiers::{BUCKET_LABEL, BucketUse, Heat, MoveReason, Tier};

use super::moves::{COLD, HOT, WARM};
use super::*;

const DAY_MS: u64 = 86_400_000;
const NOW_MS: u64 = 1_000 * DAY_MS;

/// The heat (read and write activity) of a volume that was read `reads` times.
fn heat(days_since_write: u64, reads: u64, days_since_read: u64) -> Heat {
    Heat {
        score: reads * Heat::READ,
        read_ms: NOW_MS - days_since_read * DAY_MS,
        written_ms: NOW_MS - days_since_write * DAY_MS,
        moved_ms: 0,
    }
}

impl World {
    fn set_heat(&mut self, volume: VolumeId, heat: Heat) {
        self.change_report(self.servers_of(volume)[0], volume, |report| {
            (report.size_bytes, report.tiering.heat) = (GIB, heat)
        });
    }

    /// Gives a directory 100 GiB that volumes can use, and uses `percent` of that.
    fn set_usage(&mut self, n: u8, percent: u64) {
        let server = self.servers.get_mut(&n).unwrap();
        server.total_bytes = 100 * GIB + server.reserve_bytes + self.policy.free_bytes_min;
        server.free_bytes = server.total_bytes - percent * GIB;
        self.report(n);
    }

    fn planned(&mut self) -> Vec<(VolumeId, String, MoveReason)> {
        self.live.moves.pressured = pressured(&self.view(), &TieringPolicy::default());
        let moves = plan_tiers(&self.view(), NOW_MS, Scope::All, 100).moves;
        moves.into_iter().map(|(volume, goal)| (volume, goal.tier.as_str().to_owned(), goal.reason)).collect()
    }
}

#[test]
fn idle_volumes_are_demoted_by_their_last_use() {
    let mut world = World::tiered(1, 1);
    let volume = world.write();
    let cases = [
        (heat(6, 0, 6), None),
        (heat(8, 0, 8), Some("warm")),
        (heat(31, 0, 31), Some(BUCKET_LABEL)),
        (heat(31, 100, 1), None),
        // One read a day ago is below `demote_below`.
        (heat(31, 1, 1), Some(BUCKET_LABEL)),
        (Heat::default(), None),
    ];
    for (heat, tier) in cases {
        world.set_heat(volume, heat);
        let expected = tier.map(|tier| (volume, tier.to_owned(), MoveReason::Idle));
        assert_eq!(world.planned(), Vec::from_iter(expected), "{heat:?}");
    }
}

#[test]
fn nothing_moves_without_tier_settings() {
    let mut world = World::tiered(1, 1);
    let volume = world.write();
    world.set_heat(volume, heat(90, 0, 90));
    for n in [HOT, WARM, COLD] {
        world.directories.get_mut(&n).unwrap().1.configured = false;
        world.report(n);
    }
    assert_eq!(world.planned(), []);
}

#[test]
fn pressure_demotes_the_least_read_volumes_down_to_the_relief_level() {
    let mut world = World::tiered(1, 1);
    let volumes = [50, 5, 500].map(|reads| {
        let volume = world.write();
        world.set_heat(volume, heat(0, reads, 0));
        volume
    });
    // Demotion starts above 85 % and continues down to the relief level of 70 %. So a directory at 72 %
    // demotes volumes only if it was above 85 % before.
    for (percent, expected) in [(72, &[][..]), (86, &[1, 0, 2]), (72, &[1, 0]), (69, &[]), (84, &[])] {
        world.set_usage(HOT, percent);
        let expected =
            expected.iter().map(|at: &usize| (volumes[*at], "warm".to_owned(), MoveReason::Pressure));
        assert_eq!(world.planned(), Vec::from_iter(expected), "{percent} %");
    }
    world.set_usage(HOT, 90);
    world.set_usage(WARM, 100);
    assert_eq!(world.planned()[0], (volumes[1], BUCKET_LABEL.to_owned(), MoveReason::Pressure));
}

#[test]
fn popular_volume_moves_up_given_space_and_no_recent_move() {
    let mut world = World::tiered(1, 1);
    let volume = world.write();
    world.request(volume, "warm");
    world.run_moves();
    let popular = heat(3, 5_000, 0);
    world.set_heat(volume, Heat { moved_ms: NOW_MS - 1, ..popular });
    assert_eq!(world.planned(), []);
    world.set_heat(volume, popular);
    assert_eq!(world.planned(), [(volume, "hot".to_owned(), MoveReason::Popular)]);
    world.set_usage(HOT, 70);
    assert_eq!(world.planned(), []);
}

#[test]
fn cold_volume_is_compacted_at_half_garbage() {
    let mut world = World::tiered(1, 1);
    let volume = world.write();
    world.request(volume, "cold");
    world.run_moves();
    for (live_bytes, expected) in [(501, None), (500, Some((volume, "warm".to_owned(), MoveReason::Garbage)))]
    {
        let usage = BucketUse { live_bytes, stored_bytes: 1_000, problem: None };
        world.change_report(COLD, volume, |report| report.tiering.bucket = Some(usage));
        assert_eq!(world.planned(), Vec::from_iter(expected));
    }
}

#[test]
fn cold_tier_counts_the_objects_that_only_one_replica_has_seen() {
    let mut world = World::tiered(2, 2);
    let volume = world.write();
    world.request(volume, "cold");
    world.run_moves();
    for sizes in [[1_000, 2_000], [2_000, 1_000]] {
        for (n, stored_bytes) in world.servers_of(volume).into_iter().zip(sizes) {
            let usage = BucketUse { live_bytes: 1_000, stored_bytes, problem: None };
            world.change_report(n, volume, |report| report.tiering.bucket = Some(usage));
        }
        let cold = tier_status(&world.view()).tiers.into_iter().find(|usage| usage.tier == Tier::Cold);
        assert_eq!(cold.unwrap().used_bytes, 2_000);
        let status = tier_status(&world.view());
        assert_eq!(status.saved.disk_bytes, 4_000, "two replicas have left the disks");
        let warm = status.tiers.iter().find(|usage| usage.tier == Tier::Warm).unwrap();
        assert_eq!(status.saved.hot_bytes, 4_000 + warm.used_bytes);
    }
}

#[test]
fn writes_go_to_the_hot_tier_and_spill_to_the_warm_one() {
    let mut world = World::tiered(1, 1);
    let servers = |volumes: &[hay_common::model::LeasedVolume]| -> BTreeSet<String> {
        volumes.iter().flat_map(|leased| leased.replicas.clone()).collect()
    };
    let lease = select_with_fallback(&world.view(), &[], 0);
    assert_eq!(servers(&lease.volumes), ["server-0".to_owned()].into());
    assert_eq!(servers(&lease.fallback), ["server-1".to_owned()].into());
    assert!(lease.demoting && covers_all_size_classes(&lease.fallback));
    assert!(world.servers[&COLD].volumes.is_empty());

    world.set_usage(HOT, 101);
    assert_eq!(servers(&select(&world.view(), &[], 0)), ["server-1".to_owned()].into());
    world.directories.get_mut(&COLD).unwrap().1.bucket_problem = Some("access denied".to_owned());
    world.report(COLD);
    assert!(!select_with_fallback(&world.view(), &[], 0).demoting);
}

#[test]
fn writers_wait_for_the_warm_volumes_that_erasure_coding_defers() {
    let mut world = World::new(0, 1);
    world.policy.tiering =
        Some(TieringPolicy { erasure: "2+1".parse().unwrap(), ..TieringPolicy::default() });
    for (n, label) in [(HOT, "hot"), (WARM, "warm")] {
        let tiering = ServerTiering { process: 1, configured: true, ..ServerTiering::default() };
        world.directories.insert(n, (label, tiering));
        world.connect(n, BTreeMap::new());
    }
    world.settle();
    let lease = select_with_fallback(&world.view(), &[], 0);
    assert!(lease.fallback.is_empty() && lease.demoting);

    world.set_usage(WARM, 101);
    assert!(!select_with_fallback(&world.view(), &[], 0).demoting);
}

#[test]
fn problem_of_a_former_member_is_not_reported() {
    let mut world = World::tiered(1, 1);
    let volume = world.write();
    world.request(volume, "cold");
    world.run_moves();
    let usage = BucketUse { problem: Some("object 1 is missing".to_owned()), ..BucketUse::default() };
    world.change_report(COLD, volume, |report| report.tiering.bucket = Some(usage));
    assert_eq!(crate::plan::bucket_problems(&world.view()).len(), 1);
    world.state.volumes.get_mut(&volume).unwrap().members.clear();
    assert_eq!(crate::plan::bucket_problems(&world.view()), [""; 0]);
}
