use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{StreamExt, TryStreamExt};
use hay_common::tiers::Tier;
use hay_rpc::{RequestContext, RequestId};

use super::*;
use crate::addresses::ReplicaAddresses;
use crate::limits::{APPEND_PART_BYTES_MAX, READ_HEDGE_AFTER};
use crate::testing::FakeVolume;

const KEY: NeedleKey = NeedleKey(77);
const COOKIE: Cookie = Cookie(5);

struct Fixture {
    client: VolumeClient,
    servers: Vec<Arc<FakeVolume>>,
    addresses: Vec<String>,
}

/// Returns a client of `count` servers that are replicas of one volume.
fn fixture(count: usize) -> Fixture {
    let peers = Peers::new(None);
    let servers: Vec<_> = (0..count).map(|_| Arc::new(FakeVolume::default())).collect();
    let addresses: Vec<_> = (0..count).map(|n| format!("server-{n}:1")).collect();
    for (server, address) in servers.iter().zip(&addresses) {
        peers.register(address, server.served());
    }
    Fixture { client: VolumeClient::new(peers), servers, addresses }
}

impl Fixture {
    fn target(&self) -> LeasedVolume {
        let replicas = self.addresses.clone();
        LeasedVolume { volume: VolumeId(7), epoch: Epoch(2), class: SizeClass::Small, replicas }
    }

    async fn append(&self, data: &Bytes) -> Result<(), Failure> {
        let lease = Bytes::from_static(b"lease");
        self.client.append(&self.target(), &lease, KEY, COOKIE, Codec::PLAIN, data.clone()).await
    }

    async fn read(&self, offset: u32, length: u32) -> Result<Bytes, Failure> {
        self.client.read_whole(&self.addresses, range(offset, length)).await
    }

    fn store_on_all_replicas(&self, data: &Bytes) {
        for server in &self.servers {
            let name = (7, Bytes::copy_from_slice(&KEY.0.to_be_bytes()), COOKIE.0);
            server.needles.lock().insert(name, data.clone());
        }
    }
}

fn range(offset: u32, length: u32) -> NeedleRange {
    NeedleRange { volume: VolumeId(7), key: KEY, cookie: COOKIE, offset, length }
}

fn content(bytes: usize) -> Bytes {
    (0..bytes).map(|n| (n * 7 / 3) as u8).collect::<Vec<_>>().into()
}

#[tokio::test]
async fn small_needle_uses_unary_calls_without_copying() {
    let fixture = fixture(1);
    let data = content(4096);
    let context = RequestContext::new(RequestId(1));
    let append_and_read = async {
        fixture.append(&data).await.unwrap();
        let read = fixture.read(0, 4096).await.unwrap();
        assert_eq!(read, data);
        assert_eq!(read.as_ptr(), data.as_ptr());
        assert_eq!(fixture.read(100, 50).await.unwrap(), data.slice(100..150));
    };
    context.clone().scope(append_and_read).await;
    assert_eq!(context.calls(), 3);
    assert_eq!(fixture.servers[0].streamed.load(Ordering::SeqCst), 0);
    assert_eq!(fixture.append(&data).await.unwrap_err().code, ErrorCode::NeedleExists);
}

#[tokio::test]
async fn large_needle_is_streamed_in_parts() {
    let fixture = fixture(1);
    const PART: usize = APPEND_PART_BYTES_MAX;
    for (bytes, parts) in [(PART + 1, vec![PART, 1]), (8 << 20, vec![PART; (8 << 20) / PART])] {
        fixture.servers[0].needles.lock().clear();
        let data = content(bytes);
        fixture.append(&data).await.unwrap();
        assert_eq!(*fixture.servers[0].parts.lock(), parts);
        assert_eq!(fixture.append(&data).await.unwrap_err().code, ErrorCode::NeedleExists);
        let read = fixture.client.read(&fixture.addresses, range(1, bytes as u32 - 1)).await.unwrap();
        let read = match read {
            Data::Whole(bytes) => bytes,
            Data::Parts(parts) => parts.try_collect::<Vec<_>>().await.unwrap().concat().into(),
        };
        assert_eq!(read, data.slice(1..));
    }
    let unary_before = fixture.servers[0].unary.load(Ordering::SeqCst);
    fixture.servers[0].needles.lock().clear();
    fixture.append(&content(PART)).await.unwrap();
    assert_eq!(fixture.servers[0].unary.load(Ordering::SeqCst), unary_before + 1);
    let too_large = fixture.append(&content(NEEDLE_BYTES_MAX + 1)).await.unwrap_err();
    assert_eq!(too_large.code, ErrorCode::TooLarge);
}

