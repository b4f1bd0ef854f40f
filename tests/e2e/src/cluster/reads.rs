//! The read path of a cluster: its allocations, concurrent downloads, and the gateway's read cache.

use super::members::admin;
use crate::harness::{
    Cluster, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually_async, hay, seed,
};

const MIB: u64 = 1 << 20;
const TOPOLOGY: Topology =
    Topology { masters: 1, volume_servers: 1, gateways: 1, replicas: 1, ..Topology::DEFAULT };

/// jemalloc writes this line to the log for each MiB that the process allocates.
const REPORT: &str = "Begin jemalloc statistics";
const REPORT_SETTINGS: &str = "stats_interval:1048576,stats_interval_opts:gmdablxeh";

fn allocated_mib(cluster: &mut Cluster, name: &str) -> u64 {
    String::from_utf8_lossy(&std::fs::read(cluster.process(name).log_file()).unwrap()).matches(REPORT).count()
        as u64
}

/// Each end allocates the data once for itself and once for TLS. Every further copy would add the file's size.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_get_allocates_less_than_three_times_the_file_in_each_process() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start_with(TOPOLOGY, |process| {
        process.variables.push(("_RJEM_MALLOC_CONF".to_owned(), REPORT_SETTINGS.to_owned()));
    })
    .await;
    let (api, names) = (cluster.api(0), ["gateway-1", "volume-server-1"]);
    for (file_mib, reads) in [(1, 100), (10, 10)] {
        let file = Pattern::new(seed(), file_mib * MIB);
        api.put("file", file.bytes()).await.ok();
        // The first read opens a connection, and brings the file into the page cache.
        api.get("file").await.ok();
        let before = names.map(|name| allocated_mib(&mut cluster, name));
        for _ in 0..reads {
            assert!(file.matches(&api.get("file").await.ok().body));
        }
        for (name, before) in names.into_iter().zip(before) {
            let ratio = (allocated_mib(&mut cluster, name) - before) as f64 / (file_mib * reads) as f64;
            println!("{name} allocated {ratio:.2} times the bytes of a {file_mib} MiB file");
            assert!((0.5..3.0).contains(&ratio), "{name}, {file_mib} MiB: {ratio:.2}");
        }
    }
}

/// The downloads need more than the gateway's read-ahead memory, and more than the flow-control window of its
/// connection to the volume server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_downloads_that_wait_for_memory_do_not_block_the_others() {
    let _permit = cluster_permit().await;
    let cluster = Cluster::start_with(TOPOLOGY, |_| {}).await;
    let (api, content) = (cluster.api(0), Pattern::new(seed(), 4 * MIB).bytes());
    api.put("file", content.clone()).await.ok();
    let downloads = (0..96).map(|_| async {
        for _ in 0..2 {
            assert!(api.get("file").await.ok().body == content);
        }
    });
    futures::future::join_all(downloads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_read_cache_serves_only_current_and_authorised_contents() {
    let _permit = cluster_permit().await;
    let (dir, seed) = (tempfile::tempdir().unwrap(), seed());
    let key_file = dir.path().join("master.key").display().to_string();
    hay(&["encryption", "new-master-key", &key_file], &[]).ok();
    let mut cluster = Cluster::start_with(Topology { gateways: 2, ..TOPOLOGY }, |process| {
        if process.name.starts_with("gateway") {
            // Use the default size.
            process.variables.clear();
            let weight = if process.name == "gateway-1" { "1" } else { "0" };
            process.add_args(&["--master-key-file", &key_file, "--default-weight", weight]);
        }
    })
    .await;
    let (api, weightless, gateway) = (cluster.api(0), cluster.api(1), cluster.endpoint(0));
    let hits = || gateway.metrics().sum("hay_gateway_read_cache_hits_total");
    api.put("secret/", "").await.ok();
    admin(&cluster, &["encryption", "set", "/secret", "tenant"]).ok();

    let random = |length| Pattern::new(seed, length).bytes();
    let compressible = hex::encode(random(2 * MIB)).into_bytes();
    for path in ["plain", "secret/file"] {
        // Each content replaces one that is cached.
        for content in [random(20_000), random(9 * MIB + 5), compressible.clone()] {
            api.put(path, content.clone()).await.ok();
            let before = hits();
            eventually_async("the cache serves the file", START_TIMEOUT, || async {
                assert!(api.get(path).await.ok().body == content, "{path}, {} bytes", content.len());
                if hits() > before { Ok(()) } else { Err("no hit".to_owned()) }
            })
            .await;
            for start in [0, (content.len() - 10_000).min(MIB as usize - 5_000), content.len() - 10_000] {
                let range = format!("bytes={start}-{}", start + 9_999);
                for api in [&api, &weightless] {
                    let part = api.get_with(path, &[("range", &range)]).await.ok();
                    assert!(part.body == content[start..start + 10_000], "{path}, {range}");
                }
            }
        }
        for _ in 0..3 {
            assert!(weightless.get(path).await.ok().body == compressible);
        }
        assert_eq!(api.with_token(None).get(path).await.status, 401);
        weightless.delete(path).await.ok();
        assert_eq!(api.get(path).await.status, 404);
    }
    let metrics = cluster.endpoint(1).metrics();
    let fills = "hay_gateway_read_cache_fills_total";
    assert!(metrics.has(fills) && metrics.sum(fills) == 0.0, "reads of weight 0 filled the cache");
}
