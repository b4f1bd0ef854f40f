//! Tests of forced recovery with one surviving member.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::random::SeededRandom;

use super::super::disk::{Failing, FailingDisk};
use super::super::{Journal, config, copy_dir};
use super::{Cluster, eventually, fast_dir};
use crate::{GoingOn, Group, GroupConfig, StartError, Survivor, go_on_alone};

/// Runs the recovery with the command `go on`, or as a dry run if `is_meant` is false.
async fn alone(dir: &Path, disk: &SharedDisk, is_meant: bool) -> Result<Survivor, StartError> {
    let random = SeededRandom::shared(77);
    let going_on =
        is_meant.then(|| GoingOn { random: random.as_ref(), commands: vec![Bytes::from_static(b"go on")] });
    go_on_alone((dir, "test"), Box::new(Journal::default()), disk, going_on).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_of_three_goes_on_alone_and_others_join_it() {
    let mut cluster = Cluster::formed(3, 40).await;
    cluster.write_among(&[0, 1, 2], "a").await;
    cluster.write_among(&[0, 1, 2], "b").await;
    cluster.agree(&[0, 1, 2]).await;
    let members: Vec<_> = (1..3).map(|n| (cluster.group(n).member(), cluster.peers[n].clone())).collect();
    let (dir, disk) = (cluster.config(0).dir, RealDisk::shared());
    let in_use = alone(&dir, &disk, true).await.unwrap_err();
    assert!(in_use.to_string().contains("another process uses"), "{in_use}");
    for n in 0..3 {
        cluster.kill(n).await;
    }
    let mut seen = alone(&dir, &disk, false).await.unwrap();
    assert_eq!(alone(&dir, &disk, true).await.unwrap(), seen, "it was only looked at");
    seen.others.sort();
    let mut wanted = members.clone();
    wanted.sort();
    assert_eq!((seen.others, seen.is_voter), (wanted, true));
    assert_eq!(alone(&dir, &disk, true).await.unwrap().others, [], "once");

    cluster.start(0).await;
    cluster.write_among(&[0], "alone").await;
    assert_eq!(cluster.has(0), ["a", "b", "go on", "alone"]);
    assert_eq!(cluster.group(0).status().members.len(), 1);
    // A former member returns unexpectedly.
    cluster.start(1).await;
    let says_why = || {
        let problems = cluster.group(1).status().members.into_iter().filter_map(|member| member.problem);
        problems.into_iter().find(|problem| problem.contains("another formation"))
    };
    eventually("it is told why it is refused", says_why).await;
    cluster.write_among(&[0], "undisturbed").await;
    assert!(!cluster.has(1).contains(&"alone".to_owned()));
    // With an empty directory, it can join.
    cluster.wipe(1).await;
    cluster.start(1).await;
    cluster.agree(&[0, 1]).await;
    let id = cluster.group(1).member();
    while cluster.group(0).promote(id).await.is_err() {
        tokio::task::yield_now().await;
    }
    cluster.write_among(&[0, 1], "two").await;
    cluster.agree(&[0, 1]).await;
    cluster.end().await;
}

/// Interrupts the recovery after each disk operation in turn. Running it again must complete it, and the
/// member must never be alone while it has the old formation id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_way_to_be_alone_that_was_cut_off_is_gone_again() {
    let mut cluster = Cluster::formed(3, 41).await;
    cluster.write_among(&[0, 1, 2], "a").await;
    cluster.agree(&[0, 1, 2]).await;
    let from = cluster.config(0).dir;
    for n in 0..3 {
        cluster.kill(n).await;
    }
    let formation = fs::read(from.join("formation")).unwrap();
    let real = RealDisk::shared();
    let mut cut_off_between = 0;
    for changes in 0.. {
        let place = fast_dir();
        let dir = place.path().join("0");
        copy_dir(&from, &dir);
        let failing: Arc<Failing> = Failing::after(changes);
        let is_done = alone(&dir, &FailingDisk::shared(&failing), true).await.is_ok();
        let seen = alone(&dir, &real, false).await.unwrap();
        let has_left = fs::read(dir.join("formation")).unwrap() != formation;
        assert!(has_left || !seen.others.is_empty(), "{changes}: alone where others know it");
        assert!(!is_done || seen.others.is_empty(), "{changes}: it said that it was done");
        cut_off_between += usize::from(has_left && !seen.others.is_empty());
        alone(&dir, &real, true).await.unwrap();
        let journal = Journal::default();
        let only = GroupConfig { member: None, ..config(&dir) };
        let group = Group::start(only, Box::new(journal.clone()), real.clone()).await.unwrap();
        group.propose(Bytes::from_static(b"b")).await.unwrap();
        let has = journal.commands();
        assert_eq!((has.first().unwrap(), has.last().unwrap()), (&Bytes::from("a"), &Bytes::from("b")));
        assert!(has.contains(&Bytes::from("go on")), "{changes}: {has:?}");
        group.shutdown().await.unwrap();
        if is_done {
            break;
        }
    }
    assert!(cut_off_between > 0, "the steps between are what this is about");
    cluster.end().await;
}
