//! Checks that the simulated disk injects exactly the faults of its model.

use std::collections::BTreeSet;
use std::io::{ErrorKind, IoSlice};
use std::path::{Path, PathBuf};

use hay_common::disk::{Disk, DiskFile, OpenMode, atomic_publish, read_exact_at};

use super::*;

const BLOCK: usize = BLOCK_BYTES;

fn path(name: &str) -> PathBuf {
    Path::new("/d").join(name)
}

fn new() -> (SimulatedDisk, SharedDisk) {
    let disk = SimulatedDisk::new(Choices::first());
    let process = disk.start();
    process.create_dir_all(Path::new("/d")).unwrap();
    (disk, process)
}

fn write(file: &dyn DiskFile, bytes: &[u8], offset: usize) {
    file.write_all_at(&[IoSlice::new(bytes)], offset as u64).unwrap();
}

fn content(disk: &dyn Disk, name: &str) -> Option<Vec<u8>> {
    let file = match disk.open(&path(name), OpenMode::Read) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => panic!("{error}"),
    };
    let mut bytes = vec![9; file.len().unwrap() as usize];
    read_exact_at(file.as_ref(), &mut bytes, 0).unwrap();
    Some(bytes)
}

/// Returns every content that the file could have after a power loss.
fn survivors(image: &Image, name: &str) -> BTreeSet<Option<Vec<u8>>> {
    let mut seen = BTreeSet::new();
    explore(10_000, |choices| {
        let disk = SimulatedDisk::with(image.after_power_loss(choices), Choices::first());
        seen.insert(content(disk.start().as_ref(), name));
    });
    seen
}

#[test]
fn unaligned_writes_read_back() {
    let (_, process) = new();
    let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
    let mut expected = vec![0; 4000];
    for (n, (from, to)) in
        [(700, 2100), (0, 1), (511, 513), (512, 1024), (1500, 4000)].into_iter().enumerate()
    {
        let bytes: Vec<u8> = (from..to).map(|at| (at * 7 + n) as u8 | 1).collect();
        let (one, two) = bytes.split_at(bytes.len() / 3);
        file.write_all_at(&[IoSlice::new(one), IoSlice::new(&[]), IoSlice::new(two)], from as u64).unwrap();
        expected[from..to].copy_from_slice(&bytes);
    }
    assert_eq!(content(process.as_ref(), "f").unwrap(), expected);
    file.preallocate_zeros(600, 1700).unwrap();
    file.set_len(3000).unwrap();
    file.set_len(3500).unwrap();
    expected[600..1700].fill(0);
    expected.truncate(3000);
    expected.resize(3500, 0);
    assert_eq!(content(process.as_ref(), "f").unwrap(), expected);
    let mut short_buffer = [9; 10];
    assert_eq!(file.read_at(&mut short_buffer, 3495).unwrap(), 5);
}

#[test]
fn file_matches_a_reference_model() {
    let (_, process) = new();
    let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
    let mut rng = Choices::seeded(5);
    let mut expected: Vec<u8> = Vec::new();
    for step in 0..3000 {
        let (at, len) = (rng.below(5000) as usize, 1 + rng.below(2000) as usize);
        match rng.below(10) {
            0..6 => {
                let bytes: Vec<u8> = (0..len).map(|_| rng.below(256) as u8).collect();
                write(file.as_ref(), &[], at + 9000);
                write(file.as_ref(), &bytes, at);
                expected.resize(expected.len().max(at + len), 0);
                expected[at..at + len].copy_from_slice(&bytes);
            }
            6..8 => {
                file.preallocate_zeros(at as u64, (at + len) as u64).unwrap();
                expected.resize(expected.len().max(at + len), 0);
                expected[at..at + len].fill(0);
            }
            _ => {
                file.set_len(at as u64).unwrap();
                expected.resize(at, 0);
            }
        }
        assert!(content(process.as_ref(), "f").unwrap() == expected, "step {step}");
    }
}

#[test]
fn power_loss_keeps_synced_and_any_unsynced_blocks() {
    let (disk, process) = new();
    let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
    write(file.as_ref(), &[1; 3 * BLOCK], 0);
    file.sync_data().unwrap();
    assert_eq!(
        survivors(&disk.image(), "f"),
        [None, Some(vec![1; 3 * BLOCK])].into(),
        "its name is not synced"
    );
    process.sync_dir(Path::new("/d")).unwrap();
    assert_eq!(survivors(&disk.image(), "f").len(), 1);
    // Write two blocks, one of them twice.
    write(file.as_ref(), &[2; 2 * BLOCK], BLOCK);
    write(file.as_ref(), &[3; BLOCK], BLOCK);
    let found = survivors(&disk.image(), "f");
    let blocks = |found: &Option<Vec<u8>>| {
        let bytes = found.as_ref().unwrap();
        assert!(
            bytes.chunks(BLOCK).all(|block| block.iter().all(|byte| *byte == block[0])),
            "torn within a block"
        );
        (bytes[0], bytes[BLOCK], bytes[2 * BLOCK])
    };
    let found: BTreeSet<_> = found.iter().map(blocks).collect();
    assert_eq!(found, [(1, 1, 1), (1, 1, 2), (1, 2, 1), (1, 2, 2), (1, 3, 1), (1, 3, 2)].into());
    // Killing the process loses nothing.
    assert_eq!(content(disk.start().as_ref(), "f").unwrap()[BLOCK], 3);
    assert!(file.sync_data().is_err(), "calls of a killed process must fail");
}

