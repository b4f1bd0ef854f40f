//! Crash recovery tests: every acknowledged command must be present after the next start.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use hay_common::disk::RealDisk;
use hay_common::random::SystemRandom;
use openraft::CommittedLeaderId;
use tokio::task::spawn_blocking;

use super::disk::{DiskFaults, Event, FailingDisk};
use super::{Journal, command, config, copy_dir, start};
use crate::storage::open::open;
use crate::storage::snapshot::Snapshots;
use crate::storage::types::{LogId, SnapshotMeta};
use crate::{Group, GroupConfig, StartError};

/// Copies the directory while commands are being written. A file-by-file copy is not atomic. To get a state
/// that a crash could leave, snapshots are disabled and segments are copied from newest to oldest.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_directory_copies_keep_acknowledged_writes() {
    let dir = tempfile::tempdir().unwrap();
    let copies = tempfile::tempdir().unwrap();
    let (group, _) = start(config(&dir.path().join("g"))).await.unwrap();
    let acknowledged = Arc::new(AtomicU64::new(0));
    let writing = tokio::spawn({
        let (group, acknowledged) = (group.clone(), acknowledged.clone());
        async move {
            for n in 0..3000 {
                group.propose(command(n)).await.unwrap();
                acknowledged.store(n + 1, Ordering::SeqCst);
            }
        }
    });
    let mut finished_copies = Vec::new();
    while !writing.is_finished() && finished_copies.len() < 40 {
        let to = copies.path().join(finished_copies.len().to_string());
        let acknowledged_before_copy = acknowledged.load(Ordering::SeqCst);
        let from = dir.path().join("g");
        let copied = spawn_blocking({
            let to = to.clone();
            move || copy_in_order(&from, &to)
        });
        if copied.await.unwrap() {
            finished_copies.push((to, acknowledged_before_copy));
        }
    }
    writing.await.unwrap();
    group.shutdown().await.unwrap();
    assert!(finished_copies.len() >= 3, "only {} copies", finished_copies.len());
    for (copy, acknowledged_before_copy) in finished_copies {
        let (group, journal) = start(config(&copy)).await.unwrap();
        let commands = journal.commands();
        assert!(
            commands.len() as u64 >= acknowledged_before_copy,
            "{} of {acknowledged_before_copy} acknowledged",
            commands.len()
        );
        let expected: Vec<Bytes> = (0..commands.len() as u64).map(command).collect();
        assert_eq!(commands, expected);
        group.propose(command(1)).await.unwrap();
        group.shutdown().await.unwrap();
    }
}

/// Copies the segments, newest first. Returns `false` if one disappeared during the copy.
fn copy_in_order(from: &Path, to: &Path) -> bool {
    fs::create_dir_all(to.join("log")).unwrap();
    let mut names: Vec<_> = fs::read_dir(from.join("log")).unwrap().map(|e| e.unwrap().file_name()).collect();
    // The writer may move to the next segment during the copy. Copying newest first ensures that no copied
    // segment is ahead of the copy of its predecessor.
    names.sort();
    names
        .iter()
        .rev()
        .filter(|name| !name.to_string_lossy().ends_with(".new"))
        .all(|name| fs::copy(from.join("log").join(name), to.join("log").join(name)).is_ok())
        && fs::copy(from.join("identity"), to.join("identity")).is_ok()
}

/// The path of the last written segment, and the offset at which its records end.
fn last_segment(dir: &Path) -> (std::path::PathBuf, usize) {
    let mut names: Vec<_> = fs::read_dir(dir.join("log")).unwrap().map(|e| e.unwrap().path()).collect();
    names.retain(|path| path.file_name().unwrap().to_string_lossy().starts_with("log-"));
    names.sort();
    let used_bytes =
        |path: &std::path::PathBuf| fs::read(path).unwrap().iter().rposition(|b| *b != 0).unwrap() + 1;
    let path = names.iter().rev().find(|path| used_bytes(path) > 64).unwrap().clone();
    let end = used_bytes(&path);
    (path, end)
}

