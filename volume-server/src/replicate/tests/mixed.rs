//! Tests mixed volumes: two volumes with the same id, on servers that each consider their copy complete.

use super::super::Fill;
use super::links::LinkFault;
use super::*;
use crate::store::tests::max_size::stretch;
use crate::store::{AppendError, FillStart, NewNeedle};

const SEAL_EPOCH: Epoch = Epoch(2);
const MERGE_EPOCH: Epoch = Epoch(4);
const LEN: usize = 30_000;

fn new_needle(epoch: Epoch, needle: u128) -> NewNeedle {
    NewNeedle::new(epoch, NeedleKey(needle), COOKIE, 0, vec![data(needle, LEN)], None).unwrap()
}

impl TestCluster {
    /// Three servers: the first has needles 0 to 4, the second 10 to 29, and the third none.
    async fn with_mixed_volume() -> Self {
        let cluster = Self::with_holders(3, 2, SizeClass::Small).await;
        for (n, needles) in [(0, 0..5), (1, 10..30)] {
            let needles = needles.map(|needle: u128| new_needle(FIRST_EPOCH, needle)).collect();
            let stored = cluster.server_core(n).store().append(VOLUME, needles).await;
            assert!(stored.iter().all(Result::is_ok));
        }
        cluster
    }

    async fn seal_both(&self) {
        for n in 0..2 {
            self.seal(n, SEAL_EPOCH).await;
        }
        self.confirm_sources(&[0, 1]).await;
    }

    fn mixed_fill(&self, sources: &[usize]) -> Fill {
        Fill { mixed: true, ..self.fill_command(MERGE_EPOCH, sources, &[0, 1]) }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_volume_fill_needs_every_source() {
    let mut cluster = TestCluster::with_mixed_volume().await;
    cluster.holders = 3;
    cluster.seal_both().await;
    cluster.links.set(2, 1, LinkFault::Partitioned);
    let info = cluster.fill_with(2, cluster.mixed_fill(&[0, 1])).await;
    assert!(info.filling && info.fill_problem.unwrap().contains("cannot copy from every source"));
    cluster.links.heal();
    let info = cluster.fill_with(2, cluster.mixed_fill(&[0, 1])).await;
    assert_eq!((info.filling, info.incomplete, info.needles), (false, false, 25));
    assert!(cluster.can_read(2, 4, LEN).await && cluster.can_read(2, 29, LEN).await);
}

/// The other copy is complete, but has none of this file's needles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unopenable_file_is_not_replaced_in_a_mixed_volume() {
    let mut cluster = TestCluster::with_mixed_volume().await;
    cluster.seal_both().await;
    let mut before = Vec::new();
    let damage = |bytes: &mut Vec<u8>| {
        before.clone_from(bytes);
        // Damage more than one bit, since a single flip would be corrected.
        bytes[28..32].fill(0xa5);
    };
    cluster.edit(0, "00000007.state", damage).await;
    assert_eq!(cluster.server_core(0).store().broken().len(), 1);
    cluster.confirm_sources(&[1]).await;
    let info = cluster.fill_with(0, cluster.mixed_fill(&[1])).await;
    assert!(info.filling && info.fill_problem.unwrap().contains("other replicas may not hold its needles"));
    cluster.edit(0, "00000007.state", |bytes| *bytes = before).await;
    for needle in 0..5 {
        assert!(cluster.can_read(0, needle, LEN).await, "needle {needle}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_mixed_volume_keeps_each_replicas_needles() {
    let mut cluster = TestCluster::with_mixed_volume().await;
    cluster.shut_down(0).await;
    // Extend the file to nearly the maximum volume size.
    stretch(cluster.servers[0].dir.path(), VOLUME);
    cluster.start(0).await;
    cluster.seal_both().await;
    let info = cluster.fill_with(0, cluster.mixed_fill(&[1])).await;
    assert_eq!((info.filling, info.incomplete, info.fill_failures), (false, true, 0));
    assert!(info.fill_problem.unwrap().contains("exceed the maximum volume size"));
    for needle in 0..5 {
        assert!(cluster.can_read(0, needle, LEN).await, "needle {needle}");
    }
}

/// An earlier attempt grew the new file to its maximum size with the other copy's needles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_rebuild_keeps_space_for_local_needles() {
    let mut cluster = TestCluster::with_mixed_volume().await;
    cluster.seal_both().await;
    cluster.damage(0, 4, LEN).await;
    cluster.shut_down(0).await;
    let config = StoreConfig::new(cluster.servers[0].dir.path(), key().cluster());
    let config = StoreConfig { volume_bytes_max: 400_000, reserve_bytes: 0, ..config };
    let server_core = start_on(0, config, &cluster.links).await;
    cluster.links.set_server(0, Some(server_core.clone()));
    cluster.confirm_sources(&[1]).await;
    let begun = server_core.store().begin_fill(VOLUME, MERGE_EPOCH, SizeClass::Small, &[], 0);
    assert_eq!(begun.unwrap(), FillStart::Rebuilding);
    let stored = server_core
        .store()
        .fill(VOLUME, (10..30).map(|needle| new_needle(MERGE_EPOCH, needle)).collect())
        .await;
    assert_eq!(stored.last(), Some(&Err(AppendError::Full(VOLUME))));

    let info = cluster.fill_with(0, cluster.mixed_fill(&[1])).await;
    assert_eq!((info.filling, info.fill_failures), (false, 1), "{info:?}");
    let info = cluster.fill_with(0, cluster.mixed_fill(&[1])).await;
    assert_eq!((info.filling, info.incomplete, info.read_only), (false, true, None));
    assert!(info.fill_problem.unwrap().contains("exceed the maximum volume size") && info.needles > 4);
    for needle in 0..4 {
        assert!(cluster.can_read(0, needle, LEN).await, "needle {needle}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepting_a_loss_keeps_every_readable_needle() {
    let mut cluster = TestCluster::with_mixed_volume().await;
    cluster.seal_both().await;
    cluster.damage(0, 4, LEN).await;
    cluster.damage(1, 10, LEN).await;
    cluster.confirm_sources(&[0, 1]).await;
    assert!(cluster.server_core(0).store().read(VOLUME, NeedleKey(4), COOKIE).await.is_err());
    let info = cluster.fill_with(0, Fill { accept_loss: true, ..cluster.mixed_fill(&[1]) }).await;
    assert_eq!((info.filling, info.incomplete, info.damaged, info.needles), (false, false, false, 23));
    assert_eq!((info.read_only, info.fill_problem), (None, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepting_a_loss_completes_a_sole_replica_with_a_torn_tail() {
    let mut cluster = TestCluster::with_mixed_volume().await;
    cluster.edit(0, "00000007.vol", |bytes| bytes.extend([0xa5; 100])).await;
    assert!(cluster.info(0).incomplete);
    cluster.seal_both().await;
    let info = cluster.fill_with(0, Fill { accept_loss: true, ..cluster.mixed_fill(&[]) }).await;
    assert_eq!((info.filling, info.incomplete, info.needles), (false, false, 5));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_of_an_abandoned_volume_is_sealed_and_kept() {
    let cluster = TestCluster::with_mixed_volume().await;
    cluster.confirm(0, Epoch(0), VolumeState::Sealed, Membership::Dropped).await;
    let info = cluster.info(0);
    assert_eq!((info.state, info.needles), (VolumeState::Sealed, 5));
}
