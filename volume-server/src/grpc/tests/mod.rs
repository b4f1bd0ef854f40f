//! Tests the volume service through its access-checking wrapper, with a mock master.
//!
//! `server_core` is the server itself, without the wrapper.

mod deletes;
mod heartbeats;
mod maintenance;
pub(crate) mod master;

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_common::clock::SystemClock;
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, Epoch, NeedleKey, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_common::random::SeededRandom;
use hay_rpc::convert::WireId;
use hay_rpc::credential::ClusterKey;
use hay_rpc::lease::LeaseToken;
use hay_rpc::v1::{self, append_part::Part};
use hay_rpc::{DynVolume, Guard, Peer, Role, direct_volume, in_process, to_failure};
use tonic::Request;

use super::*;
use crate::store::StoreConfig;
use crate::{Deps, VolumeServerConfig};
use master::TestMaster;

pub(super) const SMALL_VOLUME: VolumeId = VolumeId(7);
pub(super) const LARGE_VOLUME: VolumeId = VolumeId(8);
pub(super) const EPOCH: Epoch = Epoch(3);

pub(crate) fn key() -> ClusterKey {
    ClusterKey::from_seed(ClusterId::from_random(5), &[4; 32]).unwrap()
}

async fn start(dir: &std::path::Path, master: Arc<TestMaster>) -> Arc<VolumeServer> {
    start_on(dir, RealDisk::shared(), master).await
}

async fn start_on(dir: &std::path::Path, disk: SharedDisk, master: Arc<TestMaster>) -> Arc<VolumeServer> {
    let store =
        StoreConfig { zero_ahead_bytes: 1 << 20, reserve_bytes: 0, ..StoreConfig::new(dir, key().cluster()) };
    let config = VolumeServerConfig {
        store,
        address: "127.0.0.1:1".to_owned(),
        rack: String::new(),
        zone: String::new(),
        tier: "hot".to_owned(),
    };
    let deps = Deps {
        disk,
        clock: SystemClock::shared(),
        random: SeededRandom::shared(3),
        lease_key: key().public(),
        master: Box::new(move |_| master),
        peers: Box::new(|_| hay_cluster_client::Peers::new(None)),
    };
    VolumeServer::start(config, deps).await.unwrap()
}

struct TestServer {
    _dir: tempfile::TempDir,
    server_core: Arc<VolumeServer>,
    volume: DynVolume,
    lease: Bytes,
}

async fn test_server() -> TestServer {
    let dir = tempfile::tempdir().unwrap();
    let server_core = start(dir.path(), TestMaster::silent()).await;
    let store = server_core.store().clone();
    tokio::task::spawn_blocking(move || {
        store.create(SMALL_VOLUME, EPOCH, SizeClass::Small).unwrap();
        store.create(LARGE_VOLUME, EPOCH, SizeClass::Large).unwrap();
    })
    .await
    .unwrap();
    let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
    let peer = Peer { role: Role::Gateway, node: NodeId::from_random(1) };
    let volume = direct_volume(server_core.clone(), guard, peer);
    let token = LeaseToken {
        cluster: key().cluster(),
        volumes: vec![(SMALL_VOLUME, EPOCH), (LARGE_VOLUME, EPOCH)],
        // Long expired. Fencing relies on epochs, not on lease expiry.
        expires_ms: 1,
    };
    TestServer { _dir: dir, server_core, volume, lease: token.sign(&key()) }
}

fn data(seed: usize, len: usize) -> Bytes {
    (0..len).map(|i| (i * 7 + i / 251 + seed) as u8).collect::<Vec<u8>>().into()
}

fn item(volume: VolumeId, key: u128, data: Bytes) -> v1::AppendItem {
    v1::AppendItem {
        volume: volume.0,
        epoch: EPOCH.0,
        key: NeedleKey(key).to_wire(),
        cookie: 9,
        codec: 3,
        data,
    }
}

fn read_item(volume: VolumeId, key: u128, offset: u32, length: u32) -> v1::ReadItem {
    v1::ReadItem {
        volume: volume.0,
        key: NeedleKey(key).to_wire(),
        cookie: 9,
        offset,
        length,
        ..Default::default()
    }
}

