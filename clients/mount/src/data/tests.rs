//! The scripted server shows exactly which requests are sent, and can send wrong data.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use hay_common::clock::ManualClock;
use hay_http_client::api::Entry;
use hay_http_client::mock::{RequestLog, Step, response, start_mock};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::limits::TOUCH_INTERVAL;
use super::*;

const MIB: usize = 1 << 20;

struct Fixture {
    directory: TempDir,
    clock: Arc<ManualClock>,
}

impl Fixture {
    fn new() -> Self {
        Self { directory: TempDir::new().unwrap(), clock: ManualClock::at(1_000_000) }
    }

    fn disk(&self, bytes_max: u64) -> Disk {
        Disk { directory: self.directory.path().join("tenant"), bytes_max, clock: self.clock.clone() }
    }

    async fn start(&self, open_ttl_s: u64, script: Vec<Step>) -> (Data, RequestLog) {
        let (client, log) = start_mock(script).await;
        (Data::on_disk(client, self.disk(64 << 20), Duration::from_secs(open_ttl_s)), log)
    }
}

fn path(text: &str) -> RemotePath {
    RemotePath::parse(text).unwrap()
}

fn file_json(content: &[u8]) -> Value {
    let (hash, size) = (content_hash(content).to_string(), content.len());
    json!({
        "id": "1", "name": "f", "path": "d/f", "type": "file", "size": size, "etag": hash, "metadata": {},
        "modified": "1970-01-01T00:00:01Z", "chunks": [{ "hash": hash, "offset": 0, "size": size }],
    })
}

fn node(content: &[u8]) -> Node {
    serde_json::from_value::<Entry>(file_json(content)).unwrap().into()
}

fn entry(content: &[u8]) -> Step {
    Step::Respond(response("200 OK", "", file_json(content).to_string().as_bytes()))
}

fn batch(content: &str) -> Step {
    let record = json!({ "status": 200, "length": content.len(), "file": file_json(content.as_bytes()) });
    Step::Respond(response("200 OK", "", format!("{record}\n{content}").as_bytes()))
}

fn part(content: &[u8], start: usize, sent: &[u8]) -> Step {
    let (hash, last) = (content_hash(content), start + sent.len() - 1);
    let headers = format!("etag: \"{hash}\"\r\ncontent-range: bytes {start}-{last}/*\r\n");
    Step::Respond(response("206 Partial Content", &headers, sent))
}

fn not_found() -> Step {
    Step::Respond(response("404 Not Found", "", b""))
}

/// Reads a file that was listed with the content `one`.
async fn read(data: &Data) -> Result<Bytes, ApiError> {
    data.open(&path("d/f"), Some(&node(b"one"))).await?.read(&path("d/f"), 0, 100).await
}

#[tokio::test]
async fn each_open_takes_one_request_even_with_a_warm_cache() {
    let fixture = Fixture::new();
    let (data, _) = fixture.start(0, vec![batch("one")]).await;
    assert_eq!(read(&data).await.unwrap(), "one");
    assert!(data.0.cache.flush().await);
    let (restarted, log) = fixture.start(0, vec![entry(b"one"), not_found()]).await;
    assert_eq!(read(&restarted).await.unwrap(), "one");
    assert!(log.lock()[0].head.starts_with("GET /api/nfs/entries/d/f?chunks=true "));
    assert_eq!(read(&restarted).await.unwrap_err().code(), Some(ErrorCode::NotFound));
}

#[tokio::test]
async fn an_outdated_listing_and_wrong_data_never_reach_the_reader() {
    let fixture = Fixture::new();
    let script =
        vec![batch("one"), entry(b"two"), part(b"two", 0, b"bad"), entry(b"two"), part(b"two", 0, b"two")];
    let (data, _) = fixture.start(0, script).await;
    assert_eq!(read(&data).await.unwrap(), "one");
    assert!(matches!(read(&data).await, Err(ApiError::InvalidResponse { .. })));
    assert_eq!(read(&data).await.unwrap(), "two");
    assert!(data.0.cache.flush().await);
}

#[tokio::test]
async fn a_corrupt_cache_file_is_fetched_again() {
    let fixture = Fixture::new();
    let (disk, id) = (fixture.disk(64 << 20), BlockId::first(content_hash(b"one")));
    disk.write(&[(id, "one".into())]).unwrap();
    for damaged in ["", "one", "two1234"] {
        fs::write(disk.path(id), damaged).unwrap();
        let (data, _) = fixture.start(0, vec![batch("one")]).await;
        assert_eq!(read(&data).await.unwrap(), "one");
        assert!(data.0.cache.flush().await);
        assert_eq!(disk.read(id, 3).unwrap(), "one");
    }
}

