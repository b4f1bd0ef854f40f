//! Tests of the whole gateway on fake services, which can fail or stall at a chosen step.

mod archives;
mod changes;
mod compressed;
mod deleted;
mod encrypted;
mod fairness;
mod handshakes;
mod hints;
mod pools;
mod read_ahead;
mod services;
mod slow_downloads;
mod sockets;
mod staged;
mod status;
mod tiers;
mod uploads;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use hay_cluster_client::filer::{Attributes, ChunkRef, Condition, NewContent};
use hay_cluster_client::{FilerClient, MasterClient, Peers, VolumeClient};
use hay_common::clock::{ManualClock, SystemClock};
use hay_common::disk::RealDisk;
use hay_common::error::ErrorCode;
use hay_common::ids::{ClusterId, ContentHash, Cookie, CopyId, ManifestId, VolumeId};
use hay_common::manifest::content_hash;
use hay_common::model::{Chunk, Codec, Copy, CopyState, LocatedChunk, Location};
use hay_common::random::SeededRandom;
use hay_rpc::credential::ClusterKey;
use http::HeaderMap;
use http_body_util::StreamBody;
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::config::{GatewayConfig, GatewayDeps};
use crate::identity::auth::Authenticated;
use crate::identity::oidc::{Issuers, OidcConfig};
use crate::identity::tokens::Tokens;
use crate::limits::DOWNLOAD_PIECE_BYTES;
use crate::memory::chunk::BufferedChunk;
use crate::operations::copy::Destination;
use crate::operations::put::PutParams;
use crate::operations::resumable::data::{UploadData, read_all};
use crate::transfer::download::downloader::FileRef;
use crate::transfer::download::plan::{ChunkSlice, Plan};
use crate::transfer::download::reader::read_whole;
use crate::transfer::download::stream::Download;
use crate::transfer::ingest::body::BodyReader;
use crate::transfer::ingest::body::tests::{data, rules, scripted};
use crate::transfer::ingest::chunk::{Chunker, Start};
use crate::transfer::ingest::digest;
use crate::transfer::ingest::large::LargeUpload;
use services::{ADDRESS, FakeServices, REPLICA};

const CHUNK: usize = 300_000;
/// A generous timeout that a passing run never reaches. No test measures against it.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn app(services: &FakeServices) -> Arc<App> {
    app_with(services, GatewayConfig::default())
}

/// Returns a gateway with empty fake services.
pub(crate) fn test_app() -> Arc<App> {
    app(&FakeServices::default())
}

/// Asserts that all buffers are released. Waits, because compression threads can hold memory briefly after an
/// upload fails.
async fn assert_buffers_released(app: &App, when: &str) {
    let emptied = tokio::time::timeout(TEST_TIMEOUT, app.buffers.emptied()).await;
    assert!(emptied.is_ok(), "{when}: {} bytes leaked", app.buffers.held());
}

fn app_with(services: &FakeServices, config: GatewayConfig) -> Arc<App> {
    let (clock, random) = (SystemClock::shared(), SeededRandom::shared(7));
    let peers = Peers::new(None);
    peers.register(ADDRESS, Arc::new(services.clone()));
    if let Some(replica) = &services.0.lock().replica {
        peers.register(REPLICA, Arc::new(replica.clone()));
    }
    let deps = GatewayDeps {
        filer: FilerClient::new(Arc::new(services.clone()), clock.clone(), random.clone()),
        master: MasterClient::start(Arc::new(services.clone()), clock.clone(), random.clone()),
        volumes: VolumeClient::new(peers),
        disk: RealDisk::shared(),
        clock,
        random,
        key: Arc::new(key()),
        metrics: Arc::new(String::new),
        ready: Vec::new(),
    };
    App::new(config, deps, None, CancellationToken::new())
}

