//! The HTTP API over HTTP/2.

use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use reqwest::Body;

use crate::harness::{Pattern, etag_of, pattern_stream, seed, shared_server};

const MIB: u64 = 1 << 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_2_multiplexes_requests() {
    let server = shared_server();
    let api = server.api().over_http2();
    let seed = seed();
    let sizes = [0, 1, 5_000, 70_000, MIB, 9 * MIB];
    let round_trips = (0..48u64).map(|n| {
        let api = api.clone();
        async move {
            let pattern = Pattern::new(seed + n, sizes[n as usize % sizes.len()]);
            let path = format!("http-two/{n}");
            let put = match n % 2 {
                0 => api.put(&path, pattern.bytes()).await.ok(),
                _ => api.put(&path, Body::wrap_stream(pattern_stream(pattern))).await.ok(),
            };
            assert_eq!(put.etag(), etag_of(&pattern.bytes()), "{path}");
            let got = api.get(&path).await.ok();
            assert!(pattern.matches(&got.body), "{path}: {} bytes received", got.body.len());
        }
    });
    join_all(round_trips).await;
    api.with_token(Some("hay_wrong")).get("http-two/1").await.refused(401, "unauthenticated");
    api.get("http-two/missing").await.refused(404, "not_found");
    let part = api.get_with("http-two/2", &[("range", "bytes=100-199")]).await;
    assert_eq!((part.status, part.body.len()), (206, 100));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http_2_reset_streams_store_nothing() {
    let server = shared_server();
    let seed = seed();
    for (name, api) in [("HTTP/1.1", server.api()), ("HTTP/2", server.api().over_http2())] {
        api.put("http-two/kept", "kept").await.ok();
        for parts in [0usize, 1, 40] {
            for path in ["http-two/reset", "http-two/kept"] {
                let partial_body = pattern_stream(Pattern::new(seed, 20 * MIB)).take(parts);
                let client_error: std::io::Result<Bytes> = Err(std::io::Error::other("the client gives up"));
                let body = Body::wrap_stream(partial_body.chain(stream::iter([client_error])));
                let result = api.try_put(path, body).await;
                assert!(
                    result.as_ref().map_or(true, |response| !response.is_success()),
                    "{name}: {path}: {result:?}"
                );
            }
            assert_eq!(api.get("http-two/reset").await.status, 404, "{name}, after {parts} parts");
            assert_eq!(api.get("http-two/kept").await.body, "kept", "{name}, after {parts} parts");
        }
    }
}