#[tokio::test]
async fn reads_succeed_while_the_disk_fails() {
    let fixture = Fixture::new();
    fs::write(fixture.disk(0).directory, "not a directory").unwrap();
    let (data, _) = fixture.start(0, vec![batch("one")]).await;
    assert_eq!(read(&data).await.unwrap(), "one");
    assert!(!data.0.cache.flush().await);
}

#[tokio::test]
async fn a_check_covers_opens_until_it_expires_or_the_path_changes() {
    let fixture = Fixture::new();
    let (data, log) = fixture.start(5, vec![batch("one"), entry(b"one"), not_found()]).await;
    for (changed, requests) in [("e", 1), ("d/f2", 1), ("d", 2), ("e", 2)] {
        data.forget(&path(changed));
        assert_eq!(read(&data).await.unwrap(), "one");
        assert_eq!(log.lock().len(), requests, "{changed}");
    }
    fixture.clock.advance(Duration::from_secs(5));
    assert_eq!(read(&data).await.unwrap_err().code(), Some(ErrorCode::NotFound));
    assert!(data.0.cache.flush().await);
}

#[tokio::test]
async fn a_random_read_fetches_a_piece_and_a_sequential_one_the_chunk() {
    let (fixture, path) = (Fixture::new(), path("d/f"));
    let content: Vec<u8> = (0..2 * MIB + 5).map(|n| (n % 251) as u8).collect();
    let script = vec![
        entry(&content),
        part(&content, 2 * MIB, &content[2 * MIB..]),
        not_found(),
        part(&content, 0, &content),
    ];
    let (data, log) = fixture.start(0, script).await;
    let file = data.open(&path, None).await.unwrap();
    assert_eq!(file.read(&path, 2 * MIB as u64 + 1, 100).await.unwrap(), content[2 * MIB + 1..]);
    assert!(matches!(file.read(&path, 0, 1).await, Err(ApiError::Changed { .. })));
    assert!(file.read(&path, 1, 2 * MIB).await.unwrap() == content[1..=2 * MIB]);
    assert!(file.read(&path, u64::MAX, 1).await.unwrap().is_empty());
    assert!(data.0.cache.flush().await);
    assert_eq!(log.lock().len(), 4);
}

#[test]
fn processes_share_the_limit_and_evict_the_least_recently_used() {
    let fixture = Fixture::new();
    let (disk, id) = (|| fixture.disk(10 * 4096), |n: u8| BlockId::first(content_hash(&[n])));
    for n in 0..20 {
        fixture.clock.advance(TOUCH_INTERVAL);
        disk().write(&[(id(n), vec![n].into())]).unwrap();
        assert!(disk().read(id(0), 1).is_some());
    }
    assert!(disk().write(&[(id(20), vec![0; MIB].into())]).is_err());
    let kept: Vec<u8> = (0..=20).filter(|n| disk().path(id(*n)).exists()).collect();
    assert_eq!(kept, [0, 12, 13, 14, 15, 16, 17, 18, 19]);
    fs::set_permissions(disk().directory, fs::Permissions::from_mode(0o755)).unwrap();
    assert!(disk().prepare().is_err());
}

#[test]
fn writes_continue_during_an_eviction_and_a_lost_count_is_rebuilt() {
    let fixture = Fixture::new();
    let (disk, id) = (fixture.disk(40 * 4096), |n: u8| BlockId::first(content_hash(&[n])));
    let write = |n: u8| {
        disk.write(&[(id(n), vec![n].into())]).unwrap();
        (0..=n).filter(|n| disk.path(id(*n)).exists()).count()
    };
    assert_eq!(write(0), 1);
    let eviction = fs::File::open(disk.directory.join("eviction")).unwrap();
    eviction.lock().unwrap();
    for n in 1..40 {
        assert_eq!(write(n), usize::from(n) + 1);
    }
    drop(eviction);
    assert_eq!([write(40), write(41)], [37, 38]);
    fs::remove_file(disk.directory.join("usage")).unwrap();
    assert_eq!([write(42), write(43), write(44)], [37, 38, 36]);
}

#[test]
fn only_opens_in_listing_order_predict_files_and_each_once() {
    let nodes: Vec<_> = (0..1000).map(|n| Node { name: format!("{n:03}"), ..node(b"one") }).collect();
    let (mut order, nth) = (ListingOrder::new(), |n: usize| path(&format!("d/{n:03}")));
    order.listed(&path("d"), &nodes);
    assert!((0..1000).all(|n| order.opened(&nth(n * 7 % 1000)).is_none()));
    let batches: Vec<_> = (0..1000).filter_map(|n| order.opened(&nth(n))).collect();
    assert!(batches.len() < 30, "{}", batches.len());
    assert!(batches.into_iter().flatten().map(|(path, _)| path).eq((3..1000).map(nth)));
}