#[test]
fn lost_length_change_discards_its_bytes() {
    let (disk, process) = new();
    let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
    write(file.as_ref(), &[1; 100], 0);
    file.sync_data().unwrap();
    process.sync_dir(Path::new("/d")).unwrap();
    write(file.as_ref(), &[2; 100], 100);
    file.set_len(50).unwrap();
    file.set_len(150).unwrap();
    let found = survivors(&disk.image(), "f");
    let lengths: BTreeSet<usize> = found.iter().map(|bytes| bytes.as_ref().unwrap().len()).collect();
    assert_eq!(lengths, [50, 100, 150, 200].into());
    let longest = found.iter().flatten().find(|bytes| bytes.len() == 150).unwrap();
    assert!(longest[50..].iter().all(|byte| *byte == 0));
}

#[test]
fn atomic_publish_leaves_old_or_new_file() {
    let (disk, process) = new();
    atomic_publish(process.as_ref(), &path("f"), &[1; 700]).unwrap();
    disk.record();
    atomic_publish(process.as_ref(), &path("f"), &[2; 1300]).unwrap();
    let mut found = BTreeSet::new();
    let snapshots = disk.take_snapshots();
    assert_eq!(snapshots.last().unwrap().before, Call::SyncDir);
    snapshots.iter().for_each(|snapshot| found.extend(survivors(&snapshot.image, "f")));
    assert_eq!(found, [Some(vec![1; 700]), Some(vec![2; 1300])].into());
    assert_eq!(survivors(&disk.image(), "f"), [Some(vec![2; 1300])].into());
    // Without the sync of the temporary file, the result may be neither version.
    disk.fake_syncs(FalseSync::Suffix(".new"));
    atomic_publish(process.as_ref(), &path("f"), &[3; 1300]).unwrap();
    assert!(survivors(&disk.image(), "f").len() > 2);
}

#[test]
fn sync_after_failed_sync_writes_nothing() {
    for (choices, seen) in [(Choices::first(), 2), (Choices::last(), 1)] {
        let (disk, process) = new();
        let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
        write(file.as_ref(), &[1; 2 * BLOCK], 0);
        file.sync_data().unwrap();
        process.sync_dir(Path::new("/d")).unwrap();
        let disk = SimulatedDisk::with(disk.image(), choices);
        let process = disk.start();
        let file = process.open(&path("f"), OpenMode::ReadWrite).unwrap();
        write(file.as_ref(), &[2; BLOCK], 0);
        disk.fail_after(0, Failure::Io);
        assert_eq!(file.sync_data().unwrap_err().raw_os_error(), Some(5));
        assert_eq!(content(process.as_ref(), "f").unwrap()[0], seen);
        write(file.as_ref(), &[3; BLOCK], BLOCK);
        file.sync_data().unwrap();
        let found: BTreeSet<_> =
            survivors(&disk.image(), "f").into_iter().flatten().map(|b| (b[0], b[BLOCK])).collect();
        assert!(found.contains(&(1, 3)), "{found:?}");
        assert!(found.iter().all(|(_, other)| *other == 3));
    }
}

#[test]
fn injected_failures_and_partial_writes_on_full_disk() {
    let (disk, process) = new();
    disk.fail_after(1, Failure::Full);
    let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
    let error = file.write_all_at(&[IoSlice::new(&[1; 2000])], 0).unwrap_err();
    assert!(hay_common::disk::is_full(&error));
    write(file.as_ref(), &[1; 2000], 0);
    disk.set_full(true);
    assert!(file.write_all_at(&[IoSlice::new(&[2; 2000])], 1000).is_err());
    let bytes = content(process.as_ref(), "f").unwrap();
    assert_eq!((bytes.len(), bytes[999], bytes[1000]), (2000, 1, 2));
    assert!(process.open(&path("g"), OpenMode::CreateNew).is_err());
    assert!(file.preallocate_zeros(2000, 5000).is_err() && process.space(Path::new("/d")).unwrap().free == 0);
    disk.set_full(false);
    file.preallocate_zeros(2000, 5000).unwrap();
    assert_eq!(file.len().unwrap(), 5000);
}

