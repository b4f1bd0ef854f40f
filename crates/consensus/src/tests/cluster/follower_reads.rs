//! Reads on followers. `histories` has them under random faults.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;

use super::{Cluster, TIMEOUT};

impl Cluster {
    /// Reads on follower `n`, retrying while it refuses.
    async fn read_on_follower(&self, n: usize) -> Vec<String> {
        let served = async {
            while self.group(n).follower_barrier().await.is_err() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, served).await.expect("the follower never serves a read");
        self.applied_commands(n)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_sees_acknowledged_writes_or_refuses() {
    for size in [3, 5] {
        let cluster = Cluster::bootstrapped(size, 7).await;
        let leader = cluster.leader().await;
        let (follower, damaged) = ((leader + 1) % size, (leader + 2) % size);
        let group = cluster.group(leader);
        // Concurrent writes make the leader withhold its commit index.
        for round in 1..=10 {
            try_join_all((0..8).map(|_| group.propose(Bytes::from_static(b"x")))).await.unwrap();
            assert_eq!(cluster.read_on_follower(follower).await.len(), round * 8);
        }
        assert!(group.follower_barrier().await.is_err(), "the leader is no follower");

        let address = |n: usize| cluster.slots[n].address.as_str();
        cluster.network.drop_calls_to(address(follower));
        group.propose(Bytes::from_static(b"missed")).await.unwrap();
        assert!(cluster.group(follower).follower_barrier().await.is_err(), "it lacks an entry");
        cluster.network.cut(address(leader), address(follower));
        assert!(cluster.group(follower).follower_barrier().await.is_err(), "it gets no reply");
        cluster.network.heal();
        assert_eq!(cluster.read_on_follower(follower).await.last().unwrap(), "missed");

        cluster.read_on_follower(damaged).await;
        cluster.group(damaged).report_damage("a read failed".to_owned());
        assert!(cluster.group(damaged).follower_barrier().await.is_err(), "it is damaged");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_serves_reads_from_a_received_snapshot() {
    let mut cluster = Cluster::bootstrapped(3, 9).await;
    let leader = cluster.leader().await;
    let (follower, others) = ((leader + 1) % 3, [leader, (leader + 2) % 3]);
    cluster.kill(follower).await;
    cluster.write_among(&others, "missed").await;
    // No entry follows the snapshot, so openraft stores no commit index on the follower.
    let group = cluster.group(leader);
    let last = group.fresh_snapshot().await.unwrap().0.meta.last_log_id.unwrap().index;
    let purged = async {
        while !cluster.has_purged(leader, last - 1) {
            group.inner.raft.trigger().purge_log(last).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, purged).await.expect("the log is never purged");
    cluster.start(follower).await;
    assert_eq!(cluster.read_on_follower(follower).await.last().unwrap(), "missed");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_and_one_follower_of_five_confirm_no_read() {
    let cluster = Cluster::bootstrapped(5, 8).await;
    let old = cluster.leader().await;
    let [follower, majority @ ..] = [1, 2, 3, 4].map(|offset| (old + offset) % 5);
    cluster.read_on_follower(follower).await;
    let address = |n: usize| cluster.slots[n].address.as_str();
    cluster.network.partition(&[address(old), address(follower)], &majority.map(address));
    assert!(cluster.group(follower).follower_barrier().await.is_err());
    let isolated = cluster.group(old);
    tokio::select! {
        biased;
        Ok(()) = isolated.read_barrier() => panic!("the isolated leader confirmed a read"),
        () = cluster.write_among(&majority, "new") => {}
    }
    cluster.stop().await;
}