/// Round-trips sizes around each threshold at which the client or server changes its transfer method.
#[tokio::test]
async fn needles_of_all_sizes_round_trip() {
    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;
    let fixture = fixture(1);
    let sizes = [MIB - 1, MIB, MIB + 1, 4 * MIB - 64 * KIB, 4 * MIB - 64 * KIB + 1, 4 * MIB - 1, 4 * MIB];
    for bytes in sizes.into_iter().chain([4 * MIB + 1, NEEDLE_BYTES_MAX]) {
        fixture.servers[0].needles.lock().clear();
        let data = content(bytes);
        fixture.append(&data).await.unwrap();
        let read = match fixture.client.read(&fixture.addresses, range(0, bytes as u32)).await.unwrap() {
            Data::Whole(bytes) => bytes,
            Data::Parts(parts) => parts.try_collect::<Vec<_>>().await.unwrap().concat().into(),
        };
        assert!(read == data, "{bytes} bytes");
    }
    let refused = fixture.read(0, MIB as u32 + 1).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidArgument);
}

#[tokio::test]
async fn read_fails_over_to_next_replica() {
    let fixture = fixture(3);
    let data = content(5 << 20);
    fixture.store_on_all_replicas(&data);
    *fixture.servers[0].read_failure.lock() = Some(ErrorCode::Corrupt);
    *fixture.servers[1].read_failure.lock() = Some(ErrorCode::VolumeNotFound);
    assert_eq!(fixture.read(0, 1000).await.unwrap(), data.slice(..1000));
    let parts = fixture.client.read_parts(&fixture.addresses, range(0, 5 << 20)).await.unwrap();
    assert_eq!(parts.try_collect::<Vec<_>>().await.unwrap().concat(), data);

    let no_servers = fixture.client.read_whole(&["elsewhere:1".to_owned()], range(0, 1)).await.unwrap_err();
    assert_eq!(no_servers.code, ErrorCode::Unavailable);
    assert!(fixture.client.read_whole(&ReplicaAddresses::default(), range(0, 1)).await.is_err());
}

/// A `corrupt` result gets the copy marked as damaged, so it is reported only if no replica can have an
/// intact needle.
#[tokio::test]
async fn corruption_is_reported_only_if_all_replicas_agree() {
    use ErrorCode::{Corrupt, CredentialRefused, NotFound, Unavailable, VolumeNotFound};
    let fixture = fixture(2);
    let cases = [
        (Corrupt, Corrupt, Corrupt),
        (Corrupt, NotFound, Corrupt),
        (NotFound, NotFound, NotFound),
        (Corrupt, Unavailable, Unavailable),
        (NotFound, Unavailable, Unavailable),
        // This server is not, or is no longer, a replica. The masters may know another one.
        (Corrupt, VolumeNotFound, VolumeNotFound),
        (Corrupt, CredentialRefused, CredentialRefused),
    ];
    for (first, second, expected) in cases {
        for (one, other) in [(0, 1), (1, 0)] {
            *fixture.servers[one].read_failure.lock() = Some(first);
            *fixture.servers[other].read_failure.lock() = Some(second);
            assert_eq!(fixture.read(0, 100).await.unwrap_err().code, expected, "{first} and {second}");
            let parts = fixture.client.read_parts(&fixture.addresses, range(0, 2 << 20)).await;
            assert_eq!(parts.err().unwrap().code, expected, "{first} and {second}, in parts");
        }
    }
}