/// A crash can leave any part of an append. Recovery drops that record and keeps all earlier ones.
#[tokio::test]
async fn torn_append_is_dropped_at_any_byte() {
    let dir = tempfile::tempdir().unwrap();
    let intact = dir.path().join("intact");
    let (group, _) = start(config(&intact)).await.unwrap();
    for n in 0..5 {
        group.propose(command(n)).await.unwrap();
    }
    let (path, before) = last_segment(&intact);
    let name = path.file_name().unwrap().to_owned();
    group.propose(Bytes::from_static(b"the last command")).await.unwrap();
    let (_, after) = last_segment(&intact);
    group.shutdown().await.unwrap();
    // A crash leaves no mark.
    fs::remove_file(intact.join("log").join(crate::storage::log::END_MARK_FILE)).unwrap();
    let record_start = before.next_multiple_of(8);
    assert!(after > record_start + 72);
    for (cut, loses_start) in (record_start..after).flat_map(|cut| [(cut, false), (cut, true)]) {
        let torn = dir.path().join("torn");
        copy_dir(&intact, &torn);
        let file = torn.join("log").join(&name);
        let mut bytes = fs::read(&file).unwrap();
        if loses_start {
            // The start of the record is lost but its end was written.
            bytes[record_start..=cut].fill(0);
        } else {
            bytes[cut..].fill(0);
        }
        fs::write(&file, bytes).unwrap();
        let (group, journal) = start(config(&torn)).await.unwrap_or_else(|e| panic!("cut at {cut}: {e}"));
        assert_eq!(journal.commands(), (0..5).map(command).collect::<Vec<_>>(), "cut at {cut}");
        group.propose(command(5)).await.unwrap();
        group.shutdown().await.unwrap();
        let (group, journal) = start(config(&torn)).await.unwrap();
        assert_eq!(journal.commands(), (0..6).map(command).collect::<Vec<_>>(), "cut at {cut}");
        group.shutdown().await.unwrap();
        fs::remove_dir_all(&torn).unwrap();
    }
}

/// Damage to a record that precedes another acknowledged one is not a torn tail, so recovery must not
/// truncate.
#[tokio::test]
async fn corruption_in_synced_data_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    let intact = dir.path().join("intact");
    let (group, _) = start(config(&intact)).await.unwrap();
    for n in 0..3 {
        group.propose(command(n)).await.unwrap();
    }
    let (path, before) = last_segment(&intact);
    group.propose(Bytes::from_static(b"the last command")).await.unwrap();
    group.shutdown().await.unwrap();
    let bytes = fs::read(&path).unwrap();
    // Padding holds no data, and a wrong byte in the segment's header is corrected.
    let mut refused = 0;
    for at in (0..before.next_multiple_of(8)).step_by(5) {
        let bad = dir.path().join("bad");
        copy_dir(&intact, &bad);
        let file = bad.join("log").join(path.file_name().unwrap());
        let mut changed = bytes.clone();
        changed[at] ^= 0x10;
        fs::write(&file, &changed).unwrap();
        match start(config(&bad)).await {
            Err(
                StartError::Corrupt { .. } | StartError::NewerVersion { .. } | StartError::Foreign { .. },
            ) => {
                refused += 1;
                assert_eq!(fs::read(&file).unwrap(), changed, "nothing was changed");
            }
            Err(other) => panic!("byte {at}: {other}"),
            Ok((group, journal)) => {
                assert_eq!(journal.commands().len(), 4, "byte {at}: no entry may be lost");
                group.shutdown().await.unwrap();
            }
        }
        fs::remove_dir_all(&bad).unwrap();
    }
    assert!(refused > 100, "{refused}");
}

