//! Tests of garbage in writable volumes, and of target volume sizes.

use super::*;
use crate::limits::VOLUMES_PER_DISK_TARGET;

const MIB: u64 = 1 << 20;

impl World {
    /// Sets the disk size and free space of the first server.
    fn set_disk(&mut self, total_bytes: u64, free_bytes: u64) {
        let server = self.servers.get_mut(&0).unwrap();
        (server.total_bytes, server.free_bytes) = (total_bytes, free_bytes);
        self.report(0);
    }

    fn sealed_count(&self) -> usize {
        self.state.volumes.values().filter(|volume| volume.state == VolumeState::Sealed).count()
    }

    fn covers_all_classes(&self) -> bool {
        covers_all_size_classes(&select(&self.view(), &[], 0))
    }
}

#[test]
fn target_size_follows_disk_size_and_reserve() {
    let mut world = World::new(1, 1);
    let volume = world.leased(&[])[0];
    let size_max = world.policy.volume_bytes_max;
    // Disk size in GiB, reserve in GiB, and the expected target size.
    for (total, reserve, expected) in [
        (0, 1, size_max),
        (1, 1, 256 * MIB),
        (40, 1, 640 * MIB),
        // 70% of the target size equals half of the reserve.
        (1_000, 1, GIB * 10 / 14),
        (1_000, 25, 1_000 * GIB / 64),
        (8_192, 1, GIB * 10 / 14),
        (8_192, 50, size_max),
    ] {
        world.servers.get_mut(&0).unwrap().reserve_bytes = reserve * GIB;
        world.set_disk(total * GIB, 100 * GIB);
        assert_eq!(
            world.view().target_bytes(&world.state.volumes[&volume]),
            expected,
            "{total} GiB, {reserve}"
        );
    }
    world.servers.get_mut(&0).unwrap().reserve_bytes = GIB;
    world.set_disk(40 * GIB, GIB + world.policy.free_bytes_min - 1);
    world.change_report(0, volume, |report| report.size_bytes = 640 * MIB);
    world.settle();
    assert!(world.sealed_count() == 0 && world.leased(&[]).contains(&volume), "writers have no other volume");
    world.set_disk(40 * GIB, 10 * GIB);
    // All volumes exceed the target size at once. They are replaced one at a time.
    for volume in world.leased(&[]) {
        world.change_report(0, volume, |report| report.size_bytes = 640 * MIB);
    }
    for _ in 0..50 {
        assert!(world.covers_all_classes());
        if !world.step() {
            break;
        }
    }
    assert!(world.sealed_count() > 1 && world.state.volumes[&volume].state == VolumeState::Sealed);
}

#[test]
fn target_size_grows_with_volume_count() {
    let mut world = World::new(1, 1);
    let volume = world.leased(&[])[0];
    let target_count = VOLUMES_PER_DISK_TARGET as u32;
    let base = GIB * 10 / 14;
    for (count, expected) in
        [(target_count, base), (target_count * 2, base * 2), (target_count * 3, base * 3)]
    {
        let server = world.servers.get_mut(&0).unwrap();
        // These volumes keep a little live data, so they are never removed.
        for n in server.volumes.len() as u32..count {
            let report = empty_report(VolumeId(1_000 + n), Epoch(2), SizeClass::Small);
            server
                .volumes
                .insert(report.id, VolumeReport { state: VolumeState::Sealed, needles: 1, ..report });
        }
        world.set_disk(1_000 * GIB, 100 * GIB);
        assert_eq!(world.view().target_bytes(&world.state.volumes[&volume]), expected, "{count} volumes");
    }
    world.set_disk(64 * GIB, 10 * GIB);
    assert_eq!(
        world.view().target_bytes(&world.state.volumes[&volume]),
        GIB,
        "the disk size limits the target"
    );
}

#[test]
fn garbage_volumes_are_sealed_one_at_a_time() {
    let mut world = World::new(1, 1);
    let (all, max) = (world.leased(&[]), world.policy.volume_bytes_max);
    let set_garbage = |world: &mut World, percent: u64| {
        for volume in &all {
            world.change_report(0, *volume, |report| {
                (report.size_bytes, report.garbage_bytes) = (max / 2, max / 100 * percent);
            });
        }
    };
    set_garbage(&mut world, 29);
    assert!(!world.step(), "the garbage is small compared with the target size");
    set_garbage(&mut world, 31);
    for _ in 0..50 {
        assert!(world.covers_all_classes());
        if !world.step() {
            break;
        }
    }
    assert!(all.iter().all(|volume| world.state.volumes[volume].state == VolumeState::Sealed));
    assert_eq!(world.state.volumes.len(), 2 * all.len());
}

#[test]
fn full_disk_seals_volumes_to_reclaim_garbage() {
    let full = GIB + MIB;
    // Free bytes, size of each of the four volumes, garbage in each, and the expected number sealed.
    for (free, size, garbage, sealed) in [
        (full, 150 * MIB, 100 * MIB, 4),
        // Far less is freed than an ordinary new volume needs.
        (full, 100 * MIB, 10 * MIB, 4),
        (full, 700 * MIB, 7 * MIB, 4),
        (full, 700 * MIB, 6 * MIB, 0),
        (full, MIB, MIB / 2, 0),
        // A volume's live data must fit beside it during compaction.
        (full, 1200 * MIB, 400 * MIB, 0),
        (full, 1100 * MIB, 400 * MIB, 4),
        // Writers have much more free space than a compaction would add.
        (GIB + 100 * MIB, 150 * MIB, 10 * MIB, 0),
    ] {
        let mut world = World::new(1, 1);
        for volume in world.leased(&[]) {
            world.change_report(0, volume, |report| {
                (report.size_bytes, report.garbage_bytes) = (size, garbage)
            });
        }
        world.set_disk(40 * GIB, free);
        world.settle();
        assert_eq!(world.sealed_count(), sealed, "{free} free, {garbage} of {size} are garbage");
        // After compaction frees the space, new volumes are created.
        world.set_disk(40 * GIB, free + sealed as u64 * garbage);
        world.settle();
        assert!(world.covers_all_classes(), "{free} free, {garbage} of {size} are garbage");
    }
}

#[test]
fn nearly_full_disks_get_one_volume_of_each_class_when_writers_have_none() {
    for (servers, replicas) in [(1, 1), (3, 2)] {
        let mut world = World::new(servers, replicas);
        for n in 0..servers {
            world.servers.get_mut(&n).unwrap().free_bytes = GIB + 20 * MIB;
            world.report(n);
        }
        let old: Vec<VolumeId> = world.state.volumes.keys().copied().collect();
        assert!(!world.step(), "writers still have volumes");
        old.iter().for_each(|volume| world.live.avoid(*volume, world.now));
        assert_eq!(shortage(&world.view(), &[]), Some(Shortage::Pending(SizeClass::Small)));
        world.settle();
        assert_eq!(world.state.volumes.len(), old.len() + 2);
        assert!(covers_all_size_classes(&select(&world.view(), &old, 0)));
    }
}
