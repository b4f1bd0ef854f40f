//! Six servers store real files with 4+2, and twice lose two servers under load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::Value;

use super::setup::{accept_shards, destroy, start_cluster, wait_servers};
use super::shards::{volume_files, wait_settled};
use crate::cluster::reshape::load::{Files, Load};
use crate::harness::{Api, Cluster, Pattern, is_soak_run, load_permit, regular_files, seed, test_size};
use crate::tiers::admin::{Admin, location};
use crate::tiers::corpus::{Corpus, RealFile};
use crate::tiers::files::SMALL_BYTES;

const UPLOAD_TIMEOUT: Duration = Duration::from_hours(1);
/// Leaves processor time for the rebuilds.
const READ_PAUSE: Duration = Duration::from_millis(50);

async fn assert_stored(api: &Api, file: &RealFile) {
    let response = api.get(&format!("real/{}", file.name)).await;
    assert_eq!(response.status, 200, "{}: {}", file.name, response.text());
    assert!(response.body == std::fs::read(&file.source).unwrap(), "{} has wrong contents", file.name);
}

/// Waits until the volumes have all six shards. The timeout applies to each volume.
fn wait_redundant(admin: &Admin, volumes: &[u64]) {
    for id in volumes {
        admin.until_reply("the volume tolerates two failures", &format!("volumes/{id}"), |volume| {
            volume["coding"]["tolerated_failures"] == 2
        });
    }
    admin.wait_tolerates(2, "healthy");
}

/// Compares all files of the coded volumes with the stored size of their contents.
fn assert_overhead(cluster: &Cluster, admin: &Admin, volumes: &[u64]) {
    let root = cluster.directory("");
    volumes.iter().for_each(|id| wait_settled(admin, &root, *id, "coded"));
    let files = volumes.iter().flat_map(|id| volume_files(&root, *id));
    let coded_bytes: u64 = files.filter_map(|path| Some(path.metadata().ok()?.len())).sum();
    let servers = cluster.names("volume-server");
    let all_bytes: u64 =
        servers.iter().flat_map(|name| regular_files(&root.join(name))).map(|file| file.bytes).sum();
    let status = &admin.get("tiers").unwrap()["erasure"];
    let ratio = coded_bytes as f64 / status["data_bytes"].as_f64().unwrap();
    println!("the coded volumes take {coded_bytes} bytes, {ratio:.3} times their stored size: {status}");
    println!("the volume servers take {all_bytes} bytes, with the preallocation of empty volumes");
    // Shards are padded to the longest, so a volume of a few needles saves less.
    assert!(ratio > 1.5 && ratio <= if is_soak_run() { 1.55 } else { 3.0 }, "{ratio}{}", admin.state());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_six_servers_lose_two_twice_under_load() {
    let _permit = load_permit().await;
    let corpus = Arc::new(Corpus::collect(test_size("HAY_CORPUS_BYTES", 6_000_000, 2_000_000_000)));
    let (mut cluster, admin) = start_cluster(6, 3, &["--erasure=4+2", "--heal-after=1s"]).await;
    admin.try_run(UPLOAD_TIMEOUT, &["put", "-r", "--follow", corpus.dir(), "/real"]).ok();
    let file_bytes: u64 = corpus.files.iter().map(|file| file.bytes).sum();
    println!("uploaded {} files of {file_bytes} bytes", corpus.files.len());
    // During the upload, this short time would seal many nearly empty volumes.
    cluster.process("master-1").kill();
    cluster.process("master-1").add_args(&["--erasure-after=3s"]);
    cluster.start_one("master-1");
    let volumes = admin.until("the masters know the volumes with data", || {
        let needles = |volume: &Value| volume["needles"].as_u64().unwrap();
        let used: Vec<_> = admin.volumes().into_iter().filter(|volume| needles(volume) > 0).collect();
        let is_known = used.iter().map(needles).sum::<u64>() >= corpus.files.len() as u64
            && used.iter().any(|volume| location(volume) == "coded");
        let ids: Vec<_> = used.iter().map(|volume| volume["id"].as_u64().unwrap()).collect();
        if is_known { Ok(ids) } else { Err(format!("{ids:?}")) }
    });
    wait_redundant(&admin, &volumes);
    assert_overhead(&cluster, &admin, &volumes);

    let (api, seed) = (admin.api(), seed());
    let written: Files = (0..3).map(|n| (format!("written/{n}"), Pattern::new(n, SMALL_BYTES))).collect();
    for (path, pattern) in &written {
        api.put(path, pattern.bytes()).await.ok();
    }
    let writers = Load::start(&api, &written, seed);
    let stop = Arc::<AtomicBool>::default();
    let reader = tokio::spawn({
        let (api, corpus, stop) = (api.clone(), corpus.clone(), stop.clone());
        async move {
            let mut random = StdRng::seed_from_u64(seed);
            while !stop.load(Ordering::SeqCst) {
                assert_stored(&api, corpus.files.choose(&mut random).unwrap()).await;
                tokio::time::sleep(READ_PAUSE).await;
            }
        }
    });

    // All four victims are original servers, so the last reads depend on rebuilt shards.
    let mut victims = cluster.names("volume-server");
    victims.shuffle(&mut StdRng::seed_from_u64(seed));
    for (round, pair) in victims.chunks(2).take(2).enumerate() {
        if round > 0 {
            wait_servers(&admin, 4);
            admin.wait_tolerates(0, "degraded");
            cluster.add_volume_server_with(accept_shards);
            cluster.add_volume_server_with(accept_shards);
            wait_redundant(&admin, &volumes);
        }
        println!("destroying {pair:?}");
        pair.iter().for_each(|name| destroy(&mut cluster, name));
        stream::iter(&corpus.files).for_each_concurrent(4, |file| assert_stored(&api, file)).await;
    }
    stop.store(true, Ordering::SeqCst);
    reader.await.expect("a read of a coded file failed");
    for (path, pattern) in writers.stop().await {
        assert!(pattern.matches(&api.get(&path).await.ok().body), "{path} has wrong contents");
    }
}