fn caller() -> Authenticated {
    let mut headers = HeaderMap::new();
    headers.insert("authorization", "Bearer t".parse().unwrap());
    let (tokens, clock) = (Tokens::new(&key()), SystemClock::shared());
    let issuers = Issuers::new(&OidcConfig::default(), &clock);
    let caller = Authenticated::from_headers(&headers, &tokens, &issuers, clock.as_ref());
    // Parsing an API key needs no I/O.
    caller.now_or_never().unwrap().unwrap()
}

fn key() -> ClusterKey {
    ClusterKey::from_seed(ClusterId::from_random(3), &[1; 32]).unwrap()
}

fn put_params(app: &App) -> PutParams {
    let destination = Destination {
        caller: caller(),
        path: "a/file".into(),
        condition: Condition::default(),
        idempotency_key: None,
    };
    PutParams::new(app, destination, Attributes::default())
}

/// A small body as received.
fn small_body(bytes: &Bytes) -> BufferedChunk {
    BufferedChunk::new(bytes.clone(), None, None)
}

/// Stores a small file and waits for the result.
async fn put_small(
    app: &Arc<App>,
    buffered: BufferedChunk,
) -> Result<hay_cluster_client::filer::Put, hay_common::error::Failure> {
    crate::transfer::ingest::small::store_small(&app.writes, put_params(app), buffered, None, ())
        .await
        .map(|(put, _)| put)
}

fn sha256(bytes: &[u8]) -> ContentHash {
    ContentHash(Sha256::digest(bytes).into())
}

/// Uploads `sent` as a large file, in a body whose declared length is `declared_length`.
async fn upload(
    app: &Arc<App>,
    sent: &[u8],
    declared_length: usize,
    digest: Option<[u8; 32]>,
) -> Result<hay_cluster_client::filer::Put, hay_common::error::Failure> {
    let steps = sent.chunks(50_000).map(|c| (Duration::ZERO, data(c))).collect();
    let clock = ManualClock::at(0);
    let reader =
        BodyReader::new(scripted(steps, clock.clone()), Some(declared_length as u64), rules(), clock);
    let mut chunker = Chunker::new(reader, app.writes.uploads.clone(), CHUNK);
    assert!(matches!(chunker.start().await.unwrap(), Start::Large));
    let session = app.deps.filer.session().await.unwrap();
    let upload =
        LargeUpload::new(&app.writes, put_params(app), session, None, digest.map(digest::Digest::Sha256));
    upload.run(chunker).await.map(|(put, _)| put)
}

fn body(chunks: usize) -> Vec<u8> {
    (0..chunks * CHUNK - 1000).map(|i| (i / 7 + i / CHUNK) as u8).collect()
}

#[tokio::test]
async fn failed_append_is_retried_on_another_volume() {
    use ErrorCode::{NeedleExists, StaleEpoch, Unavailable, VolumeNotFound, VolumeNotWritable};
    let services = FakeServices::default();
    services.0.lock().append_failures.extend([
        StaleEpoch,
        NeedleExists,
        VolumeNotWritable,
        VolumeNotFound,
        Unavailable,
    ]);
    let app = app(&services);
    let bytes = Bytes::from_static(b"small content");
    let put = put_small(&app, small_body(&bytes)).await.unwrap();
    assert!(put.created);
    assert_eq!(put.entry.content_hash, Some(sha256(&bytes)));
    let fake_state = services.0.lock();
    assert_eq!(fake_state.needles.values().collect::<Vec<_>>(), [&bytes]);
    assert_eq!(fake_state.calls.iter().filter(|c| **c == "append").count(), 6);
    assert_eq!(fake_state.calls.iter().filter(|c| **c == "put").count(), 1);
}

#[tokio::test]
async fn full_storage_fails_fast_and_creates_no_file() {
    let services = FakeServices::default();
    services.0.lock().append_failures.extend([ErrorCode::StorageFull; 20]);
    let app = app(&services);
    let failure = put_small(&app, small_body(&Bytes::from_static(b"x"))).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::StorageFull);
    let fake_state = services.0.lock();
    assert!(fake_state.files.is_empty());
    assert_eq!(fake_state.append_failures.len(), 19, "no other server has free space");
}

