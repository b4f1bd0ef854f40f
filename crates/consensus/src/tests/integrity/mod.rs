//! Tests of a lone member with damaged files.

mod tables;

use std::fs;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use hay_common::disk::RealDisk;
use parking_lot::Mutex;
use tempfile::TempDir;

use self::tables::{SCAN, Tables, table_files};
use super::cluster::{eventually, fast_dir};
use super::disk::{DiskFaults, FailingDisk};
use super::{command, config};
use crate::limits::DAMAGE_RESTARTS_MAX;
use crate::{Group, GroupConfig, ProposeError, ReadError, RecoveryCopy, StartError};

/// One member's directory, and the commands that it has acknowledged.
struct Member {
    dir: TempDir,
    config: GroupConfig,
    is_checked: bool,
    acknowledged: Vec<Bytes>,
    commands: Arc<Mutex<Vec<Bytes>>>,
}

impl Member {
    fn new(recovery_copy: RecoveryCopy) -> Self {
        let dir = fast_dir();
        let mut config = config(&dir.path().join("raft"));
        (config.snapshot_every_entries, config.free_space_reserve_bytes) = (10, 0);
        config.integrity.recovery_copy = recovery_copy;
        Self { dir, config, is_checked: true, acknowledged: Vec::new(), commands: Arc::default() }
    }

    /// A stopped member whose log no longer starts at the first entry.
    async fn with_purged_log(recovery_copy: RecoveryCopy) -> Self {
        let mut member = Self::new(recovery_copy);
        let group = member.start().await;
        member.write(&group, 40).await;
        group.fresh_snapshot().await.unwrap();
        eventually("a purge", || purged(&group)).await;
        // The final snapshot is then newer than the recovery copy.
        member.write(&group, 3).await;
        group.shutdown().await.unwrap();
        member
    }

    async fn try_start(&mut self) -> Result<Group, StartError> {
        let mut tables = Tables::open(self.dir.path());
        (tables.is_checked, self.commands) = (self.is_checked, tables.commands.clone());
        Group::start(self.config.clone(), Box::new(tables), RealDisk::shared()).await
    }

    /// Starts the member and checks that it is healthy and has lost nothing.
    async fn start(&mut self) -> Group {
        let group = self.try_start().await.unwrap();
        assert_eq!(*self.commands.lock(), self.acknowledged);
        assert_eq!(group.status().problem(), None);
        assert!(!self.path("raft/damaged").exists());
        group
    }

