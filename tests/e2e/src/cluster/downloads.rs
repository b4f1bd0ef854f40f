//! Downloads while the volume servers that serve them are killed.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::process::{Command, Stdio};

use reqwest::{Body, Method};

use crate::harness::{
    Api, Cluster, Metrics, Pattern, Topology, cluster_permit, hay_binary, pattern_stream, seed, test_size,
};

/// Returns the number of bytes that each volume server has read.
async fn bytes_read(cluster: &mut Cluster) -> BTreeMap<String, u64> {
    let mut bytes_read = BTreeMap::new();
    for name in cluster.names("volume-server") {
        let api = Api::new(&format!("http://{}", cluster.process(&name).operations_address), None);
        let metrics = Metrics::parse(&api.send(Method::GET, "/metrics", &[], "").await.ok().text());
        bytes_read.insert(name, metrics.sum("hay_volume_read_bytes_total") as u64);
    }
    bytes_read
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_download_survives_volume_server_crashes() {
    let _permit = cluster_permit().await;
    let topology = Topology { masters: 1, volume_servers: 2, gateways: 1, ..Topology::DEFAULT };
    let mut cluster = Cluster::start(topology).await;
    let file = Pattern::new(seed(), test_size("HAY_BIG_BYTES", 192 << 20, 4 << 30) + 7);
    cluster.api(0).put("large", Body::wrap_stream(pattern_stream(file))).await.ok();
    let mut response = cluster.api(0).get_streaming("large").await.unwrap();
    assert_eq!(response.content_length(), Some(file.len));
    let (mut offset, mut dead) = (0, Vec::<String>::new());
    while let Some(piece) = response.chunk().await.unwrap() {
        assert!(file.matches_at(offset, &piece), "wrong bytes at {offset} after killing {dead:?}");
        offset += piece.len() as u64;
        if offset < file.len / 3 * (dead.len() as u64 + 1) || dead.len() == 2 {
            continue;
        }
        // Each of the two servers has a replica of every chunk, so one of them must be running.
        if let Some(previous) = dead.last() {
            cluster.start_one(previous);
            cluster.wait_process_ready(previous).await;
            cluster.wait_healthy().await;
        }
        let served = bytes_read(&mut cluster).await;
        let alive = served.iter().filter(|(name, _)| !dead.contains(name));
        let (victim, bytes) =
            alive.max_by_key(|(_, bytes)| **bytes).expect("a server that was not killed yet");
        assert!(*bytes > 0, "{victim} served no bytes: {served:?}");
        cluster.process(victim).kill();
        println!("{victim} died at {offset} of {} bytes: {served:?}", file.len);
        dead.push(victim.clone());
    }
    assert_eq!((offset, dead.len()), (file.len, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_archive_fails_when_data_becomes_unavailable() {
    let _permit = cluster_permit().await;
    let topology = Topology { masters: 1, volume_servers: 1, gateways: 1, replicas: 1, ..Topology::DEFAULT };
    let mut cluster = Cluster::start(topology).await;
    let file = Pattern::new(seed(), 64 << 20);
    cluster.api(0).put("folder/large", Body::wrap_stream(pattern_stream(file))).await.ok();
    let mut archive = Command::new(hay_binary())
        .args(["archive", "/folder"])
        .envs(cluster.environment())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut out, mut head) = (archive.stdout.take().unwrap(), vec![0; 512 + (4 << 20)]);
    out.read_exact(&mut head).unwrap();
    assert!(file.matches_at(0, &head[512..]), "the file follows the 512-byte tar header");
    cluster.process("volume-server-1").kill();
    let received = head.len() as u64 + io::copy(&mut out, &mut io::sink()).unwrap();
    let finished = archive.wait_with_output().unwrap();
    let stderr_text = String::from_utf8_lossy(&finished.stderr).into_owned();
    assert!(received < file.len, "the archive was padded instead of truncated: {received} bytes");
    assert!(!finished.status.success() && !stderr_text.is_empty(), "{}: {stderr_text}", finished.status);
}