#[tokio::test]
async fn copy_lost_before_commit_is_stored_again() {
    for code in [ErrorCode::CopyGone, ErrorCode::SessionExpired] {
        let services = FakeServices::default();
        services.0.lock().commit_failures.push_back(code);
        let app = app(&services);
        put_small(&app, small_body(&Bytes::from_static(b"again"))).await.unwrap();
        let fake_state = services.0.lock();
        assert_eq!(fake_state.needles.len(), 2, "{code}");
        let Some(NewContent::Chunk(chunk)) = fake_state.files.get(b"a/file".as_slice()) else {
            panic!("no file")
        };
        assert!(chunk.new_copy.is_some());
    }
}

#[tokio::test]
async fn large_file_is_referenced_in_order_and_published_once() {
    let services = FakeServices::default();
    let app = app(&services);
    let bytes = body(9);
    let put = upload(&app, &bytes, bytes.len(), Some(sha256(&bytes).0)).await.unwrap();
    let chunks: Vec<Chunk> =
        bytes.chunks(CHUNK).map(|c| Chunk { hash: sha256(c), size: c.len() as u32 }).collect();
    assert_eq!(put.entry.content_hash, Some(content_hash(&chunks)));
    assert_eq!((put.entry.chunk_count, put.entry.size), (9, bytes.len() as u64));
    {
        let fake_state = services.0.lock();
        let manifest = fake_state.manifests.values().next().unwrap();
        let hashes: Vec<_> = manifest.iter().map(|r| r.chunk.hash.0.to_vec()).collect();
        assert_eq!(hashes, chunks.iter().map(|c| c.hash.0.to_vec()).collect::<Vec<_>>());
        assert!(fake_state.abandoned.is_empty());
    }
    assert_buffers_released(&app, "after a whole upload").await;
}

#[tokio::test]
async fn existing_chunks_are_appended_only_if_their_copy_is_gone() {
    let services = FakeServices::default();
    let bytes = body(3);
    services.0.lock().owned_hashes = bytes.chunks(CHUNK).map(|c| sha256(c).0.to_vec()).collect();
    let app = app(&services);
    upload(&app, &bytes, bytes.len(), None).await.unwrap();
    assert!(services.0.lock().needles.is_empty());
    // The first references fail, so their chunks are appended and the file is still complete.
    services.0.lock().commit_failures.push_back(ErrorCode::CopyGone);
    services.0.lock().manifests.clear();
    upload(&app, &bytes, bytes.len(), None).await.unwrap();
    let fake_state = services.0.lock();
    assert!(!fake_state.needles.is_empty());
    assert_eq!(fake_state.manifests.values().next().unwrap().len(), 3);
    assert!(fake_state.abandoned.is_empty());
}

#[tokio::test]
async fn interrupted_body_leaves_no_manifest_or_file() {
    let bytes = body(4);
    let wrong = Some([9; 32]);
    for (sent, digest, code) in [
        (bytes.len() - 1, None, ErrorCode::IncompleteBody),
        (CHUNK + 10, None, ErrorCode::IncompleteBody),
        (bytes.len(), wrong, ErrorCode::DigestMismatch),
    ] {
        let services = FakeServices::default();
        let app = app(&services);
        let failure = upload(&app, &bytes[..sent], bytes.len(), digest).await.unwrap_err();
        assert_eq!(failure.code, code, "{sent}");
        {
            let fake_state = services.0.lock();
            assert!(fake_state.files.is_empty(), "{sent}");
            let referenced: Vec<_> = fake_state.manifests.keys().copied().collect();
            assert_eq!(fake_state.abandoned, referenced, "{sent}: the manifest is abandoned");
        }
        assert_buffers_released(&app, &format!("{sent} bytes sent, {code}")).await;
    }
}

