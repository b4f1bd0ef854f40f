//! Tests of the guarantees that a group gives its caller.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use hay_common::disk::RealDisk;
use hay_common::ids::{ClusterId, MemberId};
use hay_common::limits::{LOG_SEGMENT_BYTES, PROPOSALS_QUEUED_MAX};
use hay_common::model::Durability;

use super::disk::{DiskFaults, FailingDisk};
use super::{Journal, command, config, start};
use crate::limits::{COMMAND_BYTES_MAX, LOG_SEGMENTS_SPARE, PROPOSALS_IN_FLIGHT};
use crate::{Group, GroupConfig, ProposeError, ReadError, StartError};

fn reply_index(reply: &Bytes) -> u64 {
    u64::from_le_bytes(reply.as_ref().try_into().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_apply_in_order_and_survive_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (group, journal) = start(config(dir.path())).await.unwrap();
    assert!(group.status().leading);
    for n in 0..50 {
        assert_eq!(reply_index(&group.propose(command(n)).await.unwrap()), n);
        assert_eq!(journal.commands().len() as u64, n + 1, "a reply comes after its command was applied");
    }
    group.read_barrier().await.unwrap();
    group.shutdown().await.unwrap();
    assert!(matches!(group.propose(command(0)).await, Err(ProposeError::Stopped { .. })));
    assert!(matches!(group.read_barrier().await, Err(ReadError::Stopped { .. })));

    let (group, journal) = start(config(dir.path())).await.unwrap();
    let expected: Vec<Bytes> = (0..50).map(command).collect();
    assert_eq!(journal.commands(), expected, "a group that has started has caught up");
    assert_eq!(reply_index(&group.propose(command(50)).await.unwrap()), 50);
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_commands_share_proposals_and_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let (group, journal) = start(config(dir.path())).await.unwrap();
    let before = group.status().counters;
    let callers = (0..16).map(|caller| {
        let group = group.clone();
        tokio::spawn(async move {
            for n in 0..100 {
                group.propose(command(caller * 100 + n)).await.unwrap();
            }
        })
    });
    for caller in join_all(callers).await {
        caller.unwrap();
    }
    let counters = group.status().counters;
    assert_eq!(counters.commands - before.commands, 1600);
    let (proposals, syncs) = (counters.proposals - before.proposals, counters.syncs - before.syncs);
    assert!(proposals * 2 < 1600, "{proposals} proposals for 1600 commands");
    assert!(syncs >= proposals, "{syncs} syncs for {proposals} proposals: each is acknowledged by one");
    assert!(counters.commands_per_sync() > 1.0 && counters.bytes_per_sync() > 100.0);
    let mut applied = journal.commands();
    let mut expected: Vec<Bytes> = (0..1600).map(command).collect();
    applied.sort();
    expected.sort();
    assert_eq!(applied, expected);
    group.shutdown().await.unwrap();
}

#[test]
fn next_proposal_syncs_during_apply() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let (group, journal) = runtime.block_on(start(config(dir.path()))).unwrap();
    let before = group.status().counters.syncs;
    let applying = journal.0.lock();
    let mut responses = Vec::new();
    for n in 0..PROPOSALS_IN_FLIGHT as u64 {
        let handle = group.clone();
        responses.push(runtime.spawn(async move { handle.propose(command(n)).await }));
        let mut polls = 0;
        while group.status().counters.syncs <= before + n {
            polls += 1;
            assert!(polls < 60_000, "proposal {n} was not synced while the previous one was being applied");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    assert!(responses.iter().all(|response| !response.is_finished()));
    drop(applying);
    for (n, response) in responses.into_iter().enumerate() {
        assert_eq!(reply_index(&runtime.block_on(response).unwrap().unwrap()), n as u64);
    }
    runtime.block_on(group.shutdown()).unwrap();
}

/// A server's main thread waits on `wait_stopped`, and must not wake for every entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_do_not_wake_stop_waiter() {
    struct Woken(AtomicUsize);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let (group, _) = start(config(dir.path())).await.unwrap();
    let woken = Arc::new(Woken(AtomicUsize::new(0)));
    let waker = Waker::from(woken.clone());
    let mut stopped = Box::pin(group.wait_stopped());
    for n in 0..100 {
        assert!(stopped.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        group.propose(command(n)).await.unwrap();
    }
    let woken = woken.0.load(Ordering::SeqCst);
    assert!(woken < 10, "woken {woken} times by 100 commands");
    group.shutdown().await.unwrap();
    stopped.await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_caller_does_not_cancel_command() {
    let dir = tempfile::tempdir().unwrap();
    let (group, journal) = start(config(dir.path())).await.unwrap();
    for n in 0..20 {
        let proposal = group.propose(command(n));
        // Polled once, then dropped.
        let _ = futures::poll!(Box::pin(proposal));
    }
    group.propose(command(20)).await.unwrap();
    assert_eq!(journal.commands(), (0..=20).map(command).collect::<Vec<_>>());
    group.shutdown().await.unwrap();
}

#[tokio::test]
async fn queue_length_and_command_size_are_limited() {
    let dir = tempfile::tempdir().unwrap();
    let (group, journal) = start(config(dir.path())).await.unwrap();
    // On a single-threaded runtime, the queue is not drained until this task yields.
    let mut waiting = Vec::new();
    let mut refused = 0;
    for n in 0..PROPOSALS_QUEUED_MAX as u64 + 10 {
        let mut proposal = Box::pin(group.propose(command(n % 10)));
        match futures::poll!(&mut proposal) {
            std::task::Poll::Ready(Err(ProposeError::Overloaded(_))) => refused += 1,
            std::task::Poll::Ready(other) => panic!("{other:?}"),
            std::task::Poll::Pending => waiting.push(proposal),
        }
    }
    assert_eq!(refused, 10);
    let answered = join_all(waiting).await;
    assert!(answered.iter().all(Result::is_ok));
    assert_eq!(journal.commands().len(), PROPOSALS_QUEUED_MAX);

    let huge = Bytes::from(vec![0; COMMAND_BYTES_MAX + 1]);
    assert!(matches!(group.propose(huge).await, Err(ProposeError::TooLarge { .. })));
    let largest = Bytes::from(vec![0; COMMAND_BYTES_MAX]);
    group.propose(largest).await.unwrap();
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_bound_log_and_restore_state() {
    let dir = tempfile::tempdir().unwrap();
    let config = GroupConfig { snapshot_every_entries: 50, ..config(dir.path()) };
    let (group, _) = start(config.clone()).await.unwrap();
    for n in 0..1000 {
        group.propose(command(n)).await.unwrap();
    }
    let mut leading = group.leading();
    assert!(leading.borrow_and_update().is_some());
    while group.status().snapshot.is_none_or(|at| at.index < 900) {
        tokio::task::yield_now().await;
    }
    // The purge follows shortly after the snapshot.
    let raft = group.inner.raft.metrics();
    while raft.borrow().purged.is_none_or(|at| at.index < 800) {
        tokio::task::yield_now().await;
    }
    group.shutdown().await.unwrap();
    let snapshots: Vec<_> = fs::read_dir(dir.path().join("snapshots")).unwrap().collect();
    assert_eq!(snapshots.len(), 1, "only the newest is kept: {snapshots:?}");
    let (mut live, mut spare) = (0, 0);
    for entry in fs::read_dir(dir.path().join("log")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        live += usize::from(name.starts_with("log-"));
        spare += usize::from(name.starts_with("spare-"));
    }
    assert!(live < 12, "{live} segments are left of about 20 written");
    assert!(spare <= LOG_SEGMENTS_SPARE, "{spare} spare segments");

    // An in-memory state machine is rebuilt from the snapshot and the rest of the log.
    let (group, journal) = start(config).await.unwrap();
    assert_eq!(journal.commands(), (0..1000).map(command).collect::<Vec<_>>());
    assert!(group.status().snapshot.is_some());
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_size_triggers_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (group, _) =
        start(GroupConfig { snapshot_every_bytes: 100 << 10, ..config(dir.path()) }).await.unwrap();
    for _ in 0..20 {
        group.propose(Bytes::from(vec![7; 20 << 10])).await.unwrap();
    }
    while group.status().snapshot.is_none() {
        tokio::task::yield_now().await;
    }
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_rejects_commands_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let faults = DiskFaults::none();
    let journal = Journal::default();
    let disk = FailingDisk::shared(&faults);
    let group = Group::start(config(dir.path()), Box::new(journal.clone()), disk).await.unwrap();
    faults.preallocations_left.store(0, Ordering::SeqCst);
    let writing = tokio::spawn({
        let group = group.clone();
        async move {
            for _ in 0..40 {
                group.propose(Bytes::from(vec![7; 3000])).await.unwrap();
            }
        }
    });
    while !group.status().disk_full {
        tokio::task::yield_now().await;
    }
    let refused = group.propose(command(1)).await.unwrap_err();
    assert!(matches!(refused, ProposeError::Full(_)), "{refused}");
    faults.preallocations_left.store(i64::MAX, Ordering::SeqCst);
    writing.await.unwrap();
    assert!(!group.status().disk_full);
    assert_eq!(journal.commands().len(), 40);

    // A group that is waiting for free space can still shut down and restart.
    faults.preallocations_left.store(0, Ordering::SeqCst);
    let writing = tokio::spawn({
        let group = group.clone();
        async move { while group.propose(Bytes::from(vec![8; 3000])).await.is_ok() {} }
    });
    while !group.status().disk_full {
        tokio::task::yield_now().await;
    }
    let _ = group.shutdown().await;
    writing.await.unwrap();
    let (group, journal) = start(config(dir.path())).await.unwrap();
    assert!(journal.commands().len() >= 40);
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_and_large_command_wait_for_free_space() {
    let dir = tempfile::tempdir().unwrap();
    let faults = DiskFaults::none();
    let disk = FailingDisk::shared(&faults);
    let group = Group::start(config(dir.path()), Box::new(Journal::default()), disk).await.unwrap();
    group.propose(command(0)).await.unwrap();
    faults.set_full(true);
    group.snapshot().await.unwrap();
    while faults.full_errors.load(Ordering::SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
    // Commands that fit in the preallocated log still succeed.
    group.propose(command(1)).await.unwrap();
    faults.set_full(false);
    while group.status().snapshot.is_none() {
        tokio::task::yield_now().await;
    }

    // This command is larger than any segment, so the file must grow.
    faults.set_full(true);
    let large = tokio::spawn({
        let group = group.clone();
        async move { group.propose(Bytes::from(vec![7; 40 << 10])).await }
    });
    while !group.status().disk_full {
        tokio::task::yield_now().await;
    }
    faults.set_full(false);
    large.await.unwrap().unwrap();
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_machine_failure_stops_group() {
    let dir = tempfile::tempdir().unwrap();
    let (group, _) = start(config(dir.path())).await.unwrap();
    group.propose(command(0)).await.unwrap();
    let error = group.propose(Bytes::from_static(b"poison")).await.unwrap_err();
    assert!(matches!(&error, ProposeError::Stopped { .. }), "{error}");
    assert!(matches!(group.propose(command(1)).await, Err(ProposeError::Stopped { .. })));
    assert!(matches!(group.read_barrier().await, Err(ReadError::Stopped { .. })));
    let mut leading = group.leading();
    leading.wait_for(Option::is_none).await.unwrap();
    group.wait_stopped().await;
    assert!(group.status().stopped.is_some());
    group.shutdown().await.unwrap_err();
}

#[tokio::test]
async fn foreign_or_locked_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let (group, _) = start(config(dir.path())).await.unwrap();
    let in_use = start(config(dir.path())).await.err().unwrap();
    assert!(matches!(in_use, StartError::Io { .. }), "{in_use}");
    group.shutdown().await.unwrap();

    for other in [
        GroupConfig { cluster: ClusterId::from_random(9), ..config(dir.path()) },
        GroupConfig { name: "other".to_owned(), ..config(dir.path()) },
        GroupConfig { member: Some(MemberId(2)), ..config(dir.path()) },
    ] {
        let error = start(other).await.err().unwrap();
        assert!(matches!(error, StartError::Foreign { .. }), "{error}");
        assert!(error.to_string().contains("belongs to member 1 of group test"), "{error}");
    }
    start(config(dir.path())).await.unwrap().0.shutdown().await.unwrap();

    fs::remove_file(dir.path().join("identity")).unwrap();
    let error = start(config(dir.path())).await.err().unwrap();
    assert!(matches!(error, StartError::Corrupt { .. }), "{error}");
}

/// Deletes all log entries but keeps the vote.
fn lose_log(dir: &Path) {
    for entry in fs::read_dir(dir.join("log")).unwrap() {
        let path = entry.unwrap().path();
        if !path.ends_with("state") {
            fs::remove_file(path).unwrap();
        }
    }
}

#[tokio::test]
async fn log_shorter_than_state_fails_startup() {
    let dir = tempfile::tempdir().unwrap();
    let (group, journal) = start(config(dir.path())).await.unwrap();
    for n in 0..10 {
        group.propose(command(n)).await.unwrap();
    }
    group.shutdown().await.unwrap();
    lose_log(dir.path());
    let error =
        Group::start(config(dir.path()), Box::new(journal.clone()), RealDisk::shared()).await.err().unwrap();
    assert!(error.to_string().contains("the log ends at"), "{error}");
}

/// With `async`, a power loss can lose the log but not the state. The entries after the snapshot are then in
/// no log, so a joining member needs a newer snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gap_between_snapshot_and_log_triggers_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let config = GroupConfig { durability: Durability::Async, ..config(dir.path()) };
    let journal = Journal::default();
    let start = || Group::start(config.clone(), Box::new(journal.clone()), RealDisk::shared());
    let group = start().await.unwrap();
    group.propose(command(0)).await.unwrap();
    group.snapshot().await.unwrap();
    while group.status().snapshot.is_none() {
        tokio::task::yield_now().await;
    }
    for n in 1..10 {
        group.propose(command(n)).await.unwrap();
    }
    group.shutdown().await.unwrap();
    lose_log(dir.path());

    let group = start().await.unwrap();
    let purged = group.inner.log.shared.index.lock().purged.unwrap();
    let snapshot = group.status().snapshot.unwrap();
    assert!(snapshot.index >= purged.index, "{snapshot:?}, but the log starts after {purged}");
    group.propose(command(10)).await.unwrap();
    assert_eq!(journal.commands(), (0..=10).map(command).collect::<Vec<_>>());
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn durable_state_machine_applies_commands_once() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Journal::default();
    for round in 0..3u64 {
        let machine = Box::new(journal.clone());
        let group = Group::start(config(dir.path()), machine, RealDisk::shared()).await.unwrap();
        for n in 0..20 {
            assert_eq!(reply_index(&group.propose(command(n)).await.unwrap()), round * 20 + n);
        }
        group.shutdown().await.unwrap();
    }
    assert_eq!(journal.commands().len(), 60);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn asynchronous_durability_acknowledges_without_a_sync() {
    let dir = tempfile::tempdir().unwrap();
    let large = GroupConfig { segment_bytes: 1 << 20, durability: Durability::Async, ..config(dir.path()) };
    let (group, _) = start(large.clone()).await.unwrap();
    for n in 0..200 {
        group.propose(command(n)).await.unwrap();
    }
    assert!(group.status().counters.syncs < 20, "{:?}", group.status().counters);
    group.shutdown().await.unwrap();
    let (group, journal) = start(large).await.unwrap();
    assert_eq!(journal.commands().len(), 200);
    group.shutdown().await.unwrap();
}

/// Prints measurements of the proposer, without asserting on speed. Run with `--nocapture`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposer_figures() {
    let dir = match std::env::var_os("HAY_BENCH_DIR") {
        Some(parent) => tempfile::tempdir_in(parent).unwrap(),
        None => tempfile::tempdir().unwrap(),
    };
    let rounds: u64 = std::env::var("HAY_BENCH_ROUNDS").ok().and_then(|r| r.parse().ok()).unwrap_or(200);
    let clock = hay_common::clock::SystemClock::shared();
    let config = GroupConfig { segment_bytes: LOG_SEGMENT_BYTES, ..config(dir.path()) };
    let (group, _) = start(config).await.unwrap();
    for callers in [1u64, 16, 64] {
        let before = (group.status().counters, clock.monotonic());
        let tasks = (0..callers).map(|_| {
            let group = group.clone();
            tokio::spawn(async move {
                for _ in 0..rounds {
                    group.propose(Bytes::from_static(&[7; 100])).await.unwrap();
                }
            })
        });
        for task in join_all(tasks).await {
            task.unwrap();
        }
        let (after, took) = (group.status().counters, clock.monotonic() - before.1);
        let (commands, syncs) = (after.commands - before.0.commands, after.syncs - before.0.syncs);
        assert_eq!(commands, callers * rounds);
        println!(
            "{callers} callers: {:.0} commands/s, {:.1} commands per sync, {:.0} syncs/s",
            commands as f64 / took.as_secs_f64(),
            commands as f64 / syncs as f64,
            syncs as f64 / took.as_secs_f64(),
        );
    }
    group.shutdown().await.unwrap();
}
