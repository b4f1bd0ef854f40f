//! Resumable uploads survive the crash of any process.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::json;

use super::{MIB, begin, complete, send, upload_status};
use crate::harness::{Api, Cluster, Endpoint, Pattern, RawConnection, Topology, cluster_permit, seed};

const CHUNK: usize = 8 * MIB;
const TUS: (&str, &str) = ("tus-resumable", "1.0.0");

/// Sends the first half of a body and leaves the connection open.
fn send_half(gateway: &Endpoint, head: &str, body: &[u8]) -> RawConnection {
    let mut raw = RawConnection::connect(gateway.http).unwrap();
    let head = format!("{head}\r\nContent-Length: {}", body.len());
    raw.send(&gateway.request(&head, &body[..body.len() / 2])).unwrap();
    raw
}

async fn offset(api: &Api, url: &str) -> usize {
    let response = api.send(Method::HEAD, url, &[TUS], "").await.ok();
    response.header("upload-offset").unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_survive_crashes_and_resume_at_another_gateway() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let file = Pattern::new(seed(), (4 * CHUNK + 7) as u64).bytes();
    let chunks: Vec<&[u8]> = file.chunks(CHUNK).collect();
    let (gateway_1, gateway_2) = (cluster.api(0), cluster.api(1));

    let id = begin(&gateway_1, "in-chunks", file.len(), CHUNK).await;
    let (first, last) =
        tokio::join!(send(&gateway_1, &id, 0, chunks[0]), send(&gateway_2, &id, 4, chunks[4]));
    assert_eq!((first.status, last.status), (204, 204));
    let metadata = format!("path {}", STANDARD.encode("by-tus"));
    let length = file.len().to_string();
    let started = [TUS, ("upload-length", &length), ("upload-metadata", &metadata)];
    let started = gateway_2.send(Method::POST, "/api/tus", &started, "").await.ok();
    let url = started.header("location").unwrap().to_owned();
    let head = |offset: usize| {
        format!(
            "PATCH {url} HTTP/1.1\r\nTus-Resumable: 1.0.0\r\nUpload-Offset: {offset}\r\n\
             Content-Type: application/offset+octet-stream"
        )
    };
    let gateway = cluster.endpoint(0);
    let response = gateway.raw(&format!("{}\r\nContent-Length: 100", head(0)), &file[..100]).unwrap();
    assert_eq!(response.header("upload-offset"), Some("100"), "{}", response.text());

    // Kill both gateways, each in the middle of a body of one protocol, and restart one.
    let chunk = format!("PUT /api/nfs/upload/{id}/chunk/1 HTTP/1.1");
    let _open_connections =
        (send_half(&gateway, &chunk, chunks[1]), send_half(&cluster.endpoint(1), &head(100), &file[100..]));
    for name in ["gateway-1", "gateway-2"] {
        cluster.process(name).kill();
    }
    cluster.start_one("gateway-2");
    cluster.wait_process_ready("gateway-2").await;
    assert_eq!(upload_status(&gateway_2, &id).await.ok().json()["received"], json!([[0, 0], [4, 4]]));
    send(&gateway_2, &id, 1, chunks[1]).await.ok();
    let confirmed = offset(&gateway_2, &url).await;
    assert!((100..file.len()).contains(&confirmed), "{confirmed}");

    // Then kill all processes.
    cluster.kill_all();
    cluster.start_all();
    cluster.wait_ready().await;
    assert_eq!(upload_status(&gateway_1, &id).await.ok().json()["received"], json!([[0, 1], [4, 4]]));
    assert_eq!(offset(&gateway_1, &url).await, confirmed, "acknowledged bytes must survive");
    let final_response = gateway
        .raw(
            &format!("{}\r\nContent-Length: {}", head(confirmed), file.len() - confirmed),
            &file[confirmed..],
        )
        .unwrap();
    assert_eq!(final_response.status, 204, "{}", final_response.text());
    let (second, third) =
        tokio::join!(send(&gateway_1, &id, 2, chunks[2]), send(&gateway_2, &id, 3, chunks[3]));
    assert_eq!((second.status, third.status), (204, 204));
    let done = complete(&gateway_1, &id).await.ok();
    assert_eq!(complete(&gateway_2, &id).await.ok().text(), done.text());
    for path in ["in-chunks", "by-tus"] {
        assert!(gateway_2.get(path).await.ok().body == file, "{path}");
        assert_eq!(gateway_1.head(path).await.ok().etag(), done.etag(), "{path}");
    }
}