fn code(failure: &Option<v1::Failure>) -> Option<ErrorCode> {
    failure.clone().map(|f| Failure::from(f).code)
}

impl TestServer {
    async fn append(
        &self,
        lease: &Bytes,
        items: Vec<v1::AppendItem>,
    ) -> Result<Vec<Option<ErrorCode>>, ErrorCode> {
        let request = v1::AppendBatchRequest { lease: lease.clone(), items };
        match self.volume.append_batch(Request::new(request)).await {
            Ok(reply) => Ok(reply.into_inner().results.iter().map(|r| code(&r.failure)).collect()),
            Err(status) => Err(to_failure(&status).code),
        }
    }

    async fn stream(&self, parts: Vec<Part>) -> Result<(), ErrorCode> {
        let parts = stream::iter(parts).map(|part| Ok(v1::AppendPart { part: Some(part) }));
        let reply = self.volume.append(Request::new(in_process(parts))).await;
        reply.map(|_| ()).map_err(|status| to_failure(&status).code)
    }

    fn head(&self, key: u128, length: usize) -> v1::AppendHead {
        v1::AppendHead {
            lease: self.lease.clone(),
            volume: LARGE_VOLUME.0,
            epoch: EPOCH.0,
            key: NeedleKey(key).to_wire(),
            cookie: 9,
            codec: 3,
            length: length as u32,
        }
    }

    async fn read(&self, item: v1::ReadItem) -> Result<Vec<Bytes>, ErrorCode> {
        let parts = self.volume.read(Request::new(item)).await.map_err(|status| to_failure(&status).code)?;
        let parts =
            parts.into_inner().map(|part| part.map(|p| p.data).map_err(|status| to_failure(&status).code));
        parts.collect::<Vec<_>>().await.into_iter().collect()
    }
}

fn end(length: usize, data: &[u8]) -> Part {
    Part::End(v1::AppendEnd { length: length as u32, crc32c: crc32c::crc32c(data) })
}

#[tokio::test]
async fn batches_succeed_and_fail_item_by_item() {
    let test_server = test_server().await;
    let stale = v1::AppendItem { epoch: 2, ..item(SMALL_VOLUME, 3, data(3, 10)) };
    let short_key =
        v1::AppendItem { key: Bytes::from_static(b"short"), ..item(SMALL_VOLUME, 4, data(4, 10)) };
    let items = vec![
        item(SMALL_VOLUME, 1, data(1, 4096)),
        item(LARGE_VOLUME, 2, data(2, 100)),
        item(SMALL_VOLUME, 1, data(1, 4096)),
        stale,
        item(VolumeId(1), 5, data(5, 5)),
        short_key,
        item(SMALL_VOLUME, 6, Bytes::new()),
    ];
    let answers = test_server.append(&test_server.lease, items).await.unwrap();
    use ErrorCode::{InvalidArgument, NeedleExists, StaleEpoch};
    let stale = Some(StaleEpoch);
    assert_eq!(answers, [None, None, Some(NeedleExists), stale, stale, Some(InvalidArgument), None]);
    let read_items = vec![
        read_item(SMALL_VOLUME, 1, 0, 0),
        read_item(LARGE_VOLUME, 2, 10, 20),
        read_item(SMALL_VOLUME, 3, 0, 0),
        read_item(VolumeId(1), 1, 0, 0),
        read_item(SMALL_VOLUME, 1, 4000, 97),
        read_item(SMALL_VOLUME, 6, 0, 0),
    ];
    let reply = test_server
        .volume
        .read_batch(Request::new(v1::ReadBatchRequest { items: read_items }))
        .await
        .unwrap();
    let results = reply.into_inner().results;
    assert_eq!((results[0].data.clone(), results[0].codec), (data(1, 4096), 3));
    assert_eq!(results[1].data, data(2, 100).slice(10..30));
    assert_eq!(code(&results[2].failure), Some(ErrorCode::NotFound));
    assert_eq!(code(&results[3].failure), Some(ErrorCode::VolumeNotFound));
    assert_eq!(code(&results[4].failure), Some(ErrorCode::RangeNotSatisfiable));
    assert_eq!((results[5].data.len(), results[5].failure.clone()), (0, None));
}

