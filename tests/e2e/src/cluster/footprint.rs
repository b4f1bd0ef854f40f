//! A running volume server's memory and disk use per needle match the figures of `hay-component-bench store`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_common::model::SizeClass;
use hay_rpc::v1;

use super::members::admin;
use crate::harness::{
    Api, Cluster, Metrics, START_TIMEOUT, Topology, component_bench, eventually_async, is_soak_run,
    load_permit, test_size,
};

const SERVER: &str = "volume-server-1";
/// Needles per call.
const BATCH_NEEDLES: u64 = 256;
/// Maximum needle size, as in the benchmark. The sizes cover every amount of padding.
const NEEDLE_BYTES_MAX: u64 = 40;
/// Allowance for memory that is independent of the number of needles, such as connection buffers and threads.
/// It is typically about 4 MB.
const FIXED_OVERHEAD_BYTES: f64 = 6e6;

/// Appends these batches of needles as a gateway would. Returns their total data size, and adds their volumes
/// to `used_volumes`.
async fn append_batches(
    cluster: &Cluster,
    batches: std::ops::Range<u64>,
    used_volumes: &mut BTreeSet<String>,
) -> u64 {
    let (masters, peers, data) =
        (cluster.master_client(), cluster.peers(), Bytes::from(vec![7; NEEDLE_BYTES_MAX as usize]));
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
        let items: Vec<_> = (batch * BATCH_NEEDLES..(batch + 1) * BATCH_NEEDLES).map(item).collect();
        let bytes: usize = items.iter().map(|item| item.data.len()).sum();
        let request = tonic::Request::new(v1::AppendBatchRequest { lease: leased.token.clone(), items });
        let reply = peers.volume(&leased.volume.replicas[0]).unwrap().append_batch(request).await;
        assert!(reply.unwrap().into_inner().results.iter().all(|result| result.failure.is_none()));
        (leased.volume.volume.to_string(), bytes as u64)
    };
    let stored: Vec<_> = stream::iter(batches).map(append).buffer_unordered(3).collect().await;
    used_volumes.extend(stored.iter().map(|(volume, _)| volume.clone()));
    stored.iter().map(|(_, bytes)| bytes).sum()
}

/// The total size of the files of the `sealed` volumes.
fn volume_file_bytes(dir: &Path, sealed: &BTreeSet<String>) -> u64 {
    let files = std::fs::read_dir(dir).unwrap().flatten();
    let is_volume_file = |name: &str| sealed.iter().any(|id| name.starts_with(&format!("{id:0>8}.")));
    let volume_files = files.filter(|file| is_volume_file(&file.file_name().to_string_lossy()));
    volume_files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}

/// Waits until `measure` is within 10% plus `allowance` of `expected`. The server frees memory some time
/// after it replies.
async fn wait_until_close(description: &str, expected: f64, allowance: f64, measure: impl AsyncFn() -> f64) {
    let condition = format!("{description} is {expected:.2}");
    let measured = eventually_async(&condition, START_TIMEOUT, || async {
        let measured = measure().await;
        if (measured - expected).abs() <= 0.1 * expected + allowance {
            Ok(measured)
        } else {
            Err(measured.to_string())
        }
    });
    println!(
        "{description}: {:.2} bytes per needle in the server, {expected:.2} in the benchmark",
        measured.await
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_volume_server_memory_and_disk_match_benchmark() {
    let _permit = load_permit().await;
    // Few enough to fit in one volume of the default size, so that none is sealed early.
    let batches = test_size("HAY_NEEDLES", 1_000_000, 8_000_000) / BATCH_NEEDLES;
    let (needles, temp_dir) = ((batches * BATCH_NEEDLES) as f64, tempfile::tempdir().unwrap());
    let (dir, count, size) =
        (temp_dir.path().join("bench"), needles.to_string(), NEEDLE_BYTES_MAX.to_string());
    let args = ["--dir", dir.to_str().unwrap(), "--needles", &count, "--size", &size, "--slice", "1ms"];
    let report =
        component_bench(Duration::from_secs(900), &[&["--json", "store"], &args[..]].concat()).ok().json();
    let expected = |path: &str| report.pointer(path).and_then(serde_json::Value::as_f64).expect(path);

    let mut cluster = Cluster::start(Topology { filers: 1, gateways: 1, ..Topology::FILERS }).await;
    cluster.wait_healthy().await;
    // Warm up first, since the first calls allocate memory that is unrelated to needles.
    const WARM_UP_BATCHES: u64 = 40;
    let mut used_volumes = BTreeSet::new();
    let mut data_bytes = append_batches(&cluster, 0..WARM_UP_BATCHES, &mut used_volumes).await;
    let operations_api = Api::new(&format!("http://{}", cluster.process(SERVER).operations_address), None);
    let memory = async || {
        let text = operations_api.send(reqwest::Method::GET, "/metrics", &[], "").await.ok().text();
        Metrics::parse(&text).sum("process_anonymous_memory_bytes")
    };
    let before = memory().await;
    let memory_per_needle = async || (memory().await - before) / needles;
    data_bytes += append_batches(&cluster, WARM_UP_BATCHES..batches, &mut used_volumes).await;
    // The tolerance of 10% shrinks with the number of needles, but the variation of the fixed overhead does
    // not.
    let allowance = (FIXED_OVERHEAD_BYTES + if is_soak_run() { 0.0 } else { 2e6 }) / needles;
    wait_until_close(
        "memory, writable",
        expected("/memory_bytes_per_needle/writable"),
        allowance,
        memory_per_needle,
    )
    .await;

    let ids: Vec<&str> = used_volumes.iter().map(String::as_str).collect();
    let dir = cluster.directory(SERVER).join("volume");
    for (command, context) in
        [(["volume", "seal", "--yes"], "sealed"), (["volume", "compact", "--wait"], "compacted")]
    {
        admin(&cluster, &[&command[..], &ids].concat()).ok();
        let on_disk = async || (volume_file_bytes(&dir, &used_volumes) as f64 - data_bytes as f64) / needles;
        wait_until_close(
            &format!("disk, {context}"),
            expected("/disk_bytes_per_needle/with_index"),
            0.0,
            on_disk,
        )
        .await;
        wait_until_close(
            &format!("memory, {context}"),
            expected("/memory_bytes_per_needle/sealed"),
            allowance,
            memory_per_needle,
        )
        .await;
    }
}
