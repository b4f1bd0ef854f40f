//! Tests of forced recovery with one surviving member.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::random::SeededRandom;

use super::super::disk::{DiskFaults, FailingDisk};
use super::super::{Journal, config, copy_dir};
use super::{Cluster, TIMEOUT, eventually, fast_dir};
use crate::storage::group_id::RECORD_FILE;
use crate::storage::lineage::LINEAGE_FILE;
use crate::{ForcedRecovery, Group, GroupConfig, StartError, SupersededMember, Survivor, force_single_node};

/// Runs the recovery with the command `recovery`, or as a dry run if `apply` is false.
async fn recover(dir: &Path, disk: &SharedDisk, apply: bool) -> Result<Survivor, StartError> {
    recover_with_seed(dir, disk, apply.then_some(77)).await
}

/// The seed determines the new group id.
async fn recover_with_seed(dir: &Path, disk: &SharedDisk, seed: Option<u64>) -> Result<Survivor, StartError> {
    let random = seed.map(SeededRandom::shared);
    let recovery = random.as_ref().map(|random| ForcedRecovery {
        random: random.as_ref(),
        commands: vec![Bytes::from_static(b"recovery")],
    });
    force_single_node(dir, "test", Box::new(Journal::default()), disk, recovery).await
}

/// Returns why the member has stopped. It can meet its successor before its start has ended.
async fn start_until_superseded(cluster: &mut Cluster, n: usize) -> String {
    match cluster.try_start(n).await {
        Ok(()) => tokio::time::timeout(TIMEOUT, cluster.group(n).wait_superseded()).await.unwrap(),
        Err(error) => error.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_recovers_alone_and_accepts_new_members() {
    let mut cluster = Cluster::bootstrapped(3, 40).await;
    cluster.write_among(&[0, 1, 2], "a").await;
    cluster.write_among(&[0, 1, 2], "b").await;
    cluster.wait_converged(&[0, 1, 2]).await;
    let members: Vec<_> = (1..3).map(|n| (cluster.group(n).member(), cluster.peers[n].clone())).collect();
    let (dir, disk) = (cluster.config(0).dir, RealDisk::shared());
    let in_use = recover(&dir, &disk, true).await.unwrap_err();
    assert!(in_use.to_string().contains("another process may be using"), "{in_use}");
    for n in 0..3 {
        cluster.kill(n).await;
    }
    let mut survivor = recover(&dir, &disk, false).await.unwrap();
    assert_eq!(recover(&dir, &disk, true).await.unwrap(), survivor, "the dry run changed nothing");
    survivor.others.sort();
    let mut expected = members.clone();
    expected.sort();
    assert_eq!((survivor.others, survivor.is_voter), (expected, true));
    assert_eq!(recover(&dir, &disk, true).await.unwrap().others, [], "a repeated run finds no other members");

    cluster.start(0).await;
    cluster.write_among(&[0], "alone").await;
    assert_eq!(cluster.applied_commands(0), ["a", "b", "recovery", "alone"]);
    assert_eq!(cluster.group(0).status().members.len(), 1);
    // A former member returns unexpectedly.
    let reason = start_until_superseded(&mut cluster, 1).await;
    assert!(reason.contains("superseded by the forced recovery at m0:1"), "{reason}");
    cluster.write_among(&[0], "undisturbed").await;
    assert!(!cluster.applied_commands(1).contains(&"alone".to_owned()));
    cluster.kill(1).await;
    assert_eq!(cluster.try_start(1).await.unwrap_err().to_string(), reason);
    let former_dir = cluster.config(1).dir;
    let superseded = SupersededMember::find(disk.as_ref(), &former_dir).unwrap().unwrap();
    assert!(superseded.rejoin(&disk, &former_dir, 5).unwrap().join(RECORD_FILE).exists());
    cluster.start(1).await;
    cluster.wait_converged(&[0, 1]).await;
    let id = cluster.group(1).member();
    while cluster.group(0).promote(id).await.is_err() {
        tokio::task::yield_now().await;
    }
    cluster.write_among(&[0, 1], "two").await;
    cluster.wait_converged(&[0, 1]).await;

    // A second recovery, from the new member, supersedes both earlier groups. Its calls alone convey that.
    eventually("the new member stores its ancestors", || {
        former_dir.join(LINEAGE_FILE).exists().then_some(())
    })
    .await;
    for n in 0..2 {
        cluster.kill(n).await;
    }
    recover_with_seed(&former_dir, &disk, Some(78)).await.unwrap();
    cluster.network.drop_calls_to("m1:1");
    cluster.start(1).await;
    for n in [2, 0] {
        let reason = start_until_superseded(&mut cluster, n).await;
        assert!(reason.contains("superseded by the forced recovery at m1:1"), "{reason}");
    }
    cluster.write_among(&[1], "last").await;
    cluster.stop().await;
}

/// Interrupts the recovery after each disk operation in turn. Running it again must complete it, and the
/// member must never be alone while it has the old group id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_recovery_can_be_repeated() {
    let mut cluster = Cluster::bootstrapped(3, 41).await;
    cluster.write_among(&[0, 1, 2], "a").await;
    cluster.wait_converged(&[0, 1, 2]).await;
    let from = cluster.config(0).dir;
    for n in 0..3 {
        cluster.kill(n).await;
    }
    let old_record = fs::read(from.join(RECORD_FILE)).unwrap();
    let real_disk = RealDisk::shared();
    let mut partial_runs = 0;
    for disk_operations in 0.. {
        let copy_root = fast_dir();
        let dir = copy_root.path().join("0");
        copy_dir(&from, &dir);
        let faults: Arc<DiskFaults> = DiskFaults::failing_after(disk_operations);
        let is_done = recover(&dir, &FailingDisk::shared(&faults), true).await.is_ok();
        let survivor = recover(&dir, &real_disk, false).await.unwrap();
        let has_new_group_id = fs::read(dir.join(RECORD_FILE)).unwrap() != old_record;
        assert!(
            has_new_group_id || !survivor.others.is_empty(),
            "{disk_operations}: the member is alone but has the old group id"
        );
        assert!(
            !is_done || survivor.others.is_empty(),
            "{disk_operations}: the recovery succeeded but other members remain"
        );
        partial_runs += usize::from(has_new_group_id && !survivor.others.is_empty());
        recover(&dir, &real_disk, true).await.unwrap();
        let journal = Journal::default();
        let alone_config = GroupConfig { member: None, ..config(&dir) };
        let group = Group::start(alone_config, Box::new(journal.clone()), real_disk.clone()).await.unwrap();
        group.propose(Bytes::from_static(b"b")).await.unwrap();
        let applied_commands = journal.commands();
        assert_eq!(
            (applied_commands.first().unwrap(), applied_commands.last().unwrap()),
            (&Bytes::from("a"), &Bytes::from("b"))
        );
        assert!(
            applied_commands.contains(&Bytes::from("recovery")),
            "{disk_operations}: {applied_commands:?}"
        );
        group.shutdown().await.unwrap();
        if is_done {
            break;
        }
    }
    assert!(partial_runs > 0, "no run was interrupted between the steps");
    cluster.stop().await;
}