#[tokio::test]
async fn rejected_commit_abandons_the_upload() {
    let services = FakeServices::default();
    let bytes = body(6);
    let app = app(&services);
    services.0.lock().commit_failures.extend([ErrorCode::QuotaExceeded]);
    let failure = upload(&app, &bytes, bytes.len(), None).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::QuotaExceeded);
    {
        let fake_state = services.0.lock();
        assert!(fake_state.files.is_empty());
        assert_eq!(fake_state.abandoned.len(), 1);
        assert_eq!(
            fake_state.reported_copies,
            fake_state.needles.len(),
            "every stored copy is reported to the filer"
        );
    }
    assert_buffers_released(&app, "after a rejected commit").await;
}

#[tokio::test(start_paused = true)]
async fn failed_upload_reports_all_copies_to_the_filer() {
    let services = FakeServices::default();
    let app = app(&services);
    services.0.lock().add_references_delay = Duration::from_secs(3);
    let bytes = body(3);
    let (first, rest) = bytes.split_at(CHUNK);
    let (task_services, rest) = (services.clone(), data(rest));
    // The paused clock advances only when all tasks are idle, so the first chunk's reference is in flight by
    // then.
    let rest = async move {
        tokio::time::sleep(Duration::from_secs(1)).await;
        task_services.0.lock().append_failures.push_back(ErrorCode::Internal);
        rest
    };
    let sent = futures::stream::iter([data(first)]).chain(futures::stream::once(rest));
    let sent = StreamBody::new(Box::pin(sent));
    let reader = BodyReader::new(sent, Some(bytes.len() as u64), rules(), ManualClock::at(0));
    let mut chunker = Chunker::new(reader, app.writes.uploads.clone(), CHUNK);
    assert!(matches!(chunker.start().await.unwrap(), Start::Large));
    let session = app.deps.filer.session().await.unwrap();
    let upload = LargeUpload::new(&app.writes, put_params(&app), session, None, None);
    assert_eq!(upload.run(chunker).await.unwrap_err().code, ErrorCode::Internal);
    let fake_state = services.0.lock();
    assert!(!fake_state.needles.is_empty() && !fake_state.calls.contains(&"put"));
    assert_eq!(fake_state.reported_copies, fake_state.needles.len(), "unreported copies are never collected");
    assert_eq!(fake_state.abandoned, fake_state.manifests.keys().copied().collect::<Vec<_>>());
}

