//! Codes a volume on simulated disks. The tests act as the masters.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::tiers::{CODED_LABEL, Heat, IndexSource, MoveOptions, Scheme, StripeId, StripeLayout};
use hay_rpc::convert::WireId;
use hay_simulated_disk::{Choices, CrashKind, SimulatedDisk};

use super::super::Fill;
use super::*;
use crate::erasure::{Encoding, StripeScan};
use crate::store::NewNeedle;
use crate::store::rules::{Rule, disable_rule};

// Servers 0 to 3 hold the shards of 2+2.
const SOURCE: usize = 4;
const SPARE: usize = 5;
const INDEX: usize = 6;
const OTHER_INDEX: usize = 7;
/// The length of each needle. A needle's key is its position.
const LENGTHS: [usize; 5] = [1, 70_000, 4_096, 0, 40_000];

struct Cluster {
    links: Arc<Links>,
    disks: Vec<SimulatedDisk>,
    layout: StripeLayout,
    epoch: Epoch,
}

impl Cluster {
    async fn new(seed: u64) -> Self {
        let (scheme, addresses) = (Scheme::new(2, 2).unwrap(), (0..4).map(address).collect());
        let cluster = Self {
            links: Links::between(8),
            disks: (0..8).map(|_| SimulatedDisk::new(Choices::seeded(seed))).collect(),
            layout: StripeLayout { volume: VOLUME, stripe: StripeId(0), scheme, data_bytes: 0, addresses },
            epoch: Epoch(2),
        };
        for n in 0..8 {
            cluster.restart(n).await;
        }
        let store = cluster.server(SOURCE).store().clone();
        store.create(VOLUME, FIRST_EPOCH, SizeClass::Small).unwrap();
        let new = |(key, length)| {
            NewNeedle::new(FIRST_EPOCH, NeedleKey(key), COOKIE, 0, vec![data(key, length)], None).unwrap()
        };
        assert!(store.append(VOLUME, (0..).zip(LENGTHS).map(new).collect()).await.iter().all(Result::is_ok));
        cluster.confirm(SOURCE).await;
        cluster
    }

    async fn coded(seed: u64) -> Self {
        let mut cluster = Self::new(seed).await;
        cluster.encode().await.unwrap();
        cluster
    }

    async fn restart(&self, n: usize) {
        if let Some(server) = self.links.server_core(n) {
            server.shutdown().await;
        }
        let tier = if n >= INDEX { CODED_LABEL } else { "hot" };
        let seed = self.disks[n].calls() * 8 + n as u64;
        moves::start_simulated(&self.links, n, &self.disks[n], tier, Default::default(), seed).await;
    }

    fn server(&self, n: usize) -> Arc<VolumeServer> {
        self.links.server_core(n).unwrap()
    }

    fn member(&self, n: usize) -> Member {
        Member { node: self.server(n).node(), address: address(n) }
    }

