//! Tests of snapshot transfer between members.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use hay_common::limits::MIB;

use super::{Cluster, eventually};
use crate::GroupConfig;
use crate::memory_network::NetworkFaults;

fn frequent_snapshots(config: GroupConfig) -> GroupConfig {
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
async fn interrupted_snapshot_transfer_is_retried() {
    let mut cluster = Cluster::new(3, 1);
    cluster.adjust_config = frequent_snapshots;
    for n in 0..3 {
        cluster.start(n).await;
    }
    let leader = cluster.leader().await;
    let lagging = (leader + 1) % 3;
    cluster.kill(lagging).await;
    let running: Vec<usize> = cluster.running();
    for letter in 'a'..='l' {
        cluster.write_among(&running, &letter.to_string().repeat(MIB / 2 + 1000)).await;
    }
    cluster.wait_converged(&running).await;
    let expected = cluster.slots[running[0]].journal.commands();
    cluster.purge(&running, 5).await;
    // The snapshot has about six data parts. The stream is truncated after three.
    cluster.network.set_faults(NetworkFaults { snapshot_parts_max: Some(4), ..NetworkFaults::default() });
    let before = cluster.network.snapshots_sent();
    cluster.start(lagging).await;
    eventually("the interrupted transfer is retried", || {
        (cluster.network.snapshots_sent() >= before + 3).then_some(())
    })
    .await;
    assert!(cluster.slots[lagging].journal.commands().is_empty(), "a partial snapshot is not installed");
    cluster.network.set_faults(NetworkFaults::default());
    eventually("the member has all commands", || {
        (cluster.slots[lagging].journal.commands() == expected).then_some(())
    })
    .await;
    // The status shows the snapshot slightly after the state machine has it.
    eventually("the status reports it", || cluster.group(lagging).status().snapshot).await;
    eventually("partial snapshots are removed", || incoming(&cluster, lagging).is_empty().then_some(()))
        .await;
    // The snapshot is now stored locally, so the next start uses it.
    cluster.kill(lagging).await;
    assert!(files_below(&cluster.config(lagging).dir.join("snapshots")) >= 2);
    cluster.start(lagging).await;
    eventually("the restarted member has all commands", || {
        (cluster.slots[lagging].journal.commands() == expected).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_starts_from_snapshot() {
    let mut cluster = Cluster::new(1, 2);
    cluster.adjust_config = frequent_snapshots;
    cluster.start(0).await;
    for n in 0..20 {
        cluster.write_among(&[0], &format!("{n}")).await;
    }
    cluster.purge(&[0], 10).await;
    let n = cluster.add_slot();
    cluster.peers.push(cluster.slots[n].address.clone());
    cluster.start(n).await;
    eventually("the member has all commands", || {
        (cluster.applied_commands(n) == cluster.applied_commands(0)).then_some(())
    })
    .await;
    assert!(cluster.network.snapshots_sent() > 0);
    cluster.stop().await;
}

/// Otherwise the member would need another snapshot, and under load would never catch up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_is_retained_during_snapshot_transfer() {
    let mut cluster = Cluster::new(1, 4);
    cluster.adjust_config = frequent_snapshots;
    cluster.start(0).await;
    for n in 0..20 {
        cluster.write_among(&[0], &format!("{n}")).await;
    }
    cluster.purge(&[0], 10).await;
    let new = cluster.add_slot();
    cluster.peers.push(cluster.slots[new].address.clone());
    cluster.slots[new].blocked_path_fragment = Some("building/meta");
    cluster.start(new).await;
    eventually("the member is storing a snapshot", || cluster.slots[new].disk.is_blocked().then_some(()))
        .await;
    let sent = cluster.network.snapshots_sent();
    for n in 20..60 {
        cluster.write_among(&[0], &format!("{n}")).await;
    }
    eventually("a newer snapshot", || cluster.group(0).status().snapshot.filter(|at| at.index > 50)).await;
    cluster.slots[new].disk.unblock();
    cluster.wait_converged(&[0, new]).await;
    assert_eq!(cluster.network.snapshots_sent(), sent, "the remaining entries came from the log");
    eventually("the log is purged after the member catches up", || cluster.has_purged(0, 40).then_some(()))
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_size_triggers_snapshots_on_followers() {
    let mut cluster = Cluster::new(3, 3);
    cluster.adjust_config = |config| GroupConfig { snapshot_every_bytes: 100 << 10, ..config };
    for n in 0..3 {
        cluster.start(n).await;
    }
    for n in 0..20u8 {
        let leader = cluster.leader().await;
        let _ = cluster.group(leader).propose(Bytes::from(vec![n; 20 << 10])).await;
    }
    let has_snapshot = |n: usize| cluster.group(n).status().snapshot.is_some();
    eventually("each has a snapshot", || (0..3).all(has_snapshot).then_some(())).await;
    cluster.stop().await;
}
