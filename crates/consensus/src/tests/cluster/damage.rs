//! Tests of damage in a group of three.

use std::fs;

use futures::StreamExt;

use super::{Cluster, eventually};
use crate::network::transfer::{await_done, read_parts};
use crate::network::wire::{self, SnapshotHeader};
use crate::storage::snapshot::SnapshotDir;
use crate::transport::TransportError;
use crate::{GroupConfig, ReadError};

const ALL: [usize; 3] = [0, 1, 2];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_leader_steps_down_and_returns_under_its_id() {
    let mut cluster = Cluster::bootstrapped(3, 1).await;
    cluster.write_among(&ALL, "before").await;
    let old = cluster.leader().await;
    let (group, others): (_, Vec<usize>) =
        (cluster.group(old), ALL.into_iter().filter(|n| *n != old).collect());
    group.report_damage("a read failed".to_owned());
    assert!(matches!(group.read_barrier().await, Err(ReadError::NotLeader { .. })));
    assert_eq!(group.wait_damaged().await, "a read failed");
    cluster.write_among(&others, "meanwhile").await;
    assert!(group.leading().borrow().is_none());
    cluster.kill(old).await;
    cluster.start(old).await;
    cluster.wait_converged(&ALL).await;
    let status = cluster.group(old).status();
    assert_eq!((status.member, status.integrity.damage), (group.member(), None));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sender_replaces_its_corrupt_snapshot() {
    let mut cluster = Cluster::new(3, 2);
    cluster.adjust_config = |config| GroupConfig { snapshot_every_entries: 4, ..config };
    for n in ALL {
        cluster.start(n).await;
    }
    cluster.write_among(&ALL, "before").await;
    let lagging = (cluster.leader().await + 1) % 3;
    cluster.kill(lagging).await;
    let running = cluster.running();
    for n in 0..30 {
        cluster.write_among(&running, &format!("{n}")).await;
    }
    cluster.purge(&running, 15).await;
    let groups: Vec<_> = running.iter().map(|n| cluster.group(*n)).collect();
    assert!(
        groups.iter().all(|group| group.inner.guardian.copies.current().is_none()),
        "three voters keep no copy"
    );
    // `purge` may have left a snapshot request queued, which would replace the corrupt snapshot unnoticed.
    cluster.write_among(&running, "last").await;
    cluster.wait_converged(&running).await;
    for group in &groups {
        let snapshot = group.fresh_snapshot().await.unwrap();
        fs::write(snapshot.dir().join("commands"), b"garbage").unwrap();
    }
    cluster.start(lagging).await;
    cluster.wait_converged(&ALL).await;
    let warnings = || groups.iter().flat_map(|group| group.status().integrity.warnings);
    eventually("a warning", || warnings().find(|warning| warning.contains("replaced a damaged snapshot")))
        .await;
    assert!(ALL.iter().all(|n| cluster.group(*n).status().integrity.damage.is_none()));
    cluster.stop().await;
}

/// A released sender does not verify its snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receiver_rejects_a_corrupt_snapshot_and_keeps_running() {
    let cluster = Cluster::bootstrapped(3, 3).await;
    cluster.write_among(&ALL, "before").await;
    cluster.wait_converged(&ALL).await;
    let leader = cluster.leader().await;
    let (sender, receiver) = (cluster.group(leader), cluster.group((leader + 1) % 3));
    let snapshot = sender.fresh_snapshot().await.unwrap().0;
    fs::write(snapshot.state_dir().join("commands"), b"garbage").unwrap();
    let mut meta = snapshot.meta.clone();
    meta.last_log_id.as_mut().unwrap().index += 100;
    let vote = sender.inner.raft.metrics().borrow().vote;
    let header = wire::encode(&SnapshotHeader { vote, meta }).unwrap();
    let begin = sender.inner.network.envelope(Some(receiver.member()), header);
    let parts = read_parts(begin, SnapshotDir::Published(snapshot));
    let parts = parts.map(|part| part.map_err(|error| TransportError::Unreachable(error.to_string())));
    let error =
        await_done(receiver.receive_snapshot(parts.boxed()).await.unwrap(), |_| ()).await.unwrap_err();
    assert!(error.to_string().contains("failed its verification"), "{error}");
    cluster.write_among(&ALL, "after").await;
    cluster.wait_converged(&ALL).await;
    assert_eq!((receiver.status().stopped, receiver.status().integrity.damage), (None, None));
    cluster.stop().await;
}