#[tokio::test]
async fn append_requires_a_valid_lease() {
    let test_server = test_server().await;
    let token =
        LeaseToken { cluster: key().cluster(), volumes: vec![(SMALL_VOLUME, EPOCH)], expires_ms: u64::MAX };
    let other_key = ClusterKey::from_seed(key().cluster(), &[5; 32]).unwrap();
    for lease in [Bytes::new(), Bytes::from_static(b"x"), token.sign(&other_key)] {
        assert!(test_server.append(&lease, vec![item(SMALL_VOLUME, 1, data(1, 10))]).await.is_err());
        let head = v1::AppendHead { lease, ..test_server.head(1, 0) };
        assert!(test_server.stream(vec![Part::Head(head), end(0, b"")]).await.is_err());
    }
    let only_small = token.sign(&key());
    assert_eq!(
        test_server.append(&only_small, vec![item(LARGE_VOLUME, 1, data(1, 10))]).await,
        Ok(vec![Some(ErrorCode::StaleEpoch)])
    );
    assert_eq!(test_server.server_core.store().infos().iter().map(|i| i.needles).sum::<u64>(), 0);
}

#[tokio::test]
async fn incomplete_append_stream_stores_nothing() {
    let test_server = test_server().await;
    let content = data(1, 3 << 20);
    let parts: Vec<Part> = (0..3).map(|n| Part::Data(content.slice(n << 20..(n + 1) << 20))).collect();
    let head = |key| Part::Head(test_server.head(key, content.len()));
    let stream = |key, body: &[Part], end: Option<Part>| {
        [vec![head(key)], body.to_vec(), end.into_iter().collect()].concat()
    };
    let good = end(content.len(), &content);
    let cases: Vec<(Vec<Part>, ErrorCode)> = vec![
        (vec![], ErrorCode::InvalidArgument),
        (vec![good.clone()], ErrorCode::InvalidArgument),
        (stream(1, &[], None), ErrorCode::IncompleteBody),
        (stream(1, &parts, None), ErrorCode::IncompleteBody),
        (stream(1, &parts[..2], Some(good.clone())), ErrorCode::IncompleteBody),
        (stream(1, &parts[..2], Some(end(2 << 20, &content[..2 << 20]))), ErrorCode::IncompleteBody),
        (stream(1, &parts, Some(end(content.len(), b"other"))), ErrorCode::DigestMismatch),
        (stream(1, &[&parts[..], &parts[..1]].concat(), Some(good.clone())), ErrorCode::InvalidArgument),
        (stream(1, &[head(1)], Some(good.clone())), ErrorCode::InvalidArgument),
        (stream(1, &vec![Part::Data(data(1, 10)); 2000], Some(good.clone())), ErrorCode::InvalidArgument),
        (vec![Part::Head(test_server.head(1, 100 << 20))], ErrorCode::TooLarge),
    ];
    for (n, (parts, expected)) in cases.into_iter().enumerate() {
        assert_eq!(test_server.stream(parts).await, Err(expected), "case {n}");
        assert_eq!(
            test_server.read(read_item(LARGE_VOLUME, 1, 0, 0)).await,
            Err(ErrorCode::NotFound),
            "case {n}"
        );
    }
    test_server.stream(stream(1, &parts, Some(good.clone()))).await.unwrap();
    assert_eq!(test_server.read(read_item(LARGE_VOLUME, 1, 0, 0)).await.unwrap().concat(), content);
    assert_eq!(test_server.stream(stream(1, &parts, Some(good))).await, Err(ErrorCode::NeedleExists));
    test_server.stream(vec![Part::Head(test_server.head(2, 0)), end(0, b"")]).await.unwrap();
    assert_eq!(test_server.read(read_item(LARGE_VOLUME, 2, 0, 0)).await.unwrap().concat(), b"");
    // The whole budget has been released.
    assert_eq!(
        test_server.server_core.append_budget.available_permits(),
        crate::limits::APPEND_STREAMS_BYTES_MAX
    );
}