#[tokio::test]
async fn short_read_is_an_error() {
    let fixture = fixture(1);
    fixture.store_on_all_replicas(&content(6 << 20));
    fixture.servers[0].short_by.store(1, Ordering::SeqCst);
    assert!(fixture.read(0, 1000).await.is_err());
    let parts = fixture.client.read_parts(&fixture.addresses, range(0, 6 << 20)).await.unwrap();
    let parts: Vec<_> = parts.collect().await;
    assert_eq!(parts.len(), 7);
    assert!(parts[..6].iter().all(Result::is_ok) && parts[6].is_err());
    assert_eq!(fixture.read(5, 0).await.unwrap(), Bytes::new());
}

#[tokio::test]
async fn status_reports_not_ready_reason() {
    let fixture = fixture(1);
    let status = fixture.client.status(&fixture.addresses[0]).await.unwrap();
    assert_eq!(status.free_bytes, 5);
    assert_eq!(status.not_ready.as_deref(), Some("volume 7 is being opened"));
}

#[tokio::test]
async fn interrupted_stream_resumes_on_next_replica() {
    let data = content((6 << 20) + 5);
    for (first, second) in [(1, 0), (1, 2), (5, 5)] {
        let fixture = fixture(3);
        fixture.store_on_all_replicas(&data);
        // Needle 77 is read from server 2 first, then 0, then 1.
        fixture.servers[2].breaks_after.store(first, Ordering::SeqCst);
        fixture.servers[0].breaks_after.store(second, Ordering::SeqCst);
        let requested = range(7, data.len() as u32 - 7);
        let parts = fixture.client.read_parts(&fixture.addresses, requested).await.unwrap();
        let read = parts.try_collect::<Vec<_>>().await.unwrap().concat();
        assert!(read == data.slice(7..), "broken after {first} and {second} parts");
    }
    let fixture = fixture(2);
    fixture.store_on_all_replicas(&data);
    for server in &fixture.servers {
        server.breaks_after.store(2, Ordering::SeqCst);
    }
    let parts = fixture.client.read_parts(&fixture.addresses, range(0, data.len() as u32)).await.unwrap();
    let parts: Vec<_> = parts.collect().await;
    assert_eq!(parts.iter().filter(|part| part.is_ok()).count(), 4);
    assert_eq!(parts.last().unwrap().as_ref().unwrap_err().code, ErrorCode::Unavailable);
}

#[tokio::test]
async fn slow_read_is_hedged_and_server_deprioritised() {
    let fixture = fixture(2);
    let data = content(3 << 20);
    fixture.store_on_all_replicas(&data);
    // Needle 77 is read from server 1 first.
    let call_counts = || {
        let server = &fixture.servers[1];
        server.unary.load(Ordering::SeqCst) + server.streamed.load(Ordering::SeqCst)
    };
    fixture.servers[1].hangs.store(true, Ordering::SeqCst);
    assert_eq!(fixture.read(0, 100).await.unwrap(), data.slice(..100));
    assert_eq!(call_counts(), 1);
    for _ in 0..5 {
        assert_eq!(fixture.read(0, 100).await.unwrap(), data.slice(..100));
    }
    let parts = fixture.client.read_parts(&fixture.addresses, range(0, 3 << 20)).await.unwrap();
    assert_eq!(parts.try_collect::<Vec<_>>().await.unwrap().concat(), data);
    assert_eq!(call_counts(), 1);
}

#[tokio::test]
async fn all_unresponsive_servers_are_deprioritised() {
    let fixture = fixture(3);
    let data = content(100);
    fixture.store_on_all_replicas(&data);
    // Needle 77 is read from server 2 first, then 0, then 1.
    fixture.servers[2].hangs.store(true, Ordering::SeqCst);
    fixture.servers[0].hangs.store(true, Ordering::SeqCst);
    let call_counts = || [0, 1, 2].map(|n| fixture.servers[n].unary.load(Ordering::SeqCst));
    assert_eq!(fixture.read(0, 100).await.unwrap(), data);
    assert_eq!(call_counts(), [1, 1, 1]);
    assert_eq!(fixture.read(0, 100).await.unwrap(), data);
    assert_eq!(call_counts(), [1, 2, 1]);
}

