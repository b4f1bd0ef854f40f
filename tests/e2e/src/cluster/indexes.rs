//! A running volume server's memory and disk use per needle match the figures of `hay bench store`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_common::model::SizeClass;
use hay_proto::v1;

use super::members::admin;
use crate::harness::{
    Api, Cluster, Metrics, START_WITHIN, Shape, amount, eventually_async, hay_within, heavy, soaking,
};

const SERVER: &str = "volume-server-1";
/// Needles per call.
const BATCH: u64 = 256;
/// Maximum needle size, as in the benchmark. The sizes cover every amount of padding.
const SIZE: u64 = 40;
/// Allowance for memory that is independent of the number of needles, such as connection buffers and threads.
/// It is typically about 4 MB.
const BESIDES_BYTES: f64 = 6e6;

/// Appends these batches of needles as a gateway would. Returns their total data size, and adds their volumes
/// to `used`.
async fn fill(cluster: &Cluster, batches: std::ops::Range<u64>, used: &mut BTreeSet<String>) -> u64 {
    let (masters, peers, data) =
        (cluster.master_client(), cluster.peers(), Bytes::from(vec![7; SIZE as usize]));
    let append = async |batch: u64| {
        let leased = masters.writable(SizeClass::Small).await.unwrap();
        let item = |n: u64| v1::AppendItem {
            volume: leased.volume.volume.0,
            epoch: leased.volume.epoch.0,
            key: Bytes::copy_from_slice(
                &u128::from(n).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_be_bytes(),
            ),
            cookie: n as u32,
            codec: 0,
            data: data.slice((n % 8) as usize..),
        };
        let items: Vec<_> = (batch * BATCH..(batch + 1) * BATCH).map(item).collect();
        let bytes: usize = items.iter().map(|item| item.data.len()).sum();
        let request = tonic::Request::new(v1::AppendBatchRequest { lease: leased.token.clone(), items });
        let reply = peers.volume(&leased.volume.replicas[0]).unwrap().append_batch(request).await;
        assert!(reply.unwrap().into_inner().results.iter().all(|result| result.failure.is_none()));
        (leased.volume.volume.to_string(), bytes as u64)
    };
    let stored: Vec<_> = stream::iter(batches).map(append).buffer_unordered(3).collect().await;
    used.extend(stored.iter().map(|(volume, _)| volume.clone()));
    stored.iter().map(|(_, bytes)| bytes).sum()
}

/// The total size of the files of the `sealed` volumes.
fn bytes_of(dir: &Path, sealed: &BTreeSet<String>) -> u64 {
    let files = std::fs::read_dir(dir).unwrap().flatten();
    let is_theirs = |name: &str| sealed.iter().any(|id| name.starts_with(&format!("{id:0>8}.")));
    let theirs = files.filter(|file| is_theirs(&file.file_name().to_string_lossy()));
    theirs.filter_map(|file| file.metadata().ok()).map(|about| about.len()).sum()
}

/// Waits until `found` is within 10% plus `besides` of `promised`. The server frees memory some time after it
/// replies.
async fn comes_to(what: &str, promised: f64, besides: f64, found: impl AsyncFn() -> f64) {
    let wanted = format!("{what} is {promised:.2}");
    let found = eventually_async(&wanted, START_WITHIN, || async {
        let found = found().await;
        if (found - promised).abs() <= 0.1 * promised + besides { Ok(found) } else { Err(found.to_string()) }
    });
    println!("{what}: {:.2} bytes a needle in the server, {promised:.2} in the benchmark", found.await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_running_volume_server_takes_the_memory_and_the_disk_that_the_benchmark_says() {
    let _turn = heavy().await;
    // Few enough to fit in one volume of the default size, so that none is sealed early.
    let batches = amount("HAY_NEEDLES", 1_000_000, 8_000_000) / BATCH;
    let (needles, holder) = ((batches * BATCH) as f64, tempfile::tempdir().unwrap());
    let (dir, count, size) = (holder.path().join("bench"), needles.to_string(), SIZE.to_string());
    let args = ["--dir", dir.to_str().unwrap(), "--needles", &count, "--size", &size, "--slice", "1ms"];
    let report = hay_within(Duration::from_secs(900), &[&["--json", "bench", "store"], &args[..]].concat())
        .ok()
        .json();
    let promised = |path: &str| report.pointer(path).and_then(serde_json::Value::as_f64).expect(path);

    let mut cluster = Cluster::start(Shape { filers: 1, gateways: 1, ..Shape::FILERS }).await;
    cluster.wait_whole().await;
    // Warm up first, since the first calls allocate memory that is unrelated to needles.
    const FIRST: u64 = 40;
    let mut used = BTreeSet::new();
    let mut data_bytes = fill(&cluster, 0..FIRST, &mut used).await;
    let operations = Api::new(&format!("http://{}", cluster.process(SERVER).operations), None);
    let memory = async || {
        let told = operations.send(reqwest::Method::GET, "/metrics", &[], "").await.ok().text();
        Metrics::parse(&told).sum("process_anonymous_memory_bytes")
    };
    let before = memory().await;
    let grown = async || (memory().await - before) / needles;
    data_bytes += fill(&cluster, FIRST..batches, &mut used).await;
    // The tolerance of 10% shrinks with the number of needles, but the variation of the fixed overhead does not.
    let besides = (BESIDES_BYTES + if soaking() { 0.0 } else { 2e6 }) / needles;
    comes_to("memory, writable", promised("/memory_bytes_per_needle/writable"), besides, grown).await;

    let ids: Vec<&str> = used.iter().map(String::as_str).collect();
    let dir = cluster.directory(SERVER).join("volume");
    for (command, when) in
        [(["volume", "seal", "--yes"], "sealed"), (["volume", "compact", "--wait"], "compacted")]
    {
        admin(&cluster, &[&command[..], &ids].concat()).ok();
        let on_disk = async || (bytes_of(&dir, &used) as f64 - data_bytes as f64) / needles;
        comes_to(&format!("disk, {when}"), promised("/disk_bytes_per_needle/with_index"), 0.0, on_disk).await;
        comes_to(&format!("memory, {when}"), promised("/memory_bytes_per_needle/sealed"), besides, grown)
            .await;
    }
}