#[test]
fn media_faults_are_transient_or_permanent() {
    let (disk, process) = new();
    let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
    write(file.as_ref(), &[1; BLOCK], 0);
    write(file.as_ref(), &[2; BLOCK], BLOCK);
    disk.corrupt(|image| image.flip_bit(&path("f"), 8 * 3 + 1));
    assert_eq!(content(process.as_ref(), "f").unwrap()[..5], [1, 1, 1, 3, 1]);
    disk.corrupt(|image| image.misplace(&path("f"), 0, &path("f"), 1));
    assert_eq!(content(process.as_ref(), "f").unwrap()[0], 2);
    disk.set_fault_rates(FaultRates { misread: 1, ..FaultRates::default() });
    let mut other = [0; 10];
    file.read_at(&mut other, 0).unwrap();
    disk.set_fault_rates(FaultRates::default());
    assert_eq!(content(process.as_ref(), "f").unwrap(), [2; 2 * BLOCK]);
}

#[test]
fn crash_during_write_leaves_a_prefix() {
    let mut found = BTreeSet::new();
    for seed in 0..100 {
        let disk = SimulatedDisk::new(Choices::seeded(seed));
        let process = disk.start();
        process.create_dir_all(Path::new("/d")).unwrap();
        let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
        disk.schedule_crash(Some((1, CrashKind::Killed)));
        assert!(file.write_all_at(&[IoSlice::new(&[1; 2000])], 0).is_err() && disk.has_crashed());
        assert!(process.file_len(&path("f")).is_err());
        found.insert(content(disk.start().as_ref(), "f").unwrap().len());
    }
    assert!(found.len() > 20 && found.contains(&0) && found.contains(&2000), "{found:?}");
}

#[test]
fn same_seed_gives_same_trace() {
    let run = |seed| {
        let disk = SimulatedDisk::new(Choices::seeded(seed));
        let process = disk.start();
        process.create_dir_all(Path::new("/d")).unwrap();
        disk.set_fault_rates(FaultRates { io: 5, full: 7, ..FaultRates::default() });
        for n in 0..50u8 {
            let _ = atomic_publish(process.as_ref(), &path("f"), &[n; 900]);
        }
        disk.lose_power();
        (disk.trace(), disk.image().digest(|_| true))
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn scheduled_power_loss_keeps_synced_data() {
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let disk = SimulatedDisk::new(Choices::seeded(seed));
        let process = disk.start();
        process.create_dir_all(Path::new("/d")).unwrap();
        atomic_publish(process.as_ref(), &path("f"), b"one").unwrap();
        disk.schedule_crash(Some((1 + (seed % 6) as u32, CrashKind::PowerLost)));
        let is_published = atomic_publish(process.as_ref(), &path("f"), b"two!").is_ok();
        disk.crash(CrashKind::PowerLost);
        assert!(disk.has_crashed() && process.file_len(&path("f")).is_err());
        disk.clear_crashed();
        assert!(!disk.has_crashed());
        let survivor = content(disk.start().as_ref(), "f").unwrap();
        assert!(survivor == b"two!" || survivor == b"one" && !is_published, "{survivor:?}");
        seen.insert((survivor, is_published));
    }
    assert_eq!(seen.len(), 3, "{seen:?}");
}

#[test]
fn kill_releases_locks_and_wipe_empties_the_disk() {
    let (disk, process) = new();
    let old_lock = process.lock(&path("lock")).unwrap();
    assert_eq!(process.lock(&path("lock")).err().unwrap().kind(), ErrorKind::WouldBlock);
    write(process.open(&path("f"), OpenMode::CreateNew).unwrap().as_ref(), b"x", 0);
    disk.crash(CrashKind::Killed);
    let process = disk.start();
    let new_lock = process.lock(&path("lock")).unwrap();
    drop(old_lock);
    assert!(process.lock(&path("lock")).is_err(), "a killed process must not release its successor's lock");
    drop(new_lock);
    assert_eq!(content(process.as_ref(), "f").unwrap(), b"x");
    disk.crash(CrashKind::PowerLost);
    disk.wipe();
    assert!(disk.start().read_dir(Path::new("/d")).is_err());
}

#[test]
fn false_sync_of_large_file_keeps_its_header() {
    let (disk, process) = new();
    let file = process.open(&path("f"), OpenMode::CreateNew).unwrap();
    file.preallocate_zeros(0, 512 << 10).unwrap();
    process.sync_dir(Path::new("/d")).unwrap();
    disk.fake_syncs(FalseSync::Large);
    write(file.as_ref(), &[1; 600], 0);
    write(file.as_ref(), &[2; 600], 300 << 10);
    file.sync_data().unwrap();
    disk.lose_power();
    let bytes = content(disk.start().as_ref(), "f").unwrap();
    assert_eq!((bytes.len(), &bytes[..600], bytes[300 << 10]), (512 << 10, &[1; 600][..], 0));
}

#[test]
fn slow_disk_reports_its_latency() {
    let (disk, process) = new();
    assert_eq!(process.simulated_latency(), Some(Duration::ZERO));
    let disk = SimulatedDisk::with(disk.image(), Choices::seeded(1));
    disk.set_latency(Duration::from_millis(3));
    let process = disk.start();
    let latencies: BTreeSet<_> = (0..100).map(|_| process.simulated_latency().unwrap()).collect();
    assert!(latencies.len() > 50 && latencies.last().unwrap() <= &Duration::from_millis(3), "{latencies:?}");
}
