//! Compression is transparent: bytes, ETags, ranges and references all refer to the uncompressed content.

use std::time::Duration;

use futures::future::join_all;
use hay_common::limits::{CHUNK_BUDGET_BYTES, DOWNLOAD_BUDGET_BYTES};

use crate::harness::{Pattern, Server, StartOptions, etag_of, eventually, load_permit, pattern_bytes, seed};

const CHUNK: usize = 8 << 20;
/// Timeout that detects deadlocked uploads. It is long because 200 MB take a while on a slow disk.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(500);
/// Bytes of content in one frame of a compressed chunk.
const FRAME: usize = 64 << 10;

/// Seed-specific bytes that compress to about half.
fn compressible_bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut compressible_bytes = hex::encode(pattern_bytes(seed, 0, len.div_ceil(2))).into_bytes();
    compressible_bytes.truncate(len);
    compressible_bytes
}

/// Returns the bytes that gateways have appended so far, before and after compression.
fn appended_bytes(server: &Server) -> (f64, f64) {
    let bytes = server.metrics().by_label("hay_gateway_appended_bytes_total", "kind");
    (bytes["content"], bytes["stored"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compression_is_transparent() {
    let _permit = load_permit().await;
    let seed = seed();
    let mut server = Server::start();
    let sizes = [511, 512, 4096, 60_000, FRAME, FRAME + 1, 1_000_000, CHUNK, 2 * CHUNK + 12_345];
    let contents = sizes.map(|len| compressible_bytes(seed + len as u64, len));
    for (len, content) in sizes.iter().zip(&contents) {
        let put = server.api().put(&format!("text/{len}"), content.clone()).await.ok();
        assert_eq!(put.etag(), etag_of(content), "{len}");
        assert_eq!(put.json()["size"], *len, "{len}");
    }
    let (content, stored) = appended_bytes(&server);
    assert!(stored < 0.6 * content, "{stored} bytes are stored for {content}");

    // The same content is deduplicated by its uncompressed hash and not stored again.
    for (len, content) in sizes.iter().zip(&contents) {
        server.api().put(&format!("again/{len}"), content.clone()).await.ok();
    }
    assert_eq!(appended_bytes(&server), (content, stored));

    // Incompressible data is stored unchanged.
    let noise = Pattern::new(seed, CHUNK as u64 + 1000);
    server.api().put("noise", noise.bytes()).await.ok();
    let after_noise = appended_bytes(&server);
    assert_eq!(after_noise.0 - content, noise.len as f64);
    assert_eq!(after_noise.1 - stored, noise.len as f64);

    // A server with compression disabled can still read everything.
    server.stop();
    let start = StartOptions {
        dir: Some(server.dir().to_owned()),
        args: vec!["--compress=off".into(), "--stage-max=0".into()],
        wait_for_port_only: false,
    };
    let restarted = Server::start_with(start);
    for (len, content) in sizes.iter().zip(&contents) {
        let got = restarted.api().get(&format!("text/{len}")).await.ok();
        assert!(got.body == content[..], "wrong data in the file of {len} bytes");
        assert_eq!(got.etag(), etag_of(content));
    }
    assert!(noise.matches(&restarted.api().get("noise").await.ok().body));
    restarted.api().put("off", compressible_bytes(seed + 1, 4096)).await.ok();
    assert_eq!(appended_bytes(&restarted), (4096.0, 4096.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compression_stays_within_memory_budget() {
    let _permit = load_permit().await;
    let server = Server::start();
    let seed = seed();
    let uploads = (0..24).map(|n| {
        let api = server.api();
        // Generating this in the future would leave the earlier uploads' connections silent until the server closes them.
        let content = compressible_bytes(seed + n, 2 * CHUNK + 5);
        async move {
            api.put(&format!("many/{n}"), content.clone()).await.ok();
            assert!(api.get(&format!("many/{n}")).await.ok().body == content, "{n}");
        }
    });
    let outcome = tokio::time::timeout(DEADLOCK_TIMEOUT, join_all(uploads)).await;
    assert!(outcome.is_ok(), "the uploads are deadlocked");
    // Poll, because a client may receive the end of a response before the server frees its buffer.
    eventually("all buffers are freed", DEADLOCK_TIMEOUT, || {
        let held = server.metrics().sum("hay_gateway_buffer_bytes");
        if held == 0.0 { Ok(()) } else { Err(format!("{held} bytes are still held")) }
    });
    let (metrics, bound) = (server.metrics(), CHUNK_BUDGET_BYTES + DOWNLOAD_BUDGET_BYTES);
    let peak = metrics.sum("hay_gateway_buffer_peak_bytes");
    assert!(peak < bound as f64, "buffers peaked at {peak} bytes, over the limit of {bound}");
}

#[tokio::test]
async fn compression_preserves_range_reads() {
    let _permit = load_permit().await;
    let server = Server::start();
    let content = compressible_bytes(seed(), 2 * CHUNK + 3 * FRAME + 77);
    let api = server.api();
    api.put("ranges", content.clone()).await.ok();
    let end = content.len();
    let mut ranges = vec![(0, 1), (0, end), (end - 1, end), (CHUNK - 1, CHUNK + 1), (5, CHUNK + FRAME + 5)];
    for boundary in [FRAME, 7 * FRAME, CHUNK, CHUNK + FRAME, 2 * CHUNK, 2 * CHUNK + 3 * FRAME] {
        ranges.extend([(boundary - 1, boundary), (boundary, boundary + 1), (boundary - 10, boundary + 10)]);
        ranges.extend([(boundary - 1, boundary + FRAME - 1), ((boundary - FRAME).saturating_sub(1), end)]);
    }
    for (from, to) in ranges.into_iter().map(|(from, to)| (from, to.min(end))) {
        let range = format!("bytes={from}-{}", to - 1);
        let got = api.get_with("ranges", &[("range", &range)]).await;
        assert_eq!((got.status, got.body.len()), (206, to - from), "{range}");
        assert!(got.body == content[from..to], "{range}: wrong data");
    }
}
