//! Tests of snapshot transfer between members.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use hay_common::limits::MIB;

use super::{Cluster, eventually};
use crate::GroupConfig;
use crate::switchboard::Weather;

fn eager(config: GroupConfig) -> GroupConfig {
    GroupConfig { snapshot_every_entries: 4, segment_bytes: 4 << 20, ..config }
}

fn files_below(dir: &Path) -> usize {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|e| if e.path().is_dir() { files_below(&e.path()) } else { 1 }).sum()
}

fn incoming(cluster: &Cluster, n: usize) -> Vec<String> {
    let dir = cluster.config(n).dir.join("snapshots");
    let names = fs::read_dir(dir).into_iter().flatten().flatten();
    names
        .filter_map(|e| e.file_name().into_string().ok())
        .filter(|name| name.starts_with("incoming"))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_that_lags_gets_a_snapshot_of_many_parts_however_often_it_is_cut() {
    let mut cluster = Cluster::new(3, 1);
    cluster.change = eager;
    for n in 0..3 {
        cluster.start(n).await;
    }
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    cluster.kill(late).await;
    let running: Vec<usize> = cluster.running();
    for letter in 'a'..='l' {
        cluster.write_among(&running, &letter.to_string().repeat(MIB / 2 + 1000)).await;
    }
    cluster.agree(&running).await;
    let expected = cluster.places[running[0]].journal.commands();
    cluster.purge(&running, 5).await;
    // The snapshot has about six data parts. The stream is truncated after three.
    cluster.board.weather(Weather { snapshot_parts_max: Some(4), ..Weather::default() });
    let before = cluster.board.snapshots_sent();
    cluster.start(late).await;
    eventually("it was cut, and tried again", || {
        (cluster.board.snapshots_sent() >= before + 3).then_some(())
    })
    .await;
    assert!(cluster.places[late].journal.commands().is_empty(), "nothing of a part is used");
    cluster.board.weather(Weather::default());
    eventually("it has all", || (cluster.places[late].journal.commands() == expected).then_some(())).await;
    // The status shows the snapshot slightly after the state machine has it.
    eventually("it says so", || cluster.group(late).status().snapshot).await;
    eventually("nothing is left of the others", || incoming(&cluster, late).is_empty().then_some(())).await;
    // The snapshot is now stored locally, so the next start uses it.
    cluster.kill(late).await;
    assert!(files_below(&cluster.config(late).dir.join("snapshots")) >= 2);
    cluster.start(late).await;
    eventually("it still has all", || (cluster.places[late].journal.commands() == expected).then_some(()))
        .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_begins_with_a_snapshot() {
    let mut cluster = Cluster::new(1, 2);
    cluster.change = eager;
    cluster.start(0).await;
    for n in 0..20 {
        cluster.write_among(&[0], &format!("{n}")).await;
    }
    cluster.purge(&[0], 10).await;
    let n = cluster.add_place();
    cluster.peers.push(cluster.places[n].address.clone());
    cluster.start(n).await;
    eventually("it has all", || (cluster.has(n) == cluster.has(0)).then_some(())).await;
    assert!(cluster.board.snapshots_sent() > 0);
    cluster.end().await;
}

/// Otherwise the member would need another snapshot, and under load would never catch up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_written_while_one_receives_a_snapshot_stays_in_the_log_for_it() {
    let mut cluster = Cluster::new(1, 4);
    cluster.change = eager;
    cluster.start(0).await;
    for n in 0..20 {
        cluster.write_among(&[0], &format!("{n}")).await;
    }
    cluster.purge(&[0], 10).await;
    let new = cluster.add_place();
    cluster.peers.push(cluster.places[new].address.clone());
    cluster.places[new].hold = Some("building/meta");
    cluster.start(new).await;
    eventually("it keeps a snapshot", || cluster.places[new].disk.holds_any().then_some(())).await;
    let sent = cluster.board.snapshots_sent();
    for n in 20..60 {
        cluster.write_among(&[0], &format!("{n}")).await;
    }
    eventually("a newer one", || cluster.group(0).status().snapshot.filter(|at| at.index > 50)).await;
    cluster.places[new].disk.let_go();
    cluster.agree(&[0, new]).await;
    assert_eq!(cluster.board.snapshots_sent(), sent, "it got the rest from the log");
    eventually("the log goes once nobody needs it", || cluster.has_purged(0, 40).then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_of_log_bring_followers_a_snapshot_too() {
    let mut cluster = Cluster::new(3, 3);
    cluster.change = |config| GroupConfig { snapshot_every_bytes: 100 << 10, ..config };
    for n in 0..3 {
        cluster.start(n).await;
    }
    for n in 0..20u8 {
        let leader = cluster.leader().await;
        let _ = cluster.group(leader).propose(Bytes::from(vec![n; 20 << 10])).await;
    }
    let has_one = |n: usize| cluster.group(n).status().snapshot.is_some();
    eventually("each has a snapshot", || (0..3).all(has_one).then_some(())).await;
    cluster.end().await;
}
