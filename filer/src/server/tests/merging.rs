//! Tests of the deduplication job with a real log and mock volume servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_cluster_client::replicas::{ListCursor, ListedPage};
use hay_cluster_client::volume::NeedleRange;
use hay_common::codec::Encoder;
use hay_common::ids::{ContentHash, Cookie, CopyId, Epoch, NodeId, VolumeId};
use hay_common::model::{Chunk, Codec, Copy, CopyState, Location, SizeClass, VolumeState};
use hay_common::tiers::{ShardStatus, VolumeCoding};
use hay_namespace::command::Op;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::super::jobs::merge_backoff::MergeBackoff;
use super::super::jobs::merger::merge_all;
use super::*;
use crate::TokenHash;

fn progress() -> hay_jobs::Progress {
    hay_jobs::Progress::new("test")
}

fn token(tenant: usize) -> TokenHash {
    TokenHash([0x41 + tenant as u8; 32])
}

/// Needle data by server address and cookie.
type Needles = BTreeMap<(String, u32), Bytes>;

/// Mock servers. Each volume has replicas on `a{id}` and `b{id}`, except that volume 9 is only on `a9`.
/// Volume 5 is warm, volume 6 is cold, and the others are hot, except for the coded volumes 20 and 21. These have
/// one index server, and 21 has lost a shard.
#[derive(Default)]
struct Servers {
    needles: Mutex<Needles>,
    reads: AtomicU64,
}

fn addresses(volume: VolumeId) -> Vec<String> {
    let names = if matches!(volume.0, 9 | 20 | 21) { &["a"][..] } else { &["a", "b"] };
    names.iter().map(|name| format!("{name}{volume}")).collect()
}

fn coding(is_degraded: bool) -> VolumeCoding {
    let shard = |number| ShardStatus {
        server: NodeId::from_random(number),
        address: String::new(),
        host: String::new(),
        size_bytes: 0,
        problem: (is_degraded && number == 0).then(|| "missing".to_owned()),
        rebuilding_on: None,
    };
    VolumeCoding {
        data_shards: 4,
        parity_shards: 2,
        tolerated_failures: Some(2 - u32::from(is_degraded)),
        stored_bytes: 0,
        saved_bytes: 0,
        shards: (0..6).map(shard).collect(),
    }
}

fn caller(tenant: usize) -> Option<v1::Caller> {
    Some(v1::Caller { token_hash: Bytes::copy_from_slice(&token(tenant).0), ..Default::default() })
}

impl ReadReplicas for Servers {
    fn mapped(&self, ids: Vec<VolumeId>) -> BoxFuture<'_, Result<BTreeSet<VolumeId>, Failure>> {
        Box::pin(async { Ok(ids.into_iter().collect()) })
    }

    fn has_unmapped_data(&self) -> BoxFuture<'_, Result<bool, Failure>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    fn faults(&self) -> BoxFuture<'_, Result<Vec<hay_cluster_client::master::VolumeFault>, Failure>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    fn volume(&self, id: VolumeId) -> BoxFuture<'_, Result<VolumeInfo, Failure>> {
        let member = |address| VolumeMember {
            node: NodeId::from_random(1),
            address,
            filling: false,
            alive: true,
            incomplete: false,
            completing: false,
            problem: String::new(),
            damaged: 0,
            scrubbed_ms: 0,
            differs: false,
        };
        let info = VolumeInfo {
            id,
            epoch: Epoch(1),
            class: SizeClass::Small,
            state: VolumeState::Sealed,
            members: addresses(id).into_iter().map(member).collect(),
            size_bytes: 0,
            offline_size_bytes: 0,
            needles: 0,
            garbage_bytes: 0,
            collection: String::new(),
            tier: match id.0 {
                5 | 20 | 21 => "warm",
                6 => "cold",
                _ => "hot",
            }
            .into(),
            read_only_reason: None,
            coding: matches!(id.0, 20 | 21).then(|| coding(id.0 == 21)),
        };
        Box::pin(std::future::ready(Ok(info)))
    }

    fn list<'a>(
        &'a self,
        _address: &'a str,
        _volume: VolumeId,
        _from: Option<ListCursor>,
    ) -> BoxFuture<'a, Result<ListedPage, Failure>> {
        Box::pin(std::future::ready(Err(Failure::new(ErrorCode::Unavailable, "the merger lists nothing"))))
    }

    fn read_batch<'a>(
        &'a self,
        _address: &'a str,
        _needles: &'a [NeedleRange],
    ) -> BoxFuture<'a, Result<Vec<Result<Bytes, Failure>>, Failure>> {
        Box::pin(std::future::ready(Err(Failure::new(ErrorCode::Unavailable, "the mock reads no batches"))))
    }

    fn read<'a>(&'a self, address: &'a str, needle: NeedleRange) -> BoxFuture<'a, Result<Bytes, Failure>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let found = self.needles.lock().get(&(address.to_owned(), needle.cookie.0)).cloned();
        let found = found.ok_or_else(|| Failure::new(ErrorCode::NotFound, "no such needle"));
        Box::pin(std::future::ready(found))
    }
}