    async fn write(&mut self, group: &Group, count: usize) {
        for _ in 0..count {
            let command = command(self.acknowledged.len() as u64);
            self.acknowledged.push(group.propose(command).await.unwrap());
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The newest published directory in `raft/snapshots` or `raft/recovery`.
    fn published(&self, kind: &str) -> PathBuf {
        let paths = fs::read_dir(self.path("raft").join(kind)).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.to_str().unwrap().contains("/snap-")).max().unwrap()
    }

    /// Flips a byte in the state's oldest file, which every snapshot shares.
    fn corrupt_state(&self) {
        flip(&table_files(&self.path("state"))[0]);
    }
}

fn flip(path: &Path) {
    let byte = fs::read(path).unwrap()[0];
    fs::File::options().write(true).open(path).unwrap().write_all_at(&[!byte], 0).unwrap();
}

fn purged(group: &Group) -> Option<u64> {
    group.inner.log.shared.index.lock().purged.map(|id| id.index)
}

#[track_caller]
fn assert_warns(group: &Group, text: &str) {
    let warnings = group.status().integrity.warnings;
    assert!(warnings.iter().any(|warning| warning.contains(text)), "{warnings:?}");
}

/// Waits until the recovery copy is at the current snapshot, so that neither changes any more.
async fn wait_for_copy(group: &Group) {
    let index = group.fresh_snapshot().await.unwrap().0.index();
    eventually("a recovery copy", || {
        group.inner.guardian.copies.current().filter(|copy| copy.index() == index)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_state_is_rebuilt_from_the_recovery_copy() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    // The second round fails if the first has linked the state to the copy.
    for round in 0..2 {
        let copied = table_files(&member.published("recovery").join("state"));
        assert!(copied.iter().all(|path| fs::metadata(path).unwrap().nlink() == 1));
        member.corrupt_state();
        let group = member.start().await;
        assert_warns(&group, "recovered from the recovery copy and the log");
        assert!(member.path(&format!("quarantined-{round}")).exists());
        member.write(&group, 1).await;
        group.shutdown().await.unwrap();
    }
    let group = member.start().await;
    assert_warns(&group, "recovered from");
    assert_eq!(group.scrub().await.damage, None);
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn complete_log_needs_no_copy() {
    let mut member = Member::new(RecoveryCopy::Auto);
    let group = member.start().await;
    member.write(&group, 3).await;
    group.shutdown().await.unwrap();
    assert_eq!(fs::read_dir(member.path("raft/recovery")).unwrap().count(), 0);
    member.corrupt_state();
    let group = member.start().await;
    assert_warns(&group, "recovered from the log");
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn existing_store_gets_a_copy_which_off_removes() {
    let mut member = Member::with_purged_log(RecoveryCopy::Off).await;
    member.config.integrity.recovery_copy = RecoveryCopy::Auto;
    let group = member.start().await;
    eventually("a recovery copy", || group.inner.guardian.copies.current()).await;
    group.shutdown().await.unwrap();
    member.config.integrity.recovery_copy = RecoveryCopy::Off;
    let group = member.start().await;
    eventually("its removal", || {
        fs::read_dir(member.path("raft/recovery")).unwrap().next().is_none().then_some(())
    })
    .await;
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_kept_since_a_large_copy() {
    let mut member = Member::new(RecoveryCopy::On);
    let group = member.start().await;
    for _ in 0..5 {
        member.acknowledged.push(group.propose(Bytes::from(vec![7; 1 << 20])).await.unwrap());
    }
    member.write(&group, 10).await;
    group.fresh_snapshot().await.unwrap();
    let copy = eventually("a recovery copy", || group.inner.guardian.copies.current()?.index()).await;
    member.write(&group, 60).await;
    eventually("a purge", || purged(&group)).await;
    assert!(purged(&group) <= Some(copy));
    group.shutdown().await.unwrap();
    member.corrupt_state();
    member.start().await.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_space_skips_the_copy_and_releases_the_log() {
    let mut member = Member::new(RecoveryCopy::Auto);
    member.config.free_space_reserve_bytes = u64::MAX;
    let group = member.start().await;
    member.write(&group, 40).await;
    group.fresh_snapshot().await.unwrap();
    eventually("a purge", || purged(&group)).await;
    eventually("a warning", || group.status().integrity.warnings.pop()).await;
    assert_warns(&group, "cannot make a recovery copy");
    assert_eq!(fs::read_dir(member.path("raft/recovery")).unwrap().count(), 0);
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_found_by_a_command_or_the_scrub_is_repaired_by_a_restart() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    member.is_checked = false;
    for by_scrub in [true, false] {
        let group = member.start().await;
        wait_for_copy(&group).await;
        member.corrupt_state();
        if by_scrub {
            assert!(group.scrub().await.damage.unwrap().contains("checksum mismatch"));
        } else {
            group.propose(SCAN).await.unwrap_err();
            member.acknowledged.push(SCAN);
            let mut metrics = group.inner.raft.server_metrics();
            while metrics.changed().await.is_ok() {}
            group.wait_damaged().await;
            assert!(group.wait_stopped().now_or_never().is_none(), "the caller must restart, not exit");
        }
        assert!(matches!(group.propose(command(0)).await, Err(ProposeError::NotLeader { .. })));
        assert!(matches!(group.read_barrier().await, Err(ReadError::NotLeader { .. })));
        assert!(group.status().problem().unwrap().contains("damaged") && !group.status().leading);
        assert!(group.wait_damaged().await.contains("checksum mismatch"));
        assert_eq!(group.shutdown().await.is_ok(), by_scrub);
    }
    member.start().await.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_found_during_replay_is_repaired_by_the_same_start() {
    // The log records that the command is committed only if another entry follows it.
    for entries_after in [0, 2] {
        let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
        let group = member.start().await;
        member.acknowledged.push(group.propose(SCAN).await.unwrap());
        member.write(&group, entries_after).await;
        group.crash().await;
        member.corrupt_state();
        member.is_checked = false;
        let group = member.start().await;
        assert_warns(&group, "recovered from the recovery copy");
        group.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_without_a_source_serves_reads_and_keeps_everything() {
    let mut member = Member::with_purged_log(RecoveryCopy::Off).await;
    let mut group = member.start().await;
    member.corrupt_state();
    group.report_damage("a read failed".to_owned());
    for _ in 0..2 {
        eventually("reads resume", || group.status().leading.then_some(())).await;
        group.read_barrier().await.unwrap();
        assert!(matches!(group.propose(SCAN).await, Err(ProposeError::Stopped { .. })));
        assert!(group.status().problem().unwrap().contains("restore a backup"));
        assert!(group.wait_damaged().now_or_never().is_none());
        group.shutdown().await.unwrap();
        group = member.try_start().await.unwrap();
    }
    assert!(group.status().problem().unwrap().contains("log entries 0 to"));
    assert!(!member.path("quarantined-0").exists());
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_state_and_copy_fail_the_start() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    member.corrupt_state();
    fs::remove_dir_all(member.path("state")).unwrap();
    flip(&table_files(&member.published("recovery").join("state"))[0]);
    let before = [member.published("snapshots"), member.published("recovery")];
    let error = member.try_start().await.err().unwrap();
    assert!(error.is_damage() && error.to_string().contains("exist only in the damaged files"), "{error}");
    assert!(before.iter().all(|path| path.exists()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuild_never_drops_applied_entries() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    let group = member.start().await;
    wait_for_copy(&group).await;
    group.shutdown().await.unwrap();
    // Put back a log that lacks the last entry.
    super::copy_dir(&member.path("raft/log"), &member.path("old-log"));
    let group = member.start().await;
    member.write(&group, 1).await;
    group.shutdown().await.unwrap();
    fs::remove_dir_all(member.path("raft/log")).unwrap();
    fs::rename(member.path("old-log"), member.path("raft/log")).unwrap();
    member.corrupt_state();
    let error = member.try_start().await.err().unwrap();
    assert!(error.is_damage() && error.to_string().contains("exist only in the damaged files"), "{error}");
    assert!(!member.path("quarantined-0").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_metadata_of_a_snapshot_or_copy_is_replaced_at_start() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    for (kind, loses_state) in [("snapshots", false), ("recovery", false), ("snapshots", true)] {
        fs::write(member.published(kind).join("meta"), b"garbage").unwrap();
        if loses_state {
            fs::remove_dir_all(member.path("state")).unwrap();
        }
        let group = member.start().await;
        let warning = group.status().integrity.warnings.pop().unwrap();
        assert!(warning.contains(&format!("/{kind}/")), "{warning}");
        wait_for_copy(&group).await;
        group.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrub_replaces_redundant_files_without_a_restart() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    let group = member.start().await;
    wait_for_copy(&group).await;
    // Unlink the snapshot's file from the state first.
    let shared = table_files(&member.published("snapshots").join("state")).remove(0);
    fs::remove_file(&shared).unwrap();
    fs::write(&shared, b"garbage").unwrap();
    flip(&table_files(&member.published("recovery").join("state"))[0]);
    flip(&member.path("raft/identity"));
    let result = group.scrub().await;
    assert_eq!((result.repaired.len(), &result.damage, &result.error), (3, &None, &None), "{result:?}");
    assert_warns(&group, "replaced a damaged recovery copy");
    let again = group.scrub().await;
    assert!(again.repaired.is_empty() && again.bytes > 0, "{again:?}");
    member.write(&group, 1).await;
    group.shutdown().await.unwrap();
    member.corrupt_state();
    member.start().await.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_log_is_replaced_from_the_state() {
    let mut member = Member::new(RecoveryCopy::Auto);
    let group = member.start().await;
    member.write(&group, 3).await;
    let record = group.inner.log.shared.index.lock().location(4).unwrap();
    let segment = fs::File::options().write(true).open(&record.segment.path).unwrap();
    segment.write_all_at(b"garbage", record.offset + 16).unwrap();
    assert!(group.scrub().await.damage.is_some());
    group.wait_damaged().await;
    group.shutdown().await.unwrap();
    let group = member.start().await;
    eventually("a recovery copy", || group.inner.guardian.copies.current()).await;
    assert_eq!(group.scrub().await.damage, None);
    assert!(!member.path("quarantined-0").exists());
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scheduled_scrub_is_remembered_across_restarts() {
    let mut member = Member::new(RecoveryCopy::Auto);
    member.config.integrity.scrub_every = Some(Duration::from_millis(20));
    let group = member.start().await;
    let scrubbed_ms = eventually("a scrub", || group.status().integrity.last_scrub_ms).await;
    group.shutdown().await.unwrap();
    member.config.integrity.scrub_every = None;
    let group = member.start().await;
    assert!(group.status().integrity.last_scrub_ms >= Some(scrubbed_ms));
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_are_limited() {
    let mut member = Member::new(RecoveryCopy::Auto);
    for _ in 0..DAMAGE_RESTARTS_MAX {
        let group = member.start().await;
        member.write(&group, 1).await;
        group.report_damage("a read failed".to_owned());
        group.wait_damaged().await;
        group.shutdown().await.unwrap();
    }
    let group = member.start().await;
    group.report_damage("a read failed".to_owned());
    eventually("the limit", || group.status().problem().filter(|text| text.contains("postponed"))).await;
    group.read_barrier().await.unwrap();
    assert!(group.wait_damaged().now_or_never().is_none());
    group.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forced_recovery_refuses_a_damaged_survivor() {
    let member = Member::with_purged_log(RecoveryCopy::Off).await;
    member.corrupt_state();
    let (machine, disk) = (Box::new(Tables::open(member.dir.path())), RealDisk::shared());
    let dry_run = crate::force_single_node(&member.config.dir, &member.config.name, machine, &disk, None);
    let error = dry_run.await.unwrap_err();
    assert!(error.is_damage() && error.to_string().contains("checksum mismatch"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rebuild_that_does_not_fit_serves_reads_until_there_is_space() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    member.corrupt_state();
    let faults = DiskFaults::none();
    *faults.free_bytes.lock() = Some(0);
    let tables = Box::new(Tables::open(member.dir.path()));
    let group = Group::start(member.config.clone(), tables, FailingDisk::shared(&faults)).await.unwrap();
    group.read_barrier().await.unwrap();
    assert!(group.status().problem().unwrap().contains("make room and restart"));
    group.shutdown().await.unwrap();
    member.start().await.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_renewal_keeps_the_old_copy_and_its_log() {
    let mut member = Member::with_purged_log(RecoveryCopy::Auto).await;
    let group = member.start().await;
    wait_for_copy(&group).await;
    let (recovery, aside) = (member.path("raft/recovery"), member.path("aside"));
    fs::rename(&recovery, &aside).unwrap();
    fs::write(&recovery, b"not a directory").unwrap();
    member.write(&group, 1).await;
    group.fresh_snapshot().await.unwrap();
    eventually("a warning", || group.status().integrity.warnings.pop()).await;
    assert_warns(&group, "cannot make a recovery copy");
    member.write(&group, 60).await;
    group.shutdown().await.unwrap();
    fs::remove_file(&recovery).unwrap();
    fs::rename(&aside, &recovery).unwrap();
    member.corrupt_state();
    let group = member.start().await;
    assert_warns(&group, "recovered from the recovery copy");
    group.shutdown().await.unwrap();
}
