//! An upload with the maximum number of chunks. Since no test disk holds 8 TiB, the test stores one content
//! and creates the other chunk records directly.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::{AddChunks, Caller, ChunkRef, ChunkSource, TokenHash};
use hay_common::hashing::Sha256;
use hay_common::ids::{ContentHash, UploadId};
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_CHUNKS_MAX, MANIFEST_FANOUT};
use hay_common::manifest::RootBuilder;
use hay_common::model::Chunk;
use tokio::time::timeout;

use super::{begin, complete, send};
use crate::harness::{
    Api, Cluster, Metrics, Pattern, Stopwatch, Topology, cluster_permit, eventually_async, hay, is_soak_run,
    seed, test_size,
};

const MINIMAL_TOPOLOGY: Topology =
    Topology { masters: 1, volume_servers: 1, filers: 1, gateways: 1, replicas: 1, on_postgres: false };
/// Time allowed for completion: six times the required 5 s. The actual time is printed.
const COMPLETE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time allowed for the first byte of a read: six times the required 100 ms.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_millis(600);
/// Maximum latency for another tenant while the upload completes.
const OTHER_TENANT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout outside soak runs, where the machine is shared and only a hang counts as a failure.
const HANG_TIMEOUT: Duration = Duration::from_secs(300);
/// The reference held by the other tenant's small file.
const OTHER_TENANT_REFERENCES: u64 = 1;
/// Number of chunk records created concurrently.
const CONCURRENCY: usize = 256;

/// Adds the same content to an upload as each of the chunks in `numbers`, calling the filer as a gateway
/// would.
async fn add_chunk_records(
    filer: &FilerClient,
    caller: Caller,
    upload: UploadId,
    chunk: Chunk,
    numbers: Range<u64>,
) {
    let session = filer.session().await.unwrap();
    let add_record = |number| {
        let chunks = ChunkSource::Inline(vec![ChunkRef { chunk, new_copy: None }]);
        let request =
            AddChunks { upload, offset: number * u64::from(chunk.size), expected_bytes: None, chunks };
        let session = &session;
        async move { filer.add_chunks(caller, session, request).await.unwrap() }
    };
    stream::iter(numbers).map(add_record).buffer_unordered(CONCURRENCY).for_each(|()| async {}).await;
}

fn timeout_for(soak_timeout: Duration) -> Duration {
    if is_soak_run() { soak_timeout } else { HANG_TIMEOUT }
}

/// Reads one byte of a file, and returns it with the latency.
async fn byte_at(api: &Api, path: &str, offset: u64) -> (u8, Duration) {
    let watch = Stopwatch::start();
    let range = format!("bytes={offset}-{offset}");
    let read = timeout(timeout_for(FIRST_BYTE_TIMEOUT), api.get_with(path, &[("range", &range)])).await;
    let read = read.expect("the read timed out");
    assert_eq!(read.status, 206);
    (read.body[0], watch.elapsed())
}

/// Writes and reads a small file as another tenant until `stop` is set. Returns the maximum latency.
async fn other_tenant_load(api: Api, stop: Arc<AtomicBool>) -> Duration {
    let mut max_latency = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let watch = Stopwatch::start();
        let put_and_get = async {
            api.put("small", "a few bytes").await.ok();
            api.get("small").await.ok();
        };
        timeout(timeout_for(OTHER_TENANT_TIMEOUT), put_and_get)
            .await
            .expect("another tenant's request timed out");
        max_latency = max_latency.max(watch.elapsed());
    }
    max_latency
}

/// Waits until the filer's total number of content references is `expected`.
async fn wait_for_references(cluster: &mut Cluster, expected: u64) {
    let filer = Api::new(&format!("http://{}", cluster.process("filer-1").operations_address), None);
    eventually_async("the reference count settles", Duration::from_secs(600), || async {
        let reply =
            filer.try_send(reqwest::Method::GET, "/metrics", &[], "").await.map_err(|e| e.to_string())?;
        let found = Metrics::parse(&reply.text()).sum("hay_filer_references") as u64;
        if found == expected { Ok(()) } else { Err(format!("{found} references, not {expected}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_of_many_chunks_complete_quickly() {
    let _permit = cluster_permit().await;
    let count = test_size("HAY_CHUNKS", u64::from(FILE_CHUNKS_MAX) / 32 + 70, FILE_CHUNKS_MAX.into());
    let mut cluster = Cluster::start(MINIMAL_TOPOLOGY).await;
    let environment = cluster.environment();
    let environment = environment.each_ref().map(|(upload_id, value)| (*upload_id, value.as_str()));
    hay(&["tenant", "create", "other"], &environment).ok();
    let key = hay(&["key", "create", "other", "first"], &environment).ok().text();
    let (api, other) = (cluster.api(0), cluster.api(0).with_token(Some(key.trim())));

    let bytes = Pattern::new(seed(), CHUNK_BYTES_MAX as u64).bytes();
    let upload_id = begin(&api, "large", count as usize * CHUNK_BYTES_MAX, CHUNK_BYTES_MAX).await;
    send(&api, &upload_id, 0, &bytes).await.ok();
    let upload = UploadId::from_slice(&hex::decode(&upload_id).unwrap()).unwrap();
    let chunk = Chunk { hash: ContentHash(Sha256::digest(&bytes)), size: CHUNK_BYTES_MAX as u32 };
    let caller = Caller::new(TokenHash(Sha256::digest(api.token().unwrap())), None);
    let watch = Stopwatch::start();
    add_chunk_records(&cluster.filer_client(), caller, upload, chunk, 1..count).await;
    let creation_time = watch.elapsed();

    let stop = Arc::<AtomicBool>::default();
    let other_tenant_load = tokio::spawn(other_tenant_load(other, stop.clone()));
    let watch = Stopwatch::start();
    let done = timeout(timeout_for(COMPLETE_TIMEOUT), complete(&api, &upload_id)).await;
    let done = done.expect("the completion timed out").ok();
    let completion_time = watch.elapsed();
    let (first_byte, first_byte_latency) = byte_at(&api, "large", 0).await;
    stop.store(true, Ordering::Relaxed);
    let max_latency = other_tenant_load.await.unwrap();
    println!(
        "{count} chunks: records made in {creation_time:.1?}, complete after {completion_time:.2?}, first byte after {first_byte_latency:.1?}; \
         another tenant's longest PUT and GET meanwhile {max_latency:.1?}"
    );
    assert_eq!(first_byte, bytes[0]);
    let mut root = RootBuilder::new();
    (0..count).for_each(|_| root.push(chunk));
    assert_eq!(done.etag(), format!("\"{}\"", root.finish().unwrap()));

    // Kill the filer while it deduplicates the identical manifest leaves.
    cluster.process("filer-1").kill();
    cluster.start_one("filer-1");
    cluster.wait_ready().await;
    let chunks_per_leaf = MANIFEST_FANOUT as u64;
    wait_for_references(&mut cluster, chunks_per_leaf + count % chunks_per_leaf + OTHER_TENANT_REFERENCES)
        .await;
    for number in [0, count / 2, count - 1] {
        let (byte, _) = byte_at(&api, "large", number * CHUNK_BYTES_MAX as u64 + 77).await;
        assert_eq!(byte, bytes[77], "chunk {number}");
    }
    api.delete("large").await.ok();
    wait_for_references(&mut cluster, OTHER_TENANT_REFERENCES).await;
}
