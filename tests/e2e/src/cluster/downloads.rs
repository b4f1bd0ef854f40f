//! Downloads while the volume servers that serve them are killed.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::process::{Command, Stdio};

use reqwest::{Body, Method};

use crate::harness::{
    Api, Cluster, Metrics, Pattern, Shape, amount, cluster_turn, hay_binary, pattern_stream, seed,
};

/// Returns the number of bytes that each volume server has read.
async fn read(cluster: &mut Cluster) -> BTreeMap<String, u64> {
    let mut read = BTreeMap::new();
    for name in cluster.names("volume-server") {
        let api = Api::new(&format!("http://{}", cluster.process(&name).operations), None);
        let metrics = Metrics::parse(&api.send(Method::GET, "/metrics", &[], "").await.ok().text());
        read.insert(name, metrics.sum("hay_volume_read_bytes_total") as u64);
    }
    read
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_download_outlives_the_servers_that_serve_it() {
    let _turn = cluster_turn().await;
    let shape = Shape { masters: 1, volume_servers: 2, gateways: 1, ..Shape::USUAL };
    let mut cluster = Cluster::start(shape).await;
    let file = Pattern::new(seed(), amount("HAY_BIG_BYTES", 192 << 20, 4 << 30) + 7);
    cluster.api(0).put("large", Body::wrap_stream(pattern_stream(file))).await.ok();
    let mut answer = cluster.api(0).get_streaming("large").await.unwrap();
    assert_eq!(answer.content_length(), Some(file.len));
    let (mut at, mut dead) = (0, Vec::<String>::new());
    while let Some(piece) = answer.chunk().await.unwrap() {
        assert!(file.matches_at(at, &piece), "other bytes at {at}, after {dead:?} had died");
        at += piece.len() as u64;
        if at < file.len / 3 * (dead.len() as u64 + 1) || dead.len() == 2 {
            continue;
        }
        // Each of the two servers has a replica of every chunk, so one of them must be running.
        if let Some(before) = dead.last() {
            cluster.start_one(before);
            cluster.wait_up(before).await;
            cluster.wait_whole().await;
        }
        let served = read(&mut cluster).await;
        let alive = served.iter().filter(|(name, _)| !dead.contains(name));
        let (victim, bytes) = alive.max_by_key(|(_, bytes)| **bytes).expect("one that has not died yet");
        assert!(*bytes > 0, "{victim} serves: {served:?}");
        cluster.process(victim).kill();
        println!("{victim} died at {at} of {} bytes: {served:?}", file.len);
        dead.push(victim.clone());
    }
    assert_eq!((at, dead.len()), (file.len, 2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_an_archive_that_can_not_go_on_is_broken_off() {
    let _turn = cluster_turn().await;
    let shape = Shape { masters: 1, volume_servers: 1, gateways: 1, replicas: 1, ..Shape::USUAL };
    let mut cluster = Cluster::start(shape).await;
    let file = Pattern::new(seed(), 64 << 20);
    cluster.api(0).put("folder/large", Body::wrap_stream(pattern_stream(file))).await.ok();
    let mut archive = Command::new(hay_binary())
        .args(["archive", "/folder"])
        .envs(cluster.environment())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut out, mut begin) = (archive.stdout.take().unwrap(), vec![0; 512 + (4 << 20)]);
    out.read_exact(&mut begin).unwrap();
    assert!(file.matches_at(0, &begin[512..]), "the head has one block, and the file begins behind it");
    cluster.process("volume-server-1").kill();
    let came = begin.len() as u64 + io::copy(&mut out, &mut io::sink()).unwrap();
    let ended = archive.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert!(came < file.len, "nothing was filled up: {came} bytes");
    assert!(!ended.status.success() && !said.is_empty(), "{}: {said}", ended.status);
}