#[tokio::test]
async fn read_without_hedge_budget_waits_for_timeout() {
    let fixture = fixture(2);
    let data = content(100);
    fixture.store_on_all_replicas(&data);
    while fixture.client.hedges.spend(0) {}
    fixture.servers[1].hangs.store(true, Ordering::SeqCst);
    let (read, ()) = tokio::join!(fixture.read(0, 100), async {
        tokio::time::sleep(3 * READ_HEDGE_AFTER).await;
        assert_eq!(fixture.servers[0].unary.load(Ordering::SeqCst), 0);
    });
    assert_eq!(read.unwrap(), data);
}

#[tokio::test]
async fn replicated_append_times_out_early() {
    let fixture = fixture(2);
    fixture.servers[0].hangs.store(true, Ordering::SeqCst);
    let failure = fixture.append(&content(10)).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::DeadlineExceeded);
    assert!(failure.message.contains("server-0:1"));
}

#[tokio::test]
async fn keys_map_evenly_and_stably_to_replicas() {
    let fixture = fixture(3);
    let addresses = ReplicaAddresses::from(&fixture.addresses);
    let firsts: Vec<&String> =
        (0..300u128).map(|key| fixture.client.peers.order(&addresses, NeedleKey(key))[0]).collect();
    for address in &fixture.addresses {
        assert_eq!(firsts.iter().filter(|first| **first == address).count(), 100);
    }
    assert_eq!(fixture.client.peers.order(&addresses, NeedleKey(7))[0], firsts[7]);
}

#[tokio::test]
async fn volume_job_is_started_or_polled() {
    let fixture = fixture(2);
    for (status_only, state) in [(false, VolumeJobState::Waiting), (true, VolumeJobState::Running)] {
        let status = fixture
            .client
            .job(&fixture.addresses[1], VolumeId(7), VolumeJob::Verify, status_only)
            .await
            .unwrap();
        assert_eq!((status.state, status.total_bytes, status.ended_ms), (state, 7, None));
    }
    let unknown = fixture.client.job("elsewhere:1", VolumeId(7), VolumeJob::Verify, true).await.unwrap_err();
    assert!(unknown.message.contains("elsewhere:1"), "{unknown}");
}

#[tokio::test]
async fn default_read_weight_is_omitted() {
    let fixture = fixture(1);
    fixture.store_on_all_replicas(&content(100));
    for client in [fixture.client.clone(), fixture.client.with_weight(0), fixture.client.with_weight(4)] {
        client.read_whole(&fixture.addresses, range(0, 100)).await.unwrap();
        drop(client.read_parts(&fixture.addresses, range(0, 100)).await.unwrap());
    }
    assert_eq!(*fixture.servers[0].weights.lock(), [None, None, Some(0), Some(0), Some(4), Some(4)]);
}

#[tokio::test]
async fn tier_comes_from_preferred_replica() {
    let fixture = fixture(2);
    fixture.store_on_all_replicas(&content(100));
    fixture.read(0, 100).await.unwrap();
    let read_from = fixture.servers.iter().position(|server| !server.weights.lock().is_empty()).unwrap();
    let (first, second) = (&fixture.servers[read_from], &fixture.servers[1 - read_from]);
    let tier = async || fixture.client.tier_of(&fixture.addresses, range(0, 100)).await;
    *first.tier.lock() = "hot";
    *second.tier.lock() = "cold";
    assert_eq!(tier().await, Ok(Some(Tier::Hot)));
    *first.read_failure.lock() = Some(ErrorCode::Unavailable);
    assert_eq!(tier().await, Ok(Some(Tier::Cold)));
    assert_eq!(*second.weights.lock(), [Some(0)]);
    *second.read_failure.lock() = Some(ErrorCode::NotFound);
    assert_eq!(tier().await.unwrap_err().code, ErrorCode::Unavailable);
}

#[tokio::test(start_paused = true)]
async fn unavailable_takes_precedence_over_timeout() {
    let fixture = fixture(2);
    let first = (KEY.0 % 2) as usize;
    fixture.servers[first].hangs.store(true, Ordering::SeqCst);
    *fixture.servers[1 - first].read_failure.lock() = Some(ErrorCode::Unavailable);
    let failure = fixture.client.read_parts(&fixture.addresses, range(0, 100)).await.err().unwrap();
    assert_eq!(failure.code, ErrorCode::Unavailable);
}