/// Returns a compressible content.
fn content() -> Bytes {
    Bytes::from((0..200_000u32).map(|n| (n / 900) as u8).collect::<Vec<_>>())
}

struct Fixture {
    filer: Arc<Filer>,
    servers: Servers,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Creates two tenants with the same content: uncompressed in volume `first`, and compressed in volume
    /// `second`.
    async fn new(first: u32, second: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let filer = start(config(dir.path())).await;
        open_session(&filer).await;
        let fixture = Self { filer, servers: Servers::default(), _dir: dir };
        let compressed = Bytes::from(Encoder::default().encode(&content()).unwrap());
        fixture.put(0, first, Codec::PLAIN, content()).await;
        fixture.put(1, second, Codec::ZSTD, compressed).await;
        fixture
    }

    async fn put(&self, tenant: usize, volume: u32, codec: Codec, data: Bytes) {
        let cookie = Cookie(tenant as u32);
        for address in addresses(VolumeId(volume)) {
            self.servers.needles.lock().insert((address, cookie.0), data.clone());
        }
        let hash = ContentHash(Sha256::digest(content()).into());
        let copy = Copy {
            id: CopyId::from_random(50 + tenant as u128),
            location: Location::Volume { volume: VolumeId(volume), cookie },
            codec,
            stored_bytes: data.len() as u32,
            state: CopyState::Live,
        };
        let chunk = Chunk { hash, size: content().len() as u32 };
        let put_content = NewContent::Chunk(ChunkRef { chunk, new_copy: Some(copy) });
        self.filer.bootstrap(&format!("t{tenant}"), token(tenant)).await.unwrap();
        let caller = caller(tenant);
        let op = Action::PutFile(put("f", put_content));
        let outcomes =
            commit(&self.filer, vec![v1::Command { caller, ..command(1 + tenant as u64, op) }]).await;
        assert_eq!(outcomes[0].failure, None);
    }

    /// Runs one scan. Returns the number of merged copies and the length of the delete queue.
    async fn merge(&self) -> (u64, u64) {
        let merged = merge_all(&self.filer.core, &self.servers, &mut MergeBackoff::default(), &progress())
            .await
            .unwrap();
        (merged, status(&self.filer).await.delete_queue)
    }