    async fn confirm(&self, n: usize) {
        let (state, membership, members) = (VolumeState::Sealed, Membership::Member, vec![self.member(n)]);
        self.server(n)
            .replication
            .confirm(&Confirmation { volume: VOLUME, epoch: self.epoch, state, membership, members })
            .unwrap();
        self.server(n).tiers.coded.iter().for_each(|coded| coded.set_layouts(vec![self.layout.clone()]));
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    /// Runs a fill, which is a move if it has a source. Returns the target's problem unless it finishes.
    async fn fill(
        &mut self,
        source: Option<usize>,
        target: usize,
        index: Option<IndexSource>,
    ) -> Result<(), String> {
        self.epoch.0 += 1;
        let fill = Fill {
            salvage: None,
            volume: VOLUME,
            epoch: self.epoch,
            class: SizeClass::Small,
            sources: source.map(|n| self.member(n)).into_iter().collect(),
            members: vec![self.member(target)],
            size_bytes: 0,
            mixed: false,
            accept_loss: false,
            move_options: source.map(|_| MoveOptions { bytes_per_s: 1 << 30, heat: Heat::default() }),
            bytes_per_s: None,
            stripe: index.map(|index| (self.layout.clone(), index)),
        };
        let (server, (_stop, stopped)) = (self.server(target), tokio::sync::watch::channel(false));
        server.replication.fill(fill, stopped);
        drop(server.replication.fill_permits.acquire().await);
        let problem = server.replication.entry(VOLUME).lock().fill_history.problem.clone();
        problem.map_or(Ok(()), Err)
    }

    /// Makes one attempt, with a new stripe.
    async fn encode(&mut self) -> Result<(), String> {
        self.layout.stripe.0 += 1;
        self.fill(Some(SOURCE), INDEX, Some(IndexSource::Encode)).await
    }

    fn start_encoding(&self) -> Encoding {
        Encoding::start(self.server(INDEX).tiers.coded.clone().unwrap(), self.layout.clone())
    }

    async fn rebuild(&self, number: usize, target: usize, generation: u64) -> Result<(), Failure> {
        let server = self.server(target);
        crate::erasure::rebuild(
            &server.store.shards,
            &server.tiers.shard_client,
            &self.layout,
            number,
            generation,
            None,
            || 0,
        )
        .await
    }

    /// Reads needles in one batch, and returns the first error. Panics on wrong bytes.
    async fn read(&self, n: usize, keys: &[u128]) -> Result<(), ErrorCode> {
        let item = |key: &u128| v1::ReadItem {
            volume: VOLUME.0,
            key: NeedleKey(*key).to_wire(),
            cookie: COOKIE.0,
            ..Default::default()
        };
        let request = tonic::Request::new(v1::ReadBatchRequest { items: keys.iter().map(item).collect() });
        let reply =
            v1::volume_server::Volume::read_batch(&*self.server(n), request).await.unwrap().into_inner();
        assert_eq!(reply.results.len(), keys.len());
        let mut outcome = Ok(());
        for (key, result) in keys.iter().zip(reply.results) {
            match result.failure {
                Some(failure) => outcome = outcome.and(Err(Failure::from(failure).code)),
                None => assert!(result.data == data(*key, LENGTHS[*key as usize]), "needle {key} differs"),
            }
        }
        outcome
    }

    /// Reads all needles through server `n`, which cannot reach the servers in `without`.
    async fn read_all(&self, n: usize, without: &[usize]) -> Result<(), ErrorCode> {
        self.confirm(n).await;
        without.iter().for_each(|to| self.links.set(n, *to, LinkFault::Partitioned));
        let read = self.read(n, &[4, 0, 1, 2, 3]).await;
        self.links.heal();
        read
    }

    fn shard_files(&self, n: usize) -> Vec<PathBuf> {
        self.disks[n]
            .image()
            .paths()
            .filter(|path| path.to_str().unwrap().contains(".shard"))
            .map(Into::into)
            .collect()
    }

    async fn cut_power(&self) {
        for (n, disk) in self.disks.iter().enumerate() {
            disk.crash(CrashKind::PowerLost);
            self.restart(n).await;
        }
    }

    async fn end(self) {
        for n in 0..8 {
            self.server(n).shutdown().await;
            self.links.set_server(n, None);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_small_read_is_one_read_of_one_disk() {
    let cluster = Cluster::coded(1).await;
    cluster.confirm(INDEX).await;
    let calls = || cluster.disks[..INDEX].iter().map(SimulatedDisk::calls).sum::<u64>();
    let before = calls();
    assert_eq!(cluster.read(INDEX, &[2]).await, Ok(()));
    assert_eq!(calls() - before, 1);
}

#[tokio::test(start_paused = true)]
async fn reads_survive_any_two_lost_or_slow_shards() {
    let cluster = Cluster::coded(1).await;
    for pair in (0..4).flat_map(|one| (0..one).map(move |other| [one, other])) {
        assert_eq!(cluster.read_all(INDEX, &pair).await, Ok(()), "without {pair:?}");
        tokio::time::sleep(Duration::from_secs(5)).await;
        pair.iter().for_each(|to| cluster.links.set(INDEX, *to, LinkFault::Slow(Duration::from_secs(60))));
        // The time is simulated.
        let read = tokio::time::timeout(Duration::from_secs(1), cluster.read_all(INDEX, &[])).await;
        assert_eq!(read, Ok(Ok(())), "with slow {pair:?}");
    }
    assert_eq!(cluster.read_all(INDEX, &[0, 1, 2]).await, Err(ErrorCode::Unavailable));
    assert_eq!(cluster.read_all(INDEX, &[]).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn corruption_in_every_shard_is_recovered_block_by_block() {
    let cluster = Cluster::coded(1).await;
    for n in 0..4 {
        let file = cluster.shard_files(n).remove(0);
        cluster.disks[n].corrupt(|image| image.flip_bit(&file, 8 * 4_200 * (n as u64 + 1)));
    }
    assert_eq!(cluster.read_all(INDEX, &[]).await, Ok(()));
    let is_intact = |n| cluster.server(n).store.shards.reports()[&cluster.layout.shard(n)].is_intact();
    for n in 0..4 {
        assert!(!is_intact(n));
        cluster.rebuild(n, n, 1).await.unwrap();
        // A delayed command for the earlier file has no effect.
        cluster.server(n).store.shards.delete(cluster.layout.shard(n), 0).unwrap();
        assert!(is_intact(n));
    }
    assert_eq!(cluster.read_all(INDEX, &[0, 1]).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn corruption_that_a_read_found_outlives_a_restart() {
    let cluster = Cluster::coded(1).await;
    let (file, id) = (cluster.shard_files(0).remove(0), cluster.layout.shard(0));
    cluster.disks[0].corrupt(|image| image.flip_bit(&file, 8 * 4_200));
    assert_eq!(cluster.read_all(INDEX, &[]).await, Ok(()));
    cluster.restart(0).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(cluster.server(0).store.shards.reports()[&id].is_corrupt);
}

#[tokio::test(start_paused = true)]
async fn index_is_restored_and_volume_is_decoded_from_parity_alone() {
    let mut cluster = Cluster::coded(1).await;
    (0..2).for_each(|n| cluster.links.set_server(n, None));
    cluster.fill(None, OTHER_INDEX, Some(IndexSource::Restore)).await.unwrap();
    assert_eq!(cluster.read_all(OTHER_INDEX, &[]).await, Ok(()));
    cluster.server(OTHER_INDEX).store.delete(VOLUME, vec![(NeedleKey(0), COOKIE)]).unwrap();
    cluster.fill(Some(OTHER_INDEX), SPARE, None).await.unwrap();
    assert_eq!(cluster.read(SPARE, &[1, 2, 3, 4]).await, Ok(()));
    assert_eq!(cluster.read_all(SPARE, &[]).await, Err(ErrorCode::NotFound));
}

#[tokio::test(start_paused = true)]
async fn shards_are_verified_on_their_servers() {
    let mut cluster = Cluster::new(1).await;
    for n in 0..4 {
        cluster.links.set(INDEX, n, LinkFault::AltersShard);
        assert!(cluster.encode().await.unwrap_err().contains(&format!("shard {n} differs")));
        cluster.links.heal();
    }
    assert_eq!(cluster.encode().await, Ok(()));
    assert_eq!(cluster.links.shard_reply_bytes.load(Ordering::Relaxed), 0);
    assert_eq!(cluster.read_all(INDEX, &[0, 1]).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn row_with_wrong_parity_is_refused() {
    let cluster = Cluster::new(1).await;
    let row = || (0, [0, 0, 0, 1].map(|byte| Bytes::from(vec![byte; 4_096])).to_vec());
    let failure = cluster.start_encoding().write_row(row()).await.unwrap_err();
    assert!(failure.message.contains("parity shard 3 does not match"));
    disable_rule(Some(Rule::ParityVerified));
    assert_eq!(cluster.start_encoding().write_row(row()).await, Ok(()), "only the parity stands in the way");
}

#[tokio::test(start_paused = true)]
async fn needle_without_a_matching_stub_is_refused() {
    let cluster = Cluster::coded(1).await;
    let mut encoding = cluster.start_encoding();
    let other = NewNeedle::new(FIRST_EPOCH, NeedleKey(0), COOKIE, 0, vec![data(0, 2)], None).unwrap();
    encoding.add(vec![other]).await.unwrap();
    let failure = encoding.finish(SizeClass::Small, 1).await.unwrap_err();
    assert!(failure.message.contains("differ from the index"));
}

#[tokio::test(start_paused = true)]
async fn wrong_parity_on_disk_is_found_by_a_scan_and_never_served() {
    disable_rule(Some(Rule::ShardsVerified));
    let mut cluster = Cluster::new(1).await;
    cluster.links.set(INDEX, 3, LinkFault::AltersShard);
    assert_eq!(cluster.encode().await, Ok(()), "only reading back stands in the way");
    let client = cluster.server(INDEX).tiers.shard_client.clone();
    let mut scan = StripeScan::start(&client, &cluster.layout).await.unwrap();
    assert!(scan.verify_row().await.unwrap_err().message.contains("parity shard 3 does not match"));
    assert_eq!(cluster.read_all(INDEX, &[0, 2]).await, Err(ErrorCode::Unavailable));
    [0, 2].into_iter().for_each(|n| cluster.links.set_server(n, None));
    assert!(cluster.rebuild(0, SPARE, 1).await.unwrap_err().message.contains("digest"));
    disable_rule(Some(Rule::ShardDigestCompared));
    assert_eq!(cluster.rebuild(0, SPARE, 2).await, Ok(()), "only the digest stands in the way");
}

#[tokio::test(start_paused = true)]
async fn shards_of_two_attempts_are_never_mixed() {
    let mut cluster = Cluster::coded(1).await;
    cluster.fill(None, OTHER_INDEX, Some(IndexSource::Restore)).await.unwrap();
    cluster.server(SOURCE).store.delete(VOLUME, vec![(NeedleKey(0), COOKIE)]).unwrap();
    cluster.encode().await.unwrap();
    assert_eq!(cluster.read_all(OTHER_INDEX, &[]).await, Err(ErrorCode::Unavailable));
    cluster.confirm(INDEX).await;
    cluster.fill(Some(INDEX), OTHER_INDEX, Some(IndexSource::Copy)).await.unwrap();
    cluster.confirm(OTHER_INDEX).await;
    for (n, expected) in [Ok(()), Ok(()), Err(ErrorCode::Unavailable)].into_iter().enumerate() {
        cluster.server(n).store.shards.delete(cluster.layout.shard(n), 0).unwrap();
        assert_eq!(cluster.shard_files(n).len(), 1, "the first attempt's shard remains");
        assert_eq!(cluster.read(OTHER_INDEX, &[1, 2, 4]).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn coding_and_rebuilding_survive_a_crash_at_every_change() {
    for (victim, kind) in
        [INDEX, 2, SPARE].into_iter().flat_map(|n| [(n, CrashKind::Killed), (n, CrashKind::PowerLost)])
    {
        for change in 1.. {
            let when = format!("server {victim}, {kind:?} at change {change}");
            let mut cluster = Cluster::new(change.into()).await;
            cluster.disks[victim].schedule_crash(Some((change, kind)));
            let is_coded = cluster.encode().await.is_ok();
            cluster.links.set(SPARE, 0, LinkFault::Partitioned);
            let is_rebuilt = is_coded && cluster.rebuild(0, SPARE, 1).await.is_ok();
            let has_crashed = cluster.disks[victim].has_crashed();
            cluster.disks[victim].schedule_crash(None);
            if has_crashed {
                cluster.restart(victim).await;
            }
            if !is_coded {
                (0..4)
                    .for_each(|n| cluster.server(n).store.shards.delete(cluster.layout.shard(n), 0).unwrap());
                assert_eq!(cluster.encode().await, Ok(()), "{when}");
            }
            if !is_rebuilt {
                assert_eq!(cluster.rebuild(0, SPARE, 2).await, Ok(()), "{when}");
            }
            cluster.cut_power().await;
            cluster.layout.addresses[0] = address(SPARE);
            assert_eq!(cluster.read_all(INDEX, &[1, 3]).await, Ok(()), "{when}");
            assert_eq!([0, 1, 2, 3, SPARE].map(|n| cluster.shard_files(n).len()), [1; 5], "{when}");
            cluster.end().await;
            if !has_crashed {
                assert!(change > 5, "{when}: too few crash points");
                break;
            }
        }
    }
}