#[tokio::test]
async fn streamed_reads_work_with_and_without_budget() {
    let test_server = test_server().await;
    let content = data(5, (5 << 20) + 77);
    let body = (0..6)
        .map(|n| Part::Data(content.slice(n << 20..content.len().min((n + 1) << 20))))
        .collect::<Vec<_>>();
    let parts =
        [vec![Part::Head(test_server.head(5, content.len()))], body, vec![end(content.len(), &content)]]
            .concat();
    test_server.stream(parts).await.unwrap();
    let len = content.len() as u32;
    let mib = 1u32 << 20;
    for is_budget_exhausted in [false, true] {
        let budget = test_server.server_core.read_budget.clone();
        let held_permits = is_budget_exhausted
            .then(|| budget.try_acquire_many(crate::limits::READ_STREAMS_BYTES_MAX as u32).unwrap());
        for (offset, length) in [
            (0, 0),
            (0, len),
            (1, 1),
            (mib - 1, 2),
            (mib, mib),
            (len - 1, 1),
            (len - 1, 0),
            (3, 4 * mib),
            (len, 0),
        ] {
            let parts = test_server.read(read_item(LARGE_VOLUME, 5, offset, length)).await.unwrap();
            let to = if length == 0 { len } else { offset + length };
            assert!(parts.iter().all(|p| p.len() <= mib as usize));
            assert!(
                parts.concat() == content[offset as usize..to as usize],
                "{offset} {length} {is_budget_exhausted}"
            );
        }
        for (offset, length) in [(len + 1, 0), (0, len + 1), (len, 1), (u32::MAX, u32::MAX)] {
            let refused = test_server.read(read_item(LARGE_VOLUME, 5, offset, length)).await;
            assert_eq!(refused, Err(ErrorCode::RangeNotSatisfiable), "{offset} {length}");
        }
        drop(held_permits);
    }
    // A corrupt part is never sent, with or without a budget. The other parts are readable.
    let path = test_server._dir.path().join("00000008.vol");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[4 << 20] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    for is_budget_exhausted in [false, true] {
        let budget = test_server.server_core.read_budget.clone();
        let _held_permits = is_budget_exhausted
            .then(|| budget.try_acquire_many(crate::limits::READ_STREAMS_BYTES_MAX as u32).unwrap());
        assert_eq!(
            test_server.read(read_item(LARGE_VOLUME, 5, 0, 10)).await.unwrap().concat(),
            content[..10]
        );
        assert_eq!(
            test_server.read(read_item(LARGE_VOLUME, 5, 3 * mib + 100_000, mib)).await,
            Err(ErrorCode::Corrupt)
        );
        assert_eq!(test_server.read(read_item(LARGE_VOLUME, 5, 0, 0)).await, Err(ErrorCode::Corrupt));
    }
}

#[tokio::test]
async fn batched_read_is_limited_to_the_message_size() {
    let test_server = test_server().await;
    let max = hay_common::limits::RPC_MESSAGE_BYTES_MAX;
    for (key, len) in [(1, max), (2, max + 1)] {
        let needle = crate::store::NewNeedle::new(
            EPOCH,
            NeedleKey(key),
            hay_common::ids::Cookie(9),
            3,
            vec![data(1, len)],
            None,
        );
        assert_eq!(
            test_server.server_core.store().append(LARGE_VOLUME, vec![needle.unwrap()]).await,
            [Ok(())]
        );
    }
    let read = async |items| {
        let reply =
            test_server.volume.read_batch(Request::new(v1::ReadBatchRequest { items })).await.unwrap();
        reply.into_inner().results
    };
    let content = read(vec![read_item(LARGE_VOLUME, 1, 0, 0)]).await.remove(0);
    assert_eq!(code(&content.failure), None);
    assert!(content.data == data(1, max));
    let over = read(vec![read_item(LARGE_VOLUME, 2, 0, 0)]).await.remove(0);
    assert_eq!(code(&over.failure), Some(ErrorCode::TooLarge));
    // Only the item that does not fit in the reply fails.
    let both = read(vec![read_item(LARGE_VOLUME, 2, 1, 0), read_item(LARGE_VOLUME, 1, 0, 10)]).await;
    assert_eq!((code(&both[0].failure), both[0].data.len()), (None, max));
    assert_eq!(code(&both[1].failure), Some(ErrorCode::TooLarge));
}