#[tokio::test]
async fn buffers_are_released_before_the_manifest_is_abandoned() {
    let services = FakeServices::default();
    // Disable compression, since its thread might still hold memory at that moment.
    let app = app_with(&services, GatewayConfig { compress: false, ..GatewayConfig::default() });
    services.0.lock().buffers = Some(app.buffers.clone());
    // Delay the failure until the third chunk has started.
    services.0.lock().append_failures.extend([ErrorCode::StaleEpoch; 4]);
    services.0.lock().commit_failures.push_back(ErrorCode::QuotaExceeded);
    let bytes = body(3);
    let sent: Vec<_> = bytes[..CHUNK * 2 + 100_000].chunks(50_000).map(data).collect();
    let stalling_body = StreamBody::new(futures::stream::iter(sent).chain(futures::stream::pending()));
    let reader = BodyReader::new(stalling_body, Some(bytes.len() as u64), rules(), ManualClock::at(0));
    let mut chunker = Chunker::new(reader, app.writes.uploads.clone(), CHUNK);
    assert!(matches!(chunker.start().await.unwrap(), Start::Large));
    let session = app.deps.filer.session().await.unwrap();
    let upload = LargeUpload::new(&app.writes, put_params(&app), session, None, None);
    assert_eq!(upload.run(chunker).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    let held = services.0.lock().held_at_abandon.clone();
    assert!(!held.is_empty() && held.iter().all(|bytes| *bytes == 0), "{held:?}");
}

#[tokio::test]
async fn failed_read_is_retried() {
    let services = FakeServices::default();
    let app = app(&services);
    let bytes = Bytes::from_static(b"0123456789");
    put_small(&app, small_body(&bytes)).await.unwrap();
    let Some(NewContent::Chunk(reference)) = services.0.lock().files.get(b"a/file".as_slice()).copied()
    else {
        panic!("no file")
    };
    let located = LocatedChunk {
        number: 0,
        offset: 0,
        chunk: reference.chunk,
        copy: reference.new_copy.unwrap(),
        staged: None,
        key_material: None,
    };
    let source = FileRef { path: "a/file".into(), content_hash: None, manifest: None, is_hinted: false };
    let range = ChunkSlice { located, start: 2, end: 5 };
    services.0.lock().read_failures.push_back(ErrorCode::VolumeNotFound);
    assert_eq!(&read_whole(&app.reads, &caller(), &source, range.clone()).await.unwrap()[..], b"234");
    assert!(!services.0.lock().calls.contains(&"report"));
    // The file exists in the filer, so a persistently missing needle is corruption, not absence.
    for code in [ErrorCode::NotFound, ErrorCode::Corrupt] {
        services.0.lock().read_failures.extend([code; 4]);
        let failure = read_whole(&app.reads, &caller(), &source, range.clone()).await.unwrap_err();
        assert_eq!(failure.code, ErrorCode::Corrupt);
        let mut fake_state = services.0.lock();
        assert_eq!(fake_state.calls.iter().filter(|c| **c == "report").count(), 1, "{code}");
        fake_state.calls.clear();
        fake_state.read_failures.clear();
    }
    // The only live server restarts, which takes seconds rather than milliseconds.
    services.0.lock().read_failures.extend([ErrorCode::Unavailable; 7]);
    assert_eq!(&read_whole(&app.reads, &caller(), &source, range.clone()).await.unwrap()[..], b"234");
    services.0.lock().read_failures.push_back(ErrorCode::Internal);
    let failure = read_whole(&app.reads, &caller(), &source, range.clone()).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::Internal);
    // The share is revoked during the read. The old location must not bypass that.
    services.0.lock().read_failures.extend([ErrorCode::Unavailable; 7]);
    services.0.lock().resolve_failure = Some(ErrorCode::ShareWithdrawn);
    let failure = read_whole(&app.reads, &caller(), &source, range).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::ShareWithdrawn);
}

/// Stores four 8 MiB chunks.
fn large_chunks(services: &FakeServices) -> Vec<LocatedChunk> {
    let chunk_bytes = 8 << 20;
    let located = |number: u32| {
        let bytes = Bytes::from(vec![number as u8; chunk_bytes]);
        let chunk = Chunk { hash: ContentHash([number as u8; 32]), size: chunk_bytes as u32 };
        services.0.lock().needles.insert((1, number), bytes);
        let location = Location::Volume { volume: VolumeId(1), cookie: Cookie(number) };
        let copy = Copy {
            id: CopyId::from_random(u128::from(number)),
            location,
            codec: Codec::PLAIN,
            stored_bytes: chunk.size,
            state: CopyState::Live,
        };
        LocatedChunk {
            number,
            offset: u64::from(number) * chunk_bytes as u64,
            chunk,
            copy,
            staged: None,
            key_material: None,
        }
    };
    (0..4).map(located).collect()
}

fn download(app: &Arc<App>, services: &FakeServices) -> Download {
    let plan = Plan::new(0, 32 << 20, large_chunks(services));
    let source = FileRef { path: "a/file".into(), content_hash: None, manifest: None, is_hinted: false };
    Download { reads: Arc::clone(&app.reads), caller: caller(), source, plan }
}

