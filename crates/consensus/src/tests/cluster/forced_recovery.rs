//! Tests of forced recovery with one surviving member.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::random::SeededRandom;

use super::super::disk::{DiskFaults, FailingDisk};
use super::super::{Journal, config, copy_dir};
use super::{Cluster, eventually, fast_dir};
use crate::storage::group_id::RECORD_FILE;
use crate::{ForcedRecovery, Group, GroupConfig, StartError, Survivor, force_single_node};

/// Runs the recovery with the command `recovery`, or as a dry run if `apply` is false.
async fn recover(dir: &Path, disk: &SharedDisk, apply: bool) -> Result<Survivor, StartError> {
    let random = SeededRandom::shared(77);
    let recovery = apply
        .then(|| ForcedRecovery { random: random.as_ref(), commands: vec![Bytes::from_static(b"recovery")] });
    force_single_node(dir, "test", Box::new(Journal::default()), disk, recovery).await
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
    cluster.start(1).await;
    let rejection_reason = || {
        let problems = cluster.group(1).status().members.into_iter().filter_map(|member| member.problem);
        problems.into_iter().find(|problem| problem.contains("different group id"))
    };
    eventually("the former member reports the rejection", rejection_reason).await;
    cluster.write_among(&[0], "undisturbed").await;
    assert!(!cluster.applied_commands(1).contains(&"alone".to_owned()));
    // With an empty directory, it can join.
    cluster.wipe(1).await;
    cluster.start(1).await;
    cluster.wait_converged(&[0, 1]).await;
    let id = cluster.group(1).member();
    while cluster.group(0).promote(id).await.is_err() {
        tokio::task::yield_now().await;
    }
    cluster.write_among(&[0, 1], "two").await;
    cluster.wait_converged(&[0, 1]).await;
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