    /// Returns the cookie of the copy that a tenant reads.
    async fn cookie_read_by(&self, tenant: usize) -> u32 {
        let item = v1::ResolveItem {
            caller: caller(tenant),
            path: Bytes::from_static(b"f"),
            chunks: 1,
            ..Default::default()
        };
        let request = v1::ResolveBatchRequest { items: vec![item] };
        let found =
            self.filer.resolve_batch(Request::new(request)).await.unwrap().into_inner().items.remove(0);
        let copy: Copy = found.chunks[0].copy.clone().unwrap().try_into().unwrap();
        match copy.location {
            Location::Volume { cookie, .. } => cookie.0,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicate_copies_are_merged() {
    let fixture = Fixture::new(3, 4).await;
    assert_eq!(fixture.merge().await, (1, 1));
    assert_eq!(fixture.cookie_read_by(0).await, fixture.cookie_read_by(1).await);
    assert_eq!(fixture.merge().await, (0, 1), "nothing is left to merge");
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_copies_are_merged_in_one_scan() {
    let fixture = Fixture::new(3, 4).await;
    let tenants = 3 * hay_namespace::limits::MERGE_COPIES_MAX;
    for tenant in 2..tenants {
        fixture.put(tenant, 3, Codec::PLAIN, content()).await;
    }
    let others = tenants as u64 - 1;
    assert_eq!(fixture.merge().await, (others, others));
    let merger_status = status(&fixture.filer).await.merger.unwrap();
    let (merged, scanned) = (merger_status.merged, merger_status.scanned);
    assert_eq!((merged, scanned), (others, tenants as u64));
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_copy_never_wins() {
    // If either copy is corrupt on any replica, the other copy wins.
    for (corrupt, address) in [(0, "a3"), (0, "b3"), (1, "a4"), (1, "b4")] {
        let fixture = Fixture::new(3, 4).await;
        let other = content().iter().map(|byte| byte ^ 1).collect::<Vec<_>>();
        fixture.servers.needles.lock().insert((address.into(), corrupt), other.into());
        assert_eq!(fixture.merge().await, (1, 1), "{address}");
        assert_eq!(
            [fixture.cookie_read_by(0).await, fixture.cookie_read_by(1).await],
            [1 - corrupt; 2],
            "{address}"
        );
        fixture.filer.shutdown().await.unwrap();
    }
    // If both copies lack a replica, neither can win.
    let fixture = Fixture::new(3, 4).await;
    fixture.servers.needles.lock().remove(&("a3".into(), 0));
    fixture.servers.needles.lock().remove(&("b4".into(), 1));
    assert_eq!(fixture.merge().await, (0, 0));
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn winner_needs_at_least_as_many_replicas() {
    let fixture = Fixture::new(9, 4).await;
    assert_eq!(fixture.merge().await, (1, 1));
    assert_eq!(
        [fixture.cookie_read_by(0).await, fixture.cookie_read_by(1).await],
        [1; 2],
        "the copy with two replicas wins"
    );
    fixture.filer.shutdown().await.unwrap();
    let fixture = Fixture::new(9, 4).await;
    fixture.servers.needles.lock().remove(&("b4".into(), 1));
    assert_eq!(fixture.merge().await, (0, 0), "the intact copy has only one replica");
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unmergeable_copies_back_off() {
    let fixture = Fixture::new(3, 4).await;
    fixture.servers.needles.lock().remove(&("a3".into(), 0));
    fixture.servers.needles.lock().remove(&("b4".into(), 1));
    let mut backoff = MergeBackoff::default();
    let mut reads = Vec::new();
    for _ in 0..3 {
        assert_eq!(
            merge_all(&fixture.filer.core, &fixture.servers, &mut backoff, &progress()).await.unwrap(),
            0
        );
        reads.push(fixture.servers.reads.load(Ordering::Relaxed));
    }
    assert!(reads[0] > 0 && reads[2] == reads[0], "{reads:?}");
    fixture.servers.needles.lock().insert(("a3".into(), 0), content());
    assert_eq!(fixture.merge().await, (1, 1), "the copies have stayed in the queue");
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coded_copy_wins_by_its_parity_unless_a_shard_is_lost() {
    for (coded, cookies) in [(20, [1, 1]), (21, [0, 1])] {
        let fixture = Fixture::new(5, coded).await;
        fixture.merge().await;
        assert_eq!([fixture.cookie_read_by(0).await, fixture.cookie_read_by(1).await], cookies);
        fixture.filer.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faster_tier_wins_among_equal_replica_counts() {
    // Each pair is tried in both orders, so that the ids of the copies cannot decide.
    for (first, second, winner) in [(3, 5, 0), (5, 3, 1), (5, 6, 0), (6, 5, 1)] {
        let fixture = Fixture::new(first, second).await;
        assert_eq!(fixture.merge().await, (1, 1), "volumes {first} and {second}");
        assert_eq!(
            [fixture.cookie_read_by(0).await, fixture.cookie_read_by(1).await],
            [winner; 2],
            "volumes {first} and {second}"
        );
        fixture.filer.shutdown().await.unwrap();
    }
    let fixture = Fixture::new(9, 6).await;
    assert_eq!(fixture.merge().await, (0, 0), "the hotter copy has fewer replicas, so both stay");
    fixture.filer.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_copies_are_scanned_once_and_then_only_queued_ones() {
    let fixture = Fixture::new(3, 4).await;
    let hash = ContentHash(Sha256::digest(content()).into());
    let dequeue = async |tenant: u128| {
        let copies = vec![(hash, CopyId::from_random(50 + tenant))];
        fixture.filer.core.propose(Op::UpdateMergeQueue { copies, is_queued: false }).await.unwrap();
    };
    dequeue(0).await;
    dequeue(1).await;
    assert_eq!(fixture.merge().await.0, 1, "the scan finds the copies of an earlier release");
    fixture.put(2, 3, Codec::PLAIN, content()).await;
    assert_eq!(fixture.merge().await.0, 1);
    fixture.put(3, 3, Codec::PLAIN, content()).await;
    dequeue(3).await;
    assert_eq!(fixture.merge().await.0, 0, "the queue is empty, and the scan is not repeated");
    fixture.filer.shutdown().await.unwrap();
}