#[tokio::test(start_paused = true)]
async fn stalled_downloads_do_not_block_others() {
    let services = FakeServices::default();
    let app = app(&services);
    let mut stalled = Vec::new();
    for _ in 0..40 {
        stalled.push(download(&app, &services).start().await.unwrap());
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let held = app.buffers.held();
    // The budget, plus the small pieces that every download may hold.
    let bound = app.config.download_budget_bytes + 40 * 5 * DOWNLOAD_PIECE_BYTES;
    assert!(held <= bound as u64, "stalled downloads hold {held} bytes");
    services.0.lock().calls.clear();
    let mut stream = download(&app, &services).start().await.unwrap();
    let mut received = 0;
    while let Some(piece) = stream.next().await {
        let piece = piece.unwrap();
        assert!(piece.iter().all(|b| usize::from(*b) == received >> 23), "at {received}");
        received += piece.len();
    }
    assert_eq!(received, 32 << 20);
    // Each chunk is read once, and not in small pieces. Parts in transit may have been reread meanwhile.
    let reads = services.0.lock().calls.iter().filter(|c| **c == "read").count();
    assert!(reads < 4 + 40, "{reads} reads");
    // The stalled downloads also receive all their bytes.
    stalled.drain(3..37);
    for mut stream in stalled {
        let mut received = 0;
        while let Some(piece) = stream.next().await {
            received += piece.unwrap().len();
        }
        assert_eq!(received, 32 << 20);
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_download_closes_its_read_stream() {
    let services = FakeServices::default();
    let app = app(&services);
    let open_streams = || Arc::strong_count(&services.0.lock().open_reads) - 1;
    let mut stream = download(&app, &services).start().await.unwrap();
    assert_eq!(open_streams(), 1, "the first chunk is being read");
    let ended = async {
        while open_streams() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, ended).await.expect("the read stream is still open");
    let mut received = 0;
    while let Some(piece) = stream.next().await {
        let piece = piece.unwrap();
        assert!(piece.iter().all(|b| usize::from(*b) == received >> 23), "at {received}");
        received += piece.len();
    }
    assert_eq!(received, 32 << 20);
}

#[tokio::test(start_paused = true)]
async fn download_that_waits_for_memory_closes_its_read_stream() {
    let services = FakeServices::default();
    let app = app(&services);
    let open_streams = || Arc::strong_count(&services.0.lock().open_reads) - 1;
    let moment = Duration::from_millis(5);
    let mut stream = download(&app, &services).start().await.unwrap();
    tokio::time::sleep(moment).await;
    let mut all_memory = Vec::new();
    while let Ok(reservation) = tokio::time::timeout(moment, app.reads.downloads.reserve(1)).await {
        all_memory.push(reservation);
    }
    assert_eq!(open_streams(), 1, "the download waits for its client");
    let parts = [stream.next().await.unwrap().unwrap(), stream.next().await.unwrap().unwrap()];
    tokio::time::sleep(moment).await;
    assert_eq!(open_streams(), 0, "the download waits for memory");
    drop(all_memory);
    let mut received: usize = parts.into_iter().map(|part| part.len()).sum();
    while let Some(piece) = stream.next().await {
        received += piece.unwrap().len();
    }
    assert_eq!(received, 32 << 20);
}

/// The receiver of a rechunked upload stalls while it waits for upload memory.
#[tokio::test(start_paused = true)]
async fn reread_of_an_upload_closes_its_read_stream_for_a_stalled_receiver() {
    let services = FakeServices::default();
    let (app, caller) = (app(&services), caller());
    let open_streams = || Arc::strong_count(&services.0.lock().open_reads) - 1;
    let chunks = large_chunks(&services);
    services.0.lock().manifest_chunks = chunks;
    let data = UploadData { manifest: ManifestId::from_random(1), chunks: 4, bytes: 32 << 20 };
    let (parts, mut receiver) = tokio::sync::mpsc::channel(1);
    tokio::spawn(async move { read_all(&app, &caller, data, &parts, false).await.unwrap() });
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert_eq!(open_streams(), 1, "the first chunk is being read");
    tokio::time::sleep(TEST_TIMEOUT).await;
    assert_eq!(open_streams(), 0, "the receiver has stalled");
    let mut received = 0;
    while let Some(part) = receiver.recv().await {
        assert!(part.iter().all(|b| usize::from(*b) == received >> 23), "at {received}");
        received += part.len();
    }
    assert_eq!(received, 32 << 20);
}