#[tokio::test]
async fn batched_reads_acquire_and_release_their_budget() {
    let test_server = test_server().await;
    let max = crate::limits::READ_BATCHES_BYTES_MAX;
    test_server.append(&test_server.lease, vec![item(LARGE_VOLUME, 1, data(1, 1 << 20))]).await.unwrap();
    let budget = &test_server.server_core.batch_budget;
    let held_permits = budget.try_acquire_many(max as u32 - 150_000).unwrap();
    let items = vec![read_item(LARGE_VOLUME, 1, 5, 500), read_item(LARGE_VOLUME, 1, 5, 500)];
    let read = |items| test_server.volume.read_batch(Request::new(v1::ReadBatchRequest { items }));
    // A range is charged for the block that contains it, not for the whole needle.
    let reply = read(items.clone()).await.unwrap().into_inner();
    assert!(reply.results.iter().all(|r| r.data == data(1, 1 << 20).slice(5..505)));
    let more = [items, vec![read_item(LARGE_VOLUME, 1, 0, 1)]].concat();
    let mut pending = std::pin::pin!(read(more));
    for _ in 0..100 {
        assert!(futures::poll!(&mut pending).is_pending());
        tokio::task::yield_now().await;
    }
    drop(held_permits);
    assert_eq!(pending.await.unwrap().into_inner().results.len(), 3);
    assert_eq!(budget.available_permits(), max);
}

#[tokio::test]
async fn streamed_read_holds_its_budget_until_dropped() {
    let test_server = test_server().await;
    test_server.append(&test_server.lease, vec![item(LARGE_VOLUME, 1, data(1, 2 << 20))]).await.unwrap();
    let budget = &test_server.server_core.read_budget;
    let max = crate::limits::READ_STREAMS_BYTES_MAX;
    let parts = test_server.read(read_item(LARGE_VOLUME, 1, 0, 0)).await.unwrap();
    assert!(budget.available_permits() <= max - (2 << 20));
    drop(parts);
    assert_eq!(budget.available_permits(), max);
    let few = test_server.read(read_item(LARGE_VOLUME, 1, 9, 100)).await.unwrap();
    assert_eq!(budget.available_permits(), max - 100);
    drop(few);
    // Without a budget, parts are small.
    let _held_permits = budget.try_acquire_many(max as u32).unwrap();
    let parts = test_server.read(read_item(LARGE_VOLUME, 1, 1, 0)).await.unwrap();
    assert!(parts.iter().all(|p| p.len() <= hay_needle::BLOCK_BYTES));
    assert!(parts.concat() == data(1, 2 << 20).slice(1..));
}

#[tokio::test]
async fn shutdown_persists_appends_and_rejects_new_ones() {
    let test_server = test_server().await;
    assert_eq!(
        test_server.append(&test_server.lease, vec![item(SMALL_VOLUME, 1, data(1, 10))]).await,
        Ok(vec![None])
    );
    test_server.server_core.shutdown().await;
    test_server.server_core.shutdown().await;
    let refused = test_server.append(&test_server.lease, vec![item(SMALL_VOLUME, 2, data(1, 10))]).await;
    assert_eq!(refused, Ok(vec![Some(ErrorCode::Unavailable)]));
    assert!(test_server._dir.path().join("00000007.checkpoint").exists());
}

#[tokio::test]
async fn status_lists_all_volumes() {
    let test_server = test_server().await;
    let status = test_server
        .volume
        .volume_status(Request::new(v1::VolumeStatusRequest::default()))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(status.volumes.iter().map(|v| v.id).collect::<Vec<_>>(), [7, 8]);
    assert_eq!((status.durability.as_str(), status.ready), ("sync", false));
    assert!(status.not_ready_reason.contains("master"));
    assert!(status.total_bytes > 0);
    let jobs: Vec<_> = status.background_jobs.iter().map(|job| job.name.as_str()).collect();
    assert_eq!(jobs, ["maintenance", "free-space", "disk-probe", "store-stats", "save-heat"]);
}