#[tokio::test]
async fn missing_segment_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (group, _) = start(config(dir.path())).await.unwrap();
    for n in 0..400 {
        group.propose(command(n)).await.unwrap();
    }
    group.shutdown().await.unwrap();
    let mut names: Vec<_> =
        fs::read_dir(dir.path().join("log")).unwrap().map(|e| e.unwrap().path()).collect();
    names.retain(|path| path.file_name().unwrap().to_string_lossy().starts_with("log-"));
    names.sort();
    assert!(names.len() > 4);
    for missing in [0, 2] {
        let hidden = names[missing].with_extension("hidden");
        fs::rename(&names[missing], &hidden).unwrap();
        let error = start(config(dir.path())).await.err().unwrap();
        assert!(matches!(error, StartError::Corrupt { .. }), "{error}");
        fs::rename(&hidden, &names[missing]).unwrap();
    }
    start(config(dir.path())).await.unwrap().0.shutdown().await.unwrap();
}

/// Records from a segment's earlier use must never reappear after it is reused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recycled_segments_hide_old_records() {
    let dir = tempfile::tempdir().unwrap();
    let config = GroupConfig { snapshot_every_entries: 40, ..config(dir.path()) };
    let mut expected = Vec::new();
    for _ in 0..6 {
        let (group, journal) = start(config.clone()).await.unwrap();
        assert_eq!(journal.commands(), expected);
        for n in 0..300 {
            // Equal lengths put stale records exactly where recovery looks for new ones.
            let command = Bytes::from(format!("{:0100}", expected.len() + n));
            group.propose(command).await.unwrap();
        }
        expected = journal.commands();
        assert_eq!(expected.len() % 300, 0);
        group.shutdown().await.unwrap();
    }
    let names =
        fs::read_dir(dir.path().join("log")).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap());
    let greatest =
        names.filter_map(|n| n.strip_prefix("log-").map(|g| u64::from_str_radix(g, 16).unwrap())).max();
    assert!(greatest > Some(12), "segments were reused: {greatest:?}");
}

/// The directory itself must survive a power loss right after the first start.
#[tokio::test]
async fn directories_are_synced_at_first_start() {
    let dir = tempfile::tempdir().unwrap();
    let disk = DiskFaults::none();
    let config = config(&dir.path().join("g"));
    let group = Group::start(config, Box::new(Journal::default()), FailingDisk::shared(&disk)).await.unwrap();
    group.shutdown().await.unwrap();
    let events = disk.events.lock();
    for name in [dir.path().to_owned(), dir.path().join("g"), dir.path().join("g/log")] {
        assert!(events.contains(&Event::SyncedDir(name.clone())), "{}", name.display());
    }
}

/// Simulates a crash between storing a received snapshot and purging the log. The log's entries were never
/// committed and have a later term than the snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_purged_up_to_received_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (group, _) = start(config(dir.path())).await.unwrap();
    for n in 0..5 {
        group.propose(command(n)).await.unwrap();
    }
    group.shutdown().await.unwrap();
    let received = LogId::new(CommittedLeaderId::new(0, 0), 500);
    let path = dir.path().to_owned();
    let state = spawn_blocking(move || {
        let snapshots = Snapshots::open(path.join("snapshots"), RealDisk::shared()).unwrap();
        let meta = SnapshotMeta { last_log_id: Some(received), ..SnapshotMeta::default() };
        let fill = |state: &Path| {
            let commands: Vec<Vec<u8>> = vec![command(7).to_vec()];
            fs::write(state.join("commands"), postcard::to_vec(&commands).unwrap())
        };
        snapshots.publish(&meta, fill).unwrap();
        drop(snapshots);
        let journal = Journal::default();
        let random = SystemRandom::shared().unwrap();
        let opened = open(&config(&path), Box::new(journal.clone()), RealDisk::shared(), random).unwrap();
        let state = {
            let index = opened.log.shared.index.lock();
            (index.purged, index.last(), index.is_empty())
        };
        opened.applier.stop();
        opened.log.stop();
        assert_eq!(journal.commands(), [command(7)]);
        state
    });
    assert_eq!(state.await.unwrap(), (Some(received), Some(received), true));
}
